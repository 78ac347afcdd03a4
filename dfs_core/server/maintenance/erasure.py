"""Erase what purged files have left in the files of this full node.

A purge only deletes rows. The name, and the content of a small file, stay in the entries of the log, in the unused
parts of database pages and in write-ahead logs. Small chunks stay in packs. An *erasure* compacts the log beyond the
purge, rewrites the databases, and compacts the packs. It is due one grace period after a purge, or on request. The
purges of that period share the next erasure, so that its cost does not grow with their number.

The log is compacted only as far as nobody needs it:

- Every full node must have applied the entries, so that a node which was offline needs no snapshot.
- A stored catalog snapshot must cover them. A node that is alone repairs its catalog from that snapshot and the rest of
  the log, and the next snapshot extends it by the rest of the log.

The node keeps working while its databases are rewritten (`db/rewrite.py`).

Every step can be repeated, so an interrupted erasure just starts again. Without a purge, nothing is read or written.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.catalog.apply import LogMoment
from dfs_core.catalog.apply_context import ApplyResult, SettingChanged
from dfs_core.db.rewrite import Rewrite
from dfs_core.db.unused_space import UnusedSpace
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.space_messages import ErasePurged, ErasureKnown
from dfs_core.errors import DfsError, FenceBehind
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.model.settings import SETTINGS
from dfs_core.problems.advice import START_OR_REMOVE, it, with_advice
from dfs_core.problems.name_lists import some_names
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker
from dfs_core.replication.workers.expiry import forget_purged_keys
from dfs_core.replication.workers.worker import WorkerPool, WorkerStats
from dfs_core.server.databases.db_repair import LOG_NAME, quarantined_databases
from dfs_core.server.dispatch import answers
from dfs_core.server.log_replica import LogReplica
from dfs_core.server.maintenance.purge_record import PurgeRecord
from dfs_core.server.md5s.table import Md5Table
from dfs_core.server.recovery.directory_catalogs import catalogs_in
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

PERIOD_MS_MIN = 10_000  # however short the grace period is
LATE_DIVISOR = 16  # an erasure may wait longer by this part of the period, for further purges
STEP_S = 5.0
HURRIED_STEP_S = 0.2
READERS_S = 1.0  # between two attempts to replace a database that is being read
RETRY_FACTOR = 20  # a failed erasure is repeated after this many times its duration, to spare the disk …
RETRY_S_MAX = 3600.0  # … or after this time
WAIT_S = 10.0  # a request is answered after this time, even if the erasure continues
LEADER_S = 5.0  # a follower leaves the snapshot to the leader for this long …
SNAPSHOT_BYTES_S = 2 * MIB  # … plus the time that a slow machine needs for it, or all nodes would store one at once
PACKS_S = 600.0  # a step ends after this time, so that a hanging disk does not hold up the erasure of later purges

_log = logging.getLogger(__name__)


class _DamagedDatabases(NamedTuple):
    """The damaged databases that an erasure deletes, and those that it leaves to the user."""

    unneeded: list[Path]
    kept: list[Path]


class Eraser:
    """The worker that schedules and carries out the erasures of one full node."""

    name = "erase"

    def __init__(
        self,
        replica: LogReplica,
        *,
        workers: WorkerPool,
        data_dir: Path,
        state: NodeState,
        chunks: ChunkManager,
        reader: FileReader,
        md5s: Md5Table,
        snapshots: SnapshotWorker,
        forbidden: Callable[[], str],
    ) -> None:
        """Load the saved schedule. Does blocking I/O. `forbidden()` returns why deletions are paused, or ""."""
        self._replica, self._context, self._applier = replica, replica.context, replica.applier
        self._catalog, self._clock = replica.catalog, replica.context.clock
        self._data_dir, self._state, self._chunks, self._reader = data_dir, state, chunks, reader
        self._workers, self._md5s = workers, md5s
        self.stats = WorkerStats()
        self._snapshots, self._forbidden = snapshots, forbidden
        self._wake = asyncio.Event()
        is_repaired = bool(self._quarantined().unneeded)
        self.purges = PurgeRecord(state, self._applier, on_scheduled=self._wake.set, is_repaired=is_repaired)
        self._applied_at = self._clock.now()
        self._wait_s = 0.0
        self._progress = 0  # grows while an erasure advances
        self._failure: DfsError | None = None
        self._retry_at = -math.inf
        self._rewritten: dict[UnusedSpace, LogMoment] = {}  # the purge of which each database has no trace
        self._next_chunk = b""  # the oldest one that the collector has yet to delete
        self._lacks_snapshot_since: float | None = None

    # -- noticing purges

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Schedule an erasure if these entries have purged a file, or may have changed the grace period."""
        self._applied_at = self._clock.now()
        self.purges.update()
        changes = (change for result in results for change in result.changes)
        if self._is_pending and any(isinstance(change, SettingChanged) for change in changes):
            self._wake.set()

    def reload_soon(self) -> None:
        """Schedule an erasure if the snapshot that has replaced the catalog may have skipped purges."""
        self.applied(())

    @property
    def _is_pending(self) -> bool:
        return bool(self.purges.scheduled.entry)

    # -- requests

    @answers(ErasePurged)
    async def _erase_for_peer(self, exchange: Exchange, request: ErasePurged) -> None:
        await exchange.respond(await self.answer(request))

    async def answer(self, request: ErasePurged) -> ErasureKnown:
        """Return whether an erasure is pending. If `request.now` is set, first try to carry it out within `WAIT_S`."""
        is_current = await self._context.consensus.catch_up()
        if not request.now:
            return ErasureKnown(self._is_pending)
        began = self._clock.now()
        progress = self._progress + self._snapshots.stats.done
        if not request.is_repeated:
            self.purges.request()
            self._failure = None
        if self.purges.is_requested:
            self._workers.run_now(self._snapshots.name)  # it rests for up to a minute after a large snapshot
        while self.purges.is_requested and self._clock.now() < began + WAIT_S and not self._why_stuck():
            self._workers.run_now(self.name)
            await self._clock.sleep(HURRIED_STEP_S)
        kept = await asyncio.to_thread(self._kept_databases)
        if self.purges.is_requested:
            if why := self._why_stuck():
                return ErasureKnown(True, why, kept)
            snapshots = self._workers.status(self._snapshots.name)
            is_storing = snapshots.state == "busy" and not 0 <= snapshots.last_error_s <= self._clock.now() - began
            is_advancing = is_storing or self._progress + snapshots.done > progress
            return ErasureKnown(True, self.stats.detail or "the work continues", kept, is_advancing)
        return ErasureKnown(not is_current, "" if is_current else "the log is not up to date there", kept)

    def _why_stuck(self) -> str:
        """Return why it is useless to wait for the erasure, or ""."""
        if self._workers.status(self.name).paused:
            return f"the worker '{self.name}' is paused"
        return self._absent_nodes() or str(self._failure or "")

    def _note_progress(self) -> None:
        self._progress += 1

    def _kept_databases(self) -> list[str]:
        """Return the old databases in the data directory that only users delete. Does blocking I/O."""
        paths = (*catalogs_in(self._data_dir), *self._quarantined().kept)
        return [str(path.relative_to(self._data_dir)) for path in paths if path != self._replica.catalog_path]

    def _quarantined(self) -> _DamagedDatabases:
        """Sort the damaged databases. Does blocking I/O.

        If the only full node has lost its log, they may hold the last record of acknowledged changes.
        """
        paths = quarantined_databases(self._data_dir)
        if not self._applied_by() and any(path.name.startswith(LOG_NAME) for path in paths):
            return _DamagedDatabases([], paths)
        return _DamagedDatabases(paths, [])

    # -- erasing

    async def step(self) -> bool:
        """Erase if that is due and possible. Returns False, because `wait` knows when the next step is due."""
        began = self._clock.now()
        if self._failure and began < self._retry_at:
            raise self._failure.with_traceback(None)
        self._failure = None
        self._wake.clear()
        try:
            self._wait_s = await self._step()
        except DfsError as error:
            now = self._clock.now()
            self._failure = error
            self._retry_at = now + min(RETRY_FACTOR * (now - began), RETRY_S_MAX)
            self.stats.detail = ""
            raise
        return False

    async def wait(self) -> None:
        """Sleep until the next step is due, or the schedule has changed."""
        with suppress(TimeoutError):
            async with asyncio.timeout(self._wait_s if self._wait_s < math.inf else None):
                await self._wake.wait()

    async def _step(self) -> float:
        """Erase if that is due and possible. Return the seconds until the next step."""
        self.stats.obstacle = ""
        if not self._is_pending:
            return math.inf
        if not self.purges.is_requested and (due_s := await self._due_in_s()) > 0:
            return due_s
        purge = self.purges.scheduled
        self.stats.detail = await self._obstacle(purge)
        if self.stats.detail:
            self.stats.obstacle = "" if self._forbidden() else self.stats.detail  # a pause is a problem of its own
            return STEP_S
        await self._erase(purge)
        return HURRIED_STEP_S

    async def _due_in_s(self) -> float:
        cluster = await asyncio.to_thread(self._catalog.cluster)
        period_ms = max(cluster.settings["grace_ms"] if cluster else SETTINGS["grace_ms"].default, PERIOD_MS_MIN)
        late_ms = period_ms // LATE_DIVISOR
        quiet_s = self._clock.now() - self._applied_at
        scheduled = self.purges.scheduled
        newest = self.purges.newest_trace
        # The log's clock advances only with an entry.
        due_s = (scheduled.log_ms + period_ms - self._applier.log_ms) / 1000 - quiet_s
        if due_s > 0:
            return due_s
        if newest > scheduled and newest.log_ms - scheduled.log_ms <= late_ms:  # a folder takes many entries
            self.purges.extend()
            return HURRIED_STEP_S
        return 0.0

    async def _obstacle(self, purge: LogMoment) -> str:
        """Return what the erasure has to wait for, or "" if it can begin."""
        if why := self._forbidden() or self._absent_nodes():
            return why
        if lagging := self._nodes_before(purge.entry):
            return f"{self._named(lagging)} must first catch up with the log"
        if not await self._are_chunks_deleted(purge):
            return "their chunks are still being deleted"
        if await self._snapshot_index() < purge.entry:
            now = self._clock.now()
            since = self._lacks_snapshot_since = self._lacks_snapshot_since or now
            if self._context.consensus.leads or now - since >= await self._leader_wait_s():
                self._snapshots.request(purge.entry)
            return "a new catalog snapshot must be stored first; if this lasts, run 'dfs-core recovery snapshot'"
        self._lacks_snapshot_since = None
        return "" if self._context.consensus.compactable_index >= purge.entry else "the log is still being written"

    async def _leader_wait_s(self) -> float:
        kept = await asyncio.to_thread(self._catalog.snapshots)
        return LEADER_S + (kept[-1].size / SNAPSHOT_BYTES_S if kept else 0.0)

    async def _are_chunks_deleted(self, purge: LogMoment) -> bool:
        oldest = await asyncio.to_thread(self._catalog.unreferenced, 1)
        for address, _, since_ms in oldest:
            if since_ms <= purge.log_ms:
                if self._next_chunk and address != self._next_chunk:
                    self._note_progress()
                self._next_chunk = address
                return False
        with suppress(FenceBehind):
            await self._chunks.fence.wait_for(self._applier.condemned_at)
            return True
        return False

    def _applied_by(self) -> dict[NodeId, int]:
        """Return the log index that each other full node has reported as applied, or 0 if it has not reported."""
        context = self._context
        others = [each.node for each in context.members.layout.members if each.holds_secrets]
        return {
            node: context.reports[node].applied if node in context.reports else 0
            for node in others
            if node != context.node
        }

    def _nodes_before(self, index: int) -> list[NodeId]:
        return [node for node, applied in self._applied_by().items() if applied < index]

    def _absent_nodes(self) -> str:
        """Return which offline nodes still need the entries that the erasure deletes, or "" if none does."""
        alive = self._context.peers.alive()
        absent = [node for node in self._nodes_before(self.purges.scheduled.entry) if node not in alive]
        if not absent:
            return ""
        if (absence := self._context.peers.absence(absent)).to_upgrade:
            text = with_advice(f"the log is kept for {self._named(absent)}", *absence.steps())
            return self._context.events.name_nodes(text)
        problem = f"the log is kept for {self._named(absent)}, which cannot be reached"
        return with_advice(problem, START_OR_REMOVE(it=it(len(absent))))

    def _named(self, nodes: Sequence[NodeId]) -> str:
        return self._context.events.name_nodes(some_names(node.short for node in nodes))

    async def _snapshot_index(self) -> int:
        kept = await asyncio.to_thread(self._catalog.snapshots)
        return kept[-1].taken_at if kept else 0

    async def _erase(self, purge: LogMoment) -> None:
        # Go beyond the purge if possible, since the rest of the log must be copied.
        index = min(
            await self._snapshot_index(), self._context.consensus.compactable_index, *self._applied_by().values()
        )
        if index < purge.entry:  # a node has just joined
            return
        await self._replica.compact_log(index)
        await asyncio.to_thread(self._applier.forget_refused_keys, index)
        await asyncio.to_thread(forget_purged_keys, self._state, self._reader)
        await self._delete_unused_md5s()
        await self._rewrite_databases(purge)
        await self._replica.delete_snapshot_files()
        for path in (await asyncio.to_thread(self._quarantined)).unneeded:
            with translate_os_errors(path):
                await asyncio.to_thread(path.unlink, missing_ok=True)
        self.stats.detail = "its packs are being compacted"
        try:
            async with asyncio.timeout(PACKS_S):
                await self._chunks.store.reclaim()
        except TimeoutError:
            return
        self.purges.erased(purge)
        self.stats.done += 1
        self.stats.detail = ""
        _log.info("erased the files that were purged up to log index %d", purge.entry)

    async def _delete_unused_md5s(self) -> None:
        after = b""
        while last := await asyncio.to_thread(self._md5s.delete_unused, after):
            after = last
            self._note_progress()

    async def _rewrite_databases(self, purge: LogMoment) -> None:
        log = self._replica.log
        readers: dict[UnusedSpace, Callable[[float], None]] = {
            self._applier.unused_space: self._catalog.disconnect,
            log.unused_space: log.disconnect_reader,
            self._state.file.unused_space: lambda _: None,
        }
        for database, close_readers in readers.items():
            if self._rewritten.get(database) != purge:
                await self._rewrite(database, close_readers)
                self._rewritten[database] = purge

    async def _rewrite(self, database: UnusedSpace, close_readers: Callable[[float], None]) -> None:
        name = database.writer.path.name
        _log.info("rewriting %s to erase purged files", name)
        self.stats.detail = f"{name} is being rewritten"
        rewrite = Rewrite(database, close_readers=close_readers, on_progress=self._note_progress)
        try:
            while not await asyncio.to_thread(rewrite.advance):
                self.stats.detail = f"a long query or another program still reads {name}"
                await self._clock.sleep(READERS_S)
        finally:
            await asyncio.to_thread(rewrite.close)
