"""Explain that this node has no majority because other nodes refuse it, and what the user can do about it.

A node that refuses this one is running, and knows more than it does. The advice must therefore never be to start that
node, or to continue without it.
"""

from __future__ import annotations

from collections.abc import Collection

from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import AWAIT_REJOIN, FORCE_THERE, REJOIN_HERE, RESTORE, START, Explanation, explained
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.text_parsers import GIVEN_UP, decode_refusal
from dfs_core.replication.log.node_context import NodeContext


def why_refused(context: NodeContext, voters: Collection[NodeId]) -> Explanation:
    """Return which of the `voters` refuse this node, with advice. The result is empty if none does."""
    found = {node: decode_refusal(context.peers.why_down(node)) for node in sorted(voters)}
    refusals = {node: refusal for node, refusal in found.items() if refusal.by_peer}
    if not refusals:
        return Explanation()
    fact = (
        f"this node is refused by {some_names(node.short for node in refusals)}, so it cannot store or change anything"
    )
    if any(each.is_duplicate for each in refusals.values()):
        return explained(f"{fact}: another process may be running as the same node, on a copy of its data directory")
    if any(each.rejoin for each in refusals.values()):
        return explained(f"{fact}: {GIVEN_UP}", AWAIT_REJOIN())
    if any(each.is_removed or each.is_given_up for each in refusals.values()):
        return explained(f"{fact}: it was removed from the cluster", REJOIN_HERE(option=""))
    fact = f"{fact}: its data directory is outdated"
    if 2 * len(refusals) > len(voters):
        return explained(fact, REJOIN_HERE(option=""))
    offline = sorted(set(voters) - context.peers.alive() - refusals.keys() - {context.node})
    if (absence := context.peers.absence(offline)).to_upgrade:
        return explained(fact, *absence.steps())
    if full := [node for node in refusals if context.members.layout.has_role(node, "full")]:
        names = some_names(node.short for node in offline)
        if offline:  # forcing a quorum would give up the changes that only these voters have
            fact = f"{fact}. {names} cannot be reached, and may have changes that the running nodes lack"
        return explained(fact, f"first {START(it=names)}" if offline else "", FORCE_THERE(node=full[0].short))
    return explained(fact, START(it="the other full nodes"), RESTORE(), kind="unreachable")
