"""The base class of all dialogs: a frame in the middle of the screen that escape closes."""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import ClassVar, Generic, TypeVar

from rich.segment import Segment
from rich.style import Style as RichStyle
from textual import events
from textual.app import RenderResult
from textual.binding import Binding, BindingType
from textual.color import Color
from textual.containers import Container, Horizontal
from textual.content import Content
from textual.css.styles import RulesMap
from textual.geometry import Region, Size
from textual.renderables.background_screen import BackgroundScreen
from textual.screen import Screen
from textual.strip import Strip
from textual.style import Style
from textual.visual import RenderOptions, Visual
from textual.widget import Widget
from textual.widgets import Static

from dfs_tui.textual_internals.accessors import painted_lines
from dfs_tui.textual_internals.modal_screen import BaseModalScreen
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, cell, wrap_cell
from dfs_tui.widgets.plain_text import show_plain_text
from dfs_tui.widgets.text_lines import Lines


class DimmedScreen(Visual):
    """A darkened rendering of the screen behind a dialog."""

    def __init__(self, below: Screen[object], color: Color) -> None:
        self._below, self._color = below, color

    def render_strips(self, width: int, height: int | None, style: Style, options: RenderOptions) -> list[Strip]:
        strips = painted_lines(self._below)[:height]
        return [
            Strip(
                [
                    Segment(text, darker(segment_style, self._color))
                    for text, segment_style, control in strip
                    if not control
                ]
            )
            for strip in strips
        ]

    def get_optimal_width(self, rules: RulesMap, container_width: int) -> int:
        return container_width

    def get_height(self, rules: RulesMap, width: int) -> int:
        return self._below.size.height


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


class Prose(Lines):
    """Word-wrapped text in a dialog. It scrolls if the window is too short, so that the widgets below stay visible."""

    def __init__(self, id: str, text: Sequence[str | Cell] = ()) -> None:  # noqa: A002 - Textual's parameter name
        super().__init__(id)
        self._text = text
        self.top = 0  # index of the first visible line

    def set_lines(self, lines: Sequence[str | Cell]) -> None:
        self._text = lines
        self.refresh(layout=True)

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
    """A modal dialog. Escape closes it without a result."""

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
    takes_text: ClassVar[bool] = False
    # A dialog looks the same at every window size. With breakpoints, it would be laid out and painted a second time.
    HORIZONTAL_BREAKPOINTS = []  # noqa: RUF012 - as Textual declares it
    VERTICAL_BREAKPOINTS = []  # noqa: RUF012

    def __init__(self, glyphs: Glyphs) -> None:
        super().__init__()
        self.glyphs = glyphs

    def on_screen_resume(self, event: events.ScreenResume) -> None:
        """Skip refreshing the styles when the dialog first opens, because they have just been computed."""
        event.refresh_styles = bool(self.stack_updates)

    def render(self) -> RenderResult:  # type: ignore[override] # Textual accepts a Visual, as for widgets
        """Draw the screen behind the dialog, darkened."""
        below = super().render()
        return DimmedScreen(below.screen, below.color) if isinstance(below, BackgroundScreen) else below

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
        container = Container(*children, classes="dialog -danger" if danger else "dialog")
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
    def buttons(choices: Sequence[tuple[str, str]]) -> Cell:
        """Return the last line of a dialog, which lists its shortcuts. `choices` holds (shortcut, label) pairs."""
        fits = len("    ".join(f"{key} {label}" for key, label in choices)) <= LINE_WIDTH
        gap = "    " if fits else "  "
        spans: list[Span] = []
        for key, label in choices:
            spans += [(gap if spans else "", ""), (key, "accent"), (" ", ""), (label, "")]
        return tuple(spans)
