"""A table of nodes that keeps the nodes that need attention in view."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_tui.nodes.state import NodeRow
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column
from dfs_tui.widgets.table import Cells, VirtualTable


class NodeTable(VirtualTable):
    """A table of nodes. The cursor stays on its node and on screen when the order changes.

    Until the user has chosen a node, and when that is removed, the cursor is on the node of this machine.
    """

    def __init__(self, name: str, columns: Sequence[Column]) -> None:
        super().__init__(name, columns, sorts="rows", noun="node")
        self._troubled: dict[str, str] = {}  # the names of the nodes that need attention, by row id
        self.is_chosen = False  # whether the user has moved the cursor
        self._own = ""  # the row of this machine's node

    def set_nodes(self, rows: Sequence[NodeRow], cells: Cells, empty: Sequence[Cell]) -> None:
        """Show `rows`. If other nodes than before need attention, scroll as far up as the cursor allows."""
        before = self._troubled
        if all(row.id != self.cursor_id for row in rows):  # the user has not chosen the node that takes its place
            self.is_chosen = False
        self._troubled = {row.id: row.name for row in rows if row.needs_attention}
        self.set_rows([row.id for row in rows], cells, empty=empty)
        own = next((row.id for row in rows if row.is_own), "")
        if own != self._own:  # the first report of another cluster
            self._own, self.is_chosen = own, False
        if not self.is_chosen and own != self.cursor_id and own in self.ids:
            self.select(own)
            self.is_chosen = False
        if self._troubled != before:
            self.scroll_to(y=0, animate=False, immediate=True, force=True)
            self._scroll_to_cursor()

    def _move_cursor_to(self, row: int) -> None:
        self.is_chosen = True
        super()._move_cursor_to(row)

    def unseen_note(self) -> str:
        """Return a note that names the nodes that need attention but are scrolled out of view, or ""."""
        unseen = set(self.ids).difference(self.ids_on_screen)
        names = [name for row, name in self._troubled.items() if row in unseen]
        if not names:
            return ""
        subject = fmt.printable(fmt.names_or_count(names, "more nodes"))
        return f"{subject} {'needs' if len(names) == 1 else 'need'} attention"
