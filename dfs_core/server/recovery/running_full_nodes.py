"""Keep a restore from taking the vaults of a cluster that still runs.

A spare machine often reaches a vault but not the full nodes, which are behind a router. Only the vault can then tell a
rehearsal from a fire. This is advice for the owner: it does not change which member lists a vault accepts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from dfs_core.encoding.peer_messages import AskMembers
from dfs_core.errors import DfsError, Refused
from dfs_core.limits import DIAL_BACKOFF_S_MAX, SUSPECT_AFTER_S
from dfs_core.model.ids import NodeId
from dfs_core.problems.advice import explained
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.too_old import too_old
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.util.format import shell_word

PROBE_TIMEOUT_S = 2 * SUSPECT_AFTER_S  # by then, a node that was dead at the start no longer counts as alive
REDIAL_S = DIAL_BACKOFF_S_MAX + 2.0  # within this time, a running node that was refused has another handshake
_POLL_S = 0.1


async def connected_full_nodes(context: NodeContext) -> list[str]:
    """Return the names of the full nodes that respond to this node now.

    An open link is no proof, because it outlasts a machine that has lost its power.
    """
    full_nodes = [member.node for member in context.members.layout.members if member.holds_secrets]
    responses = await asyncio.gather(*(_responds(context, node) for node in full_nodes))
    connected = [node for node, responds in zip(full_nodes, responses, strict=True) if responds]
    return [context.events.name_nodes(node.short) for node in connected]


async def running_too_old(context: NodeContext) -> list[str]:
    """Return the names of the full nodes that run now, but are too old to connect.

    Such a node is known to run only from a new handshake, so this waits for one.
    """
    peers, clock = context.peers, context.clock
    too_old_nodes = [node for node in peers.too_old() if context.members.layout.has_role(node, "full")]
    asked_at = clock.now()
    while too_old_nodes and clock.now() < asked_at + REDIAL_S:
        if running := [node for node in too_old_nodes if peers.releases.refused_at(node) >= asked_at]:
            return [context.events.name_nodes(node.short) for node in running]
        await clock.sleep(_POLL_S)
    return []


async def _responds(context: NodeContext, node: NodeId) -> bool:
    try:
        await context.peers.call(node, AskMembers(context.members.revision), timeout_s=PROBE_TIMEOUT_S)
    except DfsError:
        return node in context.peers.alive()  # on a congested link, other data arrives before the response
    return True


def old_cluster_still_runs(full_nodes: Sequence[str]) -> Refused:
    """Return the error of a restore that has found these `full_nodes`, which are too old for this machine to join."""
    why = too_old(*full_nodes)
    problem = f"nothing was restored, because the cluster still has a full node: {why.problem}"
    return Refused(
        "running",
        explained(problem, why.advice, "if the running machines were stolen, restore with --ignore-full-nodes"),
    )


def cluster_still_runs(full_nodes: Sequence[str], vault_addresses: Sequence[str]) -> Refused:
    """Return the error of a restore whose vaults are connected to these `full_nodes`."""
    sources = " ".join(f"--from {shell_word(address)}" for address in vault_addresses)
    return Refused(
        "running",
        f"nothing was restored, because the cluster still runs: a vault is connected to {some_names(full_nodes)}. A"
        f" restored node would take the vault away. To test the vault, run 'dfs-core recovery drill {sources}'. If the"
        " running machines were stolen, restore with --ignore-full-nodes",
    )
