"""The space that nodes have reported for chunks, so that no chunk is transferred only to be refused."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import RESERVE_FILE_BYTES
from dfs_core.model.fullness import has_room, is_full
from dfs_core.model.ids import NodeId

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


class ReportedSpace:
    """Applies the definition of full to the newest reports. A node that has not reported is assumed to have room."""

    def __init__(self, reports: Callable[[], Mapping[NodeId, NodeReport]], chunk_bytes: Callable[[], int]) -> None:
        """`reports()` includes this node's own report. `chunk_bytes()` returns the cluster's setting."""
        self._reports, self._chunk_bytes = reports, chunk_bytes

    def full_nodes(self) -> set[NodeId]:
        chunk_bytes = self._chunk_bytes()
        return {node for node, each in self._reports().items() if is_full(each.free, each.capacity, chunk_bytes)}

    def crowded_nodes(self) -> set[NodeId]:
        return crowded_nodes(self._reports())

    def free_bytes(self, node: NodeId) -> int | None:
        """Return the free space of `node`, or None if it has not reported."""
        report = self._reports().get(node)
        return None if report is None else report.free

    def has_room(self, node: NodeId, size_bytes: int) -> bool:
        free_bytes = self.free_bytes(node)
        return free_bytes is None or has_room(free_bytes, size_bytes)
