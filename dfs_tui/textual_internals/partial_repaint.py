"""Repaint only what has changed, which is most of the cost of a cursor key.

To update one line, Textual renders all lines of the widgets around it, and of the containers that they cover. A new
title in a border makes it render the whole box again, and it computes the sides of a box for each line.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterable
from functools import lru_cache
from typing import Any

from textual._compositor import ChopsUpdate, Compositor, LayoutUpdate, ReflowResult
from textual._styles_cache import StylesCache
from textual.color import Color
from textual.content import Content
from textual.css.styles import StylesBase
from textual.geometry import Region, Size
from textual.strip import Strip
from textual.style import Style
from textual.widget import Widget

# The styles that change the content of a line, too.
_EFFECTS = ("tint", "hatch", "outline_top", "outline_right", "outline_bottom", "outline_left")
_EMPTY = Strip([])


class PartialCompositor(Compositor):
    """A compositor that renders only the foremost widget of each changed part of the screen.

    Textual cuts each line at the edges of all widgets, and calls the pieces "chops". They are kept until their line
    changes, so that a dialog can show the screen behind it without rendering that again.
    """

    def __init__(self) -> None:
        super().__init__()
        self._kept: dict[int, dict[int, Strip]] = {}  # by line and first column

    def update_widgets(self, widgets: set[Widget]) -> None:
        if self.root in widgets:  # Textual has then forgotten the others, even if only a part of the screen is due
            widgets = {*widgets, *self.visible_widgets}
        super().update_widgets(widgets)
        self._drop_changed()

    def reflow(self, parent: Widget, size: Size) -> ReflowResult:
        before = self.cuts
        result = super().reflow(parent, size)
        self._drop_changed()
        if self.cuts != before:
            self._kept.clear()
        return result

    def reflow_visible(self, parent: Widget, size: Size) -> set[Widget]:
        self._kept.clear()
        return super().reflow_visible(parent, size)

    def _drop_changed(self) -> None:
        for y, start, end in self._regions_to_spans(filter(None, self._dirty_regions)):
            if line := self._kept.get(y):
                self._kept[y] = {x: chop for x, chop in line.items() if x >= end or x + chop.cell_length <= start}

    def render_partial_update(self) -> ChopsUpdate | None:
        on_screen = [region.intersection(self.size.region) for region in self._dirty_regions]
        self._dirty_regions.clear()
        cuts = self.cuts
        spans = []  # of whole chops, whose text for the terminal is cached
        missing: dict[int, set[int]] = {}  # the lines of the chops that no widget has filled yet, by first column
        for y, start, end in self._regions_to_spans(filter(None, on_screen)):
            edges = cuts[y][bisect_right(cuts[y], start) - 1 : bisect_left(cuts[y], end) + 1]
            spans.append((y, edges[0], edges[-1]))
            for x in edges[:-1]:
                missing.setdefault(x, set()).add(y)
        if not spans:
            return None
        return ChopsUpdate(self._render_missing(missing), spans, [line[1:] for line in cuts])

    def render_full_update(self, simplify: bool = False) -> LayoutUpdate:
        if simplify:
            return super().render_full_update(simplify)
        self._dirty_regions.clear()
        self._kept.clear()
        return LayoutUpdate(self.whole_lines(range(self.size.height)), self.size.region)

    def whole_lines(self, lines: range) -> list[Iterable[Strip]]:
        """Return the chops of each of these lines. Only those that have changed are rendered."""
        cuts = self.cuts
        missing: dict[int, set[int]] = {}
        for y in lines:
            for x in set(cuts[y][:-1]).difference(self._kept.setdefault(y, {})):
                missing.setdefault(x, set()).add(y)
        if missing:
            self._render_missing(missing)
        return [[self._kept[y][x] for x in cuts[y] if x in self._kept[y]] for y in lines]

    def _render_missing(self, missing: dict[int, set[int]]) -> list[dict[int, Strip | None]]:
        """Return the chops of the screen, of which only the `missing` ones are rendered."""
        cuts = self.cuts
        chops: list[dict[int, Strip | None]] = [dict.fromkeys(line[:-1]) for line in cuts]
        for widget, (region, clip) in self.visible_widgets.items():  # from front to back
            left, top, right, bottom = region.intersection(clip).corners
            lines = {y for x in missing if left <= x < right for y in missing[x] if top <= y < bottom}
            if not lines:
                continue
            first = min(lines)
            crop = Region(left - region.x, first - region.y, right - left, max(lines) - first + 1)
            strips = widget.render_lines(crop)
            for y in lines:
                edges = [x for x in cuts[y] if left <= x <= right]
                # Chops that other widgets cover stay in one piece.
                wanted = [y in missing.get(x, ()) for x in edges]
                edges = [x for at, x in enumerate(edges) if x in (left, right) or wanted[at] or wanted[at - 1]]
                strip = strips[y - first]
                # Dividing a strip into one piece would leave a reference cycle for the garbage collector.
                pieces = strip.divide([x - left for x in edges[1:]]) if len(edges) > 2 else [strip]
                for x, piece in zip(edges, pieces, strict=False):
                    if y in missing.get(x, ()):
                        missing[x].remove(y)
                        chops[y][x] = self._kept.setdefault(y, {})[x] = piece
        return chops


class HeldRepaints:
    """A screen mixin that ignores requests for a repaint or a layout while `holds_repaints` is set.

    Textual repaints the whole of both screens just after it has opened a dialog, although nothing has changed.
    """

    holds_repaints = False

    def refresh(self, *regions: Region, **options: bool) -> Any:
        if self.holds_repaints:
            return self
        return super().refresh(*regions, **options)  # type: ignore[misc]


class _SharedSides(StylesCache):
    """A cache of a box's lines that renders the border and padding beside the content once per repaint."""

    def render_widget(self, widget: Widget, crop: Region) -> list[Strip]:
        styles = widget.styles
        self._content = widget.content_region.translate(-widget.region.offset)
        self._render_content = widget.render_line
        self._sides: tuple[Strip, Strip] | None = None
        self._last: tuple[Strip | None, Strip] = None, _EMPTY  # the last content, and its whole line
        self._is_plain = styles.text_opacity == widget.opacity == 1 and not any(map(styles.has_rule, _EFFECTS))
        return super().render_widget(widget, crop)

    def render_line(self, styles: StylesBase, y: int, *arguments: Any, **options: Any) -> Strip:
        content = self._content
        is_shared = self._is_plain and y in content.line_range
        if is_shared and self._sides is not None:
            left, right = self._sides
            line = self._render_content(y - content.y)
            if line is self._last[0]:  # as in an empty box; a strip caches its filtered and divided forms
                return self._last[1]
            if line.cell_length == content.width:
                self._last = line, Strip([*left, *line, *right], left.cell_length + content.width + right.cell_length)
                return self._last[1]
        whole = super().render_line(styles, y, *arguments, **options)
        if is_shared:
            self._sides = whole.crop(0, content.x), whole.crop(content.right)
        return whole


@lru_cache(maxsize=256)
def _inner_and_outer(base_background: Color, background: Color) -> tuple[Style, Style]:
    return Style(background=base_background + background), Style(background=base_background)


# Textual caches this by instance, which keeps the rendered lines of a thousand closed widgets in memory.
StylesCache.get_inner_outer = staticmethod(_inner_and_outer)  # type: ignore[assignment]


def share_sides(box: Widget) -> None:
    """Make the lines of `box` cheaper to render. Call this when it is created."""
    box._styles_cache = _SharedSides()


def set_border_label(box: Widget, text: str, *, is_top: bool) -> None:
    """Show the first line of `text` in the top or bottom border of `box`, and repaint only that border."""
    label = Content(text).expand_tabs(4).split()[0] if text else None
    if is_top:
        box._border_title = label
    else:
        box._border_subtitle = label
    width, height = box.outer_size
    if box.region.size != (width, height) or not height:  # hidden or not laid out: its last line is not known
        box.refresh()
        return
    border = Region(0, 0 if is_top else height - 1, width, 1)
    box.refresh(border.translate(-box.content_offset))
