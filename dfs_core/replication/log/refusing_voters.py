"""Explain that this node has no majority because other nodes refuse it, and what the user can do about it.

A node that refuses this one is running, and knows more than it does. The advice must therefore never be to start that
node, or to continue without it.
"""

from __future__ import annotations

from collections.abc import Collection

from dfs_core.advice import AWAIT_REJOIN, FORCE_THERE, REJOIN_HERE, RESTORE, START, with_advice
from dfs_core.model.ids import NodeId
from dfs_core.model.incarnation import GIVEN_UP, ORIGINAL_RUNS, REFUSED, REMOVED, STILL_MEMBER, WAIT
from dfs_core.replication.log.node_context import NodeContext


def why_refused(context: NodeContext, voters: Collection[NodeId]) -> str:
    """Return which of the `voters` refuse this node, with advice, or "" if none does."""
    goodbyes = {node: context.peers.why_down(node).partition("goodbye: ")[2] for node in sorted(voters)}
    refusals = {node: text for node, text in goodbyes.items() if text.startswith((REFUSED, WAIT))}
    if not refusals:
        return ""
    fact = (
        f"this node is refused by {', '.join(node.short for node in refusals)}, so it cannot store or change anything"
    )
    reasons = "\n".join(refusals.values())
    if WAIT in reasons or ORIGINAL_RUNS in reasons:
        return f"{fact}: another process may be running as the same node, on a copy of its data directory"
    if STILL_MEMBER in reasons:
        return with_advice(f"{fact}: {GIVEN_UP}", AWAIT_REJOIN())
    if REMOVED in reasons or GIVEN_UP in reasons:
        return with_advice(f"{fact}: it was removed from the cluster", REJOIN_HERE(option=""))
    fact = f"{fact}: its data directory is outdated"
    if 2 * len(refusals) > len(voters):
        return with_advice(fact, REJOIN_HERE(option=""))
    if full := [node for node in refusals if context.members.layout.has_role(node, "full")]:
        offline = sorted(set(voters) - context.peers.alive() - refusals.keys() - {context.node})
        names = ", ".join(node.short for node in offline)
        if offline:  # forcing a quorum would give up the changes that only these voters have
            fact = f"{fact}. {names} cannot be reached, and may have changes that the running nodes lack"
        return with_advice(fact, f"first {START(it=names)}" if offline else "", FORCE_THERE(node=full[0].short))
    return with_advice(fact, START(it="the other full nodes"), RESTORE())
