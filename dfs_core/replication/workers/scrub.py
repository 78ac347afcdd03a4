"""Scrub: periodically read every chunk on this node and verify it against its address.

Disks fail silently: a bad sector is noticed only when it is read. Without scrubbing, another copy may fail before the
first failure is noticed.

A pass runs in one stretch, so that the disks can sleep between passes. It begins so that it should end one period after
the last one, judging by how long that one took. It first reads the packed chunks in their order on disk, which is fast.
Then it lists all chunks in address order, and reads those that it has not read yet, so a chunk that moves cannot escape
it. Both positions are saved, so a pass resumes after a restart. At its end, it compares the number of chunks that it
has read with the number that the node had all the time.

An incomplete or overdue pass is a problem, even if the worker is paused. The time in which the node is off counts
until a pass is due, but never makes one overdue.

A damaged copy is quarantined immediately and replaced, but never deleted, because it may be the last copy. A chunk that
is unreadable for another reason, such as its permissions, is reported and skipped, provided that other chunks can be
read. Each finished partition is compared with the inventory, so that the audit notices files that other programs
deleted. At the end of a pass, a vault also reads the chunks in its deletion hold, which no other node can replace
(`store/hold/deletion_hold.py`). Then the chunk store's counters are corrected, all of the node's databases are read,
and the catalog's rows are compared with their digest. A node with a damaged database restarts and rebuilds it.
"""

from __future__ import annotations

import asyncio
import logging
from collections import defaultdict
from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate

import msgspec

from dfs_core.encoding.admin_messages import ScrubStatus
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, FileDamaged, StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import EMPTY_SUM, PARTITION_COUNT, Address
from dfs_core.problems.advice import SCRUB_AGAIN, SEE_WORKERS
from dfs_core.problems.node_kinds import DATABASE_UNCHECKED, SCRUB_INCOMPLETE, SCRUB_OVERDUE
from dfs_core.problems.problem import Problem
from dfs_core.problems.wordings import damaged_copies, vanished_copies
from dfs_core.replication.chunks.inventory_checksums import Inventory
from dfs_core.replication.chunks.missing_copies import ReportingStore
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.base import intact
from dfs_core.store.node_state import NodeState
from dfs_core.store.saved_document import SavedDocument
from dfs_core.util.changes import sleep_until
from dfs_core.util.format import format_duration

_log = logging.getLogger(__name__)

DOCUMENT = "scrub"
PAGE = 8  # chunks that are checked one by one in one step
PACKED_BYTES = 4 * MIB  # bytes of packed chunks that are checked in one step
LISTED = 256  # the most chunks per listing request
SAVE_S = 120.0  # how often the position is saved; this much work is repeated after a crash
POLL_S = 60.0  # how often to check, without I/O, whether the period was changed
LATE = 1.25  # a pass is overdue after this many periods
_END = b"\xff" * 32
_VERSION = 1  # passes of version 0 skipped packed chunks on a node with several disks


class ScrubPass(msgspec.Struct):
    """The saved state of a scrub pass.

    `tours` is the number of completed passes, and `elapsed_s` the time since the last of them ended. `hurried` is true
    for a pass that was requested.
    """

    after: bytes = b""
    elapsed_s: float = 0.0
    checked: int = 0
    damaged: int = 0
    hurried: bool = False
    tours: int = 0
    missing: int = 0
    last_checked: int = 0
    last_damaged: int = 0
    packed_after: bytes = b""  # the position among packed chunks
    held_after: bytes = b""  # the position among the chunks in the deletion hold
    saved_at: float = 0.0  # by the wall clock
    began_s: float = -1.0  # the value of `elapsed_s` when the pass began; -1 until then
    last_took_s: float = -1.0  # -1 if unknown
    listed: int = 0  # chunks up to `after`
    skipped: int = 0  # chunks that could not be read
    last_skipped: int = 0
    version: int = 0
    damaged_copies: int = 0  # found by anybody since the last pass that found none


class _AddressSet:
    """A set that keeps only eight bytes of each address, since a node may have millions."""

    def __init__(self) -> None:
        self._by_partition = defaultdict[int, bytearray](bytearray)

    def add(self, address: Address) -> None:
        self._by_partition[address.partition] += address.digest[-8:]

    def __contains__(self, address: Address) -> bool:
        return address.digest[-8:] in self._by_partition.get(address.partition, b"")


class Scrub:
    """The worker that periodically reads and verifies every chunk on this node."""

    name = "scrub"

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ReportingStore,
        state: NodeState,
        period_ms: Callable[[], int],
        inventory: Inventory,
        has_added_disks: bool,
    ) -> None:
        self._clock, self._events = context.clock, context.events
        self._store, self._period_ms = store, period_ms
        self._document = SavedDocument(state, DOCUMENT, ScrubPass, refuse_empty=True)
        self._inventory = inventory
        self._has_added_disks = has_added_disks
        self.stats = WorkerStats()
        self._pass: ScrubPass | None = None
        self._since = self._saved_at = context.clock.now()
        self._partition, self._checksum = 0, EMPTY_SUM  # the current partition and its checksum so far
        self._total = 0
        self._list_limit = LISTED
        self._visited = _AddressSet()  # packed chunks of this pass; after a restart, the listing reads them again
        self._operations_before: int | None = None  # of the inventory; None if the pass began before a restart
        self._wake = asyncio.Event()
        self._checks: list[Callable[[], object]] = []
        self._database_error = ""
        self._damaged_copies = 0
        self._vanished_copies = 0  # since the last pass ended
        store.on_vanished = self._record_vanished_copies
        self._is_pass_clean = False  # no copy was found damaged since the current pass began

    def add_database_check(self, check: Callable[[], object]) -> None:
        """Register a database check to run in a thread at the end of each pass.

        `check` must read one of this node's databases completely, and raise FileDamaged if it is damaged.
        """
        self._checks.append(check)

    # -- control

    async def load(self) -> None:
        """Read the saved pass, which `problems` needs."""
        await self._loaded()

    async def start_now(self) -> ScrubStatus:
        """Start a new scrub pass now, and return its status."""
        scrub_pass = await self._loaded()
        requested = ScrubPass(
            hurried=True,
            began_s=0.0,
            tours=scrub_pass.tours,
            missing=scrub_pass.missing,
            last_skipped=scrub_pass.last_skipped,
        )
        self._begin(requested)
        self._is_pass_clean = True
        await self._save()
        self._wake.set()
        return await self.status()

    async def status(self) -> ScrubStatus:
        """Return the progress of the current scrub pass and the results of the last one."""
        scrub_pass = await self._loaded()
        self._total = (await self._store.usage()).chunks
        return ScrubStatus(
            checked=scrub_pass.checked,
            total=max(self._total, scrub_pass.checked),
            damaged=scrub_pass.damaged,
            missing=scrub_pass.missing,
            elapsed_s=self._elapsed_s(scrub_pass),
            period_s=self._period_s,
            late=self._is_late(scrub_pass),
            hurried=scrub_pass.hurried,
            tours=scrub_pass.tours,
            last_checked=scrub_pass.last_checked,
            last_damaged=scrub_pass.last_damaged,
            catalog=self._database_error,
            begins_in_s=self._begins_in_s(scrub_pass),
            last_skipped=scrub_pass.last_skipped,
        )

    def record_damaged_copy(self) -> None:
        """Count a damaged copy on this node, whoever has found it. It is a problem until a whole pass finds none."""
        self._damaged_copies += 1
        self._is_pass_clean = False
        self._wake.set()  # to save the count

    def _record_vanished_copies(self, count: int) -> None:
        """Count copies that are gone from this node, whoever has noticed. The next result of a pass includes them."""
        self._vanished_copies += count

    def problems(self) -> Iterator[Problem]:
        if self._database_error:
            yield DATABASE_UNCHECKED(self._database_error)
        if self._damaged_copies:
            yield damaged_copies(self._damaged_copies)
        scrub_pass = self._pass
        if vanished := self._vanished_copies + (scrub_pass.missing if scrub_pass else 0):
            yield vanished_copies(vanished)
        if scrub_pass is not None and scrub_pass.last_skipped:
            details = f"the last scrub could not read {scrub_pass.last_skipped:,} of this node's chunks"
            yield SCRUB_INCOMPLETE("the last scrub could not read some copies", SCRUB_AGAIN(), details=details)
        if scrub_pass is not None and self._is_late(scrub_pass):
            days = self._elapsed_s(scrub_pass) / 86400
            total = self._total or self._inventory.chunks  # a paused scrub has not counted them
            progress = f"{scrub_pass.checked:,} of {total:,} chunks checked in {days:.1f} days"
            yield SCRUB_OVERDUE("the scrub is overdue", SEE_WORKERS(), details=f"the scrub is overdue: {progress}")

    # -- the worker

    async def step(self) -> bool:
        """Check the next few chunks if they are due. Return whether there were any."""
        self._wake.clear()
        scrub_pass = await self._loaded()
        if self._begins_in_s(scrub_pass):
            if not scrub_pass.saved_at or scrub_pass.damaged_copies != self._damaged_copies:
                await self._save()
            self._update_stats(scrub_pass)
            return False
        if scrub_pass.began_s < 0:
            scrub_pass.began_s = self._elapsed_s(scrub_pass)
            self._is_pass_clean = True
            await self._save()
        if not scrub_pass.after:
            self._operations_before = self._inventory.operations
        has_more = (
            await self._check_packed(scrub_pass)
            or await self._check_listed(scrub_pass)
            or await self._check_held(scrub_pass)
        )
        if scrub_pass is not self._pass:  # another pass was started in the meantime
            return True
        if not has_more:
            await self._end(scrub_pass)
        elif self._clock.now() - self._saved_at >= SAVE_S:
            await self._save()
        self._update_stats(self._pass or scrub_pass)
        return has_more

    def _begins_in_s(self, scrub_pass: ScrubPass) -> float:
        """Return the seconds until the pass is due, or 0 if it is due or has begun."""
        if scrub_pass.began_s >= 0 or scrub_pass.after:  # older releases save a position, but no beginning
            return 0.0
        takes_s = self._period_s / 2 if scrub_pass.last_took_s < 0 else scrub_pass.last_took_s
        return max(0.0, self._period_s - takes_s - self._elapsed_s(scrub_pass))

    async def _check_packed(self, scrub_pass: ScrubPass) -> bool:
        """Check the next batch of packed chunks. Return False if there are no more."""
        if scrub_pass.packed_after == _END:
            return False
        visited = self._visited  # a new pass replaces it
        page = await self._store.list_packed(scrub_pass.packed_after, LISTED)
        ends = accumulate(size_bytes for _, _, size_bytes in page)
        page = page[: max(1, sum(end <= PACKED_BYTES for end in ends))]
        addresses = [address for _, address, _ in page if address not in visited]
        contents = await self._store.get_many(addresses)
        parts = await asyncio.to_thread(intact, addresses, contents)
        for address, part in zip(addresses, parts, strict=True):
            if part:  # the others are examined when they are listed
                visited.add(address)
                self._count(scrub_pass, len(part))
        scrub_pass.packed_after = page[-1][0] if page else _END
        return bool(page)

    async def _check_listed(self, scrub_pass: ScrubPass) -> bool:
        """Check the next few chunks in address order that were not read yet. Return False if there are no more."""
        page = await self._store.list(Address(scrub_pass.after) if scrub_pass.after else None, self._list_limit)
        unread = [at for at, (address, _) in enumerate(page) if address not in self._visited]
        if len(unread) > PAGE:
            page = page[: unread[PAGE]]
        # What a step does not use is listed again, which on several disks costs a call for each partition.
        self._list_limit = min(LISTED, 2 * len(page)) if page else LISTED
        for at in unread[:PAGE]:
            await self._check(scrub_pass, *page[at])
        if scrub_pass is self._pass:
            self._finish_partitions(page)
        scrub_pass.listed += len(page)
        scrub_pass.after = page[-1][0].digest if page else _END
        return bool(page)

    async def _check_held(self, scrub_pass: ScrubPass) -> bool:
        """Check the next few deleted chunks that this vault still keeps (its deletion hold). Return False at the
        end.
        """
        page = await self._store.list_held(scrub_pass.held_after, PAGE)
        for address in page:
            try:
                self._count(scrub_pass, len(await self._store.recall(address)))
            except ChunkNotFound:
                pass  # restored or freed in the meantime
            except ChunkCorrupt as error:
                scrub_pass.damaged += 1
                self._events.record(
                    "error",
                    f"scrub: {error}. It cannot be replaced: the cluster has deleted this chunk, and this vault kept it"
                    " only under its deletion hold",
                )
            except StoreError as error:
                await self._skip_unreadable(error)
                scrub_pass.skipped += 1
            scrub_pass.held_after = address.digest
        return bool(page)

    async def wait(self) -> None:
        """Sleep until the next pass is due or requested."""
        begins_in_s = self._begins_in_s(self._pass) if self._pass else 0.0
        await sleep_until(self._clock, self._clock.now() + min(begins_in_s, POLL_S), self._wake)

    async def _check(self, scrub_pass: ScrubPass, address: Address, size_bytes: int) -> None:
        try:
            await self._store.get(address)
        except ChunkNotFound:
            return  # deleted in the meantime
        except ChunkCorrupt:
            scrub_pass.damaged += 1
        except StoreError as error:
            await self._skip_unreadable(error)
            scrub_pass.skipped += 1
            return
        self._count(scrub_pass, size_bytes)

    async def _skip_unreadable(self, error: StoreError) -> None:
        """Report that one chunk is unreadable, after test-reading a random chunk to check that the disk still works.

        Raises `error` if that read fails too, which suggests that the whole disk has failed.
        """
        probe = Address.of(repr(self._clock.now()).encode())  # varies, in case the probed chunk is bad too
        page = await self._store.list(probe, 1) or await self._store.list(None, 1)
        try:
            await self._store.get(page[0][0])
        except (StoreError, IndexError):
            raise error from None
        except (ChunkNotFound, ChunkCorrupt):
            pass
        self._events.record("error", f"scrub: {error}")

    def _count(self, scrub_pass: ScrubPass, size_bytes: int) -> None:
        scrub_pass.checked += 1
        self.stats.done += 1
        self.stats.done_bytes += size_bytes

    def _finish_partitions(self, page: Sequence[tuple[Address, int]]) -> None:
        """Add the chunks in `page`, the next part of the listing, to the checksums of their partitions.

        Each checksum is reported once the listing has moved past its partition. An empty `page` ends the listing, and
        reports all that remain.
        """
        for address, _ in page:
            self._advance_to(address.partition)
            self._checksum = self._checksum.plus(address.digest)
        if not page:
            self._advance_to(PARTITION_COUNT)

    def _advance_to(self, partition: int) -> None:
        if self._partition < partition:
            self._inventory.compare(self._partition, self._checksum, partition)
            self._partition, self._checksum = partition, EMPTY_SUM

    async def _end(self, scrub_pass: ScrubPass) -> None:
        """Finish a pass: check the databases, correct the counters, report the result, and start the next pass."""
        await self._check_databases()
        await self._store.recount()
        present = (await self._store.usage()).chunks
        skipped = scrub_pass.skipped + self._count_unlisted(scrub_pass, present)
        if scrub_pass is not self._pass:  # another pass was started in the meantime
            return
        missing, self._vanished_copies = self._vanished_copies, 0
        if missing:
            self._events.record(
                "error", f"scrub: {missing:,} chunk files have disappeared; those still needed will be fetched again"
            )
        if skipped:
            self._events.record("error", f"scrub: {skipped:,} chunks could not be read")
        level = "warning" if scrub_pass.damaged or missing or skipped else "info"
        self._events.record(level, f"scrub: {scrub_pass.checked:,} chunks checked, {scrub_pass.damaged:,} were damaged")
        ended = ScrubPass(
            tours=scrub_pass.tours + 1,
            missing=missing,
            last_checked=scrub_pass.checked,
            last_damaged=scrub_pass.damaged,
            last_skipped=skipped,
            last_took_s=self._elapsed_s(scrub_pass) - scrub_pass.began_s,
        )
        if self._is_pass_clean:
            self._damaged_copies = 0
        self._begin(ended)
        await self._save()

    def _count_unlisted(self, scrub_pass: ScrubPass, present: int) -> int:
        """Return how many of the `present` chunks the listing has missed, for example while their disk was away."""
        if self._operations_before is None:
            return 0
        distinct = min(present, self._inventory.chunks)  # the store counts a chunk twice while it moves between disks
        possibly_new = self._inventory.operations - self._operations_before
        return max(0, distinct - possibly_new - scrub_pass.listed)

    async def _check_databases(self) -> None:
        try:
            for check in self._checks:
                await asyncio.to_thread(check)
        except FileDamaged as error:
            self._database_error = f"{error}; the node will restart and rebuild it"
        except StoreError as error:
            self._database_error = f"a database of this node could not be checked: {error}"
        else:
            self._database_error = ""
        if self._database_error:
            self._events.record("error", f"scrub: {self._database_error}")

    # -- position

    async def _loaded(self) -> ScrubPass:
        if self._pass is None:
            saved = await asyncio.to_thread(self._document.load)
            if self._pass is None:
                self._pass = ScrubPass() if saved is None else self._resumed(saved)
                self._begin(self._pass)
                self._damaged_copies += self._pass.damaged_copies
                if self._pass.saved_at:  # nothing is saved between passes
                    unsaved_s = max(0.0, self._clock.wall() - self._pass.saved_at)
                    self._pass.elapsed_s += min(unsaved_s, self._begins_in_s(self._pass))
        return self._pass

    def _resumed(self, saved: ScrubPass) -> ScrubPass:
        if saved.version < _VERSION and self._has_added_disks:
            return ScrubPass(
                began_s=0.0,
                tours=saved.tours,
                missing=saved.missing,
                last_checked=saved.last_checked,
                last_damaged=saved.last_damaged,
            )
        if saved.version < _VERSION:
            saved.listed = saved.checked
        elif saved.after != _END:
            saved.checked = saved.listed  # the packed chunks beyond `after` will be counted again
        return saved

    def _begin(self, scrub_pass: ScrubPass) -> None:
        self._pass, self._since = scrub_pass, self._clock.now()
        scrub_pass.version = _VERSION
        self._visited = _AddressSet()
        after = Address(scrub_pass.after) if scrub_pass.after else None
        self._partition, self._checksum = after.partition if after else 0, EMPTY_SUM

    async def _save(self) -> None:
        assert self._pass is not None
        now = self._clock.now()
        self._pass.elapsed_s, self._since, self._saved_at = self._elapsed_s(self._pass), now, now
        self._pass.saved_at = self._clock.wall()
        self._pass.damaged_copies = self._damaged_copies
        self._total = (await self._store.usage()).chunks
        await self._document.save_in_thread(self._pass)

    @property
    def _period_s(self) -> float:
        return self._period_ms() / 1000

    def _elapsed_s(self, scrub_pass: ScrubPass) -> float:
        return scrub_pass.elapsed_s + self._clock.now() - self._since

    def _is_late(self, scrub_pass: ScrubPass) -> bool:
        return self._elapsed_s(scrub_pass) > LATE * self._period_s

    def _update_stats(self, scrub_pass: ScrubPass) -> None:
        if begins_in_s := self._begins_in_s(scrub_pass):
            self.stats.waiting, self.stats.detail = 0, f"the next pass begins in {format_duration(begins_in_s)}"
        else:
            share = min(scrub_pass.checked / max(1, self._total), 0.99)
            self.stats.waiting = max(0, self._total - scrub_pass.checked)
            self.stats.detail = f"{share:.0%} of {'a requested pass' if scrub_pass.hurried else 'this pass'}"
