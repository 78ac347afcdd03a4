"""`NodeInfo`: the identity and the state of a node."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace

from dfs_core.encoding.control_messages import (
    Load,
    RunningDrive,
    WatchedFolder,
)
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.model.disk_report import DiskReport
from dfs_core.model.fullness import snapshot_room
from dfs_core.model.ids import ClusterId, NodeId
from dfs_core.model.shared_address import SharedAddress
from dfs_core.model.storage_state import StorageWatch
from dfs_core.server.config import NodeConfig
from dfs_core.server.node_names import NameRegistry
from dfs_core.store.base import Usage
from dfs_core.store.node_disks import NodeDisks


@dataclass(slots=True)
class NodeInfo:
    """A node's identity, state and counters, and its peers' latest reports. Many parts of the node update it."""

    node: NodeId
    cluster: ClusterId
    role: str
    boot: int
    config: NodeConfig
    listen: str
    advertise: tuple[str, ...]
    control: str
    pid: int
    state: str = "starting"
    ready_at: float = 0.0
    stored_bytes: int = 0
    served_bytes: int = 0
    damaged: int = 0
    hold_s: float = -1.0  # the length of the deletion hold, or -1 if there is none
    resync_length: int = 0
    fence: int = 0
    recovery_confirmed: bool = False
    secret_epoch: int = 0
    snapshot: int = 0  # the newest catalog snapshot whose pointer is saved durably
    authority_epoch: int = 0  # the epoch whose recovery authority is saved durably
    reports: dict[NodeId, NodeReport] = field(default_factory=dict)
    own_report: NodeReport | None = None  # the latest one, at most a second old
    names: NameRegistry = field(default_factory=NameRegistry)
    gateways: list[str] = field(default_factory=list)  # addresses of the S3 gateways that are registered here
    drives: list[RunningDrive] = field(default_factory=list)  # the drives that are registered here
    shared_address: SharedAddress = field(default_factory=SharedAddress)  # empty on a node without a catalog
    address_states: dict[str, str] = field(default_factory=dict)  # for the shared address that was checked last
    gateway_failure: str = ""  # why the services of the settings `s3` and `drive` are not running
    past_ms: int = 0  # as in NodeReport
    restore_points: int = 0  # as in NodeReport
    losses: Callable[[], int] = int  # returns `Inventory.losses`
    alerts: str = ""  # as in NodeReport
    choices: str = ""  # as in NodeReport
    records: str = ""  # as in NodeReport
    operators: dict[NodeId, float] = field(default_factory=dict)  # wall-clock time of each one's last request
    folders: list[tuple[NodeId, WatchedFolder]] = field(default_factory=list)  # that clients sync now, with the machine
    moving: list[str] = field(default_factory=list)  # as in NodeReport
    load: Load = field(default_factory=Load)
    log_room: int = -1  # as in NodeReport
    catalog_bytes: int = 0  # 0 on a vault
    snapshot_bytes: Callable[[], int] = int  # returns the size of the catalog in the newest snapshot
    crowded: bool = False  # as in NodeReport
    storage: StorageWatch = field(default_factory=StorageWatch)
    disks: NodeDisks | None = None  # None if the chunks are in object storage
    kernel: str = ""  # as in NodeReport
    automatic_zone: bool = False  # as in NodeReport

    def count_bytes(self, stored: int, served: int) -> None:
        """Add to the counters of bytes that this node has stored and served."""
        self.stored_bytes += stored
        self.served_bytes += served

    def record_saved(self, snapshot: int, authority_epoch: int) -> None:
        """Update the status after this node has saved its disaster recovery data durably.

        `snapshot` is the number of the newest catalog snapshot that this node has a pointer to. `authority_epoch` is
        the version of the cluster secret whose recovery sheet this node now accepts.
        """
        self.snapshot, self.authority_epoch = snapshot, authority_epoch

    @property
    def name(self) -> str:
        return self.names.label(self.node)

    @property
    def address_state(self) -> str:
        """As in NodeReport. Having a former shared address must not pass for having the current one."""
        return self.address_states.get(self.shared_address.address, "")

    @property
    def has_added_disks(self) -> bool:
        return self.disks is not None and not self.disks.is_only_data_dir

    def added_disks(self) -> list[DiskReport]:
        """Describe the disks of this node. The list is empty if it uses only its data directory."""
        return self.disks.reports() if self.disks and self.has_added_disks else []

    def usage_for_files(self, usage: Usage) -> Usage:
        """Return the `usage` of this node's chunk store, without the free space that is kept for catalog snapshots."""
        offered = usage.stored_bytes + usage.held_bytes + usage.dead_bytes + usage.free_bytes
        room = snapshot_room(self.catalog_bytes or self.snapshot_bytes(), offered)
        return replace(
            usage, free_bytes=max(0, usage.free_bytes - room), disk_free_bytes=max(0, usage.disk_free_bytes - room)
        )

    def all_reports(self) -> dict[NodeId, NodeReport]:
        """Return the newest report of each node, including this node and unreachable ones."""
        return self.reports | ({self.node: self.own_report} if self.own_report is not None else {})
