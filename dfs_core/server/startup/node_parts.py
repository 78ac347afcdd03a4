"""The second stage of starting a node: build its parts from the open data directory and connect them to each other.

They are built in this order (the mesh is the set of connections to other nodes):

    mesh → log replica (full nodes) → chunk service → full parts, or witness role → status, heartbeat

Each part receives what it needs through its constructor, from local variables. A few dependencies point to a part that
is built later, and they use a `Forward` reference. The mesh calls back into nearly all parts, the status reads their
facts, the cleanup of failed uploads sends status reports, and the announcer leaves out the shared address. No such
reference is used before `Node.start` lets the mesh connect.
"""

# ruff: noqa: PLW0108 - the lambdas delay `Forward.get` until they are called

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from dfs_core.catalog.snapshot import SnapshotInfo, erase_deleted_rows
from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.model.disk_report import are_all_lost
from dfs_core.model.ids import NodeId
from dfs_core.replication.clock_trust import ClockTrust
from dfs_core.replication.event_bus import EventBus
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.api.peer_bans import PeerBansApi
from dfs_core.server.autolock.keeper import Keeper, machine_digest
from dfs_core.server.autolock.kept_keys import load_kept_keys
from dfs_core.server.autolock.key_file_check import KeyFileCheck
from dfs_core.server.autolock.own_report import autolock_facts
from dfs_core.server.autolock.slot_renewal import SlotRenewal
from dfs_core.server.client_registry import ClientRegistry
from dfs_core.server.databases.db_repair import CatalogMissing, CatalogRenewal
from dfs_core.server.dispatch import Dispatcher
from dfs_core.server.log_replica import LogReplica
from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
from dfs_core.server.maintenance.disks_api import DisksApi
from dfs_core.server.maintenance.pack_compaction import PackCompaction
from dfs_core.server.maintenance.storage_monitor import StorageMonitor
from dfs_core.server.maintenance.vault_hold import VaultHold
from dfs_core.server.members.abandoned_log import RejoinRenewal, is_rejoining, record_start
from dfs_core.server.members.activity_sharing import ActivitySharing
from dfs_core.server.members.addresses import AddressAnnouncer, AddressBook
from dfs_core.server.members.clock_comparison import ClockComparison
from dfs_core.server.members.heartbeat import Heartbeat, PeerRecords
from dfs_core.server.members.operator_authorization import Operators
from dfs_core.server.members.peer_screening import PeerScreening
from dfs_core.server.members.rollback_check import RollbackCheck
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_facts import HoldFacts, NodeFacts, ProcessFacts
from dfs_core.server.peer_api import PeerApi
from dfs_core.server.peer_events import PeerEvents
from dfs_core.server.problems.check_registration import register_checks
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.server.startup.full_node_parts import FullParts, build_full_parts
from dfs_core.server.startup.open_data_dir import LocalState
from dfs_core.server.status.full_node_facts import FullNodeFacts
from dfs_core.server.status.status_source import StatusSource
from dfs_core.server.witness_role import WitnessRole
from dfs_core.store.hold.deletion_hold import DeletionHoldStore
from dfs_core.transport.hello import Hello
from dfs_core.transport.listener import TlsNetwork
from dfs_core.transport.mesh import Mesh
from dfs_core.util.changes import Changes
from dfs_core.util.forward_reference import Forward

_Role = FullParts | CatalogRenewal | WitnessRole


@dataclass(frozen=True, kw_only=True)
class NodeParts:
    """The parts of a node that its life cycle needs. `build_node_parts` creates them."""

    local: LocalState
    context: NodeContext
    transfers: Transfers
    clients: ClientRegistry
    operators: Operators
    announcer: AddressAnnouncer
    pointers: PointerRegistry
    rollback_check: RollbackCheck
    chunk_service: ChunkService
    storage_monitor: StorageMonitor
    disks: DisksApi
    compaction: PackCompaction
    hold: VaultHold | None  # None on a full node
    problems: ProblemList
    status: StatusSource
    heartbeat: Heartbeat
    clocks: ClockComparison
    activity: ActivitySharing
    peer_events: PeerEvents
    peer_api: PeerApi
    bans: PeerBansApi
    keeper: Keeper
    slot_renewal: SlotRenewal | None  # None without autolock, and while the node has no catalog
    key_file_check: KeyFileCheck | None  # None without autolock
    # Exactly one of these three is set.
    full: FullParts | None
    renewal: CatalogRenewal | None  # on a full node that waits for a catalog; until then it acts like a vault
    witness_role: WitnessRole | None  # on a vault

    def facts(self, process: ProcessFacts) -> NodeFacts:
        """Ask each part for its current facts."""
        role = self.full.replica if self.full else self.renewal or self.witness_role
        assert role is not None
        log = role.facts()
        return NodeFacts(
            process=process,
            chunks=self.chunk_service.facts(),
            clients=self.clients.facts(),
            hold=self.hold.facts() if self.hold else HoldFacts(),
            log=log,
            autolock=autolock_facts(self.local.data_dir, self.slot_renewal, self.keeper),
            pointers=self.pointers.saved(),
            operators=self.operators.seen_here(),
            met=self.rollback_check.voter_incarnations(log.voters) if self.full else [],
        )

    def shared_host(self) -> str:
        """Return the shared address, or "" if there is none or this node has no catalog."""
        return self.full.shared_address.current.address if self.full else ""


async def build_node_parts(
    local: LocalState,
    environment: Environment,
    stack: AsyncExitStack,
    *,
    forwarded: Callable[[], tuple[str, ...]],
    process: Callable[[], ProcessFacts],
    dispatcher: Forward[Dispatcher],
) -> NodeParts:
    """Build all parts, and push those that must be closed onto `stack`. Nothing connects or listens yet.

    `forwarded()` returns the addresses at which a router forwards connections to this node, and `process()` the facts
    of the caller, which builds `dispatcher` from the result.
    """
    info, members, data_dir, clock = local.info, local.members, local.data_dir.path, environment.clock
    events = EventBus(clock, info.names.in_text)
    transfers = Transfers(clock, events, data_dir / "tmp")
    rollback_check = await asyncio.to_thread(RollbackCheck, local.state, info, local.nonce, members)
    stack.push_async_callback(rollback_check.close)

    changes = Changes()
    members.listen(lambda _: changes.notify())

    def check_hello(node: NodeId, hello: Hello) -> str:
        changes.notify()  # even a refused node may reveal a rollback or a forced recovery
        return rollback_check.check_hello(node, hello)

    later: Forward[NodeParts] = Forward("the node")
    screening = await asyncio.to_thread(
        PeerScreening,
        local.state,
        clock,
        started_at=clock.now(),
        links=lambda node: later.get().context.peers.links(node),
        check=check_hello,
    )
    after_mesh = await stack.enter_async_context(AsyncExitStack())  # for the log, which each handshake reads
    mesh = _build_mesh(local, environment, screening, later, dispatcher)
    stack.push_async_callback(mesh.close)
    address_book = AddressBook(await asyncio.to_thread(local.state.address_records), mesh.set_addresses)
    context = NodeContext(
        node=info.node,
        cluster=info.cluster,
        clock=clock,
        clock_trust=ClockTrust(info.node, clock, mesh.alive, lambda: members.layout.full_nodes),
        token=environment.token,
        events=events,
        members=members,
        peers=mesh,
        reports=info.reports.of_peers,
        own_addresses=lambda: address_book.own_addresses,
        storage=local.storage,
        changes=changes,
        started_at=clock.now(),
    )
    announcer = AddressAnnouncer(
        context, local.identity, info, address_book, forwarded, lambda: later.get().shared_host()
    )
    pointers = PointerRegistry(local.state, info.cluster, members, on_authority_changed=mesh.set_authority)
    clients = ClientRegistry(events)

    reserve = local.state.file.reserve = environment.reserve(data_dir)
    opened = _open_replica(context, local, environment, reserve.release if reserve else lambda: None)
    replica = opened if isinstance(opened, LogReplica) else None
    if replica is not None:
        after_mesh.push_async_callback(replica.close)
    chunk_service = ChunkService(
        context,
        info=info,
        state=local.state,
        store=local.chunk_store,
        inventory=local.inventory,
        capacity_bytes=local.data_dir.marker.capacity,
        reserve=reserve,
        replica=replica,
        snapshot_bytes=pointers.newest_size,
        always_chains=environment.always_chains,
    )
    stack.push_async_callback(chunk_service.close)
    compaction = PackCompaction(
        chunk_service.chunks, replica.space if replica else None, lambda node: later.get().heartbeat.send_report(node)
    )
    hold = None
    if isinstance(local.backend, DeletionHoldStore):
        local.backend.index.reserve = reserve
        hold = VaultHold(context, local.backend, info, local.chunk_store, lambda: pointers.saved().snapshot)
        if not are_all_lost(info.added_disks()):  # the vault must start even then, so that it can get other disks
            await hold.record_known_roots({pointer.root: pointer.root_bytes for pointer in pointers.pointers})

    problems = ProblemList(replica.context if replica else context, info, chunk_service.health_board)
    full, renewal, witness_role = None, None, None
    role: _Role
    if replica is not None:
        context = replica.context
        role = full = build_full_parts(
            replica,
            local=local,
            chunk_service=chunk_service,
            problems=problems,
            compaction=compaction,
            pointers=pointers,
            transfers=transfers,
            announcer=announcer,
            send_report=lambda node: later.get().heartbeat.send_report(node),
            environment=environment,
        )
        after_mesh.push_async_callback(full.eraser.purges.save)
        stack.push_async_callback(full.writer.close)
        stack.push_async_callback(full.moves.close)
        stack.push_async_callback(full.paused_links.close)
        stack.push_async_callback(full.follow_up.close)
        stack.push_async_callback(full.expected_backups.close)
        stack.push_async_callback(full.quota_history.close)
        stack.push_async_callback(full.refused_uploads.close)
    elif isinstance(opened, CatalogMissing):
        role = renewal = (RejoinRenewal if is_rejoining(local.state) else CatalogRenewal)(
            context, data_dir, opened, partial(_rescue_catalog, local, pointers, chunk_service)
        )
    else:
        role = witness_role = WitnessRole(context, local, environment, after_mesh)
        await witness_role.start()

    machine, slot_renewal = machine_digest(environment.kernel_id()), None
    kept_keys = await asyncio.to_thread(load_kept_keys, local.data_dir)
    members_applied = full.apply_listener.members_applied if full else None
    keeper = Keeper(context, local.data_dir, kept_keys, info.names, machine, members_applied)
    if replica is not None and local.data_dir.slots is not None:
        slot_renewal = SlotRenewal(replica.context, local.data_dir, replica.keyring.get, info.names, machine)
    key_file_check = KeyFileCheck(context, local.data_dir, info.config.key_file) if local.data_dir.slots else None

    for task in (
        local.inventory.task,
        local.start_counter.task,
        pointers.task,
        rollback_check.task,
        chunk_service.fence.task,
    ):
        context.tasks.add(task)
    if info.disks is not None:
        context.tasks.add_source(info.disks.tasks)
    bans = PeerBansApi(context)
    for part in (rollback_check, chunk_service.scrub, chunk_service.worker_pool, hold, role, bans, key_file_check):
        if part is not None:
            problems.check_node(part.problems)
    problems.check_node(screening.problems)
    clocks = ClockComparison(context, environment.is_clock_synchronized)
    problems.check_node(clocks.problems)
    register_checks(problems, context, info, chunk_service, clients, full)
    operators = await asyncio.to_thread(
        Operators,
        members=members,
        info=info,
        state=local.state,
        clock=clock,
        changes_rules=full.bucket_settings.are_changed_by if full else None,
    )
    status = StatusSource(
        context,
        info,
        chunk_service=chunk_service,
        transfers=transfers,
        problems=problems,
        facts=lambda: later.get().facts(process()),
        full=FullNodeFacts(full) if full else None,
    )
    stack.push_async_callback(status.close)
    activity = ActivitySharing(context, transfers, info.boot, status.report)
    heartbeat = Heartbeat(
        context,
        book=address_book,
        names=info.names,
        report=activity.report,
        follows_log=lambda: replica is not None and replica.consensus.leader is not None and not replica.is_stalled(),
    )
    peer_events = PeerEvents(
        context=context,
        local=local,
        address_book=address_book,
        records=PeerRecords(info.node, local.state, address_book, info.names),
        pointers=pointers,
        chunk_service=chunk_service,
        heartbeat=heartbeat,
        clocks=clocks,
        activity=activity,
        rollback_check=rollback_check,
        replica=replica,
        renewal=renewal,
        witness_role=witness_role,
    )
    peer_api = PeerApi(
        context,
        store=local.chunk_store,
        snapshot_copies=info.disks.snapshot_copies if hold and info.disks else None,
        fence=chunk_service.fence,
        arrivals=chunk_service.chunks.arrivals,
        consensus=full.consensus if full else None,
        admission=full.admission if full else None,
        count_bytes=chunk_service.count_bytes,
        windows=environment.windows,
        names=info.names,
        broadcast_name=peer_events.broadcast_name,
        pass_on=chunk_service.forward_chunks,
    )

    parts = NodeParts(
        local=local,
        context=context,
        transfers=transfers,
        clients=clients,
        operators=operators,
        announcer=announcer,
        pointers=pointers,
        rollback_check=rollback_check,
        chunk_service=chunk_service,
        storage_monitor=StorageMonitor(
            context,
            info=info,
            store=local.watched_store,
            is_crowded=chunk_service.is_crowded,
            recount=local.chunk_store.recount_after_loss,
            on_recovered=chunk_service.hurry,
        ),
        disks=DisksApi(context, local, hold),
        compaction=compaction,
        hold=hold,
        problems=problems,
        status=status,
        heartbeat=heartbeat,
        clocks=clocks,
        activity=activity,
        peer_events=peer_events,
        peer_api=peer_api,
        bans=bans,
        keeper=keeper,
        slot_renewal=slot_renewal,
        key_file_check=key_file_check,
        full=full,
        renewal=renewal,
        witness_role=witness_role,
    )
    later.set(parts)
    return parts


def _build_mesh(
    local: LocalState,
    environment: Environment,
    screening: PeerScreening,
    parts: Forward[NodeParts],
    dispatcher: Forward[Dispatcher],
) -> Mesh:
    return Mesh(
        here=local.info.node,
        cluster=local.info.cluster,
        local_hello=lambda: parts.get().peer_events.hello(),
        handler=lambda exchange: dispatcher.get().handle(exchange),
        notified=lambda link, message: parts.get().peer_events.notified(link, message),
        clock=environment.clock,
        random=environment.random,
        connected=lambda node, address: parts.get().peer_events.connected(node, address),
        lost=lambda node, reason: parts.get().peer_events.lost(node, reason),
        on_address_record=lambda node, record: parts.get().peer_events.records.on_address_record(record),
        judge=screening.check_hello,
        rejection=screening.rejection,
        network=(environment.network or TlsNetwork)(local.identity),
    )


def _open_replica(
    context: NodeContext, local: LocalState, environment: Environment, disk_full: Callable[[], object]
) -> LogReplica | CatalogMissing | None:
    """Open the log and the catalog.

    Returns None on a vault, and the CatalogMissing error if the catalog must be fetched first.
    """
    if local.keyring is None:
        return None
    if is_rejoining(local.state):
        full_nodes = [member.node for member in context.members.layout.members if member.holds_secrets]
        record_start(local.data_dir.path, local.start_counter, full_nodes)
        return CatalogMissing(1, 0)
    try:
        return LogReplica(
            context,
            data_dir=local.data_dir.path,
            state=local.state,
            start_counter=local.start_counter,
            keyring=local.keyring,
            disk_full=disk_full,
            reports=local.info.all_reports,
            environment=environment,
        )
    except CatalogMissing as wanted:
        return wanted


async def _rescue_catalog(
    local: LocalState, pointers: PointerRegistry, chunk_service: ChunkService, path: Path
) -> SnapshotInfo:
    """Write the newest catalog snapshot that can be read from the cluster's chunks to `path`."""
    from dfs_core.server.recovery.restore import rescue_catalog  # only a damaged node needs it

    assert local.keyring is not None, "only a full node has a catalog"
    await asyncio.to_thread(path.unlink, missing_ok=True)
    newest_first = sorted(pointers.pointers, key=lambda each: each.rank, reverse=True)
    sheet, spare = RecoverySheet(local.info.cluster, local.keyring.secrets), path.with_suffix(".sealed")
    rescued = await rescue_catalog(sheet, newest_first, chunk_service.chunks.fetcher, spare, path)
    await asyncio.to_thread(erase_deleted_rows, path)
    return rescued.snapshot
