"""The Share dialog: choose who can use a link to a file and for how long, then show the link as text and QR code."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from textual import events
from textual.app import ComposeResult
from textual.containers import Center

from dfs_core.client import InvalidInput
from dfs_core.client.texts.timespec import parse_duration
from dfs_core.gateway.share_links import check_duration
from dfs_tui.gateways.render import terms, unbroken
from dfs_tui.gateways.state import Audience, Route, SharedLink
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import MARGIN
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.plain_text import show_plain_text
from dfs_tui.widgets.qr_code import Code, QrCode, code_within, size_of
from dfs_tui.widgets.text_lines import Lines

_BORDER, _PADDING = 2, 2  # lines that the frame takes
_DURATION = "7d"
_LATER_CONTENT = "The link serves whatever is stored under this name, and no other file."


class ShareDialog(FormDialog[Audience, SharedLink]):
    """A dialog that makes a link to one file.

    `route_to(audience, endpoint)` returns how a link would reach an audience, and `make(route, seconds)` makes the link
    or returns an error message. `endpoint` is the URL of a running gateway that other machines can reach, or "".
    """

    def __init__(
        self,
        key: str,
        endpoint: str,
        route_to: Callable[[Audience, str], Route],
        make: Callable[[Route, float], Coroutine[Any, Any, SharedLink | str]],
        now_s: Callable[[], float],
        glyphs: Glyphs,
    ) -> None:
        super().__init__(tuple(Audience), Audience.ANYBODY if endpoint else Audience.MACHINE, glyphs)
        self.heading = f"Share {key}"
        self._route_to, self._make, self._now_s = route_to, make, now_s
        self._duration = Field(id="duration", compact=True, placeholder=f"{_DURATION}, or type 30m, 12h, 2d")
        self._endpoint = Field(endpoint, id="endpoint", compact=True, placeholder="https://s3.example.org")
        self._duration_row, self._endpoint_row = self.field("for", self._duration), self.field("URL", self._endpoint)
        self._above, self._below, self._code = Lines("share-above"), Lines("share-below"), QrCode()
        self._only_code = False  # the window has no room for both the text and the QR code

    def compose(self) -> ComposeResult:
        parts = self._above, self._endpoint_row, self._duration_row, Center(self._code), self._below
        self._frame = self.frame(self.heading, *parts)
        self._frame.styles.max_height = "100%"
        self._code.display = False
        yield self._frame

    def draw(self) -> None:
        self._duration_row.display = self.outcome is None
        self._endpoint_row.display = self.outcome is None and self.choice is Audience.ANYBODY
        if self.outcome is None:
            self._draw_form()
        else:
            self._draw_link(self.outcome)

    # -- the form

    def _seconds(self) -> float | str:
        """Return the duration in the field, or the reason why it is invalid."""
        try:
            return check_duration(parse_duration(self._duration.value.strip() or _DURATION))
        except InvalidInput as error:
            return str(error)

    def _route(self) -> Route:
        return self._route_to(self.choice, self._endpoint.value.strip())

    def submit(self) -> Coroutine[Any, Any, SharedLink | str] | None:
        route, seconds = self._route(), self._seconds()
        return None if route.problem or isinstance(seconds, str) else self._make(route, seconds)

    def _draw_form(self) -> None:
        route, seconds = self._route(), self._seconds()
        if self._endpoint_row.display and not self._endpoint.value:
            self.set_focus(self._endpoint)
        elif self.focused is not self._endpoint or not self._endpoint_row.display:
            self.set_focus(self._duration)
        problem = route.problem or (seconds if isinstance(seconds, str) else "")
        expires_s = None if isinstance(seconds, str) else self._now_s() + seconds
        lines = [] if route.problem else terms(route, expires_s, self.line_width)
        if route.starts:
            lines += self.paragraphs(
                [f"Enter starts a gateway on {route.host}, inside this dashboard."], self.line_width
            )
        enter = [] if problem else [("enter", "Make and copy the link")]
        buttons = self.buttons([*enter, ("up down", "Who"), ("esc", "Cancel")])
        self._above.set_lines(self.choice_lines("who"))
        self._below.set_lines([(), *lines, *self.status_lines(problem), (), buttons])

    # -- the link

    def on_key(self, event: events.Key) -> None:
        if self.outcome is None or event.key not in ("c", "q", "t"):
            return
        event.stop()
        if event.key == "c":
            self.app.copy_to_clipboard(self.outcome.url)
        elif event.key == "t":
            if not self.app.is_web:
                self.run_worker(show_plain_text(self.app, self.outcome.url), exclusive=True, exit_on_error=False)
        else:
            self._only_code = not self._only_code
            self.draw()

    def _draw_link(self, link: SharedLink) -> None:
        fits = len(link.url) <= self.app.size.width - MARGIN
        width = max(self.line_width, len(link.url) if fits else 0)
        above = [*unbroken(link.url, width), (), *terms(link.route, link.expires_s, width)]
        above += self.paragraphs([cell(_LATER_CONTENT, "dim")], width)
        below = self.paragraphs([cell("The link was copied, if the terminal allows clipboard access.", "dim")], width)
        alone = self._code_within(link.url, self.app.size.height - _BORDER)
        code = self._code_within(link.url, self.app.size.height - _BORDER - _PADDING - len(above) - len(below) - 1)
        only_code = self._only_code and bool(alone) and not code
        if not alone:
            below += self._why_no_code(link.url)
        shows_code = [("q", "QR code")] if alone and not code else []
        shows_text = [] if fits or self.app.is_web else [("t", "Text to select")]
        self._above.set_lines(above)
        self._below.set_lines([*below, self.buttons([("c", "Copy again"), *shows_text, *shows_code, ("esc", "Close")])])
        self._above.display = self._below.display = not only_code
        self._frame.styles.padding = (0, 0) if only_code else (1, 2)
        self._frame.styles.width = max(size_of(alone)[0] + _BORDER, 76) if only_code else width + MARGIN
        self._frame.styles.max_width = "100%"
        self._frame.border_subtitle = "q shows the link, esc closes" if only_code else ""
        self._code.set_code(alone if only_code else code)

    def _code_within(self, url: str, lines: int) -> Code:
        """Return the QR code of `url` if it fits into the dialog's width and `lines` lines, or else ()."""
        return () if self.glyphs.box == "ascii" else code_within(url, self.line_width, lines)

    def _why_no_code(self, url: str) -> list[Cell]:
        if self.glyphs.box == "ascii":
            why = "A QR code cannot be drawn in ASCII."
        elif self._code_within(url, self.line_width):
            why = "Make the window taller to see the QR code."
        else:
            why = "The link is too long for a QR code in this dialog."
        return self.paragraphs([cell(why, "warn")], self.line_width)
