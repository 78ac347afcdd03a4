"""The table of the local pane, which is shown next to the cluster's files in the Files view."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_tui.files.view import KeysTable
from dfs_tui.key_names import KEY_OF
from dfs_tui.local_pane.render import LOCAL_COLUMNS, comparison_cell, local_cells, with_comparison_column
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Row, cell
from dfs_tui.widgets.input_events import ActionRequested, CursorMoved

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dfs_tui.app.view_model import ViewModel
    from dfs_tui.local_pane.actions import LocalPaneActions


class LocalTable(KeysTable):
    """The table of local files. It displays the state of the `LocalPaneActions` controller."""

    def __init__(self, controller: LocalPaneActions) -> None:
        super().__init__("machine", LOCAL_COLUMNS, sorts="app")
        self._controller = controller

    def action_leave_folder(self) -> None:
        self.post_message(ActionRequested("leave_here"))

    def watch_has_focus(self, has_focus: bool) -> None:
        """Make the app update the footer when the focus changes, because the local pane has its own key bindings."""
        super().watch_has_focus(has_focus)
        self.post_message(CursorMoved(self.table, self.cursor_id))

    # -- additions to the cluster's table

    def cluster_columns(self, columns: Sequence[Column]) -> Sequence[Column]:
        """Return the cluster table's `columns`, plus the comparison column while a comparison is shown."""
        return columns if self._controller.comparison is None else with_comparison_column(columns)

    def cluster_cells(self, row: str) -> Row:
        """Return the comparison cell to add to `row` of the cluster's table, or {} if no comparison is shown."""
        found = self._controller.comparison
        return {} if found is None else {"like": comparison_cell(found.in_cluster(row), machine=False)}

    # -- drawing

    def show(self, view_model: ViewModel) -> None:
        """Update the table's rows, columns and title from the current state."""
        folder, found = self._controller.folder, self._controller.comparison
        index, glyphs = folder.index, view_model.glyphs
        marks = view_model.row_marks["machine"]
        self.marked = marks
        self.set_columns(LOCAL_COLUMNS if found is None else with_comparison_column(LOCAL_COLUMNS))
        wide = self.column_width("key")

        def cells(row: str) -> Row:
            like = found.on_machine(folder.path, row) if found is not None else None
            return local_cells(row, index, like, view_model.wall_s, glyphs, wide)

        self.ordering = index.order.shown
        shown = fmt.clip_middle(fmt.printable(fmt.tilde(folder.path or self._controller.reading)), 40, glyphs.ellipsis)
        subtitle = [f"{fmt.count(len(index.visible))} of {fmt.count(len(index.entries))}"] if index.filter else []
        subtitle += [f"{fmt.count(len(marks))} marked"] if marks else []
        if found is not None:
            so_far = f"comparing, {fmt.count(found.counts.total())} so far"
            subtitle.append(f"compared {fmt.clock(found.at_s)[:5]}" if found.at_s else so_far)
        self.set_title(f"This machine {glyphs.crumb} {shown}", f" {glyphs.dot} ".join(subtitle))
        self.set_rows(folder.rows, cells, empty=self._empty_text())

    def _empty_text(self) -> list[Cell]:
        if self._controller.reading:
            return [cell("reading ...", "accent")]
        if self._controller.folder.index.filter:
            return [cell("No file matches.", "strong"), (), cell(f"{KEY_OF['back']} clears the filter", "dim")]
        return [cell("This directory is empty.", "strong")]
