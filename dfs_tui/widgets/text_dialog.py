"""A dialog for reading text, such as a diff of two versions, a node's log, or a full log line."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar, Literal

from textual.binding import Binding, BindingType

from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable

_COLUMNS = (Column("text", "", 20, flex=1),)
_DIALOG_WIDTH_MAX = 140  # as in the style sheet
_DIALOG_MARGIN = 14


def text_width(screen_width: int) -> int:
    """Return the width to which the lines of a `TextDialog` must be wrapped."""
    return max(min(screen_width, _DIALOG_WIDTH_MAX) - _DIALOG_MARGIN, 20)


class TextDialog(ListDialog[str]):
    """A scrollable read-only text dialog, as large as the screen allows.

    If `reload_hint` is set, it is shown in the border, and pressing `r` closes the dialog with the result "again".
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("q,enter", "leave", show=False),
        Binding("r", "again", show=False),
    ]
    kind = "-text"

    def __init__(
        self,
        title: str,
        lines: Sequence[Cell],
        glyphs: Glyphs,
        *,
        start: Literal["top", "end"] = "top",
        reload_hint: str = "",
    ) -> None:
        keys = f"{reload_hint}, esc closes" if reload_hint else "esc closes"
        super().__init__(title, VirtualTable("text", _COLUMNS), glyphs, keys=keys)
        self._lines = tuple(lines) or (cell("It is empty.", "dim"),)
        self._start = start
        self._reload_hint = reload_hint

    def on_mount(self) -> None:
        self.table.set_rows([str(number) for number in range(len(self._lines))], self._cells)
        if self._start == "end":
            self.call_after_refresh(self.table.action_edge, 1)

    def _cells(self, row: str) -> Row:
        return {"text": self._lines[int(row)]}

    def action_again(self) -> None:
        """Close the dialog with the result "again", so that the caller reloads the text.

        Does nothing if the dialog was created without a `reload_hint`.
        """
        if self._reload_hint:
            self.dismiss("again")
