"""A grid of styled characters, for diagrams whose parts are placed freely and may cover each other."""

from __future__ import annotations

from rich.cells import cell_len

from dfs_tui.widgets.cells import Cell, Span, SpanStyle


class Canvas:
    """A blank area of `width` by `height` terminal cells. Characters that are written outside it are dropped."""

    def __init__(self, width: int, height: int) -> None:
        self.width, self.height = width, height
        self._chars = [[" "] * width for _ in range(height)]
        self._tones: list[list[SpanStyle]] = [[""] * width for _ in range(height)]

    def at(self, x: int, y: int) -> str:
        """Return the character at a position, or "" outside the canvas."""
        return self._chars[y][x] if 0 <= x < self.width and 0 <= y < self.height else ""

    def put(self, x: int, y: int, char: str, tone: SpanStyle) -> None:
        """Set one cell."""
        if 0 <= x < self.width and 0 <= y < self.height:
            self._chars[y][x], self._tones[y][x] = char, tone

    def write(self, x: int, y: int, spans: Cell) -> None:
        """Write `spans` from a position to the right. A wide character takes two cells, a combining mark none."""
        last = x
        for text, tone in spans:
            for char in text:
                size = 1 if char.isascii() else cell_len(char)
                if not size:
                    self.put(last, y, self.at(last, y) + char, tone)
                    continue
                self.put(x, y, char, tone)
                if size == 2:
                    self.put(x + 1, y, "", tone)
                last, x = x, x + size

    def is_blank(self, x: int, y: int, length: int) -> bool:
        """Return whether `length` cells from a position to the right are inside the canvas and unused."""
        return all(self.at(column, y) == " " for column in range(x, x + length))

    def lines(self) -> list[Cell]:
        """Return the contents, one `Cell` per line."""
        return [_spans(chars, tones) for chars, tones in zip(self._chars, self._tones, strict=True)]


def _spans(chars: list[str], tones: list[SpanStyle]) -> Cell:
    """Join cells into spans. A blank joins the span before it, because each span makes painting slower."""
    spans: list[Span] = []
    start, current = 0, tones[0]
    for at, tone in enumerate(tones):
        if tone != current and chars[at] != " ":
            spans.append(("".join(chars[start:at]), current))
            start, current = at, tone
    return (*spans, ("".join(chars[start:]), current))
