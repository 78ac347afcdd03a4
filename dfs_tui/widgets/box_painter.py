"""Paint the lines inside a box without computing its frame again for each of them.

For every line, Textual looks up the border and the padding in the style sheet and blends their colours. That takes
longer than drawing the line's content.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from rich.segment import Segment
from textual._styles_cache import StylesCache
from textual.color import Color
from textual.css.styles import StylesBase
from textual.geometry import Region, Size, Spacing
from textual.strip import Strip
from textual.widget import Widget

_PROBE = Segment("\0")


class BoxPainter(StylesCache):
    """A widget's cache of painted lines. It reuses the two sides of the first line for all lines of one repaint."""

    def __init__(self) -> None:
        super().__init__()
        self._inside: range | None = None  # the lines that `_sides` applies to; None until a line is painted
        self._sides: tuple[list[Segment], list[Segment]] = [], []

    def render_widget(self, widget: Widget, crop: Region) -> list[Strip]:
        self._inside = None
        return super().render_widget(widget, crop)

    def render_line(
        self,
        styles: StylesBase,
        y: int,
        size: Size,
        content_size: Size,
        padding: Spacing,
        base_background: Color,
        background: Color,
        render_content_line: Callable[[int], Strip],
        *rest: Any,
        **options: Any,
    ) -> Strip:
        paint, box = super().render_line, (size, content_size, padding, base_background, background)
        if self._inside is None:
            top, probe = styles.gutter.top, Strip([_PROBE], content_size.width)
            framed = list(paint(styles, top, *box, lambda _: probe, *rest, **options))
            self._inside = range(0)
            if styles.text_opacity == 1 and _PROBE in framed:  # otherwise the styles also change the content
                at = framed.index(_PROBE)
                self._inside, self._sides = range(top, top + content_size.height), (framed[:at], framed[at + 1 :])
        if y not in self._inside:
            return paint(styles, y, *box, render_content_line, *rest, **options)
        content = render_content_line(y - self._inside.start)
        if content.cell_length != content_size.width:
            return paint(styles, y, *box, lambda _: content, *rest, **options)
        return Strip([*self._sides[0], *content, *self._sides[1]], size.width)
