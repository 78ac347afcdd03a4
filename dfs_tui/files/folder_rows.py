"""The rows of one folder and their totals, computed so that a folder with a million files opens without delay."""

from __future__ import annotations

import sys
from array import array
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain
from typing import NamedTuple, overload

from dfs_tui.files.key_index import KeyEntryTable, end_of, row_in
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup

PARENT = ".."  # row id of the link to the parent folder; no key has this name


class Totals(NamedTuple):
    """Aggregate figures for all keys below a folder, or for a single key.

    `copies` and `wanted` are the actual and the target number of copies of the most under-replicated key; `copies` is
    -1 while any key is uncounted. `stored_s` is the time at which the newest key was stored.
    """

    keys: int = 0
    size_bytes: int = 0
    copies: int = -1
    stored_s: float = 0.0
    wanted: int = 3


class RowTotals:
    """The totals of any file, or folder with a trailing slash, computed on first use. Valid until `table` changes."""

    def __init__(self, table: KeyEntryTable, targets: TargetCopiesLookup) -> None:
        self._table, self._targets, self._borders = table, targets, targets.borders(table)
        self._known: dict[str, Totals] = {}

    def __contains__(self, row: str) -> bool:
        return bool(self[row].keys)

    def __getitem__(self, row: str) -> Totals:
        if row not in self._known:
            self._known[row] = self._compute(row)
        return self._known[row]

    def _compute(self, row: str) -> Totals:
        table = self._table
        found = table.below(row) if row.endswith("/") else range(table.position(row), table.position_after(row))
        if not found:
            return Totals()
        parts = self._targets.parts(table, found, self._borders)
        least = (self._targets.weakest(table, part, wanted) for part, wanted in parts)
        copies, wanted = min(least, key=lambda each: (each[0] >= 0, each[0] - each[1]))
        size, newest_ms = table.aggregate(sum, "size", found), table.aggregate(max, "stored_ms", found)
        return Totals(len(found), size, copies, newest_ms / 1000, wanted)


class Level:
    """The subfolders and files directly in `folder`, as ranges of positions. Valid until a key is added or removed."""

    def __init__(self, table: KeyEntryTable, folder: str) -> None:
        self.table, self.folder = table, folder
        self.subfolders: list[range] = []
        self.files: list[range] = []  # runs of consecutive files
        self.keys = table.below(folder)
        at = self.keys.start
        while at < self.keys.stop:
            deeper = table.first_deeper(range(at, self.keys.stop), folder.count("/"))
            if deeper > at:
                self.files.append(range(at, deeper))
            at = deeper
            if at < self.keys.stop:
                self.subfolders.append(range(at, table.position(end_of(self.row_at(at)))))
                at = self.subfolders[-1].stop

    def __len__(self) -> int:
        return len(self.subfolders) + sum(map(len, self.files))

    def row_at(self, position: int) -> str:
        """Return the id of the row that contains the key at `position`."""
        return row_in(self.folder, self.table.name(position))

    def names(self) -> list[str]:
        """Return the ids of all rows, subfolders first."""
        return [*(self.row_at(each.start) for each in self.subfolders), *chain(*map(self.table.names, self.files))]

    def positions(self, *, reverse: bool = False) -> Sequence[int]:
        """Return the position of the first key of each row, subfolders first. `reverse` reverses both groups."""
        step = -1 if reverse else 1
        if not self.subfolders and len(self.files) == 1:
            return self.files[0][::step]
        found = array("I", [each.start for each in self.subfolders[::step]])
        for run in self.files[::step]:
            found.extend(run[::step])
        return found

    def values(self, function: Callable[[Iterable[int]], int], column: str) -> list[int]:
        """Return the `sum`, `min` or `max` of `column` for each row, in the order of `names`."""
        folders = (self.table.aggregate(function, column, each) for each in self.subfolders)
        return [*folders, *chain(*(self.table.column(column, run) for run in self.files))]


class LevelRows(Sequence[str]):
    """A lazy sequence of the row ids of `level` at `positions`, after the rows `leading`, which have no keys."""

    def __init__(self, level: Level, positions: Sequence[int], leading: Sequence[str]) -> None:
        self._level, self._positions, self._leading, self._first = level, positions, leading, len(leading)

    def only(self, files: Iterable[int], is_wanted: Callable[[str], bool]) -> LevelRows:
        """Return the rows of the files at the positions `files`, and of the subfolders that are wanted."""
        level = self._level
        kept = bytearray(len(level.table))
        for at in chain(files, (each.start for each in level.subfolders if is_wanted(level.row_at(each.start)))):
            kept[at] = 1
        return LevelRows(
            level, array("I", filter(kept.__getitem__, self._positions)), [*filter(is_wanted, self._leading)]
        )

    def __len__(self) -> int:
        return self._first + len(self._positions)

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[str]: ...
    def __getitem__(self, at: int | slice) -> str | Sequence[str]:
        if isinstance(at, slice):
            return [self[each] for each in range(len(self))[at]]
        at = range(len(self))[at]
        return self._level.row_at(self._positions[at - self._first]) if at >= self._first else self._leading[at]

    def __iter__(self) -> Iterator[str]:
        names = dict(zip(self._level.positions(), self._level.names(), strict=True))
        return chain(self._leading, map(names.__getitem__, self._positions))

    def __contains__(self, row: object) -> bool:
        if row in self._leading:
            return True
        level = self._level
        if not isinstance(row, str) or (at := level.table.position(row)) not in level.keys or level.row_at(at) != row:
            return False
        return len(self._positions) == len(level) or at in self._positions

    def index(self, row: str, start: int = 0, stop: int = sys.maxsize) -> int:
        """Return the index of `row`. Raises ValueError if it is not in this sequence."""
        if row not in self:
            raise ValueError(row)
        if row in self._leading:
            return self._leading.index(row)
        return self._first + self._positions.index(self._level.table.position(row))
