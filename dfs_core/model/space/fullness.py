"""The definition of "full", for chunks and for the log.

A node's disk fills in three stages:

1. Chunks may use everything except the reserve (`limits.RESERVE_BYTES_MIN`). A node is *full* once the largest chunk no
   longer fits. Smaller chunks may still fill the rest. A node does not report its `snapshot_room` as free, so uploads
   and repair stop before it. Catalog snapshots reserve no space, and can therefore use it.
2. Commands that add to the log and the catalog, such as the commit of an upload, may use a part of the reserve.
3. The rest (see `log_room`), and the reserve file, are left for deletions.

Every part of a node that reports or acts on a lack of space uses these functions.
"""

from __future__ import annotations

from dfs_core.limits import CHUNK_BYTES_DEFAULT, CHUNK_BYTES_MAX, KIB, MIB, SEAL_OVERHEAD_BYTES, SNAPSHOTS_KEPT

_WRITE_AHEAD_BYTES = 8 * MIB  # for the write-ahead logs, which cannot use empty pages
_ENOUGH_FOR_DELETIONS_BYTES = 256 * MIB  # more would let one large disk block all uploads while it has gigabytes free
_SNAPSHOT_ROOM_BYTES_MIN = 16 * MIB  # a small catalog may still grow severalfold, since tiny files need no chunks
_SNAPSHOT_PART_MAX = 10  # with more than a tenth of the capacity missing, other data would be blamed for a full node


def has_room(free_bytes: int, size_bytes: int) -> bool:
    """Return whether a node with `free_bytes` of space can take `size_bytes` more."""
    return size_bytes <= free_bytes


def largest_chunk_bytes(chunk_bytes: int) -> int:
    """Return the size of the largest chunk of a cluster whose setting is `chunk_bytes` (0 if unknown)."""
    # With the default chunk size or more, a file of up to CHUNK_BYTES_MAX is stored as one chunk.
    return (chunk_bytes if 0 < chunk_bytes < CHUNK_BYTES_DEFAULT else CHUNK_BYTES_MAX) + SEAL_OVERHEAD_BYTES


def is_full(free_bytes: int, capacity_bytes: int, chunk_bytes: int = 0) -> bool:
    """Return whether a node cannot take the largest chunk of a cluster with the setting `chunk_bytes` (0: unknown)."""
    return not has_room(free_bytes, full_below(capacity_bytes, chunk_bytes))


def full_below(capacity_bytes: int, chunk_bytes: int = 0) -> int:
    """Return the free space below which a node is full.

    A node that is too small for two of the largest chunks is not full until half of its capacity is used.
    """
    return max(1, min(largest_chunk_bytes(chunk_bytes), capacity_bytes // 2))


def why_full(chunk_bytes: int) -> str:
    """Return why a node with some free space is full, for messages. `chunk_bytes` is the cluster's setting."""
    size = largest_chunk_bytes(chunk_bytes)
    return f"a chunk needs up to {size // MIB} MiB" if size >= MIB else f"a chunk needs up to {size // KIB} KiB"


def snapshot_room(catalog_bytes: int, offered_bytes: int) -> int:
    """Return how much of its `offered_bytes` for chunks a node keeps free for snapshots of a catalog of this size.

    That is enough for the retained snapshots, the next one, and one that is being deleted, each whole and with parity.
    """
    needed = (SNAPSHOTS_KEPT + 2) * catalog_bytes * 9 // 8
    return min(max(needed, _SNAPSHOT_ROOM_BYTES_MIN), offered_bytes // _SNAPSHOT_PART_MAX)


def log_room(disk_free_bytes: int, reserve_bytes: int, catalog_bytes: int, unused_bytes: int) -> int:
    """Return by how many bytes additions may grow the log and the catalog before they use the space for deletions.

    `catalog_bytes` are the catalog's pages that are in use, and `unused_bytes` those that deletions have emptied.
    SQLite fills the empty pages before the file grows. Deleting a file adds a tombstone, so the space for deletions
    grows with the catalog.
    """
    at_least = min(reserve_bytes // 2, _ENOUGH_FOR_DELETIONS_BYTES)
    for_deletions = max(at_least, min(catalog_bytes // 2, reserve_bytes * 7 // 8))
    return max(0, min(disk_free_bytes + unused_bytes - for_deletions, disk_free_bytes - _WRITE_AHEAD_BYTES))
