"""Transfer leadership away from a failed or full disk, or to a voter that reaches more members directly.

With two home sites and a rented server, only the server may reach every node without a relay. If a node at one site is
the leader, every upload at the other site goes through a relay, and fails if there is none.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.model.storage_state import FAILED
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.log.space_admission import lacks_log_room

BETTER_FOR_S = 20.0  # a link that was just lost may return soon, and every leader change delays uploads
CHECK_INTERVAL_S = 1.0
RETRY_S = 10.0
_RECENT_S = 2.0
_log = logging.getLogger(__name__)


class LeaderTransfer:
    """The leader's task that transfers leadership to a better connected voter. Does nothing on other nodes."""

    def __init__(self, context: FullContext, reports: Callable[[], Mapping[NodeId, NodeReport]]) -> None:
        """`reports()` returns the newest report of each node, including this one."""
        self._reports = reports
        self._context, self._consensus, self._clock = context, context.consensus, context.clock
        self._better: NodeId | None = None
        self._since = self._retry_at = 0.0

    async def run(self) -> None:
        """Check for a better connected voter while this node is the leader. Runs until cancelled."""
        watch = self._context.watch(CHECK_INTERVAL_S)
        while True:
            await watch.wait()
            if self._consensus.leads:
                self.check()
                if self._context.peers.relayed_peers() or self._lacks_room(self._context.node):
                    watch.check_soon()  # no event announces that a follower has caught up

    def check(self) -> None:
        """Transfer leadership if the same voter has been better connected for `BETTER_FOR_S`, or the disk is unfit."""
        now, better = self._clock.now(), self._best()
        if self._context.storage.current.state == FAILED:
            self._give_up(self._candidates(), "because the storage of this node has failed")
        elif self._lacks_room(self._context.node):  # it could not write a snapshot for another node
            self._give_up(self._with_room(), "because this node has no room for the log")
        elif better is None or better != self._better:
            self._better, self._since = better, now
        elif now - self._since >= BETTER_FOR_S:
            self._better = None
            self._transfer(better, "which reaches more nodes directly")

    def _give_up(self, candidates: list[tuple[int, NodeId]], why: str) -> None:
        """Transfer leadership to the best of `candidates`, if one can be elected. Otherwise this node stays."""
        context, voters = self._context, self._consensus.configuration.voters
        able = context.peers.alive() | (set() if context.storage.log.stalled_s else {context.node})
        # Only a few attempts, since no command is accepted during one.
        if self._clock.now() >= self._retry_at and 2 * sum(NodeId(voter) in able for voter in voters) > len(voters):
            for _, node in sorted(candidates)[:1]:
                self._retry_at = self._clock.now() + RETRY_S
                self._transfer(node, why)

    def _transfer(self, node: NodeId, why: str) -> None:
        _log.info("transferring leadership to %s, %s", node.short, why)
        try:
            self._consensus.transfer_leadership(node)
        except DfsError as error:  # it is no longer a voter, or this node is no longer the leader
            _log.info("cannot transfer leadership: %s", error)

    def _best(self) -> NodeId | None:
        """Return the up-to-date voter that reaches the most members directly, or None if none beats this node."""
        peers = self._context.peers
        own_indirect = self._count_members({node.digest for node in (*peers.silences(), *peers.relayed_peers())})
        candidates = [each for each in self._with_room() if each[0] < own_indirect]
        return min(candidates)[1] if candidates else None

    def _lacks_room(self, node: NodeId) -> bool:
        return (report := self._reports().get(node)) is not None and lacks_log_room(report)

    def _with_room(self) -> list[tuple[int, NodeId]]:
        return [each for each in self._candidates() if not self._lacks_room(each[1])]

    def _candidates(self) -> list[tuple[int, NodeId]]:
        """Return the up-to-date voters that could lead, each after the number of members that it reaches indirectly."""
        reports, now, candidates = self._context.reports, self._clock.now(), []
        for follower in self._consensus.followers():
            node = NodeId(follower.node)
            report = reports.get(node)
            current = now - follower.heard_at <= _RECENT_S and self._consensus.last_index - follower.match_index <= 1
            if report is None or not current or follower.node not in self._consensus.configuration.voters:
                continue
            if report.role == "vault" or report.storage == FAILED:  # it would transfer leadership again immediately
                continue
            indirect = self._count_members({silence.node for silence in report.silences} | set(report.detours))
            candidates.append((indirect, node))
        return candidates

    def _count_members(self, nodes: set[bytes]) -> int:
        """Return how many of `nodes` are voters or learners in the current Raft configuration."""
        return len(nodes.intersection(self._consensus.configuration.members))
