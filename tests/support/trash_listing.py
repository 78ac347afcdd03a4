"""List deleted files from the list of removed keys, for the generated cluster and as an oracle."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client.connections.paged_listing import pages_after
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.trash_messages import DeletedEntry, DeletedPage
from dfs_core.errors import NotFound
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

if TYPE_CHECKING:
    from dfs_core.client.api.client import Client

HISTORY_DEPTH = 8  # versions to fetch before a tombstone; the first is enough unless it is a tombstone too


async def list_deleted(client: Client, prefix: str, *, flat: bool) -> DeletedPage:
    """Return all entries of `Client.page_deleted` as one page. Renamed files are included, as these nodes see them."""
    files: dict[int, DeletedEntry] = {}  # by the number of the tombstone

    async def look_up(removal: KeyEntry) -> None:
        with suppress(NotFound):  # only the tombstone is left
            older = (await client.page_history(removal.key, removal.version, HISTORY_DEPTH)).entries
            if (last := next((entry for entry in older if not entry.removed), None)) is not None:
                files[removal.version] = DeletedEntry(
                    removal.key, removal.stored_ms, last.size, 1, last, removal.stored_by, removal.author
                )

    stale = False
    async for page in pages_after(partial(client.page_keys, prefix, removed=True)):
        removals = [entry for entry in page.entries if entry.removed]  # the first releases list the current keys
        for start in range(0, len(removals), METADATA_OPS_IN_FLIGHT):
            await asyncio.gather(*map(look_up, removals[start : start + METADATA_OPS_IN_FLIGHT]))
        stale = stale or page.stale
    entries = [files[number] for number in sorted(files, reverse=True)]
    return DeletedPage(entries if flat else await _with_folders(client, prefix, entries), 0, stale)


async def _with_folders(client: Client, prefix: str, files: list[DeletedEntry]) -> list[DeletedEntry]:
    """Return `files` with one entry in the place of the files of each folder that has no keys any more."""
    is_empty: dict[str, bool] = {}
    entries: dict[str, DeletedEntry] = {}
    for file in files:
        for folder in (file.key[: at + 1] for at in range(len(prefix), len(file.key)) if file.key[at] == "/"):
            if folder not in is_empty:
                is_empty[folder] = not (await client.page_keys(folder, limit=1, folders=True)).entries
            if is_empty[folder]:
                total = entries.get(folder, replace(file, key=folder, size=0, files=0, last=None))
                entries[folder] = replace(total, size=total.size + file.size, files=total.files + 1)
                break
        else:
            entries[file.key] = file
    return list(entries.values())
