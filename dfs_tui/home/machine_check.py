"""Keep the problems of this machine current, which the cluster's list lacks: those that only `doctor` finds.

An examination makes every other node dial this one, so it is repeated rarely, unless something may have changed.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.problems.cluster_kinds import UNREACHABLE
from dfs_core.problems.problem import SUGGESTION, Problem
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.local_fs import with_deadline
from dfs_tui.cluster.source import CALL_S, SourceError, with_names
from dfs_tui.cluster.state import ConnectionState, node_names

if TYPE_CHECKING:
    from textual.worker import Worker

    from dfs_tui.app.event_bridge import Bridge

FIRST_S = 1.0  # after a node has answered, so that the first frames are not delayed
USUAL_S = 120.0
TROUBLED_S = 15.0  # while the owner may be removing the cause of a problem


class MachineCheck(Controller):
    """The controller that fills `ClusterData.of_machine`."""

    def prepare(self) -> None:
        self._connected: Bridge | None = None
        self._due_at = 0.0
        self._checking: Worker[None] | None = None

    def check_soon(self) -> None:
        """Examine the machine again, because something on it has changed."""
        self._due_at = 0.0

    def check_when_due(self) -> None:
        bridge = self.bridge
        if bridge.view.connection is not ConnectionState.LIVE:
            self._connected = None
        elif self._connected is not bridge:
            self._connected = bridge
            self._due_at = bridge.now() + FIRST_S
        elif bridge.now() >= self._due_at and (self._checking is None or self._checking.is_finished):
            self._due_at = bridge.now() + USUAL_S
            self._checking = self.run(self._check(bridge), "examine", "examine")

    async def _check(self, bridge: Bridge) -> None:
        found = await _problems_of_machine(bridge, is_remote=self.app.terminal.is_remote)
        bridge.of_machine = found or ()
        bridge.machine_note = "this machine was not checked" if found is None else ""
        if any(each.severity != SUGGESTION for each in bridge.of_machine):
            self._due_at = min(self._due_at, bridge.now() + TROUBLED_S)
        self.app.draw_soon()


async def _problems_of_machine(bridge: Bridge, *, is_remote: bool) -> list[Problem] | None:
    """Return what `doctor` finds beyond the cluster's list, or None if the machine could not be examined."""
    from dfs_core.doctor.diagnosis import diagnose, examine

    try:
        found = await bridge.source.call(examine)
        findings = await with_deadline(CALL_S, partial(diagnose, found, is_remote=is_remote))
    except (SourceError, DfsError):
        return None
    # The cluster's list names an unreachable node within seconds, and also knows when it is back.
    reported = {UNREACHABLE.name, *(each.kind for each in found.status.problems)}
    named = partial(with_names, names=node_names(bridge.view))
    return [each.map(named) for finding in findings for each in finding.problems if each.kind not in reported]
