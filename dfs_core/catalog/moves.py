"""The table `move`, which links the old and the new key of each move, and the queries that follow these links.

`model/history/file_history.py` explains files and stretches. A link exists exactly as long as the tombstone of its
move, and always leads to a higher version number, so that following links ends. A catalog below LEVEL_MOVES has no such
table.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator
from typing import Any

from dfs_core.catalog.listing import key_range
from dfs_core.catalog.schema import MOVE, Rows
from dfs_core.db.connection import Cursor, SqliteConnection
from dfs_core.model.history.file_history import FileHistory, Move, Stretch
from dfs_core.model.history.version_retention import VersionAge

NEWEST = 2**63 - 1  # above every version number

# The fields of `VersionAge`, from the table `version`.
AGE_COLUMNS = (
    "number, log_ms, removed, content_token,"
    " CASE WHEN (SELECT count(*) FROM secret_epoch) > 1 THEN size || ' ' || mtime_ns ELSE '' END, size = 0"
)

_ONLY_RENAMED = (
    "SELECT target FROM move AS one JOIN version AS moved ON moved.key = one.target AND moved.number = one.arrival"
    " WHERE target BETWEEN ? AND ? AND moved.log_ms > ?"
    " AND NOT EXISTS (SELECT 1 FROM version WHERE key = one.target AND number != one.arrival)"
    " AND NOT EXISTS (SELECT 1 FROM version WHERE key = one.key AND number < one.number AND number != one.source)"
    " AND EXISTS (SELECT 1 FROM version WHERE key = one.key AND number = one.source)"
    " AND NOT EXISTS (SELECT 1 FROM move WHERE target = one.target AND number != one.number)"
    " AND NOT EXISTS (SELECT 1 FROM move WHERE target = one.key AND arrival < one.number)"
)


def version_age(
    number: int, log_ms: int, removed: int, content_token: bytes, size_and_mtime: str, is_empty: int
) -> VersionAge:
    """Convert the AGE_COLUMNS of a version."""
    return VersionAge(number, log_ms, removed == 1, content_token, size_and_mtime, is_empty == 1)


def not_moved(key: str, number: str) -> str:
    """Return the SQL condition that no move has taken the row with the SQL expressions `key` and `number`."""
    return f"NOT EXISTS (SELECT 1 {_taking(key, number)})"


def _taking(key: str, number: str) -> str:
    return f"FROM move AS later WHERE later.key = {key} AND later.number >= {number} AND later.start < {number}"


def _in_stretch(number: str) -> str:
    """Return the SQL condition that `number` is in the stretch that the parameters from `_bounds` describe."""
    ending = f"(SELECT later.number {_taking('?1', number)} ORDER BY later.number LIMIT 1)"
    return f"{number} > ?2 AND {number} <= ?3 AND coalesce({ending}, {NEWEST}) = ?3"


def _bounds(key: str, ending: Move | None) -> tuple[str, int, int]:
    return (key, ending.start, ending.number) if ending else (key, 0, NEWEST)


class Moves:
    """Follows the recorded moves within one transaction."""

    def __init__(self, execute: Callable[[str, tuple[Any, ...]], Cursor], count: int) -> None:
        """`count` is the number of rows in the table `move`."""
        self._execute, self.exist = execute, count > 0

    @classmethod
    def reading(cls, connection: SqliteConnection) -> Moves:
        """Return the moves that a reader's transaction sees."""
        row = connection.execute("SELECT value FROM counter WHERE name = ?", (MOVE.name,)).fetchone()
        return cls(connection.execute, row[0] if row else 0)

    @classmethod
    def applying(cls, rows: Rows) -> Moves:
        """Return the moves at the log entry that is being applied."""
        return cls(rows.execute, rows.counter(MOVE.name))

    def _select(self, where: str, *values: object) -> list[Move]:
        rows = self._execute(f"SELECT * FROM move WHERE {where}", values) if self.exist else ()
        return [Move(*row) for row in rows]

    def of_key(self, key: str) -> list[Move]:
        """Return the moves away from `key`, oldest first."""
        return self._select("key = ? ORDER BY number", key)

    def below(self, folder: str) -> list[Move]:
        """Return the moves away from the keys below `folder`."""
        where, values = key_range(f"{folder}/", "")
        return self._select(f"{where} ORDER BY key, number", *values)

    def ending(self, key: str, number: int) -> Move | None:
        """Return the move that took row `number` away from `key`, or None if the row is part of the file at `key`."""
        where = "key = ?1 AND number >= ?2 AND start < ?2 ORDER BY number LIMIT 1"
        return next(iter(self._select(where, key, number)), None)

    def onward(self, key: str, number: int) -> Iterator[Move]:
        """Yield the moves that the file with row `number` of `key` has made since, in order."""
        while (move := self.ending(key, number)) is not None:
            yield move
            key, number = move.target, move.arrival

    def current_key(self, key: str, number: int) -> str:
        """Return the key that the file with row `number` of `key` has now, or had when it was removed."""
        return [key, *(move.target for move in self.onward(key, number))][-1]

    def rows(self, key: str, ending: Move | None = None) -> list[VersionAge]:
        """Return the rows of the stretch of `key` that `ending` ended, or of the unfinished one, oldest first."""
        where = _in_stretch("version.number") if self.exist else "number > ?2 AND number <= ?3"
        query = f"SELECT {AGE_COLUMNS} FROM version WHERE key = ?1 AND {where} ORDER BY number"
        return [version_age(*row) for row in self._execute(query, _bounds(key, ending))]

    def into(self, key: str, ending: Move | None = None) -> list[Move]:
        """Return the moves into the stretch of `key` that `ending` ended, or into the unfinished one, oldest first."""
        where = f"target = ?1 AND {_in_stretch('move.arrival')} ORDER BY arrival, number"
        return self._select(where, *_bounds(key, ending))

    def stranded(self, key: str) -> list[Move]:
        """Return the moves into the unfinished stretch of `key` that no row of it follows any more."""
        stays = not_moved("?1", "version.number")
        last = f"coalesce((SELECT number FROM version WHERE key = ?1 AND {stays} ORDER BY number DESC LIMIT 1), 0)"
        where = f"target = ?1 AND arrival > {last} AND {not_moved('?1', 'move.arrival')} ORDER BY arrival, number"
        return self._select(where, key)

    def left_behind(self, key: str, target: str) -> tuple[int, bool]:
        """Return the `start` of a move from `key` to `target`, and whether the file that stays needs a tombstone.

        A file stays if it was deleted before another one moved to `key`, or if the file that replaced it moves back.
        """
        rows, arrivals = self.rows(key), self.into(key)
        for move in reversed(arrivals):
            if older := bisect_left(rows, move.arrival, key=lambda row: row.number):
                last = rows[older - 1]
                if last.removed or move.key == target:
                    return last.number, not last.removed
        return min([rows[0].number, *(move.arrival for move in arrivals)]) - 1, False

    def keys_between(self, first: str, last: str) -> set[str]:
        """Return the keys from `first` to `last` that are the source or the target of a move."""
        query = "SELECT key FROM move WHERE key BETWEEN ?1 AND ?2 UNION SELECT target FROM move"
        rows = self._execute(f"{query} WHERE target BETWEEN ?1 AND ?2", (first, last)) if self.exist else ()
        return {key for (key,) in rows}

    def vacated(self, first: str, last: str) -> set[str]:
        """Return the keys from `first` to `last` that have only rows of files that were moved away."""
        newer = "SELECT 1 FROM version WHERE key = move.key AND number > move.number"
        stayed = f"SELECT 1 FROM version WHERE key = move.key AND {not_moved('version.key', 'version.number')}"
        query = f"SELECT key FROM move WHERE key BETWEEN ? AND ? AND NOT EXISTS ({newer}) AND NOT EXISTS ({stayed})"
        return {key for (key,) in self._execute(query, (first, last))} if self.exist else set()

    def only_renamed(self, first: str, last: str, after_ms: int) -> set[str]:
        """Return the keys from `first` to `last` whose file has one version, and moved once, after `after_ms`."""
        return {key for (key,) in self._execute(_ONLY_RENAMED, (first, last, after_ms))} if self.exist else set()

    def file(self, key: str) -> FileHistory:
        """Return the history of the file that has the key `key`, or had it when it was removed.

        The result is empty if the key has no rows, or only rows of files that were moved away.
        """
        file: list[Stretch] = []
        waiting: list[tuple[Move | None, int]] = [(None, -1)]
        while waiting:
            move, parent = waiting.pop()
            name = move.key if move else key
            if rows := self.rows(name, move):
                waiting += [(each, len(file)) for each in self.into(name, move)]
                file.append(Stretch(name, rows, move, parent))
        return file


def record_move(rows: Rows, move: Move) -> None:
    rows.insert(MOVE, tuple(move))
    rows.count(MOVE.name, 1)


def update_moves(rows: Rows, key: str, number: int) -> list[Move]:
    """Update the table `move` after row `number` of `key` was deleted.

    Returns the moves that were dropped although rows of their stretches remain. Those rows now belong to their own key
    again.
    """
    moves = Moves.applying(rows)
    if not moves.exist:
        return []
    dropped: list[Move] = []
    if (row := rows.get(MOVE, key, number)) is not None:
        ended = Move(*row)
        if moves.rows(key, ended):
            dropped.append(ended)
        else:
            for earlier in moves.into(key, ended):
                source = earlier.source if earlier.arrival == ended.source else 0
                redirected = earlier._replace(source=source, target=ended.target, arrival=ended.arrival)
                rows.replace(MOVE, tuple(earlier), tuple(redirected))
        _delete(rows, ended)
    for stranded in moves.stranded(key):
        _delete(rows, stranded)
        dropped.append(stranded)
    return dropped


def _delete(rows: Rows, move: Move) -> None:
    rows.delete(MOVE, tuple(move))
    rows.count(MOVE.name, -1)
