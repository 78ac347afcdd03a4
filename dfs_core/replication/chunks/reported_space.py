"""The space that nodes have reported for chunks, so that no chunk is transferred only to be refused."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.model.space.fullness import has_room, is_full
from dfs_core.replication.crowded_nodes import crowded_nodes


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
