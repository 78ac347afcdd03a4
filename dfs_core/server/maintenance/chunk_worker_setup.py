"""Set up a node's chunk manager and the background workers that repair and verify its chunks.

Vaults and full nodes both run these. A full node adds further workers to the same pool.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.encoding.control_messages import ChunkDamaged
from dfs_core.encoding.peer_messages import MembersKnown, NodeReport
from dfs_core.model.audit.count_basis import CountBasis
from dfs_core.model.copies.placement import holders
from dfs_core.model.disk_report import are_all_lost
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.space.fullness import snapshot_room
from dfs_core.model.storage_state import FAILED
from dfs_core.problems.advice import Explanation
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.gc_fence import CatalogRecordSource, DeletionRecordSource, GcFence, VoterRecordSource
from dfs_core.replication.chunks.inventory_checksums import Inventory
from dfs_core.replication.chunks.local_copies import reread
from dfs_core.replication.chunks.missing_copies import ReportingStore
from dfs_core.replication.chunks.reported_space import ReportedSpace
from dfs_core.replication.chunks.verify import AddressLocks, Verifier
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.log.waiting_voters import why_voters_wait
from dfs_core.replication.workers.repair_queue import COPIES_UNKNOWN, PendingCopies
from dfs_core.replication.workers.repair_requests import RepairRequests
from dfs_core.replication.workers.resync import REPAIR_PACE, ChunkMover, Rebalance, Resync, SurplusCopies
from dfs_core.replication.workers.scrub import Scrub
from dfs_core.replication.workers.worker import WorkerPool
from dfs_core.server.api.settings import SharedSettings
from dfs_core.server.log_replica import LogReplica
from dfs_core.server.maintenance.disk_space import DiskSpaceMonitor
from dfs_core.server.maintenance.health import HealthBoard
from dfs_core.server.maintenance.repair_api import WorkersApi
from dfs_core.server.node_facts import ChunkFacts
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.peer_api import CopiesApi
from dfs_core.server.status.locked_nodes import locked_nodes
from dfs_core.server.status.lost_disks import lost_disks
from dfs_core.store.base import Usage
from dfs_core.store.durable_io import DiskReserve
from dfs_core.store.node_state import NodeState
from dfs_core.util.bandwidth import Bandwidth

SCRUB_PACE = 2.0  # at most a third of one core or disk, even after `scrub --now`

DAMAGED_TRACKED_MAX = 10_000  # the most damaged copies whose replacement is reported individually


def _deletion_records(context: NodeContext, replica: LogReplica | None) -> DeletionRecordSource:
    members = context.members
    if replica is None:
        return VoterRecordSource(context.peers, lambda: members.voters)

    def other_catalogs() -> list[NodeId]:
        full = {each.node for each in members.layout.members if each.holds_secrets} - {context.node}
        return [voter for voter in members.voters if voter in full]

    voters = VoterRecordSource(context.peers, other_catalogs)
    return CatalogRecordSource(
        replica.applier,
        replica.catalog,
        replica.consensus.catch_up,
        lambda: voters if replica.is_stalled() and other_catalogs() else None,
    )


class ChunkService:
    """Own a node's chunk manager, its repair and scrub workers, and its GC fence.

    The GC fence is the log index up to which the node has carried out the deletions in the log. `worker_pool.run` runs
    the workers.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        info: NodeInfo,
        state: NodeState,
        store: ReportingStore,
        inventory: Inventory,
        capacity_bytes: int,
        reserve: DiskReserve | None,
        replica: LogReplica | None,
        snapshot_bytes: Callable[[], int],
        always_chains: bool,
    ) -> None:
        """`capacity_bytes` is the capacity that the chunk store was opened with; the layout may have changed it since.

        `replica` is None on a node without a catalog. Such a node asks the voters which chunks to delete.
        `snapshot_bytes()` returns the size of the catalog in the newest snapshot.
        """
        self._context, self._info, self._capacity_bytes = context, info, capacity_bytes
        self._events, self._peers, self._members = context.events, context.peers, context.members
        self.state, self.store, self.inventory = state, store, inventory
        self._log_space = replica.space if replica else None
        self._snapshot_bytes = snapshot_bytes
        self._stored_bytes = self._served_bytes = self._damaged_copies = self._resync_length = 0
        self.health_board = HealthBoard(
            context,
            replica.consensus.why_unavailable if replica else None,
            voters_wait=self._why_voters_wait,
            lost_disks=lambda: lost_disks(info.all_reports(), context.members),
            voters=(lambda: map(NodeId, replica.consensus.configuration.voters)) if replica else None,
            locked=lambda: locked_nodes(context, info.all_reports()),
            basis=self.count_basis,
            is_sending=lambda: self.chunks.replications > 0,
        )
        self.pending_copies = PendingCopies(context, self._set_resync_length)
        self.fence = GcFence(
            store=store,
            state=state,
            clock=context.clock,
            source=_deletion_records(context, replica),
            slowest=self._slowest_fence,
            on_advanced=self._deletions_done,
            before_delete=self.pending_copies.discard,
            changes=context.changes,
        )
        self._replacing: dict[Address, None] = {}
        store.on_damaged = self._damaged_here
        self._catalog = replica.catalog if replica else None
        self._applier = replica.applier if replica else None
        self._on_hurry: list[Callable[[], None]] = []
        self.agreed = SharedSettings(lambda: _full_node_reports(context))
        self.locks = AddressLocks()
        self.chunks = ChunkManager(
            context,
            store=store,
            fence=self.fence,
            on_damaged=self._damaged,
            on_missing=self._queue_missing_copy,
            space=ReportedSpace(info.all_reports, lambda: self.agreed.chunk_bytes),
            referenced=self._referenced,
            restored=self._restored,
            always_chains=always_chains,
            on_short=self.health_board.expect_missing_copies,
        )
        self.worker_pool = WorkerPool(context, state)
        self._add_workers()
        self.handlers = (self._workers_api(), self._repair_api())
        self.disk_space = (
            None
            if reserve is None
            else DiskSpaceMonitor(
                context,
                info=info,
                reserve=reserve,
                store=store,
                log_space=self._log_space,
                usage_for_files=self.usage_for_files,
                agreed=self.agreed,
                on_space_freed=self.hurry,
            )
        )
        if replica is not None:
            self.chunks.target_copies.use_catalog(replica.applier, replica.catalog)
            self.scrub.add_database_check(replica.catalog.check)
            self.scrub.add_database_check(replica.log.check)
            self.scrub.add_database_check(replica.expected.rebuild)
            replica.observe(self)
        context.members.listen(self._layout_changed)

    def facts(self) -> ChunkFacts:
        return ChunkFacts(
            stored_bytes=self._stored_bytes,
            served_bytes=self._served_bytes,
            damaged=self._damaged_copies,
            resync_length=self._resync_length,
            fence=self.fence.up_to,
            disk_losses=self.inventory.losses,
            crowded=self.is_crowded(),
        )

    def count_bytes(self, stored: int, served: int) -> None:
        """Add to the counters of bytes that this node has stored and served."""
        self._stored_bytes += stored
        self._served_bytes += served

    def is_crowded(self) -> bool:
        """Return whether other data has filled the disk or quota of this node."""
        return self.disk_space is not None and self.disk_space.is_crowded

    def usage_for_files(self, usage: Usage) -> Usage:
        """Return the `usage` of this node's chunk store, without the free space that is kept for catalog snapshots."""
        offered = usage.stored_bytes + usage.held_bytes + usage.dead_bytes + usage.free_bytes
        catalog_bytes = self._log_space.catalog_bytes if self._log_space else 0
        room = snapshot_room(catalog_bytes or self._snapshot_bytes(), offered)
        return replace(
            usage, free_bytes=max(0, usage.free_bytes - room), disk_free_bytes=max(0, usage.disk_free_bytes - room)
        )

    def _why_voters_wait(self) -> Explanation:
        """Return which voters cannot vote until they reach other nodes. The result is empty if there are none.

        This is for a node without a catalog.
        """
        own = self._info.reports.own
        awaited = own.awaited if own is not None else []
        return why_voters_wait(self._context, [NodeId(node) for node in awaited], self._members.voters)

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Look for new orders to delete chunks, after log entries were applied."""
        self.fence.source_changed()

    def reload_soon(self) -> None:
        """Look for new orders to delete chunks, after a snapshot has replaced the catalog."""
        self.fence.source_changed()

    def on_hurry(self, callback: Callable[[], None]) -> None:
        """Call `callback` whenever `hurry` is called."""
        self._on_hurry.append(callback)

    def _repair_api(self) -> CopiesApi:
        return CopiesApi(
            self._context,
            store=self.store,
            inventory=self.inventory,
            locks=self.locks,
            requests=self.repair_requests,
            fence=self.fence.wait_for,
            hurry=self.hurry,
        )

    def _workers_api(self) -> WorkersApi:
        return WorkersApi(self._context, scrub=self.scrub, worker_pool=self.worker_pool, hurry=self.hurry)

    def _layout_changed(self, known: MembersKnown) -> None:
        """Update the chunk store's capacity if the layout has changed it."""
        self.pending_copies.wake()  # the number of copies decides which worker makes a copy
        member = self._members.member(self._info.node)
        if member is not None and member.capacity != self._capacity_bytes:
            self._capacity_bytes = member.capacity
            self.store.set_capacity(member.capacity)

    def _add_workers(self) -> None:
        mover = ChunkMover(
            self._context,
            store=self.store,
            chunks=self.chunks,
            bandwidth=Bandwidth(self._context.clock, lambda: self.agreed.repair_bytes_s),
            restored=self._restored,
            referenced=self._referenced,
        )
        self.surplus = SurplusCopies(
            self._context,
            store=self.store,
            locks=self.locks,
            newest=lambda: self.fence.newest,
            report_missing=self._queue_missing_copy,
            referenced=self._referenced,
            chunks=self.chunks,
        )
        pending = self.pending_copies
        requests = RepairRequests(self._context, store=self.store, pending=pending, release=self.surplus.release)
        self.repair_requests = requests
        self.resync = Resync(self._context, pending=pending, requests=requests, mover=mover)
        self.rebalance = Rebalance(self._context, pending=pending, requests=requests, mover=mover, surplus=self.surplus)
        self.worker_pool.add(self.resync, pace=REPAIR_PACE)
        self.scrub = Scrub(
            self._context,
            store=self.store,
            state=self.state,
            period_ms=lambda: self.agreed.scrub_ms,
            inventory=self.inventory,
            has_added_disks=self._info.has_added_disks,
        )
        self.scrub.add_database_check(self.state.check)
        self.verifier = Verifier(
            node=self._info.node,
            store=self.store,
            chunks=self.chunks,
            peers=self._peers,
            members=self._members,
            on_missing=self._queue_missing_copy,
        )
        self.worker_pool.add(self.rebalance, pace=REPAIR_PACE)
        self.worker_pool.add(self.scrub, pace=SCRUB_PACE)
        self.worker_pool.if_paused_at_start[self.scrub.name] = self.scrub.load

    def _damaged_here(self, address: Address, text: str) -> None:
        self._damaged(self._info.node, address, text)
        self.scrub.record_damaged_copy()
        if len(self._replacing) < DAMAGED_TRACKED_MAX:
            self._replacing[address] = None
        self.pending_copies.add(address, self._info.node)

    async def verify_copy(self, address: Address) -> None:
        """Verify this node's copy of a chunk, and replace it if it is damaged.

        Raises StoreError if the disk cannot be read.
        """
        await reread(self.store, address)

    def forward_chunks(self, addresses: Sequence[Address], sender: NodeId | None, copies: int = 0) -> None:
        """Queue these chunks for sending to the other nodes that should hold them, except `sender`.

        A node that has received a chunk in the meantime is skipped. `copies` is the chunks' target number of copies, or
        0 for the cluster's setting.
        """
        for address in addresses:
            for node in holders(address.digest, self._members.layout, copies):
                if node not in (sender, self._info.node):
                    self._queue_missing_copy(address, node)

    def peer_returned(self, node: NodeId) -> None:
        """Retry the repairs and deletions that may have waited for `node`."""
        self.pending_copies.peer_returned(node)
        self.surplus.retry_now()
        self.repair_requests.retry_now()

    async def hurry(self) -> None:
        """Start all pending repairs now. On the leader, also start a full audit."""
        self.pending_copies.retry_now()
        self.surplus.retry_now()
        self.repair_requests.retry_now()
        for worker in (self.resync, self.rebalance):
            self.worker_pool.run_now(worker.name)
        for callback in self._on_hurry:
            callback()

    async def close(self) -> None:
        """Stop the background work."""
        await self.chunks.close()

    async def _referenced(self, addresses: Sequence[Address]) -> list[bool]:
        if self._catalog is None:
            return [True] * len(addresses)
        counts = await asyncio.to_thread(self._catalog.references, [address.digest for address in addresses])
        return [counts.get(address.digest, 0) > 0 for address in addresses]

    def _damaged(self, node: NodeId, address: Address, text: str) -> None:
        self._damaged_copies += 1
        self._events.publish(ChunkDamaged(str(node), str(address), text))
        found = f"was found on {node.short}; it is being replaced"
        details = f"a damaged copy of chunk {address.short} {found}"
        self._events.record("error", f"a damaged copy of some data {found}", details=details)

    def _restored(self, address: Address, size: int) -> None:
        self.count_bytes(size, 0)  # the sending node counts these bytes as served
        if self._replacing.pop(address, self) is None:
            details = f"the damaged copy of chunk {address.short} on this node was replaced"
            self._events.record("info", "the damaged copy of some data on this node was replaced", details=details)

    def _queue_missing_copy(self, address: Address, holder: NodeId, copies: int = COPIES_UNKNOWN) -> None:
        """Queue a repair for a copy that `holder` lacks, ahead of the audit. `copies` other copies are known.

        Nothing is queued if `holder` is offline and expected to be so at times, like a laptop. When such a node
        returns, the audit tells it which chunks it lacks.
        """
        if holder not in self._members.layout.intermittent or holder in self.chunks.reachable():
            self.pending_copies.add(address, holder, copies)

    def _slowest_fence(self) -> int:
        """Return the log index up to which this node and all reachable storage nodes have carried out deletions."""
        reports = self._context.reports
        others = [
            reports[node].fence if node in reports else 0
            for node in self.chunks.reachable() - {self._info.node}
            if (member := self._members.member(node)) is not None and member.stores_chunks
        ]
        return min([self.fence.up_to, *others])

    def without_space(self) -> list[NodeId]:
        """Return the reachable nodes that can take no chunks, according to their reports."""
        full = self.chunks.space.full_nodes() & self.chunks.reachable()
        return [each.node for each in self._members.layout.storing() if each.node in full]

    def has_failed_disks(self) -> bool:
        """Return whether a node that may have copies reports a disk that is present, but has failed."""
        holders, reports = self._members.layout.possible_holders, self._info.all_reports()
        return any(disk.state == FAILED for node in holders & reports.keys() for disk in reports[node].disks)

    def filled(self) -> list[NodeId]:
        """Return those nodes `without_space` that have a disk, so that freeing space would help."""
        diskless = {node for node, report in self._info.all_reports().items() if are_all_lost(report.disks)}
        return [node for node in self.without_space() if node not in diskless]

    def crowded(self) -> list[NodeId]:
        """Return the reachable nodes whose disks other data has filled, according to their reports."""
        crowded = self.chunks.space.crowded_nodes() & self.chunks.reachable()
        return [each.node for each in self._members.layout.members if each.is_node and each.node in crowded]

    def reachable_reports(self) -> dict[NodeId, NodeReport]:
        """Return the latest report of this node and of each reachable peer."""
        reachable = self._peers.alive() | {self._info.node}
        return {node: report for node, report in self._info.all_reports().items() if node in reachable}

    def count_basis(self) -> CountBasis:
        """Return the circumstances that this node knows of, which the leader's count of the copies must include."""
        losses = {node: (report.boot, report.disk_losses) for node, report in self.reachable_reports().items()}
        losses[self._info.node] = (self._info.boot, self.inventory.losses)  # its own report may be a second old
        lost = [f"{node}:{boot}:{count}" for node, (boot, count) in sorted(losses.items()) if count]
        return CountBasis(self._members.layout.copies, lost, self._applier.applied_index if self._applier else 0)

    def _deletions_done(self, index: int, chunks: int) -> None:
        if chunks:
            details = f"{chunks} chunks without references were deleted (log entry {index})"
            self._events.record("info", "data that no file needs was deleted", details=details)

    def _set_resync_length(self, length: int) -> None:
        self._resync_length = length


def _full_node_reports(context: NodeContext) -> list[NodeReport]:
    """Return the reports of the full nodes.

    Roles are taken from the member list, because the role that a node claims in its report is not trusted.
    """
    full = {member.node for member in context.members.layout.members if member.holds_secrets}
    return [report for node, report in context.reports.items() if node in full]
