"""The rows of one folder and their totals, computed so that a folder with a million files opens without delay.

A *position* is the index of a key in the sorted table of all keys, so the keys below a folder are a range of positions.
A *row id* is the key of a file, or the path of a folder with a trailing slash.
"""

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
    -1 while any key is uncounted. `modified_s` is the latest modification time.
    """

    keys: int = 0
    size_bytes: int = 0
    copies: int = -1
    modified_s: float = 0.0
    wanted: int = 3


class RowTotals:
    """The totals of any file, or folder with a trailing slash, computed on first use. Valid until `table` changes."""

    def __init__(self, table: KeyEntryTable, targets: TargetCopiesLookup) -> None:
        self._table = table
        self._targets = targets
        self._borders = targets.borders(table)
        self._cache: dict[str, Totals] = {}

    def __contains__(self, row: str) -> bool:
        return bool(self[row].keys)

    def __getitem__(self, row: str) -> Totals:
        if row not in self._cache:
            self._cache[row] = self._compute(row)
        return self._cache[row]

    def _compute(self, row: str) -> Totals:
        table = self._table
        positions = table.below(row) if row.endswith("/") else range(table.position(row), table.position_after(row))
        if not positions:
            return Totals()
        parts = self._targets.parts(table, positions, self._borders)  # the keys of a part have the same target
        weakest_of_parts = (self._targets.weakest(table, part, target) for part, target in parts)
        copies, wanted = min(weakest_of_parts, key=_weakest_first)
        size = table.aggregate(sum, "size", positions)
        modified_ns = table.aggregate(max, "mtime_ns", positions)
        return Totals(len(positions), size, copies, modified_ns / 1e9, wanted)


def _weakest_first(copies_and_target: tuple[int, int]) -> tuple[bool, int]:
    """Return a sort key that puts uncounted keys first, and then those that lack the most copies."""
    copies, target = copies_and_target
    is_counted = copies >= 0
    return is_counted, copies - target


class Level:
    """The subfolders and files directly in `folder`, as ranges of positions. Valid until a key is added or removed.

    A subfolder is one row, however many keys its range has. In a run of files, each position is a row.
    """

    def __init__(self, table: KeyEntryTable, folder: str) -> None:
        self.table = table
        self.folder = folder
        self.subfolders: list[range] = []
        self.files: list[range] = []  # runs of consecutive files
        self.keys = table.below(folder)  # the positions of all keys in the folder, at any depth
        start, end = self.keys.start, self.keys.stop
        while start < end:  # each round takes a run of files, and the subfolder that follows it
            subfolder_start = table.first_deeper(range(start, end), folder.count("/"))
            if subfolder_start > start:
                self.files.append(range(start, subfolder_start))
            if subfolder_start >= end:
                break
            subfolder_end = table.position(end_of(self.row_at(subfolder_start)))
            self.subfolders.append(range(subfolder_start, subfolder_end))
            start = subfolder_end

    def __len__(self) -> int:
        return len(self.subfolders) + sum(map(len, self.files))

    def row_at(self, position: int) -> str:
        """Return the id of the row that contains the key at `position`."""
        return row_in(self.folder, self.table.name(position))

    def names(self) -> list[str]:
        """Return the ids of all rows, subfolders first."""
        names = [self.row_at(subfolder.start) for subfolder in self.subfolders]
        for run in self.files:
            names += self.table.names(run)
        return names

    def positions(self, *, reverse: bool = False) -> Sequence[int]:
        """Return the position of the first key of each row, subfolders first. `reverse` reverses both groups."""
        step = -1 if reverse else 1
        if not self.subfolders and len(self.files) == 1:
            return self.files[0][::step]
        positions = array("I", [subfolder.start for subfolder in self.subfolders[::step]])
        for run in self.files[::step]:
            positions.extend(run[::step])
        return positions

    def values(self, function: Callable[[Iterable[int]], int], column: str) -> list[int]:
        """Return the `sum`, `min` or `max` of `column` for each row, in the order of `names`."""
        values = [self.table.aggregate(function, column, subfolder) for subfolder in self.subfolders]
        for run in self.files:
            values += self.table.column(column, run)
        return values


class LevelRows(Sequence[str]):
    """A lazy sequence of the row ids of `level` at `positions`.

    They follow the rows `leading`, which have no keys and so no position: the link to the parent, and empty folders.
    """

    def __init__(self, level: Level, positions: Sequence[int], leading: Sequence[str]) -> None:
        self._level = level
        self._positions = positions
        self._leading = leading

    def only(self, files: Iterable[int], is_wanted: Callable[[str], bool]) -> LevelRows:
        """Return the rows of the files at the positions `files`, and of the subfolders that are wanted."""
        level = self._level
        is_shown = bytearray(len(level.table))  # by position; a set of a million positions would be much larger
        for position in files:
            is_shown[position] = True
        for subfolder in level.subfolders:
            if is_wanted(level.row_at(subfolder.start)):
                is_shown[subfolder.start] = True
        positions = array("I", filter(is_shown.__getitem__, self._positions))
        leading = [row for row in self._leading if is_wanted(row)]
        return LevelRows(level, positions, leading)

    def __len__(self) -> int:
        return len(self._leading) + len(self._positions)

    @overload
    def __getitem__(self, at: int) -> str: ...
    @overload
    def __getitem__(self, at: slice) -> Sequence[str]: ...
    def __getitem__(self, at: int | slice) -> str | Sequence[str]:
        indexes = range(len(self))  # resolves negative indexes and slices, and raises IndexError, as a list would
        if isinstance(at, slice):
            return [self[index] for index in indexes[at]]
        index = indexes[at]
        if index < len(self._leading):
            return self._leading[index]
        return self._level.row_at(self._positions[index - len(self._leading)])

    def __iter__(self) -> Iterator[str]:
        names_by_position = dict(zip(self._level.positions(), self._level.names(), strict=True))
        return chain(self._leading, map(names_by_position.__getitem__, self._positions))

    def __contains__(self, row: object) -> bool:
        if row in self._leading:
            return True
        if not isinstance(row, str):
            return False
        level = self._level
        position = level.table.position(row)
        if position not in level.keys or level.row_at(position) != row:
            return False
        has_all_rows = len(self._positions) == len(level)  # saves the search through all positions
        return has_all_rows or position in self._positions

    def index(self, row: str, start: int = 0, stop: int = sys.maxsize) -> int:
        """Return the index of `row`. Raises ValueError if it is not in this sequence."""
        if row not in self:
            raise ValueError(row)
        if row in self._leading:
            return self._leading.index(row)
        return len(self._leading) + self._positions.index(self._level.table.position(row))
