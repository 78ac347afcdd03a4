"""Find the nodes that lack space because other programs have filled their disks, which needs different advice."""

from __future__ import annotations

from collections.abc import Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import RESERVE_FILE_BYTES
from dfs_core.model.ids import NodeId
from dfs_core.model.space.fullness import is_full

_DISPLACED_PART = 10  # other data is named as the cause if it takes more than a tenth of a full node's capacity


def crowded_nodes(reports: Mapping[NodeId, NodeReport]) -> set[NodeId]:
    """Return the nodes whose disk or quota other data has filled, either completely or so far that the node is full."""
    return {
        node
        for node, each in reports.items()
        if each.crowded
        or (
            is_full(each.free, each.capacity, each.chunk_bytes)
            and _displaced_bytes(each, reports) > each.capacity // _DISPLACED_PART
        )
    }


def _displaced_bytes(report: NodeReport, reports: Mapping[NodeId, NodeReport]) -> int:
    """Return the part of a node's capacity that is neither free nor used by the nodes on its disk, or 0 if unknown."""
    if not report.reserve:
        return 0
    on_disk = [each for each in reports.values() if each.disk == report.disk] if report.disk else [report]
    used = sum(each.bytes + each.dead + each.held + each.metadata + RESERVE_FILE_BYTES for each in on_disk)
    return report.capacity - report.free - (report.reserve - report.reserve_used) - used
