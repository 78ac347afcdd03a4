"""The Share dialog: choose who can use a link and for how long, then show the link as text and QR code."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any

from msgspec.structs import replace
from textual import events
from textual.app import ComposeResult
from textual.containers import Center

from dfs_core.client import InvalidInput, RunningDrive
from dfs_core.client.texts.timespec import parse_duration
from dfs_core.gateway.drive_links import check_validity, fingerprint_at, link_warnings
from dfs_core.gateway.share_links import check_duration
from dfs_tui.sharing.address_fields import BAD_PORT, BAD_URL, URL_HINT, drive_address, port_number
from dfs_tui.sharing.drive_setup import saves_address
from dfs_tui.sharing.render import drive_start, link_address, terms, unbroken
from dfs_tui.sharing.state import Audience, DriveRoute, Route, SharedLink
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import MARGIN
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.plain_text import IF_PASTE_FAILS, TEXT_KEY
from dfs_tui.widgets.qr_code import Code, QrCode, code_within, size_of
from dfs_tui.widgets.text_lines import Lines

_BORDER, _PADDING = 2, 2  # lines that the frame takes
_DURATION = "7d"


class ShareDialog(FormDialog[Audience, SharedLink]):
    """A dialog that makes a link to a file, or to a folder if `key` ends with a slash.

    `route_to(audience, endpoint)` returns how a link would reach an audience, and `make(route, seconds)` makes the link
    or returns an error message. `endpoint` is the URL of a running S3 gateway, or "".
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
        choices = [Audience.MACHINE, Audience.NETWORK]
        network = route_to(Audience.NETWORK, "").drive
        if network and network.running:  # the user has made that choice before
            choices.remove(Audience.MACHINE)
        if not key.endswith("/"):
            choices += [Audience.PRESIGNED, Audience.TEMPORARY]
        super().__init__(choices, choices[0], glyphs)
        self._shared = key
        self._shown_route = route_to(self.choice, "")
        self._hidden = False
        drive = self._shown_route.drive
        public_url = drive.running.public_url if drive and drive.running else ""
        self._address = Field(public_url, id="address", compact=True, placeholder=URL_HINT)
        self._address_row = self.field("URL", self._address)
        self._port = Field(id="port", compact=True)
        self._port_row = self.field("port", self._port)
        self.heading = f"Share {key}"
        self._route_to, self._make, self._now_s = route_to, make, now_s
        self._duration = Field(id="duration", compact=True, placeholder=f"{_DURATION}, or type 30m, 12h, 2d")
        self._endpoint = Field(endpoint, id="endpoint", compact=True, placeholder="https://s3.example.org")
        self._duration_row, self._endpoint_row = self.field("for", self._duration), self.field("URL", self._endpoint)
        self._above, self._below, self._code = Lines("share-above"), Lines("share-below"), QrCode()
        self._only_code = False  # the window has no room for both the text and the QR code

    def compose(self) -> ComposeResult:
        rows = self._duration_row, self._port_row, self._address_row, self._endpoint_row
        parts = self._above, *rows, Center(self._code), self._below
        self._frame = self.frame(self.heading, *parts)
        self._frame.styles.max_height = "100%"
        self._code.display = False
        yield self._frame

    def on_unmount(self) -> None:
        self.outcome = None

    def hide_secrets(self) -> None:
        self._hidden = self.outcome is not None
        self.draw()

    def draw(self) -> None:
        if self.outcome is None:
            self._draw_form()
            return
        for row in (self._duration_row, self._port_row, self._address_row, self._endpoint_row):
            row.display = False
        self._draw_link(self.outcome)

    def _warnings(self, route: Route, width: int) -> list[Cell]:
        warnings = ["the link stops working if the file is changed or removed"]
        if drive := route.drive:
            has_own_authority = bool(fingerprint_at(drive.running or RunningDrive(), link_address(drive)))
            warnings = link_warnings(self._shared, has_own_authority=has_own_authority)
        return self.paragraphs([cell(f"{text.capitalize()}.", "dim") for text in warnings], width)

    # -- the form

    def _seconds(self) -> float | str:
        """Return the duration in the field, or the reason why it is invalid."""
        check = check_validity if self._shown_route.drive else check_duration
        try:
            return check(parse_duration(self._duration.value.strip() or _DURATION))
        except InvalidInput as error:
            return str(error)

    def _with_fields(self, route: Route) -> Route:
        """Return `route` with the typed port and URL of its drive."""
        if route.drive is None or route.problem:
            return route
        port = port_number(self._port.value, route.drive.port) if route.drive.host else 0
        address = drive_address(self._address.value)
        if port is None or address is None:
            return replace(route, problem=BAD_PORT if port is None else BAD_URL)
        return replace(route, drive=replace(route.drive, port=port, address=address))

    def submit(self) -> Coroutine[Any, Any, SharedLink | str] | None:
        route = self._with_fields(self._shown_route)
        seconds = self._seconds()
        return None if route.problem or isinstance(seconds, str) else self._make(route, seconds)

    def _draw_form(self) -> None:
        if not self.is_working:
            self._shown_route = self._route_to(self.choice, self._endpoint.value.strip())
            self._show_fields(self._shown_route.drive)
        route = self._with_fields(self._shown_route)
        seconds = self._seconds()
        keys = [("tab", "Field"), ("up down", "Who")] if len(self._choices) > 1 else [("tab", "Field")]
        if route.problem or isinstance(seconds, str):
            lines = self.status_lines(route.problem or str(seconds))
        else:
            # A small window has room for only one of them.
            details = self.status_lines() or terms(route, self._now_s() + seconds, self.line_width)
            lines = [*self.paragraphs(_effect(route), self.line_width), *details]
            keys.insert(0, ("enter", "Make and copy the link"))
        self._above.set_lines(self.choice_lines("who"))
        self._below.set_lines([(), *lines, (), self.buttons([*keys, ("esc", "Cancel")])])

    def _show_fields(self, drive: DriveRoute | None) -> None:
        self._endpoint_row.display = self.choice is Audience.PRESIGNED
        self._address_row.display = drive is not None
        self._port_row.display = bool(drive and drive.host)
        self._port.placeholder = str(drive.port) if drive else ""
        if self._endpoint_row.display and not self._endpoint.value:
            self.set_focus(self._endpoint)
        elif not (self.focused and self.focused.parent and self.focused.parent.display):
            self.set_focus(self._duration)

    # -- the link

    def on_key(self, event: events.Key) -> None:
        if self.outcome is None or event.key not in ("c", "q", "s", "t"):
            return
        event.stop()
        if event.key == "c":
            self.app.copy_to_clipboard(self.outcome.url)
        elif event.key == "s":
            self._hidden = False
            self.draw()
        elif event.key == "t":
            self.show_as_text(self.outcome.url)
        else:
            self._only_code = not self._only_code
            self.draw()

    def _draw_link(self, link: SharedLink) -> None:
        fits = len(link.url) <= self.app.size.width - MARGIN
        width = max(self.line_width, len(link.url) if fits else 0)
        shown = [cell("hidden for a screenshot: press s", "dim")] if self._hidden else unbroken(link.url, width)
        above = [*shown, (), *terms(link.route, link.expires_s, width)]
        above += self._warnings(link.route, width)
        below = self.paragraphs([cell(f"The link was copied. {IF_PASTE_FAILS}", "dim")], width)
        alone = self._code_within(link.url, self.app.size.height - _BORDER)
        code = self._code_within(link.url, self.app.size.height - _BORDER - _PADDING - len(above) - len(below) - 1)
        only_code = self._only_code and bool(alone) and not code
        if not alone and not self._hidden:
            below += self._why_no_code(link.url)
        shows_code = [("q", "QR code")] if alone and not code else []
        self._above.set_lines(above)
        self._below.set_lines([*below, self.buttons([("c", "Copy again"), TEXT_KEY, *shows_code, ("esc", "Close")])])
        self._above.display = self._below.display = not only_code
        self._frame.styles.padding = (0, 0) if only_code else (1, 2)
        self._frame.styles.width = max(size_of(alone)[0] + _BORDER, 76) if only_code else width + MARGIN
        self._frame.styles.max_width = "100%"
        self._frame.border_subtitle = "q shows the link, esc closes" if only_code else ""
        self._code.set_code(alone if only_code else code)

    def _code_within(self, url: str, lines: int) -> Code:
        """Return the QR code of `url` if it fits into the dialog's width and `lines` lines, or else ()."""
        return () if self._hidden or self.glyphs.box == "ascii" else code_within(url, self.line_width, lines)

    def _why_no_code(self, url: str) -> list[Cell]:
        if self.glyphs.box == "ascii":
            why = "A QR code cannot be drawn in ASCII."
        elif self._code_within(url, self.line_width):
            why = "Make the window taller to see the QR code."
        else:
            why = "The link is too long for a QR code in this dialog."
        return self.paragraphs([cell(why, "warn")], self.line_width)


def _effect(route: Route) -> list[str | Cell]:
    """Return the paragraphs that say what Enter does besides making the link."""
    if route.host:
        return [f"Enter opens a port on {route.host}, inside this dashboard."]
    if route.drive is None:
        return []
    effect = [] if route.drive.running else drive_start(route.drive)
    if saves_address(route.drive) and route.drive.address:
        effect.append("The drive restarts and keeps this URL. People who sign in can then make links too.")
    elif saves_address(route.drive):
        effect.append("The drive restarts without its URL. People who sign in can then make no links.")
    return effect
