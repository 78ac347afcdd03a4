"""The base class of dialogs that contain a table."""

from __future__ import annotations

from typing import ClassVar

from textual.app import ComposeResult
from textual.widget import Widget

from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.dialog import Dialog, Result
from dfs_tui.widgets.input_events import RowChosen
from dfs_tui.widgets.table import VirtualTable


class ListDialog(Dialog[Result]):
    """A dialog with a table and optional widgets above and below it. Subclasses set `kind` to their CSS class."""

    kind: ClassVar[str]

    def __init__(
        self,
        title: str,
        table: VirtualTable,
        glyphs: Glyphs,
        *,
        above: Widget | None = None,
        below: Widget | None = None,
        keys: str = "esc closes",
    ) -> None:
        """Create the dialog. `keys` is the hint about key bindings that is shown in its bottom border."""
        super().__init__(glyphs)
        self.heading, self.table, self.keys = title, table, keys
        self._parts = [part for part in (above, table, below) if part is not None]

    def compose(self) -> ComposeResult:
        if len(self._parts) == 1:  # it gets the focus, and would be styled a second time for that
            self.table.set_reactive(Widget.has_focus, True)
        self.box = self.frame(self.heading, *self._parts)
        self.box.border_subtitle = self.keys
        self.box.add_class(self.kind)
        yield self.box

    def on_mount(self) -> None:
        if self.table.is_attached and self.table.display and self.table.can_focus:
            self.set_focus(self.table, scroll_visible=False)  # at once, so that it is painted only once

    def on_row_chosen(self, message: RowChosen) -> None:
        message.stop()
        self.choose(message.row)

    def choose(self, row: str) -> None:
        """Handle enter or a double click on `row`. By default, close the dialog without a result."""
        self.dismiss(None)
