"""The table `move`, which links the old and the new key of each move, and the queries that follow these links.

`model/history/file_history.py` explains files and stretches. A link exists exactly as long as the tombstone of its
move, and always leads to a higher version number, so that following links ends. A catalog below LEVEL_MOVES has no such
table.

A move spans the numbers above its `start` and up to its tombstone. Two spans of one key are disjoint, or one contains
the other. A stretch is thus its span without the spans inside it, and the queries step over each of those at once.
"""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing
from typing import Any

from dfs_core.catalog.listing import key_range
from dfs_core.catalog.move_shortcuts import LONG_WALK, KeyEndings, MoveShortcuts, VacantRange
from dfs_core.catalog.schema import MOVE, Rows
from dfs_core.db.connection import Cursor, SqliteConnection
from dfs_core.model.copies.layout import LEVEL_LONG_HISTORIES
from dfs_core.model.history.file_history import FileHistory, Move, Stretch
from dfs_core.model.history.version_retention import VersionAge

NEWEST = 2**63 - 1  # above every version number

# This counter grows when a deletion cuts a chain of renames, so that earlier moves no longer lead to later ones. Any
# other deletion only shortens a chain. It exists from LEVEL_LONG_HISTORIES on.
CHAINS_CUT = "chains_cut"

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
_IS_OCCUPIED = (
    "SELECT EXISTS (SELECT 1 FROM version WHERE key = ?1 AND number > ?2 AND number <= ?3)"
    " OR EXISTS (SELECT 1 FROM move WHERE target = ?1 AND arrival > ?2 AND arrival <= ?3)"
)
# Newest first. A move follows the row that it has created.
_ROWS_AND_ARRIVALS = (
    "SELECT number, 1, removed, '' FROM version WHERE key = ?1 AND number > ?2 AND number <= ?3 UNION ALL"
    " SELECT arrival, 0, 0, key FROM move WHERE target = ?1 AND arrival > ?2 AND arrival <= ?3 ORDER BY 1 DESC, 2 DESC"
)
_LAST = "DESC LIMIT 1"


def version_age(
    number: int, log_ms: int, removed: int, content_token: bytes, size_and_mtime: str, is_empty: int
) -> VersionAge:
    """Convert the AGE_COLUMNS of a version."""
    return VersionAge(number, log_ms, removed == 1, content_token, size_and_mtime, is_empty == 1)


def newest_unmoved(key: str, *, with_content: bool = False) -> str:
    """Return the SQL for the number of the newest row that no move has taken from the SQL expression `key`, or NULL.

    With `with_content`, tombstones are skipped.
    """
    newest = f"SELECT max(number) FROM version WHERE version.key = {key}"
    skipped = "move.number IS NOT NULL"
    if with_content:
        skipped = f"(SELECT removed FROM version WHERE version.key = {key} AND version.number = walk.number)"
    with_move = f"walk LEFT JOIN move ON move.key = {key} AND move.number = walk.number"
    older = f"{newest} AND version.number <= coalesce(move.start, walk.number - 1)"
    return (
        f"(WITH RECURSIVE walk (number) AS (VALUES (({newest}))"
        f" UNION ALL SELECT ({older}) FROM {with_move} WHERE {skipped})"
        f" SELECT walk.number FROM {with_move} WHERE NOT {skipped})"
    )


def _key_endings(moves: Sequence[Move]) -> KeyEndings:
    """Return which of `moves`, which are all those of one key in order, took each of its rows."""
    bounds = sorted({bound for move in moves for bound in (move.start, move.number)})
    by_number = {move.number: move for move in moves}
    enclosing: list[Move] = []
    endings: list[Move | None] = []
    for bound in reversed(bounds):
        while enclosing and enclosing[-1].start >= bound:
            enclosing.pop()
        if bound in by_number:
            enclosing.append(by_number[bound])
        endings.append(enclosing[-1] if enclosing else None)
    return KeyEndings(bounds, endings[::-1])


class Moves:
    """Follows the recorded moves within one transaction."""

    def __init__(
        self, execute: Callable[[str, tuple[Any, ...]], Cursor], count: int, shortcuts: MoveShortcuts | None = None
    ) -> None:
        """`count` is the number of rows in the table `move`."""
        self._execute, self.exist = execute, count > 0
        self._shortcuts = shortcuts or MoveShortcuts()

    @classmethod
    def reading(cls, connection: SqliteConnection, shortcuts: MoveShortcuts | None = None) -> Moves:
        """Return the moves that a reader's transaction sees."""
        row = connection.execute("SELECT value FROM counter WHERE name = ?", (MOVE.name,)).fetchone()
        return cls(connection.execute, row[0] if row else 0, shortcuts)

    @classmethod
    def applying(cls, rows: Rows) -> Moves:
        """Return the moves at the log entry that is being applied."""
        return cls(rows.execute, rows.counter(MOVE.name), rows.move_shortcuts)

    def _select(self, where: str, *values: object) -> list[Move]:
        rows = self._execute(f"SELECT * FROM move WHERE {where}", values) if self.exist else ()
        return [Move(*row) for row in rows]

    def of_key(self, key: str) -> list[Move]:
        """Return the moves away from `key`, oldest first."""
        return self._select("key = ? ORDER BY number", key)

    def last_of_key(self, key: str) -> Move | None:
        """Return the newest move away from `key`, or None if there is none."""
        return next(iter(self._select("key = ? ORDER BY number DESC LIMIT 1", key)), None)

    def below(self, folder: str) -> list[Move]:
        """Return the moves away from the keys below `folder`."""
        where, values = key_range(f"{folder}/", "")
        return self._select(f"{where} ORDER BY key, number", *values)

    def ending(self, key: str, number: int) -> Move | None:
        """Return the move that took row `number` away from `key`, or None if the row is part of the file at `key`."""
        following = next(iter(self._select("key = ? AND number >= ? ORDER BY number LIMIT 1", key, number)), None)
        if following is None or following.start < number:
            return following
        endings = self._shortcuts.endings.get(key)  # other files have passed through the key since
        if endings is None:
            moves = self.of_key(key)
            endings = _key_endings(moves)
            if len(moves) > LONG_WALK:
                self._shortcuts.endings[key] = endings
        return endings.moves[bisect_left(endings.bounds, number)]

    def last_move(self, key: str, number: int) -> Move | None:
        """Return the newest move of the file with row `number` of `key`, or None if it has not moved since."""
        return self.last_move_if(key, number, lambda _: True, self._shortcuts.later_moves)

    def last_move_if(
        self, key: str, number: int, is_followed: Callable[[Move], bool], later_moves: dict[int, Move]
    ) -> Move | None:
        """Return a result like `last_move`, but stop before the first move for which `is_followed` is false.

        `later_moves` collects shortcuts for further calls with the same condition.
        """
        last, walked = None, []
        while (move := self.ending(key, number)) is not None and is_followed(move):
            walked.append(move.number)
            last = self._as_it_is_now(later_moves.get(move.number)) or move
            key, number = last.target, last.arrival
        if last is not None and len(walked) > LONG_WALK:
            later_moves.update(dict.fromkeys(walked, last))
        return last

    def _as_it_is_now(self, move: Move | None) -> Move | None:
        """Return `move` with its present target, or None if it was deleted."""
        return next(iter(self._select("key = ? AND number = ?", move.key, move.number)), None) if move else None

    def current_key(self, key: str, number: int) -> str:
        """Return the key that the file with row `number` of `key` has now, or had when it was removed."""
        move = self.last_move(key, number)
        return move.target if move else key

    def _ranges(self, key: str, ending: Move | None) -> Iterator[tuple[int, int]]:
        """Yield the ranges of numbers that make up a stretch, newest first. Each excludes its first number.

        A range without any row or arrival may be left out.
        """
        first, last = (ending.start, ending.number) if ending else (0, NEWEST)
        below = last - 1  # the moves up to this number are inside the stretch
        vacancy = VacantRange(self._shortcuts.vacant_ranges, key) if ending is None else None
        query = "SELECT number, start FROM move WHERE key = ? AND number > ? AND number <= ? ORDER BY 1 DESC LIMIT 1"
        while True:
            inner = self._execute(query, (key, first, below)).fetchall() if self.exist else ()
            after, inner_start = inner[0] if inner else (first, None)
            if vacancy is None or last == NEWEST:
                yield after, last
            elif self._execute(_IS_OCCUPIED, (key, after, last)).fetchall()[0][0]:
                vacancy.end(last)
                yield after, last
            if inner_start is None:
                break
            last = below = vacancy.pass_span(after, inner_start) if vacancy else inner_start
        if vacancy is not None:
            vacancy.end(0)

    def _rows_in(self, key: str, after: int, last: int, order: str = "") -> list[VersionAge]:
        query = f"SELECT {AGE_COLUMNS} FROM version WHERE key = ? AND number > ? AND number <= ? ORDER BY 1 {order}"
        return [version_age(*row) for row in self._execute(query, (key, after, last))]

    def _arrivals_in(self, key: str, after: int, last: int) -> list[Move]:
        return self._select("target = ? AND arrival > ? AND arrival <= ? ORDER BY arrival, number", key, after, last)

    def rows(self, key: str, ending: Move | None = None) -> list[VersionAge]:
        """Return the rows of the stretch of `key` that `ending` ended, or of the unfinished one, oldest first."""
        return [row for each in reversed([*self._ranges(key, ending)]) for row in self._rows_in(key, *each)]

    def rows_after(self, key: str, number: int) -> list[VersionAge]:
        """Return the rows of `key` above `number`, of whichever file, oldest first."""
        return self._rows_in(key, number, NEWEST)

    def last_row(self, key: str, ending: Move | None = None) -> VersionAge | None:
        """Return the last of `rows`, or None if there are none."""
        return next((row for each in self._ranges(key, ending) for row in self._rows_in(key, *each, _LAST)), None)

    def has_row_until(self, move: Move, stored_ms: int) -> bool:
        """Return whether the stretch that `move` ended has a row from the wall time `stored_ms` or earlier."""
        query = "SELECT 1 FROM version WHERE key = ? AND number > ? AND number <= ? AND stored_ms <= ? LIMIT 1"
        ranges = self._ranges(move.key, move)
        return any(self._execute(query, (move.key, *each, stored_ms)).fetchall() for each in ranges)

    def into(self, key: str, ending: Move | None = None) -> list[Move]:
        """Return the moves into the stretch of `key` that `ending` ended, or into the unfinished one, oldest first."""
        return [move for each in reversed([*self._ranges(key, ending)]) for move in self._arrivals_in(key, *each)]

    def stranded(self, key: str) -> list[Move]:
        """Return the moves into the unfinished stretch of `key` that no row of it follows any more."""
        if not self._has_arrivals(key):
            return []
        newest_first: list[Move] = []
        for after, last in self._ranges(key, None):
            rows = self._rows_in(key, after, last, _LAST)
            newest_first += reversed(self._arrivals_in(key, rows[0].number if rows else after, last))
            if rows:
                break
        return newest_first[::-1]

    def left_behind(self, key: str, target: str) -> tuple[int, bool]:
        """Return the `start` of a move from `key` to `target`, and whether the file that stays needs a tombstone.

        A file stays if it was deleted before another one moved to `key`, or if the file that replaced it moves back.
        """
        oldest = NEWEST
        sources: set[str] = set()  # of the moves that arrived after the next row, and before any other
        for after, last in self._ranges(key, None):
            with closing(self._execute(_ROWS_AND_ARRIVALS, (key, after, last))) as newest_first:
                for oldest, is_row, removed, source in newest_first:
                    if not is_row:
                        sources.add(source)
                    elif sources and (removed or target in sources):
                        return oldest, not removed
                    else:
                        sources.clear()
        return oldest - 1, False

    def touch(self, key: str) -> bool:
        """Return whether `key` is the source or the target of a move."""
        return self.last_of_key(key) is not None or self._has_arrivals(key)

    def _has_arrivals(self, key: str) -> bool:
        return bool(self._select("target = ? LIMIT 1", key))

    def keys_between(self, first: str, last: str) -> set[str]:
        """Return the keys from `first` to `last` that are the source or the target of a move."""
        query = "SELECT key FROM move WHERE key BETWEEN ?1 AND ?2 UNION SELECT target FROM move"
        rows = self._execute(f"{query} WHERE target BETWEEN ?1 AND ?2", (first, last)) if self.exist else ()
        return {key for (key,) in rows}

    def vacated(self, first: str, last: str) -> set[str]:
        """Return the keys from `first` to `last` that have only rows of files that were moved away."""
        stayed = newest_unmoved("away.key")
        query = f"SELECT key FROM move AS away WHERE key BETWEEN ? AND ? GROUP BY key HAVING {stayed} IS NULL"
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
            ranges = [*self._ranges(name, move)][::-1]
            if rows := [row for each in ranges for row in self._rows_in(name, *each)]:
                waiting += [(arrival, len(file)) for each in ranges for arrival in self._arrivals_in(name, *each)]
                file.append(Stretch(name, rows, move, parent))
        return file


def record_move(rows: Rows, move: Move) -> None:
    rows.insert(MOVE, tuple(move))
    rows.count(MOVE.name, 1)
    rows.move_shortcuts.move_added(move)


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
        leaves_rows = moves.last_row(key, ended) is not None
        if leaves_rows:
            dropped.append(ended)
            if moves.into(key, ended):
                _note_cut(rows)
        else:
            for earlier in moves.into(key, ended):
                source = earlier.source if earlier.arrival == ended.source else 0
                redirected = earlier._replace(source=source, target=ended.target, arrival=ended.arrival)
                rows.replace(MOVE, tuple(earlier), tuple(redirected))
                rows.move_shortcuts.move_redirected(earlier)
        _delete(rows, ended, leaves_rows=leaves_rows)
    for stranded in moves.stranded(key):
        _delete(rows, stranded, leaves_rows=True)
        dropped.append(stranded)
    return dropped


def _note_cut(rows: Rows) -> None:
    rows.move_shortcuts.chain_cut()
    if rows.counter("level") >= LEVEL_LONG_HISTORIES:
        rows.count(CHAINS_CUT, 1)


def _delete(rows: Rows, move: Move, *, leaves_rows: bool) -> None:
    rows.delete(MOVE, tuple(move))
    rows.count(MOVE.name, -1)
    rows.move_shortcuts.move_deleted(move, leaves_rows=leaves_rows)
