"""Collect the facts that only a full node has. Any other node reports the defaults of these records."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

import msgspec

from dfs_core.catalog.query import Counts
from dfs_core.encoding.control_messages import PendingFree, UnfinishedMove
from dfs_core.encoding.peer_messages import CatalogDigest
from dfs_core.encoding.space_messages import DataSize, LeftOver, Reservation
from dfs_core.model.cluster_lock import ClusterLock
from dfs_core.model.cluster_lock_offer import LockObstacle
from dfs_core.model.ids import NodeId
from dfs_core.model.shared_address import SharedAddress
from dfs_core.server.status.data_size import DataSizeCache

if TYPE_CHECKING:
    from dfs_core.server.startup.full_node_parts import FullParts


class ReportFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The fields of `NodeReport` that come from the parts of a full node."""

    reservations: list[Reservation] = []
    left_over: int = 0
    left_over_on: list[LeftOver] = []
    digests: list[CatalogDigest] = []
    abandoned_files: int = 0
    moving: list[str] = []
    alerts: str = ""
    choices: str = ""
    records: str = ""


class CatalogFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of `NodeStatus` that are read from the catalog."""

    pending_free: PendingFree = msgspec.field(default_factory=PendingFree)
    counts: Counts | None = None
    data: DataSize = msgspec.field(default_factory=DataSize)


class StatusFacts(msgspec.Struct, frozen=True, kw_only=True):
    """The other fields of `NodeStatus` that come from the parts of a full node."""

    unfinished_moves: list[UnfinishedMove] = []  # as of the last reading of the problems
    abandoned_files: dict[NodeId, int] = {}
    lock_obstacles: list[LockObstacle] | None = None  # as of that reading too
    secret_epoch: int = 0
    recovery_confirmed: bool = False
    cluster_lock: ClusterLock = msgspec.field(default_factory=ClusterLock)
    shared_address: SharedAddress = msgspec.field(default_factory=SharedAddress)
    refuses_files: bool = False  # the log of a full node has no room for new files


class FullNodeFacts:
    """Asks the parts of a full node for their facts."""

    def __init__(self, full: FullParts) -> None:
        self._full = full
        self._data_size = DataSizeCache(full.catalog, full.context.clock)

    def reserved_bytes(self) -> int:
        return self._full.reservations.reserved_bytes()

    def for_report(self) -> ReportFacts:
        full = self._full
        return ReportFacts(
            reservations=full.reservations.largest(),
            left_over=full.aborted_uploads.left_over_bytes(),
            left_over_on=full.aborted_uploads.left_over_on(),
            digests=full.catalog_digests(),
            abandoned_files=full.recovery.abandoned_files.count_with_incomplete(),
            moving=full.moves.running_here(),
            alerts=full.alerts.checksum if full.alerts else "",
            choices=full.records.choices_checksum,
            records=full.records.records_checksum,
        )

    def for_status(self) -> StatusFacts:
        full = self._full
        return StatusFacts(
            unfinished_moves=full.moves.unfinished(),
            abandoned_files=full.recovery.abandoned_files.counts_by_node(),
            lock_obstacles=full.lock_offer.obstacles(),
            secret_epoch=full.replica.keyring.current,
            recovery_confirmed=full.replica.keyring.confirmed,
            cluster_lock=full.recovery.state.cluster_lock,
            shared_address=full.shared_address.current,
            refuses_files=bool(full.replica.admission.problems()),
        )

    async def of_catalog(self) -> CatalogFacts:
        """Read the catalog. Raises StoreError if that fails."""
        pending = await asyncio.to_thread(self._full.gc.pending)
        counts = await asyncio.to_thread(self._full.catalog.counts)
        return CatalogFacts(pending_free=pending, counts=counts, data=await self._data_size.get(counts))
