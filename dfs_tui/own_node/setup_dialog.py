"""The form that creates, joins or restores a cluster. It stays open after a failure, for another attempt."""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine, Mapping, Sequence
from pathlib import Path
from typing import Any, ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from dfs_core.client.connections.name_query import name_in_use
from dfs_core.client.texts.pasted_invitation import Invitation, has_secret, is_recovery_sheet
from dfs_core.local.run_modes import RunMode
from dfs_core.sync.service.config import SyncedFolder
from dfs_tui.cluster.connect import is_path
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.source import SourceError
from dfs_tui.own_node.commands import Setup, Way
from dfs_tui.own_node.invitation_field import InvitationField
from dfs_tui.own_node.lock_switch import LockSwitch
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
    " the dashboard offers to start it.",
}
_ROLES = {
    "full": "a full node, which stores and reads files",
    "vault": "a vault or witness, which cannot read files",
    "operator": "an operator, which uses the cluster without a node",
}
_FOLDERS_WIDTH = 30
_VERBS = {Way.CREATE: "Create", Way.JOIN: "Join", Way.RESTORE: "Restore"}
_IS_SHEET = "This is a recovery sheet, not an invitation. Enter goes on to Restore from a vault."
_MISPLACED_SECRET = {
    Way.CREATE: "A new cluster needs no invitation or sheet. To use one, cancel and choose Join or Restore.",
    Way.JOIN: "Only the first field takes an invitation or a sheet. ctrl+u clears a field.",
    Way.RESTORE: "No field takes a sheet or an invitation. The command asks for the sheet later.",
}
_RESTORES = (
    "Only if all full nodes are lost, and never as a test: the new node takes the vault. The command asks for the"
    " recovery sheet, and asks again before it restores."
)


class SetupDialog(FormDialog[RunMode, Setup]):
    """A form for a new node. It closes once `create` has succeeded; its `outcome` is then what was created.

    `directories` has the usual data directory of each possible mode. `invitation` is the initial text of that field.
    `create` returns its argument, or an error message. If the user gives a recovery sheet in place of an invitation,
    the form closes with `wants_restore`. `folders` are the synced folders that it offers to take along.
    """

    takes_text = True
    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("ctrl+o", "switch_option", show=False, priority=True),
        Binding("ctrl+t", "switch_theft", show=False, priority=True),
    ]

    def __init__(
        self,
        title: str,
        way: Way,
        directories: Mapping[RunMode, Path],
        create: Callable[[Setup], Coroutine[Any, Any, Setup | str]],
        glyphs: Glyphs,
        *,
        invitation: str,
        leaves_practice: bool,
        folders: Sequence[SyncedFolder] = (),
    ) -> None:
        super().__init__(list(directories), next(iter(directories)), glyphs)
        self.heading = title
        self._directories = directories
        self._create = create
        self._way = way
        self._joins = way is Way.JOIN
        self.wants_restore = False
        self._has_autolock = False
        self._ignores_full_nodes = False
        self._lock = LockSwitch()
        self._leaves_practice = leaves_practice
        self._folders = () if way is Way.RESTORE else folders
        self._takes_folders = True
        self._warned_name = ""
        self._invitation = InvitationField(invitation)
        self._vaults = Field(
            id="vaults", compact=True, placeholder="HOST:PORT or its directory; commas between several"
        )
        self._time = Field(id="time", compact=True, placeholder="the newest state; or such as 2026-12-01 18:00")
        self._node_name = Field(id="name", compact=True, placeholder=os.uname().nodename)
        self._directory = Field(id="directory", compact=True)
        self._capacity = Field(id="capacity", compact=True, placeholder="90% of the free space; or such as 500G")
        self._port = Field(id="port", compact=True, placeholder="7420; open it in the firewall")
        self._plain_fields = (self._vaults, self._time, self._node_name, self._directory, self._capacity, self._port)
        self._node_rows = [
            self.field("directory", self._directory),
            self.field("space", self._capacity),
            self.field("port", self._port),
        ]
        self._text = Lines("setup-text")

    def compose(self) -> ComposeResult:
        first = [self.field("invitation", self._invitation)] if self._joins else []
        if self._way is Way.RESTORE:
            first += [self.field("vault", self._vaults), self.field("as of", self._time)]
        else:
            first.append(self.field("name", self._node_name))
        yield self.frame(self.heading, *first, *self._node_rows, self._text)

    def action_switch_option(self) -> None:
        """Switch autolock for a restore, and otherwise the synced folders."""
        if self.is_working:
            return
        if self._way is Way.RESTORE:
            self._has_autolock = not self._has_autolock
        else:
            self._takes_folders = not self._takes_folders
        self.draw()

    def action_switch_theft(self) -> None:
        """Switch whether a restore goes ahead although the old full nodes still run, and otherwise the lock."""
        if self.is_working:
            return
        if self._way is Way.RESTORE:
            self._ignores_full_nodes = not self._ignores_full_nodes
        else:
            self._lock.switch(self._read_invitation()[0])
        self.draw()

    def _offered_folders(self, invitation: Invitation | None) -> Sequence[SyncedFolder]:
        return () if invitation is not None and invitation.role == "vault" else self._folders

    def _folders_line(self) -> Cell:
        names = fmt.names_or_count([fmt.tilde(one.path) for one in self._folders], "folders")
        names = fmt.clip_middle(fmt.printable(names), _FOLDERS_WIDTH, self.glyphs.ellipsis)
        state = f"take {names} along" if self._takes_folders else f"leave {names} behind"
        return ("sync".ljust(11), "dim"), (state, ""), ("  ctrl+o", "accent"), (" Switch", "")

    def draw(self) -> None:
        if self.outcome is not None or self.wants_restore:
            if self.is_active:
                self.dismiss(None)
            return
        invitation, problem = self._read_invitation()
        has_node = invitation is None or invitation.role != "operator"
        for row in self._node_rows:
            row.display = has_node
        self._directory.placeholder = fmt.printable(fmt.tilde(str(self._directories[self.choice])))
        keys = [("enter", "Go on" if problem == _IS_SHEET else _VERBS[self._way]), ("tab", "Next field")]
        lines: list[Cell] = []
        if self._way is Way.RESTORE:
            state = "on" if self._has_autolock else "off; turn it on if the lost nodes had it"
            lines.append((("autolock".ljust(11), "dim"), (state, ""), ("  ctrl+o", "accent")))
            fate = "stolen; restore even if they still run" if self._ignores_full_nodes else "lost; switch if stolen"
            lines.append((("old nodes".ljust(11), "dim"), (fate, ""), ("  ctrl+t", "accent")))
        lines += self._lock.lines(invitation)
        if self._offered_folders(invitation):
            lines.append(self._folders_line())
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
            text += self._lock.advice(invitation)
        elif self._joins:
            text = ["To get an invitation, press A in the dashboard of the cluster."]
        elif self._way is Way.RESTORE:
            text = [_RESTORES]
        else:
            text = ["This machine becomes the first node of a new cluster."]
        if invitation is None or invitation.role != "operator":
            text.append(_MODES[self.choice])
        if self._leaves_practice:
            is_taken = self._takes_folders and self._offered_folders(invitation)
            kept = "Only synced folders come along." if is_taken else "Its files are not moved."
            text.append(f"The practice cluster stops. {kept}")
        return text

    def _read_invitation(self) -> tuple[Invitation | None, str]:
        """Return the invitation in the field, or why there is none. An empty field has neither."""
        return (None, _IS_SHEET) if is_recovery_sheet(self._invitation.value) else self._invitation.read()

    def submit(self) -> Coroutine[Any, Any, Setup | str] | None:
        invitation, problem = self._read_invitation()
        self.wants_restore = problem == _IS_SHEET
        if self._joins and invitation is None:
            self.error = problem or "Paste the invitation first."
            return None
        if any(has_secret(field.value) for field in self._plain_fields):  # other users can read a command line
            self.error = _MISPLACED_SECRET[self._way]
            return None
        try:
            typed = self._directory.value.strip()
            directory = expand_home(typed).absolute() if typed else self._directories[self.choice]
            options = [*self._options(), *self._lock.options(invitation)]
        except SourceError as error:
            self.error = fmt.printable(str(error))
            return None
        self._invitation.select_all()  # after a failure, a new invitation replaces this one
        folders = self._offered_folders(invitation) if self._takes_folders else ()
        return self._warn_or_create(Setup(self._way, self.choice, directory, options, invitation, folders=folders))

    async def _warn_or_create(self, setup: Setup) -> Setup | str:
        """Create the node, unless the user has not yet seen that its name is in use."""
        name = await name_in_use(setup.invitation, self._node_name.value.strip()) if setup.invitation else ""
        if name in ("", self._warned_name):
            return await self._create(setup)
        self._warned_name = name
        self.call_later(self._node_name.focus)
        return (
            f"The name {name} is in use. Type another. Enter again keeps it, as for a replacement: both machines then"
            " get a suffix, until one is removed or renamed."
        )

    def _options(self) -> list[str]:
        """Return the options of the command. Raises SourceError if a field cannot be used."""
        port = self._port.value.strip()
        values = {
            "name": self._node_name.value.strip(),
            "capacity": self._capacity.value.strip(),
            "listen": f"0.0.0.0:{port}" if port.isdecimal() else port,
            "at": self._time.value.strip(),
        }
        options = [f"--{name}={value}" for name, value in values.items() if value]
        if self._way is not Way.RESTORE:
            return options
        vaults = [_vault(each.strip()) for each in self._vaults.value.split(",") if each.strip()]
        if not vaults:
            raise SourceError("Enter the address of a vault first, such as vault.example:7420.")
        if self._has_autolock:
            options.append("--autolock")
        if self._ignores_full_nodes:
            options.append("--ignore-full-nodes")
        return [*(f"--from={vault}" for vault in vaults), *options]


def _vault(typed: str) -> str:
    """Return a value for --from. No shell expands a path, and a host alone means the usual port."""
    if ":" in typed:
        return typed
    return str(expand_home(typed).absolute()) if is_path(typed) else f"{typed}:7420"
