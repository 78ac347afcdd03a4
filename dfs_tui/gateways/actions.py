"""Poll for access keys and operators, which are not part of the nodes' regular reports."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import AccessListed
from dfs_tui.nodes.actions import list_operators

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

POLL_S = 5.0


class AccessPoller(Controller):
    """Polls the list of access keys or of operators while the view that shows it is open."""

    def prepare(self) -> None:
        self._due_at: dict[str, float] = {}  # by view

    def poll_when_due(self) -> None:
        """Reload the current view's access keys or operators if they were last requested `POLL_S` or more ago."""
        view = self.app.view_name
        fetch = {"gateways": list_access, "nodes": list_operators}.get(view)
        if self.app.is_drawn and fetch is not None and self.bridge.now() >= self._due_at.get(view, 0.0):
            self._due_at[view] = self.bridge.now() + POLL_S
            self.run(fetch(self.bridge), "access", "access", exclusive=True)


async def list_access(bridge: Bridge) -> None:
    """Fetch the access keys, and post them or the error message as an `AccessListed` event."""
    found = await bridge.result_or_error(bridge.source.call(lambda client: client.list_access()))
    bridge.receive(AccessListed(found if isinstance(found, str) else tuple(found)))
