"""Transfer leadership to a voter that has direct connections to more members than the leader has.

With two home sites and a rented server, only the server may reach every node without a relay. If a node at one site is
the leader, every upload at the other site goes through a relay, and fails if there is none.
"""

from __future__ import annotations

import logging

from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext

BETTER_FOR_S = 20.0  # a link that was just lost may return soon, and every leader change delays uploads
CHECK_INTERVAL_S = 1.0
_RECENT_S = 2.0
_log = logging.getLogger(__name__)


class LeaderTransfer:
    """The leader's task that transfers leadership to a better connected voter. Does nothing on other nodes."""

    def __init__(self, context: FullContext) -> None:
        self._context, self._consensus, self._clock = context, context.consensus, context.clock
        self._better: NodeId | None = None
        self._since = 0.0

    async def run(self) -> None:
        """Check for a better connected voter once a second while this node is the leader. Runs until cancelled."""
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            if self._consensus.leads:
                self.check()

    def check(self) -> None:
        """Transfer leadership if the same voter has been better connected than this node for `BETTER_FOR_S` seconds."""
        now, better = self._clock.now(), self._best()
        if better is None or better != self._better:
            self._better, self._since = better, now
        elif now - self._since >= BETTER_FOR_S:
            self._better = None
            _log.info("transferring leadership to %s, which reaches more nodes directly", better.short)
            try:
                self._consensus.transfer_leadership(better)
            except DfsError as error:  # it is no longer a voter, or this node is no longer the leader
                _log.info("cannot transfer leadership: %s", error)

    def _best(self) -> NodeId | None:
        """Return the up-to-date voter that reaches the most members directly, or None if none beats this node."""
        peers, reports, now = self._context.peers, self._context.reports, self._clock.now()
        own_indirect = self._count_members({node.digest for node in (*peers.silences(), *peers.relayed_peers())})
        candidates = []
        for follower in self._consensus.followers():
            node = NodeId(follower.node)
            report = reports.get(node)
            current = now - follower.heard_at <= _RECENT_S and self._consensus.last_index - follower.match_index <= 1
            if report is None or not current or follower.node not in self._consensus.configuration.voters:
                continue
            if report.role == "vault":  # a witness would transfer leadership again immediately
                continue
            indirect = self._count_members({silence.node for silence in report.silences} | set(report.detours))
            if indirect < own_indirect:
                candidates.append((indirect, node))
        return min(candidates)[1] if candidates else None

    def _count_members(self, nodes: set[bytes]) -> int:
        """Return how many of `nodes` are voters or learners in the current Raft configuration."""
        return len(nodes.intersection(self._consensus.configuration.members))
