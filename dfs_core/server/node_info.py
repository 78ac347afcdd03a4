"""What a node is from its start to its stop. The facts that change belong to its parts (`node_facts.py`)."""

from __future__ import annotations

from dataclasses import dataclass, field

from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.cluster_lock_offer import LockReadiness
from dfs_core.model.disk_report import DiskReport
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.server.config import NodeConfig
from dfs_core.server.node_names import NameRegistry
from dfs_core.store.disks.node_disks import NodeDisks


@dataclass(slots=True)
class LatestReports:
    """The latest report of each node, also of unreachable ones."""

    own: NodeReport | None = None  # at most a second old; `StatusSource` replaces it
    of_peers: dict[NodeId, NodeReport] = field(default_factory=dict)  # `PeerEvents` replaces them


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeInfo:
    """The identity and configuration of a node, with its disks and the names and reports of all nodes."""

    node: NodeId
    cluster: ClusterId
    role: str
    boot: int
    pid: int
    config: NodeConfig
    kernel: str  # as in NodeReport
    automatic_zone: bool  # as in NodeReport
    lock_readiness: LockReadiness
    disks: NodeDisks | None  # None if the chunks are in object storage
    names: NameRegistry
    reports: LatestReports = field(default_factory=LatestReports)

    @property
    def name(self) -> str:
        return self.names.label(self.node)

    @property
    def has_added_disks(self) -> bool:
        return self.disks is not None and not self.disks.is_only_data_dir

    def added_disks(self) -> list[DiskReport]:
        """Describe the disks of this node. The list is empty if it uses only its data directory."""
        return self.disks.reports() if self.disks and self.has_added_disks else []

    def all_reports(self) -> dict[NodeId, NodeReport]:
        """Return the newest report of each node, including this node and unreachable ones."""
        own = self.reports.own
        return self.reports.of_peers | ({self.node: own} if own is not None else {})
