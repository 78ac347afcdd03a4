"""Build the report that this node sends to its peers, and the status of the cluster as this node sees it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING, Any

import msgspec

from dfs_core import __version__
from dfs_core.catalog.query import Counts
from dfs_core.encoding.control_messages import (
    Load,
    NodeStatus,
    PeerStatus,
    RunningDrive,
)
from dfs_core.encoding.peer_messages import NodeReport, Silence
from dfs_core.encoding.space_messages import HeldHere
from dfs_core.model.autolock_report import AutolockSetup, UnlockRefusal
from dfs_core.model.copies.layout import FEATURE_LEVEL
from dfs_core.model.disk_report import DISKS_MAX, DiskReport, are_all_lost
from dfs_core.model.ids import NodeId
from dfs_core.model.members.liveness import BrokenLink
from dfs_core.model.members.machine_zones import ZoneChange
from dfs_core.model.members.member import Member
from dfs_core.model.space.fullness import is_full
from dfs_core.model.storage_state import FAILED, Storage
from dfs_core.replication.crowded_nodes import crowded_nodes
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.members.machine_zones import due_zone_changes
from dfs_core.server.node_facts import NodeFacts
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.space.cluster_space import cluster_capacity
from dfs_core.server.space.reserved_source import reported_reservations
from dfs_core.server.status.broken_links import find_broken_links
from dfs_core.server.status.data_dir_meter import DataDirMeter
from dfs_core.server.status.full_node_facts import CatalogFacts, FullNodeFacts, ReportFacts, StatusFacts
from dfs_core.server.status.locked_nodes import locked_nodes
from dfs_core.store.base import Usage
from dfs_core.util.last_known import LastKnown

if TYPE_CHECKING:
    from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
    from dfs_core.server.problems.problem_list import ProblemList


_NO_AUTOLOCK = AutolockSetup()


@dataclass(frozen=True, kw_only=True)
class _Figures:
    """The figures that a node knows about itself. The defaults stand for a peer that has not reported yet."""

    chunks: int = -1
    stored_bytes: int = -1
    free_bytes: int = -1
    capacity_bytes: int = 0
    disks: list[DiskReport] = field(default_factory=list)
    applied_index: int = 0
    version: str = ""
    up_s: float = 0.0
    gateways: list[str] = field(default_factory=list)
    drives: list[RunningDrive] = field(default_factory=list)
    load: Load = field(default_factory=Load)


class StatusSource:
    """Builds the NodeStatus that clients request and the NodeReport that is sent to peers."""

    def __init__(
        self,
        context: NodeContext,
        info: NodeInfo,
        *,
        chunk_service: ChunkService,
        transfers: Transfers,
        problems: ProblemList,
        facts: Callable[[], NodeFacts],
        full: FullNodeFacts | None,
    ) -> None:
        """`facts()` asks the parts of the node for their records. `full` is None on a node without a catalog."""
        self._context = context
        self._info = info
        self._mesh = context.peers
        self._members = context.members
        self._clock = context.clock
        self._chunk_service = chunk_service
        self._agreed = chunk_service.agreed
        self._transfers = transfers
        self._problems = problems
        self._facts = facts
        self._full = full
        self._data_dir_meter = DataDirMeter(
            context,
            info.config.data_dir,
            has_chunks=lambda: not info.config.chunks and not info.has_added_disks,
            on_space_changed=chunk_service.disk_space.check_soon if chunk_service.disk_space else lambda: None,
        )
        self._space = LastKnown(self._measure_space, (Usage(0, 0, 0, 0), 0))

    def _applied_index(self, facts: NodeFacts) -> int:
        """Return the log index up to which the catalog is applied, or on a vault the revision of its member list."""
        return self._members.revision if facts.log.applied_index is None else facts.log.applied_index

    async def _measure_space(self) -> tuple[Usage, int]:
        """Return the usage of the chunk store, and the size of the log and the catalog."""
        usage = await self._chunk_service.store.usage()
        if self._context.storage.out_of_space:
            usage = replace(usage, free_bytes=0, disk_free_bytes=0)
        return self._chunk_service.usage_for_files(usage), await self._data_dir_meter.metadata_bytes(usage)

    async def close(self) -> None:
        await self._space.close()

    async def report(self) -> NodeReport:
        """Build the report that this node sends to its peers every second."""
        info = self._info
        # Read this before the free space, so that bytes written in between are briefly counted twice instead of missed.
        coming = self._full.reserved_bytes() if self._full else 0
        usage, metadata = await self._space.get()
        facts = self._facts()
        full = self._full.for_report() if self._full else ReportFacts()
        storage = self._context.storage.current
        info.reports.own = NodeReport(
            node=info.node.digest,
            boot=info.boot,
            version=__version__,
            started_s=self._clock.now() - facts.process.ready_at,
            role=info.role,
            state=facts.process.state,
            applied=self._applied_index(facts),
            leader=facts.log.leader.digest if facts.log.leader else b"",
            term=facts.log.term,
            chunks=usage.chunks,
            bytes=usage.stored_bytes,
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            stored_bytes=facts.chunks.stored_bytes,
            served_bytes=facts.chunks.served_bytes,
            resync_length=facts.chunks.resync_length,
            damaged=facts.chunks.damaged,
            silences=[Silence(node.digest, silent_s) for node, silent_s in self._mesh.silences().items()],
            fence=facts.chunks.fence,
            snapshot=facts.pointers.snapshot,
            secret_epoch=facts.pointers.epoch,
            repair_bytes_s=self._agreed.repair_bytes_s,
            scrub_ms=self._agreed.scrub_ms,
            log_term=facts.log.log_term,
            met=facts.met,
            level=FEATURE_LEVEL,
            gateways=facts.clients.gateways,
            drives=facts.clients.drives,
            operators=facts.operators,
            digests=full.digests,
            past_ms=facts.hold.past_ms,
            restore_points=facts.hold.restore_points,
            alerts=full.alerts,
            choices=full.choices,
            records=full.records,
            detours=[node.digest for node in self._mesh.relayed_peers()],
            load=facts.process.load,
            disk=usage.disk,
            disk_is_pool=usage.disk_is_pool,
            disk_free=usage.disk_free_bytes,
            coming=coming,
            left_over=full.left_over,
            left_over_on=full.left_over_on,
            held=usage.held_bytes,
            abandoned_files=full.abandoned_files,
            moving=full.moving,
            chunk_bytes=self._agreed.chunk_bytes,
            log_room=facts.log.log_room,
            crowded=facts.chunks.crowded,
            kernel=info.kernel,
            automatic_zone=info.automatic_zone,
            reservations=full.reservations,
            waiting=facts.clients.waiting,
            awaited=[node.digest for node in facts.log.awaited],
            dead=usage.dead_bytes,
            metadata=metadata,
            reserve_used=usage.reserve_used_bytes,
            reserve=usage.reserve_bytes,
            storage=storage.state,
            storage_reason=storage.reason,
            failed_s=storage.failed_s,
            disks=info.added_disks(),
            wanted_capacity=info.disks.wanted_capacity if info.disks else 0,
            problems=self._problems.own(),
            autolock=facts.autolock.setup,
            unlock_refusals=facts.autolock.unlock_refusals,
            disk_losses=facts.chunks.disk_losses,
            address_state=facts.process.address_state,
            follows_log=facts.process.follows_log,
            too_old=self._mesh.releases.counters,
            lock_readiness=info.lock_readiness,
        )
        return info.reports.own

    async def status(self) -> NodeStatus:
        """Return the current status of this node, and of the cluster as this node sees it."""
        info = self._info
        layout = self._members.layout
        usage, _ = await self._space.get()
        catalog = await self._full.of_catalog() if self._full else CatalogFacts()
        reports = info.all_reports()  # read once, so that the free space and the node list are consistent
        room = await asyncio.to_thread(cluster_capacity, layout, reports)
        crowded = crowded_nodes(reports)
        proposed = {change.node: change for change in due_zone_changes(self._context, info) if not change.is_automatic}
        locked = locked_nodes(self._context, reports)
        health, alarms = await self._problems.health_and_alarms()
        facts = self._facts()
        full = self._full.for_status() if self._full else StatusFacts()
        if full.refuses_files:
            room = msgspec.structs.replace(room, free_bytes=0, beyond_vaults_bytes=0)
        broken_links = find_broken_links(self._context)
        peers = []
        for member in layout.members:
            if member.is_node:
                node = member.node
                report = reports.get(node)
                peer = self._peer(member, facts, usage, report, broken_links, locked.get(node), crowded=node in crowded)
                peers.append(_with_proposal(peer, proposed.get(node)))
        return NodeStatus(
            node=str(info.node),
            cluster=str(info.cluster),
            name=info.name,
            version=__version__,
            state=facts.process.state,
            role=info.role,
            listen=facts.process.listen,
            advertise=list(self._context.own_addresses()),
            control=facts.process.control,
            data_dir=str(info.config.data_dir),
            pid=info.pid,
            up_s=self._clock.now() - facts.process.ready_at,
            health=health.state,
            reasons=health.reasons,
            findings=health.findings,
            problems=health.problems,
            lock_obstacles=full.lock_obstacles,
            copies=layout.target_copies(),
            wanted_copies=layout.copies,
            durable_copies=layout.durable_copies(),
            leader=str(facts.log.leader or ""),
            term=facts.log.term,
            commit_index=facts.log.commit_index,
            applied_index=facts.log.awaited_index or self._applied_index(facts),
            voters=[voter.hex() for voter in facts.log.voters],
            **_file_counts(catalog.counts),
            chunks=usage.chunks,
            bytes=usage.stored_bytes,
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            durability=info.config.durability,
            recovery_confirmed=full.recovery_confirmed,
            peers=peers,
            gaps=[info.names.in_text(str(link)) for link in broken_links],
            transfers=self._transfers.listing(),
            stored_bytes=facts.chunks.stored_bytes,
            served_bytes=facts.chunks.served_bytes,
            resync_length=facts.chunks.resync_length,
            damaged=facts.chunks.damaged,
            secret_epoch=full.secret_epoch,
            pending_free=catalog.pending_free,
            copies_found=health.report.copies_found,
            under_chunks=health.report.under_chunks,
            under_bytes=health.report.under_bytes,
            absent_chunks=health.report.absent_chunks,
            lost_chunks=health.report.lost_chunks,
            repair=health.report.repair,
            surplus_copies=health.report.surplus_copies,
            surplus_wait=health.report.surplus_wait,
            most_copies=health.report.most_copies,
            vaults=health.report.vaults,
            health_age_s=health.age_s,
            alarms=[info.names.in_text(text) for text in alarms],
            repair_bytes_s=self._agreed.repair_bytes_s,
            folders=facts.clients.folders,
            held=HeldHere(facts.hold.hold_s, usage.held_chunks, usage.held_bytes),
            room=room,
            data=catalog.data,
            reservations=reported_reservations(reports, self._mesh.alive() | {info.node}),
            unfinished_moves=full.unfinished_moves,
            abandoned_files={str(node): files for node, files in full.abandoned_files.items()},
            dead=usage.dead_bytes,
            metadata=info.reports.own.metadata if info.reports.own else 0,
            reserve=usage.reserve_bytes,
            shared_address=full.shared_address,
            cluster_lock=full.cluster_lock,
        )

    def _peer(
        self,
        member: Member,
        facts: NodeFacts,
        usage: Usage,
        report: NodeReport | None,
        broken_links: list[BrokenLink],
        locked: UnlockRefusal | None,
        *,
        crowded: bool,
    ) -> PeerStatus:
        info = self._info
        is_own = member.node == info.node
        link = self._mesh.status(member.node)
        if is_own:
            figures = self._own_figures(facts, usage)
            link = replace(link, state="self", seen_s=0.0, rtt_s=0.0, error="", banned_s=0.0)  # it needs no link
        elif report is not None:
            figures = _reported_figures(report)
        else:
            figures = _Figures()
        storage = self._context.storage_of(member.node)
        is_offline = not is_own and member.node not in self._mesh.alive()
        if is_offline and storage.state != FAILED:  # any other state may have changed since its last report
            storage = Storage()
        return PeerStatus(
            node=str(member.node),
            role=member.role,
            zone=member.zone,
            member_state=member.state,
            liveness=link.state,
            addresses=list(self._context.addresses_of(member.node)),
            voter=member.node.digest in facts.log.voters,
            leader=facts.log.leader == member.node,
            seen_s=link.seen_s,
            rtt_ms=link.rtt_s * 1000 if link.rtt_s >= 0 else -1.0,
            chunks=figures.chunks,
            bytes=figures.stored_bytes,
            capacity=member.capacity,
            free=figures.free_bytes,
            full=self._is_full(member, figures),
            crowded=crowded,
            storage=storage.state,
            storage_reason=storage.reason,
            applied=figures.applied_index,
            version=figures.version,
            up_s=figures.up_s,
            sent_bytes=link.sent_bytes,
            received_bytes=link.received_bytes,
            error=info.names.in_text(link.error),
            banned_s=link.banned_s,
            gateways=figures.gateways,
            # People send their secrets to these addresses, and a vault is not trusted.
            drives=figures.drives if member.role == "full" else [],
            unheard_by=_unheard_by(member.node, broken_links),
            name=info.names.label(member.node),
            invited_by=str(member.invited_by or ""),
            via=str(link.via or ""),
            load=figures.load,
            disks=figures.disks,
            autolock=self._autolock_of(member.node, facts, report),
            joining=info.names.is_joining(member.node) and member.node not in self._mesh.too_old(),
            locked=locked,
            address_state=self._address_state_of(member, facts, report),
            too_old=member.node in self._mesh.too_old(),
        )

    def _own_figures(self, facts: NodeFacts, usage: Usage) -> _Figures:
        return _Figures(
            chunks=usage.chunks,
            stored_bytes=usage.stored_bytes,
            free_bytes=usage.free_bytes,
            capacity_bytes=usage.capacity_bytes,
            disks=self._info.added_disks(),
            applied_index=self._applied_index(facts),
            version=__version__,
            up_s=self._clock.now() - facts.process.ready_at,
            gateways=facts.clients.gateways,
            drives=facts.clients.drives,
            load=facts.process.load,
        )

    def _is_full(self, member: Member, figures: _Figures) -> bool:
        if not member.stores_chunks or figures.free_bytes < 0:
            return False
        if are_all_lost(figures.disks):  # it has no free space either, but needs a disk and not more room
            return False
        return is_full(figures.free_bytes, figures.capacity_bytes, self._agreed.chunk_bytes)

    def _address_state_of(self, member: Member, facts: NodeFacts, report: NodeReport | None) -> str:
        if member.node == self._info.node:
            return facts.process.address_state
        if report is None or member.role != "full" or member.node not in self._mesh.alive():
            return ""
        return report.address_state

    def _autolock_of(self, node: NodeId, facts: NodeFacts, report: NodeReport | None) -> AutolockSetup | None:
        """Return a node's setup, or None if it is unknown. It may have changed since an earlier start of the node."""
        if self._info.role != "full":
            return None
        if node == self._info.node:
            return facts.autolock.setup or _NO_AUTOLOCK
        link = self._mesh.link(node)
        if report is None or link is None or link.hello.boot != report.boot:
            return None
        return report.autolock or _NO_AUTOLOCK


def _reported_figures(report: NodeReport) -> _Figures:
    return _Figures(
        chunks=report.chunks,
        stored_bytes=report.bytes,
        free_bytes=report.free,
        capacity_bytes=report.capacity,
        disks=report.disks[:DISKS_MAX],
        applied_index=report.applied,
        version=report.version,
        up_s=report.started_s,
        gateways=report.gateways,
        drives=report.drives,
        load=report.load,
    )


def _unheard_by(node: NodeId, broken_links: list[BrokenLink]) -> list[str]:
    """Return the ids of the nodes that receive nothing from `node`."""
    receivers = []
    for link in broken_links:
        if link.sender == node:
            receivers.append(str(link.receiver))
        elif link.mutual and link.receiver == node:
            receivers.append(str(link.sender))
    return receivers


def _with_proposal(peer: PeerStatus, change: ZoneChange | None) -> PeerStatus:
    if change is None:
        return peer
    return msgspec.structs.replace(peer, proposed_zone=change.zone, same_machine=[*map(str, change.beside)])


def _file_counts(counts: Counts | None) -> dict[str, Any]:
    """Return the fields of NodeStatus that count files. `counts` is None on a node without a catalog."""
    if counts is None:
        return {"keys": 0, "versions": 0, "logical_bytes": 0, "versions_lost": []}
    return {
        "keys": counts.files,
        "versions": counts.versions - counts.hidden,
        "logical_bytes": counts.logical_bytes - counts.hidden_bytes,
        "versions_lost": list(counts.lost),
    }
