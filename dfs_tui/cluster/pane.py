"""The base of all panes."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import TYPE_CHECKING, ClassVar

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class Pane(Container):
    """One view of the main screen. `show` is called after changes, and once a second while it is on screen.

    `reported`: it shows what nodes report, so its titles say how old that is. `lists_nodes`: the rows of its table are
    those of Nodes.
    """

    view: ClassVar[str]
    reported: ClassVar[bool] = True
    lists_nodes: ClassVar[bool] = False

    def __init__(self, table: VirtualTable, detail: Lines | None = None) -> None:
        """`detail`: about the row under the cursor of `table`."""
        super().__init__(id=self.view)
        self.table = table
        self.detail = detail or Lines("no-detail")
        self.boxes: list[VirtualTable | Lines] = [table, *([detail] if detail is not None else [])]
        self.nodes_by_row: Mapping[str, Sequence[str]] = {}

    def compose(self) -> ComposeResult:
        yield from self.boxes

    def on_mount(self) -> None:
        self.main_table().regains_focus = True

    def show(self, picture: ViewModel) -> None:
        """Draw what changed."""
        raise NotImplementedError

    def told(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        """Boxes with data from nodes, and boxes with details of one item."""
        return ((self.table,), self.boxes[1:]) if self.reported else ((), ())

    def say_state(self, picture: ViewModel) -> None:
        """Show in the titles of these boxes how old the data is, and which nodes are missing."""
        boxes, details = self.told()
        note, age = picture.note, picture.age_note
        for box in boxes:
            box.set_note(note)
        for detail in details:
            detail.set_note(age)

    def carry_marks(self, table: VirtualTable, picture: ViewModel, rows: Collection[str]) -> str:
        """Show the marks of this view; their column exists only while there are marks. Returns how many there are.

        Marks of rows that are gone are removed.
        """
        marks = picture.row_marks.get(self.id or "")
        if not marks:
            table.marked = None
            return ""
        marks.keep(rows)
        table.marked = marks or None
        return f"{len(marks)} marked" if marks else ""

    def main_table(self) -> VirtualTable:
        """The table that gets the focus when the view is opened."""
        return self.table

    def selected_node(self) -> str:
        """The id of the node under the cursor; empty if this view has no rows of nodes."""
        return self.table.cursor_id if self.lists_nodes else ""

    def nodes_of(self, row: str) -> Sequence[str]:
        """The nodes that this row of the main table is about, by the ids of their rows in Nodes, the first foremost."""
        return ((row,) if row else ()) if self.lists_nodes else self.nodes_by_row.get(row, ())

    def select_node(self, node: str) -> None:
        """Put the cursor on the first row about this node, unless it is on one already."""
        table = self.main_table()
        if node not in self.nodes_of(table.cursor_id):
            table.select(next((row for row in table.ids if node in self.nodes_of(row)), ""))

    def selected_transfer(self) -> str:
        """The id of the transfer under the cursor; empty if this view has none."""
        return ""
