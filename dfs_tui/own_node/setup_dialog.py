"""The form that creates a cluster on this machine, or joins one. It stays open after a failure, for another attempt."""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Mapping
from pathlib import Path
from typing import Any

from textual.app import ComposeResult

from dfs_core.client import InvalidInput
from dfs_core.client.texts.pasted_invitation import Invitation, invitation_in
from dfs_core.local.run_modes import RunMode
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes.secret_dialog import SecretField
from dfs_tui.own_node.commands import Setup
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.text_lines import Lines

_MODES = {
    RunMode.SYSTEM: "It starts at boot. sudo may ask for your password. You join the group dfs, and your synced"
    " folders keep running after you log out.",
    RunMode.USER: "It runs under your account, and restarts by itself.",
    RunMode.BACKGROUND: "No service can be installed here. The node keeps running after you quit; after a reboot,"
    " open the dashboard and press S.",
}
_ROLES = {
    "full": "a full node, which stores and reads files",
    "vault": "a vault or witness, which cannot read files",
    "operator": "an operator, which uses the cluster without a node",
}


class SetupDialog(FormDialog[RunMode, Setup]):
    """A form for a new node. It closes once `create` has succeeded; its `outcome` is then what was created.

    `directories` has the usual data directory of each possible mode. `invitation` is the initial text of that field,
    or None for a new cluster. `create` returns its argument, or an error message.
    """

    takes_text = True

    def __init__(
        self,
        title: str,
        directories: Mapping[RunMode, Path],
        create: Callable[[Setup], Coroutine[Any, Any, Setup | str]],
        glyphs: Glyphs,
        *,
        invitation: str | None,
        leaves_practice: bool,
    ) -> None:
        super().__init__(list(directories), next(iter(directories)), glyphs)
        self.heading = title
        self._directories = directories
        self._create = create
        self._joins = invitation is not None
        self._leaves_practice = leaves_practice
        self._invitation = SecretField()
        self._invitation.placeholder = "paste it, or the whole line with it"
        self._invitation.value = " ".join((invitation or "").split())
        self._node_name = Field(id="name", compact=True, placeholder=os.uname().nodename)
        self._directory = Field(id="directory", compact=True)
        self._capacity = Field(id="capacity", compact=True, placeholder="90% of the free space; or such as 500G")
        self._port = Field(id="port", compact=True, placeholder="7420; open it in the firewall")
        self._node_rows = [
            self.field("directory", self._directory),
            self.field("space", self._capacity),
            self.field("port", self._port),
        ]
        self._text = Lines("setup-text")

    def compose(self) -> ComposeResult:
        first = [self.field("invitation", self._invitation)] if self._joins else []
        yield self.frame(self.heading, *first, self.field("name", self._node_name), *self._node_rows, self._text)

    def draw(self) -> None:
        if self.outcome is not None:
            if self.is_active:
                self.dismiss(None)
            return
        invitation, problem = self._read_invitation()
        has_node = invitation is None or invitation.role != "operator"
        for row in self._node_rows:
            row.display = has_node
        self._directory.placeholder = fmt.printable(fmt.tilde(str(self._directories[self.choice])))
        keys = [("enter", "Join" if self._joins else "Create"), ("tab", "Next field")]
        lines: list[Cell] = []
        if has_node:
            lines += self.choice_lines("run as".ljust(11))
        if has_node and len(self._choices) > 1:
            keys.append(("up down", "Run as"))
        about = self.status_lines(problem) or self.paragraphs(self._about(invitation), self.line_width)
        self._text.set_lines([*lines, (), *about, (), self.buttons([*keys, ("esc", "Cancel")])])

    def _about(self, invitation: Invitation | None) -> list[str | Cell]:
        text: list[str | Cell]
        if invitation is not None:
            text = [cell(f"This machine becomes {_ROLES[invitation.role]}.", "good")]
            if invitation.asks_for_autolock:
                text.append("Like the inviting node, it gets autolock.")
        elif self._joins:
            text = ["To get an invitation, press A in the dashboard of the cluster."]
        else:
            text = ["This machine becomes the first node of a new cluster."]
        if invitation is None or invitation.role != "operator":
            text.append(_MODES[self.choice])
        if self._leaves_practice:
            text.append("The practice cluster stops. Its files are not moved.")
        return text

    def _read_invitation(self) -> tuple[Invitation | None, str]:
        """Return the invitation in the field, or why there is none. An empty field has neither."""
        if not self._invitation.value.strip():
            return None, ""
        try:
            return invitation_in(self._invitation.value), ""
        except InvalidInput as error:
            return None, f"Not usable: {error.problem}. ctrl+u clears the field."

    def submit(self) -> Coroutine[Any, Any, Setup | str] | None:
        invitation, problem = self._read_invitation()
        if self._joins and invitation is None:
            self.error = problem or "Paste the invitation first."
            return None
        try:
            typed = self._directory.value.strip()
            directory = expand_home(typed).absolute() if typed else self._directories[self.choice]
        except SourceError as error:
            self.error = fmt.printable(str(error))
            return None
        port = self._port.value.strip()
        values = {
            "name": self._node_name.value.strip(),
            "capacity": self._capacity.value.strip(),
            "listen": f"0.0.0.0:{port}" if port.isdecimal() else port,
        }
        options = {name: value for name, value in values.items() if value}
        self._invitation.select_all()  # after a failure, a new invitation replaces this one
        return self._create(Setup(self.choice, directory, options, invitation))
