"""The Files view (tab 4): the parent folder, the open folder or a flat list, and a preview of the selected row."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, ClassVar

from rich.cells import cell_len
from textual.binding import Binding, BindingType

from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.files.detail import key_detail, key_preview, settings_lines, stacked
from dfs_tui.files.folder_listing import FOLDER_COLUMNS, PARENT, folder_cells, folder_summary
from dfs_tui.files.key_index import end_of
from dfs_tui.files.render import KEY_COLUMNS, key_cells, keys_empty
from dfs_tui.files.side_columns import ParentColumn, ShortListingCache, content_lines
from dfs_tui.files.state import KeyIndex, leaf_of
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
        at = rows.index(self.cursor_id) + step if self.cursor_id in rows else -1
        while 0 <= at < len(rows) and (rows[at].endswith("/") or rows[at] == PARENT):
            at += step
        return rows[at] if 0 <= at < len(rows) and self.select(rows[at]) else ""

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
        self._marked_cache_key: tuple[int, frozenset[str]] = (-1, frozenset())  # cache key of `_marked_bytes`
        self._marked_bytes = 0
        self.parent_column = ParentColumn()
        self.boxes.insert(0, self.parent_column)
        self._previewed_folder = ShortListingCache()
        self._measured: tuple[Sequence[str], str] = ((), "")  # a list of rows, and its longest name
        self._awaited = ("", 0.0)  # a row to select once it is listed, and when the last key was pressed

    @property
    def is_expanded(self) -> bool:
        """Whether the user has enlarged the detail box, which then shows all details of a file before its content."""
        return self.app.views.detail_size > 0

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (self.table,), (self.detail,)

    def select_when_listed(self, row: str) -> None:
        """Move the cursor to `row` as soon as the list has it, unless the user presses a key before that."""
        self._awaited = row, self.app.last_key_at

    def _arrange(self, *, one_folder: bool) -> None:
        """Choose the columns of the view. After a change, lay them out at once, because drawing needs their widths."""
        before = self.classes
        self.set_class(self.app.size.width >= THREE_COLUMNS_WIDTH, "-three-columns")
        self.set_class(not one_folder, "-flat")
        if self.classes != before:
            self.app.main_screen.lay_out()

    def main_table(self) -> VirtualTable:
        """Return the table of local files if it is shown and has the focus, otherwise the table of keys."""
        local_table = self.local_table
        return (
            local_table
            if local_table is not None and local_table.display and self.screen.focused is local_table
            else self.table
        )

    def shown_files(self) -> Sequence[str]:
        return self.table.ids_on_screen

    def show(self, view_model: ViewModel) -> None:
        index, folders = view_model.listed, view_model.folders
        wanted = folders.target_copies = view_model.wanted
        stale = view_model.view.connection is not ConnectionState.LIVE
        one_folder = folders.is_shown(index)
        rows = folders.rows(index) if one_folder else folders.flat_rows(index)
        self._arrange(one_folder=one_folder)
        self.table.marked = view_model.marks
        order = folders.order_of(index)
        columns = _keeping(FOLDER_COLUMNS if one_folder else KEY_COLUMNS, order.column)
        columns = self._with_room_for_names(columns, rows, folders.path if one_folder else "")
        if view_model.past is not None and view_model.past.deleted:
            columns = [replace(each, title="DELETED") if each.name == "age" else each for each in columns]
        local_table = self.local_table if self.local_table is not None and self.local_table.display else None
        self.table.set_columns(local_table.cluster_columns(columns) if local_table is not None else columns)
        wide = self.table.column_width("key")

        def cells(row: str) -> Row:
            if one_folder:
                found = folder_cells(row, folders, view_model.wall_s, view_model.glyphs, stale=stale, width=wide)
            else:
                entry = index.entries[row]
                found = key_cells(
                    entry, wanted.of_file(entry), view_model.wall_s, view_model.glyphs, stale=stale, width=wide
                )
            if view_model.past is not None and view_model.past.deleted:  # their copies are not counted
                found = {**found, "copies": ()}
            if row in view_model.cut and view_model.past is None:
                found = {**found, "key": cell(text_of(found["key"]), "dim"), "size": cell("cut", "accent")}
            return found if local_table is None else {**found, **local_table.cluster_cells(row)}

        self.table.ordering = order.shown
        self.table.set_title(
            self._heading(view_model, one_folder=one_folder), self._subtitle(view_model, one_folder=one_folder)
        )
        self.table.set_rows(rows, cells, empty=keys_empty(view_model))
        awaited, key_at = self._awaited
        if awaited and (key_at != self.app.last_key_at or (index.has(awaited) and self.table.select(awaited))):
            self._awaited = "", 0.0
        if self.parent_column.display:
            self.parent_column.show(index, folders.path)
        if local_table is not None:
            local_table.show(view_model)
        self.show_detail(view_model)

    def _with_room_for_names(self, columns: Sequence[Column], rows: Sequence[str], folder: str) -> list[Column]:
        """Return `columns`, changed so that long names hide all but the size, the copies and the sorted column."""
        if self._measured[0] is not rows:  # a list is replaced by a new object after each change
            names = (row.removeprefix(folder) for row in rows[:_MEASURED_ROWS])
            self._measured = rows, max(names, key=cell_len, default="")
        kept = sum(each.width + GAP for each in columns[1:] if each.priority <= 1)
        return [*widen_column(columns, "key", [self._measured[1]], self.table.columns_width - kept)]

    def show_detail(self, view_model: ViewModel) -> None:
        """Fill the detail box for the row under the cursor, unless the box is hidden."""
        if not self.detail.display or not self.detail.size.width:
            return
        row, width = self.table.cursor_id, self.detail.size.width
        if row != self.app.inspector.inspected_key:  # the cursor has moved on, and has not come to rest yet
            view_model = replace(view_model, key_detail=None, preview=None, folder_settings=())
        lines = self._detail(view_model, row, *self.detail.size)
        name = fmt.printable(leaf_of(row)) + "/" * row.endswith("/") if lines else ""
        preview = view_model.preview if row in view_model.listed.entries and not self.is_expanded else None
        self.detail.set_title(
            "Details" if lines and self.is_expanded else fmt.clip_middle(name, width - 4, view_model.glyphs.ellipsis),
            "" if preview is None or isinstance(preview, str) else preview.what,
        )
        self.detail.set_lines(lines or _NO_SELECTION)

    def _detail(self, view_model: ViewModel, row: str, width: int, height: int) -> list[Cell]:
        index, glyphs = view_model.listed, view_model.glyphs
        if (entry := index.entries.get(row)) is not None:
            return (key_detail if self.is_expanded else key_preview)(entry, view_model, width, height)
        if not row.endswith("/") or not index.has(row):
            return []
        stale = view_model.view.connection is not ConnectionState.LIVE
        summary = folder_summary(row, view_model.folders, glyphs, stale=stale, working_key=view_model.working_key)
        summary[-1:-1] = settings_lines(view_model.folder_settings, width, height - len(summary) - 1, glyphs)
        listing = self._previewed_folder.get(index, row)
        content = content_lines(listing, index, width, height - len(summary) - 1, glyphs)
        return stacked(content, summary, width, height, glyphs)

    @staticmethod
    def _heading(view_model: ViewModel, *, one_folder: bool) -> str:
        folder = fmt.clip_middle(fmt.printable(view_model.folders.path), 60, view_model.glyphs.ellipsis)
        past = view_model.past
        when = "" if past is None else "deleted" if past.deleted else f"as of {fmt.when(past.at_s)}"
        searched = "all folders" if view_model.listed.filter else ""
        parts = ["Files", folder if one_folder else searched, when]
        return f" {view_model.glyphs.crumb} ".join(part for part in parts if part)

    def _subtitle(self, view_model: ViewModel, *, one_folder: bool) -> str:
        index, marks, folders = view_model.listed, view_model.marks, view_model.folders
        total = fmt.count(len(index.entries))
        dot = f" {view_model.glyphs.dot} "
        marked = (
            f"{dot}{fmt.count(len(marks))} marked{dot}{fmt.size(self._marked_size(index, marks))}" if len(marks) else ""
        )
        if view_model.cut:
            marked += f"{dot}{fmt.count(len(view_model.cut))} cut: {KEY_OF['paste']} pastes"
        if marks.anchor:
            marked += f"{dot}marking: {KEY_OF['range']} ends it"
        if index.filter:
            text = fmt.clip(fmt.printable(index.filter.text), 40, view_model.glyphs.ellipsis)
            if one_folder:
                found = f"{fmt.count(len(folders.rows(index)))} of {fmt.count(folders.row_count)}"
                hint = view_model.key_phrase("folders", "searches all folders")
            else:
                found = f"{fmt.count(len(index.visible))} of {total}"
                hint = view_model.key_phrase("reveal", "opens its folder") if index.visible else ""
            hint = f"{dot}{hint}" if hint else ""
            undecided = len(index.unlocated) + index.uncounted_for_filter
            unknown = f"{dot}{fmt.count(undecided)} unknown" if undecided else ""
            return f"{found}{' so far' * index.loading}{dot}/{text}{unknown}{marked or hint}"
        if index.loading and index.entries:
            return f"loading, {total} so far{marked}"
        if not index.entries:
            return ""
        count = folders.all.keys if one_folder else len(index.entries)
        size_bytes = folders.all.size_bytes if one_folder else index.size_bytes
        return f"{fmt.plural(count, 'file')}{dot}{fmt.size(size_bytes)}{marked}"

    def _marked_size(self, index: KeyIndex, marks: Marks) -> int:
        """Return the total size of the marked files. The result is cached, because many keys may be marked."""
        if self._marked_cache_key != (index.key_changes, marks.marked):
            table, sizes = index.entries, index.entries.sizes(marks.marked)
            folders = sorted(row for row in marks.marked.difference(sizes) if row.endswith("/") and index.has(row))
            if len(sizes) + len(folders) < len(marks):
                marks.marked = frozenset(sizes).union(folders)
            self._marked_cache_key = index.key_changes, marks.marked
            files, in_folders, end = list(sizes), 0, 0
            for folder in folders:
                if (keys := table.below(folder)) and keys.start >= end:  # otherwise it is inside a marked folder
                    in_folders += table.aggregate(sum, "size", keys)
                    end = keys.stop
                    for key in files[bisect_left(files, folder) : bisect_left(files, end_of(folder))]:
                        del sizes[key]
            self._marked_bytes = in_folders + sum(sizes.values())
        return self._marked_bytes


def _keeping(columns: Sequence[Column], name: str) -> list[Column]:
    """Return `columns`, changed so that the column `name` is hidden last and has room for the sort sign."""
    return [
        replace(each, priority=min(each.priority, 1), width=max(each.width, len(each.title) + 2))
        if each.name == name
        else each
        for each in columns
    ]
