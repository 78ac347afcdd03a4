"""The space of all nodes, from their reports."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import Room
from dfs_core.model.capacity import Space, emptied, fit, offered_bytes
from dfs_core.model.ids import NodeId
from dfs_core.model.layout import Layout
from dfs_core.model.member import Member

Reports = Mapping[NodeId, NodeReport]


def free_spaces(layout: Layout, reports: Reports, now: Layout | None = None) -> dict[NodeId, Space]:
    """What each node has room for. One that has not reported yet counts as empty: it may have as much as it offers.

    `now`: the layout in force, if `layout` is another one that may give nodes other capacities.
    """
    now = now or layout
    return {
        each.node: _space(each, now.member(each.node) or each, reports.get(each.node))
        for each in layout.members
        if each.stores_chunks
    }


def whole_spaces(layout: Layout, reports: Reports, now: Layout) -> dict[NodeId, Space]:
    """`free_spaces`, if no chunks were stored."""
    return emptied(free_spaces(layout, reports, now), {node: report.bytes for node, report in reports.items()})


def room_in(layout: Layout, reports: Reports) -> Room:
    """The space of the cluster. Takes up to a second after a change of a large layout: call it in a thread.

    A node that has not reported since this one started is left out, since it may be full, or offer more than its disk
    has. Then the others make as many copies as they can.
    """
    spaces = {node: space for node, space in free_spaces(layout, reports).items() if node in reports}
    storing = {each.node for each in layout.storing() if each.node in spaces}
    if not storing:
        return Room()
    found = fit(layout, spaces, copies=min(layout.wanted_copies(), len(storing - layout.guests)))
    offered = [space for node, space in whole_spaces(layout, reports, layout).items() if node in storing]
    is_uneven = found.left_bytes > 0
    return Room(
        free_bytes=found.stored_bytes + sum(report.left_over for report in reports.values()),
        offered_bytes=offered_bytes(offered),
        full=sorted(map(str, found.full)) if is_uneven else [],
        left_bytes=found.left_bytes,
    )


def _space(member: Member, now: Member, report: NodeReport | None) -> Space:
    if report is None:
        return Space(member.capacity)
    # A report may be older than a change of the layout. Vaults decide themselves how much they store.
    told = now.capacity if member.role == "vault" else report.capacity
    more_bytes = max(0, member.capacity - told)
    own_bytes = max(0, min(member.capacity - report.bytes, report.free + more_bytes))
    return Space(own_bytes, report.disk, report.disk_free) if report.disk else Space(own_bytes)
