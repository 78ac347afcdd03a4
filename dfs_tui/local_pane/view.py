"""The list of files of this machine, beside that of the store."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_tui.files.view import KeysTable
from dfs_tui.local_pane.render import MACHINE_COLUMNS, compared, like_cell, machine_cells
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.messages import ActionRequested, CursorMoved

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dfs_tui.app.view_model import ViewModel
    from dfs_tui.local_pane.actions import Sides


class MachineTable(KeysTable):
    """Shows what `Sides` knows."""

    def __init__(self, sides: Sides) -> None:
        super().__init__("machine", MACHINE_COLUMNS, sorts="app")
        self._sides = sides

    def action_leave_folder(self) -> None:
        self.post_message(ActionRequested("leave_here"))

    def watch_has_focus(self, has_focus: bool) -> None:
        """Other keys work on this side, so the footer changes."""
        super().watch_has_focus(has_focus)
        self.post_message(CursorMoved(self.table, self.cursor_id))

    # -- the store's side

    def columns_beside(self, columns: Sequence[Column]) -> Sequence[Column]:
        """The columns for the store's list."""
        return columns if self._sides.comparison is None else compared(columns)

    def cells_beside(self, row: str) -> Row:
        """What the store's list shows of the comparison."""
        found = self._sides.comparison
        return {} if found is None else {"like": like_cell(found.in_store(row), machine=False)}

    # -- drawing

    def show(self, picture: ViewModel) -> None:
        """Draw what changed."""
        folder, found = self._sides.folder, self._sides.comparison
        index, glyphs = folder.index, picture.glyphs
        marks = picture.row_marks["machine"]
        self.marked = marks
        self.set_columns(MACHINE_COLUMNS if found is None else compared(MACHINE_COLUMNS))
        wide = self.name_width("key")

        def cells(row: str) -> Row:
            like = found.on_machine(folder.path, row) if found is not None else None
            return machine_cells(row, index, like, picture.wall_s, glyphs, wide)

        self.ordering = index.order.shown
        shown = fmt.clip_middle(fmt.printable(fmt.tilde(folder.path or self._sides.reading)), 40, glyphs.ellipsis)
        said = [f"{fmt.count(len(index.visible))} of {fmt.count(len(index.entries))}"] if index.filter else []
        said += [f"{fmt.count(len(marks))} marked"] if marks else []
        if found is not None:
            so_far = f"comparing, {fmt.count(found.counts.total())} so far"
            said.append(f"compared {fmt.clock(found.at_s)[:5]}" if found.at_s else so_far)
        self.set_title(f"This machine {glyphs.crumb} {shown}", f" {glyphs.dot} ".join(said))
        self.set_rows(folder.rows, cells, empty=self._empty_text())

    def _empty_text(self) -> list[Cell]:
        if self._sides.reading:
            return [cell("reading ...", "accent")]
        if self._sides.folder.index.filter:
            return [cell("No file matches.", "strong"), (), cell("esc clears the filter", "dim")]
        return [cell("This folder is empty.", "strong")]
