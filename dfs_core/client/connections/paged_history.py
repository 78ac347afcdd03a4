"""Read the history of one key page by page."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import TYPE_CHECKING

from dfs_core.errors import KeyNotFound

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client
    from dfs_core.encoding.control_messages import KeyEntry


async def history_rows(
    client: Client, key: str, *, first: int = 0, hashes: bool = False, follow: bool = False, latest_keys: bool = False
) -> AsyncIterator[KeyEntry]:
    """Yield the versions and tombstones of `key` from the number `first` on, newest first, or none for an unknown key.

    The other arguments are those of `Client.page_history`.
    """
    before = 0
    while True:
        try:
            page = await client.page_history(key, before, hashes=hashes, follow=follow, latest_keys=latest_keys)
        except KeyNotFound:
            return
        for row in page.entries:
            if row.version >= first:
                yield row
        before = page.before
        if before <= first:  # it is 0 on the last page
            return
