"""Queries for garbage collection: the chunks that are unreferenced, or marked for deletion."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from dfs_core.catalog.query.chunks import by_address
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter

_FORGET_BATCH = 4096  # roughly how many deletion records one log entry drops
# Log time is never negative. The second condition only makes SQLite plan a range search of the index, and not a scan.
_IS_UNREFERENCED = "count = 0 AND unreferenced_ms >= 0"


@dataclass(frozen=True, slots=True)
class DeletionRecord:
    """The chunks that the log entry at `index` marked for deletion, sorted by address.

    Chunks whose mark has since been dropped are left out. If `addresses` is empty, `index` is the index of the newest
    entry that marked any chunks.
    """

    index: int
    addresses: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class PendingDeletions:
    """Totals of the chunks that await deletion.

    `unreferenced` chunks are still in their grace period. `condemned` ones are marked for deletion, but copies may
    still exist.
    """

    unreferenced: int
    unreferenced_bytes: int  # one copy of each
    oldest_ms: int  # the log time at which the oldest became unreferenced; -1 if there is none
    condemned: int
    condemned_bytes: int


class GarbageQueries(ConnectionPool):
    """The queries of `CatalogReader` about chunks that await deletion."""

    def unreferenced(self, limit: int) -> list[tuple[bytes, int, int]]:
        """Return up to `limit` unreferenced chunks, oldest first.

        Each is (address, size, the log time at which it lost its last reference).
        """
        query = (
            f"SELECT address, bytes, unreferenced_ms FROM reference WHERE {_IS_UNREFERENCED}"
            " ORDER BY unreferenced_ms, address LIMIT ?"
        )
        with self._borrowed() as connection:
            return connection.execute(query, (limit,)).fetchall()

    def next_deletion_record(self, after: int) -> DeletionRecord:
        """Return the next batch of chunks to delete: those that one log entry after index `after` marked for deletion.

        The earliest entry that still has deletion records is chosen. If there is none, the result has no addresses.
        """
        with self._borrowed() as connection:
            (index,) = connection.execute(
                "SELECT min(log_index) FROM condemned WHERE log_index > ?", (after,)
            ).fetchone()
            if index is None:
                return DeletionRecord(max(after, counter(connection, "condemned_at")), ())
            rows = connection.execute("SELECT address FROM condemned WHERE log_index = ? ORDER BY address", (index,))
            return DeletionRecord(index, tuple(address for (address,) in rows))

    def condemned(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """Return the index of the log entry that marked each of these chunks for deletion. Omits unmarked chunks."""
        with self._borrowed() as connection:
            return by_address(connection, "SELECT address, log_index FROM condemned", addresses)

    def next_horizon(self, up_to: int) -> int:
        """Return the log index up to which garbage collection should next drop its records of deleted chunks.

        The index is at most `up_to`, and low enough that one `Forget` command drops a bounded number of records.
        Returns 0 if there are no records to drop.
        """
        with self._borrowed() as connection:
            rows = connection.execute(
                "SELECT log_index FROM condemned WHERE log_index <= ? ORDER BY log_index LIMIT ?",
                (up_to, _FORGET_BATCH),
            ).fetchall()
        return int(rows[-1][0]) if rows else 0

    def collectable(self, latest_ms: int) -> tuple[int, int]:
        """Return the number and total size of the chunks that became unreferenced at or before `latest_ms`.

        `latest_ms` is in log time, the clock that advances with the log. Scans all of those chunks.
        """
        query = "SELECT count(*), coalesce(sum(bytes), 0) FROM reference WHERE count = 0 AND unreferenced_ms <= ?"
        with self._borrowed() as connection:
            chunks, size_bytes = connection.execute(query, (latest_ms,)).fetchone()
        return chunks, size_bytes

    def pending(self, carried_out: int) -> PendingDeletions:
        """Return the totals of the chunks that await deletion.

        Chunks that were marked for deletion up to log index `carried_out` count as already deleted.
        """
        with self._borrowed() as connection:
            condemned, condemned_bytes = connection.execute(
                "SELECT count(*), coalesce(sum(bytes), 0) FROM condemned WHERE log_index > ?", (carried_out,)
            ).fetchone()
            oldest = connection.execute(
                f"SELECT unreferenced_ms FROM reference WHERE {_IS_UNREFERENCED} ORDER BY unreferenced_ms LIMIT 1"
            ).fetchone()
            return PendingDeletions(
                unreferenced=counter(connection, "unreferenced"),
                unreferenced_bytes=counter(connection, "unreferenced_bytes"),
                oldest_ms=oldest[0] if oldest else -1,
                condemned=condemned,
                condemned_bytes=condemned_bytes,
            )
