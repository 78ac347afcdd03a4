"""The second step of adding a machine: show the invitation, and then that machine joining and filling."""

from __future__ import annotations

import textwrap
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from dfs_tui.nodes.invitation import Invitation, JoinProgress, fetch_progress, name_of, progress_lines
from dfs_tui.nodes.role_dialog import ROLES
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.dialog import Dialog, Prose
from dfs_tui.widgets.plain_text import IF_PASTE_FAILS, TEXT_KEY

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

POLL_S = 1.0
_LOCK_NEXT = "One step is left: lock the cluster, so that one stolen machine gives away nothing."
HIDDEN = "dfs1-... (hidden for the screenshot)"


class InvitationDialog(Dialog[list[str]]):
    """A dialog that makes an invitation with `invite`, which may return an error message instead.

    If the user wants to remove a replaced node, its result is the ids of the nodes in question. An empty list means
    that the user goes on to lock the cluster.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("enter", "proceed", show=False),
        Binding("c,y", "copy", show=False),
        Binding("t", "show_text", show=False),
    ]

    def __init__(
        self, role: str, invite: Callable[[], Awaitable[Invitation | str]], bridge: Bridge, glyphs: Glyphs
    ) -> None:
        super().__init__(glyphs)
        self.heading = f"Add a machine: {ROLES[role].label}"
        self._role = role
        self._invite = invite
        self._bridge = bridge
        self._invitation: Invitation | None = None
        self._progress = JoinProgress()
        self._error = ""
        self._is_copied = False
        self._is_hidden = False
        self._text = Prose("invitation-text")
        self._below = Prose("invitation-below")

    def compose(self) -> ComposeResult:
        yield self.frame(self.heading, self._text, self._below)

    def on_mount(self) -> None:
        self._begin()

    def on_resize(self) -> None:
        self._draw()

    def _begin(self) -> None:
        self._error = ""
        self._is_copied = False
        self._is_hidden = False
        self._draw()
        self.run_worker(self._invite_and_watch, group="invite", exit_on_error=False)  # type: ignore[arg-type]

    async def _invite_and_watch(self) -> None:
        invitation = await self._invite()
        if isinstance(invitation, str):
            self._error = f"No invitation was made: {invitation}"
        else:
            self._invitation = invitation
            await self._watch(invitation)
            self._invitation = None
            self._error = "The invitation has expired."
        self._draw()

    async def _watch(self, invitation: Invitation) -> None:
        """Show the progress of the new machine. Returns only if the invitation expires unused."""
        bridge = self._bridge
        while self._progress.has_joined or bridge.wall() < invitation.expires_wall_s:
            self._draw()
            await bridge.clock.sleep(POLL_S)
            fetch = bridge.source.call(lambda client: fetch_progress(client, self._role, invitation.members))
            found = await bridge.result_or_error(fetch)
            if isinstance(found, str):
                self._error = f"The progress is not known: {found}"
            else:
                self._error = ""
                self._progress = found

    # -- keys

    def action_proceed(self) -> None:
        if self._invitation is None and self._error:
            self._begin()
        elif self._progress.replaceable:
            self.dismiss([node.node for node in self._progress.replaceable])
        elif self._is_lock_next():
            self.dismiss([])

    def _is_lock_next(self) -> bool:
        return bool(self._progress.nodes) and self._bridge.view.is_lock_due

    def action_copy(self) -> None:
        if self._invitation is not None:
            self.app.copy_to_clipboard(self._invitation.line)
            self._is_copied = True
            self._draw()

    def action_show_text(self) -> None:
        if self._invitation is not None:
            self.show_as_text(self._invitation.command, self._invitation.line)

    def hide_secrets(self) -> None:
        self._is_hidden = True
        self._draw()

    # -- drawing

    def _draw(self) -> None:
        close = ("esc", "Close")
        if self._invitation is None:
            retry = [("enter", "Make a new one")] if self._error else []
            self._text.set_lines([self._status()])
            self._below.set_lines(["", self.buttons([*retry, close])])
        elif self._progress.has_joined:
            dead = self._progress.replaceable
            remove = [("enter", f"Remove {name_of(dead[0]) if len(dead) == 1 else 'one'} ...")] if dead else []
            lock = [("enter", "Lock the cluster ...")] if self._is_lock_next() and not dead else []
            last_step = [cell(""), cell(_LOCK_NEXT, "warn")] if lock else []
            self._text.set_lines([*progress_lines(self._progress, self.glyphs), *last_step])
            self._below.set_lines(["", self._status(), self.buttons([*remove, *lock, close])])
        else:
            self._text.set_lines(self._instructions(self._invitation))
            self._below.set_lines(["", self._status(), self.buttons([("c", "Copy the invitation"), TEXT_KEY, close])])

    def _instructions(self, invitation: Invitation) -> list[str | Cell]:
        line = HIDDEN if self._is_hidden else fmt.printable(invitation.line)
        return [
            *(cell(fmt.sentence(warning), "warn") for warning in invitation.warnings),
            'Install dfs on the other machine. There, choose "Join with an invitation" in dfs-tui, or run:',
            cell(invitation.command, "accent"),
            "",
            f"Then paste this secret invitation. It works once, until {fmt.clock(invitation.expires_wall_s)}:",
            *(cell(part, "strong") for part in textwrap.wrap(line, self.line_width, break_on_hyphens=False)),
            "",
            fmt.sentence(invitation.reach),
        ]

    def _status(self) -> Cell:
        if self._error:
            return cell(fmt.printable(self._error), "bad")
        if self._invitation is None:
            return cell("Making the invitation ...", "accent")
        if self._progress.operators:
            return ()
        if self._progress.nodes:
            return cell("You can close this dialog: Home also shows the progress.", "dim")
        copied = f" Copied. {IF_PASTE_FAILS}" if self._is_copied else ""
        return (f"{self.glyphs.starting} Waiting for the machine ...", "accent"), (copied, "dim")
