"""Scrub: reads every chunk of this node regularly and compares it with its address.

Disks fail silently: a bad sector is noticed only when it is read. Without scrubbing, another copy may fail before the
first failure is noticed.

A tour goes through all chunks in address order and stores its position, so it continues after a restart. Addresses are
evenly distributed, so the position also tells the share of chunks that are done, and the tour can be spread over its
period. Chunks that share files are read in their order on disk, with a position of their own. Time counts while the
node runs, including pauses; a late tour raises an alarm. `start_now` begins a tour that is not spread over time.

Damaged copies are moved to quarantine at once and replaced, but never deleted, since one may be the last copy. A chunk
that cannot be read for another reason, such as its permissions, is reported and passed over if others can be read. Each
finished bucket is compared with the inventory, so that the audit notices files that other programs deleted. At the end
of a tour, a vault also reads what it holds, which nobody can replace (`store/deletion_hold.py`). Then the store's
counters are corrected, all databases of the node are read, and the catalog's rows are compared with their digest; a
node with a damaged one starts again and makes it anew.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from itertools import accumulate

import msgspec

from dfs_core.encoding.admin_messages import ScrubStatus
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import BUCKET_COUNT, EMPTY, Address, BucketSum
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.base import ChunkStore, intact
from dfs_core.store.node_state import NodeState

_log = logging.getLogger(__name__)

TOUR_NAME = "scrub"
PAGE = 8  # chunks checked in one step …
PACKED_BYTES = 4 * MIB  # … and so many bytes of those that share files, which are small
LISTED = 256  # chunks listed at once
SAVE_S = 30.0  # between writes of the position; this much is checked again after a crash
LOOK_S = 30.0  # between checks whether the next chunk is due
LATE = 1.25  # a tour is late after this many periods
_END = b"\xff" * 32
CATALOG_DAMAGED = "the catalog of this node is damaged ({}); the node starts again and makes it anew"


class ScrubPass(msgspec.Struct):
    """The stored state of a tour."""

    after: bytes = b""
    elapsed_s: float = 0.0
    checked: int = 0
    damaged: int = 0
    hurried: bool = False
    tours: int = 0
    missing: int = 0
    last_checked: int = 0
    last_damaged: int = 0
    packed_after: bytes = b""  # the position among chunks that share files
    held_after: bytes = b""  # the position among chunks that are held


class Scrub:
    """The worker that checks the chunks of this node."""

    name = "scrub"

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        state: NodeState,
        period_ms: Callable[[], int],
        damaged_here: Callable[[Address, str], Awaitable[None]],
        passed: Callable[[int, BucketSum, int], None],
    ) -> None:
        """`damaged_here` handles a damaged copy. `passed(bucket, sum, end)` gets the content of a bucket; nothing was
        found between it and `end`.
        """
        self._clock, self._events = context.clock, context.events
        self._store, self._state, self._period_ms = store, state, period_ms
        self._damaged_here, self._passed = damaged_here, passed
        self.figures = WorkerStats()
        self._tour: ScrubPass | None = None
        self._since = self._saved_at = context.clock.now()
        self._bucket, self._met = 0, EMPTY  # the current bucket, and its content so far
        self._total = 0
        self._replaced: set[Address] = set()  # damaged in this tour; the new copy may be further on
        self._wake = asyncio.Event()
        self._checks: list[Callable[[], object]] = []
        self._catalog_wrong = ""

    def follow(self, check: Callable[[], object]) -> None:
        """`check` reads a database of this node completely. Blocks. StoreError: it is damaged."""
        self._checks.append(check)

    # -- control

    async def start_now(self) -> ScrubStatus:
        """Start a new tour that is not spread over time."""
        tour = await self._loaded()
        self._begin(ScrubPass(hurried=True, tours=tour.tours, missing=tour.missing))
        await self._save()
        self._wake.set()
        return await self.status()

    async def status(self) -> ScrubStatus:
        """The progress of the tour."""
        tour = await self._loaded()
        self._total = (await self._store.usage()).chunks
        return ScrubStatus(
            checked=tour.checked,
            total=max(self._total, tour.checked),
            damaged=tour.damaged,
            missing=tour.missing,
            elapsed_s=self._elapsed_s(tour),
            period_s=self._period_s,
            late=self._is_late(tour),
            hurried=tour.hurried,
            tours=tour.tours,
            last_checked=tour.last_checked,
            last_damaged=tour.last_damaged,
            catalog=self._catalog_wrong,
        )

    def alarm(self) -> list[str]:
        """The current problem, for users; empty if there is none."""
        wrong = [self._catalog_wrong] if self._catalog_wrong else []
        tour = self._tour
        if tour is not None and self._is_late(tour):
            days = self._elapsed_s(tour) / 86400
            wrong.append(
                f"the scrub is late: {tour.checked:,} of {self._total:,} chunks are checked since {days:.1f} days"
            )
        return wrong

    # -- the worker

    async def step(self) -> bool:
        """Check the next few chunks if they are due. As `Worker.step`."""
        self._wake.clear()
        tour = await self._loaded()
        packed = self._is_due(tour, tour.packed_after) and await self._check_packed(tour)
        if not self._is_due(tour, tour.after):
            self._show(tour)
            return packed
        page = await self._store.list(Address(tour.after) if tour.after else None, LISTED)
        shared = await self._store.which_packed([address for address, _ in page])
        alone = [at for at, is_shared in enumerate(shared) if not is_shared]
        if len(alone) > PAGE:
            page = page[: alone[PAGE]]
        for at in alone[:PAGE]:
            await self._check(tour, *page[at])
        if tour is not self._tour:  # another tour was started meanwhile
            return True
        self._finish_buckets(page)
        tour.after = page[-1][0].digest if page else _END
        if not page and not packed and (tour.hurried or self._elapsed_s(tour) >= self._period_s):
            if await self._check_held(tour):
                return True
            await self._end(tour)
        elif self._clock.now() - self._saved_at >= SAVE_S:
            await self._save()
        self._show(self._tour or tour)
        return bool(page) or packed

    def _is_due(self, tour: ScrubPass, position: bytes) -> bool:
        return tour.hurried or _share(position) <= self._elapsed_s(tour) / self._period_s

    async def _check_packed(self, tour: ScrubPass) -> bool:
        """Check the next chunks that share files. False: there are no more."""
        page = await self._store.list_packed(tour.packed_after, LISTED)
        ends = accumulate(size_bytes for _, _, size_bytes in page)
        page = page[: max(1, sum(end <= PACKED_BYTES for end in ends))]
        contents = await self._store.get_many([address for _, address, _ in page])
        parts = await asyncio.to_thread(intact, [address for _, address, _ in page], contents)
        for (_, address, size_bytes), part in zip(page, parts, strict=True):
            if address in self._replaced:
                continue
            if not part:
                await self._check(tour, address, size_bytes)
            else:
                self._count(tour, size_bytes)
        tour.packed_after = page[-1][0] if page else _END
        return bool(page)

    async def _check_held(self, tour: ScrubPass) -> bool:
        """Check the next chunks that a vault holds. False: there are no more."""
        page = await self._store.list_held(tour.held_after, PAGE)
        for address in page:
            try:
                self._count(tour, len(await self._store.recall(address)))
            except ChunkNotFound:
                pass  # stored again or freed meanwhile
            except ChunkCorrupt as error:
                tour.damaged += 1
                self._events.record("error", f"scrub: {error}. This vault holds it, and no other node replaces it")
            except StoreError as error:
                await self._pass_over(error)
            tour.held_after = address.digest
        return bool(page)

    async def wait(self) -> None:
        """Wait for `start_now`, for a short time at most."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LOOK_S):
                await self._wake.wait()

    async def _check(self, tour: ScrubPass, address: Address, size_bytes: int) -> None:
        try:
            await self._store.get(address)
        except ChunkNotFound:
            return  # deleted meanwhile
        except ChunkCorrupt as error:
            tour.damaged += 1
            self._replaced.add(address)
            try:
                await self._damaged_here(address, f"found by scrub: {error}")
            except StoreError as failed:
                await self._pass_over(failed)
        except StoreError as error:
            await self._pass_over(error)
        self._count(tour, size_bytes)

    async def _pass_over(self, error: StoreError) -> None:
        """Report an error of one chunk. Raises it if another one cannot be read either: then it is the disk's."""
        anywhere = Address.of(repr(self._clock.now()).encode())  # each time another, since that one may fail, too
        page = await self._store.list(anywhere, 1) or await self._store.list(None, 1)
        try:
            await self._store.get(page[0][0])
        except (StoreError, IndexError):
            raise error from None
        except (ChunkNotFound, ChunkCorrupt):
            pass
        self._events.record("error", f"scrub: {error}")

    def _count(self, tour: ScrubPass, size_bytes: int) -> None:
        tour.checked += 1
        self.figures.done += 1
        self.figures.done_bytes += size_bytes

    def _finish_buckets(self, page: Sequence[tuple[Address, int]]) -> None:
        """Report finished buckets; an empty page ends all of them."""
        for address, _ in page:
            self._leave(address.bucket)
            self._met = self._met.plus(address.digest)
        if not page:
            self._leave(BUCKET_COUNT)

    def _leave(self, bucket: int) -> None:
        if self._bucket < bucket:
            self._passed(self._bucket, self._met, bucket)
            self._bucket, self._met = bucket, EMPTY

    async def _end(self, tour: ScrubPass) -> None:
        """Correct the counters, report the result, and start the next tour."""
        await self._look_at_databases()
        before = (await self._store.usage()).chunks
        await self._store.recount()
        missing = max(0, before - (await self._store.usage()).chunks)
        if tour is not self._tour:  # as in `step`
            return
        if missing:
            self._events.record("error", f"scrub: {missing:,} chunk files are gone; what is missing is fetched again")
        level = "warning" if tour.damaged or missing else "info"
        self._events.record(level, f"scrub: {tour.checked:,} chunks are checked, {tour.damaged:,} were damaged")
        ended = ScrubPass(tours=tour.tours + 1, missing=missing, last_checked=tour.checked, last_damaged=tour.damaged)
        self._begin(ended)
        await self._save()

    async def _look_at_databases(self) -> None:
        try:
            for check in self._checks:
                await asyncio.to_thread(check)
        except StoreError as error:
            self._catalog_wrong = CATALOG_DAMAGED.format(error)
            self._events.record("error", f"scrub: {self._catalog_wrong}")
        else:
            self._catalog_wrong = ""

    # -- position

    async def _loaded(self) -> ScrubPass:
        if self._tour is None:
            kept = await asyncio.to_thread(self._state.get, TOUR_NAME)
            if self._tour is None:
                self._tour = ScrubPass() if kept is None else msgspec.msgpack.decode(kept, type=ScrubPass)
                self._begin(self._tour)
        return self._tour

    def _begin(self, tour: ScrubPass) -> None:
        self._tour, self._since = tour, self._clock.now()
        self._replaced.clear()
        after = Address(tour.after) if tour.after else None
        self._bucket, self._met = after.bucket if after else 0, EMPTY

    async def _save(self) -> None:
        assert self._tour is not None
        now = self._clock.now()
        self._tour.elapsed_s, self._since, self._saved_at = self._elapsed_s(self._tour), now, now
        self._total = (await self._store.usage()).chunks
        await asyncio.to_thread(self._state.put, TOUR_NAME, msgspec.msgpack.encode(self._tour))

    @property
    def _period_s(self) -> float:
        return self._period_ms() / 1000

    def _elapsed_s(self, tour: ScrubPass) -> float:
        return tour.elapsed_s + self._clock.now() - self._since

    def _is_late(self, tour: ScrubPass) -> bool:
        return self._elapsed_s(tour) > LATE * self._period_s

    def _show(self, tour: ScrubPass) -> None:
        share = _share(tour.after)
        self.figures.waiting = max(0, self._total - tour.checked) if tour.hurried else 0
        self.figures.detail = f"{share:.0%} of {'a tour at once' if tour.hurried else 'this tour'}"


def _share(after: bytes) -> float:
    """The share of all addresses up to this one."""
    return int.from_bytes(after[:8].ljust(8, b"\0"), "big") / 2**64
