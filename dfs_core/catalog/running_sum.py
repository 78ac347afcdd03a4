"""Keep a sum over the catalog's versions current, without reading all of them after each change.

A reader needs some totals for which the catalog has no counter. A new counter would change the digest, and older
releases refuse a snapshot with a new table, so these totals are kept in memory. They follow new versions. A deleted
version leaves no trace, so a purge or an expiry makes the reader compute the sum again.
"""

from __future__ import annotations

from typing import Any, NamedTuple

from dfs_core.db.connection import SqliteConnection

_NEWEST = (
    "SELECT log_index, key, number, version_id, stored_ms FROM version ORDER BY log_index DESC, number DESC LIMIT 1"
)
_EXISTS = "SELECT 1 FROM version WHERE log_index = ? AND key = ? AND number = ? AND version_id = ? AND stored_ms = ?"


Landmark = tuple[Any, ...]


def landmark(connection: SqliteConnection) -> Landmark | None:
    """Return the newest version or tombstone, which a catalog with another history lacks, or None if there is none."""
    return next(iter(connection.execute(_NEWEST).fetchall()), None)


def has_landmark(connection: SqliteConnection, row: Landmark) -> bool:
    return bool(connection.execute(_EXISTS, row).fetchall())


class _Known(NamedTuple):
    total: int
    deleted: int
    newest: Landmark


class RunningSum:
    """The result of the query `whole`. The query `added` returns what the versions after a log index add to it.

    Any thread may call `of`.
    """

    def __init__(self, whole: str, added: str) -> None:
        self._whole, self._added = whole, added
        self._known: _Known | None = None

    def of(self, connection: SqliteConnection, deleted: int) -> int:
        """Return the sum within the caller's transaction, in which `count_deleted_versions` returns `deleted`."""
        known = self._known
        if known and known.deleted == deleted and has_landmark(connection, known.newest):
            total = known.total + int(connection.execute(self._added, known.newest[:1]).fetchall()[0][0])
        else:
            total = int(connection.execute(self._whole).fetchall()[0][0])
        newest = landmark(connection)
        self._known = _Known(total, deleted, newest) if newest else None
        return total
