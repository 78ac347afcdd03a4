"""Find out which nodes share a machine, and let the leader give them one zone (`model/members/machine_zones.py`)."""

from __future__ import annotations

import asyncio

from dfs_core.encoding.commands import SetMember
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.model.members.machine_zones import ZoneChange, zone_changes
from dfs_core.model.members.member import split_host_port
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.node_info import NodeInfo
from dfs_core.store.node_state import NodeState
from dfs_core.util.task_record import TaskRecord

CHECK_INTERVAL_S = 1.0
AUTOMATIC_NAME = "automatic zone"  # in state.sqlite


def has_automatic_zone(state: NodeState, boot: int) -> bool:
    """Return whether this node was first started by a release that groups nodes by machine. Does blocking I/O."""
    if boot == 1:
        state.put(AUTOMATIC_NAME, b"1")
    return state.get(AUTOMATIC_NAME) is not None


def due_zone_changes(context: NodeContext, info: NodeInfo) -> list[ZoneChange]:
    """Return the changes of zones that the reports of the running nodes call for."""
    members, peers = context.members.layout.members, context.peers

    def is_current(node: NodeId, report: NodeReport) -> bool:  # the id of a kernel changes when its machine restarts
        return node == info.node or ((link := peers.link(node)) is not None and link.hello.boot == report.boot)

    running = peers.alive() | {info.node}
    reports = {node: each for node, each in info.all_reports().items() if node in running and is_current(node, each)}
    addresses = {each.node: context.addresses_of(each.node) for each in members}
    return zone_changes(
        members,
        kernels={node: each.kernel for node, each in reports.items() if each.kernel},
        hosts={node: split_host_port(each[0])[0] for node, each in addresses.items() if each},
        new={node for node, each in reports.items() if each.automatic_zone},
    )


async def assign_zones(context: FullContext, info: NodeInfo) -> None:
    """Make the automatic changes of zones while this node is the leader. Runs until cancelled."""
    watch = context.watch(CHECK_INTERVAL_S)
    task = context.tasks.add(TaskRecord("zones", "put the nodes of one machine into one zone"))
    while True:
        await watch.wait()
        if context.consensus.leads and (due := [each for each in due_zone_changes(context, info) if each.is_automatic]):
            watch.check_soon()
            with task.attempt():  # the next check, or the next leader, tries again
                await _apply(context, due)
        else:
            task.succeeded()


async def _apply(context: FullContext, changes: list[ZoneChange]) -> None:
    revision = context.members.revision
    if not await context.consensus.catch_up() or (await asyncio.to_thread(context.catalog.layout)).revision != revision:
        return  # the owner may just have chosen a zone
    await context.consensus.propose_all(
        [SetMember(context.token(16), each.node.digest, zone=each.zone, unzoned=not each.zone) for each in changes]
    )
    for node, zone, beside, _ in changes:
        others = some_names(other.short for other in beside)
        text = f"is on one machine with {others}, and gets the zone {zone}" if zone else "now has its own machine"
        context.events.record("info", f"layout changed: {node.short} {text}")
