"""The folder listing of the Files view: the files and subfolders of one folder, with totals for each subfolder."""

from __future__ import annotations

from array import array
from collections.abc import Callable, Iterable, Sequence

from dfs_tui.files.folder_rows import PARENT as PARENT
from dfs_tui.files.folder_rows import Level, LevelRows, RowTotals, Totals
from dfs_tui.files.key_index import KeyTable
from dfs_tui.files.natural_order import sorted_naturally
from dfs_tui.files.state import KeyIndex, Order, leaf_of, parent_of
from dfs_tui.files.target_copies_lookup import TargetCopies
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

FOLDER_SORTS = ("key", "size", "keys", "copies", "age")
NATURAL_ROWS_MAX = 50_000  # in a folder with more rows, names are in byte order: natural order would block the screen
# For each column: whether it sorts in descending order by default, and how a folder's value follows from its files.
_VALUES: dict[str, tuple[bool, Callable[[Iterable[int]], int], str]] = {
    "size": (True, sum, "size"),
    "copies": (False, min, "copies"),
    "age": (True, max, "stored_ms"),
}


def folders_first(rows: Iterable[str]) -> list[str]:
    """Return `rows` with folders before files, as in a file manager. The order is otherwise unchanged."""
    return sorted(rows, key=lambda row: not row.endswith("/"))


class FolderList:
    """The rows and totals that the Files view shows for the open folder.

    If `flat` is set, the view shows all keys in one list instead. The row id of a subfolder is its path with a trailing
    slash, which no key has. `rows` recomputes them only after a change.
    """

    def __init__(self) -> None:
        self.flat = False
        self.path = ""  # the open folder, with a trailing slash; "" for the top level
        self.order = Order()
        self.target_copies = TargetCopies()
        self.totals = RowTotals(KeyTable(), self.target_copies)  # by row id
        self.all = Totals()  # totals of the whole open folder
        self.largest = 0  # size of the largest row
        self._rows: Sequence[str] = ()
        self._rows_basis: tuple[object, ...] = ()  # the arguments of the last computation of the rows
        self._totals_basis: tuple[object, ...] = ()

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
        while self.path and not index.loading and not index.entries.below(self.path):
            self.path = parent_of(self.path)
        if self._totals_basis != (basis := (index, index.changes, self.target_copies)):
            self._totals_basis, self.totals = basis, RowTotals(index.entries, self.target_copies)
        changes = index.changes if order.column == "copies" else index.key_changes
        if self._rows_basis != (index, changes, self.path, order):
            self._rows_basis = (index, changes, self.path, order)
            with index.computing():
                level = Level(index.entries, self.path)
                self.all = Totals(len(level.keys), index.entries.aggregate(sum, "size", level.keys))
                self.largest, self._rows = level.largest(), _sorted(level, order)
        return self._rows


def _sorted(level: Level, order: Order) -> Sequence[str]:
    """Return the ids of the rows of `level` in `order`. Rows with equal values are in the order of their names."""
    if order.column == "keys":
        descending, values = True, [*map(len, level.subfolders), *[1] * sum(map(len, level.files))]
    elif order.column in _VALUES:
        descending, values = _VALUES[order.column][0], level.values(*_VALUES[order.column][1:])
    else:
        descending, values = False, []
    reverse = descending != order.reverse
    if len(level) > NATURAL_ROWS_MAX:
        positions = level.positions(reverse=order.reverse and not values)
        if values:
            ranked = sorted(range(len(values)), key=values.__getitem__, reverse=reverse)
            positions = array("I", map(positions.__getitem__, ranked))
        return LevelRows(level, positions)
    names = level.names()
    rows = sorted_naturally(names, reverse=order.reverse)
    if values:
        rows.sort(key=dict(zip(names, values, strict=True)).__getitem__, reverse=reverse)
    return [*([PARENT] if level.folder else []), *(rows if values else folders_first(rows))]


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
    copies: Cell = charts.old_copies(totals.copies)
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
