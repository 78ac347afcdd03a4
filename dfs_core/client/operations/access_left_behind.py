"""Find the access keys that name a folder which is about to move.

A key belongs to a path. After the move it would open whatever next gets the old name, so the user is asked first.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import TYPE_CHECKING

from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.client.texts.key_rights import scopes_of

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


async def access_left_behind(client: Client, folders: Collection[str]) -> list[str]:
    """Return a sentence for each access key that names one of `folders`, or a folder in it."""
    if not folders:
        return []
    moving = tuple(to_nfc(f"{folder.rstrip('/')}/") for folder in folders)
    with confirmed_reads():
        keys = await client.list_access()
    sentences = []
    for key in keys:
        if key.public:  # `ending_settings` reports public access
            continue
        if left := [str(each) for each in scopes_of(key) if to_nfc(f"{each.bucket}/{each.prefix}").startswith(moving)]:
            sentences.append(
                f"the access key {key.name} does not follow: it stays with {', '.join(left)}, and opens whatever is"
                " stored there later"
            )
    return sentences
