"""Find the chunks that a catalog snapshot needs, in a catalog that may have changed since it was taken.

Unpacking the snapshot would cost as much as writing the whole catalog. But every chunk that it needs is either still
referenced, or has lost its last reference since. The result may also have chunks of newer files, which does no harm.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import NamedTuple

from dfs_core.db.connection import SqliteConnection
from dfs_core.model.ids import split_addresses

_OTHERS = "SELECT snapshot_id FROM snapshot WHERE number <> ?"
_PAGES = f"SELECT addresses FROM page WHERE version_id IN ({_OTHERS})"


class SnapshotChunks(NamedTuple):
    """A range of the chunks that a snapshot needs."""

    addresses: list[bytes]  # in order
    has_unreferenced: bool  # versions were deleted since, so chunks that were condemned meanwhile would be missing


class SnapshotUses:
    """Counts the references of snapshots to their chunks, once for all ranges of a list. Any thread may use it."""

    def __init__(self) -> None:
        self._last: tuple[list[tuple[bytes]], Mapping[bytes, int]] = [], {}

    def without(self, connection: SqliteConnection, number: int) -> Mapping[bytes, int]:
        """Return how often the snapshots other than `number` reference each chunk, within the caller's transaction."""
        others = connection.execute(_OTHERS, (number,)).fetchall()
        counted, uses = self._last
        if others != counted:
            uses = Counter(each for (page,) in connection.execute(_PAGES, (number,)) for each in split_addresses(page))
            self._last = others, uses
        return uses


def chunks_between(
    connection: SqliteConnection, of_others: Mapping[bytes, int], first: bytes, last: bytes, since_ms: int | None
) -> list[bytes]:
    """Return the referenced chunks from `first` to `last`, without those that have only the references `of_others`.

    Chunks that lost their last reference at the log time `since_ms` or later are included too.
    """
    rows = connection.execute(
        "SELECT address, count FROM reference WHERE address BETWEEN ? AND ? AND (count > 0 OR unreferenced_ms >= ?)"
        " ORDER BY address",
        (first, last, since_ms),
    )
    return [address for address, count in rows if not 0 < count <= of_others.get(address, 0)]
