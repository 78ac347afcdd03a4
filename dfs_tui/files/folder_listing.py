"""The folder listing of the Files view: the files and subfolders of one folder, with totals for each subfolder."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from dfs_core.natural_order import sorted_naturally
from dfs_tui.files.file_types import tone_of
from dfs_tui.files.folder_rows import PARENT as PARENT
from dfs_tui.files.folder_rows import Level, LevelRows, RowTotals, Totals
from dfs_tui.files.key_index import KeyEntryTable
from dfs_tui.files.lazy_order import sorted_by
from dfs_tui.files.render import CHANGED_COLUMN
from dfs_tui.files.state import KeyIndex, Order, leaf_of, parent_of
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell
from dfs_tui.widgets.filter import Filter

FOLDER_SORTS = ("key", "size", "keys", "copies", "age")
NATURAL_ROWS_MAX = 200_000  # in a list with more rows, names are in byte order: natural order would block the screen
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
        self.target_copies = TargetCopiesLookup()
        self.totals = RowTotals(KeyEntryTable(), self.target_copies)  # by row id
        self.all = Totals()  # totals of the whole open folder
        self._rows: Sequence[str] = ()
        self._matching: tuple[object, object, Sequence[str]] = ((), (), ())  # all rows, the matching files, the result
        self._rows_basis: tuple[object, ...] = ()  # the arguments of the last computation of the rows
        self._totals_basis: tuple[object, ...] = ()
        self._flat: tuple[Sequence[str], Sequence[str]] = ((), ())  # the last flat list, and its natural order

    def is_shown(self, index: KeyIndex) -> bool:
        """Return whether the view shows a single folder. It does not in flat mode or while all are searched."""
        return not self.flat and not (index.filter and index.filter.folder is None)

    def order_of(self, index: KeyIndex) -> Order:
        """Return the sort order in effect: usually the folder listing's if it is shown, or else that of `index`."""
        return self.order if self.is_shown(index) and not index.sorts_folders else index.order

    def rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the row ids of the files and subfolders in the open folder that match the filter.

        If the folder no longer exists, its nearest existing ancestor is opened instead. A filter ends with its folder.
        """
        order = index.order if index.sorts_folders else self.order
        while self.path and not index.loading and not index.has(self.path):
            self.path = parent_of(self.path)
        if index.filter.folder not in (None, self.path):
            index.set_filter(Filter(), 0.0)
        if self._totals_basis != (basis := (index, index.changes, self.target_copies)):
            self._totals_basis, self.totals = basis, RowTotals(index.entries, self.target_copies)
        changes = index.changes if order.column == "copies" else index.key_changes, index.folders.changes
        if self._rows_basis != (index, changes, self.path, order):
            self._rows_basis = (index, changes, self.path, order)
            with index.computing():
                level = Level(index.entries, self.path)
                self.all = Totals(len(level.keys), index.entries.aggregate(sum, "size", level.keys))
                empty = [row for row in index.folders.subfolders(self.path) if not index.entries.below(row)]
                self._rows = _sorted(level, order, empty)
        return self._matching_rows(index) if index.filter and index.filter.folder is not None else self._rows

    @property
    def row_count(self) -> int:
        """The number of files and subfolders in the open folder, whatever the filter."""
        return len(self._rows) - bool(self.path)

    def _matching_rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the matching files, and the subfolders whose own name matches a filter that tests only names."""
        if self._matching[0] is not self._rows or self._matching[1] is not index.visible:
            wanted, table = index.filter, index.entries

            def is_wanted(row: str) -> bool:
                return row.endswith("/") and not wanted.depends_on_values and wanted.matches_words(leaf_of(row))

            rows: Sequence[str]
            with index.computing():
                if isinstance(self._rows, LevelRows):
                    rows = self._rows.only(index.matching, is_wanted)
                else:
                    files = set(map(table.name, index.matching))
                    rows = [row for row in self._rows if row in files or is_wanted(row)]
            self._matching = self._rows, index.visible, rows
        return self._matching[2]

    def flat_rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the row ids of the flat list or of the search results."""
        if index.order.column != "key" or len(index.visible) > NATURAL_ROWS_MAX:
            return index.visible
        if self._flat[0] is not index.visible:  # `visible` is replaced by a new object after each change
            with index.computing():
                self._flat = index.visible, sorted_naturally(index.visible, reverse=index.order.reverse)
        return self._flat[1]


def _sorted(level: Level, order: Order, empty: Sequence[str]) -> Sequence[str]:
    """Return the ids of the rows of `level` and its `empty` folders in `order`. Equal values are sorted by name."""
    parent = [PARENT] if level.folder else []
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
            positions = sorted_by(positions, values, reverse=reverse)
        return LevelRows(level, positions, [*parent, *empty])
    names = [*level.names(), *empty]
    rows = sorted_naturally(names, reverse=order.reverse)
    if values:
        rows.sort(key=dict(zip(names, [*values, *[0] * len(empty)], strict=True)).__getitem__, reverse=reverse)
    return [*parent, *(rows if values else folders_first(rows))]


FOLDER_COLUMNS = (
    Column("key", "NAME", 24, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("keys", "FILES", 7, align="right", priority=4),
    Column("copies", "COPIES", 7, priority=1),
    CHANGED_COLUMN,
)


def folder_cells(row: str, folders: FolderList, wall_s: float, glyphs: Glyphs, *, stale: bool, width: int = 0) -> Row:
    """Return the cells of a file or subfolder in the open folder."""
    if row == PARENT:
        return {"key": cell("../", "dim")}
    totals = folders.totals[row]
    name = fmt.printable(leaf_of(row))
    is_folder = row.endswith("/")
    shown = fmt.clip_middle(name, width - is_folder, glyphs.ellipsis) if width else name
    quiet: Tone = "dim" if stale else ""
    named = {"key": cell(shown + "/" * is_folder, quiet or tone_of(row)), "=key": cell(fmt.printable(row))}
    if not totals.keys:
        return {**named, "size": cell("empty", "dim")}
    return {
        **named,
        "size": cell(fmt.size(totals.size_bytes), quiet),
        "keys": cell(fmt.count(totals.keys) if is_folder else "", "dim"),
        "copies": charts.old_copies(totals.copies) if stale else charts.copies(totals.copies, totals.wanted, glyphs),
        "age": cell(fmt.age(wall_s - totals.stored_s), "dim"),
    }


def folder_summary(
    row: str, folders: FolderList, glyphs: Glyphs, *, stale: bool, working_key: Callable[[str], str]
) -> list[Cell]:
    """Return the lines below the preview of the folder `row`: its number of files, size, newest file and copies."""
    totals, targets = folders.totals[row], folders.target_copies
    share = fmt.percent(totals.size_bytes, folders.all.size_bytes, ended=totals.keys == folders.all.keys)
    where = f"of {fmt.printable(leaf_of(folders.path))}/" if folders.path else "of all"
    copies = charts.old_copies(totals.copies) if stale else charts.copies(totals.copies, totals.wanted, glyphs)
    figures: list[Cell] = [
        (("files   ", "dim"), (fmt.count(totals.keys), "")),
        (("size    ", "dim"), (fmt.size(totals.size_bytes), ""), (f"  {share} {where}", "dim")),
        (("changed ", "dim"), (fmt.when(totals.stored_s), "")),
        (("copies  ", "dim"), *copies),
    ]
    hints: Cell = (("enter", "accent"), (" open", "dim"))
    for action, label in (("retrieve", "retrieve"), ("file_actions", "actions")):
        if key := working_key(action):
            hints += ((f"  {key}", "accent"), (f" {label}", "dim"))
    return [
        *(figures if totals.keys else []),
        (("target  ", "dim"), (str(targets.of(row)), ""), (f"  {fmt.printable(targets.reason(row))}", "dim")),
        hints,
    ]
