"""Read the history of one key page by page."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client.connections.paged_listing import pages_before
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
    fetch = partial(client.page_history, key, hashes=hashes, follow=follow, latest_keys=latest_keys)
    with suppress(KeyNotFound):
        async for page in pages_before(fetch):
            for row in page.entries:
                if row.version >= first:
                    yield row
            if page.before <= first:  # the next page has only older rows
                return
