"""Builds the parts that a full node has and a vault lacks: file access, membership, audit, GC and recovery.

All of them depend on the node's `LogReplica`. Each part receives what it needs through its constructor, from local
variables, so the linter and the type checker reject a part that is used before it is built.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.control_messages import Drilled
from dfs_core.encoding.peer_messages import CatalogDigest
from dfs_core.limits import CHUNK_BYTES_DEFAULT
from dfs_core.model.health import LatestSnapshot
from dfs_core.model.ids import NodeId
from dfs_core.model.quotas import Quotas
from dfs_core.model.settings import SETTINGS
from dfs_core.paths import local_add_command
from dfs_core.problems.advice import INVITE
from dfs_core.problems.problem import Problem
from dfs_core.replication.chunks.chunk_transfer import ChunkManager
from dfs_core.replication.chunks.transfer_limits import WindowSizes
from dfs_core.replication.files.compression import Compression
from dfs_core.replication.files.copy_durability import AddedCopies
from dfs_core.replication.files.link_reader import LinkReader
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.stored_content import StoredContent
from dfs_core.replication.files.version_operations import FileCopier
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.feature_level import FeatureLevels
from dfs_core.replication.log.leader_transfer import LeaderTransfer
from dfs_core.replication.log.lost_member_lists import replace_lost_member_lists
from dfs_core.replication.log.member_admission import Admission
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.log.voters import VoterManager
from dfs_core.replication.snapshot_pointers import PointerRegistry
from dfs_core.replication.workers.expiry import ExpiryWorker
from dfs_core.replication.workers.feature_level import FeatureLevelWorker
from dfs_core.replication.workers.mark_out import MarkOutWorker
from dfs_core.replication.workers.worker import Worker
from dfs_core.server.alerts.service import Alerts
from dfs_core.server.api.dismissals import Dismissals
from dfs_core.server.api.expected_backups import ExpectedBackups
from dfs_core.server.api.file_transfers import Transfers
from dfs_core.server.api.remembered_folders import RememberedFolders
from dfs_core.server.api.settings import SharedSettings
from dfs_core.server.api.shared_address import SharedAddressApi
from dfs_core.server.files.bucket_settings import BucketSettings
from dfs_core.server.files.key_describer import KeyDescriber
from dfs_core.server.files.key_lookup import Lookup
from dfs_core.server.files.object_lock import ObjectLockApi
from dfs_core.server.files.version_admission import VersionAdmission
from dfs_core.server.log_replica import LogReplica
from dfs_core.server.maintenance.aborted_uploads import AbortedUploads
from dfs_core.server.maintenance.audit import AuditService
from dfs_core.server.maintenance.catalog_check import CatalogComparison, own_digests
from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
from dfs_core.server.maintenance.erasure import Eraser
from dfs_core.server.maintenance.gc import GcService
from dfs_core.server.maintenance.pack_compaction import PackCompaction
from dfs_core.server.members.apply_listener import ApplyListener
from dfs_core.server.members.disk_capacity import follow_disks
from dfs_core.server.members.machine_zones import assign_zones
from dfs_core.server.members.membership import RemovalCheck, current_addresses
from dfs_core.server.members.surplus_copy_grace import ReturnGrace
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.problems.problem_list import ProblemList
from dfs_core.server.problems.recorded_moves import RecordedMoves
from dfs_core.server.records.record_store import RecordStore
from dfs_core.server.recovery.abandoned_files import AbandonedFiles
from dfs_core.server.recovery.lost_revocations import repeat_lost_revocations
from dfs_core.server.recovery.restore_drill import DrillWorker
from dfs_core.server.recovery.secret_and_snapshot_upkeep import RecoveryService
from dfs_core.server.space.copy_space import CopySpace
from dfs_core.server.space.quota_ceilings import QuotaCeilings
from dfs_core.server.space.quota_check import QuotaCheck
from dfs_core.server.space.quota_history import QuotaHistory
from dfs_core.server.space.refused_uploads import RefusedUploads
from dfs_core.server.space.reservations import SpaceReservations
from dfs_core.server.startup.open_data_dir import LocalState
from dfs_core.util.forward_reference import Forward


@dataclass(frozen=True, kw_only=True)
class FullParts:
    """The parts of a full node. `build_full_parts` creates them."""

    replica: LogReplica
    settings: _Settings
    moves: RecordedMoves
    records: RecordStore
    dismissals: Dismissals
    expected_backups: ExpectedBackups
    shared_address: SharedAddressApi
    folders: RememberedFolders
    writer: FileWriter
    reader: FileReader
    copier: FileCopier
    copy_space: CopySpace
    object_lock: ObjectLockApi
    lookup: Lookup
    describer: KeyDescriber
    levels: FeatureLevels
    bucket_settings: BucketSettings
    version_admission: VersionAdmission
    quota_check: QuotaCheck
    quota_ceilings: QuotaCeilings
    quota_history: QuotaHistory
    refused_uploads: RefusedUploads
    aborted_uploads: AbortedUploads
    reservations: SpaceReservations
    apply_listener: ApplyListener
    admission: Admission
    removal: RemovalCheck
    returns: ReturnGrace
    audit: AuditService
    gc: GcService
    eraser: Eraser
    recovery: RecoveryService
    repeat_lost_revocations: Callable[[], Coroutine[Any, Any, None]]
    assign_zones: Callable[[], Coroutine[Any, Any, None]]
    follow_disks: Callable[[], Coroutine[Any, Any, None]]
    leader_transfer: LeaderTransfer
    catalog_check: CatalogComparison
    drill: DrillWorker | None  # None in a simulation
    alerts: Alerts | None  # None in a simulation

    @property
    def context(self) -> FullContext:
        return self.replica.context

    @property
    def consensus(self) -> Consensus:
        return self.replica.consensus

    @property
    def catalog(self) -> CatalogReader:
        return self.replica.catalog

    @property
    def log(self) -> LogStore:
        return self.replica.log

    @property
    def applier(self) -> Applier:
        return self.replica.applier

    def tasks(self) -> list[Coroutine[Any, Any, None]]:
        """Return the tasks that run as long as the node does."""
        return [
            self.consensus.run(),
            self.catalog_check.run(after_power_cut=self.replica.had_power_cut),
            self.replica.expected.run(self.context.clock),
            self.aborted_uploads.run(),
            self.gc.run(),
            self.quota_ceilings.run(),
            self.eraser.purges.run(),
            self.replica.number_skip.run(),
            replace_lost_member_lists(self.context),
            self.apply_listener.run(),
            VoterManager(self.context, self.apply_listener.reload).run(),
            self.assign_zones(),
            self.follow_disks(),
            self.leader_transfer.run(),
            self.records.run(),
            self.shared_address.run(),
            *(self.alerts.tasks() if self.alerts else []),
            *self.recovery.tasks(),
            self.repeat_lost_revocations(),
            *self.replica.snapshot_tasks(),
        ]

    def problems(self) -> list[Problem]:
        return [*self.catalog_check.problems(), *self.replica.fetcher.problems()]

    def catalog_digests(self) -> list[CatalogDigest]:
        return own_digests(self.applier)


class _Settings:
    """The cluster settings that a full node reads often, cached. They have their defaults until the first `update`."""

    def __init__(self, agreed: SharedSettings) -> None:
        self._agreed = agreed
        self.chunk_bytes, self.out_s = CHUNK_BYTES_DEFAULT, SETTINGS["out_ms"].default / 1000
        self.compress = False

    def update(self, settings: Mapping[str, int]) -> None:
        self.chunk_bytes, self.out_s = settings["chunk_bytes"], settings["out_ms"] / 1000
        self.compress = bool(settings["compress"])
        self._agreed.read(settings)


def build_full_parts(
    replica: LogReplica,
    *,
    local: LocalState,
    chunk_service: ChunkService,
    problems: ProblemList,
    compaction: PackCompaction,
    pointers: PointerRegistry,
    transfers: Transfers,
    send_report: Callable[[NodeId], Awaitable[None]],
    environment: Environment,
) -> FullParts:
    """Build the parts, and add their background workers to `chunk_service`. Does blocking I/O.

    `send_report(node)` sends that node a fresh report of this one. Raises StoreError if the secrets in the data
    directory belong to another cluster.
    """
    context, keyring, info, chunks = replica.context, replica.keyring, local.info, chunk_service.chunks
    settings, levels = _Settings(chunk_service.agreed), FeatureLevels(context)
    is_real = environment.network is None  # a simulated node has no TLS, sends no alerts and restores nothing

    later_audit: Forward[AuditService] = Forward("the audit")
    later_recovery: Forward[RecoveryService] = Forward("the recovery service")
    gc = GcService(
        context,
        applier=replica.applier,
        chunks=chunks,
        state=local.state,
        audit=lambda: later_audit.get().audit,
        compaction=compaction,
        send_report=send_report,
        forbidden=lambda: local.info.names.in_text(later_recovery.get().gc_pause_reason),
    )
    aborted_uploads = gc.aborted_uploads
    later_admission: Forward[VersionAdmission] = Forward("the admission of versions")
    describer = KeyDescriber(
        catalog=context.catalog, chunks=chunks, members=context.members, full_nodes_up=partial(_full_nodes_up, context)
    )
    apply_listener = ApplyListener(context, describer, settings.update, transfers.jobs.forget_purged)
    writer, reader = _build_file_access(
        replica,
        chunks,
        settings,
        levels,
        environment.windows,
        aborted_uploads,
        later_admission,
        apply_listener,
        local.data_dir.path / "tmp",
    )
    lookup = Lookup(context.consensus, reader)
    recovery = RecoveryService(
        context,
        data_dir=local.data_dir.path,
        identity=local.identity,
        keyring=keyring,
        pointers=pointers,
        writer=writer,
        info=info,
        abandoned_files=AbandonedFiles(context, local.state, local.data_dir.path, send_report),
        log=replica.log,
        applier=replica.applier,
        levels=levels,
        has_all=lambda vault: later_audit.get().has_all(vault),
        lost_chunks=lambda: later_audit.get().audit.lost(),  # noqa: PLW0108 - the audit is built later
        on_snapshot_dropped=gc.snapshot_dropped,
        introduces=is_real,
    )
    replica.observe(apply_listener)
    replica.observe(recovery)
    later_recovery.set(recovery)
    replica.observe(gc.worker)
    replica.observe(aborted_uploads)

    shared_address = SharedAddressApi(
        context,
        info,
        writer=writer,
        secrets=reader.secrets,
        for_sealing=keyring.for_sealing,
        levels=levels,
        request_snapshot=recovery.snapshot_worker.request,
    )
    replica.observe(shared_address)
    records = RecordStore(context, info, local.state)
    drill = _build_drill(replica, local, chunk_service) if is_real else None
    alerts = None
    if is_real or environment.send_alert:
        alerts = Alerts(context, info, local.state, records, problems, lambda: settings.out_s, environment.send_alert)
    returns = ReturnGrace(context, local.state, kept_s=environment.spared_s)
    replica.observe(returns)
    level_worker = FeatureLevelWorker(context, levels, LinkReader(context, reader.secrets))
    audit = AuditService(
        context,
        chunk_service=chunk_service,
        applier=replica.applier,
        summaries=replica.expected,
        add_command=local_add_command(local.data_dir.path) or INVITE,
        sealed=partial(_snapshot_on_vaults, context, recovery, level_worker),
        drilled=lambda: drill.last if drill else Drilled(),
        grace=lambda: returns.current(chunk_service.reachable_reports),
    )
    later_audit.set(audit)
    audit.audit.on_orphans = gc.worker.orphans_changed
    reservations = SpaceReservations(
        context,
        info.all_reports,
        StoredContent(writer, context.catalog),
        replica.admission,
        gc.make_room,
        aborted_uploads.left_over_bytes,
    )
    bucket_settings = BucketSettings(context.consensus, reader)
    object_lock = ObjectLockApi(context, reader=reader, writer=writer, levels=levels)
    quotas = partial(_quotas, replica)
    quota_ceilings = QuotaCeilings(context, quotas, local.state)
    replica.observe(quota_ceilings)
    quota_history = QuotaHistory(context, reader, quotas, info.all_reports, reservations.reserved_bytes)
    quota_check = QuotaCheck(context, quotas, quota_ceilings.of, quota_history)
    refused_uploads = RefusedUploads(context, reader, records, quotas)
    version_admission = VersionAdmission(
        context,
        reader=reader,
        writer=writer,
        levels=levels,
        reservations=reservations,
        settings=bucket_settings,
        quotas=quota_check,
        recording_refusal=refused_uploads.recording,
        object_lock=object_lock,
    )
    later_admission.set(version_admission)
    copy_space = CopySpace(context.catalog, chunks, info.all_reports, reservations.wait_for_space)
    added_copies = AddedCopies(writer, copy_space.check_file)
    expiry = ExpiryWorker(context, reader, local.state, lambda: recovery.gc_pause_reason)
    replica.observe(expiry)
    eraser = Eraser(
        replica,
        workers=chunk_service.worker_pool,
        data_dir=local.data_dir.path,
        state=local.state,
        chunks=chunks,
        reader=reader,
        snapshots=recovery.snapshot_worker,
        forbidden=lambda: recovery.gc_pause_reason,
    )
    replica.observe(eraser)
    workers: list[Worker] = [audit.audit, expiry, MarkOutWorker(context), level_worker, gc.worker]
    for worker in (*workers, recovery.snapshot_worker, eraser, *([drill] if drill else [])):
        chunk_service.worker_pool.add(worker)
    chunk_service.on_hurry(audit.audit.recheck_all)
    for part in (replica.expected, replica.space, aborted_uploads, eraser.purges):
        context.tasks.add(part.task)

    return FullParts(
        replica=replica,
        settings=settings,
        moves=RecordedMoves(context, info),
        records=records,
        shared_address=shared_address,
        dismissals=Dismissals(records),
        expected_backups=ExpectedBackups(context, records),
        folders=RememberedFolders(context, records, info.names),
        writer=writer,
        reader=reader,
        copier=FileCopier(reader=reader, writer=writer, added_copies=added_copies, admit=replica.admission.admit),
        object_lock=object_lock,
        copy_space=copy_space,
        lookup=lookup,
        describer=describer,
        levels=levels,
        bucket_settings=bucket_settings,
        version_admission=version_admission,
        quota_check=quota_check,
        quota_ceilings=quota_ceilings,
        quota_history=quota_history,
        refused_uploads=refused_uploads,
        aborted_uploads=aborted_uploads,
        reservations=reservations,
        apply_listener=apply_listener,
        admission=Admission(
            context,
            identity=local.identity,
            secrets=lambda: keyring.secrets,
            issued=local.invitations,
            addresses=partial(current_addresses, info),
            reload=apply_listener.reload,
            levels=levels,
            has_autolock=local.data_dir.slots is not None,
        ),
        removal=RemovalCheck(context, info.names, audit.only_on),
        returns=returns,
        audit=audit,
        gc=gc,
        eraser=eraser,
        recovery=recovery,
        repeat_lost_revocations=partial(repeat_lost_revocations, context, local.state, local.data_dir.path),
        assign_zones=partial(assign_zones, context, info),
        follow_disks=partial(follow_disks, context, info),
        leader_transfer=LeaderTransfer(context, info.all_reports),
        catalog_check=CatalogComparison(context, replica.catalog_path, replica.applier, local.state),
        drill=drill,
        alerts=alerts,
    )


def _build_file_access(
    replica: LogReplica,
    chunks: ChunkManager,
    settings: _Settings,
    levels: FeatureLevels,
    windows: WindowSizes,
    aborted_uploads: AbortedUploads,
    admission: Forward[VersionAdmission],
    apply_listener: ApplyListener,
    spool_directory: Path,
) -> tuple[FileWriter, FileReader]:
    context, keyring = replica.context, replica.keyring
    reader = FileReader(
        cluster=context.cluster,
        secrets=lambda: keyring.secrets,
        chunks=chunks.fetcher,
        catalog=context.catalog,
        windows=windows,
        fetch_many=chunks.fetcher.fetch_many,
        spool_directory=spool_directory,
    )
    writer = FileWriter(
        context,
        secrets=keyring.for_sealing,
        chunks=chunks,
        durable_copies=partial(_write_quorum, context),
        chunk_bytes=lambda: settings.chunk_bytes,
        windows=windows,
        leftovers=aborted_uploads,
        compression=Compression(lambda: settings.compress, levels, reader),
        admit=lambda requests: admission.get().admit(requests),
        members_applied=apply_listener.members_applied,
        spool_directory=spool_directory,
    )
    return writer, reader


def _build_drill(replica: LogReplica, local: LocalState, chunk_service: ChunkService) -> DrillWorker:
    context = replica.context
    return DrillWorker(
        context,
        data_dir=local.data_dir.path,
        keyring=replica.keyring,
        addresses=context.peers.addresses,
        state=local.state,
        vault_cover=chunk_service.health_board.vault_cover,
    )


def _write_quorum(context: FullContext, copies: int) -> int:
    """Return how many durable copies an upload needs if its target is `copies` (0 means the cluster's setting).

    In a cluster with two storage nodes and a witness (a vault that votes), one copy is enough while the other storage
    node is unreachable, or the storage of one of the two has failed.
    """
    layout = context.members.layout
    others = layout.storing_nodes - {context.node}
    voters = {NodeId(voter) for voter in context.consensus.configuration.voters}
    if layout.expected_copies(copies) == 2 and voters & layout.witnesses:
        usable = context.usable_nodes()
        if not others & usable or (len(others) == 1 and context.node not in usable):
            return 1
    return layout.durable_copies(copies)


def _quotas(replica: LogReplica) -> Quotas:
    return replica.applier.quotas


def _full_nodes_up(context: FullContext) -> int:
    alive = context.peers.alive()
    return 1 + sum(member.holds_secrets and member.node in alive for member in context.members.layout.members)


def _snapshot_on_vaults(
    context: FullContext, recovery: RecoveryService, level_worker: FeatureLevelWorker
) -> LatestSnapshot:
    """Describe the catalog snapshot that the vaults hold, for the health report."""
    oldest_ms = [report.past_ms for report in context.reports.values() if report.past_ms]
    return replace(recovery.backup.latest, held_up=level_worker.stats.detail, past_ms=min(oldest_ms, default=0))
