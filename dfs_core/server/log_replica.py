"""A full node's replica of the Raft log: the log file, the catalog that is built from it, and the consensus module.

The replica is opened before the other parts of a full node, because nearly all of them read the catalog or propose
commands. It also keeps the log short: it deletes old entries, and sends or fetches a catalog snapshot when a node needs
entries that were deleted.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import Any, Protocol

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.catalog.query import CatalogReader
from dfs_core.db.wal_check import was_open_at_power_cut
from dfs_core.encoding.commands import AnyCommand, RaiseLevel
from dfs_core.encoding.peer_messages import FetchSnapshot, NodeReport
from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.expected_summaries import ExpectedSummaries
from dfs_core.replication.chunks.expected_summary_file import EXPECTED_NAME
from dfs_core.replication.log.base_level import reach_base_level
from dfs_core.replication.log.compaction import LogCompactor
from dfs_core.replication.log.consensus import Consensus
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.replication.log.number_skip import number_skip_entry
from dfs_core.replication.log.refusing_voters import why_refused
from dfs_core.replication.log.rollback_detection import StartCounter
from dfs_core.replication.log.snapshots import SnapshotFetcher, SnapshotSource
from dfs_core.replication.log.space_admission import LogAdmission
from dfs_core.replication.log.waiting_voters import why_voters_wait
from dfs_core.replication.log.witness import EntrySealer
from dfs_core.server.databases.catalog_migration import migrate_catalog
from dfs_core.server.databases.db_repair import open_log_and_catalog
from dfs_core.server.dispatch import answers
from dfs_core.server.node_dependencies import Environment
from dfs_core.server.node_facts import LogFacts
from dfs_core.server.recovery.keyring import Keyring
from dfs_core.server.space.log_space import LogSpace
from dfs_core.transport.exchange import Exchange


class CatalogObserver(Protocol):
    """A part of the node that caches catalog data and is notified of changes. Both methods run in the event loop."""

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Update the cached data after these log entries were applied."""

    def reload_soon(self) -> None:
        """Schedule a reload of the cached data, because a snapshot has replaced the whole catalog."""


class LogReplica:
    """The log, the catalog and the consensus module of one full node."""

    def __init__(
        self,
        context: NodeContext,
        *,
        data_dir: Path,
        start_counter: StartCounter,
        keyring: Keyring,
        disk_full: Callable[[], object],
        reports: Callable[[], Mapping[NodeId, NodeReport]],
        environment: Environment,
    ) -> None:
        """Open the log and the catalog. Does blocking I/O.

        `disk_full` is called in a thread when a write fails for lack of space. `reports()` returns the newest report of
        each node, including this one. Raises FileDamaged if one of the files must be rebuilt, CatalogMissing if the
        catalog must be fetched from another node, and StoreError if the disk fails.
        """
        self.keyring, self.catalog_path = keyring, data_dir / "catalog.sqlite"
        self._observers: list[CatalogObserver] = []
        full_nodes = [member.node for member in context.members.layout.members if member.holds_secrets]
        self.had_power_cut = was_open_at_power_cut(self.catalog_path)
        log, applier = open_log_and_catalog(data_dir, full_nodes, start_counter)
        fetcher = SnapshotFetcher(
            data_dir=data_dir,
            log=log,
            applier=applier,
            peers=context.peers,
            clock=context.clock,
            installed=self._catalog_replaced,
        )
        catalog = CatalogReader(self.catalog_path)
        self.admission: LogAdmission = LogAdmission(
            context, reports, lambda: self.consensus.configuration.voters, self.is_stalled
        )
        consensus = Consensus(
            node=context.node,
            log=log,
            applier=applier,
            peers=context.peers,
            clock=context.clock,
            random=environment.random,
            settings=environment.raft,
            applied=self._applied,
            snapshots=fetcher,
            on_disk_full=disk_full,
            loss_command=partial(number_skip_entry, context),
            why_voters_wait=partial(why_voters_wait, context),
            why_refused=partial(why_refused, context),
            admit=self._admit,
            log_writes=context.storage.log,
            on_changed=context.changes.notify,
            seals=EntrySealer(
                cluster=context.cluster,
                secrets=lambda: keyring.secrets,
                newer_secrets=keyring.ahead,
                is_vault=lambda node: context.members.layout.has_role(NodeId(node), "vault"),
            ),
        )
        self.log, self.applier, self.catalog, self.consensus, self.fetcher = log, applier, catalog, consensus, fetcher
        self.context = FullContext(**vars(context), consensus=consensus, catalog=catalog)
        self._source = SnapshotSource(self.catalog_path, data_dir / "tmp", context.clock)
        self._compactor = LogCompactor(
            self.context, log=log, applier=applier, source=self._source, bytes_kept=environment.log_kept_bytes
        )
        self.space = LogSpace(data_dir, log, applier, self._compactor, self.is_stalled)
        self.expected = ExpectedSummaries(data_dir / EXPECTED_NAME, applier, catalog, lambda: context.members.layout)
        self.observe(self.expected)
        context.members.listen(lambda _: self.expected.reload_soon())

    def is_stalled(self) -> bool:
        """Return whether this node cannot follow the log, because entries or a snapshot do not fit on its disk."""
        return self.consensus.waits_for_space or self.fetcher.waits_for_space

    def facts(self) -> LogFacts:
        consensus = self.consensus
        return LogFacts(
            voters=consensus.configuration.voters,
            awaited=consensus.awaited_voters(),
            log_room=self.space.room,
            leader=consensus.leader,
            term=consensus.term,
            log_term=consensus.durable_term,
            commit_index=consensus.commit_index,
            applied_index=consensus.applied_index,
        )

    def observe(self, observer: CatalogObserver) -> None:
        """Notify `observer` of every change of the catalog. No entry is applied before the consensus module runs."""
        self._observers.append(observer)

    def snapshot_tasks(self) -> list[Coroutine[Any, Any, None]]:
        """Return the tasks that fetch snapshots, compact the log and maintain the files. They run until cancelled."""
        return [
            self.fetcher.run(self.consensus.offer_snapshot),
            self._compactor.run(),
            self.space.run(),
            migrate_catalog(self.applier, self.context),
        ]

    async def compact_log(self, index: int) -> None:
        """Delete the log entries up to `index`, which the catalog must have applied, however small the log is."""
        await self._compactor.compact(index)

    async def delete_snapshot_files(self) -> None:
        """Delete the copies of the catalog that were made for other nodes, or partly received from them."""
        await self._source.delete()
        await self.fetcher.delete_unneeded_part()

    @answers(FetchSnapshot)
    async def _fetch_snapshot(self, exchange: Exchange, request: FetchSnapshot) -> None:
        self.consensus.learn_committed(request.index, request.term)
        page, data = await self._source.page(request)
        await exchange.respond(page)
        await exchange.send(data, last=True)

    async def _admit(self, commands: Sequence[AnyCommand]) -> None:
        await self.admission.admit_commands(commands)
        if not any(isinstance(each, RaiseLevel) for each in commands):
            await reach_base_level(self.context, self.applier)

    def _applied(self, results: Sequence[ApplyResult]) -> None:
        for observer in self._observers:
            observer.applied(results)

    def _catalog_replaced(self) -> None:
        for observer in self._observers:
            observer.reload_soon()

    async def close(self) -> None:
        """Wait for a snapshot that is being written, then close the files."""
        await self._source.close()
        for file in (self.expected, self.catalog, self.applier, self.log):
            await asyncio.to_thread(file.close)

    def abandon(self) -> None:
        """Close the files without waiting for anything, as the end of a process does. See `Node.abandon`."""
        for file in (self.catalog, self.applier, self.log):
            file.close()
