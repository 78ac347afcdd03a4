"""Find the machines that sync a folder which is about to move, and the access keys and operators limited to it.

They all belong to a path, so a person who moves the folder is asked first. A program is never asked.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection
from typing import TYPE_CHECKING

from dfs_core.client.connections.read_scope import confirmed_reads
from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.client.texts.key_rights import scopes_of

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client


async def folder_users(client: Client, folders: Collection[str]) -> list[str]:
    """Return a sentence for each machine, access key and operator that names one of `folders`, or a folder in it."""
    if not folders or client.is_limited:  # a limited operator may not know of the others
        return []
    moving = tuple(to_nfc(f"{folder.rstrip('/')}/") for folder in folders)
    with confirmed_reads():
        keys = await client.list_access()
    synced: defaultdict[str, list[str]] = defaultdict(list)
    for folder in await client.remembered_folders():
        if to_nfc(f"{folder.key}/").startswith(moving):
            synced[folder.machine].append(f"{folder.key}/")
    sentences = [
        f"the machine {machine} syncs {', '.join(names)}, and stops until its user lets it follow"
        for machine, names in synced.items()
    ]
    for key in keys:
        if key.public:  # `ending_settings` reports public access
            continue
        if left := [str(each) for each in scopes_of(key) if to_nfc(f"{each.bucket}/{each.prefix}").startswith(moving)]:
            sentences.append(
                f"the access key {key.name} does not follow: it stays with {', '.join(left)}, and opens whatever is"
                " stored there later"
            )
    for operator in await client.operators():
        if left := [f"{folder}/" for folder in operator.folders if to_nfc(f"{folder}/").startswith(moving)]:
            sentences.append(
                f"the operator {operator.name} does not follow: it stays limited to {', '.join(left)}, and gets"
                " whatever is stored there later"
            )
    return sentences
