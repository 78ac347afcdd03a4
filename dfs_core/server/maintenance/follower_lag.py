"""Detect, on the leader, nodes that have stopped making progress in the log."""

from __future__ import annotations

from dfs_core.model.ids import NodeId
from dfs_core.replication.log.node_context import FullContext

STUCK_S = 15.0  # longer than a node needs to start, or to receive the most recent entries


class FollowerLag:
    """Track how far each follower has come in the log.

    A full node's progress is the applied index in its reports. A witness (a vault that votes) has no catalog to apply
    entries to. Its progress is the last index that it has acknowledged as durable, which only the leader knows.
    """

    def __init__(self, context: FullContext) -> None:
        self._context = context
        self._reached: dict[NodeId, tuple[int, float]] = {}  # each node's log index, and when it got there
        self._checked_at = -STUCK_S

    def behind(self) -> list[NodeId]:
        """Return the reachable nodes that lag behind this node and have made no progress for STUCK_S."""
        now, stuck = self._context.clock.now(), []
        if now - self._checked_at >= STUCK_S:  # another node was the leader in the meantime
            self._reached.clear()
        self._checked_at = now
        for node, (reached, newest) in self._positions().items():
            before, since = self._reached.get(node, (-1, now))
            if reached != before or reached >= newest:
                since = now
            self._reached[node] = (reached, since)
            if now - since >= STUCK_S:
                stuck.append(node)
        return stuck

    def _positions(self) -> dict[NodeId, tuple[int, int]]:
        """Return, for each reachable follower, the log index that it has reached and the one that it should reach."""
        consensus, members, reports = self._context.consensus, self._context.members, self._context.reports
        on_disk = {each.node: each.match_index for each in consensus.followers()}
        positions = {}
        for node in sorted(self._context.peers.alive()):
            if members.layout.has_role(node, "full"):
                if node in reports:
                    positions[node] = reports[node].applied, consensus.applied_index
            elif node.digest in on_disk:
                positions[node] = on_disk[node.digest], consensus.commit_index
        return positions
