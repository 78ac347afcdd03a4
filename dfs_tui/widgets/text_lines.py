"""Lines of text: the headline, the tabs, the key hints, and the titles of boxes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, cast

from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.content import Content
from textual.css.styles import RenderStyles
from textual.dom import DOMNode
from textual.geometry import Region, Size
from textual.strip import Strip
from textual.widget import Widget

from dfs_tui.keymap import Action, fit_hints, key_name
from dfs_tui.widgets.cells import UNICODE, Cell, Glyphs, Look, Span, Tone, clip_cell
from dfs_tui.widgets.messages import ActionRequested


class LazyStyles:
    """Computes the style of a tone when it is first drawn. Must come before the widget in the list of base classes.

    Textual computes all component styles of a widget whenever one of its styles may have changed, and their colours
    each time it paints.
    """

    _component_styles: dict[str, RenderStyles]

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.tones: dict[str, Style] = {}  # "": the widget's own

    def notify_style_update(self) -> None:
        self.tones = {}
        super().notify_style_update()  # type: ignore[misc]  # the widget's

    def _get_component_classes(self) -> frozenset[str]:
        """The styles in use. Textual computes them again after a change, and repaints the widget if one differs."""
        return frozenset(self._component_styles)

    def get_component_styles(self, *names: str) -> RenderStyles:
        widget = cast("Widget", self)
        for name in names:
            if name not in self._component_styles:
                node = DOMNode(classes=name)
                node._attach(widget)
                widget.app.stylesheet.apply(node, animate=False)
                self._component_styles[name] = node.styles
        return Widget.get_component_styles(widget, *names)


def ground(widget: Widget) -> Style:
    """The widget's own style."""
    known = cast("LazyStyles", widget).tones
    if "" not in known:
        known[""] = widget.rich_style
    return known[""]


def tone_style(widget: Widget, tone: Look) -> Style:
    """The style of a tone in the widget's style sheet; none for the plain tone.

    Only the text style: a colour with opacity is blended with the widget's background here, while the row sets the
    background.
    """
    if not tone:
        return Style.null()
    if isinstance(tone, Style):
        return tone
    known = cast("LazyStyles", widget).tones
    if tone not in known:
        style = widget.get_component_rich_style(f"tone--{tone}")
        letters = {name: getattr(style, name) or None for name in ("bold", "dim", "reverse")}
        known[tone] = Style(color=style.color, **letters)
    return known[tone]


def line(widget: Widget, spans: Cell, width: int, base: Style, ellipsis: str) -> Strip:
    """One screen line: `spans` on `base`, clipped or padded to `width` cells.

    Texts become plain segments, never markup, because names may contain anything.
    """
    clipped, used = clip_cell(spans, width, ellipsis)
    segments = [Segment(text, base + tone_style(widget, tone)) for text, tone in clipped if text]
    if used < width:
        segments.append(Segment(blanks(width - used), base))
    return Strip(segments, width).simplify()


@lru_cache(maxsize=512)
def blanks(width: int) -> str:
    """`width` spaces."""
    return " " * width


class BoxTitles:
    """Sets the titles of a box, which are never parsed as markup and painted only after a change.

    Not a widget, because Textual finds the styles of a widget through its first base class that is one.
    """

    _titles = ("", "")
    _counted = ""
    _note = ""
    _drawn = ("", "")

    @property
    def glyphs(self) -> Glyphs:
        """Those of the app, which knows the terminal."""
        return getattr(cast("Widget", self).app, "glyphs", UNICODE)

    def set_title(self, title: str, subtitle: str = "") -> None:
        """Set the texts at the top and the bottom."""
        self._titles = (title, subtitle)
        self._entitle()

    def set_count(self, counted: str) -> None:
        """Set how many rows are shown, and why not all; empty: all are."""
        self._counted = counted
        self._entitle()

    def set_note(self, note: str) -> None:
        """Set what is wrong with the data (old or incomplete); empty: nothing."""
        self._note = note
        self._entitle()

    def _entitle(self) -> None:
        title, subtitle = self._titles
        title = f" {self.glyphs.dot} ".join(said for said in (title, self._note) if said)
        below = f" {self.glyphs.dot} ".join(said for said in (self._counted, subtitle) if said)
        if (title, below) != self._drawn:
            self._drawn = (title, below)
            box = cast("Widget", self)
            box.border_title = Content(title) if title else None
            box.border_subtitle = Content(below) if below else None


class Lines(LazyStyles, Widget, BoxTitles):  # type: ignore[misc]  # a class method of Textual
    """Shows what `set_lines` was given."""

    def __init__(self, id: str, classes: str = "") -> None:  # noqa: A002 - Textual's own word
        super().__init__(id=id, classes=classes)
        self.shown: tuple[Cell, ...] = ()  # the lines that were set last

    def set_lines(self, lines: Sequence[Cell]) -> None:
        """Show these lines. Unchanged ones are not painted again."""
        before, self.shown = self.shown, tuple(lines)
        if len(before) != len(self.shown) and self.styles.height is not None and self.styles.height.is_auto:
            self.refresh(layout=True)
            return
        for y in range(max(len(before), len(self.shown))):
            old = before[y] if y < len(before) else None
            new = self.shown[y] if y < len(self.shown) else None
            if old != new:
                self.refresh(Region(0, y, self.size.width, 1))

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:
        return max(len(self.shown), 1)

    def render_line(self, y: int) -> Strip:
        spans = self.shown[y] if y < len(self.shown) else ()
        return line(self, spans, self.size.width, ground(self), self.glyphs.ellipsis)


class Clickable(Lines):
    """Lines with places that ask for an action when they are clicked."""

    def __init__(self, id: str) -> None:  # noqa: A002 - Textual's own word
        super().__init__(id=id)
        self._starts: list[tuple[int, int, str]] = []  # begin, end and action of each place

    def draw(self) -> None:
        """Set the lines for the current width."""
        raise NotImplementedError

    def on_resize(self) -> None:
        self.draw()

    def on_click(self, event: events.Click) -> None:
        for start, end, name in self._starts:
            if start <= event.x < end:
                self.post_message(ActionRequested(name))


class Hints(Clickable):
    """The key hints. `set_actions` takes them with the most useful first and the help last. What does not fit is left
    out.
    """

    def __init__(self) -> None:
        super().__init__(id="hints")
        self._actions: tuple[Action, ...] = ()
        self._tag = ""

    def set_actions(self, actions: Sequence[Action], *, tag: str = "") -> None:
        """`tag`: a word before the hints, which is always shown."""
        if (tuple(actions), tag) != (self._actions, self._tag):
            self._actions, self._tag = tuple(actions), tag
            self.draw()

    def draw(self) -> None:
        if not self._actions or self.size.width < 4:
            return
        before = len(self._tag) + 2 if self._tag else 0
        shown, cut = fit_hints(list(self._actions), self.size.width - 2 - before, self.glyphs.ellipsis)
        spans: list[Span] = [(" ", "")]
        spans += [(self._tag, "warn"), ("  ", "")] if self._tag else []
        self._starts = []
        at = 1 + before
        for index, action in enumerate(shown):
            if cut and index == len(shown) - 1:
                spans.append((f"{self.glyphs.ellipsis}  ", "dim"))
                at += len(self.glyphs.ellipsis) + 2
            key = key_name(action.keys[0])
            spans += [(key, "accent"), (f" {action.label}", "dim"), ("  ", "")]
            self._starts.append((at, at + len(key) + 1 + len(action.label), action.id))
            at += len(key) + 3 + len(action.label)
        self.set_lines([tuple(spans)])


class Tabs(Clickable):
    """The tabs. `set_view` marks one. On a narrow screen, names are shortened to numbers."""

    def __init__(self, views: Sequence[tuple[str, str, str]], side: Sequence[tuple[str, str, str]] = ()) -> None:
        """`side` views have a tab only while one of them is on screen."""
        super().__init__(id="tabs")
        self._side = tuple(side)
        self._views = tuple(views)
        self._current = ""

    def set_view(self, view: str) -> None:
        self._current = view
        self.draw()

    def draw(self) -> None:
        views = [*self._views, *(view for view in self._side if view[0] == self._current)]
        wide = sum(len(title) + len(key_name(key)) + 4 for _, key, title in views) + 1 <= self.size.width
        spans: list[Span] = [(" ", "")]
        self._starts = []
        at = 1
        for name, key, title in views:
            current = name == self._current
            said = f"{key_name(key)} {title}" if wide or current else key_name(key)
            text = f"[{said}]" if current else f" {said} "
            tone: Tone = "accent" if current else "dim"
            self._starts.append((at, at + len(text), f"view_{name}"))
            spans += [(text, tone), (" ", "")]
            at += len(text) + 1
        line: Cell = tuple(spans)
        self.set_lines([line])
