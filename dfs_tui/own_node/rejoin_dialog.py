"""The form with which a removed node joins again. It stays open after a failure, for another attempt."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any, ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from dfs_core.client.texts.pasted_invitation import Invitation
from dfs_core.local.machine_state import Machine
from dfs_tui.own_node.invitation_field import InvitationField
from dfs_tui.own_node.lock_switch import LockSwitch
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.form_dialog import FormDialog
from dfs_tui.widgets.text_lines import Lines

_FILES_FIRST, _ONLY_JOIN = "get its files back, then join", "only join"
_GETS_FILES = (
    "First, 'recovery files' asks for the recovery sheet, and saves the files that the cluster lacks. The dashboard"
    " then offers to store them."
)
_LOSES_FILES = "The cluster may then delete the data of files that only this machine knows."


class RejoinDialog(FormDialog[str, bool]):
    """A form for the invitation.

    `rejoin` gets it, whether to get the files first, and the command's options. It returns True or an error.
    """

    takes_text = True
    BINDINGS: ClassVar[list[BindingType]] = [Binding("ctrl+t", "switch_lock", show=False, priority=True)]

    def __init__(
        self,
        machine: Machine,
        rejoin: Callable[[Invitation, bool, Sequence[str]], Coroutine[Any, Any, bool | str]],
        glyphs: Glyphs,
        *,
        invitation: str,
        gets_files: bool,
    ) -> None:
        choices = [_ONLY_JOIN] if machine.role == "vault" else [_FILES_FIRST, _ONLY_JOIN]
        super().__init__(choices, choices[0] if gets_files else _ONLY_JOIN, glyphs)
        self.heading = "Join again"
        self._machine, self._rejoin = machine, rejoin
        self._invitation = InvitationField(invitation)
        self._lock = LockSwitch()
        self._text = Lines("setup-text")

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self.field("invitation", self._invitation), self._text)

    def action_switch_lock(self) -> None:
        if not self.is_working:
            self._lock.switch(self._read()[0])
            self.draw()

    def draw(self) -> None:
        if self.outcome is not None:
            if self.is_active:
                self.dismiss(None)
            return
        has_choice = len(self._choices) > 1
        role = "a vault or a witness, as before" if self._machine.role == "vault" else "a full node"
        text = [
            f"To get an invitation, press A in the dashboard of a running machine, and choose {role}.",
            "This machine keeps its name, settings and data.",
        ]
        if self.choice == _FILES_FIRST:
            text.append(_GETS_FILES)
        elif self._machine.is_left_out and has_choice:
            text.append(_LOSES_FILES)
        invitation, problem = self._read()
        about = self.status_lines(problem) or self.paragraphs([*text, *self._lock.advice(invitation)], self.line_width)
        keys = [("enter", "Join"), *[("up down", "Steps")] * has_choice, ("esc", "Cancel")]
        choices = self.choice_lines("steps".ljust(11)) if has_choice else []
        self._text.set_lines([*self._lock.lines(invitation), *choices, (), *about, (), self.buttons(keys)])

    def _read(self) -> tuple[Invitation | None, str]:
        invitation, problem = self._invitation.read()
        if invitation is not None and self._machine.role not in ("", invitation.role):
            return (
                None,
                f"This invitation is for the role {invitation.role}, but the node is a {self._machine.role} node.",
            )
        return invitation, problem

    def submit(self) -> Coroutine[Any, Any, bool | str] | None:
        invitation, problem = self._read()
        if invitation is None:
            self.error = problem or "Paste the invitation first."
            return None
        self._invitation.select_all()  # after a failure, a new invitation replaces this one
        return self._rejoin(invitation, self.choice == _FILES_FIRST, self._lock.options(invitation))
