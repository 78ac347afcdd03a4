"""Switching between views."""

from __future__ import annotations

from collections.abc import Sequence

from textual.widgets import ContentSwitcher

from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.types import Level
from dfs_tui.widgets.row_marks import ViewHistory
from dfs_tui.widgets.text_lines import Tabs

FIRST = "cluster"


class Views(Controller):
    """Going back and forward works as in a browser."""

    def prepare(self) -> None:
        self.visits = ViewHistory(FIRST)
        self.room = 0  # size of the detail: -1 none, 0 beside the table, 1 larger than the table
        self.wanted = FIRST  # the view that was asked for last
        self._node = ""  # the selected one
        self._nodes_seen: Sequence[str] = ()  # those of the row under the cursor when `_node` was found

    @property
    def node(self) -> str:
        """The selected node, by the id of its row in Nodes. In a view without nodes, it is the one selected before."""
        if self.app.is_drawn:
            nodes = self.app.pane.nodes_of(self.app.pane.main_table().cursor_id)
            if nodes and (nodes != self._nodes_seen or not self._node):
                self._node, self._nodes_seen = nodes[0], nodes
        return self._node

    def enter(self, view: str, row: str = "") -> None:
        """Show a view, focus its table and select this row. Before the first picture, it is only remembered."""
        self.wanted = view
        if not self.app.is_drawn:
            return
        self.app.status.dock(view)
        self.visits.go(view)
        node = self.node
        with self.app.batch_update():
            self.app.main(ContentSwitcher, "#views").current = view
            self.app.main(Tabs, "#tabs").set_view(view)
            table = self.app.pane.main_table()
            table.screen.set_focus(table, scroll_visible=False)
            self.app.main_screen.lay_out()
            self.app.draw()
            before = table.cursor_id
            if row:
                table.select(row)
            else:
                self.app.pane.select_node(node)
                self._nodes_seen = self.app.pane.nodes_of(table.cursor_id)
            if table.cursor_id != before:
                self.app.draw()

    def do_larger(self) -> None:
        self.set_detail_size(self.room + 1)

    def do_smaller(self) -> None:
        self.set_detail_size(self.room - 1)

    def set_detail_size(self, room: int) -> None:
        """Change the size of the detail beside or below a table."""
        self.room = min(max(room, -1), 1)
        screen = self.app.screen_stack[0]
        screen.set_class(self.room < 0, "-table-only")
        screen.set_class(self.room > 0, "-detail-wide")
        self.app.call_after_refresh(self.app.draw)

    def _visit(self, view: str, otherwise: str) -> None:
        if view:
            self.app.enter(view)
        else:
            self.say(otherwise, Level.WARNING)

    def do_go_back(self) -> None:
        self._visit(self.visits.move(-1), "There is no earlier view.")

    def do_go_forward(self) -> None:
        self._visit(self.visits.move(1), "There is no later view.")

    def do_last(self) -> None:
        self._visit(self.visits.last, "No other view was open yet.")

    def do_refresh(self) -> None:
        self.app.action_repaint()
        self.bridge.source.refresh()
        self.app.sides.read_again()
        self.say("Asking for everything again.")

    def do_freeze(self) -> None:
        if self.bridge.freeze():
            self.say("Frozen: f resumes and shows what happened meanwhile.")
        else:
            self.app.pump()
            self.say("Resumed.")

    def do_suspend(self) -> None:
        if self.app.is_web:
            self.say("This window has no shell.", Level.WARNING)
        else:
            self.app.action_suspend_process()

    def do_help(self) -> None:
        from dfs_tui.app.help import HelpDialog  # dialogs are imported when one is opened

        self.ask(HelpDialog(self.app.settings.table, self.app.keys_view, self.glyphs), self.app.perform)
