"""The base class of all dialogs: a frame in the middle of the screen that escape closes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import ClassVar, Generic, TypeVar

from rich.segment import Segment
from rich.style import Style as RichStyle
from textual.binding import Binding, BindingType
from textual.color import Color
from textual.containers import Container, Horizontal
from textual.content import Content
from textual.filter import LineFilter
from textual.geometry import Region, Size
from textual.renderables.background_screen import BackgroundScreen
from textual.strip import Strip
from textual.widget import Widget
from textual.widgets import Static

from dfs_tui.textual_internals.accessors import painted_lines
from dfs_tui.textual_internals.modal_screen import BaseModalScreen
from dfs_tui.textual_internals.partial_repaint import share_sides
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell, wrap_cell
from dfs_tui.widgets.key_line import KeyChoices, KeyLine, key_line, keys_in, keys_in_border
from dfs_tui.widgets.plain_text import show_plain_text
from dfs_tui.widgets.text_lines import Hints, Lines


class Backdrop(dict[RichStyle | None, RichStyle | None]):
    """The style that each style of the screen behind a dialog gets, once darkened and filtered for the terminal."""

    def __init__(self, color: Color, filters: Sequence[LineFilter]) -> None:
        self._color, self._filters = color, filters

    def __missing__(self, style: RichStyle | None) -> RichStyle | None:
        segments = [Segment(" ", darker(style, self._color))]
        for line_filter in self._filters:
            segments = line_filter.apply(segments, self._color)
        self[style] = segments[0].style
        return segments[0].style


@lru_cache(maxsize=1024)
def darker(style: RichStyle | None, color: Color) -> RichStyle | None:
    """Return `style` darkened as Textual would do it. If `color` is transparent, use the terminal's dim attribute.

    Textual blends the colours of every segment on every repaint. A screen has two thousand segments but only a few
    dozen styles, so the result is cached per style.
    """
    if not color.a:
        return (style.clear_meta_and_links() if style is not None else RichStyle()) + RichStyle(dim=True)
    (segment,) = BackgroundScreen.process_segments([Segment(" ", style)], color)
    return segment.style


Result = TypeVar("Result")
MARGIN = 6  # width of a dialog's frame and padding, in cells
LINE_WIDTH = 70  # width of a line in most dialogs, in cells
_RESERVED_LINES = 10  # window lines reserved for a dialog's margin, its frame, a field, and the lines below the field


class Frame(Container):
    """The box of a dialog. It renders its sides and its empty lines only once."""

    def __init__(self, *children: Widget, classes: str) -> None:
        super().__init__(*children, classes=classes)
        self._empty_line = Strip([])
        share_sides(self)

    def render_lines(self, crop: Region) -> list[Strip]:
        self._empty_line = Strip.blank(self.size.width, self.rich_style)
        return super().render_lines(crop)

    def render_line(self, y: int) -> Strip:
        return self._empty_line


class Prose(Lines):
    """Word-wrapped text in a dialog. It scrolls if the window is too short, so that the widgets below stay visible."""

    def __init__(self, id: str, text: Sequence[str | Cell] = ()) -> None:  # noqa: A002 - Textual's parameter name
        super().__init__(id)
        self._text = text
        self.top = 0  # index of the first visible line

    def set_lines(self, lines: Sequence[str | Cell]) -> None:
        self._text = lines
        self.refresh(layout=True)

    def named_keys(self) -> KeyChoices:
        return keys_in(self._text)

    def get_content_height(self, container: Size, viewport: Size, width: int) -> int:
        return max(min(len(Dialog.paragraphs(self._text, width)), viewport.height - _RESERVED_LINES), 1)

    def render_lines(self, crop: Region) -> list[Strip]:
        lines, height = Dialog.paragraphs(self._text, self.size.width), self.size.height
        self.top = max(min(self.top, len(lines) - height), 0)
        if (left := len(lines) - height - self.top) > 0:
            lines[self.top + height - 1] = cell(f"down: {fmt.plural(left + 1, 'more line')}", "accent")
        self.shown = tuple(lines[self.top :])
        return super().render_lines(crop)


class Dialog(BaseModalScreen[Result], Generic[Result]):
    """A modal dialog. Escape closes it without a result.

    The footer repeats the keys that the dialog names: in `buttons`, or in its bottom border after the last dot.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("escape", "leave", show=False),
        Binding("ctrl+r", "app.repaint", show=False),
        Binding("down", "read(1)", show=False),
        Binding("up", "read(-1)", show=False),
    ]
    heading = ""  # the title
    opened_by = ""  # the last key before the dialog opened
    opened_at = 0.0  # when it opened (monotonic)
    # Whether all typed characters belong to its field, even before that has the focus
    takes_text = False
    # A dialog looks the same at every window size. With breakpoints, it would be laid out and painted a second time.
    HORIZONTAL_BREAKPOINTS = []  # noqa: RUF012 - as Textual declares it
    VERTICAL_BREAKPOINTS = []  # noqa: RUF012

    def __init__(self, glyphs: Glyphs) -> None:
        super().__init__()
        self.glyphs = glyphs
        self._footer_keys: KeyChoices = ()  # as of the last request to repaint the footer

    async def mount_composed_widgets(self, widgets: list[Widget]) -> None:
        """Leave out the widgets that Textual adds for tooltips and notifications, which the dashboard never shows."""
        await super().mount_composed_widgets([widget for widget in widgets if isinstance(widget, Frame)])

    def render_lines(self, crop: Region) -> list[Strip]:
        """Draw the screen behind the dialog, darkened. Textual's way to do that is half the cost of opening one."""
        stack = self.app.screen_stack
        below = stack[stack.index(self) - 1] if self in stack else stack[0]
        styles = Backdrop(self.styles.background, self.get_line_filters())
        strips = []
        for pieces in painted_lines(below, crop.line_range):
            segments = [Segment(text, styles[style]) for piece in pieces for text, style, _ in piece]
            strips.append(Strip(segments, below.size.width))
        strips += [Strip.blank(below.size.width)] * (crop.height - len(strips))
        footer = next((child for child in stack[0].children if isinstance(child, Hints) and child.display), None)
        if footer is not None and footer.region.y in crop.line_range:
            self._footer_keys = self.named_keys()
            strip = footer.render_keys(self._footer_keys)
            for line_filter in self.get_line_filters():
                strip = strip.apply_filter(line_filter, footer.background_colors[1])
            strips[footer.region.y - crop.y] = strip
        return [strip.crop_extend(crop.x, crop.right, None) for strip in strips]

    def named_keys(self) -> KeyChoices:
        """Return the keys that the dialog names now."""
        keys: list[tuple[str, str]] = []
        for part in self.walk_children(Widget):
            if isinstance(part, Lines) and part.display:
                keys += part.named_keys()
            elif isinstance(part, Frame) and part.border_subtitle:
                keys += keys_in_border(part.border_subtitle.rpartition(f" {self.glyphs.dot} ")[2])
        return list(dict.fromkeys(keys)) or [("esc", "Close")]

    def on_idle(self) -> None:
        """Repaint the footer if the keys have changed. Every change of a widget passes through its screen."""
        if not self.holds_repaints and (keys := self.named_keys()) != self._footer_keys:
            self._footer_keys = keys
            self.refresh(Region(0, self.size.height - 1, self.size.width, 1))

    @property
    def line_width(self) -> int:
        return max(min(LINE_WIDTH, self.app.size.width * 96 // 100 - MARGIN), 20)

    @property
    def is_confirming(self) -> bool:
        """Whether enter was pressed, and a check must end before the dialog closes. Later keys wait for that."""
        return False

    def opens_field(self, key: str) -> bool:
        """If `key` is the shortcut of a text field in this dialog, open that field and return True.

        By default there is no such field. An override must open the field before it returns, so that the field receives
        the next typed characters.
        """
        return False

    def action_leave(self) -> None:
        """Close without a result."""
        self.dismiss(None)

    def action_read(self, by: int) -> None:
        """Scroll the dialog's text, if it has any, down by `by` lines."""
        for prose in self.query(Prose):
            prose.top += by
            prose.refresh()

    def frame(self, title: str, *children: Widget, danger: bool = False) -> Container:
        """Return the dialog's frame around `children`. The title is never parsed as markup."""
        container = Frame(*children, classes="dialog -danger" if danger else "dialog")
        self.set_frame_title(container, title)
        return container

    def set_frame_title(self, frame: Container, title: str) -> None:
        """Change the title of the frame."""
        frame.border_title = Content(fmt.clip_middle(fmt.printable(title), 64, self.glyphs.ellipsis))

    def show_as_text(self, *texts: str) -> None:
        """Show `texts`, which may be secret, outside of all frames, so that the user can select them."""
        self.run_worker(show_plain_text(self.app, *texts), group="text", exclusive=True, exit_on_error=False)

    def hide_secrets(self) -> None:
        """Hide any secrets that the dialog shows. Called before a screenshot is saved."""

    @staticmethod
    def field(label: str, field: Widget) -> Horizontal:
        """Return a one-line container with `label` to the left of `field`."""
        return Horizontal(Static(label, classes="label", markup=False), field, classes="field")

    @staticmethod
    def paragraphs(text: Sequence[str | Cell], width: int) -> list[Cell]:
        """Wrap each paragraph of `text` into lines of at most `width` cells."""
        cells = (cell(fmt.printable(part)) if isinstance(part, str) else part for part in text)
        return [line for part in cells for line in wrap_cell(part, width)]

    @staticmethod
    def buttons(choices: KeyChoices) -> KeyLine:
        """Return the last line of a dialog, which lists its shortcuts. `choices` holds (shortcut, label) pairs."""
        fits = len("    ".join(f"{key} {label}" for key, label in choices)) <= LINE_WIDTH
        return key_line(choices, "    " if fits else "  ")
