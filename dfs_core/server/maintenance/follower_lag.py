"""Watches on the leader whether the other nodes follow the log."""

from __future__ import annotations

from dfs_core.model.ids import NodeId
from dfs_core.replication.log.context import FullContext

STUCK_S = 15.0  # longer than a node takes to start, or to receive the entries of a moment


class Followers:
    """Full nodes apply the log; a witness has it on disk, and tells nobody but the leader how far."""

    def __init__(self, context: FullContext) -> None:
        self._context = context
        self._reached: dict[NodeId, tuple[int, float]] = {}  # where each node is in the log, and since when
        self._looked_at = -STUCK_S

    def behind(self) -> list[NodeId]:
        """Reachable nodes that have made no progress for STUCK_S, although this node is further."""
        now, stuck = self._context.clock.now(), []
        if now - self._looked_at >= STUCK_S:  # another node led meanwhile
            self._reached.clear()
        self._looked_at = now
        for node, (reached, newest) in self._places().items():
            before, since = self._reached.get(node, (-1, now))
            if reached != before or reached >= newest:
                since = now
            self._reached[node] = (reached, since)
            if now - since >= STUCK_S:
                stuck.append(node)
        return stuck

    def _places(self) -> dict[NodeId, tuple[int, int]]:
        """How far each reachable node is, and how far it should be."""
        consensus, members, reports = self._context.consensus, self._context.members, self._context.reports
        on_disk = {each.node: each.match_index for each in consensus.followers()}
        places = {}
        for node in sorted(self._context.peers.alive()):
            if members.layout.has_role(node, "full"):
                if node in reports:
                    places[node] = reports[node].applied, consensus.applied_index
            elif node.digest in on_disk:
                places[node] = on_disk[node.digest], consensus.commit_index
        return places
