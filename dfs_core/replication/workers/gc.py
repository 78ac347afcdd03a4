"""The leader's worker for garbage collection of chunks.

Two kinds of chunks are *condemned* (marked for deletion in the log) after a grace period:

- Chunks whose last reference is gone. The catalog records when that happened.
- Orphans, which nodes hold but the catalog does not know. The audit finds them (`orphan_age_tracker.py`).

The leader only proposes. Applying the entry checks the references again (`catalog/apply_gc.py`), and an upload that
relied on a condemned chunk is rejected and sends that chunk again. The grace period therefore only saves work, and it
is safe for this worker to be wrong or late, or to run on two nodes.

An error during the search for garbage ends the round without a proposal and raises an alarm. Uploads never wait for
garbage collection: one entry condemns a limited number of chunks, and holders delete them independently
(`chunks/gc_fence.py`).

The grace period is measured in *log time*, a clock that advances only when an entry is appended. Entries are rare in an
idle cluster, so the worker appends one itself when chunks are about to be due.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass

from dfs_core.catalog.query import ClusterInfo
from dfs_core.encoding.commands import Condemn, Forget, Tick
from dfs_core.errors import DfsError, Refused
from dfs_core.limits import CONDEMN_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import Address
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.orphan_age_tracker import OrphanTracker
from dfs_core.replication.workers.worker import WorkerStats

STEP_S = 1.0

STORING_MS = 3000  # the minimum grace period of an orphan, which may belong to an upload that is about to commit

CONDEMN_BATCH_CHUNKS = 256  # per log entry, so that holders delete them in a fraction of a second

STEP_ORPHANS = 4096  # the next step continues after them

FORGET_AFTER_S = 60.0  # deletion records are kept this much longer, for uploads that use an older log index

ID_BYTES = 16


@dataclass(frozen=True, slots=True)
class DueChunks:
    """The unreferenced chunks whose grace period has passed, and the time at which the next ones are due.

    The chunks are (address, size) pairs in address order.
    """

    chunks: tuple[tuple[bytes, int], ...] = ()
    wait_ms: int = -1  # the log time until the next chunk is due; -1 if none is waiting


class GcWorker:
    """The worker that runs garbage collection while this node is the leader. `round` may be called on any full node."""

    name = "collect"

    def __init__(
        self,
        context: FullContext,
        *,
        list_orphans: Callable[[int, Address | None], Sequence[tuple[Address, int]]],
        orphans: OrphanTracker,
        slowest: Callable[[], int],
        forbidden: Callable[[], str],
    ) -> None:
        """Create the worker.

        - `list_orphans(limit, after)` returns the next few chunks that nodes hold but the catalog does not know, with
          sizes.
        - `slowest()` returns the log index up to which all relevant nodes have carried out their deletions.
        - `forbidden()` returns why garbage collection is paused, or "" if it is not.
        """
        self.consensus, self._catalog, self._events = context.consensus, context.catalog, context.events
        self._clock, self._token = context.clock, context.token
        self.list_orphans, self._slowest, self._forbidden = list_orphans, slowest, forbidden
        self.stats = WorkerStats()
        self._orphans = orphans
        self._after: Address | None = None  # the last orphan that was examined
        self._log_ms, self._log_ms_at = -1, 0.0
        self._pending_horizon: tuple[int, float] | None = None  # the next horizon for `Forget`, and when to propose it
        self._round = asyncio.Lock()

    # -- the worker

    async def step(self) -> bool:
        """Delete garbage: mark the chunks whose grace period is over, and prune the records of finished deletions.

        Returns whether anything was done. Raises DfsError if the work failed or its outcome is unknown; the next step
        then repeats it.
        """
        if not self.consensus.leads:
            await self._orphans.save(now=True)
            self._pending_horizon = None
            self.stats.waiting, self.stats.detail = 0, "runs on the leader"
            return False
        self.stats.detail = self._forbidden()
        if self.stats.detail:
            return False
        condemned = await self.round()
        return await self._prune_records() or condemned > 0

    async def wait(self) -> None:
        """Sleep until the next step is due."""
        await self._clock.sleep(STEP_S)

    async def round(self) -> int:
        """Mark one batch of garbage chunks for deletion, and return their number.

        Returns 0 if no chunk is due or garbage collection is paused. Raises DfsError if the search or the proposal
        fails, or if the proposal's outcome is unknown.
        """
        async with self._round:
            cluster = await asyncio.to_thread(self._catalog.cluster)
            if cluster is None or self._forbidden():
                return 0
            try:
                due = await self._find_due(cluster)
            except DfsError as error:
                self._events.record("error", f"garbage collection failed: {error}")
                raise
            condemned = await self._condemn(due)
            await self._orphans.save()
            self.stats.waiting = len(due.chunks) - condemned
            self.stats.done += condemned
            if not due.chunks:
                await self._advance_log_time(cluster, due.wait_ms)
            return condemned

    # -- the parts of a step

    async def _find_due(self, cluster: ClusterInfo) -> DueChunks:
        """Find up to `CONDEMN_BATCH_CHUNKS` chunks whose grace period has passed, without proposing anything."""
        latest_ms = cluster.log_ms - cluster.settings["grace_ms"]
        rows = await asyncio.to_thread(self._catalog.unreferenced, CONDEMN_BATCH_CHUNKS + 1)
        found = {address: size for address, size, since_ms in rows if since_ms <= latest_ms}
        waiting = [since_ms - latest_ms for _, _, since_ms in rows if since_ms > latest_ms]
        candidates, after = await self._next_orphans(cluster.log_ms)
        latest_ms = min(latest_ms, cluster.log_ms - STORING_MS)
        for address, size, since_ms in candidates:
            if since_ms <= latest_ms:
                found.setdefault(address, size)
            else:
                waiting.append(since_ms - latest_ms)
        if len(found) <= CONDEMN_BATCH_CHUNKS:  # otherwise the next step reads the same orphans again
            self._after = after
        chosen = sorted(list(found.items())[:CONDEMN_BATCH_CHUNKS])
        return DueChunks(tuple(chosen), min(waiting, default=-1))

    async def _condemn(self, due: DueChunks) -> int:
        """Propose the log entry that marks the chunks in `due` for deletion.

        Returns their number, or 0 if all of them turned out to be referenced.
        """
        if not due.chunks:
            return 0
        assert len(due.chunks) <= CONDEMN_CHUNKS_MAX
        addresses = b"".join(address for address, _ in due.chunks)
        command = Condemn(self._token(ID_BYTES), addresses, [size for _, size in due.chunks])
        outcome = await self.consensus.propose(command)
        self._orphans.drop([address for address, _ in due.chunks])
        if outcome.reason not in ("", "referenced"):
            raise Refused(outcome.reason, outcome.text)
        return 0 if outcome.reason else len(due.chunks)

    async def _next_orphans(self, log_ms: int) -> tuple[list[tuple[bytes, int, int]], Address | None]:
        """Return the next few chunks that the catalog does not know, and the address after which to continue.

        Each chunk is given as (address, size, time when it was first seen).
        """
        await self._orphans.load()
        page = self.list_orphans(STEP_ORPHANS, self._after)
        addresses = [address.digest for address, _ in page]
        condemned = await asyncio.to_thread(self._catalog.condemned, addresses)
        slowest = self._slowest()
        known = await asyncio.to_thread(self._catalog.known_chunks, addresses)
        being_deleted = {address for address, index in condemned.items() if index > slowest}
        self._orphans.drop([*known, *being_deleted])
        candidates = [
            (address.digest, size, self._orphans.since(address.digest, log_ms))
            for address, size in page
            # A chunk with an impossible size is left to its holder's scrub.
            if address.digest not in known | being_deleted and 0 < size <= SEALED_BYTES_MAX
        ]
        return candidates, page[-1][0] if len(page) == STEP_ORPHANS else None

    async def _prune_records(self) -> bool:
        """Prune old deletion records, and return whether any were pruned.

        A record is pruned `FORGET_AFTER_S` after all nodes have carried it out.
        """
        now = self._clock.now()
        if self._pending_horizon is None:
            horizon = await asyncio.to_thread(self._catalog.next_horizon, self._slowest())
            if horizon:
                self._pending_horizon = (horizon, now + FORGET_AFTER_S)
            return False
        horizon, due_at = self._pending_horizon
        if now < due_at:
            return False
        self._pending_horizon = None
        outcome = await self.consensus.propose(Forget(self._token(ID_BYTES), horizon))
        return not outcome.reason

    async def _advance_log_time(self, cluster: ClusterInfo, wait_ms: int) -> None:
        """Append a Tick entry to advance the log's clock, if `wait_ms` of real time have passed without a new entry."""
        now = self._clock.now()
        if cluster.log_ms != self._log_ms:
            self._log_ms, self._log_ms_at = cluster.log_ms, now
        if wait_ms > 0 and now - self._log_ms_at >= wait_ms / 1000:
            await self.consensus.propose(Tick(bytes(ID_BYTES)))
