"""The folder listing of the Files view: the files and subfolders of one folder, with totals for each subfolder."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence

from dfs_core.natural_order import sorted_naturally
from dfs_tui.files.file_types import tone_of
from dfs_tui.files.folder_rows import PARENT as PARENT
from dfs_tui.files.folder_rows import Level, LevelRows, RowTotals, Totals
from dfs_tui.files.key_index import KeyEntryTable
from dfs_tui.files.lazy_order import sorted_by
from dfs_tui.files.render import MODIFIED_COLUMN
from dfs_tui.files.state import KeyIndex, Order, leaf_of, parent_of
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell
from dfs_tui.widgets.filter import Filter

FOLDER_SORTS = ("key", "size", "keys", "copies", "age")
NATURAL_ROWS_MAX = 200_000  # in a list with more rows, names are in byte order: natural order would block the screen
_DESCENDING_COLUMNS = ("size", "keys", "age")  # unless the order is reversed, the largest and the newest come first
# For each column: how a folder's value follows from those of its files, and the column of the table that has them.
_AGGREGATES: dict[str, tuple[Callable[[Iterable[int]], int], str]] = {
    "size": (sum, "size"),
    "copies": (min, "copies"),
    "age": (max, "mtime_ns"),
}


def folders_first(rows: Iterable[str]) -> list[str]:
    """Return `rows` with folders before files, as in a file manager. The order is otherwise unchanged."""
    return sorted(rows, key=lambda row: not row.endswith("/"))


class FolderList:
    """The rows and totals that the Files view shows for the open folder.

    If `flat` is set, the view shows all keys in one list instead. The row id of a subfolder is its path with a trailing
    slash, which no key has. `rows` recomputes the rows and totals only after a change.
    """

    def __init__(self) -> None:
        self.flat = False
        self.path = ""  # the open folder, with a trailing slash; "" for the top level
        self.order = Order()
        self.target_copies = TargetCopiesLookup()
        self.totals = RowTotals(KeyEntryTable(), self.target_copies)  # by row id
        self.all = Totals()  # totals of the whole open folder
        self._rows: Sequence[str] = ()  # all rows of the open folder, whatever the filter
        self._filtered_rows: Sequence[str] = ()
        self._flat_rows: Sequence[str] = ()  # in natural order
        # A basis holds the inputs from which a result was last computed. It is computed again when they differ.
        self._totals_basis: tuple[object, ...] = ()
        self._rows_basis: tuple[object, ...] = ()
        self._filtered_basis: tuple[object, object] = ((), ())
        self._flat_basis: Sequence[str] = ()

    def is_shown(self, index: KeyIndex) -> bool:
        """Return whether the view shows a single folder. It does not in flat mode, or in a search of all folders."""
        searches_all_folders = bool(index.filter) and index.filter.folder is None
        return not self.flat and not searches_all_folders

    def order_of(self, index: KeyIndex) -> Order:
        """Return the sort order in effect: usually the folder listing's if it is shown, or else that of `index`."""
        return self.order if self.is_shown(index) and not index.sorts_folders else index.order

    def rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the row ids of the files and subfolders in the open folder that match the filter.

        If the folder no longer exists, its nearest existing ancestor is opened instead. A filter that was set in
        another folder is cleared.
        """
        order = index.order if index.sorts_folders else self.order
        while self.path and not index.loading and not index.has(self.path):
            self.path = parent_of(self.path)
        if index.filter.folder not in (None, self.path):  # a filter whose folder is None searches all folders
            index.set_filter(Filter(), 0.0)
        self._update_totals(index)
        self._update_rows(index, order)
        if index.filter and index.filter.folder is not None:
            return self._matching_rows(index)
        return self._rows

    def _update_totals(self, index: KeyIndex) -> None:
        basis = (index, index.changes, self.target_copies)
        if basis != self._totals_basis:
            self.totals = RowTotals(index.entries, self.target_copies)
            self._totals_basis = basis

    def _update_rows(self, index: KeyIndex, order: Order) -> None:
        # New counts of copies arrive often, and affect the rows only if they are sorted by copies.
        file_changes = index.changes if order.column == "copies" else index.key_changes
        basis = (index, file_changes, index.folder_changes, self.path, order)
        if basis == self._rows_basis:
            return
        self._rows_basis = basis
        with index.computing():  # only measures the time
            level = Level(index.entries, self.path)
            self.all = Totals(len(level.keys), index.entries.aggregate(sum, "size", level.keys))
            empty_folders = {row for row in index.named_subfolders(self.path) if not index.entries.below(row)}
            self._rows = _sorted(level, order, sorted(empty_folders))

    @property
    def row_count(self) -> int:
        """The number of files and subfolders in the open folder, whatever the filter."""
        if self.path:
            return len(self._rows) - 1  # without the link to the parent
        return len(self._rows)

    def _matching_rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the matching files, and the subfolders whose own name matches a filter that tests only names."""
        last_rows, last_visible = self._filtered_basis
        if last_rows is self._rows and last_visible is index.visible:
            return self._filtered_rows
        row_filter = index.filter

        def is_matching_folder(row: str) -> bool:
            return row.endswith("/") and not row_filter.depends_on_values and row_filter.matches_words(leaf_of(row))

        with index.computing():
            if isinstance(self._rows, LevelRows):
                self._filtered_rows = self._rows.only(index.matching, is_matching_folder)
            else:
                matching_files = set(map(index.entries.name, index.matching))
                self._filtered_rows = [row for row in self._rows if row in matching_files or is_matching_folder(row)]
        self._filtered_basis = self._rows, index.visible
        return self._filtered_rows

    def flat_rows(self, index: KeyIndex) -> Sequence[str]:
        """Return the row ids of the flat list or of the search results."""
        if index.order.column != "key" or len(index.visible) > NATURAL_ROWS_MAX:
            return index.visible
        if self._flat_basis is not index.visible:  # `visible` is replaced by a new object after each change
            with index.computing():
                self._flat_rows = sorted_naturally(index.visible, reverse=index.order.reverse)
                self._flat_basis = index.visible
        return self._flat_rows


def _sorted(level: Level, order: Order, empty_folders: Sequence[str]) -> Sequence[str]:
    """Return the ids of the rows of `level` and its `empty_folders` in `order`. Equal values are sorted by name."""
    parent = [PARENT] if level.folder else []
    values = _sort_values(level, order.column)
    descending = order.column in _DESCENDING_COLUMNS
    if order.reverse:
        descending = not descending

    if len(level) > NATURAL_ROWS_MAX:  # sort only positions, and look up a name when its row is shown
        if values:
            positions = sorted_by(level.positions(), values, reverse=descending)
            return LevelRows(level, positions, [*parent, *empty_folders])
        return LevelRows(level, level.positions(reverse=order.reverse), [*parent, *empty_folders])

    names = level.names()
    rows = sorted_naturally([*names, *empty_folders], reverse=order.reverse)
    if not values:
        return [*parent, *folders_first(rows)]
    value_by_row = dict(zip(names, values, strict=True))
    value_by_row.update(dict.fromkeys(empty_folders, 0))
    rows.sort(key=value_by_row.__getitem__, reverse=descending)
    return [*parent, *rows]


def _sort_values(level: Level, column: str) -> list[int]:
    """Return the value of each row in `column`, in the order of `level.names`. Returns [] for the column of names."""
    if column == "keys":
        file_count = sum(len(run) for run in level.files)
        return [len(subfolder) for subfolder in level.subfolders] + [1] * file_count
    if column in _AGGREGATES:
        function, table_column = _AGGREGATES[column]
        return level.values(function, table_column)
    return []


FOLDER_COLUMNS = (
    Column("key", "NAME", 24, flex=1),
    Column("size", "SIZE", 9, align="right"),
    Column("keys", "FILES", 7, align="right", priority=4),
    Column("copies", "COPIES", 7, priority=1),
    MODIFIED_COLUMN,
)


def folder_cells(
    row: str,
    folders: FolderList,
    wall_s: float,
    glyphs: Glyphs,
    *,
    stale: bool,
    width: int = 0,
    has_totals: bool = True,
) -> Row:
    """Return the cells of a file or subfolder in the open folder. Without `has_totals`, its figures are left out."""
    if row == PARENT:
        return {"key": cell("../", "dim")}
    totals = folders.totals[row]
    is_folder = row.endswith("/")
    slash = "/" if is_folder else ""
    name = fmt.printable(leaf_of(row))
    if width:
        name = fmt.clip_middle(name, width - len(slash), glyphs.ellipsis)
    # The cell "=key" is not drawn; it has the whole text, for filters.
    name_cells = {"key": cell(name + slash, "dim" if stale else tone_of(row)), "=key": cell(fmt.printable(row))}
    if not has_totals:
        return {**name_cells, "size": cell(glyphs.ellipsis, "dim")}
    if not totals.keys:
        return {**name_cells, "size": cell("empty", "dim")}
    return {
        **name_cells,
        "size": cell(fmt.size(totals.size_bytes), "dim" if stale else ""),
        "keys": cell(fmt.count(totals.keys) if is_folder else "", "dim"),
        "copies": _copies_cell(totals, glyphs, stale=stale),
        "age": cell(fmt.age(wall_s - totals.modified_s), "dim"),
    }


def _copies_cell(totals: Totals, glyphs: Glyphs, *, stale: bool) -> Cell:
    if stale:
        return charts.old_copies(totals.copies)
    return charts.copies(totals.copies, totals.wanted, glyphs)


def folder_summary(
    row: str, index: KeyIndex, folders: FolderList, glyphs: Glyphs, *, stale: bool, working_key: Callable[[str], str]
) -> list[Cell]:
    """Return the lines below the preview of the folder `row`: its number of files, size, newest file and copies."""
    totals = folders.totals[row]
    targets = folders.target_copies
    share = fmt.percent(totals.size_bytes, folders.all.size_bytes, ended=totals.keys == folders.all.keys)
    where = f"of {fmt.printable(leaf_of(folders.path))}/" if folders.path else "of all"
    of_open_folder = f"  {share} {where}" if index.has_totals(folders.path) else ""
    figures: list[Cell] = [
        (("files   ", "dim"), (fmt.count(totals.keys), "")),
        (("size    ", "dim"), (fmt.size(totals.size_bytes), ""), (of_open_folder, "dim")),
        (("newest  ", "dim"), (fmt.when(totals.modified_s), "")),
        (("copies  ", "dim"), *_copies_cell(totals, glyphs, stale=stale)),
    ]
    if not index.has_totals(row):
        figures = [(("files   ", "dim"), ("still being listed", "dim"))]
    elif not totals.keys:
        figures = []
    hints: Cell = (("enter", "accent"), (" open", "dim"))
    for action, label in (("retrieve", "retrieve"), ("file_actions", "actions")):
        if key := working_key(action):
            hints += ((f"  {key}", "accent"), (f" {label}", "dim"))
    return [
        *figures,
        (("target  ", "dim"), (str(targets.of(row)), ""), (f"  {fmt.printable(targets.reason(row))}", "dim")),
        hints,
    ]
