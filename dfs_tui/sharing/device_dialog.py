"""The dialog that shares folders with a device, and then shows its login, as text and as a QR code."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, ClassVar

from msgspec.structs import replace
from textual import events
from textual.app import ComposeResult
from textual.binding import Binding, BindingType
from textual.containers import Horizontal

from dfs_core.client import AccessEntry, InvalidInput
from dfs_core.client.texts.change_preview_text import describe_access
from dfs_core.client.texts.quota_text import parse_quota
from dfs_core.gateway.drive.login_token import LINK_S, login_link
from dfs_core.gateway.http.endpoint import AUTHORITY_PATH
from dfs_core.gateway.http.urls import Reach, reach_of
from dfs_core.gateway.s3.key_mapping import SIGNER
from dfs_tui.sharing.address_fields import BAD_PORT, BAD_URL, URL_HINT, drive_address, port_number
from dfs_tui.sharing.render import drive_start, unbroken
from dfs_tui.sharing.state import DeviceLogin, DriveAudience, DriveRoute, NewAccessKey, Permission
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.plain_text import TEXT_KEY
from dfs_tui.widgets.qr_code import QrCode, code_within, size_of
from dfs_tui.widgets.text_lines import Lines

_BORDER, _GAP = 2, 1
_TEXT_WIDTH_MIN, _TEXT_WIDTH_MAX = 28, 48
_FINGERPRINT_WIDTH = 24  # eight bytes on a line


class DeviceDialog(FormDialog[DriveAudience, DeviceLogin]):
    """A dialog that asks for a device's name and folders, and who may connect to the drive.

    `key_named` returns an existing access key, which gets a new code. `route_to(audience)` returns the drive that would
    be used, `doubts` what needs a second enter, and `add` does the work. The last two return a message on failure.
    """

    heading = "Share folders with a device"
    BINDINGS: ClassVar[list[BindingType]] = [Binding("ctrl+o", "toggle_read_only", show=False, priority=True)]

    def __init__(
        self,
        route_to: Callable[[DriveAudience], DriveRoute],
        doubts: Callable[[NewAccessKey], Coroutine[Any, Any, list[str] | str]],
        add: Callable[[NewAccessKey, DriveRoute], Coroutine[Any, Any, DeviceLogin | str]],
        now_s: Callable[[], float],
        glyphs: Glyphs,
        key_named: Callable[[str], AccessEntry | None] = lambda _: None,
    ) -> None:
        is_open = route_to(DriveAudience.NETWORK).running is not None  # the user has made that choice before
        choices = (DriveAudience.NETWORK,) if is_open else tuple(DriveAudience)
        # Enter must not replace a drive that the user has limited to its machine.
        is_limited = not is_open and route_to(DriveAudience.MACHINE).running is not None
        super().__init__(choices, DriveAudience.MACHINE if is_limited else DriveAudience.NETWORK, glyphs)
        self._route_to, self._doubts, self._add, self._now_s = route_to, doubts, add, now_s
        self._key_named = key_named
        self._shown_doubts: list[str] = []
        self._shown_route = DriveRoute()
        self._read_only = False
        self._key_name = Field(id="name", compact=True, placeholder="of the device, such as annas-phone")
        self._folders = Field(id="folders", compact=True, placeholder="with commas, such as home/anna, family")
        self._quota = Field(
            id="quota", compact=True, placeholder="optional: the most for the first folder, such as 50G"
        )
        self._port = Field(id="port", compact=True)
        self._rows = self.field("name", self._key_name), self.field("folders", self._folders)
        self._quota_row = self.field("quota", self._quota)
        self._port_row = self.field("port", self._port)
        self._address = Field(id="address", compact=True, placeholder=URL_HINT)
        self._address_row = self.field("URL", self._address)
        self._code, self._text = QrCode(), Lines("device-text")
        self._link, self._expires_s = "", 0.0
        self._shows_authority, self._hidden, self._copied = False, False, ""

    def suggest(self, name: str, address: str) -> None:
        """Fill in the form before it is shown. Typing replaces these texts."""
        self._key_name.value = name
        self._address.value = address

    def compose(self) -> ComposeResult:
        beside = Horizontal(self._code, self._text)
        beside.styles.height = "auto"
        self._code.display, self._code.styles.margin = False, (0, _GAP, 0, 0)
        self._text.styles.width = "1fr"
        self._frame = self.frame(self.heading, *self._rows, self._port_row, self._address_row, self._quota_row, beside)
        yield self._frame

    def on_unmount(self) -> None:
        self.outcome, self._link = None, ""

    def hide_secrets(self) -> None:
        self._hidden = True
        self.draw()

    def draw(self) -> None:
        for row in (*self._rows, self._port_row, self._address_row, self._quota_row):
            row.display = self.outcome is None
        if self.outcome is None:
            self._draw_form()
        else:
            self._draw_login(self.outcome)

    # -- the form

    def action_toggle_read_only(self) -> None:
        if self.outcome is None and not self.is_working:
            self._read_only = not self._read_only
            self.draw()

    def _permission_line(self) -> Cell:
        writes: Span = ("( ) read, write, delete", "") if self._read_only else ("(*) read, write, delete", "strong")
        reads: Span = ("(*) only read", "strong") if self._read_only else ("( ) only read", "")
        return (("may     ", "dim"), writes, ("  ", ""), reads, ("    ctrl+o", "accent"), (" Switch", ""))

    def submit(self) -> Coroutine[Any, Any, DeviceLogin | str] | None:
        name = self._key_name.value.strip()
        route = self._shown_route
        typed = (each.strip().strip("/") for each in self._folders.value.split(","))
        folders = ",".join(f"{each}/" for each in typed if each)  # without the slash, home/an would cover home/anna
        try:
            quota_bytes = None if self._key_named(name) else parse_quota(self._quota.value)
        except InvalidInput as error:
            self.error = fmt.printable(str(error))
            self.set_focus(self._quota)
            return None
        if not name or name == SIGNER:
            self.error = f"The name {SIGNER} is reserved." if name else "Type a name."
        elif not folders and not self._key_named(name):
            self.error = "Type the folders that the device may use."
            self.set_focus(self._folders)
        elif (port := port_number(self._port.value, route.port)) is None:
            self.error = BAD_PORT
        elif (address := drive_address(self._address.value)) is None:
            self.error = BAD_URL
            self.set_focus(self._address)
        elif not route.problem:
            new = NewAccessKey(name, Permission.READ if self._read_only else Permission.OBJECTS, folders, quota_bytes)
            return self._share(new, replace(route, port=port, address=address))
        return None

    async def _share(self, new: NewAccessKey, route: DriveRoute) -> DeviceLogin | str:
        """Do the work, unless the user has not yet seen a doubt about it, such as a folder that may be mistyped."""
        if isinstance(doubts := await self._doubts(new), str):
            return doubts
        if doubts and doubts != self._shown_doubts:
            self._shown_doubts = doubts
            return fmt.printable(" ".join([*doubts, "Correct that, or press enter again to go on."]))
        return await self._add(new, route)

    def _draw_form(self) -> None:
        if not self.is_working:
            self._shown_route = self._route_to(self.choice)
        route = self._shown_route
        self._port_row.display, self._port.placeholder = bool(route.host), str(route.port)
        keys = [("tab", "Next field"), *[("up down", "Who")] * (len(self._choices) > 1), ("esc", "Cancel")]
        existing = self._key_named(self._key_name.value.strip())
        self._quota_row.display = existing is None
        effect = self.paragraphs(_effect(route, existing), self.line_width)
        buttons = self.buttons([("enter", "Share"), *keys])
        choices = self.choice_lines("who")
        if not existing:
            choices.insert(0, self._permission_line())
        self._text.set_lines([*choices, (), *effect, *self.status_lines(route.problem), (), buttons])

    # -- the login

    def on_key(self, event: events.Key) -> None:
        if self.outcome is None or event.key not in ("c", "l", "s", "t", "tab"):
            return
        event.stop()
        event.prevent_default()
        self._copied = ""
        if event.key == "s":
            self._hidden = False
        elif event.key == "t":
            secret = [f"secret\n{self.outcome.created.key.secret_access_key}"] * self.outcome.is_new
            self.show_as_text(f"link\n{self._link}", *secret)
        elif event.key == "tab":
            self._shows_authority = not self._shows_authority and bool(self.outcome.drive.fingerprint)
        elif event.key == "l" or self.outcome.is_new:
            self.app.copy_to_clipboard(self._link if event.key == "l" else self.outcome.created.key.secret_access_key)
            self._copied = "Copied."
        self.draw()

    def _draw_login(self, login: DeviceLogin) -> None:
        if not self._link:
            self._link, self._expires_s = login_link(login.drive.url, login.created.key), self._now_s() + LINK_S
        columns, lines = self.app.size.width - _BORDER - 2 * _GAP, self.app.size.height
        url = login.drive.url + AUTHORITY_PATH if self._shows_authority else self._link
        is_drawn = self.glyphs.box != "ascii" and (self._shows_authority or not self._hidden)
        room = columns - _GAP - _TEXT_WIDTH_MIN
        code = (code_within(url, room, lines - _BORDER) or code_within(url, room, lines)) if is_drawn else ()
        beside = size_of(code)[0] + _GAP if code else 0
        width = min(columns - beside, _TEXT_WIDTH_MAX if code else self.line_width)
        text = self._authority_lines(login, width) if self._shows_authority else self._login_lines(login, width)
        if is_drawn and not code:
            text.insert(0, cell("Enlarge the window to see the QR code.", "warn"))
        self._code.set_code(code)
        self._text.set_lines(text)
        styles = self._frame.styles
        styles.padding, styles.max_width, styles.max_height = (0, _GAP), "100%", "100%"
        # With a long host name, the code needs all 24 lines of a small terminal.
        styles.border_top = styles.border_bottom = ("none", "black") if size_of(code)[1] > lines - _BORDER else None
        styles.width = beside + width + _BORDER + 2 * _GAP

    def _login_lines(self, login: DeviceLogin, width: int) -> list[Cell]:
        key, notes = login.created.key, [cell(f"Note: {grant}.", "warn") for grant in login.created.grants[:1]]
        if login.drive.fingerprint:
            notes.append(cell("A new device first needs the certificate: press tab.", "warn"))
        if reach_of(login.drive.url) is Reach.THIS_MACHINE:
            notes.append(cell("This works only on the node's machine.", "warn"))
        until = fmt.when(self._expires_s).rpartition(" ")[2]
        return [
            *self.paragraphs([f"The code and the link sign in until {until}.", *notes], width),
            (),
            cell("address", "dim"),
            *unbroken(fmt.printable(login.drive.url), width),
            cell("name", "dim"),
            *unbroken(fmt.printable(key.name), width),
            *self._secret_lines(login, width),
            cell(self._copied, "dim"),
            self.buttons([("l", "Copy the link")]),
            *[self.buttons([("c", "Copy the secret")])] * login.is_new,
            self.buttons([TEXT_KEY]),
            self.buttons([*[("tab", "Certificate")] * bool(login.drive.fingerprint), ("esc", "Close")]),
        ]

    def _secret_lines(self, login: DeviceLogin, width: int) -> list[Cell]:
        if not login.is_new:
            return []
        label = cell("secret, shown only now", "dim")
        if self._hidden:
            return [label, cell("hidden for a screenshot: press s", "dim")]
        return [label, *unbroken(login.created.key.secret_access_key, width)]

    def _authority_lines(self, login: DeviceLogin, width: int) -> list[Cell]:
        steps = [
            "1. Scan the code, and continue past the browser's warning.",
            "2. Install the download as a CA certificate in the settings.",
            "3. On an iPhone, turn it on in Certificate Trust Settings.",
        ]
        return [
            *self.paragraphs(steps, width),
            (),
            cell("address", "dim"),
            *unbroken(fmt.printable(login.drive.url + AUTHORITY_PATH), width),
            cell("its SHA-256 must be", "dim"),
            *unbroken(fmt.printable(login.drive.fingerprint).replace(":", " "), _FINGERPRINT_WIDTH),
            (),
            self.buttons([("tab", "Access key"), ("esc", "Close")]),
        ]


def _effect(route: DriveRoute, existing: AccessEntry | None) -> list[str | Cell]:
    """Return the paragraphs that say what Enter will do."""
    if route.problem:
        return []
    effect = [f"It uses the drive at {route.running.url}."] if route.running else drive_start(route)
    if not existing:
        return [*effect]
    rights, scope = describe_access(existing)
    return [f"Enter shows a new code for this key ({rights}: {scope}). For a new device, type another name.", *effect]
