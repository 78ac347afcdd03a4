"""Switch between views, and handle the actions that affect the whole screen: resize, refresh, freeze, suspend, help."""

from __future__ import annotations

from collections.abc import Sequence

from textual.widgets import ContentSwitcher

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import LIST_ACTIONS, PARTS, VIEW_TITLES, in_view
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.row_marks import ViewHistory
from dfs_tui.widgets.text_lines import Tabs

HOME_VIEW = "cluster"


class ViewSwitcher(Controller):
    """The controller for switching views. It keeps a history with back and forward, as a browser does."""

    def prepare(self) -> None:
        self.visits = ViewHistory(HOME_VIEW)
        self.detail_size = 0  # -1 hidden, 0 next to the table, 1 larger than the table
        self.wanted = HOME_VIEW  # the most recently requested view
        self._node = ""  # row id of the selected node
        self._nodes_seen: Sequence[str] = ()  # the nodes of the row under the cursor when `_node` was set

    @property
    def node(self) -> str:
        """The selected node, as a row id of the Nodes view. A view without nodes keeps the previous selection."""
        if self.app.is_drawn and (self._node or self.app.pane.lists_nodes):  # a view's first row is nobody's choice
            nodes = self.app.pane.nodes_of(self.app.pane.main_table().cursor_id)
            if nodes and (nodes != self._nodes_seen or not self._node):
                self._node, self._nodes_seen = nodes[0], nodes
        return self._node

    def enter(self, name: str, row: str = "") -> None:
        """Show the view or part `name`, focus its table and select `row`. Before the first frame, only record that."""
        self.wanted = name
        view = PARTS[name][0] if name in PARTS else name
        if not self.app.is_drawn:
            return
        if view != self.app.view_name and self.app.last_key_at:  # what the start has to say stays
            self.app.status.notices.end()
        self.app.status.dock(view)
        self.visits.go(name)
        node = self.node
        with self.app.batch_update():
            self.app.main_widget(ContentSwitcher, "#views").current = view
            self.app.main_widget(Tabs, "#tabs").set_view(view)
            self.app.pane.open_part(name)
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
        self.set_detail_size(self.detail_size + 1)

    def do_smaller(self) -> None:
        self.set_detail_size(self.detail_size - 1)

    def set_detail_size(self, size: int) -> None:
        """Set the size of the detail box: -1 hides it, 0 is the normal size, and 1 makes it larger than the table."""
        self.detail_size = min(max(size, -1), 1)
        screen = self.app.screen_stack[0]
        screen.set_class(self.detail_size < 0, "-table-only")
        screen.set_class(self.detail_size > 0, "-detail-wide")
        self.app.call_after_refresh(self.app.draw)

    def _visit(self, view: str, otherwise: str) -> None:
        if view:
            self.app.enter(view)
        else:
            self.show_message(otherwise, Level.WARNING)

    def can_go_back(self) -> bool:
        return self.visits.can_move(-1)

    def can_go_forward(self) -> bool:
        return self.visits.can_move(1)

    def can_last(self) -> bool:
        return bool(self.visits.last)

    def do_go_back(self) -> None:
        self._visit(self.visits.move(-1), "There is no earlier view.")

    def do_go_forward(self) -> None:
        self._visit(self.visits.move(1), "There is no later view.")

    def do_last(self) -> None:
        self._visit(self.visits.last, "No other view was open yet.")

    def do_refresh(self) -> None:
        self.app.action_repaint()
        self.bridge.source.refresh()
        self.app.local_pane.reload()
        self.app.space.measure_soon()
        self.show_message("Reloading all data.")

    def do_freeze(self) -> None:
        if self.bridge.freeze():
            self.show_message(f"The screen is frozen; press {KEY_OF['freeze']} to resume updates.")
        else:
            self.app.pump()
            self.show_message("Resumed.")

    def can_suspend(self) -> bool:
        return not self.app.is_web

    def do_suspend(self) -> None:
        if self.app.is_web:
            self.show_message("The dashboard cannot be suspended in a browser.", Level.WARNING)
        else:
            self.app.action_suspend_process()

    def _menu(self) -> list[MenuItem]:
        """Return the actions of the current list, those without a key first."""
        context = self.app.key_context
        own = [each for each in self.app.settings.table.actions if each.views and in_view(each, context)]
        names = [each.id for each in sorted(own, key=lambda each: not each.in_menu) if each.group != LIST_ACTIONS]
        return self.menu_items(*names)

    def can_menu(self) -> bool:
        return bool(self._menu())

    def do_menu(self) -> None:
        self.ask_action(VIEW_TITLES[self.app.pane.part], self._menu(), self.app.perform)

    def do_help(self) -> None:
        from dfs_tui.app.help import open_help  # dialogs are imported when one is opened

        open_help(self.app)
