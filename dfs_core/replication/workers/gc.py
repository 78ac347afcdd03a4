"""The collector: the one worker that decides when unused chunks are *condemned* (marked for deletion in the log).

| chunks                          | listed by                        | due                                     |
|---------------------------------|----------------------------------|-----------------------------------------|
| lost their last reference       | the catalog                      | after the grace period                  |
| left by an upload that ended    | a hint of that upload            | after `upload_silence_ms`, for a retry  |
| orphans                         | the leader's audit               | after `upload_silence_ms`               |
| of an upload whose node crashed | the catalog's unfinished uploads | `upload_silence_ms` after its last page |

A grace period of less than an hour also shortens the wait of hints and orphans.

A shortage of space makes the last three due at once, and `dfs-core free` all four. Such chunks are *hurried*. Every
full node acts on the hints of its own uploads, so that no hint depends on a leader. Only the leader schedules the rest.
Hinted chunks and orphans wait in the table of *candidates* (`gc_candidates.py`).

The collector only proposes (`chunks/condemnation.py`). Waiting periods save work but protect no data, so it is safe for
the collector to be wrong or late, or to run on several nodes. It sleeps until the log or the audit reports a change, or
something is due. Periods are measured in *log time*, which stands still while the cluster is off.

A chunk's *consent* says which full nodes must confirm that none of their uploads needs it. The catalog keeps a record
of each deletion until all nodes have carried it out. The *horizon* is the log index up to which records are pruned.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from typing import NamedTuple

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.encoding.commands import Abandon, Forget
from dfs_core.errors import DfsError, PeerError, StoreError
from dfs_core.limits import CONDEMN_CHUNKS_MAX, PACKED_BYTES_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import partition_of
from dfs_core.model.settings import SETTINGS
from dfs_core.replication.chunks.condemnation import ID_BYTES, Condemnation, Consent
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.gc_candidates import Candidate, Candidates, Reason
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.node_state import NodeState

STEP_S = 1.0  # the shortest sleep, however often the log changes
SHORT_GRACE_MS = 3_600_000  # an owner who sets less wants all unused chunks deleted that soon
CROWDED_MS = 3_600_000  # the longest wait in a full table of candidates, which keeps further orphans out
STORING_MS = 3000  # the shortest wait of an orphan, which may belong to an upload that is about to commit
RETRY_MS = 10_000  # after a node has pinned a chunk or has not answered
# A log entry costs each holder a few fsyncs, and another one for each chunk that has a file of its own.
BATCH_CHUNKS = CONDEMN_CHUNKS_MAX
BATCH_FILES = 64
# To fill its batch, a chunk may wait longer by this part of the grace period, but at most for the given time.
LATE_DIVISOR = 16
LATE_MS_MAX = 600_000
STEP_ORPHANS = 4096  # a step reads no further partition once it has this many
FORGET_AFTER_S = 60.0  # deletion records are kept this much longer, for uploads that use an older log index
SAVE_S = 600.0  # how long a change to the table of candidates may stay unsaved
POLL_S = 5.0  # while the collector waits for something that sends no notice
_AT_ONCE_MS = 0  # the due time of a hurried chunk


def leftovers_kept_ms(settings: Mapping[str, int]) -> int:
    """Return how long the chunks of an interrupted upload wait for a retry, given the cluster's settings."""
    if settings["grace_ms"] < SHORT_GRACE_MS:
        return min(settings["grace_ms"], settings["upload_silence_ms"])
    return settings["upload_silence_ms"]


class _Scope(Enum):
    HURRIED = auto()  # only the chunks whose space is needed
    SCHEDULED = auto()  # also those that are due, in full batches if possible
    ALL_DUE = auto()  # also those that the leader would collect, without waiting for a full batch


class _Scheduled(NamedTuple):
    """An unused chunk, with the time at which it is due. These sort by that time."""

    due_ms: int
    address: bytes
    size: int
    consent: Consent


class _EndedUpload(NamedTuple):
    """An upload that has ended without a file, and whose manifest pages are still in the catalog."""

    other_chunks: Mapping[bytes, int]  # the sizes of the chunks that those pages may not list, by address
    is_hurried: bool


class GcWorker:
    """The collector of one full node. Its methods raise DfsError if their work failed; the next call repeats it."""

    name = "collect"

    def __init__(
        self,
        context: FullContext,
        *,
        applier: Applier,
        state: NodeState,
        condemnation: Condemnation,
        orphans_in: Callable[[int], Mapping[bytes, int]],
        slowest: Callable[[], int],
        forbidden: Callable[[], str],
    ) -> None:
        """Create the worker. Does blocking I/O.

        - `orphans_in(partition)` returns the sizes of the chunks that nodes hold but nothing references, by address.
        - `slowest()` returns the log index up to which all relevant nodes have carried out their deletions.
        - `forbidden()` returns why garbage collection is paused, or "" if it is not.
        """
        self._context = context
        self._consensus = context.consensus
        self._catalog = context.catalog
        self._clock = context.clock
        self._applier = applier
        self._slowest_index = slowest
        self._why_paused = forbidden
        self.condemnation = condemnation
        self.orphans_in = orphans_in
        self.candidates = Candidates(state, applier.log_ms)
        self.stats = WorkerStats()
        self._applied_at: float | None = None  # when the catalog last changed, by this node's clock
        self._ended_uploads: dict[bytes, _EndedUpload] = {}  # those to abandon, by version id
        self._unread_partitions: set[int] = set()  # their orphans have changed
        self._reread_at_index: dict[int, int] = {}  # partitions to read again, each once holders have reached an index
        self._retry_ms: dict[bytes, int] = {}  # when to retry what was in use, by chunk address or upload's version id
        self._hurry_until = -math.inf  # orphans that the audit reports until then are due at once
        self._freed_ms = -1  # the chunks that had lost their last reference by then are due at once; -1 if none is left
        self._next_due_ms = math.inf  # when the next batch or upload is due
        self._slowest_at_last_step = 0
        self._pruned_to = 0  # no deletion record up to this index is left
        self._pending_horizon: tuple[int, float] | None = None  # the next horizon for `Forget`, and when to propose it
        self._save_at = math.inf
        self._collecting = asyncio.Lock()
        self._changed = asyncio.Event()
        context.tasks.add(self.candidates.task)

    # -- notices

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Look for unused chunks soon, after log entries were applied."""
        self.reload_soon()

    def reload_soon(self) -> None:
        """Look for unused chunks soon, after the catalog has changed."""
        self._applied_at = self._clock.now()
        self._changed.set()

    def orphans_changed(self, partition: int) -> None:
        """Read the orphans of `partition` from the audit soon."""
        self._unread_partitions.add(partition)
        self._changed.set()

    def hint(self, sizes: Mapping[bytes, int], reason: Reason, *, is_hurried: bool = False) -> None:
        """Add the chunks that an upload has left."""
        self.candidates.add(sizes, reason, self._now_ms(), is_hurried=is_hurried)
        self._changed.set()

    def hint_upload(self, version_id: bytes, other_chunks: Mapping[bytes, int], *, is_hurried: bool) -> None:
        """Add a failed upload that has recorded manifest pages in the log, for `_abandon_ended_uploads`."""
        self._ended_uploads[version_id] = _EndedUpload(other_chunks, is_hurried)
        self.hint(other_chunks, Reason.ABORTED, is_hurried=is_hurried)

    def hurry(self, for_s: float, *, unreferenced: bool = False) -> None:
        """Make everything due at once, including the orphans that the audit reports within `for_s`.

        The chunks of deleted files keep their grace period, unless `unreferenced` is set.
        """
        self.candidates.hurry()
        self._ended_uploads = {
            version_id: upload._replace(is_hurried=True) for version_id, upload in self._ended_uploads.items()
        }
        self._hurry_until = max(self._hurry_until, self._clock.now() + for_s)
        self._retry_ms.clear()
        if unreferenced:
            self._freed_ms = self._applier.log_ms

    @property
    def is_hurried(self) -> bool:
        """Whether chunks whose space is needed are left, or may still be found."""
        if self._hurries_new_finds() or self._is_freeing():
            return True
        return any(candidate.is_hurried for candidate in self.candidates.chunks.values())

    def _hurries_new_finds(self) -> bool:
        """Return whether the orphans and interrupted uploads that are found now are due at once."""
        return self._clock.now() < self._hurry_until

    def _is_freeing(self) -> bool:
        """Return whether unreferenced chunks may be left whose grace period `hurry` has ended."""
        return self._freed_ms >= 0

    def left_over(self) -> dict[bytes, Candidate]:
        """Return the chunks that ended uploads have left, except those that cannot be deleted at present."""
        hinted = self.candidates.of((Reason.ABORTED, Reason.RELEASED))
        if hinted and self._why_paused():
            return {}
        return {address: candidate for address, candidate in hinted.items() if not candidate.retry_ms}

    def _now_ms(self) -> int:
        """Return the log time that the next entry will have. The log's clock advances only with an entry."""
        if self._applied_at is None:
            self._applied_at = self._clock.now()
        return self._applier.log_ms + int((self._clock.now() - self._applied_at) * 1000)

    async def _settings(self) -> Mapping[str, int]:
        cluster = await asyncio.to_thread(self._catalog.cluster)
        if cluster is None:
            return {name: setting.default for name, setting in SETTINGS.items()}
        return cluster.settings

    # -- the worker

    async def step(self) -> bool:
        """Condemn a batch of due chunks, and prune the records of finished deletions. Return whether any was due."""
        self._changed.clear()
        is_leader = self._consensus.leads
        self._slowest_at_last_step = self._slowest_index()
        self.stats.detail = self._why_paused()
        if not self.stats.detail and not is_leader:
            self.stats.detail = "runs on the leader"
        has_worked = await self._collect(_Scope.SCHEDULED)
        if is_leader and not self.stats.detail:  # it is not paused
            has_worked |= await self._prune_records()
        else:
            self._pending_horizon = None
        await self._save_candidates_if_due()
        return has_worked

    async def _save_candidates_if_due(self) -> None:
        if self.candidates.is_changed:
            self._save_at = min(self._save_at, self._clock.now() + SAVE_S)
        if self._clock.now() >= self._save_at:
            self._save_at = self._clock.now() + SAVE_S  # for the next attempt, if this one fails
            await self.candidates.save()
        if not self.candidates.is_changed:
            self._save_at = math.inf

    async def wait(self) -> None:
        """Sleep until something has changed or is due."""
        await self._clock.sleep(STEP_S)
        while (timeout_s := self.idle_s()) > 0:
            if self._consensus.leads and self._slowest_at_last_step < self._applier.condemned_at:
                timeout_s = min(timeout_s, POLL_S)  # holders send no notice when they have carried out their deletions
            with suppress(TimeoutError):
                async with asyncio.timeout(timeout_s if timeout_s < math.inf else None):
                    await self._changed.wait()

    def idle_s(self) -> float:
        """Return for how long `step` will have nothing to do, unless something changes."""
        if self._changed.is_set() or self._slowest_at_last_step != self._slowest_index():
            return 0.0
        upkeep_at = self._save_at
        if self._pending_horizon is not None:
            _, prune_at = self._pending_horizon
            upkeep_at = min(upkeep_at, prune_at)
        until_upkeep_s = upkeep_at - self._clock.now()
        until_due_s = (self._next_due_ms - self._now_ms()) / 1000
        return min(until_upkeep_s, until_due_s)

    async def round(self) -> bool:
        """Condemn a batch of due chunks, whether or not this node leads. Return whether more may be due."""
        return await self._collect(_Scope.ALL_DUE)

    async def hurried_round(self) -> bool:
        """Condemn a batch of the chunks whose space is needed. Return whether more may be due."""
        return await self._collect(_Scope.HURRIED)

    async def _collect(self, scope: _Scope) -> bool:
        async with self._collecting:
            await self._abandon_ended_uploads()
            if self._why_paused():
                self.stats.obstacle = ""
                self._next_due_ms = self._now_ms() + POLL_S * 1000
                return False
            try:
                has_more_orphans = await self._read_orphans()
                batch = await self._next_batch(scope)
            except StoreError as error:
                self._context.events.record("error", f"garbage collection failed: {error}")
                raise
            if batch:
                await self._condemn(batch)
            return has_more_orphans or bool(batch)

    # -- finding candidates

    async def _abandon_ended_uploads(self) -> None:
        """Release the chunks that ended uploads have recorded in the log, and make them candidates."""
        if not self._ended_uploads:
            return
        settings = await self._settings()
        if leftovers_kept_ms(settings) > settings["grace_ms"]:
            # Released chunks would last only for the grace period, which is too short for a retry. So an upload that is
            # not hurried is left in the catalog, where `_end_interrupted_uploads` finds it when it is due.
            self._ended_uploads = {
                version_id: upload for version_id, upload in self._ended_uploads.items() if upload.is_hurried
            }
        while self._ended_uploads:
            version_id = next(iter(self._ended_uploads))
            try:
                recorded_chunks = await asyncio.to_thread(dict, self._catalog.chunks_of(version_id))
                outcome = await self._consensus.propose(Abandon(self._context.token(ID_BYTES), version_id))
            finally:  # after an error, the leader finds the upload in the catalog
                upload = self._ended_uploads.pop(version_id)
            if not outcome.reason:  # its other chunks count too, because a page may have been on its way into the log
                await self.release({**recorded_chunks, **upload.other_chunks}, is_hurried=upload.is_hurried)

    async def release(self, sizes: Mapping[bytes, int], *, is_hurried: bool = False) -> None:
        """Add those of these chunks that have no reference left, although they were never in a file."""
        references = await asyncio.to_thread(self._catalog.references, sizes)
        unused = {address: size for address, size in sizes.items() if not references[address]}
        if unused:
            self.hint(unused, Reason.RELEASED, is_hurried=is_hurried)
            await self.candidates.save()  # nothing else could find them again

    async def _read_orphans(self) -> bool:
        """Update the table from the next few partitions that the audit has checked. Return whether more are waiting."""
        slowest = self._slowest_index()
        partitions, reported = self._take_unread_partitions(slowest)
        if not partitions:
            return False
        try:
            in_catalog = await asyncio.to_thread(self._catalog.known_chunks, reported)
            condemned = await asyncio.to_thread(self._catalog.condemned, reported.keys() - in_catalog)
        except DfsError:
            self._unread_partitions |= partitions
            raise
        being_deleted = {address: index for address, index in condemned.items() if index > slowest}
        for address, index in being_deleted.items():
            self._reread_at_index[partition_of(address)] = index
        orphans = {}
        for address, size in reported.items():
            if address in in_catalog or address in being_deleted:
                continue
            if 0 < size <= SEALED_BYTES_MAX:  # a chunk with an impossible size is left to its holder's scrub
                orphans[address] = size
        self._drop_former_orphans(partitions, reported, orphans)
        if self.candidates.is_full:
            next_deletion_index = self._applier.condemned_at + 1  # which makes room in the table
            for address in orphans:
                self._reread_at_index[partition_of(address)] = next_deletion_index
        else:
            is_hurried = self._hurries_new_finds()
            self.candidates.add(orphans, Reason.ORPHAN, self._now_ms(), is_hurried=is_hurried)
        return bool(self._unread_partitions)

    def _take_unread_partitions(self, slowest: int) -> tuple[set[int], dict[bytes, int]]:
        """Return the partitions for one step, and the sizes of the chunks that the audit reports there as orphans."""
        for partition, index in list(self._reread_at_index.items()):
            if index <= slowest:
                del self._reread_at_index[partition]
                self._unread_partitions.add(partition)
        if not self._consensus.leads:
            self._unread_partitions.clear()
        partitions: set[int] = set()
        reported: dict[bytes, int] = {}
        while self._unread_partitions and len(reported) < STEP_ORPHANS:
            partition = self._unread_partitions.pop()
            partitions.add(partition)
            reported.update(self.orphans_in(partition))
        return partitions, reported

    def _drop_former_orphans(
        self, partitions: Collection[int], reported: Collection[bytes], orphans: Collection[bytes]
    ) -> None:
        """Drop the table's orphans in `partitions` that are no longer among `orphans`.

        `reported` has the chunks that the audit has reported there, of which the catalog has confirmed `orphans`.
        """
        has_all_holders = self._context.usable_nodes() >= self._context.members.layout.storing_nodes
        for address in self.candidates.of([Reason.ORPHAN]):
            if partition_of(address) not in partitions or address in orphans:
                continue
            # A laptop that sleeps still has its orphans, although the audit no longer reports them.
            if has_all_holders or address in reported:
                self.candidates.drop([address])

    async def _end_interrupted_uploads(self, scope: _Scope, now_ms: int) -> float:
        """Abandon the unfinished uploads that are due and that no node is running. Return when the next one is due."""
        is_hurried = self._hurries_new_finds()
        if not is_hurried and (scope == _Scope.HURRIED or not self._consensus.leads):
            return math.inf  # only the leader's schedule covers uploads whose space is not needed
        uploads = await asyncio.to_thread(self._catalog.uploads)
        if not uploads:
            return math.inf
        settings = await self._settings()
        due_ms = {upload.version_id: upload.touched_ms + settings["upload_silence_ms"] for upload in uploads}
        not_postponed = [version_id for version_id in due_ms if version_id not in self._retry_ms]
        silent = [version_id for version_id in not_postponed if due_ms[version_id] <= now_ms]
        await self._end_unless_running(silent, Consent.ANSWERING, now_ms)
        if is_hurried:
            recent = [version_id for version_id in not_postponed if due_ms[version_id] > now_ms]
            await self._end_unless_running(recent, Consent.CONNECTED, now_ms)
        return min(self._retry_ms.get(version_id, due_ms[version_id]) for version_id in due_ms)

    async def _end_unless_running(self, version_ids: Collection[bytes], consent: Consent, now_ms: int) -> None:
        """Abandon those of these uploads that no node is running. The others are asked about again after `RETRY_MS`."""
        self._retry_ms |= dict.fromkeys(version_ids, now_ms + RETRY_MS)
        with suppress(PeerError):
            for version_id in await self.condemnation.not_running(version_ids, consent):
                self._ended_uploads[version_id] = _EndedUpload({}, is_hurried=True)
        await self._abandon_ended_uploads()

    # -- choosing a batch

    async def _next_batch(self, scope: _Scope) -> list[_Scheduled]:
        """Return the chunks to condemn now. Unless the scope is HURRIED, also set the time of the next batch."""
        now_ms = self._now_ms()
        self._retry_ms = {subject: retry_ms for subject, retry_ms in self._retry_ms.items() if retry_ms > now_ms}
        next_upload_ms = await self._end_interrupted_uploads(scope, now_ms)
        scheduled, late_ms = await self._schedule(scope, now_ms)
        batch = _first_batch(scheduled, now_ms, late_ms)
        batch_ms = _due_ms_of_batch(batch)
        if scope != _Scope.HURRIED:
            self._next_due_ms = min(batch_ms, next_upload_ms)
            if self.stats.obstacle and not any(self._is_postponed(chunk.address) for chunk in scheduled):
                self.stats.obstacle = ""
        self.stats.waiting = sum(1 for chunk in scheduled if chunk.due_ms <= now_ms)
        if batch_ms > now_ms:
            return []
        return [chunk for chunk in batch if chunk.due_ms <= now_ms]

    def _is_postponed(self, address: bytes) -> bool:
        candidate = self.candidates.chunks.get(address)
        return candidate is not None and candidate.retry_ms > 0

    async def _schedule(self, scope: _Scope, now_ms: int) -> tuple[list[_Scheduled], int]:
        """Return the next unused chunks in `scope`, due or not, and how much longer one may wait for a full batch."""
        does_leaders_work = scope == _Scope.ALL_DUE or (scope == _Scope.SCHEDULED and self._consensus.leads)
        if not (self.candidates.chunks or does_leaders_work or self._is_freeing()):
            return [], 0
        settings = await self._settings()
        grace_ms = settings["grace_ms"]
        late_ms = 0
        if scope == _Scope.SCHEDULED:
            late_ms = min(grace_ms // LATE_DIVISOR, LATE_MS_MAX)
        scheduled: list[_Scheduled] = []
        if does_leaders_work or self._is_freeing():
            scheduled += await self._schedule_unreferenced(grace_ms, only_hurried=not does_leaders_work)
        scheduled += self._schedule_candidates(settings, now_ms, only_hurried=scope == _Scope.HURRIED)
        return scheduled, late_ms

    async def _schedule_unreferenced(self, grace_ms: int, *, only_hurried: bool) -> list[_Scheduled]:
        """Return the next chunks that have lost their last reference. Stop freeing if none of them is hurried."""
        freed_ms = self._freed_ms
        rows = await asyncio.to_thread(self._catalog.unreferenced, BATCH_CHUNKS + len(self._retry_ms))
        has_hurried_chunks = any(since_ms <= freed_ms for _, _, since_ms in rows)
        was_hurried_meanwhile = self._freed_ms != freed_ms
        if not has_hurried_chunks and not was_hurried_meanwhile:
            self._freed_ms = -1
        scheduled = []
        for address, size, since_ms in rows:
            if since_ms <= freed_ms:
                due_ms = _AT_ONCE_MS
            elif only_hurried:
                continue
            else:
                due_ms = since_ms + grace_ms
            retry_ms = self._retry_ms.get(address, 0)
            scheduled.append(_Scheduled(max(due_ms, retry_ms), address, size, Consent.ANSWERING))
        return scheduled

    def _schedule_candidates(self, settings: Mapping[str, int], now_ms: int, *, only_hurried: bool) -> list[_Scheduled]:
        """Return the candidates that this node may condemn. End the hurry of the orphans that must not be hurried."""
        grace_ms = max(settings["grace_ms"], STORING_MS)
        wait_ms = max(leftovers_kept_ms(settings), STORING_MS)
        if self.candidates.is_full:
            wait_ms = min(wait_ms, CROWDED_MS)
        is_leader = self._consensus.leads
        scheduled = []
        for address, candidate in self.candidates.chunks.items():
            if candidate.reason == Reason.ORPHAN and not is_leader:
                candidate.is_hurried = False
                continue
            if candidate.is_hurried:
                due_ms = _AT_ONCE_MS
            elif only_hurried:
                continue
            else:
                due_ms = candidate.since_ms + wait_ms
            consent = _consent_for(candidate, now_ms, grace_ms)
            scheduled.append(_Scheduled(max(due_ms, candidate.retry_ms), address, candidate.size, consent))
        return scheduled

    # -- deleting

    async def _condemn(self, batch: Sequence[_Scheduled]) -> None:
        table = self.candidates.chunks
        batch_candidates = {chunk.address: table[chunk.address] for chunk in batch if chunk.address in table}
        in_use = await self.in_use(batch_candidates)
        sizes = {chunk.address: chunk.size for chunk in batch if chunk.address not in in_use}
        try:
            condemned = await self.condemnation.condemn(sizes, batch[0].consent) if sizes else []
        except DfsError as error:
            self.stats.obstacle = error.problem  # the next steps succeed, because they skip these chunks
            for candidate in batch_candidates.values():
                candidate.retry_ms = self._now_ms() + RETRY_MS
            if isinstance(error, PeerError) and batch_candidates:  # the other chunks must not wait for that node
                return
            raise
        self.stats.done += len(condemned)
        self.stats.waiting -= len(batch)
        for address in sizes.keys() - set(condemned):
            self._postpone_pinned(address)
        self.candidates.drop(condemned)

    def _postpone_pinned(self, address: bytes) -> None:
        """Leave a chunk alone for now, because an upload has pinned it."""
        self._retry_ms[address] = self._now_ms() + RETRY_MS
        candidate = self.candidates.chunks.get(address)
        if candidate is not None and candidate.reason == Reason.ORPHAN:
            self.candidates.chunks[address] = Candidate(candidate.size, Reason.ORPHAN, self._now_ms())  # it waits anew
        else:
            self.candidates.drop([address])  # that upload sends its own hint if it fails

    async def in_use(self, candidates: Mapping[bytes, Candidate]) -> Collection[bytes]:
        """Drop and return those of `candidates` that are part of a file, or have the grace period of a deleted one."""
        if not candidates:
            return ()
        references = await asyncio.to_thread(self._catalog.references, candidates)
        # The catalog knows a released chunk anyway. If it knows any other candidate, a file has used that since.
        unrecorded = [address for address, candidate in candidates.items() if candidate.reason != Reason.RELEASED]
        used = await asyncio.to_thread(self._catalog.known_chunks, unrecorded)
        used.update(address for address, count in references.items() if count)
        for address in used:
            if self.candidates.chunks.get(address) is candidates[address]:  # otherwise it was hinted again meanwhile
                self.candidates.drop([address])
        return used

    async def _prune_records(self) -> bool:
        """Prune the deletion records that all nodes had carried out `FORGET_AFTER_S` ago. Return whether any were."""
        now = self._clock.now()
        slowest = self._slowest_index()
        if self._pending_horizon is None:
            if slowest > self._pruned_to:
                if horizon := await asyncio.to_thread(self._catalog.next_horizon, slowest):
                    self._pending_horizon = (horizon, now + FORGET_AFTER_S)
                else:
                    self._pruned_to = slowest
            return False
        horizon, due_at = self._pending_horizon
        if now < due_at:
            return False
        self._pending_horizon = None
        outcome = await self._consensus.propose(Forget(self._context.token(ID_BYTES), horizon))
        return not outcome.reason


def _consent_for(candidate: Candidate, now_ms: int, grace_ms: int) -> Consent:
    """Return which nodes must confirm that none of their uploads needs `candidate`."""
    if candidate.reason != Reason.ORPHAN or candidate.is_hurried:
        return Consent.CONNECTED
    if now_ms < candidate.since_ms + grace_ms:  # a young orphan may belong to an upload on a node that is cut off
        return Consent.ALL
    return Consent.ANSWERING


def _first_batch(scheduled: Collection[_Scheduled], now_ms: int, late_ms: int) -> list[_Scheduled]:
    """Return the earliest chunks that fit one log entry and need the same consent.

    Each of them is due already, or at most `late_ms` after the first.
    """
    if not scheduled:
        return []
    first = min(scheduled, key=lambda chunk: (chunk.due_ms, chunk.address))
    until_ms = max(now_ms, first.due_ms + late_ms)
    with_same_consent = (chunk for chunk in scheduled if chunk.consent == first.consent)
    batch = []
    file_count = 0
    for chunk in heapq.nsmallest(BATCH_CHUNKS, with_same_consent):
        if chunk.size > PACKED_BYTES_MAX:  # it has a file of its own
            file_count += 1
        if chunk.due_ms > until_ms or file_count > BATCH_FILES:
            break
        batch.append(chunk)
    return batch


def _due_ms_of_batch(batch: Sequence[_Scheduled]) -> float:
    """Return when `batch` is due. It waits for its last chunk, unless its first one is hurried."""
    if not batch:
        return math.inf
    if batch[0].due_ms == _AT_ONCE_MS:
        return _AT_ONCE_MS
    return batch[-1].due_ms
