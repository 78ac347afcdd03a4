"""The folder listing of the Files view: the files and subfolders of one folder, with totals for each subfolder."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple

from dfs_tui.files.key_index import KeyTable
from dfs_tui.files.natural_order import sorted_naturally
from dfs_tui.files.state import KeyIndex, Order, leaf_of, parent_of
from dfs_tui.files.target_copies_lookup import TargetCopies
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

PARENT = ".."  # row id of the link to the parent folder; no key has this name
FOLDER_SORTS = ("key", "size", "keys", "copies", "age")


class Totals(NamedTuple):
    """Aggregate figures for all keys below a folder, or for a single key.

    `copies` and `wanted` are the actual and the target number of copies of the most under-replicated key. `stored_s` is
    the time at which the newest key was stored.
    """

    keys: int = 0
    size_bytes: int = 0
    copies: int = -1
    stored_s: float = 0.0
    wanted: int = 3


# After totalling more than THROTTLE_KEYS keys, wait THROTTLE_FACTOR times as long as that took before doing it again.
THROTTLE_KEYS, THROTTLE_FACTOR = 1_000, 9.0
# For each column: whether it sorts in descending order by default, and its sort key.
_VALUES: dict[str, tuple[bool, Callable[[Totals], float]]] = {
    "size": (True, lambda totals: totals.size_bytes),
    "keys": (True, lambda totals: totals.keys),
    "copies": (False, lambda totals: totals.copies),
    "age": (True, lambda totals: totals.stored_s),
}


def folders_first(rows: Iterable[str]) -> list[str]:
    """Return `rows` with folders before files, as in a file manager. The order is otherwise unchanged."""
    return sorted(rows, key=lambda row: not row.endswith("/"))


class FolderList:
    """The rows and totals that the Files view shows for the open folder.

    If `flat` is set, the view shows all keys in one list instead. The row id of a subfolder is its path with a trailing
    slash, which no key has. `rows` recomputes the totals only after a change. In a large folder that keeps changing, it
    throttles the recomputation and returns the previous rows in the meantime.
    """

    def __init__(self) -> None:
        self.flat = False
        self.path = ""  # the open folder, with a trailing slash; "" for the top level
        self.order = Order()
        self.target_copies = TargetCopies()
        self.totals: dict[str, Totals] = {}  # by row id
        self.all = Totals()  # totals of the whole open folder
        self.largest = 0  # size of the largest row
        self._rows: list[str] = []
        self._cache_key: tuple[object, ...] = ()
        self._changes = -1  # `KeyIndex.changes` when the totals were last computed
        self._throttled_until = 0.0

    def is_shown(self, index: KeyIndex) -> bool:
        """Return whether the view shows a single folder. It does not in flat mode or while a filter is active."""
        return not self.flat and not index.filter

    def order_of(self, index: KeyIndex) -> Order:
        """Return the sort order in effect: usually the folder listing's if it is shown, or else that of `index`."""
        return self.order if self.is_shown(index) and not index.sorts_folders else index.order

    def rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the row ids of the files and subfolders in the open folder.

        If the folder no longer has any keys, its nearest non-empty ancestor is opened instead.
        """
        order = index.order if index.sorts_folders else self.order
        same = (id(index), index.loading, self.path, order, self.target_copies) == self._cache_key
        began = time.monotonic()
        if same and (index.changes == self._changes or began < self._throttled_until):
            return self._rows
        while not (positions := index.entries.below(self.path)) and self.path and not index.loading:
            self.path = parent_of(self.path)
        self._compute_totals(positions, index.entries, order)
        self._cache_key = (id(index), index.loading, self.path, order, self.target_copies)
        self._changes = index.changes
        ended = time.monotonic()
        self._throttled_until = ended + THROTTLE_FACTOR * (ended - began) if len(positions) > THROTTLE_KEYS else 0.0
        return self._rows

    def _compute_totals(self, positions: range, entries: KeyTable, order: Order) -> None:
        self.totals = {}
        at, borders = positions.start, self.target_copies.borders(entries)
        while at < positions.stop:
            name = entries.name(at)
            row = name[: name.find("/", len(self.path)) + 1] or name
            found = entries.below(row) if row.endswith("/") else range(at, at + 1)
            parts = self.target_copies.parts(entries, found, borders)
            least = ((entries.aggregate(min, "copies", part), wanted) for part, wanted in parts)
            copies, wanted = min(least, key=lambda each: (each[0] >= 0, each[0] - each[1]))
            size, newest_ms = entries.aggregate(sum, "size", found), entries.aggregate(max, "stored_ms", found)
            self.totals[row] = Totals(len(found), size, copies, newest_ms / 1000, wanted)
            at = found.stop
        every = [totals.size_bytes for totals in self.totals.values()]
        self.all, self.largest = Totals(len(positions), sum(every)), max(every, default=0)
        self._rows = [*([PARENT] if self.path else []), *self._sorted(order)]

    def _sorted(self, order: Order) -> list[str]:
        rows = sorted_naturally(self.totals, reverse=order.reverse)
        if order.column not in _VALUES:
            return folders_first(rows)
        descending, value = _VALUES[order.column]
        return sorted(rows, key=lambda row: value(self.totals[row]), reverse=descending != order.reverse)


_BAR_CELLS = 10
FOLDER_COLUMNS = (
    Column("key", "NAME", 20, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("share", "", _BAR_CELLS, priority=4),
    Column("keys", "FILES", 7, align="right", priority=3),
    Column("copies", "COPIES", 7, priority=1),
    Column("age", "AGE", 6, align="right", priority=2),
)


def folder_cells(row: str, folders: FolderList, wall_s: float, glyphs: Glyphs, *, stale: bool, width: int = 0) -> Row:
    """Return the cells of a file or subfolder in the open folder. The bar shows its size relative to the largest
    row.
    """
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
        "share": charts.bar(totals.size_bytes / max(folders.largest, 1), _BAR_CELLS, glyphs, quiet or "accent"),
        "keys": cell(fmt.count(totals.keys) if is_folder else "", "dim"),
        "copies": copies if stale else charts.copies(totals.copies, totals.wanted, glyphs),
        "age": cell(fmt.age(wall_s - totals.stored_s), "dim"),
    }


def folder_detail(
    row: str, folders: FolderList, wall_s: float, width: int, glyphs: Glyphs, *, changeable: bool = True
) -> list[Cell]:
    """Return the lines of the detail box for the folder `row`: its number of keys, size, newest file and copies."""
    totals = folders.totals[row]
    share = fmt.percent(totals.size_bytes, folders.all.size_bytes, ended=totals.keys == folders.all.keys)
    where = f"of {fmt.printable(folders.path)}" if folders.path else "of all data"
    copies: Cell = (("copies  ", "dim"), *charts.copies(totals.copies, totals.wanted, glyphs), ("  at least", "dim"))
    reason = fmt.clip_middle(fmt.printable(folders.target_copies.reason(row)), max(width - 12, 12), glyphs.ellipsis)
    changes: Cell = (("N", "accent"), (" changes its number of copies", "dim"))
    return [
        cell(fmt.clip_middle(fmt.printable(row), width, glyphs.ellipsis), "strong"),
        (),
        (("files   ", "dim"), (fmt.count(totals.keys), "")),
        (("size    ", "dim"), (fmt.size(totals.size_bytes), ""), (f"  {share} {where}", "dim")),
        (("newest  ", "dim"), (fmt.when(totals.stored_s), "")),
        *([copies] if totals.copies >= 0 else []),
        (("target  ", "dim"), (str(folders.target_copies.of(row)), ""), (f"  {reason}", "dim")),
        (),
        (("enter", "accent"), (" opens it, ", "dim"), ("r", "accent"), (" retrieves all of it", "dim")),
        *([changes] if changeable else []),
    ]
