"""What a full node has and a vault has not: the log, the catalog, secrets, files and keys."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_context import Applied
from dfs_core.catalog.log import LogStore
from dfs_core.catalog.query import CatalogReader
from dfs_core.catalog.settings import SETTINGS
from dfs_core.crypto.identity import Identity
from dfs_core.encoding.control_messages import Drilled
from dfs_core.encoding.peer_messages import FetchSnapshot
from dfs_core.limits import CHUNK_BYTES_DEFAULT
from dfs_core.model.health import SealedCatalog
from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.gc_fence import OwnVerdicts
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.files.version_operations import FileCopier, FileRepairer, KeyRemover
from dfs_core.replication.files.writer import FileWriter
from dfs_core.replication.log.admission import Admission, TimedInvitations
from dfs_core.replication.log.compaction import LogCompactor
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.context import FullContext, NodeContext
from dfs_core.replication.log.feature_level import Levels
from dfs_core.replication.log.leader_transfer import LeaderChoice
from dfs_core.replication.log.snapshots import SnapshotFetcher, SnapshotSource
from dfs_core.replication.log.start_counter import StartCounter
from dfs_core.replication.log.voters import VoterUpkeep
from dfs_core.replication.log.witness import EntrySealer
from dfs_core.replication.snapshot_pointers import PointerBook
from dfs_core.replication.workers.feature_level import LevelUpkeep
from dfs_core.replication.workers.gc import Expiry
from dfs_core.replication.workers.mark_out import MarkOutWorker
from dfs_core.replication.workers.worker import Worker
from dfs_core.server.api.bucket_guard import BucketRules
from dfs_core.server.api.copies import FolderCopiesApi
from dfs_core.server.api.dispatch import Dispatcher, answers
from dfs_core.server.api.files import FilesApi, Transfers
from dfs_core.server.api.keys import KeyFacts, KeysApi, Lookup
from dfs_core.server.api.object_lock import ObjectLockApi
from dfs_core.server.api.reservations import SpaceReservations
from dfs_core.server.api.s3 import AccessApi, ObjectsApi
from dfs_core.server.api.settings import SettingsApi
from dfs_core.server.api.status import NodeFacts
from dfs_core.server.db_repair import open_log_and_catalog
from dfs_core.server.environment import Environment
from dfs_core.server.maintenance.aborted_uploads import AbortedUploads
from dfs_core.server.maintenance.alerts import Alerts
from dfs_core.server.maintenance.audit import AuditService
from dfs_core.server.maintenance.catalog_check import CatalogComparison, own_digests
from dfs_core.server.maintenance.chunk_service import ChunkService
from dfs_core.server.maintenance.gc import GcService
from dfs_core.server.maintenance.reclaim import ReclaimApi
from dfs_core.server.maintenance.repair import VersionRepairApi
from dfs_core.server.members.apply_listener import ApplyListener
from dfs_core.server.members.layout import LayoutApi
from dfs_core.server.members.membership import ClusterApi, Removal, addresses_now
from dfs_core.server.members.return_grace import Returns
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.recovery.restore_drill import DrillWorker
from dfs_core.server.recovery.service import RecoveryParts
from dfs_core.transport.exchange import Exchange

_log = logging.getLogger(__name__)


class LogParts:
    """Keeps the log short: deletes old entries, and sends or fetches a catalog snapshot where they are missing.

    It exists before the consensus, which uses its `fetcher`.
    """

    def __init__(
        self, context: NodeContext, folder: Path, log: LogStore, applier: Applier, installed: Callable[[], None]
    ) -> None:
        """`installed()` is called after each installation."""
        self._log, self._applier = log, applier
        self.fetcher = SnapshotFetcher(
            folder=folder, log=log, applier=applier, peers=context.peers, clock=context.clock, installed=installed
        )
        self._source = SnapshotSource(folder / "catalog.sqlite", folder / "tmp", context.clock)
        self._committed: Callable[[int, int], None] = lambda index, term: None

    @answers(FetchSnapshot)
    async def _fetch_snapshot(self, exchange: Exchange, request: FetchSnapshot) -> None:
        self._committed(request.index, request.term)
        page, data = await self._source.page(request)
        await exchange.respond(page)
        await exchange.send(data, last=True)

    def tasks(self, context: FullContext, bytes_kept: int) -> list[Coroutine[Any, Any, None]]:
        """What runs as long as the node does. `bytes_kept` of entries stay in the log."""
        self.fetcher.offer_to(context.consensus.take_snapshot)
        self._committed = context.consensus.learn_committed
        upkeep = LogCompactor(context, log=self._log, applier=self._applier, source=self._source, bytes_kept=bytes_kept)
        return [self.fetcher.run(), upkeep.run()]

    async def close(self) -> None:
        """Wait for a snapshot that is being written."""
        await self._source.close()


class FullParts:
    """The parts of a full node that follow the log. The constructor builds all of them; `tasks` runs them."""

    def __init__(
        self,
        context: NodeContext,
        *,
        folder: Path,
        starts: StartCounter,
        identity: Identity,
        keyring: Keyring,
        pointers: PointerBook,
        healing: ChunkService,
        issued: TimedInvitations,
        facts: NodeFacts,
        transfers: Transfers,
        environment: Environment,
    ) -> None:
        """Open log and catalog. Blocks. FileDamaged: one of them must be made again. CatalogWanted. StoreError."""
        self._folder, self._identity, self._keyring, self._healing = folder, identity, keyring, healing
        self._facts, self._transfers, self._environment = facts, transfers, environment
        self._chunk_bytes, self._out_s = CHUNK_BYTES_DEFAULT, SETTINGS["out_ms"].default / 1000
        self._fence = healing.chunks.fence
        full_nodes = [member.node for member in context.members.layout.members if member.holds_secrets]
        self.log, self.applier = open_log_and_catalog(folder, full_nodes, starts)
        self.log_parts = LogParts(context, folder, self.log, self.applier, self._catalog_replaced)
        self.catalog = CatalogReader(folder / "catalog.sqlite")
        self.consensus = self._make_consensus(context)
        context = self.context = FullContext(**vars(context), consensus=self.consensus, catalog=self.catalog)
        facts.digests = partial(own_digests, self.applier)
        self.comparison = CatalogComparison(context, folder / "catalog.sqlite", self.applier)
        facts.alarms += [self.comparison.alarms, self.log_parts.fetcher.alarm]
        healing.chunks.wanted.follow(self.applier, self.catalog)
        self._fence.follow(OwnVerdicts(self.applier, self.catalog, self.consensus.catch_up))
        self.discarding = self._make_discarding()
        self.writer, self.reader = self._make_writer(), self._make_reader()
        self.copier = FileCopier(reader=self.reader, writer=self.writer)
        self.lookup, self.levels = Lookup(self.consensus, self.reader), Levels(context)
        self.bucket_rules = BucketRules(self.consensus, self.catalog, self.lookup)
        self.key_facts = KeyFacts(
            catalog=self.catalog, chunks=healing.chunks, members=context.members, full_nodes_up=self._full_nodes_up
        )
        self.announcer = ApplyListener(context, self.key_facts, self._set_settings)
        self.expiry = Expiry(context, self.reader, lambda: self.recovery.held)
        self.returns = Returns(context, healing.state, kept_s=environment.spared_s)
        self.auditing = AuditService(
            context,
            healing=healing,
            applier=self.applier,
            sealed=self._sealed,
            drilled=lambda: self.drilling.last if self.drilling else Drilled(),
            spares=lambda: self.returns.spares(healing.reports_here),
        )
        self._look_after_members(issued)
        self.collecting = GcService(
            context,
            fence=self._fence,
            state=healing.state,
            unknown=self.auditing.audit.unknown,
            forbidden=lambda: self.recovery.held,
        )
        self.recovery = self._make_recovery(pointers)
        self.drilling = self._make_drilling() if environment.network is None else None
        self.alerts = self._make_alerts() if environment.network is None else None

    def _make_consensus(self, context: NodeContext) -> Consensus:
        room = self._healing.room
        return Consensus(
            node=context.node,
            log=self.log,
            applier=self.applier,
            peers=context.peers,
            clock=context.clock,
            random=self._environment.random,
            settings=self._environment.raft,
            applied=self._applied,
            snapshots=self.log_parts.fetcher,
            refused=room.refused if room else lambda: None,
            seals=EntrySealer(
                cluster=context.cluster,
                secrets=lambda: self._keyring.secrets,
                ahead=self._keyring.ahead,
                is_vault=lambda node: context.members.layout.has_role(NodeId(node), "vault"),
            ),
        )

    def _make_writer(self) -> FileWriter:
        return FileWriter(
            self.context,
            secrets=self._keyring.for_sealing,
            chunks=self._healing.chunks,
            durable_copies=self._durable_copies,
            chunk_bytes=lambda: self._chunk_bytes,
            windows=self._environment.windows,
            throw_away=self.discarding.discard,
        )

    def _make_discarding(self) -> AbortedUploads:
        discarding = AbortedUploads(self.context, self._healing.chunks)
        self._facts.left_over = lambda: discarding.left_over_bytes() or int(self.writer.is_discarding)
        return discarding

    def _make_promises(self) -> SpaceReservations:
        reports, is_stored, make_room = self._facts.all_reports, self.writer.is_stored, self.discarding.make_room
        promises = SpaceReservations(self.context, reports, is_stored, make_room)
        self._facts.coming = promises.coming
        return promises

    def _make_freeing(self) -> ReclaimApi:
        return ReclaimApi(
            self.context,
            reader=self.reader,
            levels=self.levels,
            discarding=self.discarding,
            returns=self.returns,
            surplus=lambda: self._healing.board.seen().report.surplus_copies,
            forbidden=lambda: self.recovery.held,
            in_background=self.writer.finish_in_background,
        )

    def _make_reader(self) -> FileReader:
        return FileReader(
            cluster=self.context.cluster,
            secrets=lambda: self._keyring.secrets,
            chunks=self._healing.chunks,
            catalog=self.catalog,
            windows=self._environment.windows,
            fetch_many=self._healing.chunks.fetch_many,
        )

    def _look_after_members(self, issued: TimedInvitations) -> None:
        """Build the parts for invitations, admission and removal, voters, and nodes that are out."""
        context, facts, reload = self.context, self._facts, self.announcer.reload
        self.admission = Admission(
            context,
            identity=self._identity,
            secrets=lambda: self._keyring.secrets,
            issued=issued,
            addresses=lambda: addresses_now(facts),
            reload=reload,
            levels=self.levels,
        )
        self.absence, self.level_upkeep = MarkOutWorker(context), LevelUpkeep(context, self.levels)
        self.voters, self.leading = VoterUpkeep(context, reload), LeaderChoice(context)
        self.removal = Removal(context, facts.names, self.auditing.only_on)

    def _make_recovery(self, pointers: PointerBook) -> RecoveryParts:
        return RecoveryParts(
            self.context,
            folder=self._folder,
            identity=self._identity,
            keyring=self._keyring,
            book=pointers,
            writer=self.writer,
            facts=self._facts,
            introduces=self._environment.network is None,
        )

    def _sealed(self) -> SealedCatalog:
        """What the vaults have of the catalog, as the health report tells it."""
        told = [report.past_ms for report in self._facts.reports.values() if report.past_ms]
        held_up = self.level_upkeep.figures.detail
        return replace(self.recovery.upkeep.sealed, held_up=held_up, past_ms=min(told, default=0))

    def _make_drilling(self) -> DrillWorker:
        return DrillWorker(
            self.context,
            folder=self._folder,
            keyring=self._keyring,
            addresses=self._facts.addresses,
            state=self._healing.state,
            told=lambda: self._healing.board.seen().report.vaults,
        )

    def _make_alerts(self) -> Alerts:
        return Alerts(
            self.context,
            facts=self._facts,
            state=self._healing.state,
            health=self._healing.board.seen,
            out_s=lambda: self._out_s,
        )

    def serve(self, dispatcher: Dispatcher) -> None:
        """Register the handlers that only a full node has."""
        context, writer, lookup, facts = self.context, self.writer, self.lookup, self.key_facts
        mender, promises = FileRepairer(context, self.reader, writer), self._make_promises()
        locking = ObjectLockApi(context, reader=self.reader, writer=writer, levels=self.levels)
        for part in (
            FilesApi(
                context,
                writer=writer,
                reader=self.reader,
                lookup=lookup,
                facts=facts,
                transfers=self._transfers,
                moved=self._facts.moved,
                levels=self.levels,
                promises=promises,
                locking=locking,
            ),
            KeysApi(
                context,
                lookup=lookup,
                copier=self.copier,
                remover=KeyRemover(context, writer),
                facts=facts,
                lock_new=locking.lock_new,
            ),
            ObjectsApi(
                context,
                lookup=lookup,
                copier=self.copier,
                writer=writer,
                transfers=self._transfers,
                levels=self.levels,
                locking=locking,
            ),
            AccessApi(context, writer=writer, secrets=lambda: self._keyring.secrets, levels=self.levels),
            VersionRepairApi(context, lookup=lookup, facts=facts, verifier=self._healing.verifier, mender=mender),
            SettingsApi(context, writer, self.announcer.reload),
            ClusterApi(context, admission=self.admission, removal=self.removal, levels=self.levels),
            LayoutApi(context, self._facts, self.auditing.audit.held_by, self.levels),
            promises,
            self.discarding,
            self._make_freeing(),
            FolderCopiesApi(context, self.levels),
            self.collecting,
            self.recovery,
            self.auditing,
            self.log_parts,
            *([self.alerts] if self.alerts else []),
        ):
            dispatcher.add(part)

    @property
    def workers(self) -> list[Worker]:
        """The background workers that only a full node has."""
        return [
            self.auditing.audit,
            self.expiry,
            self.absence,
            self.level_upkeep,
            self.collecting.worker,
            self.recovery.upkeep,
            *([self.drilling] if self.drilling else []),
        ]

    def tasks(self) -> list[Coroutine[Any, Any, None]]:
        """What runs as long as the node does."""
        own = [self.consensus.run(), self.comparison.run(), self.announcer.run()]
        own += [self.voters.run(), self.leading.run()]
        if self.alerts is not None:
            own.append(self.alerts.run())
        return own + self.recovery.tasks() + self.log_parts.tasks(self.context, self._environment.log_kept_bytes)

    def _applied(self, results: Sequence[Applied]) -> None:
        self.announcer.applied(results)
        self._fence.source_changed()
        self.recovery.applied(results)

    def _catalog_replaced(self) -> None:
        """A snapshot was installed: the parts that keep something of the catalog in memory read it again."""
        self.announcer.reload_soon()
        self._fence.source_changed()
        self.recovery.reload_soon()

    def _durable_copies(self, copies: int) -> int:
        """With a witness, one of two storing nodes can store while the other one is away."""
        context, layout = self.context, self.context.members.layout
        others = {member.node for member in layout.storing()} - {context.node}
        voting = {NodeId(voter) for voter in self.consensus.configuration.voters}
        if layout.expected_copies() == 2 and voting & layout.witnesses and not others & context.peers.alive():
            return 1
        return layout.durable_copies(copies)

    def _set_settings(self, settings: Mapping[str, int]) -> None:
        self._chunk_bytes, self._out_s = settings["chunk_bytes"], settings["out_ms"] / 1000
        self._healing.agreed.read(settings)

    def _full_nodes_up(self) -> int:
        alive = self.context.peers.alive()
        return 1 + sum(member.holds_secrets and member.node in alive for member in self.context.members.layout.members)

    async def close(self) -> None:
        """Stop the background work and close the files."""
        await self.log_parts.close()
        await self.writer.close()
        for part in (self.catalog, self.applier, self.log):
            await asyncio.to_thread(part.close)

    def abandon(self) -> None:
        """Close the files and nothing else, as the end of a process does. See `Node.abandon`."""
        for part in (self.catalog, self.applier, self.log):
            part.close()
