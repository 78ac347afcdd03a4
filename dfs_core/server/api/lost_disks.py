"""Describe the disks that nodes report as failed or missing, for `health` and alerts."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.disk_advice import lost_disk_advice
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.disk_report import DISK_LOST, DISKS_MAX, DiskReport
from dfs_core.model.health_finding import HealthFinding, finding
from dfs_core.model.ids import NodeId
from dfs_core.model.storage_state import REASON_LENGTH_MAX
from dfs_core.replication.log.member_list import MemberList
from dfs_core.util.format import escaped


def lost_disks(reports: Mapping[NodeId, NodeReport], members: MemberList) -> dict[NodeId, list[HealthFinding]]:
    """Return a finding for each lost disk of each member that has any."""
    return {
        node: found
        for node, report in reports.items()
        if (found := [_finding(node, disk) for disk in report.disks[:DISKS_MAX] if disk.is_lost])
        and (member := members.member(node))
        and member.is_node
    }


def _finding(node: NodeId, disk: DiskReport) -> HealthFinding:
    path, reason = (escaped(text[:REASON_LENGTH_MAX]) for text in (disk.path, disk.reason))
    advice = lost_disk_advice(disk, where=f" on {node.short}")
    return finding(f"the disk {path} of {node.short} cannot be used: {reason}", advice, kind=DISK_LOST)
