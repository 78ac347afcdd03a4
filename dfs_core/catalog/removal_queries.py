"""The queries that tell what a removal would delete, and whether a purge would be refused."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from dfs_core.catalog.moves import Moves
from dfs_core.db.connection import SqliteConnection
from dfs_core.encoding.trash_messages import PlannedRemoval
from dfs_core.errors import Refused, VersionChanged
from dfs_core.model.history.file_history import changed_text, locked_text
from dfs_core.model.s3.locked_version import LockedVersion

VERSIONS_LISTED_MAX = 100_000  # of one file, so that it fits in a message


def current_versions(connection: SqliteConnection, keys: Iterable[str]) -> Iterator[PlannedRemoval]:
    """Yield those of `keys` that exist, with their current versions."""
    for key in keys:
        if row := connection.execute("SELECT number FROM current WHERE key = ?", (key,)).fetchone():
            yield PlannedRemoval(key, row[0])


def locked_version(connection: SqliteConnection, key: str, number: int, now_ms: int) -> LockedVersion | None:
    """Return version `number` of `key` if it is locked at the log time `now_ms`, and otherwise None."""
    query = "SELECT mode, until_ms, ends_ms, hold FROM locked WHERE number = ? AND (hold = 1 OR ends_ms > ?)"
    if (row := connection.execute(query, (number, now_ms)).fetchone()) is None:
        return None
    mode, until_ms, ends_ms, hold = row
    return LockedVersion(key, number, mode if ends_ms > now_ms else "", until_ms, hold == 1)


def purged_versions(
    connection: SqliteConnection, keys: Iterable[str], locks_at_ms: int | None, up_to: int
) -> Iterator[PlannedRemoval]:
    """Yield those of `keys` that have a history, with the versions that a purge deletes.

    Raises the error with which the log would refuse the purge. `locks_at_ms` is the log time, or None without locks.
    """
    moves = Moves.reading(connection)
    for key in keys:
        if not (file := moves.file(key)):
            continue
        rows = sorted((row.number, each.key) for each in file for row in each.rows if not row.removed)
        for number, name in reversed(rows):
            if locks_at_ms is not None and (locked := locked_version(connection, name, number, locks_at_ms)):
                raise Refused("locked", f"{locked_text(key)}: {locked.text}")
        if 0 < up_to < max(each.rows[-1].number for each in file):
            raise VersionChanged(changed_text(key))
        versions: dict[str, list[int]] = {}
        for number, name in rows[-VERSIONS_LISTED_MAX:]:
            versions.setdefault(name, []).append(number)
        newest = file[0].rows[-1]
        current = 0 if newest.removed else newest.number
        yield PlannedRemoval(key, current, versions, max(len(rows) - VERSIONS_LISTED_MAX, 0))
