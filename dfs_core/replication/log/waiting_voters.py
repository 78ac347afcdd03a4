"""Explain that no leader is elected because a voter waits for other nodes, and what the user can do about it.

A voter whose log may lack entries takes part in elections only after it has reached all other voters
(`model.consensus.raft`). It lists the missing nodes in its report, so that every node, including a vault, gives the
same explanation.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import FORCE_ON, START, Explanation, explained, it
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.refusing_voters import why_refused


def why_voters_wait(context: NodeContext, awaited: Collection[NodeId], voters: Collection[NodeId]) -> Explanation:
    """Return which nodes wait for which others, with advice. It is empty if no waiting voter prevents an election.

    `awaited` are the nodes that this node waits for, and `voters` are the voters as far as it knows.
    """
    alive = context.peers.alive()
    waits = {
        node: set(map(NodeId, report.awaited))
        for node, report in context.reports.items()
        if node in alive and report.awaited
    } | ({context.node: set(awaited)} if awaited else {})
    ready = (alive | {context.node}).intersection(voters) - waits.keys()
    if not waits or 2 * len(ready) > len(voters):
        return Explanation()
    if refused := why_refused(context, voters):
        return refused
    missing = set[NodeId]().union(*waits.values())
    unreachable = missing - alive - {context.node}
    they = it(len(unreachable or missing))
    fact = (
        f"no leader can be elected until {_names(waits)} can reach {_names(unreachable or missing)}: the log of"
        f" {_names(waits)} may lack entries, because it was copied, restored from a backup or damaged"
    )
    # The advice to force a quorum names every absent voter, and not only the awaited ones.
    absence = context.peers.absence(sorted(missing.union(voters) - alive - {context.node}))
    force = _force_advice(context, waits, voters, they) if unreachable else ""
    return explained(fact, *(absence.steps() if absence.to_upgrade else [START(it=they), force]), kind="unreachable")


def _force_advice(context: NodeContext, waits: Mapping[NodeId, object], voters: Collection[NodeId], they: str) -> str:
    """Return advice to run `force-quorum` on a running full node that votes, or "" if there is no such node.

    A node whose log is complete is preferred to one in `waits`, whose log may lack entries.
    """
    running = context.peers.alive() | {context.node}
    able = [node for node in voters if node in running and context.members.layout.has_role(node, "full")]
    if not able:
        return ""
    chosen = min(able, key=lambda node: (node in waits, node))
    # The command keeps running full voters as members, but it requires the name of every witness.
    options = [f"--destroyed {node.short}" for node in sorted(voters) if node not in able]
    return FORCE_ON(it=they, node=chosen.short, options=" ".join(options + ["--last-voter"] * (chosen in waits)))


def _names(nodes: Iterable[NodeId]) -> str:
    return ", ".join(node.short for node in sorted(nodes))
