"""Find the running nodes that cannot reach each other."""

from __future__ import annotations

from dfs_core.model.ids import NodeId
from dfs_core.model.members.liveness import BrokenLink, broken_links
from dfs_core.replication.log.node_context import NodeContext


def find_broken_links(context: NodeContext) -> list[BrokenLink]:
    """Return the connections that are broken between reachable nodes, according to the reports of those nodes."""
    alive = context.peers.alive()
    unreachable: dict[NodeId, set[NodeId]] = {context.node: set()}
    for node, report in context.reports.items():
        if node in alive:
            unreachable[node] = {NodeId(silence.node) for silence in report.silences}
    return broken_links(unreachable)
