"""Erase what purged files have left in the files of this full node.

A purge only deletes rows. The name, and the content of a small file, stay in the entries of the log, in the unused
parts of database pages and in write-ahead logs. Small chunks stay in packs. An *erasure* compacts the log beyond the
purge, rewrites the databases, and compacts the packs. It is due one grace period after a purge, or on request. The
purges of that period share the next erasure, so that its cost does not grow with their number.

The log is compacted only as far as nobody needs it:

- Every full node must have applied the entries, so that a node which was offline needs no snapshot.
- A stored catalog snapshot must cover them. A node that is alone repairs its catalog from that snapshot and the rest of
  the log, and the next snapshot extends it by the rest of the log.

Changes wait while a database is rewritten. So that none of them fails, the rewrite is given up when one has waited for
`HOLD_S`, and tried again at a quiet moment. A node reports that it is rewriting, so that an idle leader postpones its
ticks; they would otherwise end every rewrite that takes more than a minute.

Every step can be repeated, so an interrupted erasure just starts again. Without a purge, nothing is read or written.
"""

from __future__ import annotations

import asyncio
import logging
import math
import threading
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.advice import START_OR_REMOVE, it, with_advice
from dfs_core.catalog.apply import LogMoment
from dfs_core.catalog.apply_context import ApplyResult, SettingChanged
from dfs_core.catalog.settings import SETTINGS
from dfs_core.db.unused_space import UnusedSpace
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.encoding.space_messages import ErasePurged, ErasureKnown
from dfs_core.errors import DfsError, FenceBehind, Refused
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.name_lists import some_names
from dfs_core.replication.chunks.chunk_transfer import ChunkManager
from dfs_core.replication.files.reader import FileReader
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker
from dfs_core.replication.workers.expiry import forget_purged_keys
from dfs_core.server.api.dispatch import answers
from dfs_core.server.api.status import NodeInfo
from dfs_core.server.db_repair import LOG_NAME, quarantined_databases
from dfs_core.server.log_replica import LogReplica
from dfs_core.server.maintenance.purge_record import PurgeRecord
from dfs_core.server.recovery.directory_catalogs import catalogs_in
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

PERIOD_MS_MIN = 10_000  # however short the grace period is
LATE_DIVISOR = 16  # an erasure may wait longer by this part of the period, for further purges or for a quiet moment
QUIET_S = 5.0  # without a new entry
HOLD_S = 3.0  # less than a read waits for the catalog (`CATCH_UP_S`), or a write for its commit
STEP_S, HURRIED_STEP_S, RETRY_S = 5.0, 0.2, 600.0
RETRY_FACTOR = 4  # the first retry comes soon, because the vaults' receipts for the snapshot interrupt a long rewrite
WAIT_S = 10.0  # a request is answered after this time, even if the erasure continues
LEADER_S = 5.0  # a follower leaves the snapshot to the leader for this long …
SNAPSHOT_BYTES_S = 2 * MIB  # … plus the time that a slow machine needs for it, or all nodes would store one at once
PACKS_S = 600.0  # after this time, packs are compacted without the erasure waiting for it

_TOO_BUSY = (
    "rewriting its catalog needs a pause in the changes; if this lasts, stop all uploads and repeat 'dfs-core free'"
)

_log = logging.getLogger(__name__)


class _DamagedDatabases(NamedTuple):
    """The damaged databases that an erasure deletes, and those that it leaves to the user."""

    unneeded: list[Path]
    kept: list[Path]


class Eraser:
    """Schedules and carries out the erasures of one full node."""

    def __init__(
        self,
        replica: LogReplica,
        *,
        info: NodeInfo,
        data_dir: Path,
        state: NodeState,
        chunks: ChunkManager,
        reader: FileReader,
        snapshots: SnapshotWorker,
        forbidden: Callable[[], str],
    ) -> None:
        """Load the saved schedule. Does blocking I/O. `forbidden()` returns why deletions are paused, or ""."""
        self._replica, self._context, self._applier = replica, replica.context, replica.applier
        self._catalog, self._clock = replica.catalog, replica.context.clock
        self._data_dir, self._state, self._chunks, self._reader = data_dir, state, chunks, reader
        self._info = info
        self._snapshots, self._forbidden = snapshots, forbidden
        self._wake = asyncio.Event()
        is_repaired = bool(self._quarantined().unneeded)
        self.purges = PurgeRecord(state, self._applier, on_scheduled=self._wake.set, is_repaired=is_repaired)
        self._applied_at = self._clock.now()
        self._hurry_until = -math.inf
        self._retry_s = STEP_S
        self._lacks_snapshot_since: float | None = None
        self._delay = ""  # what the erasure that is due waits for

    # -- noticing purges

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Schedule an erasure if these entries have purged a file, or may have changed the grace period."""
        self._applied_at = self._clock.now()
        self.purges.update()
        if self._is_pending and any(
            isinstance(change, SettingChanged) for result in results for change in result.changes
        ):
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
        self.purges.request()
        if self._is_pending:
            self._hurry_until = self._clock.now() + WAIT_S
            self._wake.set()
        while self.purges.is_requested and self._clock.now() < self._hurry_until and not self._absent_nodes():
            await self._clock.sleep(HURRIED_STEP_S)
        kept = await asyncio.to_thread(self._kept_databases)
        if self.purges.is_requested:
            return ErasureKnown(True, self._absent_nodes() or self._delay or "the work continues", kept)
        return ErasureKnown(not is_current, "" if is_current else "the log is not up to date there", kept)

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

    async def run(self) -> None:
        """Carry out each erasure when it is due. Runs until cancelled."""
        while True:
            self._wake.clear()
            try:
                wait_s = await self._step()
            except DfsError as error:
                self._delay, self._hurry_until, wait_s = str(error), -math.inf, self._retry_s
                self._retry_s = min(RETRY_FACTOR * wait_s, RETRY_S)
                _log.warning("cannot erase purged files yet; will try again: %s", error)
            with suppress(TimeoutError):
                async with asyncio.timeout(wait_s if wait_s < math.inf else None):
                    await self._wake.wait()

    async def _step(self) -> float:
        """Erase if that is due and possible. Return the seconds until the next step."""
        if not self._is_pending:
            return math.inf
        if not self.purges.is_requested and (due_s := await self._due_in_s()) > 0:
            return due_s
        purge = self.purges.scheduled
        self._delay = await self._obstacle(purge)
        if self._delay:
            return self._poll_s
        await self._erase(purge)
        self._retry_s = STEP_S
        return HURRIED_STEP_S

    @property
    def _poll_s(self) -> float:
        return HURRIED_STEP_S if self._clock.now() < self._hurry_until else STEP_S

    async def _due_in_s(self) -> float:
        cluster = await asyncio.to_thread(self._catalog.cluster)
        period_ms = max(cluster.settings["grace_ms"] if cluster else SETTINGS["grace_ms"].default, PERIOD_MS_MIN)
        late_ms, quiet_s = period_ms // LATE_DIVISOR, self._clock.now() - self._applied_at
        index, log_ms = self.purges.newest_trace
        # The log's clock advances only with an entry.
        due_s = (self.purges.scheduled.log_ms + period_ms - self._applier.log_ms) / 1000 - quiet_s
        if due_s > 0:
            return due_s
        if (
            index > self.purges.scheduled.entry and log_ms - self.purges.scheduled.log_ms <= late_ms
        ):  # a folder takes many entries
            self.purges.extend()
            return HURRIED_STEP_S
        return min(QUIET_S - quiet_s, due_s + late_ms / 1000)

    async def _obstacle(self, purge: LogMoment) -> str:
        """Return what the erasure has to wait for, or "" if it can begin."""
        if why := self._forbidden() or self._absent_nodes():
            return why
        if self._delay == _TOO_BUSY and self._clock.now() - self._applied_at < QUIET_S:
            return _TOO_BUSY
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
        if any(since_ms <= purge.log_ms for _, _, since_ms in oldest):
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
        await asyncio.to_thread(self._applier.forget_refused_keys, purge.entry)
        await asyncio.to_thread(forget_purged_keys, self._state, self._reader)
        await self._rewrite_databases()
        await self._replica.delete_snapshot_files()
        for path in (await asyncio.to_thread(self._quarantined)).unneeded:
            with translate_os_errors(path):
                await asyncio.to_thread(path.unlink, missing_ok=True)
        with suppress(TimeoutError):
            async with asyncio.timeout(PACKS_S):
                await self._chunks.store.reclaim()
        self.purges.erased(purge)
        _log.info("erased the files that were purged up to log index %d", purge.entry)

    async def _rewrite_databases(self) -> None:
        self._info.is_rewriting = True
        try:
            for owner in (self._applier, self._replica.log, self._state.file):
                await self._rewrite(owner.unused_space)
        finally:
            self._info.is_rewriting = False

    async def _rewrite(self, database: UnusedSpace) -> None:
        """Rewrite `database` and empty its write-ahead log. Raises Refused if changes have waited too long for it."""
        must_end = threading.Event()

        def check() -> None:
            if must_end.is_set():
                raise Refused("busy", _TOO_BUSY)

        with database.rewriting():
            watcher = asyncio.create_task(self._set_when_changes_wait(must_end))
            try:
                await asyncio.to_thread(database.rewrite, check)
            finally:
                watcher.cancel()
                must_end.set()  # if the node is stopping, since closing the database waits for the thread
            while not await asyncio.to_thread(database.empty_wal):
                self._delay = "a long query still reads the old content of a database"
                await self._clock.sleep(self._poll_s)
        self._delay = ""

    async def _set_when_changes_wait(self, event: threading.Event) -> None:
        """Set `event` once entries have been waiting for the log or the catalog for `HOLD_S`."""
        consensus, none_waited_at = self._context.consensus, self._clock.now()
        while self._clock.now() - none_waited_at < HOLD_S:
            await self._clock.sleep(HURRIED_STEP_S)
            if consensus.applied_index >= consensus.commit_index and consensus.durable_index >= consensus.last_index:
                none_waited_at = self._clock.now()
        event.set()
