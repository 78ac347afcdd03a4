"""Let the leader change the capacity of a node in the layout after that node has added or removed a disk."""

from __future__ import annotations

import asyncio

from dfs_core.encoding.commands import SetMember
from dfs_core.model.copies.layout_preview import MemberEdit, edited_layout
from dfs_core.model.ids import NodeId
from dfs_core.replication.log.copies_guard import protect_only_copy
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.node_info import NodeInfo
from dfs_core.util.format import format_size
from dfs_core.util.task_record import TaskRecord

CHECK_INTERVAL_S = 1.0


async def follow_disks(context: FullContext, info: NodeInfo) -> None:
    """Give running nodes the capacity that their reports call for, while this node leads. Runs until cancelled."""
    watch = context.watch(CHECK_INTERVAL_S)
    task = context.tasks.add(TaskRecord("capacities", "adapt the layout to added or removed disks"))
    while True:
        await watch.wait()
        with task.attempt():  # the next check, or the next leader, tries again
            for node, report in info.all_reports().items() if context.consensus.leads else ():
                if _needs_capacity(context, node, report.wanted_capacity):
                    watch.check_soon()
                    await _set_capacity(context, node, report.wanted_capacity)


def _needs_capacity(context: FullContext, node: NodeId, wanted: int) -> bool:
    member = context.members.member(node) if wanted > 0 else None
    if member is None or not member.is_node or member.capacity == wanted:
        return False
    return node == context.node or node in context.peers.alive()


async def _set_capacity(context: FullContext, node: NodeId, wanted: int) -> None:
    before = await asyncio.to_thread(context.catalog.layout)
    await protect_only_copy(context, before, edited_layout(before, {node: MemberEdit(capacity=wanted)}))
    outcome = await context.consensus.propose(SetMember(context.token(16), node.digest, capacity=wanted))
    if not outcome.reason:
        context.events.record("info", f"layout changed: the disks of {node.short} now hold {format_size(wanted)}")
