"""Widgets that show lines of styled text (the headline, the tabs, the key hints), and the titles of boxes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache
from itertools import zip_longest
from typing import cast

from rich.segment import Segment
from rich.style import Style
from textual import events
from textual.geometry import Region, Size
from textual.strip import Strip
from textual.widget import Widget

from dfs_tui.keymap import Action, fit_hints, key_name
from dfs_tui.textual_internals.lazy_styles import LazyStyles
from dfs_tui.textual_internals.partial_repaint import set_border_label, share_sides
from dfs_tui.widgets.cells import UNICODE, Cell, Glyphs, Span, SpanStyle, clip_cell, text_of
from dfs_tui.widgets.input_events import ActionRequested
from dfs_tui.widgets.key_line import KeyChoices, fitting_line, keys_in
from dfs_tui.widgets.tab_layout import Tab, lay_out

_DIALOG_STYLES: dict[tuple[str, Style, str], Style] = {}  # by theme, base style and name


def base_style(widget: Widget) -> Style:
    """Return the widget's base style, cached."""
    cache = cast("LazyStyles", widget).tones
    if "" not in cache:
        cache[""] = widget.rich_style
    return cache[""]


def component_style(widget: Widget, name: str) -> Style:
    """Return the style of a tone or another part of `widget`. Those of dialogs are computed only for the first one."""
    if not widget.screen.is_modal:
        return widget.get_component_rich_style(name)
    key = widget.app.theme, base_style(widget), name
    if key not in _DIALOG_STYLES:
        _DIALOG_STYLES[key] = widget.get_component_rich_style(name)
    return _DIALOG_STYLES[key]


def tone_style(widget: Widget, tone: SpanStyle) -> Style:
    """Return the text style of `tone` from the widget's style sheet, or the null style for the empty tone.

    The result has no background, because the row sets that. A translucent text colour is blended with the widget's
    background.
    """
    if not tone:
        return Style.null()
    if isinstance(tone, Style):
        return tone
    cache = cast("LazyStyles", widget).tones
    if tone not in cache:
        style = component_style(widget, f"tone--{tone}")
        attributes = {name: getattr(style, name) or None for name in ("bold", "dim", "reverse")}
        cache[tone] = Style(color=style.color, **attributes)
    return cache[tone]


def line(widget: Widget, spans: Cell, width: int, base: Style, ellipsis: str) -> Strip:
    """Render `spans` over the style `base` as one screen line, clipped or padded to `width` cells.

    The text is never parsed as markup, because names may contain any characters.
    """
    clipped, used = clip_cell(spans, width, ellipsis)
    segments = [Segment(text, base + tone_style(widget, tone)) for text, tone in clipped if text]
    if used < width:
        segments.append(Segment(blanks(width - used), base))
    return Strip(Segment.simplify(segments), width)


def refresh_lines(widget: Widget, lines: Sequence[int]) -> None:
    """Repaint these lines of the widget, counted from the top of its visible content."""
    if lines:
        width = widget.size.width
        widget.refresh(*(Region(0, y, width, 1) for y in lines))


@lru_cache(maxsize=512)
def blanks(width: int) -> str:
    """Return a string of `width` spaces."""
    return " " * width


class BoxTitles:
    """A mixin that sets the titles in a widget's border. They are never parsed as markup, and repainted only on change.

    It must not derive from Widget. Textual takes a widget's styles from the first base class that is a Widget, and
    would then pick this mixin.
    """

    _titles = ("", "")
    _counted = ""
    _note = ""
    _drawn = ("", "")

    @property
    def glyphs(self) -> Glyphs:
        """The glyph set that the app chose for the terminal."""
        return getattr(cast("Widget", self).app, "glyphs", UNICODE)

    def set_title(self, title: str, subtitle: str = "") -> None:
        """Set the title in the top border and the subtitle in the bottom border."""
        self._titles = (title, subtitle)
        self._update_border()

    def set_count(self, counted: str) -> None:
        """Set the row count that the bottom border shows while some rows are hidden. An empty string removes it."""
        self._counted = counted
        self._update_border()

    def set_note(self, note: str) -> None:
        """Set a warning next to the title, such as that the data is stale or incomplete. An empty string removes it."""
        self._note = note
        self._update_border()

    def _update_border(self) -> None:
        title, subtitle = self._titles
        title = f" {self.glyphs.dot} ".join(part for part in (title, self._note) if part)
        below = f" {self.glyphs.dot} ".join(part for part in (self._counted, subtitle) if part)
        if (title, below) == self._drawn:
            return
        box, before, self._drawn = cast("Widget", self), self._drawn, (title, below)
        if title != before[0]:
            set_border_label(box, title, is_top=True)
        if below != before[1]:
            set_border_label(box, below, is_top=False)


class Lines(LazyStyles, Widget, BoxTitles):  # type: ignore[misc]  # a class method of Textual
    """A widget that shows the lines of styled text passed to `set_lines`."""

    def __init__(self, id: str, classes: str = "") -> None:  # noqa: A002 - Textual's parameter name
        super().__init__(id=id, classes=classes)
        self.disable_messages(events.Show, events.Hide)  # it has no focus to lose, and each message slows a view switch
        self.shown: tuple[Cell, ...] = ()  # the lines that were set last
        self._width = 0  # as of the current repaint; Textual would look it up in the layout for each line
        share_sides(self)

    def set_lines(self, lines: Sequence[Cell]) -> None:
        """Replace the text with `lines`, repainting only the lines that changed."""
        before, self.shown = self.shown, tuple(lines)
        if len(before) != len(self.shown) and self.styles.height is not None and self.styles.height.is_auto:
            self.refresh(layout=True)
            return
        changed = [y for y, (old, new) in enumerate(zip_longest(before, self.shown)) if old != new]
        refresh_lines(self, changed)

    def named_keys(self) -> KeyChoices:
        """Return the keys that its lines name."""
        return keys_in(self.shown)

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:
        return max(len(self.shown), 1)

    def render_lines(self, crop: Region) -> list[Strip]:
        self._width = self.size.width
        return super().render_lines(crop)

    def render_line(self, y: int) -> Strip:
        spans = self.shown[y] if y < len(self.shown) else ()
        return line(self, spans, self._width, base_style(self), self.glyphs.ellipsis)


class Clickable(Lines):
    """Lines of text with clickable regions, each of which posts `ActionRequested` for its action."""

    def __init__(self, id: str) -> None:  # noqa: A002 - Textual's parameter name
        super().__init__(id=id)
        self._click_regions: list[
            tuple[int, int, str]
        ] = []  # start column, end column and action of each clickable region

    def draw(self) -> None:
        """Rebuild the lines and their clickable regions for the current width."""
        raise NotImplementedError

    def on_resize(self) -> None:
        self.draw()

    def on_click(self, event: events.Click) -> None:
        for start, end, name in self._click_regions:
            if start <= event.x < end:
                self.post_message(ActionRequested(name))


class Hints(Clickable):
    """The footer line with hints for key bindings.

    Pass the actions to `set_actions` in their order, Help and Quit last. Hints that do not fit are left out.
    """

    def __init__(self) -> None:
        super().__init__(id="hints")
        self._actions: tuple[Action, ...] = ()
        self._tag = ""
        self._keys: KeyChoices = ()  # shown instead of the actions

    def set_actions(self, actions: Sequence[Action], *, tag: str = "") -> None:
        """Show hints for `actions`. `tag` is a word that precedes the hints, and is shown however narrow the window
        is.
        """
        if self._keys or (tuple(actions), tag) != (self._actions, self._tag):
            self._actions, self._tag, self._keys = tuple(actions), tag, ()
            self.draw()

    def set_keys(self, keys: KeyChoices) -> None:
        """Show the keys of a field until `set_actions` is called again. A click on them does nothing."""
        self._keys = keys
        self.draw()

    def render_keys(self, keys: KeyChoices) -> Strip:
        """Return the footer as it would look with `keys`, for a dialog that covers it."""
        return line(self, self._line_of(keys), self.size.width, base_style(self), self.glyphs.ellipsis)

    def _start(self) -> Cell:
        return ((" ", ""), (self._tag, "warn"), ("  ", "")) if self._tag else ((" ", ""),)

    def _line_of(self, keys: KeyChoices) -> Cell:
        return self._start() + fitting_line(keys, self.size.width - len(text_of(self._start())))

    def draw(self) -> None:
        if self._keys:
            self._click_regions = []
            self.set_lines([self._line_of(self._keys)])
            return
        if not self._actions or self.size.width < 4:
            return
        spans = list(self._start())
        at = len(text_of(self._start()))
        shown = fit_hints(self._actions, self.size.width - at)
        self._click_regions = []
        for action in shown:
            key = key_name(action.keys[0])
            spans += [(key, "accent"), (f" {action.label}", "dim"), ("  ", "")]
            self._click_regions.append((at, at + len(key) + 1 + len(action.label), action.id))
            at += len(key) + 3 + len(action.label)
        self.set_lines([tuple(spans[:-1])])


class Tabs(Clickable):
    """The tab bar. `set_view` highlights the current tab, and `set_marks` flags tabs that need attention."""

    def __init__(self, views: Sequence[Tab]) -> None:
        super().__init__(id="tabs")
        self._views = tuple(views)
        self._current = ""
        self._marks: Mapping[str, str] = {}

    def set_view(self, view: str) -> None:
        self._current = view
        self.draw()

    def set_marks(self, marks: Mapping[str, str]) -> None:
        """Show a mark after the title of each view in `marks`, and remove all other marks."""
        if marks != self._marks:
            self._marks = marks
            self.draw()

    def draw(self) -> None:
        views = self._views
        spans: list[Span] = []
        self._click_regions = []
        at = 0
        for (name, _, _), tab in zip(views, lay_out(views, self._current, self._marks, self.size.width), strict=True):
            end = at + len(text_of(tab))
            self._click_regions.append((at, end, f"view_{name}"))
            spans += tab
            at = end
        self.set_lines([tuple(spans)])
