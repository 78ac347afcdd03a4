"""Unlock nodes: those of this machine with a passphrase or the sheet, and others by letting their keepers answer."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.nodes.secret_dialog import SecretDialog
from dfs_tui.nodes.state import NodeRow, NodeState, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import Choice

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_UNLOCK = "Unlock"


class UnlockActions(Controller):
    """The controller for locked nodes."""

    def prepare(self) -> None:
        self._has_asked = False

    def ask_when_locked(self) -> None:
        """Open the prompt once when this machine is found locked, and close it if a keeper unlocks the machine."""
        view, screen = self.bridge.view, self.app.screen
        if view.connection is not ConnectionState.LOCKED:
            self._has_asked = False
            is_asking = isinstance(screen, SecretDialog) and screen.verb == _UNLOCK and screen.is_idle
            if is_asking and view.live and not self._locked():
                screen.dismiss(None)
        elif not self._has_asked and len(self.app.screen_stack) == 1 and self.app.is_available("unlock"):
            self._has_asked = True
            self._ask_for_secret()

    def _locked(self) -> list[NodeRow]:
        return [row for row in node_rows(self.bridge.view) if row.state is NodeState.LOCKED]

    def can_unlock(self) -> bool:
        return self.bridge.view.connection is ConnectionState.LOCKED or bool(self._locked())

    def do_unlock(self) -> None:
        """Unlock this machine if it is locked, else the selected locked nodes, else the one that the user picks."""
        locked, selected = self._locked(), self.app.lists.selected_rows()
        chosen = [row for row in locked if row.id in selected or len(locked) == 1]
        if self.bridge.view.connection is ConnectionState.LOCKED:
            self._ask_for_secret()
        elif chosen:
            self._unlock(chosen)
        elif locked:
            self.choose_from("Unlock which node?", [Choice(row.name, partial(self._unlock, [row])) for row in locked])
        else:
            self.show_message("No node is waiting to be unlocked.", Level.WARNING)

    def _unlock(self, rows: Sequence[NodeRow]) -> None:
        if all(row.is_refused for row in rows):
            self._ask_to_approve(rows)
        else:
            self._ask_for_secret()

    def _ask_for_secret(self) -> None:
        bridge = self.bridge
        text = ["Type or paste the recovery sheet, or the passphrase if the node has one."]
        if bridge.view.locked:
            text = [f"{bridge.view.locked[:1].upper()}{bridge.view.locked[1:]}.", "", *text]
        dialog = SecretDialog(
            "Unlock this machine",
            text,
            _UNLOCK,
            lambda secret: bridge.result_or_error(bridge.source.unlock(secret)),
            self.glyphs,
        )
        self.ask(dialog, lambda _: bridge.note(Level.INFO, "Unlocked this machine"))

    def _ask_to_approve(self, rows: Sequence[NodeRow]) -> None:
        if self.refuse_unless_manager("unlocking another node"):
            return
        names = fmt.join_names([row.name for row in rows])
        text = [
            *(f"{row.name} {row.note}." for row in rows),
            "",
            "Whoever has an unlocked machine can read all files. If it may have been stolen, remove it instead.",
        ]
        self.confirm(f"Unlock {names}?", text, Answer("Unlock", partial(self._approve, rows)), danger=True)

    def _approve(self, rows: Sequence[NodeRow]) -> None:
        for row in rows:
            self.run(approve_unlock(self.bridge, row.node, row.name), "unlock", "nodes")
        self.app.lists.unmark()


async def approve_unlock(bridge: Bridge, node: str, name: str) -> None:
    """Let the keepers of a locked node hand out its key once."""
    with bridge.track_action(f":node unlock {name}", f"{name} was not unlocked") as action:
        await bridge.source.call(lambda client: client.allow_unlock(node))
        action.message = f"{name} will be unlocked when it next asks for its key"
