"""Find the file versions that contain under-replicated chunks."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.admin_messages import HealthItem, ItemsListed

SCAN_VERSIONS_MAX = 2048  # the most versions that are scanned for one response

SCAN_CHUNKS_MAX = 262_144  # the same limit in chunks; a version is always scanned completely

_QUERY_VERSIONS = 128


def under_replicated_versions(
    catalog: CatalogReader,
    copy_counts: Mapping[bytes, int],
    *,
    lost: Collection[bytes] = (),
    target_copies: int,
    key: str,
    version: int,
    limit: int,
) -> ItemsListed:
    """Return up to `limit` versions after (`key`, `version`) that contain an under-replicated chunk.

    `copy_counts` maps each under-replicated chunk to its current number of copies, and `lost` lists the chunks of which
    no node can have a copy. The result names the position at which to continue, or an empty key if the scan is
    complete.

    Does blocking I/O. Raises StoreError if the catalog cannot be read.
    """
    items: list[HealthItem] = []
    scanned = chunks = 0
    while copy_counts:
        found = catalog.chunked_versions(key, version, _QUERY_VERSIONS)
        if not found:
            break
        for each in found:
            if len(items) >= limit or scanned >= SCAN_VERSIONS_MAX or chunks >= SCAN_CHUNKS_MAX:
                return ItemsListed(items, key, version, target_copies)
            key, version = each.key, each.number
            scanned, chunks = scanned + 1, chunks + each.chunks
            addresses = (address for address, _ in catalog.chunks_of(each.version_id))
            affected = [address for address in addresses if address in copy_counts]
            if affected:
                fewest = min(copy_counts[address] for address in affected)
                gone = sum(address in lost for address in affected)
                items.append(HealthItem(key, version, each.size, each.chunks, len(affected), fewest, gone))
    return ItemsListed(items, "", 0, target_copies)
