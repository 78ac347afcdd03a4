"""The base class of the panes, the widgets that each show one view of the dashboard."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, ClassVar

from textual.app import ComposeResult
from textual.containers import Container
from textual.widget import Widget

from dfs_tui.textual_internals.main_screen import MainScreen
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class Pane(Container):
    """One view of the main screen. `show` is called after changes, and once a second while the view is visible.

    `reported` is true if the view shows data reported by nodes; its titles then show the age of stale data.
    `from_catalog` is true if that data is also stale while the nodes have no leader.
    `lists_nodes` is true if its table has the same rows as the Nodes view.
    """

    view: ClassVar[str]
    reported: ClassVar[bool] = True
    from_catalog: ClassVar[bool] = False
    lists_nodes: ClassVar[bool] = False

    def __init__(self, table: VirtualTable, detail: Lines | None = None) -> None:
        """Create a pane with a main `table` and an optional `detail` box, which describes the row under the cursor."""
        super().__init__(id=self.view)
        self.part = self.view  # the name of the selected box or filter, in a view that has `keymap.PARTS`
        self.table = table
        self.detail = detail or Lines("no-detail")
        self.boxes: list[VirtualTable | Lines] = [table, *([detail] if detail is not None else [])]
        self.nodes_by_row: Mapping[str, Sequence[str]] = {}

    def compose(self) -> ComposeResult:
        yield from self.boxes

    def on_mount(self) -> None:
        self.main_table().regains_focus = True

    def show(self, view_model: ViewModel) -> None:
        """Update the pane's widgets from `view_model`."""
        raise NotImplementedError

    def shown_files(self) -> Sequence[str]:
        """Return the keys and folders (with a trailing slash) on screen, whose copies are counted first."""
        return ()

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        """Return the boxes whose titles must warn if the nodes' data is stale, as a pair: (lists, detail boxes)."""
        return ((self.table,), self.boxes[1:]) if self.reported else ((), ())

    def show_staleness(self, view_model: ViewModel) -> None:
        """Show in the box titles how old stale data is, or how many nodes have not reported."""
        boxes, details = self.boxes_with_node_data()
        note, age = view_model.catalog_note if self.from_catalog else view_model.note, view_model.age_note
        for box in boxes:
            box.set_note(note)
        for detail in details:
            detail.set_note(age)

    def show_marks(self, table: VirtualTable, view_model: ViewModel, rows: Collection[str], name: str = "") -> str:
        """Show the marks of the list `name` or this view in `table`. Returns a label such as "3 marked", or "".

        Marks on rows that are no longer in `rows` are dropped. The mark column is shown only while there are marks.
        """
        marks = view_model.row_marks.get(name or self.view)
        if not marks:
            table.marked = None
            return ""
        marks.keep(rows)
        table.marked = marks or None
        return f"{len(marks)} marked" if marks else ""

    def fit_height(self, box: Widget, wanted: int, most: int) -> int:
        """Make `box` `wanted` lines high but at most `most`, and return that height.

        The style sheet sets the height instead while the user has hidden or enlarged the detail box.
        """
        height = min(wanted, most)
        by_user = box is self.table and any(map(self.screen.has_class, ("-table-only", "-detail-wide")))
        before = box.styles.inline.height
        if (before.value if before is not None else None) != (None if by_user else height):
            box.styles.height = None if by_user else height
            self.lay_out()
        return height

    def lay_out(self) -> None:
        """Apply changed styles at once, so that the boxes can be filled for their new sizes in the same frame."""
        if isinstance(self.screen, MainScreen):
            self.screen.lay_out()

    def open_part(self, name: str) -> None:
        """Select the box or filter `name`. The view's own name selects the first."""
        self.part = name

    def switch_box(self, step: int) -> bool:
        """Select the next (1) or previous (-1) box. Returns False to let Textual move the focus instead."""
        return False

    def main_table(self) -> VirtualTable:
        """Return the table that gets the focus when the view is opened."""
        return self.table

    def selected_node(self) -> str:
        """Return the row id of the node under the cursor, or "" if this view does not list nodes."""
        return self.table.cursor_id if self.lists_nodes else ""

    def nodes_of(self, row: str) -> Sequence[str]:
        """Return the nodes that a row of the main table refers to, main node first, as row ids of the Nodes view."""
        return ((row,) if row else ()) if self.lists_nodes else self.nodes_by_row.get(row, ())

    def select_node(self, node: str) -> None:
        """Move the cursor to the first row that refers to `node`, unless the current row already does."""
        table = self.main_table()
        if node not in self.nodes_of(table.cursor_id):
            table.select(next((row for row in table.ids if node in self.nodes_of(row)), ""))

    def selected_transfer(self) -> str:
        """Return the id of the transfer under the cursor, or "" if this view does not list transfers."""
        return ""
