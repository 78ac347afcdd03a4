"""Find the chunks that a catalog snapshot needs, in a catalog that may have changed since it was taken.

Unpacking the snapshot would cost as much as writing the whole catalog. But every chunk that it needs is either still
referenced, or has lost its last reference since. The result may also have chunks of newer files, which does no harm.
"""

from __future__ import annotations

from collections import Counter
from typing import NamedTuple

from dfs_core.db.connection import SqliteConnection
from dfs_core.model.ids import split_addresses

_PAGES = "SELECT addresses FROM snapshot JOIN page ON version_id = snapshot_id WHERE snapshot.number <> ?"


class SnapshotChunks(NamedTuple):
    """A range of the chunks that a snapshot needs."""

    addresses: list[bytes]  # in order
    has_unreferenced: bool  # versions were deleted since, so chunks that were condemned meanwhile would be missing


def chunks_between(
    connection: SqliteConnection, number: int, first: bytes, last: bytes, since_ms: int | None
) -> list[bytes]:
    """Return the referenced chunks from `first` to `last`, without those that only other snapshots than `number` need.

    Chunks that lost their last reference at the log time `since_ms` or later are included too.
    """
    listed = (each for (page,) in connection.execute(_PAGES, (number,)) for each in split_addresses(page))
    of_others = Counter(address for address in listed if first <= address <= last)
    rows = connection.execute(
        "SELECT address, count FROM reference WHERE address BETWEEN ? AND ? AND (count > 0 OR unreferenced_ms >= ?)"
        " ORDER BY address",
        (first, last, since_ms),
    )
    return [address for address, count in rows if not 0 < count <= of_others.get(address, 0)]
