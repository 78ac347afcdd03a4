"""Describe the disks that nodes report as failed or missing."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.disk_report import DISKS_MAX, DiskReport
from dfs_core.model.ids import NodeId
from dfs_core.model.storage_state import REASON_LENGTH_MAX
from dfs_core.problems.disk_advice import lost_disk_advice
from dfs_core.problems.health_kinds import DISK_LOST
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.member_list import MemberList
from dfs_core.util.format import escaped


def lost_disks(reports: Mapping[NodeId, NodeReport], members: MemberList) -> list[Problem]:
    """Return a problem for each lost disk of each member."""
    return [
        _lost_disk(node, disk)
        for node, report in reports.items()
        for disk in report.disks[:DISKS_MAX]
        if disk.is_lost and (member := members.member(node)) and member.is_node
    ]


def _lost_disk(node: NodeId, disk: DiskReport) -> Problem:
    path, reason = (escaped(text[:REASON_LENGTH_MAX]) for text in (disk.path, disk.reason))
    advice = lost_disk_advice(disk, where=f" on {node.short}")
    summary = f"the disk {path} of {node.short} cannot be used: {reason}"
    return DISK_LOST(summary, advice, nodes=[node], subject=path, run_on=node)
