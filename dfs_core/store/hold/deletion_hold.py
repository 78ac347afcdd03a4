"""A vault's deletion hold: deleted chunks are kept for a period that only the vault's own machine controls.

An attacker who controls the cluster, through an operator's laptop or all full nodes, can order chunks to be deleted. To
the cluster, a vault appears to obey immediately: `has`, `which`, `list`, `get` and the counts no longer include the
chunk. But its bytes stay in place until the hold expires, and only `recall` reads them. Storing the chunk again cancels
its hold. A chunk that a restore point needs stays beyond its hold (`deletion_hold_index.py`).

`DeletionHoldStore` wraps any chunk store, so the local and object storage backends need no support for this.

    delete   durably record the chunk as held                    crash before: it is still stored
    put      store or verify the bytes, then remove the record   crash in between: it is still held
    free     delete the bytes, then remove the record            crash in between: they are deleted again
    a root   record its arrival, then store the bytes            crash in between: recovery reports it as missing
"""

from __future__ import annotations

import asyncio
import logging
import math
import sys
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from functools import partial
from itertools import compress, groupby

from dfs_core.clock import Clock
from dfs_core.crypto.recovery import ROOT_MARKER
from dfs_core.errors import ChunkNotFound, DfsError, StoreError
from dfs_core.limits import UPTIME_LOST_PART
from dfs_core.model.ids import EMPTY_SUM, Address, before_partition
from dfs_core.store.base import Buffer, ChunkStore, Summaries, Usage
from dfs_core.store.durable_io import using_reserve
from dfs_core.store.hold.deletion_hold_index import JUMP_S, DeletionHoldIndex
from dfs_core.store.hold.snapshot_arrival_times import RootArrival, ages_of
from dfs_core.util.task_record import TaskRecord

HELD_PAGE = 4096
FREE_BATCH_CHUNKS = 512
CHECK_INTERVAL_S = 10.0
# Saving the running time wakes a spun-down disk, so it is done rarely. Killing the vault loses up to an hour of running
# time, or an eighth of the time since the start.
SAVE_INTERVAL_S_MIN, SAVE_INTERVAL_S_MAX = 3600.0, 24 * 3600.0
_log = logging.getLogger(__name__)


class DeletionHoldStore(ChunkStore):
    """A chunk store wrapper that delays deletions until the vault's deletion hold has expired.

    Keep `run` running in a background task, or deleted chunks are never freed.
    """

    def __init__(
        self, store: ChunkStore, index: DeletionHoldIndex, clock: Clock, *, ceiling_bytes: int | None = None
    ) -> None:
        """Wrap `store` with a deletion hold. Closing the wrapper also closes `store` and `index`.

        `ceiling_bytes` is the highest capacity that may be set.
        """
        self._store, self.index, self._clock, self.ceiling_bytes = store, index, clock, ceiling_bytes
        self._up_before_s, self._started_at = index.up_s, clock.now()
        self._wall_ahead_s: float | None = None  # wall clock minus running time, at the last save
        self._arrived: dict[Address, float] = {}  # arrival times not saved yet; after a crash these chunks count as old
        self.freeing = asyncio.Lock()  # a chunk must not be stored again while its bytes are being deleted
        self.recounts = 0  # after each one, any chunk may have vanished or come back
        self.changed = asyncio.Event()  # set when a chunk has arrived or left; its only waiter clears it
        self.save_task = TaskRecord("hold_time", "save the vault's running time")
        self.free_task = TaskRecord("hold_expiry", "delete chunks whose deletion hold has expired")

    @property
    def up_s(self) -> float:
        """The vault's running time in seconds, summed over all its starts."""
        return self._up_before_s + self._clock.now() - self._started_at

    # -- deleting and storing

    async def delete(self, address: Address) -> bool:
        return (await self.delete_many([address]))[0]

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        await self._store.settle(addresses)  # include chunks that are just being written
        stored: list[tuple[Address, int]] = []
        for _, together in groupby(sorted(set(addresses)), lambda address: address.partition):
            stored += await self._with_sizes([*together])
        found = dict(await self._without_held(stored))
        if found:
            await self.index.write_using_reserve(self.index.hold, found, self.up_s)
        left = dict(found)  # an address that is named twice existed only the first time
        return [left.pop(address, None) is not None for address in addresses]

    async def _with_sizes(self, addresses: Sequence[Address]) -> list[tuple[Address, int]]:
        """Return those of the sorted `addresses` of one partition whose bytes are here, with their sizes.

        A listing may sort the whole partition, so they share one.
        """
        before = int.from_bytes(addresses[0].digest, "big") - 1
        after = Address(before.to_bytes(Address.size, "big")) if before >= 0 else None
        limit = HELD_PAGE if len(addresses) > 1 else 1
        sizes: dict[Address, int] = {}
        while page := await self._store.list_bucket(addresses[0].partition, after, limit):
            sizes.update(page)
            after = page[-1][0]
            if after >= addresses[-1]:
                break
        return [(address, sizes[address]) for address in addresses if address in sizes]

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        async with self._recording_roots([(address, data)]):
            if await self._is_held(address):
                async with self.freeing:
                    new = await self._store.put(address, data, verify=verify)
                    (was_held,) = await asyncio.to_thread(self.index.cancel_hold, [address])
            else:
                new, was_held = await self._store.put(address, data, verify=verify), False
        if new:
            self._arrived.setdefault(address, self.up_s)
        self.changed.set()
        return new or was_held

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        if any(await self._which_held([address for address, _ in chunks])):
            return await super().put_many(chunks, verify=verify)
        async with self._recording_roots(chunks):
            stored = await self._store.put_many(chunks, verify=verify)
        self.changed.set()
        for address, _ in compress(chunks, stored):
            self._arrived.setdefault(address, self.up_s)
        return stored

    @asynccontextmanager
    async def _recording_roots(self, chunks: Sequence[tuple[Address, Buffer]]) -> AsyncIterator[None]:
        """Record the snapshot roots among `chunks` before the block stores them, and undo that if it cannot.

        A recovery starts from these records, and the cluster never sends a stored chunk again. A root that was stored
        first would therefore stay hidden after a crash.
        """
        recorded = []
        try:
            for address, data in chunks:
                if _is_root(data) and await self._record_root(address, data):
                    recorded.append(address)
            yield
        except DfsError:
            with suppress(StoreError):
                missing = [root for root in recorded if not await self._store.has(root)]
                if missing:
                    await self.index.write_using_reserve(self.index.forget, missing)
            raise

    async def _record_root(self, address: Address, data: Buffer) -> bool:
        """Record that the root of a catalog snapshot is here now. Returns False if its arrival was known."""
        size_bytes = memoryview(data).nbytes
        return await asyncio.to_thread(self.index.add_root, address, size_bytes, self.up_s, self._clock.wall())

    async def record_older_roots(self, arrivals: Mapping[Address, RootArrival]) -> None:
        """Record snapshot roots that arrived in the past, with their original arrival times. The oldest is first.

        A root is the chunk that lists the other chunks of a catalog snapshot. Roots that this vault does not store are
        skipped.
        """
        roots, ages = list(arrivals), ages_of(arrivals, self._clock.wall())
        here = compress(roots, await self._store.which(roots))
        arrived = [(root, self.up_s - ages[root], arrivals[root]) for root in here]
        await asyncio.to_thread(self.index.add_roots, arrived)

    async def import_arrival_files(self) -> None:
        """Restore missing snapshot roots to `held.sqlite` from the backup files in snapshots/ (`ArrivalFiles`)."""
        if arrivals := await asyncio.to_thread(self.index.reconcile_arrival_files):
            await self.record_older_roots(arrivals)
        await asyncio.to_thread(self.index.back_up_order)

    async def settle(self, addresses: Sequence[Address]) -> None:
        await self._store.settle(addresses)
        self.changed.set()

    async def quarantine(self, address: Address) -> bool:
        if await self._is_held(address) or not await self._store.quarantine(address):
            return False
        with suppress(StoreError):  # the chunk is looked for again before the next receipt
            await self.index.write_using_reserve(self.index.set_found, [address.digest], False)
        self.changed.set()
        return True

    # -- reading

    async def recall(self, address: Address) -> bytes:
        if not await self._is_held(address):
            raise ChunkNotFound(str(address), "this node has no copy")
        return await self._store.get(address)

    async def list_held(self, after: bytes, limit: int) -> Sequence[Address]:
        return await asyncio.to_thread(self.index.page, after, limit)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        await self._check_stored(address)
        data = await self._store.get(address, verify=verify)
        if _is_root(data):
            with suppress(StoreError):  # a full disk must not prevent reads
                await self._record_root(address, data)  # it may predate the index; scrub reads every chunk
        return data

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        held = await self._which_held(addresses)
        found = await self._store.get_many(addresses, size_max)
        return [None if hidden else data for hidden, data in zip(held, found, strict=True)]

    async def _check_stored(self, address: Address) -> None:
        if await self._is_held(address):
            raise ChunkNotFound(str(address), "the cluster has told this vault to delete its copy")

    async def _is_held(self, address: Address) -> bool:
        return (await self._which_held([address]))[0]

    async def _which_held(self, addresses: Sequence[Address]) -> list[bool]:
        if not self.index.held.chunks:
            return [False] * len(addresses)
        return await asyncio.to_thread(self.index.which, addresses)

    async def has(self, address: Address) -> bool:
        return (await self.which([address]))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        there = await self._store.which(addresses)
        held = await self._which_held(addresses)
        return [here and not hidden for here, hidden in zip(there, held, strict=True)]

    async def which_here(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._store.which(addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._store.which_packed(addresses)

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        return await self._store.list_packed(after, limit)  # includes held chunks, which `get` rejects

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        found: list[tuple[Address, int]] = []
        while page := await self._store.list_bucket(bucket, after, limit):
            found += await self._without_held(page)
            if len(found) >= limit:
                break
            after = page[-1][0]
        return found[:limit]

    async def _without_held(self, page: Sequence[tuple[Address, int]]) -> list[tuple[Address, int]]:
        held = await self._which_held([address for address, _ in page])
        return [chunk for chunk, hidden in zip(page, held, strict=True) if not hidden]

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        found: list[tuple[Address, int]] = []
        while page := await self._store.list(after, limit):
            found += await self._without_held(page)
            if len(found) >= limit:
                break
            after = page[-1][0]
        return found[:limit]

    # -- the whole chunk store

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        async with self.freeing:
            found = await self._store.summarize(partitions, reread=reread)
            if not self.index.held.chunks:
                return found
            if reread:  # only a listing shows whether the held chunks are still there
                return Summaries(found.end, {}, frozenset(range(partitions.start, found.end)))
            return await asyncio.to_thread(self._subtract_held, partitions.start, found, self.up_s)

    async def summarize_here(self, partitions: range) -> Summaries:
        """Summarize the chunks that `which_here` finds, which include the held ones."""
        return await self._store.summarize(partitions)

    def _subtract_held(self, first: int, found: Summaries, up_s: float) -> Summaries:
        sums, before = dict(found.sums), before_partition(first)
        after = before.digest if before else b""
        while page := [each for each in self.index.page(after, HELD_PAGE) if each.partition < found.end]:
            for address in page:
                sums[address.partition] = sums.get(address.partition, EMPTY_SUM).minus(address.digest)
            after = page[-1].digest
        unknown = {partition for partition, each in sums.items() if each.chunks <= 0 and each != EMPTY_SUM}
        # A crash may have come between the deletion of these chunks and that of their records.
        unknown.update(address.partition for address in self.index.due(up_s, FREE_BATCH_CHUNKS))
        return found._replace(sums=sums, unknown=found.unknown | unknown.intersection(range(first, found.end)))

    def set_capacity(self, capacity_bytes: int) -> None:
        """Change the capacity, but not beyond `ceiling_bytes`: otherwise an attacker could fill the vault's disk."""
        ceiling_bytes = capacity_bytes if self.ceiling_bytes is None else self.ceiling_bytes
        self._store.set_capacity(min(capacity_bytes, ceiling_bytes))

    async def usage(self) -> Usage:
        """Return the usage. Held chunks reduce the free space, but are counted separately from stored chunks."""
        total, held = await self._store.usage(), self.index.held
        return replace(
            total,
            chunks=max(0, total.chunks - held.chunks),
            stored_bytes=max(0, total.stored_bytes - held.size_bytes),
            held_chunks=held.chunks,
            held_bytes=held.size_bytes,
        )

    async def reclaim(self) -> None:
        await self._store.reclaim()

    async def recount(self) -> None:
        await self._store.recount()
        self.doubt_all()

    def doubt_all(self) -> None:
        """Record that any chunk may have vanished or come back, so that the restore points are checked again."""
        self.recounts += 1
        self.changed.set()

    async def close(self) -> None:
        try:
            await self.save()
        except StoreError as error:
            _log.warning("cannot save the vault's running time, so deletion holds will last longer: %s", error)
        await asyncio.to_thread(self.index.close)
        await self._store.close()

    # -- time

    async def run(self, freed: Callable[[int], None]) -> None:
        """Periodically save the running time and delete chunks whose hold has expired, until cancelled.

        `freed` is called with the number of chunks after each round that deletes some.
        """
        while True:
            await self._clock.sleep(CHECK_INTERVAL_S)
            with self.save_task.attempt(StoreError):
                if not self.free_task.error and not await self._must_save():
                    continue
                await self.save()
            with self.free_task.attempt(StoreError):  # even if saving failed: a full disk needs this most
                if deleted := await self.free():
                    freed(deleted)

    async def _must_save(self) -> bool:
        """Return whether the index needs a write now. An idle vault avoids writes so that its disk can spin down."""
        up_s, wall_s = self.up_s, self._clock.wall()
        if self._arrived or self._wall_ahead_s is None or abs(wall_s - up_s - self._wall_ahead_s) > JUMP_S:
            return True
        if up_s - self.index.up_s >= min(
            max(SAVE_INTERVAL_S_MIN, (up_s - self._up_before_s) / UPTIME_LOST_PART), SAVE_INTERVAL_S_MAX
        ):
            return True
        return self.index.held.chunks > 0 and bool(await asyncio.to_thread(self.index.due, up_s, 1))

    async def save(self) -> None:
        """Save the running time and the arrival times of new chunks. Raises StoreError if the write fails."""
        arrived, self._arrived = self._arrived, {}
        up_s, wall_s = self.up_s, self._clock.wall()
        try:
            await self.index.write_using_reserve(self.index.save_time, up_s, wall_s, arrived)
        except BaseException:
            self._arrived = arrived | self._arrived
            raise
        self._wall_ahead_s = wall_s - up_s

    async def free(self) -> int:
        """Delete the chunks whose hold has expired, and return how many there were.

        Raises StoreError if a deletion fails; the next call retries the remaining chunks.
        """
        deleted, from_s = 0, -math.inf
        while True:
            async with self.freeing:
                due = await asyncio.to_thread(self.index.due, self.up_s, FREE_BATCH_CHUNKS, from_s)
                if not due:
                    return deleted
                await using_reserve(self.index.reserve, partial(self._store.delete_many, list(due)))
                await self.index.write_using_reserve(self.index.forget, list(due))
            self.changed.set()
            deleted, from_s = deleted + len(due), max(due.values())


def _is_root(data: Buffer) -> bool:
    """Return whether a chunk is the root of a catalog snapshot, which lists the snapshot's other chunks."""
    return bytes(memoryview(data).cast("B")[: len(ROOT_MARKER)]) == ROOT_MARKER
