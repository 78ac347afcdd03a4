"""Which versions have chunks with too few copies."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.admin_messages import HealthItem, ItemsListed

LOOK_VERSIONS = 2048  # examined for one answer

LOOK_CHUNKS = 262_144  # likewise; each version is examined completely

_AT_ONCE = 128


def short_versions(
    catalog: CatalogReader,
    short: Mapping[bytes, int],
    *,
    lost: Collection[bytes] = (),
    wanted: int,
    key: str,
    version: int,
    limit: int,
) -> ItemsListed:
    """The versions after this one that have chunks in `short` (address → copies). Blocks. StoreError.

    `lost`: the addresses of which no node can have a copy.
    """
    items: list[HealthItem] = []
    looked = chunks = 0
    while short:
        found = catalog.chunked(key, version, _AT_ONCE)
        if not found:
            break
        for each in found:
            if len(items) >= limit or looked >= LOOK_VERSIONS or chunks >= LOOK_CHUNKS:
                return ItemsListed(items, key, version, wanted)
            key, version = each.key, each.number
            looked, chunks = looked + 1, chunks + each.chunks
            addresses = (address for address, _ in catalog.chunks_of(each.version_id))
            found_short = [address for address in addresses if address in short]
            if found_short:
                fewest = min(short[address] for address in found_short)
                gone = sum(address in lost for address in found_short)
                items.append(HealthItem(key, version, each.size, each.chunks, len(found_short), fewest, gone))
    return ItemsListed(items, "", 0, wanted)
