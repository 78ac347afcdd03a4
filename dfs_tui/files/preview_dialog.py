"""The dialog that previews a file: highlighted text, an image, or the listing of an archive."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import ClassVar

from rich.cells import cell_len
from textual.binding import Binding, BindingType

from dfs_tui.files.preview import TEXT_BYTES, FilePreview
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, cell, wrap_cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable

ReadPreview = Callable[[int, int, int], Awaitable[FilePreview | str]]
Adjacent = Callable[[int], tuple[str, ReadPreview] | None]
_TEXT_BYTES_MAX = 16 << 20


class PreviewTable(VirtualTable):
    """The table that holds the lines of a preview. The left and right arrows switch to the previous and next file."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("right,n", "screen.beside(1)", show=False),
        Binding("left,p", "screen.beside(-1)", show=False),
    ]


class PreviewDialog(ListDialog[None]):
    """A full-screen dialog that shows the preview of a file.

    `read(width, height, text_bytes)` returns the preview or an error message. A negative `text_bytes` selects the end
    of a text.

    `adjacent(1)` and `adjacent(-1)` move to the next and the previous file. They return its key and its `read`
    function, or None if there is no such file.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("q,enter,i", "leave", show=False),
        Binding("m", "more", show=False),
        Binding("e", "end", show=False),
    ]
    kind = "-preview"

    def __init__(self, key: str, read: ReadPreview, glyphs: Glyphs, adjacent: Adjacent = lambda _: None) -> None:
        super().__init__(key, PreviewTable("look", (Column("text", "", 20, flex=1),)), glyphs)
        self._read, self._adjacent, self._text_bytes = read, adjacent, TEXT_BYTES
        self._lines: list[Cell] = []
        self._more = self._cut = False  # whether more of the file, or its other end, can be shown
        self._reset_cursor = True  # the next preview is of another file or of the other end, so move the cursor
        self._rendered_size = (0, 0)  # the columns and lines that the current preview was rendered for

    def on_mount(self) -> None:
        self._clear()
        self.call_after_refresh(self._reload)

    def _clear(self) -> None:
        self.table.set_rows([], self._cells, empty=[cell("Reading …", "dim")])
        self._more = self._cut = False

    def on_resize(self) -> None:
        self.call_after_refresh(self._follow_size)

    def _follow_size(self) -> None:
        """Render the preview again if the dialog's size has changed, since lines and images are laid out for one
        size.
        """
        if self._lines and self._space() != self._rendered_size:
            self._reload()

    def _space(self) -> tuple[int, int]:
        table = self.table
        return table.column_width("text"), max(table.size.height - 2, 1)

    def _reload(self) -> None:
        # Pass the function, not a coroutine, because the worker may be cancelled before it starts.
        self.run_worker(self._show, exclusive=True, exit_on_error=False)  # type: ignore[arg-type]

    async def _show(self) -> None:
        table = self.table
        width, height = self._rendered_size = self._space()
        found = await self._read(width, height, self._text_bytes)
        if isinstance(found, str):
            found = FilePreview("cannot read the file", [cell(found, "bad")])
        self._more = found.more and abs(self._text_bytes) < _TEXT_BYTES_MAX
        if found.is_image:  # images are centred and have no cursor
            wide = max(sum(cell_len(text) for text, _ in line) for line in found.lines)
            self._lines = [((" " * ((width - wide) // 2), ""), *line) for line in found.lines]
            table.set_rows([], self._cells, empty=self._lines)
        else:
            self._lines = [part for line in found.lines for part in wrap_cell(line, width)]
            table.set_rows([str(number) for number in range(len(self._lines))], self._cells, empty=[cell(found.what)])
            if self._text_bytes < 0 or self._reset_cursor:
                table.action_edge(int(self._text_bytes < 0))
        # While the end is shown, the user can always go back to the start.
        self._reset_cursor, self._cut = False, found.cut or self._text_bytes < 0
        more = ["m shows more"] * self._more + [f"e shows the {'start' if self._text_bytes < 0 else 'end'}"] * self._cut
        keys = ", ".join([*more, "arrows switch files", "esc closes"])
        self.box.border_subtitle = f"{found.what} {self.glyphs.dot} {keys}"

    def _cells(self, row: str) -> Row:
        return {"text": self._lines[int(row)]}

    def action_more(self) -> None:
        """Show four times as much of a long text."""
        if self._more:
            self._text_bytes *= 4
            self._reload()

    def action_end(self) -> None:
        """Toggle between the start and the end of a long text."""
        if self._cut:
            self._text_bytes, self._reset_cursor = -TEXT_BYTES if self._text_bytes > 0 else TEXT_BYTES, True
            self._reload()

    def action_beside(self, step: int) -> None:
        """Preview the next file (`step` 1) or the previous file (-1)."""
        if (found := self._adjacent(step)) is not None:
            key, self._read = found
            self._text_bytes, self._reset_cursor = TEXT_BYTES, True
            self.set_frame_title(self.box, key)
            self.box.border_subtitle = None
            self._clear()
            self._reload()
