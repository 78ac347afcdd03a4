"""Build the report that this node sends to its peers, and the status of the cluster as this node sees it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import msgspec

from dfs_core import __version__
from dfs_core.catalog.query import Counts
from dfs_core.encoding.control_messages import (
    Load,
    NodeStatus,
    PeerStatus,
    PendingFree,
    UnfinishedMove,
)
from dfs_core.encoding.peer_messages import CatalogDigest, Met, NodeReport, OperatorSeen, Silence
from dfs_core.encoding.space_messages import DataSize, HeldHere, LeftOver, Reservation
from dfs_core.model.autolock_report import AutolockSetup, UnlockRefusal
from dfs_core.model.disk_report import DISKS_MAX, are_all_lost
from dfs_core.model.fullness import is_full
from dfs_core.model.ids import NodeId
from dfs_core.model.layout import FEATURE_LEVEL
from dfs_core.model.liveness import BrokenLink
from dfs_core.model.machine_zones import ZoneChange
from dfs_core.model.member import Member
from dfs_core.model.storage_state import FAILED, Storage
from dfs_core.replication.crowded_nodes import crowded_nodes
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.api.settings import SharedSettings
from dfs_core.server.api.status import ADDRESS_LENGTH_MAX, GATEWAYS_MAX
from dfs_core.server.files.unfinished_moves import MOVES_MAX
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.space.cluster_space import cluster_capacity
from dfs_core.server.space.reserved_source import reported_reservations
from dfs_core.server.status.broken_links import find_broken_links
from dfs_core.server.status.data_dir_meter import DataDirMeter
from dfs_core.server.status.data_size import DataSizeCache
from dfs_core.server.status.locked_nodes import locked_nodes
from dfs_core.store.base import ChunkStore, Usage
from dfs_core.util.last_known import LastKnown

if TYPE_CHECKING:
    from dfs_core.server.problems.problem_list import ProblemList


WAITING_MAX, OPERATORS_MAX, DRIVES_MAX = 32, 32, 16  # limits for each node's report
_NO_AUTOLOCK = AutolockSetup()


class StatusSource:
    """Builds the NodeStatus that clients request and the NodeReport that is sent to peers."""

    def __init__(
        self,
        context: NodeContext,
        *,
        info: NodeInfo,
        store: ChunkStore,
        transfers: Transfers,
        agreed: SharedSettings,
        problems: ProblemList,
        met_voters: Callable[[Sequence[bytes]], list[Met]],
        moves: Callable[[], list[UnfinishedMove]],
        pending: Callable[[], PendingFree],
        digests: Callable[[], list[CatalogDigest]],
        coming: Callable[[], int],
        reservations: Callable[[], list[Reservation]] = list,
        refuses_files: Callable[[], object] = bool,
        left_over: Callable[[], int],
        left_over_on: Callable[[], list[LeftOver]] = list,
        abandoned_files: Callable[[], dict[NodeId, int]],
        awaited: int,
        log_room: Callable[[], int],
        zone_changes: Callable[[], list[ZoneChange]],
        on_space_changed: Callable[[], None] = lambda: None,
        witnessed: Callable[[], Sequence[NodeId]],
        awaited_voters: Callable[[], Sequence[NodeId]] = tuple,
        autolock: Callable[[], AutolockSetup | None] = lambda: None,
        unlock_refusals: Callable[[], list[UnlockRefusal]] = list,
    ) -> None:
        """Most arguments are callbacks that each supply one piece of the status.

        - `pending()` counts the chunks that await deletion, and may block.
        - `awaited` is 0, unless this node has lost its catalog. Then it is the log index that a new catalog must reach.
        - `on_space_changed()` is called when the free space of a disk has changed by more than a little.
        - `witnessed()` returns the Raft voters, if this node is a vault that votes.
        - `awaited_voters()` returns the nodes that this node must reach before it votes.
        - `zone_changes()` returns the zones that nodes should get because they share a machine.
        - `refuses_files()` is true while the log of a full node has no room for new files.
        - `moves()` returns the unfinished moves as of the last reading of `problems`.
        - `abandoned_files()` returns, by node, the number of lost files that its old catalogs list.
        - `met_voters`, `digests`, `coming`, `reservations`, `left_over`, `left_over_on`, `log_room`, `autolock` and
          `unlock_refusals` supply these fields of NodeReport.
        """
        self._mesh, self._members, self._clock = context.peers, context.members, context.clock
        self._zone_changes = zone_changes
        full = context if isinstance(context, FullContext) else None
        self._catalog, self._consensus = full.catalog if full else None, full and full.consensus
        self._context, self._info, self._store, self._transfers, self._agreed = context, info, store, transfers, agreed
        self._data_dir_meter = DataDirMeter(
            context,
            info.config.data_dir,
            has_chunks=lambda: not info.config.chunks and not info.has_added_disks,
            on_space_changed=on_space_changed,
        )
        self._space = LastKnown(self._measure_space, (Usage(0, 0, 0, 0), 0))
        self._problems, self._pending, self._awaited, self._witnessed = problems, pending, awaited, witnessed
        self._met_voters, self._moves, self._digests = met_voters, moves, digests
        self._coming, self._left_over, self._abandoned_files = coming, left_over, abandoned_files
        self._left_over_on, self._log_room = left_over_on, log_room
        self._autolock, self._unlock_refusals = autolock, unlock_refusals
        self._data_size = DataSizeCache(full.catalog, context.clock) if full else None
        self._awaited_voters, self._reservations, self._refuses_files = awaited_voters, reservations, refuses_files

    @property
    def applied_index(self) -> int:
        """The log index up to which the catalog is applied, or on a vault the revision of its member list."""
        return self._consensus.applied_index if self._consensus else self._members.revision

    @property
    def _voters(self) -> Sequence[bytes]:
        """The Raft voters according to this node's log. Empty on a vault that does not vote."""
        if self._consensus:
            return self._consensus.configuration.voters
        return [voter.digest for voter in self._witnessed()]

    async def _measure_space(self) -> tuple[Usage, int]:
        """Return the usage of the chunk store, and the size of the log and the catalog."""
        usage = await self._store.usage()
        if self._info.storage.out_of_space:
            usage = replace(usage, free_bytes=0, disk_free_bytes=0)
        return self._info.usage_for_files(usage), await self._data_dir_meter.metadata_bytes(usage)

    async def close(self) -> None:
        await self._space.close()

    async def report(self) -> NodeReport:
        """Build the report that this node sends to its peers every second."""
        info, consensus = self._info, self._consensus
        # Read this before the free space, so that bytes written in between are briefly counted twice instead of missed.
        coming = self._coming()
        usage, metadata = await self._space.get()
        storage = info.storage.current
        info.own_report = NodeReport(
            node=info.node.digest,
            boot=info.boot,
            version=__version__,
            started_s=self._clock.now() - info.ready_at,
            role=info.role,
            state=info.state,
            applied=self.applied_index,
            leader=consensus.leader.digest if consensus and consensus.leader else b"",
            term=consensus.term if consensus else 0,
            chunks=usage.chunks,
            bytes=usage.stored_bytes,
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            stored_bytes=info.stored_bytes,
            served_bytes=info.served_bytes,
            durable=info.config.durability == "durable",
            resync_length=info.resync_length,
            damaged=info.damaged,
            silences=[Silence(node.digest, silent_s) for node, silent_s in self._mesh.silences().items()],
            fence=info.fence,
            snapshot=info.snapshot,
            secret_epoch=info.authority_epoch,
            repair_bytes_s=self._agreed.repair_bytes_s,
            scrub_ms=self._agreed.scrub_ms,
            log_term=consensus.durable_term if consensus else 0,
            met=self._met_voters(consensus.configuration.voters) if consensus else [],
            level=FEATURE_LEVEL,
            gateways=info.gateways[:GATEWAYS_MAX],
            drives=info.drives[:DRIVES_MAX],
            operators=[
                OperatorSeen(node.digest, wall_s)
                for node, wall_s in sorted(info.operators.items(), key=lambda seen: -seen[1])[:OPERATORS_MAX]
            ],
            digests=self._digests(),
            past_ms=info.past_ms,
            restore_points=info.restore_points,
            alerts=info.alerts,
            choices=info.choices,
            records=info.records,
            detours=[node.digest for node in self._mesh.relayed_peers()],
            load=info.load,
            disk=usage.disk,
            disk_is_pool=usage.disk_is_pool,
            disk_free=usage.disk_free_bytes,
            coming=coming,
            left_over=self._left_over(),
            left_over_on=self._left_over_on(),
            held=usage.held_bytes,
            abandoned_files=self._abandoned_files().get(info.node, 0),
            moving=info.moving[-MOVES_MAX:],
            chunk_bytes=self._agreed.chunk_bytes,
            log_room=self._log_room(),
            crowded=info.crowded,
            kernel=info.kernel,
            automatic_zone=info.automatic_zone,
            reservations=self._reservations(),
            waiting=sorted({folder.waits_on[:ADDRESS_LENGTH_MAX] for _, folder in info.folders if folder.waits_on})[
                :WAITING_MAX
            ],
            awaited=[node.digest for node in self._awaited_voters()],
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
            autolock=self._autolock(),
            unlock_refusals=self._unlock_refusals(),
            disk_losses=info.losses(),
            address_state=info.address_state,
        )
        return info.own_report

    async def status(self) -> NodeStatus:
        """Return the current status of this node, and of the cluster as this node sees it."""
        info, consensus, layout = self._info, self._consensus, self._members.layout
        (usage, _), pending = await self._space.get(), await asyncio.to_thread(self._pending)
        counts = await asyncio.to_thread(self._catalog.counts) if self._catalog else None
        data = await self._data_size.get(counts) if self._data_size and counts else DataSize()
        reports = info.all_reports()  # read once, so that the free space and the node list are consistent
        room = await asyncio.to_thread(cluster_capacity, layout, reports)
        if self._refuses_files():
            room = msgspec.structs.replace(room, free_bytes=0, beyond_vaults_bytes=0)
        crowded = crowded_nodes(reports)
        proposed = {change.node: change for change in self._zone_changes() if not change.is_automatic}
        locked = locked_nodes(self._context, reports)
        health, alarms = await self._problems.health_and_alarms()
        missing = find_broken_links(self._context)
        named = info.names.in_text
        return NodeStatus(
            node=str(info.node),
            cluster=str(info.cluster),
            name=info.name,
            version=__version__,
            state=info.state,
            role=info.role,
            listen=info.listen,
            advertise=list(info.advertise),
            control=info.control,
            data_dir=str(info.config.data_dir),
            pid=info.pid,
            up_s=self._clock.now() - info.ready_at,
            health=health.state,
            reasons=health.reasons,
            findings=health.findings,
            problems=health.problems,
            copies=layout.target_copies(),
            wanted_copies=layout.copies,
            durable_copies=layout.durable_copies(),
            leader=str(consensus.leader) if consensus and consensus.leader else "",
            term=consensus.term if consensus else 0,
            commit_index=consensus.commit_index if consensus else 0,
            applied_index=self._awaited or self.applied_index,
            voters=[voter.hex() for voter in self._voters],
            **_file_counts(counts),
            chunks=usage.chunks,
            bytes=usage.stored_bytes,
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            durability=info.config.durability,
            recovery_confirmed=info.recovery_confirmed,
            peers=[
                _with_proposal(
                    self._peer(
                        member,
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
            stored_bytes=info.stored_bytes,
            served_bytes=info.served_bytes,
            resync_length=info.resync_length,
            damaged=info.damaged,
            secret_epoch=info.secret_epoch,
            pending_free=pending,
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
            folders=[folder for _, folder in info.folders],
            held=HeldHere(info.hold_s, usage.held_chunks, usage.held_bytes),
            room=room,
            data=data,
            reservations=reported_reservations(reports, self._mesh.alive() | {info.node}),
            unfinished_moves=self._moves(),
            abandoned_files={str(node): files for node, files in self._abandoned_files().items()},
            dead=usage.dead_bytes,
            metadata=info.own_report.metadata if info.own_report else 0,
            reserve=usage.reserve_bytes,
            shared_address=info.shared_address,
        )

    def _peer(
        self,
        member: Member,
        usage: Usage,
        report: NodeReport | None,
        missing: list[BrokenLink],
        locked: UnlockRefusal | None,
        *,
        crowded: bool,
    ) -> PeerStatus:
        info, consensus = self._info, self._consensus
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
            addresses=list(info.advertise if own else self._mesh.addresses(member.node)),
            voter=member.node.digest in self._voters,
            leader=bool(consensus and consensus.leader == member.node),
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
            applied=self.applied_index if own else report.applied if report else 0,
            version=__version__ if own else report.version if report else "",
            up_s=self._clock.now() - info.ready_at if own else report.started_s if report else 0.0,
            sent_bytes=link.sent_bytes,
            received_bytes=link.received_bytes,
            error="" if own else info.names.in_text(link.error),
            banned_s=0.0 if own else link.banned_s,
            gateways=info.gateways[:GATEWAYS_MAX] if own else report.gateways if report else [],
            # People send their secrets to these addresses, and a vault is not trusted.
            drives=[]
            if member.role != "full"
            else info.drives[:DRIVES_MAX]
            if own
            else report.drives
            if report
            else [],
            unheard_by=[
                str(receiver)
                for gap in missing
                for receiver, sender in ((gap.receiver, gap.sender), (gap.sender, gap.receiver))
                if sender == member.node and (gap.mutual or receiver == gap.receiver)
            ],
            name=info.names.label(member.node),
            invited_by=str(member.invited_by or ""),
            via=str(link.via or ""),
            load=info.load if own else report.load if report else Load(),
            disks=disks,
            autolock=self._autolock_of(member.node, report),
            joining=info.names.is_joining(member.node),
            locked=locked,
            address_state=self._address_state_of(member, report),
        )

    def _address_state_of(self, member: Member, report: NodeReport | None) -> str:
        if member.node == self._info.node:
            return self._info.address_state
        return report.address_state if report and member.role == "full" and member.node in self._mesh.alive() else ""

    def _autolock_of(self, node: NodeId, report: NodeReport | None) -> AutolockSetup | None:
        """Return a node's setup, or None if it is unknown. It may have changed since an earlier start of the node."""
        if self._info.role != "full":
            return None
        if node == self._info.node:
            return self._autolock() or _NO_AUTOLOCK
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
