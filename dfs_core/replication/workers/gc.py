"""The collector: the one worker that decides when unused chunks are *condemned* (marked for deletion in the log).

| chunks                          | listed by                        | due                                     |
|---------------------------------|----------------------------------|-----------------------------------------|
| lost their last reference       | the catalog                      | after the grace period                  |
| left by an upload that ended    | a hint of that upload            | after `upload_silence_ms`, for a retry  |
| orphans                         | the leader's audit               | after `upload_silence_ms`               |
| of an upload whose node crashed | the catalog's unfinished uploads | `upload_silence_ms` after its last page |

A grace period of less than an hour also shortens the wait of hints and orphans.

A shortage of space makes the last three due at once, and `dfs-core free` all four. Every full node acts on the hints of
its own uploads, so that no hint depends on a leader or its release. Only the leader schedules the rest.

The collector only proposes (`chunks/condemnation.py`). Waiting periods save work but protect no data, so it is safe for
the collector to be wrong or late, or to run on several nodes. It sleeps until the log or the audit reports a change, or
something is due. Periods are measured in *log time*, which stands still while the cluster is off.
"""

from __future__ import annotations

import asyncio
import heapq
import math
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from enum import Enum, auto
from typing import NamedTuple

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.encoding.commands import Abandon, Forget
from dfs_core.errors import DfsError, PeerError, PeerTooOld, StoreError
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
BATCH_CHUNKS, BATCH_FILES = CONDEMN_CHUNKS_MAX, 64
# To fill its batch, a chunk may wait longer by this part of the grace period, but at most for the given time.
LATE_DIVISOR, LATE_MS_MAX = 16, 600_000
STEP_ORPHANS = 4096
FORGET_AFTER_S = 60.0  # deletion records are kept this much longer, for uploads that use an older log index
SAVE_S = 600.0
POLL_S = 5.0  # while the collector waits for something that sends no notice


def leftovers_kept_ms(settings: Mapping[str, int]) -> int:
    """Return how long the chunks of an interrupted upload wait for a retry, given the cluster's settings."""
    if settings["grace_ms"] < SHORT_GRACE_MS:
        return min(settings["grace_ms"], settings["upload_silence_ms"])
    return settings["upload_silence_ms"]


class _Scope(Enum):
    HURRIED = auto()  # only the chunks whose space is needed
    SCHEDULED = auto()  # also those that are due, in full batches if possible
    ALL_DUE = auto()  # also those that the leader would collect, without waiting for a full batch


class _Due(NamedTuple):
    at_ms: int
    address: bytes
    size: int
    consent: Consent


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
        self._context, self._consensus, self._catalog = context, context.consensus, context.catalog
        self._clock, self._applier, self._slowest, self._forbidden = context.clock, applier, slowest, forbidden
        self.condemnation, self.orphans_in = condemnation, orphans_in
        self.candidates, self.stats = Candidates(state, applier.log_ms), WorkerStats()
        self._applied_at: float | None = None
        self._ended: dict[bytes, tuple[Mapping[bytes, int], bool]] = {}  # uploads to abandon: other chunks, is_hurried
        self._unread: set[int] = set()  # partitions whose orphans have changed
        self._being_deleted: dict[int, int] = {}  # partitions to read again, each once holders have reached an index
        self._retry_ms: dict[bytes, int] = {}  # unreferenced chunks and unfinished uploads that were in use
        self._hurry_until = -math.inf  # orphans that the audit reports until then are due at once
        self._freed_ms = -1  # the chunks that had lost their last reference by then are due at once
        self._next_ms = math.inf  # when the next chunk is due
        self._carried_out = 0  # `slowest()` at the last step
        self._pruned_to = 0  # no deletion record up to this index is left
        self._pending_horizon: tuple[int, float] | None = None  # the next horizon for `Forget`, and when to propose it
        self._save_at = math.inf
        self._round, self._changed = asyncio.Lock(), asyncio.Event()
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
        self._unread.add(partition)
        self._changed.set()

    def hint(self, sizes: Mapping[bytes, int], reason: Reason, *, is_hurried: bool = False) -> None:
        """Add the chunks that an upload has left."""
        self.candidates.add(sizes, reason, self._now_ms(), is_hurried=is_hurried)
        self._changed.set()

    def hint_upload(self, version_id: bytes, other_chunks: Mapping[bytes, int], *, is_hurried: bool) -> None:
        """Add a failed upload that has recorded manifest pages in the log, for `_abandon_ended_uploads`."""
        self._ended[version_id] = other_chunks, is_hurried
        self.hint(other_chunks, Reason.ABORTED, is_hurried=is_hurried)

    def hurry(self, for_s: float, *, unreferenced: bool = False) -> None:
        """Make everything due at once, including the orphans that the audit reports within `for_s`.

        The chunks of deleted files keep their grace period, unless `unreferenced` is set.
        """
        self.candidates.hurry()
        self._ended = {upload: (chunks, True) for upload, (chunks, _) in self._ended.items()}
        self._hurry_until = max(self._hurry_until, self._clock.now() + for_s)
        self._retry_ms.clear()
        if unreferenced:
            self._freed_ms = self._applier.log_ms

    @property
    def is_hurried(self) -> bool:
        """Whether chunks whose space is needed are left, or may still be found."""
        return (
            self._clock.now() < self._hurry_until
            or self._freed_ms >= 0
            or any(each.is_hurried for each in self.candidates.chunks.values())
        )

    def left_over(self) -> dict[bytes, Candidate]:
        """Return the chunks that ended uploads have left, except those that cannot be deleted at present."""
        hinted = self.candidates.of((Reason.ABORTED, Reason.RELEASED))
        if hinted and self._forbidden():
            return {}
        return {address: each for address, each in hinted.items() if not each.retry_ms}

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
        is_leader, self._carried_out = self._consensus.leads, self._slowest()
        self.stats.detail = self._forbidden() or ("" if is_leader else "runs on the leader")
        worked = await self._collect(_Scope.SCHEDULED)
        if is_leader and not self.stats.detail:
            worked |= await self._prune_records()
        else:
            self._pending_horizon = None
        if self.candidates.is_changed:
            self._save_at = min(self._save_at, self._clock.now() + SAVE_S)
        if self._clock.now() >= self._save_at:
            self._save_at = self._clock.now() + SAVE_S
            await self.candidates.save()
        if not self.candidates.is_changed:
            self._save_at = math.inf
        return worked

    async def wait(self) -> None:
        """Sleep until something has changed or is due."""
        await self._clock.sleep(STEP_S)
        while (left_s := self.idle_s()) > 0:
            polls = self._consensus.leads and self._carried_out < self._applier.condemned_at  # holders send no notice
            with suppress(TimeoutError):
                async with asyncio.timeout(min(left_s, POLL_S) if polls else left_s if left_s < math.inf else None):
                    await self._changed.wait()

    def idle_s(self) -> float:
        """Return for how long `step` will have nothing to do, unless something changes."""
        if self._changed.is_set() or self._carried_out != self._slowest():
            return 0.0
        at = min(self._save_at, self._pending_horizon[1] if self._pending_horizon else math.inf)
        return min(at - self._clock.now(), (self._next_ms - self._now_ms()) / 1000)

    async def round(self) -> bool:
        """Condemn a batch of due chunks, whether or not this node leads. Return whether more may be due."""
        return await self._collect(_Scope.ALL_DUE)

    async def hurried_round(self) -> bool:
        """Condemn a batch of the chunks whose space is needed. Return whether more may be due."""
        return await self._collect(_Scope.HURRIED)

    async def _collect(self, scope: _Scope) -> bool:
        async with self._round:
            await self._abandon_ended_uploads()
            if self._forbidden():
                self.stats.obstacle = ""
                self._next_ms = self._now_ms() + POLL_S * 1000
                return False
            try:
                has_read = await self._read_orphans()
                batch = await self._next_batch(scope)
            except StoreError as error:
                self._context.events.record("error", f"garbage collection failed: {error}")
                raise
            if batch:
                await self._condemn(batch)
            return has_read or bool(batch)

    # -- finding candidates

    async def _abandon_ended_uploads(self) -> None:
        """Release the chunks that ended uploads have recorded in the log, and make them candidates."""
        if not self._ended:
            return
        settings = await self._settings()
        if leftovers_kept_ms(settings) > settings["grace_ms"]:
            # Released chunks would last only for the grace period, so their uploads stay until they are due.
            self._ended = {upload: (chunks, True) for upload, (chunks, is_hurried) in self._ended.items() if is_hurried}
        while self._ended:
            upload = next(iter(self._ended))
            try:
                recorded = await asyncio.to_thread(dict, self._catalog.chunks_of(upload))
                outcome = await self._consensus.propose(Abandon(self._context.token(ID_BYTES), upload))
            finally:  # after an error, the leader finds the upload in the catalog
                other_chunks, is_hurried = self._ended.pop(upload)
            if not outcome.reason:  # its other chunks count too, because a page may have been on its way into the log
                await self.release({**recorded, **other_chunks}, is_hurried=is_hurried)

    async def release(self, sizes: Mapping[bytes, int], *, is_hurried: bool = False) -> None:
        """Add those of these chunks that have no reference left, although they were never in a file."""
        references = await asyncio.to_thread(self._catalog.references, sizes)
        if unused := {address: size for address, size in sizes.items() if not references[address]}:
            self.hint(unused, Reason.RELEASED, is_hurried=is_hurried)
            await self.candidates.save()  # nothing else could find them again

    async def _read_orphans(self) -> bool:
        """Update the table from the next few partitions that the audit has checked. Return whether more are waiting."""
        slowest = self._slowest()
        for partition in [partition for partition, index in self._being_deleted.items() if index <= slowest]:
            del self._being_deleted[partition]
            self._unread.add(partition)
        if not self._consensus.leads:
            self._unread.clear()
        partitions, listed = set[int](), dict[bytes, int]()
        while self._unread and len(listed) < STEP_ORPHANS:
            partitions.add(partition := self._unread.pop())
            listed.update(self.orphans_in(partition))
        if not partitions:
            return False
        try:
            known = await asyncio.to_thread(self._catalog.known_chunks, listed)
            condemned = await asyncio.to_thread(self._catalog.condemned, listed.keys() - known)
        except DfsError:
            self._unread |= partitions
            raise
        deleting = {address: index for address, index in condemned.items() if index > slowest}
        self._being_deleted |= {partition_of(address): index for address, index in deleting.items()}
        # A chunk with an impossible size is left to its holder's scrub.
        orphans = {
            address: size
            for address, size in listed.items()
            if address not in known and address not in deleting and 0 < size <= SEALED_BYTES_MAX
        }
        # A laptop that sleeps still has its orphans.
        is_complete = self._context.usable_nodes() >= self._context.members.layout.storing_nodes
        self.candidates.drop(
            address
            for address in self.candidates.of([Reason.ORPHAN])
            if partition_of(address) in partitions and address not in orphans and (is_complete or address in listed)
        )
        if self.candidates.is_full:  # read them again after the next deletion
            self._being_deleted |= dict.fromkeys(map(partition_of, orphans), self._applier.condemned_at + 1)
        else:
            is_hurried = self._clock.now() < self._hurry_until
            self.candidates.add(orphans, Reason.ORPHAN, self._now_ms(), is_hurried=is_hurried)
        return bool(self._unread)

    async def _end_interrupted_uploads(self, scope: _Scope, now_ms: int) -> float:
        """Abandon the unfinished uploads that are due and that no node is running. Return when the next one is due."""
        is_hurried = self._clock.now() < self._hurry_until
        if not is_hurried and (scope == _Scope.HURRIED or not self._consensus.leads):
            return math.inf
        uploads = await asyncio.to_thread(self._catalog.uploads)
        if not uploads:
            return math.inf
        silence_ms = (await self._settings())["upload_silence_ms"]
        silent_at = {each.version_id: each.touched_ms + silence_ms for each in uploads}
        ready = [upload for upload in silent_at if upload not in self._retry_ms]
        silent = [upload for upload in ready if silent_at[upload] <= now_ms]
        await self._end_unless_running(silent, Consent.ANSWERING, now_ms)
        if is_hurried:
            recent = [upload for upload in ready if silent_at[upload] > now_ms]
            await self._end_unless_running(recent, Consent.CONNECTED, now_ms)
        return min(self._retry_ms.get(upload, at_ms) for upload, at_ms in silent_at.items())

    async def _end_unless_running(self, uploads: Collection[bytes], consent: Consent, now_ms: int) -> None:
        self._retry_ms |= dict.fromkeys(uploads, now_ms + RETRY_MS)
        with suppress(PeerError, PeerTooOld):
            for upload in await self.condemnation.not_running(uploads, consent):
                self._ended[upload] = {}, True
        await self._abandon_ended_uploads()

    # -- choosing a batch

    async def _next_batch(self, scope: _Scope) -> list[_Due]:
        """Return the chunks to condemn now. Unless the scope is HURRIED, also set the time of the next batch."""
        now_ms = self._now_ms()
        self._retry_ms = {each: at_ms for each, at_ms in self._retry_ms.items() if at_ms > now_ms}
        next_upload_ms = await self._end_interrupted_uploads(scope, now_ms)
        has_unreferenced = scope == _Scope.ALL_DUE or (scope == _Scope.SCHEDULED and self._consensus.leads)
        due: list[_Due] = []
        late_ms = 0
        if self.candidates.chunks or has_unreferenced or self._freed_ms >= 0:
            settings = await self._settings()
            grace_ms = settings["grace_ms"]
            late_ms = min(grace_ms // LATE_DIVISOR, LATE_MS_MAX) if scope == _Scope.SCHEDULED else 0
            if has_unreferenced or self._freed_ms >= 0:
                due += await self._unreferenced(grace_ms, only_hurried=not has_unreferenced)
            due += self._from_table(settings, now_ms, only_hurried=scope == _Scope.HURRIED)
        batch = _first_batch(due, max(now_ms, min(each.at_ms for each in due) + late_ms) if due else 0)
        batch_ms = batch[-1].at_ms if batch and batch[0].at_ms else 0 if batch else math.inf
        if scope != _Scope.HURRIED:
            self._next_ms = min(batch_ms, next_upload_ms)
            if self.stats.obstacle and not any(self._is_postponed(each.address) for each in due):
                self.stats.obstacle = ""
        self.stats.waiting = sum(each.at_ms <= now_ms for each in due)
        return [each for each in batch if each.at_ms <= now_ms] if batch_ms <= now_ms else []

    def _is_postponed(self, address: bytes) -> bool:
        candidate = self.candidates.chunks.get(address)
        return candidate is not None and candidate.retry_ms > 0

    async def _unreferenced(self, grace_ms: int, *, only_hurried: bool) -> list[_Due]:
        """Return the next chunks that have lost their last reference. Those that are due at once have the time 0."""
        freed_ms = self._freed_ms
        rows = await asyncio.to_thread(self._catalog.unreferenced, BATCH_CHUNKS + len(self._retry_ms))
        if freed_ms == self._freed_ms and (not rows or rows[0][2] > freed_ms):
            self._freed_ms = -1
        return [
            _Due(
                max(0 if since_ms <= freed_ms else since_ms + grace_ms, self._retry_ms.get(address, 0)),
                address,
                size,
                Consent.ANSWERING,
            )
            for address, size, since_ms in rows
            if since_ms <= freed_ms or not only_hurried
        ]

    def _from_table(self, settings: Mapping[str, int], now_ms: int, *, only_hurried: bool) -> Iterator[_Due]:
        grace_ms = max(settings["grace_ms"], STORING_MS)
        kept_ms = max(leftovers_kept_ms(settings), STORING_MS)
        if self.candidates.is_full:
            kept_ms = min(kept_ms, CROWDED_MS)
        is_leader, can_ask = self._consensus.leads, self.condemnation.can_ask_for_pins()
        for address, each in self.candidates.chunks.items():
            consent = Consent.CONNECTED
            if each.reason == Reason.ORPHAN:
                each.is_hurried &= is_leader and can_ask  # a node that cannot name its pins would lose all its uploads
                if not is_leader:
                    continue
                if not each.is_hurried:
                    consent = Consent.ALL if now_ms < each.since_ms + grace_ms else Consent.ANSWERING
            if each.is_hurried or not only_hurried:
                at_ms = 0 if each.is_hurried else each.since_ms + kept_ms
                yield _Due(max(at_ms, each.retry_ms), address, each.size, consent)

    # -- deleting

    async def _condemn(self, batch: Sequence[_Due]) -> None:
        table = self.candidates.chunks
        listed = {each.address: table[each.address] for each in batch if each.address in table}
        in_use = await self.in_use(listed)
        sizes = {each.address: each.size for each in batch if each.address not in in_use}
        try:
            condemned = await self.condemnation.condemn(sizes, batch[0].consent) if sizes else []
        except DfsError as error:
            self.stats.obstacle = error.problem  # the next steps succeed, because they skip these chunks
            for each in listed.values():
                each.retry_ms = self._now_ms() + RETRY_MS
            if isinstance(error, PeerError) and listed:  # the other chunks must not wait for that node
                return
            raise
        self.stats.done += len(condemned)
        self.stats.waiting -= len(batch)
        for address in sizes.keys() - set(condemned):  # an upload has pinned it
            self._retry_ms[address] = self._now_ms() + RETRY_MS
            if (pinned := table.get(address)) and pinned.reason == Reason.ORPHAN:
                table[address] = Candidate(pinned.size, Reason.ORPHAN, self._now_ms())
            else:
                self.candidates.drop([address])  # that upload sends its own hint if it fails
        self.candidates.drop(condemned)

    async def in_use(self, candidates: Mapping[bytes, Candidate]) -> Collection[bytes]:
        """Drop and return those of `candidates` that are part of a file, or have the grace period of a deleted one."""
        if not candidates:
            return ()
        references = await asyncio.to_thread(self._catalog.references, candidates)
        unrecorded = [address for address, each in candidates.items() if each.reason != Reason.RELEASED]
        used = await asyncio.to_thread(self._catalog.known_chunks, unrecorded)
        used.update(address for address, count in references.items() if count)
        self.candidates.drop(each for each in used if self.candidates.chunks.get(each) is candidates[each])
        return used

    async def _prune_records(self) -> bool:
        """Prune the deletion records that all nodes had carried out `FORGET_AFTER_S` ago. Return whether any were."""
        now, slowest = self._clock.now(), self._slowest()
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


def _first_batch(due: Collection[_Due], until_ms: int) -> list[_Due]:
    """Return the earliest chunks that fit one log entry, need the same consent, and are due by `until_ms`."""
    consent = min(due, key=lambda each: (each.at_ms, each.address)).consent if due else None
    batch, files = [], 0
    for each in heapq.nsmallest(BATCH_CHUNKS, (each for each in due if each.consent == consent)):
        files += each.size > PACKED_BYTES_MAX
        if each.at_ms > until_ms or files > BATCH_FILES:
            break
        batch.append(each)
    return batch
