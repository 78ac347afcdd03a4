"""Build the report that this node sends to its peers, and the status of the cluster as this node sees it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace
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
from dfs_core.model.disk_report import DISKS_MAX, are_all_lost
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
        self._context, self._info = context, info
        self._mesh, self._members, self._clock = context.peers, context.members, context.clock
        self._chunk_service, self._agreed = chunk_service, chunk_service.agreed
        self._transfers, self._problems = transfers, problems
        self._facts, self._full = facts, full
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
            durable=info.config.durability == "durable",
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
        )
        return info.reports.own

    async def status(self) -> NodeStatus:
        """Return the current status of this node, and of the cluster as this node sees it."""
        info, layout = self._info, self._members.layout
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
        missing = find_broken_links(self._context)
        named = info.names.in_text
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
            peers=[
                _with_proposal(
                    self._peer(
                        member,
                        facts,
                        usage,
                        reports.get(member.node),
                        missing,
                        locked.get(member.node),
                        crowded=member.node in crowded,
                    ),
                    proposed.get(member.node),
                )
                for member in layout.members
                if member.is_node
            ],
            gaps=[named(str(gap)) for gap in missing],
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
            alarms=[named(text) for text in alarms],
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
        )

    def _peer(
        self,
        member: Member,
        facts: NodeFacts,
        usage: Usage,
        report: NodeReport | None,
        missing: list[BrokenLink],
        locked: UnlockRefusal | None,
        *,
        crowded: bool,
    ) -> PeerStatus:
        info = self._info
        own = member.node == info.node
        link, storage = self._mesh.status(member.node), self._context.storage_of(member.node)
        if not own and storage.state != FAILED and member.node not in self._mesh.alive():
            storage = Storage()
        free = usage.free_bytes if own else report.free if report else -1
        capacity = usage.capacity_bytes if own else report.capacity if report else 0
        disks = info.added_disks() if own else report.disks[:DISKS_MAX] if report else []
        has_no_room = member.stores_chunks and free >= 0 and is_full(free, capacity, self._agreed.chunk_bytes)
        return PeerStatus(
            node=str(member.node),
            role=member.role,
            zone=member.zone,
            member_state=member.state,
            liveness="self" if own else link.state,
            addresses=list(self._context.addresses_of(member.node)),
            voter=member.node.digest in facts.log.voters,
            leader=facts.log.leader == member.node,
            seen_s=0.0 if own else link.seen_s,
            rtt_ms=0.0 if own else link.rtt_s * 1000 if link.rtt_s >= 0 else -1.0,
            chunks=usage.chunks if own else report.chunks if report else -1,
            bytes=usage.stored_bytes if own else report.bytes if report else -1,
            capacity=member.capacity,
            free=free,
            full=has_no_room and not are_all_lost(disks),
            crowded=crowded,
            storage=storage.state,
            storage_reason=storage.reason,
            applied=self._applied_index(facts) if own else report.applied if report else 0,
            version=__version__ if own else report.version if report else "",
            up_s=self._clock.now() - facts.process.ready_at if own else report.started_s if report else 0.0,
            sent_bytes=link.sent_bytes,
            received_bytes=link.received_bytes,
            error="" if own else info.names.in_text(link.error),
            banned_s=0.0 if own else link.banned_s,
            gateways=facts.clients.gateways if own else report.gateways if report else [],
            drives=self._drives_of(member, facts, report),
            unheard_by=[
                str(receiver)
                for gap in missing
                for receiver, sender in ((gap.receiver, gap.sender), (gap.sender, gap.receiver))
                if sender == member.node and (gap.mutual or receiver == gap.receiver)
            ],
            name=info.names.label(member.node),
            invited_by=str(member.invited_by or ""),
            via=str(link.via or ""),
            load=facts.process.load if own else report.load if report else Load(),
            disks=disks,
            autolock=self._autolock_of(member.node, facts, report),
            joining=info.names.is_joining(member.node),
            locked=locked,
            address_state=self._address_state_of(member, facts, report),
        )

    def _drives_of(self, member: Member, facts: NodeFacts, report: NodeReport | None) -> list[RunningDrive]:
        if member.role != "full":  # people send their secrets to these addresses, and a vault is not trusted
            return []
        if member.node == self._info.node:
            return facts.clients.drives
        return report.drives if report else []

    def _address_state_of(self, member: Member, facts: NodeFacts, report: NodeReport | None) -> str:
        if member.node == self._info.node:
            return facts.process.address_state
        return report.address_state if report and member.role == "full" and member.node in self._mesh.alive() else ""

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


def _with_proposal(peer: PeerStatus, change: ZoneChange | None) -> PeerStatus:
    if change is None:
        return peer
    return msgspec.structs.replace(peer, proposed_zone=change.zone, same_machine=[*map(str, change.beside)])


def _file_counts(counts: Counts | None) -> dict[str, Any]:
    """Return the fields of NodeStatus that count files. `counts` is None on a node without a catalog."""
    return {
        "keys": counts.files if counts else 0,
        "versions": counts.versions - counts.hidden if counts else 0,
        "logical_bytes": counts.logical_bytes - counts.hidden_bytes if counts else 0,
        "versions_lost": list(counts.lost) if counts else [],
    }
