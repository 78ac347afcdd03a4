"""One chunk store that is made of the chunk stores of a node's disks.

A new chunk goes to the disk that its partition belongs on (`model/copies/disk_placement.py`), or to the next one if
that is full. No table records this: each disk knows in memory which partitions it has chunks of, so a call wakes only
the disks that it needs. A lost disk is left out, so its chunks count as missing. Only without any disk do calls fail.

Callers do not see that a chunk moves (`disk_mover.py`), or is on two disks after a crash. While a partition moves, its
changes wait, and the old copies are deleted only after the calls that may have missed the new ones have ended.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from dataclasses import fields, replace
from functools import reduce
from typing import NamedTuple, TypeVar

from blake3 import blake3

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import PACKED_BYTES_MAX
from dfs_core.model.copies.disk_placement import disk_rank
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.model.space.fullness import is_full
from dfs_core.store.base import Buffer, ChunkStore, Summaries, Usage, size_of
from dfs_core.store.disks.node_disk import DiskLost, NodeDisk

T = TypeVar("T")
_Page = list[tuple[Address, int]]


class _Batch(NamedTuple):
    """Identifies chunks that a disk stores all or not at all: one file, or new chunks for a pack, or existing ones."""

    disk: NodeDisk
    file_index: int | None  # the position in the call of a chunk that gets a file of its own
    is_existing: bool


class MultiDiskStore(ChunkStore):
    """The chunks on all disks in `disks`. `NodeDisks` keeps that list."""

    def __init__(self, set_capacity: Callable[[int], None]) -> None:
        """`set_capacity` divides a capacity among the disks."""
        self.disks: Sequence[NodeDisk] = ()
        self._set_capacity = set_capacity
        self._calls: set[asyncio.Future[None]] = set()  # one for each call in progress
        self._moving: Collection[int] = ()  # partitions
        self._moved = asyncio.Event()

    # -- choosing disks

    @property
    def _alone(self) -> NodeDisk | None:
        """The data directory if there is no other disk. Its chunk store then gets every call unchanged."""
        return self.disks[0] if len(self.disks) == 1 and not self.disks[0].is_watched else None

    def _working(self) -> Sequence[NodeDisk]:
        """Return the disks that work. Raises StoreError if there is none."""
        if working := [disk for disk in self.disks if disk.works]:
            return working
        problems = "; ".join(f"{disk.path}: {disk.storage.reason}" for disk in self.disks)
        raise StoreError(f"no disk of this node works: {problems or 'all were removed'}")

    def _check_any_works(self) -> None:
        self._working()

    def ranked(self, partition: int) -> Sequence[NodeDisk]:
        """Return the disks that take chunks, starting with the one that `partition` belongs on."""
        disks = [disk for disk in self.disks if disk.takes_chunks]
        return sorted(disks, key=lambda disk: disk_rank(partition, disk.entry.id, disk.entry.share))

    async def _ask_holders(
        self,
        addresses: Sequence[Address],
        ask: Callable[[ChunkStore, Sequence[Address]], Awaitable[Sequence[T]]],
        *,
        writes: bool = False,
    ) -> dict[NodeDisk, Mapping[int, T]]:
        """Call `ask` on each disk for those of `addresses` that it may have. The results are keyed by index."""

        async def ask_disk(disk: NodeDisk, indexes: Sequence[int]) -> tuple[NodeDisk, Mapping[int, T]]:
            results = await disk.call(lambda store: ask(store, [addresses[index] for index in indexes]), writes=writes)
            return disk, dict(zip(indexes, results, strict=True))

        indexes_by_disk = {
            disk: [index for index, address in enumerate(addresses) if disk.has_partition(address.partition)]
            for disk in self._working()
        }
        calls = (ask_disk(disk, indexes) for disk, indexes in indexes_by_disk.items() if indexes)
        return dict(await self._gather(calls))

    async def _on_any_holder(
        self,
        addresses: Sequence[Address],
        ask: Callable[[ChunkStore, Sequence[Address]], Awaitable[Sequence[bool]]],
        *,
        writes: bool = False,
    ) -> list[bool]:
        """Return for each of `addresses` whether `ask` returns True on any disk."""
        if alone := self._alone:
            return [*await alone.call(lambda store: ask(store, addresses))]
        results_by_disk = await self._ask_holders(addresses, ask, writes=writes)
        return [any(results.get(index) for results in results_by_disk.values()) for index in range(len(addresses))]

    async def _gather(self, calls: Iterable[Awaitable[T]]) -> list[T]:
        """Run calls on several disks to their end, and return the results of the disks that were not lost."""
        results = await asyncio.gather(*calls, return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException) and not isinstance(result, DiskLost):
                raise result
        self._check_any_works()
        return [result for result in results if not isinstance(result, BaseException)]

    async def _on_all(self, work: Callable[[ChunkStore], Awaitable[T]]) -> list[T]:
        if alone := self._alone:
            return [await alone.call(work)]
        return await self._gather(disk.call(work) for disk in self._working())

    # -- keeping out of the way of moves

    @contextmanager
    def _in_progress(self) -> Iterator[None]:
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._calls.add(ended)
        try:
            yield
        finally:
            self._calls.remove(ended)
            ended.set_result(None)

    @asynccontextmanager
    async def _changing(self, addresses: Sequence[Address]) -> AsyncIterator[None]:
        while self._moving and any(address.partition in self._moving for address in addresses):
            await self._moved.wait()
        with self._in_progress():
            yield

    async def wait_for_calls(self) -> None:
        """Wait until the calls that are now in progress have ended."""
        if self._calls:
            await asyncio.wait(self._calls)

    @asynccontextmanager
    async def moving(self, partitions: Collection[int]) -> AsyncIterator[None]:
        """Keep all changes out of `partitions` during the block. Only one block may run at a time."""
        self._moving = partitions
        self._moved.clear()
        try:
            await self.wait_for_calls()
            yield
        finally:
            self._moving = ()
            self._moved.set()

    # -- writing

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        async with self._changing([address]):
            if alone := self._alone:
                return await alone.call(lambda store: store.put(address, data, verify=verify))
            return (await self._put([(address, data)], verify))[0]

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        async with self._changing([address for address, _ in chunks]):
            if alone := self._alone:
                return await alone.call(lambda store: store.put_many(chunks, verify=verify))
            return await self._put(chunks, verify)

    async def _put(self, chunks: Sequence[tuple[Address, Buffer]], verify: bool) -> list[bool]:
        """Store each chunk on the disk that has it already, or else on the first one that accepts it."""
        is_small = [size_of(data) <= PACKED_BYTES_MAX for _, data in chunks]
        held = await self._ask_holders([address for address, _ in chunks], lambda store, some: store.which(some))
        untried_disks: list[list[NodeDisk]] = []  # for each chunk, the best first
        for index, (address, _) in enumerate(chunks):
            holders = [disk for disk in held if held[disk].get(index)]
            others = [disk for disk in self.ranked(address.partition) if disk not in holders]
            untried_disks.append(holders + others)
        was_new: dict[int, bool] = {}  # by the index of each chunk that is stored
        errors: list[StoreError] = []

        async def put_on(disk: NodeDisk, indexes: Sequence[int]) -> None:
            batch = [(chunks[index][0], bytes(chunks[index][1])) for index in indexes]
            first_address, _ = batch[0]
            try:
                results = await disk.call(
                    lambda store: store.put_many(batch, verify=verify), writes=True, chunk=first_address
                )
                was_new.update(zip(indexes, results, strict=True))
            except DiskLost:
                pass
            except StoreError as error:
                errors.append(error)

        while waiting := [index for index in range(len(chunks)) if index not in was_new]:
            indexes_by_batch: dict[_Batch, list[int]] = {}
            for index in waiting:
                if not untried_disks[index]:
                    self._check_any_works()
                    if errors:
                        raise errors[0]
                    raise StoreFull("no disk of this node takes chunks; add a disk")
                disk = untried_disks[index].pop(0)
                file_index = None if is_small[index] else index
                is_existing = held.get(disk, {}).get(index, False)
                indexes_by_batch.setdefault(_Batch(disk, file_index, is_existing), []).append(index)
            await self._gather(put_on(batch.disk, indexes) for batch, indexes in indexes_by_batch.items())
        return [was_new[index] for index in range(len(chunks))]

    async def settle(self, addresses: Sequence[Address]) -> None:
        async with self._changing(addresses):
            # Only the data directory can have unsettled chunks, from a time when it was alone.
            data_dirs = [disk for disk in self.disks if not disk.entry.id and disk.works]
            for disk in data_dirs:
                with suppress(DiskLost):
                    await disk.call(lambda store: store.settle(addresses), writes=True)

    async def delete(self, address: Address) -> bool:
        async def delete(store: ChunkStore, _: Sequence[Address]) -> list[bool]:
            return [await store.delete(address)]

        async with self._changing([address]):
            return (await self._on_any_holder([address], delete, writes=True))[0]

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        async with self._changing(addresses):
            return await self._on_any_holder(addresses, lambda store, some: store.delete_many(some), writes=True)

    async def quarantine(self, address: Address) -> bool:
        async def quarantine(store: ChunkStore, _: Sequence[Address]) -> list[bool]:
            return [await store.quarantine(address)]

        async with self._changing([address]):
            (moved,) = await self._on_any_holder([address], quarantine, writes=True)
            return moved and (self._alone is not None or not await self.has(address))  # another disk may have it, too

    async def probe(self, data: bytes) -> None:
        """Test one disk after another until one passes. Each disk is also judged on its own."""
        errors: list[StoreError] = []
        for disk in sorted(self._working(), key=lambda disk: (disk.entry.leaving, disk.is_stalled)):
            try:
                return await disk.call(lambda store: disk.probe(store, data), writes=True)  # noqa: B023 - awaited here
            except StoreError as error:
                errors.append(error)
        raise next((error for error in errors if isinstance(error, StoreFull)), errors[0])

    # -- reading

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        with self._in_progress():
            if alone := self._alone:
                return await alone.call(lambda store: store.get(address, verify=verify))
            problem: Exception | None = None
            holders = [disk for disk in self.disks if disk.works and disk.has_partition(address.partition)]
            for disk in holders:
                try:
                    return await disk.call(lambda store: store.get(address, verify=verify), chunk=address)
                except (ChunkNotFound, DiskLost):
                    continue
                except (ChunkCorrupt, StoreError) as error:
                    problem = error
        for disk in self.disks:
            if not disk.works:
                data = await disk.salvage(address)
                if data is not None:
                    return data
        self._check_any_works()
        raise problem or ChunkNotFound(str(address), "this node has no copy")

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        with self._in_progress():
            if alone := self._alone:
                return await alone.call(lambda store: store.get_many(addresses, size_max))
            results_by_disk = await self._ask_holders(addresses, lambda store, some: store.get_many(some, size_max))
        copies = [(index, data) for results in results_by_disk.values() for index, data in results.items() if data]
        contents: list[bytes | None] = [None] * len(addresses)
        room_bytes = size_max  # each disk has applied the limit only to its own chunks
        for index, data in sorted(copies):
            if contents[index] is None and len(data) <= room_bytes:
                contents[index] = data
                room_bytes -= len(data)
        return contents

    async def has(self, address: Address) -> bool:
        async def has(store: ChunkStore, _: Sequence[Address]) -> list[bool]:
            return [await store.has(address)]

        with self._in_progress():
            return (await self._on_any_holder([address], has))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        with self._in_progress():
            return await self._on_any_holder(addresses, lambda store, some: store.which(some))

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        with self._in_progress():
            return await self._on_any_holder(addresses, lambda store, some: store.which_packed(some))

    async def lacking(self, addresses: Sequence[Address]) -> Sequence[Address]:
        async def has(store: ChunkStore, some: Sequence[Address]) -> list[bool]:
            lacking = set(await store.lacking(some))
            return [address not in lacking for address in some]

        with self._in_progress():
            present = await self._on_any_holder(addresses, has)
        return [address for address, is_here in zip(addresses, present, strict=True) if not is_here]

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        # A position begins with the random id of its pack, and a page ends with the pack, so pages do not overlap.
        pages = await self._on_all(lambda store: store.list_packed(after, limit))
        return min((page for page in pages if page), default=[])

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> _Page:
        with self._in_progress():
            if alone := self._alone:
                return await alone.call(lambda store: store.list_bucket(bucket, after, limit))
            pages = await self._gather(
                disk.call(lambda store: store.list_bucket(bucket, after, limit))
                for disk in self._working()
                if disk.has_partition(bucket)
            )
        return sorted({address: size for page in pages for address, size in page}.items())[:limit]

    # -- the whole chunk store

    def set_capacity(self, capacity_bytes: int) -> None:
        self._set_capacity(capacity_bytes)

    async def usage(self) -> Usage:
        if alone := self._alone:
            alone.last_usage = await alone.call(lambda store: store.usage())
            return alone.last_usage
        await asyncio.gather(*(disk.usage() for disk in self.disks if disk.works))
        return _total(
            [disk.last_usage for disk in self.disks if disk.takes_chunks],
            [disk.last_usage for disk in self.disks if disk.works and disk.entry.leaving],
        )

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        with self._in_progress():
            if alone := self._alone:
                return await alone.call(lambda store: store.summarize(partitions, reread=reread))
            divided = self._divided(partitions)
            summaries = await self._gather(
                disk.call(lambda store: store.summarize(partitions, reread=reread))
                for disk in self._working()
                if len(partitions) > 1 or disk.has_partition(partitions.start)
            )
            divided |= self._divided(partitions)  # again, since chunks may be moving
            return reduce(Summaries.plus, summaries, Summaries(partitions.stop, {}, divided))

    def _divided(self, partitions: range) -> frozenset[int]:
        """Return the partitions that are on several disks, and so may have a chunk twice."""
        disks = self._working()
        divided = set()
        for partition in partitions:
            holders = [disk for disk in disks if disk.has_partition(partition)]
            if len(holders) > 1:
                divided.add(partition)
        return frozenset(divided)

    async def reclaim(self) -> None:
        await self._unwatched(lambda store: store.reclaim())

    async def recount(self) -> None:
        await self._unwatched(lambda store: store.recount())

    async def _unwatched(self, work: Callable[[ChunkStore], Awaitable[None]]) -> None:
        if alone := self._alone:
            await alone.call(work)
        else:
            await self._gather(disk.call_unwatched(work) for disk in self._working())

    async def take_loss(self) -> bool:
        if alone := self._alone:
            return await alone.call(lambda store: store.take_loss())
        to_check = []  # the other disks may sleep
        for disk in self._working():
            was_used = disk.take_use()
            if was_used or disk.last_usage.checks_due:
                to_check.append(disk)
        return any(await self._gather(disk.call(lambda store: store.take_loss()) for disk in to_check))

    async def close(self) -> None:
        if alone := self._alone:
            await alone.close()
        else:
            await asyncio.gather(*(disk.close() for disk in self.disks))

    async def list(self, after: Address | None, limit: int) -> _Page:
        if alone := self._alone:
            with self._in_progress():
                return await alone.call(lambda store: store.list(after, limit))
        if limit < 1:
            raise ValueError(f"cannot list chunks: the argument 'limit' must be at least one chunk, not {limit}")
        page: _Page = []
        self._check_any_works()
        for partition in range(after.partition if after else 0, PARTITION_COUNT):
            if any(disk.works and disk.has_partition(partition) for disk in self.disks):
                after_in_partition = after if after and after.partition == partition else None
                page += await self.list_bucket(partition, after_in_partition, limit - len(page))
                if len(page) == limit:
                    break
        return page


def _total(staying: Sequence[Usage], leaving: Sequence[Usage]) -> Usage:
    """Add up the usage of disks. Free space counts once for each file system, and not if leaving chunks need it."""
    by_file_system: dict[str, list[Usage]] = {}
    for usage in staying:
        by_file_system.setdefault(usage.disk, []).append(usage)
    groups = by_file_system.values()
    free_bytes = 0
    disk_free_bytes = 0
    for group in groups:
        file_system_free_bytes = min(usage.disk_free_bytes for usage in group)
        # The remains of several full disks do not add up to room for a chunk.
        with_room = [usage for usage in group if not is_full(usage.free_bytes, usage.capacity_bytes)]
        free_bytes += min(file_system_free_bytes, sum(usage.free_bytes for usage in with_room))
        disk_free_bytes += file_system_free_bytes
    if not free_bytes:  # all disks are full, so report the largest remainder
        free_bytes = max((usage.free_bytes for usage in staying), default=0)
    leaving_bytes = sum(usage.stored_bytes for usage in leaving)
    counters = [field.name for field in fields(Usage) if field.type == "int"]
    sums = {name: sum(getattr(usage, name) for usage in (*staying, *leaving)) for name in counters}
    file_systems = sorted(by_file_system)
    is_one_file_system = len(file_systems) == 1
    return replace(
        Usage(**sums),  # type: ignore[arg-type]
        capacity_bytes=sum(usage.capacity_bytes for usage in staying),
        free_bytes=max(0, free_bytes - leaving_bytes),
        disk=file_systems[0] if is_one_file_system else blake3(" ".join(file_systems).encode()).hexdigest(8),
        disk_free_bytes=max(0, disk_free_bytes - leaving_bytes),
        disk_is_pool=is_one_file_system and staying[0].disk_is_pool,
        reserve_bytes=sum(max(usage.reserve_bytes for usage in group) for group in groups),
        reserve_used_bytes=sum(max(usage.reserve_used_bytes for usage in group) for group in groups),
    )
