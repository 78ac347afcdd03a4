"""Hands leadership to a voter that reaches more of the nodes directly.

Of two homes and a rented machine, only the rented one reaches everybody without a relay. If one of the homes leads,
each store of the other one takes a detour, and is refused if there is no relay.
"""

from __future__ import annotations

import logging

from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import FullContext

BETTER_FOR_S = 20.0  # a link that was just lost may be back soon, and each change of the leader delays stores
LOOK_S = 1.0
_HEARD_S = 2.0
_log = logging.getLogger(__name__)


class LeaderChoice:
    """The leader's look at who should lead. Does nothing on other nodes."""

    def __init__(self, context: FullContext) -> None:
        self._context, self._consensus, self._clock = context, context.consensus, context.clock
        self._better: NodeId | None = None
        self._since = 0.0

    async def run(self) -> None:
        """Look for ever."""
        while True:
            await self._clock.sleep(LOOK_S)
            if self._consensus.leads:
                self.look()

    def look(self) -> None:
        """Hand over once another voter has been better placed for a while."""
        now, better = self._clock.now(), self._best()
        if better is None or better != self._better:
            self._better, self._since = better, now
        elif now - self._since >= BETTER_FOR_S:
            self._better = None
            _log.info("%s reaches more nodes directly than this one, and is asked to lead", better.short)
            try:
                self._consensus.transfer_leadership(better)
            except DfsError as error:  # it no longer votes, or this node no longer leads
                _log.info("it cannot: %s", error)

    def _best(self) -> NodeId | None:
        """The voter that reaches most, if that is more than this node reaches and it has the whole log."""
        peers, reports, now = self._context.peers, self._context.reports, self._clock.now()
        own = self._far({node.digest for node in (*peers.silences(), *peers.detours())})
        found = []
        for follower in self._consensus.followers():
            node = NodeId(follower.node)
            report = reports.get(node)
            level = now - follower.heard_at <= _HEARD_S and self._consensus.last_index - follower.match_index <= 1
            if report is None or not level or follower.node not in self._consensus.configuration.voters:
                continue
            if report.role == "vault":  # a witness would hand over at once
                continue
            far = self._far({silence.node for silence in report.silences} | set(report.detours))
            if far < own:
                found.append((far, node))
        return min(found)[1] if found else None

    def _far(self, nodes: set[bytes]) -> int:
        """How many of these nodes, which are not reached directly, follow the log."""
        return len(nodes.intersection(self._consensus.configuration.members))
