"""The Files view (tab 4): the parent folder, the open folder or a flat list, and a preview of the selected row."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from rich.cells import cell_len
from textual.binding import Binding, BindingType

from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.shared_value_types import Scope
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.files.detail import key_detail, key_preview, settings_lines, stacked
from dfs_tui.files.folder_listing import FOLDER_COLUMNS, PARENT, folder_cells, folder_summary
from dfs_tui.files.key_index import KeyEntryTable, end_of
from dfs_tui.files.render import KEY_COLUMNS, key_cells, keys_empty
from dfs_tui.files.side_columns import ParentColumn, ShortListingCache, content_lines
from dfs_tui.files.state import KeyIndex, leaf_of
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import GAP, Cell, Column, Row, cell, text_of, widen_column
from dfs_tui.widgets.input_events import ActionRequested
from dfs_tui.widgets.row_marks import Marks
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.view_model import ViewModel
    from dfs_tui.local_pane.view import LocalTable


THREE_COLUMNS_WIDTH = 140
_MEASURED_ROWS = 500  # the first rows of a list, whose names decide the width of their column
_NO_SELECTION = (cell("No file is selected.", "dim"),)
_DELETED_BY_COLUMN = Column("by", "BY", 12, priority=1)
_HIDDEN_LAST = 1  # the priority of the columns that a narrow table hides last
_SORT_SIGN_WIDTH = 2
_TITLE_MARGINS = 4  # the cells of a box's upper border that its title cannot use
_HEADING_FOLDER_WIDTH_MAX = 60
_SUBTITLE_FILTER_WIDTH_MAX = 40


class KeysTable(VirtualTable):
    """A table of files and folders in which the right arrow opens a folder and the left arrow goes to the parent."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("right", "open_folder", show=False),
        Binding("left", "leave_folder", show=False),
    ]

    def action_open_folder(self) -> None:
        if self.cursor_id.endswith("/"):
            self.action_choose()

    def step_to_file(self, step: int) -> str:
        """Move the cursor to the next file (`step` 1) or the previous file (-1), skipping folders.

        Returns the file's row id, or "" if there is no such file.
        """
        rows = self.ids
        if self.cursor_id not in rows:
            return ""
        position = rows.index(self.cursor_id) + step
        while 0 <= position < len(rows):
            row = rows[position]
            if not row.endswith("/") and row != PARENT:
                return row if self.select(row) else ""
            position += step
        return ""

    def action_leave_folder(self) -> None:
        self.post_message(ActionRequested("leave"))


class KeysPane(Pane):
    """The pane of the Files view. It shows the open folder, or the filtered and sorted list of all keys.

    The marks are stored in the view model, not here. `local_table` is the table of local files, or None until it is
    first shown.
    """

    view = "keys"
    from_catalog = True
    table: KeysTable
    app: DfsApp

    def __init__(self) -> None:
        super().__init__(KeysTable("keys", KEY_COLUMNS, sorts="app"), Lines("key-detail", classes="panel"))
        self.table.stays_on_top = True  # the first files of a new cluster often arrive while the user watches
        self.local_table: LocalTable | None = None
        self._marked_cache_key: tuple[int, frozenset[str]] = (-1, frozenset())  # `key_changes` and the marks
        self._marked_bytes = 0  # valid for `_marked_cache_key`
        self.parent_column = ParentColumn()
        self.boxes.insert(0, self.parent_column)
        self._previewed_folder = ShortListingCache()
        self._measured_rows: Sequence[str] = ()
        self._longest_name = ""  # in `_measured_rows`
        self._awaited_row = ""  # to select once it is listed
        self._last_key_before_wait = 0.0  # the time of the user's last key press before the wait began

    @property
    def is_expanded(self) -> bool:
        """Whether the user has enlarged the detail box, which then shows all details of a file before its content."""
        return self.app.views.detail_size > 0

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (self.table,), (self.detail,)

    def select_when_listed(self, row: str) -> None:
        """Move the cursor to `row` as soon as the list has it, unless the user presses a key before that.

        PARENT stands for the first row after it, once the open folder is listed.
        """
        self._awaited_row = row
        self._last_key_before_wait = self.app.last_key_at

    def _select_awaited_row(self, index: KeyIndex, folder: str) -> None:
        row = self._awaited_row
        if not row:
            return
        if self.app.last_key_at != self._last_key_before_wait:  # the user has gone on, so the cursor must not jump
            self._awaited_row = ""
            return
        if row == PARENT and index.is_listed(Scope(folder)):
            self._awaited_row = ""
            self.table.select(next((each for each in self.table.ids[:2] if each != PARENT), PARENT))
        elif index.has(row) and self.table.select(row):
            self._awaited_row = ""

    def _arrange(self, *, one_folder: bool) -> None:
        """Choose the columns of the view. After a change, lay them out at once, because drawing needs their widths."""
        before = self.classes
        self.set_class(self.app.size.width >= THREE_COLUMNS_WIDTH, "-three-columns")
        self.set_class(not one_folder, "-flat")
        if self.classes != before:
            self.app.main_screen.lay_out()

    def main_table(self) -> VirtualTable:
        """Return the table of local files if it is shown and has the focus, otherwise the table of keys."""
        local_table = self._shown_local_table()
        if local_table is not None and self.screen.focused is local_table:
            return local_table
        return self.table

    def _shown_local_table(self) -> LocalTable | None:
        if self.local_table is not None and self.local_table.display:
            return self.local_table
        return None

    def shown_files(self) -> Sequence[str]:
        return self.table.ids_on_screen

    def show(self, view_model: ViewModel) -> None:
        index, folders = view_model.listed, view_model.folders
        folders.target_copies = view_model.wanted
        one_folder = folders.is_shown(index)
        rows = folders.rows(index) if one_folder else folders.flat_rows(index)
        self._arrange(one_folder=one_folder)
        self.table.marked = view_model.marks

        order = folders.order_of(index)
        columns = _with_sorted_column_shown(FOLDER_COLUMNS if one_folder else KEY_COLUMNS, order.column)
        columns = self._with_room_for_names(columns, rows, folders.path if one_folder else "")
        if _lists_deleted_files(view_model):
            columns = [_for_deleted_files(column) for column in columns]
        local_table = self._shown_local_table()
        self.table.set_columns(columns if local_table is None else local_table.cluster_columns(columns))

        cells = partial(
            _row_cells,
            view_model=view_model,
            targets=folders.target_copies,
            one_folder=one_folder,
            stale=view_model.view.connection is not ConnectionState.LIVE,
            name_width=self.table.column_width("key"),
            local_table=local_table,
        )
        self.table.ordering = order.shown
        heading = _heading(view_model, one_folder=one_folder)
        self.table.set_title(heading, self._subtitle(view_model, one_folder=one_folder))
        self.table.set_rows(rows, cells, empty=keys_empty(view_model))
        self._select_awaited_row(index, folders.path)

        if self.parent_column.display:
            self.parent_column.show(index, folders.path)
        if local_table is not None:
            local_table.show(view_model)
        self.show_detail(view_model)

    def _with_room_for_names(self, columns: Sequence[Column], rows: Sequence[str], folder: str) -> list[Column]:
        """Return `columns` with that of the names widened for the longest name.

        It may push out all other columns but the size, the copies and the sorted one.
        """
        if self._measured_rows is not rows:  # a list is replaced by a new object after each change
            names = (row.removeprefix(folder) for row in rows[:_MEASURED_ROWS])
            self._longest_name = max(names, key=cell_len, default="")
            self._measured_rows = rows
        reserved_width = sum(column.width + GAP for column in columns[1:] if column.priority <= _HIDDEN_LAST)
        return list(widen_column(columns, "key", [self._longest_name], self.table.columns_width - reserved_width))

    def show_detail(self, view_model: ViewModel) -> None:
        """Fill the detail box for the row under the cursor, unless the box is hidden."""
        if not self.detail.display or not self.detail.size.width:
            return
        row = self.table.cursor_id
        width, height = self.detail.size
        if row != self.app.inspector.inspected_key:  # the cursor has moved on, and has not come to rest yet
            view_model = replace(view_model, key_detail=None, preview=None, folder_settings=())
        lines = self._detail(view_model, row, width, height)
        name = _name_of(row) if lines else ""
        if lines and self.is_expanded:
            title = "Details"
        else:
            title = fmt.clip_middle(name, width - _TITLE_MARGINS, view_model.glyphs.ellipsis)
        self.detail.set_title(title, self._kind_of_preview(view_model, row))
        self.detail.set_lines(lines or _NO_SELECTION)

    def _kind_of_preview(self, view_model: ViewModel, row: str) -> str:
        """Return what the preview of the file `row` shows, or "" if the box is not a loaded preview of a file."""
        if row not in view_model.listed.entries or self.is_expanded:
            return ""
        preview = view_model.preview
        if preview is None or isinstance(preview, str):  # still loading, or an error message
            return ""
        return preview.what

    def _detail(self, view_model: ViewModel, row: str, width: int, height: int) -> list[Cell]:
        index = view_model.listed
        entry = index.entries.get(row)
        if entry is not None and self.is_expanded:
            return key_detail(entry, view_model, width, height)
        if entry is not None:
            return key_preview(entry, view_model, width, height)
        if row.endswith("/") and index.has(row):
            return self._folder_preview(view_model, row, width, height)
        return []

    def _folder_preview(self, view_model: ViewModel, row: str, width: int, height: int) -> list[Cell]:
        index, glyphs = view_model.listed, view_model.glyphs
        stale = view_model.view.connection is not ConnectionState.LIVE
        free_height = height - 1  # a rule separates the content from the summary
        summary = folder_summary(
            row, index, view_model.folders, glyphs, stale=stale, working_key=view_model.working_key
        )
        settings = settings_lines(view_model.folder_settings, width, free_height - len(summary), glyphs)
        *figures, key_hints = summary
        summary = [*figures, *settings, key_hints]
        listing = self._previewed_folder.get(index, row)
        content = content_lines(listing, index, width, free_height - len(summary), glyphs)
        return stacked(content, summary, width, height, glyphs)

    def _subtitle(self, view_model: ViewModel, *, one_folder: bool) -> str:
        """Return the figures of the list, followed by notes on the marked and the cut rows."""
        index, folders = view_model.listed, view_model.folders
        notes = self._notes_on_marks(view_model)
        if index.filter:
            parts = _filter_figures(view_model, one_folder=one_folder)
            hint = _filter_hint(view_model, one_folder=one_folder)
            if hint and not notes:
                parts.append(hint)
        elif not index.entries:
            return ""
        elif not index.is_listed(Scope(folders.path if one_folder else "", is_recursive=True)):
            parts = [f"loading, {fmt.count(len(index.entries))} so far"]
        elif one_folder:
            parts = [fmt.plural(folders.all.keys, "file"), fmt.size(folders.all.size_bytes)]
        else:
            parts = [fmt.plural(len(index.entries), "file"), fmt.size(index.size_bytes)]
        return f" {view_model.glyphs.dot} ".join([*parts, *notes])

    def _notes_on_marks(self, view_model: ViewModel) -> list[str]:
        marks = view_model.marks
        notes = []
        if len(marks):
            notes.append(f"{fmt.count(len(marks))} marked")
            if all(map(view_model.listed.has_totals, marks.marked if view_model.listed.loading else ())):
                self._update_marks(view_model.listed, marks)
                notes.append(fmt.size(self._marked_bytes))
        if view_model.cut:
            notes.append(f"{fmt.count(len(view_model.cut))} cut: {KEY_OF['paste']} pastes")
        if marks.anchor:
            notes.append(f"marking: {KEY_OF['range']} ends it")
        return notes

    def _update_marks(self, index: KeyIndex, marks: Marks) -> None:
        """Unmark the rows that no longer exist, and compute `_marked_bytes`.

        This happens only after a change, because many keys may be marked.
        """
        if self._marked_cache_key == (index.key_changes, marks.marked):
            return
        file_sizes = index.entries.sizes(marks.marked)
        other_rows = marks.marked.difference(file_sizes)
        folders = sorted(row for row in other_rows if row.endswith("/") and index.has(row))
        has_vanished_rows = len(file_sizes) + len(folders) < len(marks)
        if has_vanished_rows:
            marks.marked = frozenset(file_sizes).union(folders)
        self._marked_cache_key = index.key_changes, marks.marked
        self._marked_bytes = _total_size(index.entries, file_sizes, folders)


def _total_size(table: KeyEntryTable, file_sizes: dict[str, int], folders: Sequence[str]) -> int:
    """Return the size of some files and folders, both in key order. A file that is also in a folder counts once."""
    files = list(file_sizes)
    total = sum(file_sizes.values())
    counted_until = 0  # the position after the last folder that was counted
    for folder in folders:
        positions = table.below(folder)
        if not positions or positions.start < counted_until:  # it is empty, or inside an earlier folder
            continue
        counted_until = positions.stop
        total += table.aggregate(sum, "size", positions)
        files_inside = files[bisect_left(files, folder) : bisect_left(files, end_of(folder))]
        total -= sum(file_sizes[key] for key in files_inside)
    return total


def _lists_deleted_files(view_model: ViewModel) -> bool:
    return view_model.past is not None and view_model.past.deleted


def _for_deleted_files(column: Column) -> Column:
    """Return the column that takes the place of `column` in the list of deleted files, whose copies are not counted."""
    if column.name == "copies":
        return _DELETED_BY_COLUMN
    return replace(column, title="DELETED") if column.name == "age" else column


def _name_of(row: str) -> str:
    name = fmt.printable(leaf_of(row))
    return f"{name}/" if row.endswith("/") else name


def _row_cells(
    row: str,
    *,
    view_model: ViewModel,
    targets: TargetCopiesLookup,
    one_folder: bool,
    stale: bool,
    name_width: int,
    local_table: LocalTable | None,
) -> Row:
    wall_s, glyphs = view_model.wall_s, view_model.glyphs
    if one_folder:
        known = view_model.listed.has_totals(row)
        cells = folder_cells(row, view_model.folders, wall_s, glyphs, stale=stale, width=name_width, has_totals=known)
    else:
        entry = view_model.listed.entries[row]
        cells = key_cells(entry, targets.of_file(entry), wall_s, glyphs, stale=stale, width=name_width)
    if _lists_deleted_files(view_model) and (deleted := view_model.listed.entries.get(row)):
        cells = {**cells, "by": cell(fmt.printable(deleted.author), "dim")}
    if row in view_model.cut and view_model.past is None:
        cells = {**cells, "key": cell(text_of(cells["key"]), "dim"), "size": cell("cut", "accent")}
    if local_table is not None:
        cells = {**cells, **local_table.cluster_cells(row)}
    return cells


def _heading(view_model: ViewModel, *, one_folder: bool) -> str:
    parts = ["Files"]
    if one_folder:
        path = fmt.printable(view_model.folders.path)
        parts.append(fmt.clip_middle(path, _HEADING_FOLDER_WIDTH_MAX, view_model.glyphs.ellipsis))
    elif view_model.listed.filter:
        parts.append("all folders")
    past = view_model.past
    if past is not None:
        parts.append("deleted" if past.deleted else f"as of {fmt.when(past.at_s)}")
    return f" {view_model.glyphs.crumb} ".join(part for part in parts if part)


def _filter_figures(view_model: ViewModel, *, one_folder: bool) -> list[str]:
    """Return the number of matches, the number of files that the filter cannot judge, and its text."""
    index, folders = view_model.listed, view_model.folders
    if one_folder:
        matches = f"{fmt.count(len(folders.rows(index)))} of {fmt.count(folders.row_count)}"
    else:
        matches = f"{fmt.count(len(index.visible))} of {fmt.count(len(index.entries))}"
    if not index.is_listed(Scope(folders.path) if one_folder else Scope("", is_recursive=True)):
        matches += " so far"
    text = fmt.clip(fmt.printable(index.filter.text), _SUBTITLE_FILTER_WIDTH_MAX, view_model.glyphs.ellipsis)
    # The warning precedes the text, because a narrow box cuts off the end.
    unchecked = len(index.unlocated) + index.uncounted_for_filter
    return [matches, *([f"{fmt.plural(unchecked, 'file')} not checked"] if unchecked else []), f"/{text}"]


def _filter_hint(view_model: ViewModel, *, one_folder: bool) -> str:
    if one_folder:
        return view_model.key_phrase("folders", "searches all folders")
    if view_model.listed.visible:
        return view_model.key_phrase("reveal", "opens its folder")
    return ""


def _with_sorted_column_shown(columns: Sequence[Column], name: str) -> list[Column]:
    """Return `columns`, changed so that the column `name` is hidden last and has room for the sort sign."""

    def as_sorted(column: Column) -> Column:
        width = max(column.width, len(column.title) + _SORT_SIGN_WIDTH)
        return replace(column, priority=min(column.priority, _HIDDEN_LAST), width=width)

    return [as_sorted(column) if column.name == name else column for column in columns]
