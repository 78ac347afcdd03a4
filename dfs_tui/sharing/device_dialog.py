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
from dfs_tui.widgets.qr_code import Code, QrCode, code_within, size_of
from dfs_tui.widgets.text_lines import Lines

_BORDER = 2  # of the frame, both sides together
_GAP = 1  # the frame's padding on each side, and the space between the QR code and the text
_TEXT_WIDTH_MIN, _TEXT_WIDTH_MAX = 28, 48
_FINGERPRINT_WIDTH = 24  # eight bytes on a line


class DeviceDialog(FormDialog[DriveAudience, DeviceLogin]):
    """A dialog that asks for a device's name and folders, and who may connect to the drive.

    `key_named` returns an existing access key, which gets a new code. `route_to(audience)` returns the drive that would
    be used. `doubts` returns the warnings that the user must confirm with a second enter, and `add` does the work. The
    last two return a message on failure.

    Once `add` has succeeded, its result is in `outcome`, and the device's login takes the place of the form.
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
        # If a drive is already open to the network, the user has made that choice before.
        serves_network = route_to(DriveAudience.NETWORK).running is not None
        choices = (DriveAudience.NETWORK,) if serves_network else tuple(DriveAudience)
        # Enter must not replace a drive that the user has limited to its machine.
        is_limited = not serves_network and route_to(DriveAudience.MACHINE).running is not None
        super().__init__(choices, DriveAudience.MACHINE if is_limited else DriveAudience.NETWORK, glyphs)
        self._route_to = route_to
        self._doubts = doubts
        self._add = add
        self._now_s = now_s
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
        self._address = Field(id="address", compact=True, placeholder=URL_HINT)
        self._port_row = self.field("port", self._port)
        self._quota_row = self.field("quota", self._quota)
        self._form_rows = (
            self.field("name", self._key_name),
            self.field("folders", self._folders),
            self._port_row,
            self.field("URL", self._address),
            self._quota_row,
        )
        self._code = QrCode()
        self._text = Lines("device-text")
        self._link = ""
        self._expires_s = 0.0
        self._shows_authority = False  # the login's second page, about the certificate, is shown
        self._hides_secrets = False
        self._copied_note = ""

    def suggest(self, name: str, address: str) -> None:
        """Fill in the form before it is shown. Typing replaces these texts."""
        self._key_name.value = name
        self._address.value = address

    def compose(self) -> ComposeResult:
        code_and_text = Horizontal(self._code, self._text)
        code_and_text.styles.height = "auto"
        self._code.display = False
        self._code.styles.margin = (0, _GAP, 0, 0)
        self._text.styles.width = "1fr"
        self._frame = self.frame(self.heading, *self._form_rows, code_and_text)
        yield self._frame

    def on_unmount(self) -> None:
        self.outcome = None
        self._link = ""

    def hide_secrets(self) -> None:
        self._hides_secrets = True
        self.draw()

    def draw(self) -> None:
        for row in self._form_rows:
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
        """Check the form, and return the work to do. Returns None if a field is wrong, or the route has a problem."""
        name = self._key_name.value.strip()
        folders = _only_folders(self._folders.value)
        route = self._shown_route
        is_new_key = not self._key_named(name)
        try:
            quota_bytes = parse_quota(self._quota.value) if is_new_key else None
        except InvalidInput as error:
            self.error = fmt.printable(str(error))
            self.set_focus(self._quota)
            return None
        port = port_number(self._port.value, route.port)
        if not name:
            self.error = "Type a name."
        elif name == SIGNER:
            self.error = f"The name {SIGNER} is reserved."
        elif is_new_key and not folders:
            self.error = "Type the folders that the device may use."
            self.set_focus(self._folders)
        elif port is None:
            self.error = BAD_PORT
        elif (address := drive_address(self._address.value)) is None:
            self.error = BAD_URL
            self.set_focus(self._address)
        elif not route.problem:
            permission = Permission.READ if self._read_only else Permission.OBJECTS
            new_key = NewAccessKey(name, permission, folders, quota_bytes)
            return self._share(new_key, replace(route, port=port, address=address))
        return None

    async def _share(self, new: NewAccessKey, route: DriveRoute) -> DeviceLogin | str:
        """Do the work, unless the user has not yet seen a doubt about it, such as a folder that may be mistyped."""
        doubts = await self._doubts(new)
        if isinstance(doubts, str):  # an error message
            return doubts
        if doubts and doubts != self._shown_doubts:
            self._shown_doubts = doubts
            return fmt.printable(" ".join([*doubts, "Correct that, or press enter again to go on."]))
        return await self._add(new, route)

    def _draw_form(self) -> None:
        if not self.is_working:
            self._shown_route = self._route_to(self.choice)
        route = self._shown_route
        self._port_row.display = bool(route.host)
        self._port.placeholder = str(route.port)
        existing = self._key_named(self._key_name.value.strip())
        self._quota_row.display = existing is None
        effect = self.paragraphs(_effect(route, existing), self.line_width)
        keys = [("enter", "Share"), ("tab", "Next field")]
        if len(self._choices) > 1:
            keys.append(("up down", "Who"))
        buttons = self.buttons([*keys, ("esc", "Cancel")])
        choices = self.choice_lines("who")
        if not existing:
            choices.insert(0, self._permission_line())
        self._text.set_lines([*choices, (), *effect, *self.status_lines(route.problem), (), buttons])

    # -- the login

    def on_key(self, event: events.Key) -> None:
        login = self.outcome
        if login is None or event.key not in ("c", "l", "s", "t", "tab"):
            return
        event.stop()
        event.prevent_default()
        self._copied_note = ""
        secret = login.created.key.secret_access_key
        if event.key == "s":
            self._hides_secrets = False
        elif event.key == "t":
            texts = [f"link\n{self._link}"]
            if login.is_new:
                texts.append(f"secret\n{secret}")
            self.show_as_text(*texts)
        elif event.key == "tab" and login.drive.fingerprint:
            self._shows_authority = not self._shows_authority
        elif event.key == "l":
            self._copy(self._link)
        elif event.key == "c" and login.is_new:
            self._copy(secret)
        self.draw()

    def _copy(self, text: str) -> None:
        self.app.copy_to_clipboard(text)
        self._copied_note = "Copied."

    def _draw_login(self, login: DeviceLogin) -> None:
        """Draw the QR code with the text beside it, and fit the frame around them."""
        if not self._link:
            self._link = login_link(login.drive.url, login.created.key)
            self._expires_s = self._now_s() + LINK_S
        inner_width = self.app.size.width - _BORDER - 2 * _GAP
        height = self.app.size.height
        url = login.drive.url + AUTHORITY_PATH if self._shows_authority else self._link
        is_secret_hidden = self._hides_secrets and not self._shows_authority  # the link signs in, so it is a secret
        wants_code = self.glyphs.box != "ascii" and not is_secret_hidden

        code: Code = ()
        if wants_code:
            code_width_max = inner_width - _GAP - _TEXT_WIDTH_MIN
            # With a long host name, the code needs all 24 lines of a small terminal, and the border gives way.
            code = code_within(url, code_width_max, height - _BORDER) or code_within(url, code_width_max, height)
        code_width, code_height = size_of(code)
        if code:
            text_left = code_width + _GAP
            text_width = min(inner_width - text_left, _TEXT_WIDTH_MAX)
        else:
            text_left = 0
            text_width = min(inner_width, self.line_width)

        if self._shows_authority:
            text = self._authority_lines(login, text_width)
        else:
            text = self._login_lines(login, text_width)
        if wants_code and not code:
            text.insert(0, cell("Enlarge the window to see the QR code.", "warn"))
        self._code.set_code(code)
        self._text.set_lines(text)
        self._fit_frame(text_left + text_width, has_room_for_border=code_height <= height - _BORDER)

    def _fit_frame(self, content_width: int, *, has_room_for_border: bool) -> None:
        styles = self._frame.styles
        styles.padding = (0, _GAP)
        styles.max_width = "100%"
        styles.max_height = "100%"
        # With None, the border of the style sheet applies.
        styles.border_top = styles.border_bottom = None if has_room_for_border else ("none", "black")
        styles.width = content_width + _BORDER + 2 * _GAP

    def _login_lines(self, login: DeviceLogin, width: int) -> list[Cell]:
        notes = [cell(f"Note: {warning}.", "warn") for warning in login.created.warnings[:1]]
        if login.drive.fingerprint:
            notes.append(cell("A new device first needs the certificate: press tab.", "warn"))
        if reach_of(login.drive.url) is Reach.THIS_MACHINE:
            notes.append(cell("This works only on the node's machine.", "warn"))
        _, _, time_of_expiry = fmt.when(self._expires_s).rpartition(" ")
        return [
            *self.paragraphs([f"The code and the link sign in until {time_of_expiry}.", *notes], width),
            (),
            cell("address", "dim"),
            *unbroken(fmt.printable(login.drive.url), width),
            cell("name", "dim"),
            *unbroken(fmt.printable(login.created.key.name), width),
            *self._secret_lines(login, width),
            cell(self._copied_note, "dim"),
            *self._login_buttons(login),
        ]

    def _login_buttons(self, login: DeviceLogin) -> list[Cell]:
        lines: list[Cell] = [self.buttons([("l", "Copy the link")])]
        if login.is_new:
            lines.append(self.buttons([("c", "Copy the secret")]))
        lines.append(self.buttons([TEXT_KEY]))
        if login.drive.fingerprint:
            lines.append(self.buttons([("tab", "Certificate"), ("esc", "Close")]))
        else:
            lines.append(self.buttons([("esc", "Close")]))
        return lines

    def _secret_lines(self, login: DeviceLogin, width: int) -> list[Cell]:
        if not login.is_new:
            return []
        label = cell("secret, shown only now", "dim")
        if self._hides_secrets:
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


def _only_folders(typed: str) -> str:
    """Return the names in `typed`, each with a final slash, so that '*' is a folder's name and no wildcard."""
    names = (name.strip().strip("/") for name in typed.split(","))
    return ",".join(f"{name}/" for name in names if name)


def _effect(route: DriveRoute, existing: AccessEntry | None) -> list[str | Cell]:
    """Return the paragraphs that say what Enter will do."""
    if route.problem:
        return []
    effect = [f"It uses the drive at {route.running.url}."] if route.running else drive_start(route)
    if not existing:
        return [*effect]
    rights, scope = describe_access(existing)
    return [f"Enter shows a new code for this key ({rights}: {scope}). For a new device, type another name.", *effect]
