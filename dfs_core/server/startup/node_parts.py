"""The second stage of starting a node: build its parts from the open data directory and connect them to each other.

`build_node_parts` lists the steps. Each step returns a record of related parts, and `NodeParts` holds these
records. Each part receives what it needs through its constructor.

A few dependencies point to a part that is built later, and they use a `Forward` reference. The mesh (the set of
connections to other nodes) calls back into nearly all parts, the status reads their facts, the cleanup of failed
uploads sends status reports, and the announcer leaves out the shared address. No such reference is used before
`Node.start` lets the mesh connect.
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
from dfs_core.server.autolock.conversion_restart import Conversions
from dfs_core.server.autolock.keeper import Keeper, Machine
from dfs_core.server.autolock.kept_keys import load_kept_keys
from dfs_core.server.autolock.key_file_check import KeyFileCheck
from dfs_core.server.autolock.lock_keeper import LockKeeper
from dfs_core.server.autolock.lock_keys import load_lock_keys
from dfs_core.server.autolock.member_rules import MemberRules
from dfs_core.server.autolock.own_lock import OwnLock
from dfs_core.server.autolock.own_report import autolock_facts
from dfs_core.server.autolock.slot_renewal import SlotRenewal
from dfs_core.server.client_registry import ClientRegistry
from dfs_core.server.databases.db_repair import CatalogMissing, CatalogRenewal
from dfs_core.server.dispatch import Dispatcher
from dfs_core.server.folder_limits.gate import FolderGate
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
from dfs_core.server.members.saved_releases import saved_too_old_members
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_facts import HoldFacts, LogFacts, NodeFacts, ProcessFacts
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
from dfs_core.transport.too_old_members import TooOldMembers
from dfs_core.util.changes import Changes
from dfs_core.util.forward_reference import Forward


@dataclass(frozen=True, kw_only=True)
class _NetworkParts:
    """The parts that connect this node to its peers and keep track of its clients."""

    base_context: NodeContext  # without the log and the catalog
    after_mesh: AsyncExitStack  # closes the log only after the mesh, because each handshake reads the log
    rollback_check: RollbackCheck
    screening: PeerScreening
    address_book: AddressBook
    announcer: AddressAnnouncer
    pointers: PointerRegistry
    transfers: Transfers
    clients: ClientRegistry


@dataclass(frozen=True, kw_only=True)
class _StorageParts:
    """The parts that keep the log, the catalog and the chunks."""

    replica: LogReplica | None  # None on a vault, and while the catalog is missing
    missing_catalog: CatalogMissing | None
    chunk_service: ChunkService
    compaction: PackCompaction
    hold: VaultHold | None  # None on a full node


@dataclass(frozen=True, kw_only=True)
class _RoleParts:
    """The parts that depend on the node's role. Exactly one of the three is set."""

    full: FullParts | None = None
    renewal: CatalogRenewal | None = None  # on a full node that waits for a catalog; until then it acts like a vault
    witness_role: WitnessRole | None = None  # on a vault

    def log_facts(self) -> LogFacts:
        """Return the facts about the log, from the part that is set."""
        if self.full is not None:
            return self.full.replica.facts()
        if self.renewal is not None:
            return self.renewal.facts()
        assert self.witness_role is not None
        return self.witness_role.facts()


@dataclass(frozen=True, kw_only=True)
class _AutolockParts:
    """The parts that let this node and its peers unlock their encrypted data directories after a restart."""

    keeper: Keeper
    lock_keeper: LockKeeper
    conversions: Conversions
    own_lock: OwnLock | None  # None without a catalog
    slot_renewal: SlotRenewal | None  # None without autolock, and while the node has no catalog
    key_file_check: KeyFileCheck | None  # None without autolock


@dataclass(frozen=True, kw_only=True)
class _CheckParts:
    """The parts that check the node's storage and its clock, and that ban peers."""

    storage_monitor: StorageMonitor
    clocks: ClockComparison
    bans: PeerBansApi


@dataclass(frozen=True, kw_only=True)
class _ReportingParts:
    """The parts that report the node's state to its clients and peers."""

    status: StatusSource
    activity: ActivitySharing
    heartbeat: Heartbeat


@dataclass(frozen=True, kw_only=True)
class _HandlerParts:
    """The parts that handle the messages of peers, and requests to change the disks."""

    peer_events: PeerEvents
    peer_api: PeerApi
    disks: DisksApi


@dataclass(frozen=True, kw_only=True)
class NodeParts:
    """The parts of a node, most of them in groups. `build_node_parts` creates them."""

    local: LocalState
    context: NodeContext  # includes the log and the catalog if the node has them
    problems: ProblemList
    operators: Operators
    network: _NetworkParts
    storage: _StorageParts
    role: _RoleParts
    autolock: _AutolockParts
    checks: _CheckParts
    reporting: _ReportingParts
    handlers: _HandlerParts

    def facts(self, process: ProcessFacts) -> NodeFacts:
        """Ask each part for its current facts."""
        log = self.role.log_facts()
        hold = self.storage.hold
        return NodeFacts(
            process=process,
            chunks=self.storage.chunk_service.facts(),
            clients=self.network.clients.facts(),
            hold=hold.facts() if hold else HoldFacts(),
            log=log,
            autolock=autolock_facts(self.local.data_dir, self.autolock.slot_renewal, self.autolock.keeper),
            pointers=self.network.pointers.saved(),
            operators=self.operators.seen_here(),
            met=self.network.rollback_check.voter_incarnations(log.voters) if self.role.full else [],
        )

    def shared_host(self) -> str:
        """Return the shared address, or "" if there is none or this node has no catalog."""
        full = self.role.full
        return full.shared_address.current.address if full else ""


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
    later: Forward[NodeParts] = Forward("the node")
    network = await _build_network_parts(local, environment, stack, forwarded, later, dispatcher)
    storage = await _build_storage_parts(local, environment, stack, network, later)
    context = storage.replica.context if storage.replica else network.base_context
    problems = ProblemList(context, local.info, storage.chunk_service.health_board)
    role = await _build_role_parts(context, local, environment, stack, network, storage, problems, later)
    autolock = await _build_autolock_parts(context, local, environment, role.full)
    _add_task_records(context, local, network, storage)
    checks = _build_check_parts(context, local, environment, network, storage, role, autolock, problems)
    operators = await _load_operators(context, local, role.full)
    reporting = _build_reporting_parts(context, local, stack, network, storage, role, problems, process, later)
    handlers = _build_handler_parts(context, local, environment, network, storage, role, checks, reporting)

    parts = NodeParts(
        local=local,
        context=context,
        problems=problems,
        operators=operators,
        network=network,
        storage=storage,
        role=role,
        autolock=autolock,
        checks=checks,
        reporting=reporting,
        handlers=handlers,
    )
    later.set(parts)
    return parts


async def _build_network_parts(
    local: LocalState,
    environment: Environment,
    stack: AsyncExitStack,
    forwarded: Callable[[], tuple[str, ...]],
    later: Forward[NodeParts],
    dispatcher: Forward[Dispatcher],
) -> _NetworkParts:
    info, members = local.info, local.members
    clock = environment.clock
    events = EventBus(clock, info.names.in_text)
    transfers = Transfers(clock, events, local.data_dir.path / "tmp")
    rollback_check = await asyncio.to_thread(RollbackCheck, local.state, info, local.nonce, members)
    stack.push_async_callback(rollback_check.close)

    changes = Changes()
    members.listen(lambda _: changes.notify())

    def check_hello(node: NodeId, hello: Hello) -> str:
        changes.notify()  # even a refused node may reveal a rollback or a forced recovery
        return rollback_check.check_hello(node, hello)

    screening = await asyncio.to_thread(
        PeerScreening,
        local.state,
        clock,
        started_at=clock.now(),
        links=lambda node: later.get().context.peers.links(node),
        check=check_hello,
    )
    after_mesh = await stack.enter_async_context(AsyncExitStack())
    releases = await asyncio.to_thread(saved_too_old_members, local.state, changes)
    mesh = _build_mesh(local, environment, screening, releases, later, dispatcher)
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
    return _NetworkParts(
        base_context=context,
        after_mesh=after_mesh,
        rollback_check=rollback_check,
        screening=screening,
        address_book=address_book,
        announcer=AddressAnnouncer(
            context, local.identity, info, address_book, forwarded, lambda: later.get().shared_host()
        ),
        pointers=PointerRegistry(local.state, info.cluster, members, on_authority_changed=mesh.set_authority),
        transfers=transfers,
        clients=ClientRegistry(events),
    )


async def _build_storage_parts(
    local: LocalState,
    environment: Environment,
    stack: AsyncExitStack,
    network: _NetworkParts,
    later: Forward[NodeParts],
) -> _StorageParts:
    context, pointers = network.base_context, network.pointers
    reserve = local.state.file.reserve = environment.reserve(local.data_dir.path)
    opened = _open_replica(context, local, environment, reserve.release if reserve else lambda: None)
    replica = opened if isinstance(opened, LogReplica) else None
    if replica is not None:
        network.after_mesh.push_async_callback(replica.close)
    chunk_service = ChunkService(
        context,
        info=local.info,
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
        chunk_service.chunks,
        replica.space if replica else None,
        lambda node: later.get().reporting.heartbeat.send_report(node),
    )
    hold = None
    if isinstance(local.backend, DeletionHoldStore):
        local.backend.index.reserve = reserve
        hold = VaultHold(context, local.backend, local.info, local.chunk_store, lambda: pointers.saved().snapshot)
        if not are_all_lost(local.info.added_disks()):  # the vault must start even then, so that it can get other disks
            await hold.record_known_roots({pointer.root: pointer.root_bytes for pointer in pointers.pointers})
    missing_catalog = opened if isinstance(opened, CatalogMissing) else None
    return _StorageParts(
        replica=replica, missing_catalog=missing_catalog, chunk_service=chunk_service, compaction=compaction, hold=hold
    )


async def _build_role_parts(
    context: NodeContext,
    local: LocalState,
    environment: Environment,
    stack: AsyncExitStack,
    network: _NetworkParts,
    storage: _StorageParts,
    problems: ProblemList,
    later: Forward[NodeParts],
) -> _RoleParts:
    if storage.missing_catalog is not None:
        renewal_class = RejoinRenewal if is_rejoining(local.state) else CatalogRenewal
        rescue = partial(_rescue_catalog, local, network.pointers, storage.chunk_service)
        return _RoleParts(renewal=renewal_class(context, local.data_dir.path, storage.missing_catalog, rescue))
    if storage.replica is None:
        witness_role = WitnessRole(context, local, environment, network.after_mesh)
        await witness_role.start()
        return _RoleParts(witness_role=witness_role)
    full = build_full_parts(
        storage.replica,
        local=local,
        chunk_service=storage.chunk_service,
        problems=problems,
        compaction=storage.compaction,
        pointers=network.pointers,
        transfers=network.transfers,
        announcer=network.announcer,
        send_report=lambda node: later.get().reporting.heartbeat.send_report(node),
        environment=environment,
    )
    network.after_mesh.push_async_callback(full.eraser.purges.save)
    stack.push_async_callback(full.writer.close)
    stack.push_async_callback(full.md5s.close)
    stack.push_async_callback(full.moves.close)
    stack.push_async_callback(full.paused_links.close)
    stack.push_async_callback(full.follow_up.close)
    stack.push_async_callback(full.expected_backups.close)
    stack.push_async_callback(full.quota_history.close)
    stack.push_async_callback(full.refused_uploads.close)
    return _RoleParts(full=full)


async def _build_autolock_parts(
    context: NodeContext, local: LocalState, environment: Environment, full: FullParts | None
) -> _AutolockParts:
    data_dir, info = local.data_dir, local.info
    machine = Machine.of(environment.kernel_id())
    kept_keys = await asyncio.to_thread(load_kept_keys, data_dir)
    member_rules = MemberRules(context, full.apply_listener.members_applied if full else None)
    keeper = Keeper(context, data_dir, kept_keys, info.names, machine, member_rules)
    lock_keys = await asyncio.to_thread(load_lock_keys, data_dir.path)
    conversions = Conversions(data_dir.path, environment.can_restart)
    slot_renewal = None
    if full is not None and data_dir.slots is not None:
        slot_renewal = SlotRenewal(full.context, data_dir, full.replica.keyring.get, info.names, machine)
    key_file_check = KeyFileCheck(context, data_dir, info.config.key_file) if data_dir.slots else None
    return _AutolockParts(
        keeper=keeper,
        lock_keeper=LockKeeper(context, data_dir, lock_keys, member_rules, machine),
        conversions=conversions,
        own_lock=OwnLock(full.context, data_dir, info.names, machine, slot_renewal, conversions) if full else None,
        slot_renewal=slot_renewal,
        key_file_check=key_file_check,
    )


def _add_task_records(context: NodeContext, local: LocalState, network: _NetworkParts, storage: _StorageParts) -> None:
    """Add the records of these background tasks to the context, so that the node reports a task that keeps failing."""
    for part in (
        local.inventory,
        local.start_counter,
        network.pointers,
        network.rollback_check,
        storage.chunk_service.fence,
    ):
        context.tasks.add(part.task)
    if local.info.disks is not None:
        context.tasks.add_source(local.info.disks.tasks)


def _build_check_parts(
    context: NodeContext,
    local: LocalState,
    environment: Environment,
    network: _NetworkParts,
    storage: _StorageParts,
    role: _RoleParts,
    autolock: _AutolockParts,
    problems: ProblemList,
) -> _CheckParts:
    """Build these parts, and register the checks of all parts with `problems`."""
    chunk_service = storage.chunk_service
    bans = PeerBansApi(context)
    clocks = ClockComparison(context, environment.is_clock_synchronized)
    for part in (
        network.rollback_check,
        chunk_service.scrub,
        chunk_service.worker_pool,
        storage.hold,
        role.full or role.renewal or role.witness_role,
        bans,
        autolock.key_file_check,
        network.screening,
        clocks,
    ):
        if part is not None:
            problems.check_node(part.problems)
    register_checks(problems, context, local.info, chunk_service, network.clients, role.full)
    storage_monitor = StorageMonitor(
        context,
        info=local.info,
        store=local.watched_store,
        is_crowded=chunk_service.is_crowded,
        recount=local.chunk_store.recount_after_loss,
        on_recovered=chunk_service.hurry,
    )
    return _CheckParts(storage_monitor=storage_monitor, clocks=clocks, bans=bans)


async def _load_operators(context: NodeContext, local: LocalState, full: FullParts | None) -> Operators:
    return await asyncio.to_thread(
        Operators,
        members=local.members,
        info=local.info,
        state=local.state,
        clock=context.clock,
        gate=FolderGate(full.context if full else None),
        too_old=context.peers.too_old,
        changes_rules=full.bucket_settings.are_changed_by if full else None,
    )


def _build_reporting_parts(
    context: NodeContext,
    local: LocalState,
    stack: AsyncExitStack,
    network: _NetworkParts,
    storage: _StorageParts,
    role: _RoleParts,
    problems: ProblemList,
    process: Callable[[], ProcessFacts],
    later: Forward[NodeParts],
) -> _ReportingParts:
    replica = storage.replica
    status = StatusSource(
        context,
        local.info,
        chunk_service=storage.chunk_service,
        transfers=network.transfers,
        problems=problems,
        facts=lambda: later.get().facts(process()),
        full=FullNodeFacts(role.full) if role.full else None,
    )
    stack.push_async_callback(status.close)
    activity = ActivitySharing(context, network.transfers, local.info.boot, status.report)
    heartbeat = Heartbeat(
        context,
        book=network.address_book,
        names=local.info.names,
        report=activity.report,
        follows_log=lambda: replica is not None and replica.consensus.leader is not None and not replica.is_stalled(),
    )
    return _ReportingParts(status=status, activity=activity, heartbeat=heartbeat)


def _build_handler_parts(
    context: NodeContext,
    local: LocalState,
    environment: Environment,
    network: _NetworkParts,
    storage: _StorageParts,
    role: _RoleParts,
    checks: _CheckParts,
    reporting: _ReportingParts,
) -> _HandlerParts:
    info = local.info
    chunk_service = storage.chunk_service
    peer_events = PeerEvents(
        context=context,
        local=local,
        address_book=network.address_book,
        records=PeerRecords(info.node, local.state, network.address_book, info.names),
        pointers=network.pointers,
        chunk_service=chunk_service,
        heartbeat=reporting.heartbeat,
        clocks=checks.clocks,
        activity=reporting.activity,
        rollback_check=network.rollback_check,
        replica=storage.replica,
        renewal=role.renewal,
        witness_role=role.witness_role,
    )
    peer_api = PeerApi(
        context,
        store=local.chunk_store,
        snapshot_copies=info.disks.snapshot_copies if storage.hold and info.disks else None,
        fence=chunk_service.fence,
        arrivals=chunk_service.chunks.arrivals,
        consensus=role.full.consensus if role.full else None,
        admission=role.full.admission if role.full else None,
        lock_admission=role.full.lock_admission if role.full else None,
        count_bytes=chunk_service.count_bytes,
        windows=environment.windows,
        names=info.names,
        broadcast_name=peer_events.broadcast_name,
        pass_on=chunk_service.forward_chunks,
    )
    return _HandlerParts(peer_events=peer_events, peer_api=peer_api, disks=DisksApi(context, local, storage.hold))


def _build_mesh(
    local: LocalState,
    environment: Environment,
    screening: PeerScreening,
    releases: TooOldMembers,
    parts: Forward[NodeParts],
    dispatcher: Forward[Dispatcher],
) -> Mesh:
    return Mesh(
        here=local.info.node,
        cluster=local.info.cluster,
        local_hello=lambda: parts.get().handlers.peer_events.hello(),
        handler=lambda exchange: dispatcher.get().handle(exchange),
        notified=lambda link, message: parts.get().handlers.peer_events.notified(link, message),
        clock=environment.clock,
        random=environment.random,
        connected=lambda node, address: parts.get().handlers.peer_events.connected(node, address),
        lost=lambda node, reason: parts.get().handlers.peer_events.lost(node, reason),
        on_address_record=lambda node, record: parts.get().handlers.peer_events.records.on_address_record(record),
        judge=screening.check_hello,
        rejection=screening.rejection,
        name=local.info.names.label,
        releases=releases,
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
