"""4 Keys: one folder with its totals, or all keys in one list, and the details of the one under the cursor."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, ClassVar

from textual.binding import Binding, BindingType

from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.state import Connection
from dfs_tui.files.folders import FOLDER_COLUMNS, PARENT, folder_cells, folder_detail
from dfs_tui.files.render import KEY_COLUMNS, key_cells, key_detail, keys_empty
from dfs_tui.files.state import KeyIndex
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Row, cell
from dfs_tui.widgets.messages import ActionRequested
from dfs_tui.widgets.row_marks import Marks
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel
    from dfs_tui.local_pane.view import MachineTable


_NONE = (cell("The selected key is shown here in full.", "dim"),)


class KeysTable(VirtualTable):
    """The arrows open and leave folders."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("right", "open_folder", show=False),
        Binding("left", "leave_folder", show=False),
    ]

    def action_open_folder(self) -> None:
        if self.cursor_id.endswith("/"):
            self.action_choose()

    def step_to_file(self, step: int) -> str:
        """Put the cursor on the next file (step 1) or the previous one (-1). Returns it; empty: there is none."""
        rows = self.ids
        at = rows.index(self.cursor_id) + step if self.cursor_id in rows else -1
        while 0 <= at < len(rows) and (rows[at].endswith("/") or rows[at] == PARENT):
            at += step
        return rows[at] if 0 <= at < len(rows) and self.select(rows[at]) else ""

    def action_leave_folder(self) -> None:
        self.post_message(ActionRequested("leave"))


class KeysPane(Pane):
    """The open folder, or the filtered and sorted list of all keys. Marks belong to the picture.

    `beside`: files of this machine, once they were shown.
    """

    view = "keys"
    table: KeysTable

    def __init__(self) -> None:
        super().__init__(KeysTable("keys", KEY_COLUMNS, sorts="app"), Lines("key-detail", classes="panel"))
        self.table.stays_on_top = True  # a new cluster gets its first files while somebody looks at it
        self.beside: MachineTable | None = None
        self._weighed: tuple[int, frozenset[str]] = (-1, frozenset())  # what `_marked_bytes` is about
        self._marked_bytes = 0

    def main_table(self) -> VirtualTable:
        """The one of the side with the focus."""
        beside = self.beside
        return beside if beside is not None and beside.display and self.screen.focused is beside else self.table

    def show(self, picture: ViewModel) -> None:
        index, folders = picture.listed, picture.folders
        wanted = folders.wanted = picture.wanted
        stale = picture.view.connection is not Connection.LIVE
        one_folder = folders.shown(index)
        rows = folders.rows(index) if one_folder else index.visible
        self.table.marked = picture.marks
        columns = FOLDER_COLUMNS if one_folder else KEY_COLUMNS
        beside = self.beside if self.beside is not None and self.beside.display else None
        self.table.set_columns(beside.columns_beside(columns) if beside is not None else columns)
        wide = self.table.name_width("key")

        def cells(row: str) -> Row:
            if one_folder:
                found = folder_cells(row, folders, picture.wall_s, picture.glyphs, stale=stale, width=wide)
            else:
                found = key_cells(
                    index.entries[row], wanted.of(row), picture.wall_s, picture.glyphs, stale=stale, width=wide
                )
            return found if beside is None else {**found, **beside.cells_beside(row)}

        order = folders.order if one_folder else index.order
        self.table.ordering = order.shown
        self.table.set_title(self._heading(picture, one_folder=one_folder), self._said(picture, one_folder=one_folder))
        self.table.set_rows(rows, cells, empty=keys_empty(picture))
        if beside is not None:
            beside.show(picture)
        self.show_detail(picture)

    def show_detail(self, picture: ViewModel) -> None:
        """Show what is known about the row under the cursor."""
        if not self.detail.display or not self.detail.size.width:
            return
        lines = self._detail(picture, self.table.cursor_id, *self.detail.size)
        self.detail.set_title("Detail" if lines else "")
        self.detail.set_lines(lines or _NONE)

    @staticmethod
    def _detail(picture: ViewModel, row: str, width: int, height: int) -> list[Cell]:
        entry = picture.listed.entries.get(row)
        if entry is not None:
            return key_detail(entry, picture, width, height)
        if row not in picture.folders.totals:
            return []
        can = picture.changeable and picture.past is None
        return folder_detail(row, picture.folders, picture.wall_s, width, picture.glyphs, changeable=can)

    def keys_of(self, rows: Sequence[str], index: KeyIndex) -> list[str]:
        """The keys of these rows: the row itself, or all keys below a folder."""
        found: list[str] = []
        for row in rows:
            found += index.below(row) if row.endswith("/") else [row] if row in index.entries else []
        return list(dict.fromkeys(found))  # a key may be marked together with its folder

    @staticmethod
    def _heading(picture: ViewModel, *, one_folder: bool) -> str:
        folder = fmt.clip_middle(fmt.printable(picture.folders.path), 60, picture.glyphs.ellipsis)
        past = picture.past
        when = "" if past is None else "deleted" if past.deleted else f"as of {fmt.when(past.at_s)}"
        said = ["Keys", folder if one_folder else "", when]
        return f" {picture.glyphs.crumb} ".join(part for part in said if part)

    def _said(self, picture: ViewModel, *, one_folder: bool) -> str:
        index, marks, folders = picture.listed, picture.marks, picture.folders
        total = fmt.count(len(index.entries))
        dot = f" {picture.glyphs.dot} "
        marked = f"{dot}{fmt.count(len(marks))} marked{dot}{fmt.size(self._weigh(index, marks))}" if len(marks) else ""
        if marks.anchor:
            marked += f"{dot}range: v ends it"
        if index.filter:
            text = fmt.clip(fmt.printable(index.filter.text), 40, picture.glyphs.ellipsis)
            unknown = f"{dot}{fmt.count(len(index.unplaced))} not known" if index.unplaced else ""
            return f"{fmt.count(len(index.visible))} of {total}{dot}/{text}{unknown}{marked}"
        if index.loading and index.entries:
            return f"loading, {total} so far{marked}"
        if not index.entries:
            return ""
        count, size_bytes = len(index.entries), index.size_bytes
        if one_folder:
            count, size_bytes = folders.all.keys, folders.all.size_bytes
        return f"{fmt.plural(count, 'key')}{dot}{fmt.size(size_bytes)}{marked}"

    def _weigh(self, index: KeyIndex, marks: Marks) -> int:
        """The size of all marked keys, added up only after a change, because there may be many."""
        if self._weighed != (index.changes, marks.marked):
            marks.marked = frozenset(row for row in marks.marked if row in index.entries or row.endswith("/"))
            self._weighed = index.changes, marks.marked
            keys = self.keys_of(list(marks.marked), index)
            self._marked_bytes = sum(index.entries[key].size for key in keys)
        return self._marked_bytes
