"""The table `move`, which links the old and the new key of each move, and the queries that follow these links.

`model/file_history.py` explains files and stretches. A link exists exactly as long as the tombstone of its move, and
always leads to a higher version number, so that following links ends. A catalog below LEVEL_MOVES has no such table.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from dfs_core.catalog.schema import MOVE, Rows
from dfs_core.db.connection import Connection, Cursor
from dfs_core.model.file_history import FileHistory, Move, Stretch
from dfs_core.model.version_retention import VersionAge

NEWEST = 2**63 - 1  # above every version number

_ONLY_RENAMED = (
    "SELECT target FROM move AS one JOIN version AS moved ON moved.key = one.target AND moved.number = one.arrival"
    " WHERE target BETWEEN ? AND ? AND moved.log_ms > ?"
    " AND NOT EXISTS (SELECT 1 FROM version WHERE key = one.target AND number != one.arrival)"
    " AND NOT EXISTS (SELECT 1 FROM version WHERE key = one.key AND number < one.number AND number != one.source)"
    " AND EXISTS (SELECT 1 FROM version WHERE key = one.key AND number = one.source)"
    " AND NOT EXISTS (SELECT 1 FROM move WHERE target = one.target AND number != one.number)"
    " AND NOT EXISTS (SELECT 1 FROM move WHERE target = one.key AND arrival < one.number)"
)


class Moves:
    """Follows the recorded moves within one transaction."""

    def __init__(self, execute: Callable[[str, tuple[Any, ...]], Cursor], count: int) -> None:
        """`count` is the number of rows in the table `move`."""
        self._execute, self.exist = execute, count > 0

    @classmethod
    def reading(cls, connection: Connection) -> Moves:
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

    def ending(self, key: str, number: int) -> Move | None:
        """Return the move that took row `number` away from `key`, or None if the row is part of the file at `key`."""
        return next(iter(self._select("key = ? AND number >= ? ORDER BY number LIMIT 1", key, number)), None)

    def onward(self, key: str, number: int) -> Iterator[Move]:
        """Yield the moves that the file with row `number` of `key` has made since, in order."""
        while (move := self.ending(key, number)) is not None:
            yield move
            key, number = move.target, move.arrival

    def current_key(self, key: str, number: int) -> str:
        """Return the key that the file with row `number` of `key` has now, or had when it was removed."""
        return [key, *(move.target for move in self.onward(key, number))][-1]

    def start(self, key: str, last: int = NEWEST) -> int:
        """Return the number after which the stretch of `key` with the row `last` begins."""
        earlier = self._select("key = ? AND number < ? ORDER BY number DESC LIMIT 1", key, last)
        return earlier[0].number if earlier else 0

    def into(self, key: str, after: int, last: int = NEWEST) -> list[Move]:
        """Return the moves to `key` whose new versions have numbers above `after` and up to `last`, oldest first."""
        return self._select("target = ? AND arrival > ? AND arrival <= ? ORDER BY arrival, number", key, after, last)

    def keys_between(self, first: str, last: str) -> set[str]:
        """Return the keys from `first` to `last` that are the source or the target of a move."""
        query = "SELECT key FROM move WHERE key BETWEEN ?1 AND ?2 UNION SELECT target FROM move"
        rows = self._execute(f"{query} WHERE target BETWEEN ?1 AND ?2", (first, last)) if self.exist else ()
        return {key for (key,) in rows}

    def vacated(self, first: str, last: str) -> set[str]:
        """Return the keys from `first` to `last` whose newest row is the tombstone of a move."""
        newer = "SELECT 1 FROM version WHERE key = move.key AND number > move.number"
        query = f"SELECT key FROM move WHERE key BETWEEN ? AND ? AND NOT EXISTS ({newer})"
        return {key for (key,) in self._execute(query, (first, last))} if self.exist else set()

    def only_renamed(self, first: str, last: str, after_ms: int) -> set[str]:
        """Return the keys from `first` to `last` whose file has one version, and moved once, after `after_ms`."""
        return {key for (key,) in self._execute(_ONLY_RENAMED, (first, last, after_ms))} if self.exist else set()

    def file(self, key: str) -> FileHistory:
        """Return the history of the file that has the key `key`, or had it when it was removed.

        The result is empty if the key has no rows, or only rows of files that were moved away.
        """
        query = "SELECT number, log_ms, removed FROM version WHERE key = ? AND number > ? AND number <= ? ORDER BY 1"
        file: list[Stretch] = []
        waiting: list[tuple[Move | None, int]] = [(None, -1)]
        while waiting:
            move, parent = waiting.pop()
            name, last = (move.key, move.number) if move else (key, NEWEST)
            after = self.start(name, last)
            rows = [VersionAge(number, ms, gone == 1) for number, ms, gone in self._execute(query, (name, after, last))]
            if rows:
                waiting += [(each, len(file)) for each in self.into(name, after, last)]
                file.append(Stretch(name, rows, move, parent))
        return file


def record_move(rows: Rows, move: Move) -> None:
    rows.insert(MOVE, tuple(move))
    rows.count(MOVE.name, 1)


def update_links(rows: Rows, key: str, number: int) -> list[Move]:
    """Update the table `move` after row `number` of `key` was deleted.

    Returns the moves that were dropped although rows of their stretches remain. Those rows now belong to their own key
    again.
    """
    moves = Moves.applying(rows)
    if not moves.exist:
        return []
    dropped: list[Move] = []
    newest = "SELECT coalesce(max(number), 0) FROM version WHERE key = ? AND number < ?"
    if (row := rows.get(MOVE, key, number)) is not None:
        ended, after = Move(*row), moves.start(key, number)
        if rows.execute(newest, (key, number)).fetchone()[0] > after:
            dropped.append(ended)
        else:
            for earlier in moves.into(key, after, number):
                source = earlier.source if earlier.arrival == ended.source else 0
                rows.replace(MOVE, tuple(earlier), (earlier.key, earlier.number, source, ended.target, ended.arrival))
        _delete(rows, ended)
    for stranded in moves.into(key, rows.execute(newest, (key, NEWEST)).fetchone()[0]):
        _delete(rows, stranded)
        dropped.append(stranded)
    return dropped


def _delete(rows: Rows, move: Move) -> None:
    rows.delete(MOVE, tuple(move))
    rows.count(MOVE.name, -1)
