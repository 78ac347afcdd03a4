"""The dialog that turns a node's S3 gateway on or off, and then shows what an S3 program needs."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from enum import StrEnum
from typing import Any

from textual.app import ComposeResult

from dfs_core.client import S3Setting
from dfs_core.gateway.http.endpoint import AUTHORITY_PATH, S3_PORT
from dfs_core.gateway.http.urls import Reach, reach_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.sharing.address_fields import BAD_PORT, port_number
from dfs_tui.sharing.detail import client_endpoint
from dfs_tui.sharing.render import S3_STOPS
from dfs_tui.sharing.state import ALL_ADDRESSES, LOOPBACK
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.sections import labelled
from dfs_tui.widgets.text_lines import Lines

_EXPOSED = (
    "Anybody who can reach that machine, maybe also from the internet, can try an access key, and use the buckets that"
    " are public. The gateway uses HTTPS."
)


class S3Audience(StrEnum):
    """Who can connect to the gateway. The values are the labels in the dialog."""

    MACHINE = "only programs on the node's machine"
    NETWORK = "other machines too"
    NOBODY = "nobody: turn S3 off"


class S3Dialog(FormDialog[S3Audience, S3Setting]):
    """A dialog that changes the `current` setting of `node`. `change(listen)` returns a message on failure."""

    def __init__(
        self,
        node: str,
        current: S3Setting,
        change: Callable[[str], Coroutine[Any, Any, S3Setting | str]],
        glyphs: Glyphs,
    ) -> None:
        host, _, port = current.listen.rpartition(":")
        self._hosts = {S3Audience.MACHINE: LOOPBACK, S3Audience.NETWORK: ALL_ADDRESSES}
        choice = S3Audience.MACHINE
        if current.listen:
            if reach_of(f"//{current.listen}") is not Reach.THIS_MACHINE:
                choice = S3Audience.NETWORK
            self._hosts[choice] = host  # the owner may have limited it to one network
        super().__init__(tuple(S3Audience if current.listen else self._hosts), choice, glyphs)
        self.heading = f"S3 on {node}"
        self._current = current
        self._change = change
        self._usual_port = int(port or S3_PORT)
        self._port = Field(id="port", compact=True, placeholder=str(self._usual_port))
        self._port_row = self.field("port", self._port)
        self._text = Lines("s3-text")

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self._port_row, self._text)

    def _listen(self) -> str | None:
        """Return the setting that the form describes, or None if the port is invalid."""
        if self.choice is S3Audience.NOBODY:
            return ""
        port = port_number(self._port.value, self._usual_port)
        return None if port is None else f"{self._hosts[self.choice]}:{port}"

    def submit(self) -> Coroutine[Any, Any, S3Setting | str] | None:
        listen = self._listen()
        return None if listen is None else self._change(listen)

    def draw(self) -> None:
        self._port_row.display = self.outcome is None
        if self.outcome is not None:
            self._text.set_lines([*self._result_lines(self.outcome), (), self.buttons([("esc", "Close")])])
            return
        effect = self.paragraphs(self._effect(), self.line_width)
        status = self.status_lines(BAD_PORT if self._listen() is None else "")
        verb = "Turn off" if self.choice is S3Audience.NOBODY else "Turn on"
        buttons = self.buttons([("enter", verb), ("up down", "Who"), ("esc", "Cancel")])
        self._text.set_lines([*self.choice_lines("who"), (), *effect, *status, (), buttons])

    def _effect(self) -> list[str | Cell]:
        url = self._current.url
        if self.choice is S3Audience.NOBODY:
            return [S3_STOPS]
        if url and self._listen() == self._current.listen:
            return [f"S3 is on at {url}. Enter changes nothing, and shows the settings for a program."]
        effect: list[str | Cell] = [
            "Enter starts the S3 gateway. It keeps running with the node, also after a restart."
        ]
        if url:
            effect.append(f"Programs that use {url} will need the new address.")
        if self.choice is S3Audience.NETWORK:
            effect.append(cell(_EXPOSED, "warn"))
        return effect

    def _result_lines(self, s3: S3Setting) -> list[Cell]:
        if not s3.listen:
            return [cell("S3 is off.")]
        fields = [("endpoint", client_endpoint(s3.url)), ("region", "us-east-1")]
        steps = [f"Each program needs an access key: close this, and press {KEY_OF['add_access']}."]
        if s3.fingerprint:
            fields += [("authority", s3.url + AUTHORITY_PATH), ("SHA-256", s3.fingerprint.replace(":", " "))]
            steps.insert(
                0, "Programs must trust this certificate authority, and the port must be open in the firewall."
            )
        lines = [line for label, text in fields for line in labelled(label, text, self.line_width)]
        return [cell("S3 is on.", "good"), (), *lines, (), *self.paragraphs(steps, self.line_width)]
