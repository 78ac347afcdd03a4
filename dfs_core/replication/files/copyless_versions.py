"""Find the file versions that contain a chunk of which no node reports a copy.

The leader's audit knows the addresses of only `AUDITED_CHUNKS_MAX` such chunks. This search queries the nodes about
every chunk instead, so it is slower, but finds all versions, with the memory of one page.
"""

from __future__ import annotations

import asyncio

from dfs_core.catalog.query import CatalogReader, ChunkedVersion
from dfs_core.encoding.admin_messages import HealthItem, ItemsListed
from dfs_core.model.ids import Address
from dfs_core.replication.chunks.chunk_manager import ChunkManager

PAGE_CHUNKS_MAX = 20_000  # a page ends after this many chunks; a version is always examined completely


async def copyless_versions(
    catalog: CatalogReader, chunks: ChunkManager, *, key: str, version: int, limit: int
) -> ItemsListed:
    """Examine up to `limit` versions after (`key`, `version`), and return those with a chunk that has no copy.

    Such a chunk counts as lost only if every node that may hold chunks has responded.
    """
    page = await asyncio.to_thread(_read_page, catalog, key, version, limit)
    layout = chunks.layout()
    if not page:
        return ItemsListed([], "", 0, layout.copies)
    copyless = {address for _, addresses in page for address in addresses}
    held = await chunks.held_by(sorted(copyless), layout.possible_holders & chunks.reachable(), 0)
    copyless.difference_update(*held.values())
    have_all_responded = held.keys() == layout.possible_holders
    items = []
    for row, addresses in page:
        if without_copy := sum(address in copyless for address in addresses):
            lost = without_copy if have_all_responded else 0
            items.append(HealthItem(row.key, row.number, row.size, row.chunks, without_copy, 0, lost))
    last_row, _ = page[-1]
    return ItemsListed(items, last_row.key, last_row.number, layout.copies)


def _read_page(
    catalog: CatalogReader, key: str, version: int, limit: int
) -> list[tuple[ChunkedVersion, list[Address]]]:
    """Return the next versions with the addresses of their chunks. Does blocking I/O."""
    page = []
    chunk_count = 0
    for row in catalog.chunked_versions(key, version, limit):
        addresses = [Address(address) for address, _ in catalog.chunks_of(row.version_id)]
        page.append((row, addresses))
        chunk_count += len(addresses)
        if chunk_count >= PAGE_CHUNKS_MAX:
            break
    return page
