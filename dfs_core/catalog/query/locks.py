"""Queries for the versions that S3 Object Lock protects from deletion."""

from __future__ import annotations

from collections.abc import Iterable

from dfs_core.catalog import removal_queries
from dfs_core.catalog.listing import prefix_upper_bound
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter
from dfs_core.catalog.query.version_rows import NUMBER_MAX
from dfs_core.model.copies.layout import LEVEL_OBJECT_LOCK
from dfs_core.model.s3.locked_version import LockedVersion


class LockQueries(ConnectionPool):
    """The queries of `CatalogReader` about locked versions."""

    def lock(self, number: int) -> tuple[str, int, bool]:
        """Return the Object Lock of a version: its mode, its retain-until time, and whether it has a legal hold.

        The time is by the clock that set the lock. Returns ("", 0, False) if the version has no lock.
        """
        with self._borrowed() as connection:
            if counter(connection, "level") < LEVEL_OBJECT_LOCK:
                return "", 0, False
            row = connection.execute("SELECT mode, until_ms, hold FROM locked WHERE number = ?", (number,)).fetchone()
        mode, until_ms, hold = row or ("", 0, 0)
        return mode, until_ms, hold == 1

    def locked(self, among: Iterable[int] | None = None) -> frozenset[int]:
        """Return the numbers of the versions that Object Lock now protects. `among` limits the numbers to check."""
        with self._borrowed() as connection:
            if not counter(connection, "locked"):
                return frozenset()
            query = "SELECT number FROM locked WHERE (hold = 1 OR ends_ms > ?)"
            log_ms = counter(connection, "log_ms")
            if among is None:
                return frozenset(number for (number,) in connection.execute(query, (log_ms,)))
            query += " AND number = ?"
            return frozenset(each for each in among if connection.execute(query, (log_ms, each)).fetchall())

    def last_locked(self, prefix: str, until: int = 0) -> LockedVersion | None:
        """Return the version that Object Lock protects longest among the keys that begin with `prefix`, or None.

        If `until` is given, only the versions up to that number count.
        """
        with self._borrowed() as connection:
            if not counter(connection, "locked"):
                return None
            query = (
                "SELECT key, number FROM version CROSS JOIN locked USING (number)"
                " WHERE key >= ? AND key < ? AND number <= ? AND (hold = 1 OR ends_ms > ?)"
                " ORDER BY hold DESC, ends_ms DESC LIMIT 1"
            )
            now_ms = counter(connection, "log_ms")
            bounds = (prefix, prefix_upper_bound(prefix), until or NUMBER_MAX, now_ms)
            rows = connection.execute(query, bounds).fetchall()
            if not rows:
                return None
            key, number = rows[0]
            return removal_queries.locked_version(connection, key, number, now_ms)
