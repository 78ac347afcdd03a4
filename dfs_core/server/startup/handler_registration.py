"""The third stage of starting a node: build the handlers of all requests from its parts, and register them."""

from __future__ import annotations

from collections.abc import Callable, Collection
from functools import partial

from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.inventory_checksums import InventoryReports
from dfs_core.replication.files.batch_copier import BatchCopier
from dfs_core.replication.files.version_operations import FileRepairer, KeyRemover
from dfs_core.server.api.access_keys import AccessApi
from dfs_core.server.api.batch_copies import BatchCopiesApi
from dfs_core.server.api.delta_uploads import BasesApi
from dfs_core.server.api.file_transfers import FilesApi
from dfs_core.server.api.folder_moves import FolderMovesApi
from dfs_core.server.api.gateway_settings import GatewaySettingsApi
from dfs_core.server.api.key_operations import KeysApi
from dfs_core.server.api.quotas import QuotasApi
from dfs_core.server.api.s3 import S3Api
from dfs_core.server.api.settings import SettingsApi
from dfs_core.server.api.shared_links import LinksApi
from dfs_core.server.api.status import StatusApi
from dfs_core.server.api.target_copies import FolderCopiesApi
from dfs_core.server.cluster_lock.locking import ClusterLocking
from dfs_core.server.cluster_lock.sheet_proof import SheetProof
from dfs_core.server.databases.db_repair import CatalogRenewal
from dfs_core.server.dispatch import Dispatcher
from dfs_core.server.files.bucket_renames import BucketRenames
from dfs_core.server.forwarding import Forwarding
from dfs_core.server.maintenance.erasure_requests import ErasureRequests
from dfs_core.server.maintenance.node_space import NodeSpaceMeter
from dfs_core.server.maintenance.reclaim import ReclaimApi
from dfs_core.server.maintenance.repair_api import VersionRepairApi
from dfs_core.server.maintenance.space_survey import SpaceSurvey
from dfs_core.server.maintenance.vault_hold import HoldApi
from dfs_core.server.members.connectivity_check import ConnectivityApi
from dfs_core.server.members.layout import LayoutApi
from dfs_core.server.members.membership import ClusterApi
from dfs_core.server.members.open_invitations import OpenInvitationsApi
from dfs_core.server.members.theft_api import TheftApi
from dfs_core.server.node_names import NamesApi
from dfs_core.server.recovery.chunk_import import ChunkImportApi
from dfs_core.server.recovery.missing_files_api import MissingFilesApi
from dfs_core.server.recovery.pointers_api import PointersApi
from dfs_core.server.redirection import redirect_to_full_node
from dfs_core.server.s3_process import GatewayProcess
from dfs_core.server.space.quota_moves import QuotaMoves
from dfs_core.server.startup.full_node_parts import FullParts
from dfs_core.server.startup.node_parts import NodeParts
from dfs_core.server.startup.open_data_dir import LocalState


def build_dispatcher(
    parts: NodeParts, forwarded: Callable[[], tuple[str, ...]], gateway: GatewayProcess | None = None
) -> Dispatcher:
    """Return a dispatcher with every handler of this node. `forwarded` is as for `build_node_parts`."""
    local, context, full, info = parts.local, parts.context, parts.role.full, parts.local.info
    dispatcher = Dispatcher(
        applied=lambda: local.members.revision,
        clock=context.clock,
        redirection=partial(_redirection, local, parts.role.renewal, context.peers.alive),
        with_names=info.names.in_text,
        authorize=parts.operators.check,
        forwarding=Forwarding(full.context, full.replica.is_stalled) if full else None,
    )
    holds_deleted = parts.storage.hold is not None and parts.storage.hold.facts().hold_s > 0
    meter = NodeSpaceMeter(
        info, parts.storage.chunk_service, full.replica.space if full else None, holds_deleted=holds_deleted
    )
    for handler in (
        meter,
        parts.checks.bans,
        parts.checks.clocks,
        parts.problems,
        parts.network.transfers.jobs,
        parts.handlers.peer_api,
        PointersApi(
            context, parts.network.pointers, info.names, arrivals=parts.storage.hold is not None, disks=info.disks
        ),
        StatusApi(
            status=parts.reporting.status.status,
            events=context.events,
            transfers=parts.network.transfers,
            node=info.node,
            clients=parts.network.clients,
            operators=parts.operators.listing,
            traffic=parts.reporting.activity.traffic,
            missed=full.apply_listener.missed if full else None,
        ),
        NamesApi(
            context,
            identity=local.identity,
            names=info.names,
            state=local.state,
            config=info.config,
            boot=info.boot,
            broadcast=parts.handlers.peer_events.broadcast_name,
        ),
        ConnectivityApi(context, info.names, full.returns.is_often_offline if full else lambda node: False, forwarded),
        HoldApi(local.backend, local.data_dir, context.events),
        *([parts.storage.hold.points] if parts.storage.hold else []),
        parts.storage.compaction,
        *([GatewaySettingsApi(local.data_dir, gateway)] if full else []),
        parts.handlers.disks,
        parts.autolock.keeper,
        parts.autolock.lock_keeper,
        *([parts.autolock.own_lock] if parts.autolock.own_lock else []),
        *parts.storage.chunk_service.handlers,
        *(_file_handlers(parts, full) + _cluster_handlers(parts, full, meter) if full else ()),
    ):
        dispatcher.add(handler)
    return dispatcher


def _file_handlers(parts: NodeParts, full: FullParts) -> list[object]:
    """Return a full node's handlers for files, keys and versions."""
    context, writer, reader, lookup = full.context, full.writer, full.reader, full.lookup
    buckets = full.bucket_settings
    renames = BucketRenames(context, reader=reader, writer=writer, copier=full.copier, settings=buckets)
    folder_moves = FolderMovesApi(
        context,
        writer=writer,
        space=full.copy_space,
        running=full.moves.running,
        buckets=buckets,
        renames=renames,
        quotas=QuotaMoves(context.catalog, full.quota_check, writer.command_id),
    )
    return [
        folder_moves,
        full.md5s,
        QuotasApi(context, writer, full.quota_check, full.refused_uploads),
        full.sync_checkpoints,
        BasesApi(lookup, reader, parts.network.transfers.places),
        FilesApi(
            context,
            writer=writer,
            reader=reader,
            lookup=lookup,
            describer=full.describer,
            transfers=parts.network.transfers,
            count_bytes=parts.storage.chunk_service.count_bytes,
            admission=full.version_admission,
        ),
        KeysApi(
            context,
            lookup=lookup,
            copier=full.copier,
            remover=KeyRemover(context, writer),
            describer=full.describer,
            moving_file=folder_moves.moving_file,
            buckets=buckets,
            renames=renames,
        ),
        BatchCopiesApi(lookup, reader, BatchCopier(reader, writer), buckets),
        S3Api(
            context,
            lookup=lookup,
            copier=full.copier,
            writer=writer,
            transfers=parts.network.transfers,
            object_lock=full.object_lock,
            buckets=buckets,
            renames=renames,
        ),
        VersionRepairApi(
            context,
            lookup=lookup,
            describer=full.describer,
            verifier=parts.storage.chunk_service.verifier,
            repairer=FileRepairer(context, reader, writer),
        ),
    ]


def _cluster_handlers(parts: NodeParts, full: FullParts, meter: NodeSpaceMeter) -> list[object]:
    """Return a full node's handlers for members, settings, space and recovery."""
    context = full.context
    erasures = ErasureRequests(context, full.eraser)
    survey = SpaceSurvey(
        context,
        info=parts.local.info,
        meter=meter,
        reader=full.reader,
        interrupted_uploads=full.gc.interrupted_uploads,
        summaries=full.replica.expected,
        inventories=InventoryReports(
            node=context.node, inventory=parts.local.inventory, store=parts.local.chunk_store, peers=context.peers
        ),
        pins=parts.storage.chunk_service.chunks.pins,
        erasures=erasures,
        surplus_kept_s=full.returns.left_s,
        forbidden=lambda: full.recovery.gc_pause.reason,
    )
    board = parts.storage.chunk_service.health_board
    proof, own_lock = SheetProof(context, full.recovery, full.writer), parts.autolock.own_lock
    assert own_lock is not None, "every full node has one"
    return [
        proof,
        ClusterLocking(context, parts.local.info, full.recovery, proof, full.lock_offer, own_lock),
        survey,
        LinksApi(context, writer=full.writer, secrets=lambda: full.replica.keyring.secrets),
        AccessApi(
            context,
            writer=full.writer,
            secrets=lambda: full.replica.keyring.secrets,
            buckets=full.bucket_settings,
        ),
        SettingsApi(context, full.writer, full.apply_listener.reload),
        ClusterApi(context, admission=full.admission, removal=full.removal),
        MissingFilesApi(
            context,
            parts.local.info.names,
            data_dir=parts.local.data_dir.path,
            reader=full.reader,
            comparison=full.recovery.vault_comparison,
            abandoned_files=full.recovery.abandoned_files,
            records=full.records,
        ),
        full.lock_ending,
        OpenInvitationsApi(context, parts.local.info.names, full.admission),
        TheftApi(context, parts.local.info.names, full.admission, full.removal, full.follow_up),
        LayoutApi(
            context,
            parts.local.info,
            full.audit.audit.held_by,
            full.audit.only_on,
            full.removal,
            parts.local.chunk_store.which,
            full.lock_admission.layout_refusal,
        ),
        ReclaimApi(
            context,
            reader=full.reader,
            gc=full.gc,
            return_grace=full.returns,
            survey=survey,
            erasures=erasures,
            forbidden=lambda: full.recovery.gc_pause.reason,
        ),
        FolderCopiesApi(
            context,
            full.copy_space,
            parts.storage.chunk_service.chunks,
            board.current,
            board.expect_missing_copies,
        ),
        ChunkImportApi(context, parts.storage.chunk_service.chunks),
        *(full.reservations, full.gc, full.eraser, *full.recovery.handlers(), full.audit, full.replica),
        *(full.records, full.dismissals, full.expected_backups, full.folders),
        full.shared_address,
        *(full.alerts.handlers() if full.alerts else []),
        *([full.drill] if full.drill else []),
    ]


def _redirection(local: LocalState, renewal: CatalogRenewal | None, alive: Callable[[], Collection[NodeId]]) -> str:
    """Return an error text that says why this node cannot serve requests about files, and which nodes can.

    Returns "" if this node can serve them.
    """
    reasons = [each.text for each in renewal.problems()] if renewal is not None else []
    advice = redirect_to_full_node(local.info, local.members, bool(reasons), alive())
    return local.info.names.in_text("; ".join(filter(None, [*reasons, advice])))
