"""The keys of one folder at a time, with totals of the folders in it."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from dfs_tui.files.copies import WantedCopies
from dfs_tui.files.key_table import KeyTable
from dfs_tui.files.state import KeyIndex, Order, leaf_of, parent_of
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

PARENT = ".."  # the id of the row that leads to the folder above; no key has this name
FOLDER_SORTS = ("key", "size", "keys", "copies", "age")


class Totals(NamedTuple):
    """All keys below a folder, or a single key.

    `copies` are of the key that lacks most of the ones it wants, `wanted`. `stored_s`: the newest.
    """

    keys: int = 0
    size_bytes: int = 0
    copies: int = -1
    stored_s: float = 0.0
    wanted: int = 3


MANY, REST = 1_000, 9.0  # after adding up so many keys, rest this many times as long as that took
_VALUES: dict[str, tuple[bool, Callable[[Totals], float]]] = {  # as in `files.state`: do large values come first?
    "size": (True, lambda totals: totals.size_bytes),
    "keys": (True, lambda totals: totals.keys),
    "copies": (False, lambda totals: totals.copies),
    "age": (True, lambda totals: totals.stored_s),
}


def folders_first(rows: Iterable[str]) -> list[str]:
    """The same order, but folders before files, as file managers list names."""
    return sorted(rows, key=lambda row: not row.endswith("/"))


class FolderList:
    """What the key list shows of one folder. `flat`: all keys in one list instead.

    The id of a folder's row is its path with a slash at the end, which no key has. `rows` adds up the keys again only
    after a change. If there are many keys and changes, it then rests, and meanwhile returns the last rows.
    """

    def __init__(self) -> None:
        self.flat = False
        self.path = ""  # of the open folder, with a slash at the end; empty: the top
        self.order = Order()
        self.wanted = WantedCopies()
        self.totals: dict[str, Totals] = {}  # of each row
        self.all = Totals()  # of the open folder
        self.largest = 0  # size of the largest row
        self._rows: list[str] = []
        self._made_for: tuple[object, ...] = ()
        self._changes = -1  # of the keys, when they were added up last
        self._rests_until = 0.0

    def shown(self, index: KeyIndex) -> bool:
        """Is one folder shown? A filter searches in all of them."""
        return not self.flat and not index.filter

    def rows(self, index: KeyIndex) -> Sequence[str]:
        """The files and folders in the open folder. If it has disappeared, the nearest one above it is opened."""
        same = (id(index), index.loading, self.path, self.order, self.wanted) == self._made_for
        began = time.monotonic()
        if same and (index.changes == self._changes or began < self._rests_until):
            return self._rows
        while not (here := index.entries.below(self.path)) and self.path and not index.loading:
            self.path = parent_of(self.path)
        self._add_up(here, index.entries)
        self._made_for = (id(index), index.loading, self.path, self.order, self.wanted)
        self._changes = index.changes
        ended = time.monotonic()
        self._rests_until = ended + REST * (ended - began) if len(here) > MANY else 0.0
        return self._rows

    def _add_up(self, here: range, entries: KeyTable) -> None:
        self.totals = {}
        at, borders = here.start, self.wanted.borders(entries)
        while at < here.stop:
            name = entries.name(at)
            row = name[: name.find("/", len(self.path)) + 1] or name
            found = entries.below(row) if row.endswith("/") else range(at, at + 1)
            parts = self.wanted.parts(entries, found, borders)
            least = ((min(entries.column("copies", part)), wanted) for part, wanted in parts)
            copies, wanted = min(least, key=lambda each: (each[0] >= 0, each[0] - each[1]))
            sizes, times = entries.column("size", found), entries.column("stored_ms", found)
            self.totals[row] = Totals(len(found), sum(sizes), copies, max(times) / 1000, wanted)
            at = found.stop
        every = [totals.size_bytes for totals in self.totals.values()]
        self.all, self.largest = Totals(len(here), sum(every)), max(every, default=0)
        self._rows = [*([PARENT] if self.path else []), *self._sorted()]

    def _sorted(self) -> list[str]:
        rows = sorted(self.totals, reverse=self.order.reverse)
        if self.order.column not in _VALUES:
            return folders_first(rows)
        descending, value = _VALUES[self.order.column]
        return sorted(rows, key=lambda row: value(self.totals[row]), reverse=descending != self.order.reverse)


_SHARE = 10
FOLDER_COLUMNS = (
    Column("key", "NAME", 20, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("share", "", _SHARE, priority=4),
    Column("keys", "KEYS", 7, align="right", priority=3),
    Column("copies", "COPIES", 7, priority=1),
    Column("age", "AGE", 6, align="right", priority=2),
)


def folder_cells(row: str, folders: FolderList, wall_s: float, glyphs: Glyphs, *, stale: bool, width: int = 0) -> Row:
    """A file or folder in the open folder. The bar compares its size with the largest one."""
    if row == PARENT:
        return {"key": cell("../", "dim")}
    totals = folders.totals[row]
    name = fmt.printable(leaf_of(row))
    is_folder = row.endswith("/")
    shown = fmt.clip_middle(name, width - is_folder, glyphs.ellipsis) if width else name
    quiet: Tone = "dim" if stale else ""
    copies: Cell = cell(fmt.printable(str(totals.copies)), "dim")
    return {
        "key": cell(f"{shown}/", quiet or "strong") if is_folder else cell(shown, quiet),
        "=key": cell(fmt.printable(row)),
        "size": cell(fmt.size(totals.size_bytes), quiet),
        "share": charts.bar(totals.size_bytes / max(folders.largest, 1), _SHARE, glyphs, quiet or "accent"),
        "keys": cell(fmt.count(totals.keys) if is_folder else "", "dim"),
        "copies": copies if stale else charts.copies(totals.copies, totals.wanted, glyphs),
        "age": cell(fmt.age(wall_s - totals.stored_s), "dim"),
    }


def folder_detail(
    row: str, folders: FolderList, wall_s: float, width: int, glyphs: Glyphs, *, changeable: bool = True
) -> list[Cell]:
    """What is known about a folder in the list."""
    totals = folders.totals[row]
    share = fmt.percent(totals.size_bytes, folders.all.size_bytes, ended=totals.keys == folders.all.keys)
    where = f"of {fmt.printable(folders.path)}" if folders.path else "of everything"
    copies: Cell = (("copies  ", "dim"), *charts.copies(totals.copies, totals.wanted, glyphs), ("  at least", "dim"))
    reason = fmt.clip_middle(fmt.printable(folders.wanted.reason(row)), max(width - 12, 12), glyphs.ellipsis)
    changes: Cell = (("N", "accent"), (" changes how many copies it has", "dim"))
    return [
        cell(fmt.clip_middle(fmt.printable(row), width, glyphs.ellipsis), "strong"),
        (),
        (("keys    ", "dim"), (fmt.count(totals.keys), "")),
        (("size    ", "dim"), (fmt.size(totals.size_bytes), ""), (f"  {share} {where}", "dim")),
        (("newest  ", "dim"), (fmt.when(totals.stored_s), "")),
        *([copies] if totals.copies >= 0 else []),
        (("wanted  ", "dim"), (str(folders.wanted.of(row)), ""), (f"  {reason}", "dim")),
        (),
        (("enter", "accent"), (" opens it, ", "dim"), ("r", "accent"), (" retrieves all of it", "dim")),
        *([changes] if changeable else []),
    ]
