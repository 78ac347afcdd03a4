"""Let the leader change the capacity of a node in the layout after that node has added or removed a disk."""

from __future__ import annotations

from contextlib import suppress

from dfs_core.encoding.commands import SetMember
from dfs_core.errors import DfsError
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.api.status import NodeInfo
from dfs_core.util.format import format_size

CHECK_INTERVAL_S = 1.0


async def follow_disks(context: FullContext, info: NodeInfo) -> None:
    """Give running nodes the capacity that their reports call for, while this node leads. Runs until cancelled."""
    watch = context.watch(CHECK_INTERVAL_S)
    while True:
        await watch.wait()
        for node, report in info.all_reports().items() if context.consensus.leads else ():
            wanted = report.wanted_capacity
            member = context.members.member(node) if wanted > 0 else None
            if member and member.is_node and member.capacity != wanted and node in context.peers.alive() | {info.node}:
                watch.check_soon()
                with suppress(DfsError):  # the next check, or the next leader, tries again
                    outcome = await context.consensus.propose(
                        SetMember(context.token(16), node.digest, capacity=wanted)
                    )
                    if not outcome.reason:
                        text = f"layout changed: the disks of {node.short} now hold {format_size(wanted)}"
                        context.events.record("info", text)
