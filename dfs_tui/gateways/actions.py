"""Access keys and operators, which nodes tell only when they are asked."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.events import AccessListed
from dfs_tui.nodes.actions import list_operators

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

AGAIN_S = 5.0


class Access(Controller):
    """Asks while they are on screen."""

    def prepare(self) -> None:
        self._due_at: dict[str, float] = {}  # by view

    def ask_when_due(self) -> None:
        """Ask for the access keys, or the operators, while they are on screen and old."""
        view = self.app.view_name
        ask = {"gateways": list_access, "nodes": list_operators}.get(view)
        if self.app.is_drawn and ask is not None and self.bridge.now() >= self._due_at.get(view, 0.0):
            self._due_at[view] = self.bridge.now() + AGAIN_S
            self.run(ask(self.bridge), "access", "access", exclusive=True)


async def list_access(bridge: Bridge) -> None:
    """Ask for the access keys. The answer is an event."""
    found = await bridge.answer(bridge.source.ask(lambda client: client.list_access()))
    bridge.receive(AccessListed(found if isinstance(found, str) else tuple(found)))
