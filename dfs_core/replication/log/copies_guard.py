"""Apply the rule of `model/copies/second_copy.py` to a change of the members, on the full node that proposes it.

The setting is raised by a log entry of its own, *before* that of the change. No layout then ever spreads the only copy,
whichever step a crash follows. If the change never comes, the one node merely has a target that it cannot reach.
"""

from __future__ import annotations

import asyncio

from dfs_core.encoding.commands import SetSetting
from dfs_core.errors import NotAllowed, Refused
from dfs_core.limits import MIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.second_copy import second_nodes, spreads_only_copy
from dfs_core.model.space.fullness import largest_chunk_bytes
from dfs_core.problems.advice import Explanation
from dfs_core.replication.log.node_context import FullContext
from dfs_core.util.format import format_size

RAISE_COPIES, LOWER_COPIES = "dfs-core settings copies 2 --yes", "dfs-core settings copies 1 --yes"
_KEEP_ONE = (
    f"To keep 1 copy anyway, run '{RAISE_COPIES}' on a full node, repeat this command, and then run '{LOWER_COPIES}'"
)


def _needed_capacity(context: FullContext) -> int:
    """Return the capacity, in whole MiB, with which a node holds everything and is not full. Does blocking I/O."""
    cluster = context.catalog.cluster()
    assert cluster is not None, "a node that changes members has a catalog"
    needed = context.catalog.counts().chunk_bytes + largest_chunk_bytes(cluster.settings["chunk_bytes"])
    return -(-needed // MIB) * MIB


def second_node_notice(context: FullContext) -> str:
    """Return what the owner of a cluster with one copy on one node must know about a second one. Does blocking I/O."""
    return (
        "when this node joins, the cluster keeps 2 copies instead of 1, and uploads need both machines. The node must"
        f" be always on, and have room for {format_size(_needed_capacity(context))}"
    )


async def second_node_refusal(
    context: FullContext, before: Layout, after: Layout, room_bytes: int | None = None
) -> NotAllowed | None:
    """Return the error for a change that adds a second storing node which is unfit for the second copy, or None.

    `room_bytes` replaces the capacity of that node.
    """
    for member in second_nodes(before, after):
        needed = await asyncio.to_thread(_needed_capacity, context)
        room = member.capacity if room_bytes is None else room_bytes
        if member.is_intermittent:
            why, advice = "is intermittent", "let the node store nothing, or be always on"
        elif room < needed:
            why = f"has room for {format_size(room)}, and needs {format_size(needed)}"
            advice = f"give the node --capacity {needed // MIB}M or more, on a disk with that much free space"
        else:
            continue
        problem = f"the cluster keeps 1 copy, so a second storing node must hold a second copy, but this one {why}"
        error = NotAllowed(Explanation(problem, f"{advice}. {_KEEP_ONE}", ": "))
        error.second_copy_bytes = needed
        return error
    return None


async def protect_only_copy(context: FullContext, before: Layout, after: Layout) -> None:
    """Raise `copies` to 2 if the change to `after` would spread the only copy. Call it before proposing the change."""
    if spreads_only_copy(before, after):
        outcome = await context.consensus.propose(SetSetting(context.token(16), "copies", 2))
        if outcome.reason:
            raise Refused(outcome.reason, outcome.text)
        context.events.record("info", "the cluster setting copies was set to 2, because a second node stores chunks")
