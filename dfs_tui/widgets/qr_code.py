"""A widget that shows a QR code."""

from __future__ import annotations

from collections.abc import Sequence

from rich.segment import Segment
from rich.style import Style
from textual.strip import Strip
from textual.widget import Widget

Code = Sequence[Sequence[bool]]
_QR_STYLE = Style(color="#000000", bgcolor="#ffffff")  # scanners need dark modules on a light background
_QUIET_ZONES = (4, 2)  # the standard's margin around a QR code, and one that scanners still accept
_BYTES_MAX = 2953
_HALVES = {(False, False): " ", (True, False): "▀", (False, True): "▄", (True, True): "█"}


class QrCode(Widget):
    """A widget that draws a QR code with half-block characters, so that each line of text holds two rows of the
    code.
    """

    def __init__(self) -> None:
        super().__init__(id="qr-code")
        self._code: Code = ()

    def set_code(self, code: Code) -> None:
        """Show the QR code `code`, or hide the widget if `code` is empty."""
        self._code = code
        self.display = bool(code)
        self.styles.width, self.styles.height = size_of(code)
        self.refresh(layout=True)

    def render_line(self, y: int) -> Strip:
        rows = self._code[2 * y : 2 * y + 2]
        if not rows:
            return Strip.blank(self.size.width, self.rich_style)
        below = rows[1] if len(rows) > 1 else [False] * len(rows[0])
        return Strip([Segment("".join(_HALVES[pair] for pair in zip(rows[0], below, strict=True)), _QR_STYLE)])


def code_within(text: str, columns: int, lines: int) -> Code:
    """Return the QR code of `text` if it fits into this much of the screen, or else ()."""
    import segno  # imported late: most sessions show no code

    if len(text) > _BYTES_MAX:
        return ()
    symbol = segno.make_qr(text, error="l")
    for border in _QUIET_ZONES:
        if symbol.symbol_size(border=border)[0] <= min(2 * lines, columns):
            return [[bool(module) for module in row] for row in symbol.matrix_iter(border=border)]
    return ()


def size_of(code: Code) -> tuple[int, int]:
    """Return the size of a QR code on screen, as (columns, lines)."""
    return (len(code[0]) if code else 0), -(-len(code) // 2)
