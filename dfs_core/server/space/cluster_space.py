"""Estimate the free space of each node and of the whole cluster from the nodes' status reports."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Mapping

from msgspec.structs import replace

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import Room
from dfs_core.limits import MIB
from dfs_core.model.copies.capacity import NodeSpace, as_if_empty, estimate_capacity, offered_bytes, storable_bytes
from dfs_core.model.copies.copy_shortage import shortages
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.members.member import Member
from dfs_core.model.space.fullness import full_below, largest_chunk_bytes

Reports = Mapping[NodeId, NodeReport]

DATABASE_GROWTH_BYTES = 3 * MIB  # on each node: write-ahead logs, and catalog snapshots of a small cluster


def free_spaces(layout: Layout, reports: Reports, current: Layout | None = None) -> dict[NodeId, NodeSpace]:
    """Return the free space of each node that stores chunks. A node that has not reported yet is assumed to be empty.

    If `layout` is a proposed layout, which may change the capacities of nodes, pass the current one as `current`.
    """
    current = current or layout
    pools: dict[str, int] = {}  # a quota lowers the free space that a node sees, so the largest is that of the pool
    for report in reports.values():
        if report.disk_is_pool:
            pools[report.disk] = max(pools.get(report.disk, 0), report.disk_free)
    return {
        each.node: _space(each, current.member(each.node) or each, reports.get(each.node), pools)
        for each in layout.members
        if each.stores_chunks
    }


def spaces_if_empty(layout: Layout, reports: Reports, current: Layout) -> dict[NodeId, NodeSpace]:
    """Return the space that each node would have if it stored no chunks. The arguments are as for `free_spaces`."""
    return as_if_empty(free_spaces(layout, reports, current), {node: report.bytes for node, report in reports.items()})


def lacking_bytes(layout: Layout, reports: Reports, needed: Mapping[NodeId, int]) -> dict[NodeId, int]:
    """Return the space that nodes lack for receiving their `needed` bytes from repair. Nodes with room are omitted."""
    # Repair sends a full node no large chunks, so a node must not become full before it has its last one.
    kept_free = {node: full_below(each.capacity, each.chunk_bytes) for node, each in reports.items()}
    return shortages(needed, free_spaces(layout, reports), kept_free)


def cluster_capacity(layout: Layout, reports: Reports) -> Room:
    """Estimate how much more data the cluster can store with all copies, including one on a vault if it has vaults.

    The estimate errs on the low side.

    This can take up to a second after a large layout has changed, so call it in a thread.

    A node that has not reported since this node started is left out, because it may be full or may offer more than its
    disk can hold. The estimate then assumes as many copies as the remaining nodes can make.
    """
    spaces = {node: space for node, space in free_spaces(layout, reports).items() if node in reports}
    storing = layout.storing_nodes.intersection(spaces)
    if not storing:
        return Room()
    permanent = storing - layout.intermittent
    copies = min(layout.target_copies(), len(permanent))
    estimate = estimate_capacity(layout, spaces, copies)
    if_empty = {node: space for node, space in spaces_if_empty(layout, reports, layout).items() if node in storing}
    chunk_bytes = largest_chunk_bytes(max(report.chunk_bytes for report in reports.values()))
    for_uploads = free_spaces(layout, _as_seen_by_uploads(reports))
    for_uploads = {node: for_uploads[node] for node in spaces}
    anywhere = storable_bytes(layout, for_uploads, copies, chunk_bytes)
    free_bytes = min(anywhere, _storable_on_vaults(layout, for_uploads, chunk_bytes, anywhere))
    is_uneven = estimate.left_bytes > 0
    return Room(
        free_bytes=free_bytes,
        offered_bytes=offered_bytes(if_empty.values()),
        full=sorted(map(str, estimate.full)) if is_uneven else [],
        left_bytes=estimate.left_bytes,
        beyond_vaults_bytes=anywhere - free_bytes,
    )


def may_be_short_of_space(layout: Layout, reports: Reports, coming: int) -> bool:
    """Return False if each node has a fifth of its space free, even after `coming` more bytes. This is quick."""
    storing = [report for node, report in reports.items() if node in layout.storing_nodes]
    on_disk = Counter(report.disk for report in storing)
    return any(
        _is_short(min(each.free, each.disk_free // on_disk[each.disk] if each.disk else each.free), each.bytes, coming)
        for each in storing
    )


def is_short_of_space(layout: Layout, reports: Reports, coming: int, catalog_bytes: int) -> bool:
    """Return whether less than a fifth of the cluster's space is free. Call it in a thread.

    The reports lag behind fast uploads. Neither `coming`, the bytes that are being uploaded or have just been, nor
    `catalog_bytes`, the size of one copy of all chunks, is too small, so the smaller correction by them applies.
    """
    room = cluster_capacity(layout, reports)
    storing = [report for node, report in reports.items() if node in layout.storing_nodes]
    if not storing:
        return False
    stored = sum(report.bytes for report in storing) // max(1, min(layout.target_copies(), len(storing)))
    return _is_short(room.free_bytes + room.beyond_vaults_bytes, stored, max(0, min(coming, catalog_bytes - stored)))


def _is_short(free: int, used: int, coming: int) -> bool:
    return 5 * (free - coming) < free + used


def _storable_on_vaults(layout: Layout, spaces: Mapping[NodeId, NodeSpace], chunk_bytes: int, otherwise: int) -> int:
    """Return the size of files that can still get a copy on a vault, or `otherwise` if they are not meant to get one.

    A full node stands in for a full vault, but such a copy does not help to restore a lost cluster.
    """
    vaults = tuple(each for each in layout.without_intermittent.storing() if each.role == "vault")
    if not layout.vault_copies or not any(each.node in spaces for each in vaults):
        return otherwise
    on_vaults, _ = layout.copies_by_kind()
    only_vaults = dataclasses.replace(layout, members=vaults, copies=max(1, on_vaults), vault_copies=0)
    return storable_bytes(only_vaults, spaces, 1, chunk_bytes) if on_vaults else otherwise


def _as_seen_by_uploads(reports: Reports) -> Reports:
    """Return `reports` with the free space that uploads will find.

    The chunks of failed uploads are deleted when their space is needed, except on a vault, which may hold them. On the
    other hand, the databases grow on the same disk while files are stored.
    """
    left_over = Counter[NodeId]()
    for report in reports.values():
        left_over.update({NodeId(each.node): each.size for each in report.left_over_on})
    # A disk without any free space may lack more than these chunks use.
    gains = {
        node: min(left_over[node], report.bytes)
        for node, report in reports.items()
        if report.role == "full" and (report.disk_free or not report.reserve)
    }
    on_disks = Counter[str | NodeId]()
    for node, report in reports.items():
        on_disks[report.disk or node] += gains.get(node, 0) - (DATABASE_GROWTH_BYTES if report.reserve else 0)

    def adjusted(node: NodeId, report: NodeReport) -> NodeReport:
        gain, disk_free = gains.get(node, 0), max(0, report.disk_free + on_disks[report.disk or node])
        free = min(report.free + gain, disk_free) if report.reserve else report.free + gain
        return replace(report, bytes=report.bytes - gain, free=free, disk_free=disk_free)

    return {node: adjusted(node, report) for node, report in reports.items()}


def _space(member: Member, current: Member, report: NodeReport | None, pools: Mapping[str, int]) -> NodeSpace:
    if report is None:
        return NodeSpace(member.capacity)
    # A report may predate a layout change. A vault limits its own capacity, whatever the layout says.
    previous_capacity = current.capacity if member.role == "vault" else report.capacity
    more_bytes = max(0, member.capacity - previous_capacity)
    own_bytes = max(0, min(member.capacity - report.bytes, report.free + more_bytes))
    if report.disk in pools:
        return NodeSpace(min(own_bytes, report.disk_free), report.disk, pools[report.disk])
    return NodeSpace(own_bytes, report.disk, report.disk_free) if report.disk else NodeSpace(own_bytes)
