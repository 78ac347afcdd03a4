"""The dialog that sets or removes the cluster's shared address, and then shows what devices need."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from enum import StrEnum
from typing import Any

from textual.app import ComposeResult

from dfs_core.client import PeerStatus, SharedAddress
from dfs_core.client.texts.shared_address_text import change_notes
from dfs_tui.sharing.detail import shared_address_section
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.text_lines import Lines

_SETS = (
    "The drive and S3 of every full node then serve this address with one certificate authority, and links use it."
    ' This starts no gateway. Afterwards, choose "Set up failover" on each machine.',
    "Choose the name now: a later one needs another authority on each device.",
)
_REMOVES = "New links then lead to single machines. The cluster keeps the authority, in case you set the address again."


class Use(StrEnum):
    """Whether the cluster has a shared address. The values are the labels in the dialog."""

    SET = "this address"
    NONE = "no shared address"


class SharedAddressDialog(FormDialog[Use, SharedAddress]):
    """A dialog that changes `current`. `change(address, name)` returns a message on failure."""

    heading = "Shared address"

    def __init__(
        self,
        current: SharedAddress,
        peers: Sequence[PeerStatus],
        change: Callable[[str, str], Coroutine[Any, Any, SharedAddress | str]],
        glyphs: Glyphs,
    ) -> None:
        super().__init__(tuple(Use) if current.address else (Use.SET,), Use.SET, glyphs)
        self._current, self._peers, self._change = current, peers, change
        hint = "one that no machine has, such as 192.168.1.100"
        self._address = Field(current.address, id="address", compact=True, placeholder=hint)
        self._host = Field(current.name, id="name", compact=True, placeholder="optional, such as files.example.org")
        self._rows = self.field("address", self._address), self.field("name", self._host)
        self._text = Lines("shared-address-text")

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, *self._rows, self._text)

    def submit(self) -> Coroutine[Any, Any, SharedAddress | str] | None:
        if self.choice is Use.NONE:
            return self._change("", "")
        if address := self._address.value.strip():
            return self._change(address, self._host.value.strip())
        self.error = "Type an address."
        return None

    def draw(self) -> None:
        for row in self._rows:
            row.display = self.outcome is None
        if self.outcome is not None:
            self._text.set_lines([*self._result_lines(self.outcome), (), self.buttons([("esc", "Close")])])
            return
        sets, can_remove = self.choice is Use.SET, bool(self._current.address)
        choices = self.choice_lines("use") if can_remove else []
        effect = self.paragraphs(_SETS if sets else [_REMOVES], self.line_width)
        keys = [("enter", "Set it" if sets else "Remove it"), ("tab", "Next field")]
        keys += [*[("up down", "Use")] * can_remove, ("esc", "Cancel")]
        self._text.set_lines([*choices, (), *effect, *self.status_lines(), (), self.buttons(keys)])

    def _result_lines(self, shared: SharedAddress) -> list[Cell]:
        if not shared.address:
            return [cell("The cluster has no shared address.")]
        changes = change_notes(self._current, shared, self._peers)
        notes = [fmt.printable(f"{note[0].upper()}{note[1:]}.") for note in changes]
        return [
            *shared_address_section(shared, (), self.line_width).lines,
            (),
            *self.paragraphs(notes, self.line_width),
        ]
