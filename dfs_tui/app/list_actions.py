"""Actions that all tables share: marking, filtering, sorting and copying rows."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

from textual.containers import Container
from textual.widgets import Static

from dfs_core.client import KeyDetail
from dfs_tui.app.clipboard import UNKNOWN_HASH, Copyable, items_of
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.files.folder_listing import FOLDER_SORTS, PARENT
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.state import COLUMNS, Order
from dfs_tui.home.newest_files import NewestFiles
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import MACHINE, NEWEST
from dfs_tui.local_pane.state import SORTS
from dfs_tui.logs.render import line_of
from dfs_tui.nodes.state import node_rows
from dfs_tui.peers.state import links_by_id
from dfs_tui.sharing.view import GatewaysPane
from dfs_tui.transfers.state import path_retrieved_to
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from dfs_tui.widgets.fields import FilterLine
from dfs_tui.widgets.filter import Ordering, example, parse_rows
from dfs_tui.widgets.key_line import KeyChoices
from dfs_tui.widgets.plain_text import show_plain_text
from dfs_tui.widgets.row_marks import NOUNS, Marks
from dfs_tui.widgets.table import VirtualTable

_COLUMNS = {
    "key": "by name",
    "size": "largest first",
    "keys": "most first",
    "copies": "fewest first",
    "age": "newest first",
}
_TITLES = {"key": "Name", "keys": "Files", "age": "Changed"}  # the columns whose heading differs from their name
_KEY_EXAMPLE = "words   *.jpg   !without   ~fzy   size>1g   copies<3   age<1d   node:n3"
_SCOPES = {False: " in this folder ", True: " in all folders "}
_DEFAULT_ORDER = "-"  # menu id for the default order; no column has this name


class ListActions(Controller):
    """The controller for marking, filtering, sorting and copying table rows. Each table has its own marks and
    filter.
    """

    def prepare(self) -> None:
        self._filtered: VirtualTable | None = None  # the table whose filter is being typed
        self._everywhere = False  # whether that filter searches all folders of the Files view
        self._copied = ""

    # -- marks

    def selected_rows(self) -> list[str]:
        """Return the ids of the marked rows from top to bottom, or the row under the cursor if none are marked.

        Marked rows that a filter hides come last.
        """
        table, marks = self.app.pane.main_table(), self.bridge.row_marks[self.app.list_name]
        marked = [row for row in table.ids if row in marks]
        marked += sorted(marks.marked.difference(marked))
        return marked or ([table.cursor_id] if table.cursor_id else [])

    def selected_newest(self) -> list[KeyRow]:
        """Return the current versions of the files that are marked in Home's list, or else of that under its cursor."""
        table, entries = self._newest_table(), self.bridge.keys.entries
        rows = self.bridge.row_marks[NEWEST].marked or [table.cursor_id]
        keys = {table.changes[row].key for row in rows if row in table.changes}
        return [entries[key] for key in sorted(keys) if key in entries]

    def show_newest_history(self, row: str) -> None:
        """Open the history of the file in a row of Home's list, with the cursor on that change."""
        if change := self._newest_table().changes.get(row):
            self.app.keys.show_history(change.key, change.version)

    def _newest_table(self) -> NewestFiles:
        return self.app.main_widget(NewestFiles, f"#{NEWEST}-table")

    def select_only(self, row: str) -> None:
        """Make `row` the selection of the main table, whatever was marked or filtered."""
        table = self.app.pane.main_table()
        while self.clear_marks():  # a range in progress goes first
            pass
        if row not in table.ids:
            self.filter_by("", table)
        self.app.draw()
        table.select(row)

    def unmark(self) -> None:
        """Clear the marks and redraw. Call this after an action on the marked rows."""
        self.clear_marks()
        self.app.draw()

    def clear_marks(self) -> bool:
        """Cancel a range selection in progress, or else clear all marks. Returns False if there was neither."""
        marks = self.bridge.row_marks.get(self.app.list_name)
        return marks is not None and marks.clear()

    def _markable(self) -> bool:
        """Return whether the focused table has a row to mark. Only the main table has marks; others show a warning."""
        table = self.app.pane.main_table()
        if isinstance(self.app.focused, VirtualTable) and self.app.focused is not table:
            self.show_message(
                f"Only {NOUNS[self.app.list_name]} can be marked here; tab switches lists.", Level.WARNING
            )
            return False
        return bool(table.cursor_id)

    def can_mark(self) -> bool:
        table, focused = self.app.pane.main_table(), self.app.main_screen.focused
        return table.cursor_id not in ("", PARENT) and (focused is table or not isinstance(focused, VirtualTable))

    can_range = can_mark_to = can_mark_all = can_invert = can_mark

    def do_mark(self) -> None:
        table = self.app.pane.main_table()
        if self._markable():
            self.bridge.row_marks[self.app.list_name].toggle(table.cursor_id)
            table.action_move(1)
            self.app.draw()

    def do_range(self) -> None:
        self._mark(Marks.mark_range)

    def do_mark_to(self) -> None:
        self._mark(Marks.mark_up_to)

    def do_mark_all(self) -> None:
        self._mark(lambda marks, rows, _: marks.mark(rows))

    def do_invert(self) -> None:
        self._mark(lambda marks, rows, _: marks.invert(rows))

    def _mark(self, operation: Callable[[Marks, list[str], str], object]) -> None:
        table = self.app.pane.main_table()
        if self._markable():
            operation(self.bridge.row_marks[self.app.list_name], list(table.ids), table.cursor_id)
            self.app.draw()

    # -- filters

    def can_filter(self) -> bool:
        table = self._target_table()
        return bool(table.ids or self._filter_of(table))

    def do_filter(self) -> None:
        table = self._target_table()
        self._filtered = table
        field = self.app.main_widget(FilterLine, "#filter")
        self.app.main_widget(Container, "#message-row").add_class("-filtering")
        self.app.draw_soon()  # the field may be lower than the message that it replaces
        field.placeholder = _KEY_EXAMPLE if table.table == "keys" else example(table.columns if table.noun else ())
        field.value = self._filter_of(table)
        self._everywhere = not self.bridge.folders.is_shown(self.bridge.listed)
        self._show_scope()
        self.app.main_screen.set_focus(field)  # immediately, because the next keys are meant for the field

    async def switch_scope(self, field: FilterLine) -> bool:
        """Switch the filter being typed between the open folder and all folders. Returns False for other lists."""
        if self._filtered is None or self._filtered.table != "keys":
            return False
        self._everywhere, self.bridge.folders.flat = not self._everywhere, False
        self._show_scope()
        self.apply_typed_filter(await field.settled_value())
        return True

    def filter_keys(self) -> KeyChoices:
        """Return the keys of the filter field while it has the focus. All others are text there."""
        if self._filtered is None or not isinstance(self.app.main_screen.focused, FilterLine):
            return ()
        scope = (
            [("tab", "This folder" if self._everywhere else "All folders")] if self._filtered.table == "keys" else []
        )
        return [("enter", "Keep the filter"), *scope, ("esc", "Clear it")]

    def _show_scope(self) -> None:
        is_files = self._filtered is not None and self._filtered.table == "keys"
        self.app.main_widget(Static, "#filter-scope").update(_SCOPES[self._everywhere] if is_files else "")

    def _target_table(self) -> VirtualTable:
        """Return the focused table if it can be filtered, otherwise the view's main table."""
        table = self.app.focused
        return table if isinstance(table, VirtualTable) and table.noun else self.app.pane.main_table()

    def _filter_of(self, table: VirtualTable) -> str:
        texts = {"keys": self.bridge.listed.filter.text, "logs": self.bridge.log.filter.text}
        texts[MACHINE] = self.app.local_pane.folder.index.filter.text
        return texts.get(table.table, table.filter.text)

    def apply_typed_filter(self, text: str) -> None:
        """Apply the filter text as the user types it. Does nothing if the field has been closed in the meantime."""
        if self._filtered is not None:
            self.filter_by(text, self._filtered, everywhere=self._everywhere)

    async def close_filter(self, field: FilterLine, *, keep: bool) -> None:
        """Apply or clear the filter, and give the focus back to the table before the next key is handled."""
        text = await field.settled_value()
        table, self._filtered = self._filtered or self.app.pane.main_table(), None
        self.filter_by(text if keep else "", table, everywhere=self._everywhere)
        self.app.main_screen.set_focus(table)

    def end_filter_line(self) -> None:
        """Hide the filter field and show the message line in its place again."""
        self.app.main_widget(Container, "#message-row").remove_class("-filtering")
        self.app.draw_soon()

    def filter_by(self, text: str, table: VirtualTable | None = None, *, everywhere: bool = False) -> None:
        """Apply the filter `text` to `table`, by default the main one. `everywhere` searches all folders of Files."""
        table = table or self.app.pane.main_table()
        if table.table == "keys":
            before = table.cursor_id
            self.app.inspector.filter_by(text, everywhere=everywhere)
            self.app.draw()
            if text and table.cursor_id != before:  # the filter has hidden the selected row
                table.action_edge(0)
        elif table.table == MACHINE:
            self.app.local_pane.filter_by(text)
        elif table.table == "logs":
            self.bridge.log.show(text, self.bridge.log.level)
        else:
            table.set_filter(parse_rows(text, table.columns))
        self.app.draw()

    def _filtered_tables(self) -> list[VirtualTable]:
        """Return the tables of the current view that have a filter, the focused one first."""
        tables = dict.fromkeys((self._target_table(), *self.app.pane.query(VirtualTable)))
        return [table for table in tables if self._filter_of(table)]

    # -- sorting

    def sort_by_heading(self, table: str, column: str) -> None:
        """Sort the keys or local files after a click on a column heading. The other tables sort themselves."""
        if table in ("keys", MACHINE) and column in self._key_columns:
            self._after_sort(column)
        self.app.draw()

    def can_sort(self) -> bool:
        return bool(self.app.pane.main_table().ids)

    can_reverse = can_sort

    def do_sort(self) -> None:
        if self.app.view_name == "keys":
            items = [
                MenuItem(column, _TITLES.get(column, column.capitalize()), text)
                for column, text in _COLUMNS.items()
                if column in self._key_columns
            ]
        else:
            columns = [column for column in self.app.pane.main_table().columns if column.title]
            items = [MenuItem(_DEFAULT_ORDER, "Default", "the table's own order")]
            items += [MenuItem(column.name, column.title) for column in columns]
        self.ask(
            MenuDialog("Sort by", items, self.glyphs, chosen=self._order.column or _DEFAULT_ORDER), self._after_sort
        )

    def _after_sort(self, name: str) -> None:
        columns = self.app.pane.main_table().columns
        if name == self._order.column:
            self.do_reverse()
        elif self.app.view_name == "keys":
            self.sort_keys(Order(name))
        else:
            numbers = any(column.name == name and column.align == "right" for column in columns)
            self._sort(Ordering() if name == _DEFAULT_ORDER else Ordering(name, numbers))

    def do_reverse(self) -> None:
        self._sort(self._order.reversed_order())

    def _sort(self, order: Ordering) -> None:
        if isinstance(order, Order):
            self.sort_keys(order)
        else:
            self.app.pane.main_table().ordering = order
            self.app.draw()

    @property
    def _key_columns(self) -> Sequence[str]:
        """The sortable columns of the active pane of the Files view, which lists keys or local files."""
        if self.app.list_name == MACHINE:
            return SORTS
        return FOLDER_SORTS if self.bridge.folders.is_shown(self.bridge.listed) else COLUMNS

    @property
    def _order(self) -> Ordering:
        """The sort order of the current view's main table. In the Files view it is an `Order`."""
        folders, index = self.bridge.folders, self.bridge.listed
        if self.app.view_name != "keys":
            return self.app.pane.main_table().ordering
        if self.app.list_name == MACHINE:
            return self.app.local_pane.folder.index.order
        return folders.order_of(index)

    def sort_keys(self, order: Order) -> None:
        """Sort the active list of the Files view: local files, the open folder or all keys. Each has its own order."""
        folders, index = self.bridge.folders, self.bridge.listed
        if self.app.list_name == MACHINE:
            self.app.local_pane.sort(order)
        elif folders.is_shown(index) and not index.sorts_folders:
            folders.order = order
        else:
            index.set_order(order, self.bridge.wall())
        self.app.draw()

    def _back_out(self) -> bool:
        """Go back one step: clear the marks, or else shrink an enlarged detail box, or else clear a filter.

        Returns False if there was nothing to clear or shrink.
        """
        if self.clear_marks():
            self.app.draw()
        elif self.app.views.detail_size > 0:
            self.app.views.set_detail_size(0)
        elif filtered := self._filtered_tables():
            self.filter_by("", filtered[0])
        else:
            return False
        return True

    def do_back(self) -> None:
        if self._back_out():
            return
        if self.app.list_name == MACHINE:
            self.app.main_screen.set_focus(self.app.keys.pane.table)
            return
        if self.app.view_name == "keys" and (self.app.folders.return_to_now() or self.app.folders.leave()):
            return
        if self.app.view_name == "logs" and (self.bridge.log.node or self.bridge.log.window_s):
            self.bridge.log.show_node("")
            self.bridge.log.show_since(0.0, self.bridge.wall())
            self.app.draw()
        elif self.app.pane.part != self.app.view_name:
            self.app.enter(self.app.view_name)
        elif self.app.view_name == "keys":  # stay, so that one esc too many does not leave the files
            self.show_message(f"This is the top folder; press {KEY_OF['view_cluster']} for the Home view.")
        elif self.app.view_name != "cluster":
            self.app.enter("cluster")

    # -- copying to the clipboard

    def can_copy(self) -> bool:
        if self.app.list_name == MACHINE:
            return bool(self.app.local_pane.selected_paths())
        return self.app.keys.has_selection() if self.app.view_name == "keys" else self._copyable() is not None

    def do_copy(self) -> None:
        if self.app.list_name == MACHINE:
            self.copy_text("\n".join(self.app.local_pane.selected_paths()))
            return
        if self.app.view_name == "keys" and self.bridge.marks:
            self.copy_text("\n".join(self.app.keys.selected()))
            return
        local_path = path_retrieved_to(self.app.pane.main_table().cursor_id, self.bridge.transfers)
        row = self._copyable()
        items = items_of(row, local_path, self.node_options())
        if not items:
            self.show_message("There is nothing to copy in this row.", Level.WARNING)
            return
        self.ask(MenuDialog("Copy what?", items, self.glyphs), partial(self._copy_item, row))

    def _copy_item(self, row: Copyable | None, text: str) -> None:
        if text == UNKNOWN_HASH and isinstance(row, KeyRow):
            self.run(self._copy_hash(row), "copy", "copy", exclusive=True)
        else:
            self.copy_text(text)

    async def _copy_hash(self, row: KeyRow) -> None:
        detail = await self.bridge.files.inspect(row.key, row.version)
        if isinstance(detail, str):
            self.show_message(f"The hash was not copied: {detail}", Level.WARNING)
        else:
            self.copy_text(detail.entry.hash)

    def node_options(self) -> tuple[str, ...]:
        """Return the options that make a `dfs-core` command use the cluster on screen."""
        if (options := self.bridge.source.node_options) is not None:
            return options
        nodes = [node for node in self.bridge.view.local.values() if node.control]
        # Even a stopped one: without an option, the command would act on this machine's real cluster.
        return ("--control", max(nodes, key=lambda node: bool(node.pid)).control) if nodes else ()

    def _copyable_change(self, row: str) -> Copyable | None:
        """Return the change in a row of Home's list. Only a current version has a hash that can be asked for."""
        change = self._newest_table().changes.get(row)
        current = self.bridge.keys.entries.get(change.key) if change else None
        return current if current and str(current.version) == row else change

    def _copyable(self) -> Copyable | None:
        """Return the object that the row under the cursor represents, or None if there is none."""
        bridge, row = self.bridge, self.app.pane.main_table().cursor_id
        match self.app.pane.part:
            case "cluster" if self.app.list_name == NEWEST:
                return self._copyable_change(row)
            case "keys":
                detail = bridge.key_detail  # preferred, because it includes the hash
                if isinstance(detail, KeyDetail) and detail.entry.key == row:
                    return detail.entry
                return next(iter(self.app.keys.selected_entries()), None)
            case "logs" | "timeline" | "activity":
                return bridge.activity.entries.get(self.app.logs.pane.action) or bridge.log.lines.get(line_of(row))
            case "gateways":
                return self.app.main_widget(GatewaysPane, "#gateways").selected()
            case "peers":
                return next(iter(links_by_id(bridge.view, [row])), None)
        if transfer := bridge.transfers.get(self.app.pane.selected_transfer()):
            return transfer
        return next((node for node in node_rows(bridge.view) if node.id == self.app.pane.selected_node()), None)

    def copy_text(self, text: str) -> None:
        if text:
            self.app.copy_to_clipboard(text)
            self._copied = text
            shown = fmt.clip(fmt.printable(text.replace("\n", " ")), 60, self.glyphs.ellipsis)
            self.show_message(f"Copied {shown} (if you cannot paste it, type :text)")

    def can_text(self) -> bool:
        return bool(self._copied)

    def do_text(self) -> None:
        if self._copied:
            self.show_text(self._copied)
        else:
            self.show_message("Nothing has been copied from a list yet.", Level.WARNING)

    def show_text(self, text: str) -> None:
        """Show `text`, which is no secret, so that the user can select it."""
        self.run(show_plain_text(self.app, text, has_secrets=False), "text", "text", exclusive=True)
