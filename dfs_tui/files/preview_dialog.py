"""Looks into a stored file: text with colours, a picture, or the names in an archive."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import ClassVar

from rich.cells import cell_len
from textual.binding import Binding, BindingType

from dfs_tui.files.preview import TEXT_BYTES, FilePreview
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell, wrap_cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable

Read = Callable[[int, int, int], Awaitable[FilePreview | str]]
Beside = Callable[[int], tuple[str, Read] | None]
_TEXT_BYTES_MAX = 16 << 20


class LookTable(VirtualTable):
    """The arrows change the file."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("right,n", "screen.beside(1)", show=False),
        Binding("left,p", "screen.beside(-1)", show=False),
    ]


class LookDialog(ListDialog[None]):
    """As large as the screen allows. `read(width, height, text_bytes)` says what the file looks like, or why not, with
    the end of a text if `text_bytes` is negative.

    `beside(1)` and `beside(-1)` go to the next and the previous file, and return its key and its `read`.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("q,enter,i", "leave", show=False),
        Binding("m", "more", show=False),
        Binding("e", "end", show=False),
    ]
    kind = "-text"

    def __init__(self, key: str, read: Read, glyphs: Glyphs, beside: Beside = lambda _: None) -> None:
        super().__init__(key, LookTable("look", (Column("text", "", 20, flex=1),)), glyphs)
        self._read, self._beside, self._text_bytes = read, beside, TEXT_BYTES
        self._lines: list[Cell] = []
        self._more = self._cut = False  # can more of it be shown, or its other end?
        self._anew = True  # another part of the text or another file comes
        self._made_for = (0, 0)  # columns and lines

    def on_mount(self) -> None:
        self.table.set_rows([], self._cells, empty=[cell("Reading …", "dim")])
        self.call_after_refresh(self._begin)

    def on_resize(self) -> None:
        self.call_after_refresh(self._follow_size)

    def _follow_size(self) -> None:
        """Lines and pictures fit only the space that they were made for."""
        if self._lines and self._space() != self._made_for:
            self._begin()

    def _space(self) -> tuple[int, int]:
        table = self.table
        return table.name_width("text"), max(table.size.height - 2, 1)

    def _begin(self) -> None:
        self.run_worker(self._show, exclusive=True)  # type: ignore[arg-type] # it may be replaced before it starts

    async def _show(self) -> None:
        table = self.table
        width, height = self._made_for = self._space()
        found = await self._read(width, height, self._text_bytes)
        if isinstance(found, str):
            found = FilePreview("it cannot be read", [cell(found, "bad")])
        self._more = found.more and abs(self._text_bytes) < _TEXT_BYTES_MAX
        if found.picture:  # in the middle, and without a cursor
            wide = max(sum(cell_len(text) for text, _ in line) for line in found.lines)
            self._lines = [((" " * ((width - wide) // 2), ""), *line) for line in found.lines]
            table.set_rows([], self._cells, empty=self._lines)
        else:
            self._lines = [part for line in found.lines for part in wrap_cell(line, width)]
            table.set_rows([str(number) for number in range(len(self._lines))], self._cells, empty=[cell(found.what)])
            if self._text_bytes < 0 or self._anew:
                table.action_edge(int(self._text_bytes < 0))
        self._anew, self._cut = False, found.cut or self._text_bytes < 0  # the start can always be shown again
        more = ["m shows more"] * self._more + [f"e shows the {'start' if self._text_bytes < 0 else 'end'}"] * self._cut
        said = [found.what, *more, "arrows change the file", "esc closes"]
        self.box.border_subtitle = f" {self.glyphs.dot} ".join(said)

    def _cells(self, row: str) -> Row:
        return {"text": self._lines[int(row)]}

    def action_more(self) -> None:
        """Read four times as much of a text."""
        if self._more:
            self._text_bytes *= 4
            self._begin()

    def action_end(self) -> None:
        """Show the end of a long text, or its start again."""
        if self._cut:
            self._text_bytes, self._anew = -TEXT_BYTES if self._text_bytes > 0 else TEXT_BYTES, True
            self._begin()

    def action_beside(self, step: int) -> None:
        """Look into the next file, or the previous one."""
        if (found := self._beside(step)) is not None:
            key, self._read = found
            self._text_bytes, self._anew = TEXT_BYTES, True
            self.entitle(self.box, key)
            self._begin()
