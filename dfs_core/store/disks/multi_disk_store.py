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
from typing import TypeVar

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


class MultiDiskStore(ChunkStore):
    """The chunks on all disks in `disks`. `NodeDisks` keeps that list."""

    def __init__(self, set_capacity: Callable[[int], None]) -> None:
        """`set_capacity` divides a capacity among the disks."""
        self.disks: Sequence[NodeDisk] = ()
        self._set_capacity = set_capacity
        self._calls: set[asyncio.Future[None]] = set()  # one for each call in progress
        self._moving: Collection[int] = ()
        self._moved = asyncio.Event()

    # -- choosing disks

    @property
    def _alone(self) -> NodeDisk | None:
        """The data directory if there is no other disk. Its chunk store then gets every call unchanged."""
        return self.disks[0] if len(self.disks) == 1 and not self.disks[0].is_watched else None

    def _working(self) -> Sequence[NodeDisk]:
        if working := [disk for disk in self.disks if disk.works]:
            return working
        problems = "; ".join(f"{disk.path}: {disk.storage.reason}" for disk in self.disks)
        raise StoreError(f"no disk of this node works: {problems or 'all were removed'}")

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

        async def on(disk: NodeDisk, indexes: Sequence[int]) -> tuple[NodeDisk, Mapping[int, T]]:
            found = await disk.call(lambda store: ask(store, [addresses[index] for index in indexes]), writes=writes)
            return disk, dict(zip(indexes, found, strict=True))

        asked = {
            disk: [index for index, address in enumerate(addresses) if disk.has_partition(address.partition)]
            for disk in self._working()
        }
        return dict(await self._gather(on(disk, indexes) for disk, indexes in asked.items() if indexes))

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
        found = (await self._ask_holders(addresses, ask, writes=writes)).values()
        return [any(each.get(index) for each in found) for index in range(len(addresses))]

    async def _gather(self, calls: Iterable[Awaitable[T]]) -> list[T]:
        """Run calls on several disks to their end, and return the results of the disks that were not lost."""
        results = await asyncio.gather(*calls, return_exceptions=True)
        for result in results:
            if isinstance(result, BaseException) and not isinstance(result, DiskLost):
                raise result
        self._working()
        return [result for result in results if not isinstance(result, BaseException)]

    async def _on_all(self, work: Callable[[ChunkStore], Awaitable[T]]) -> list[T]:
        if alone := self._alone:
            return [await alone.call(work)]
        return await self._gather(disk.call(work) for disk in self._working())

    # -- keeping out of the way of moves

    @contextmanager
    def _in_progress(self) -> Iterator[None]:
        self._calls.add(ended := asyncio.get_running_loop().create_future())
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
        choices = {
            index: [
                *dict.fromkeys([*(disk for disk in held if held[disk].get(index)), *self.ranked(address.partition)])
            ]
            for index, (address, _) in enumerate(chunks)
        }
        new: dict[int, bool] = {}
        errors: list[StoreError] = []

        async def put_on(disk: NodeDisk, indexes: Sequence[int]) -> None:
            batch = [(chunks[index][0], bytes(chunks[index][1])) for index in indexes]
            try:
                stored = await disk.call(lambda on: on.put_many(batch, verify=verify), writes=True, chunk=batch[0][0])
                new.update(zip(indexes, stored, strict=True))
            except DiskLost:
                pass
            except StoreError as error:
                errors.append(error)

        while waiting := [index for index in choices if index not in new]:
            # Each batch is stored whole or not at all: it is one file, or new chunks for a pack, or existing ones.
            batches: dict[tuple[NodeDisk, int, bool], list[int]] = {}
            for index in waiting:
                if not choices[index]:
                    self._working()
                    raise errors[0] if errors else StoreFull("no disk of this node takes chunks; add a disk")
                disk = choices[index].pop(0)
                key = disk, -1 if is_small[index] else index, held.get(disk, {}).get(index, False)
                batches.setdefault(key, []).append(index)
            await self._gather(put_on(disk, indexes) for (disk, _, _), indexes in batches.items())
        return [new[index] for index in range(len(chunks))]

    async def settle(self, addresses: Sequence[Address]) -> None:
        async with self._changing(addresses):
            for disk in [each for each in self.disks if not each.entry.id and each.works]:  # it was alone at the time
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
            for disk in [each for each in self.disks if each.works and each.has_partition(address.partition)]:
                try:
                    return await disk.call(lambda store: store.get(address, verify=verify), chunk=address)
                except (ChunkNotFound, DiskLost):
                    continue
                except (ChunkCorrupt, StoreError) as error:
                    problem = error
        for disk in self.disks:
            if not disk.works and (data := await disk.salvage(address)) is not None:
                return data
        self._working()
        raise problem or ChunkNotFound(str(address), "this node has no copy")

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        with self._in_progress():
            if alone := self._alone:
                return await alone.call(lambda store: store.get_many(addresses, size_max))
            read = await self._ask_holders(addresses, lambda store, some: store.get_many(some, size_max))
        found: list[bytes | None] = [None] * len(addresses)
        for index, data in sorted((index, data) for each in read.values() for index, data in each.items() if data):
            if found[index] is None and len(data) <= size_max:
                found[index], size_max = data, size_max - len(data)
        return found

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
            found = await self._on_any_holder(addresses, has)
        return [address for address, is_here in zip(addresses, found, strict=True) if not is_here]

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        # A position begins with the random id of its pack, and a page ends with the pack, so pages do not overlap.
        return min(filter(None, await self._on_all(lambda store: store.list_packed(after, limit))), default=[])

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
            divided = self._divided(partitions)  # also afterwards, since chunks may be moving
            found = await self._gather(
                disk.call(lambda store: store.summarize(partitions, reread=reread))
                for disk in self._working()
                if len(partitions) > 1 or disk.has_partition(partitions.start)
            )
            return reduce(Summaries.plus, found, Summaries(partitions.stop, {}, divided | self._divided(partitions)))

    def _divided(self, partitions: range) -> frozenset[int]:
        """Return the partitions that are on several disks, and so may have a chunk twice."""
        disks = self._working()
        return frozenset(each for each in partitions if sum(disk.has_partition(each) for disk in disks) > 1)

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
        used = [disk for disk in self._working() if disk.take_use() or disk.last_usage.checks_due]
        return any(await self._gather(disk.call(lambda store: store.take_loss()) for disk in used))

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
        self._working()
        for partition in range(after.partition if after else 0, PARTITION_COUNT):
            if any(disk.works and disk.has_partition(partition) for disk in self.disks):
                first = after if after and after.partition == partition else None
                page += await self.list_bucket(partition, first, limit - len(page))
                if len(page) == limit:
                    break
        return page


def _total(staying: Sequence[Usage], leaving: Sequence[Usage]) -> Usage:
    """Add up the usage of disks. Free space counts once for each file system, and not if leaving chunks need it."""
    by_file_system: dict[str, list[Usage]] = {}
    for usage in staying:
        by_file_system.setdefault(usage.disk, []).append(usage)
    groups = by_file_system.values()
    on_disk = [min(each.disk_free_bytes for each in group) for group in groups]
    free = sum(
        min(room, sum(each.free_bytes for each in group if not is_full(each.free_bytes, each.capacity_bytes)))
        for group, room in zip(groups, on_disk, strict=True)
    )  # the remains of several full disks do not add up to room for a chunk
    free = free or max((each.free_bytes for each in staying), default=0)
    needed = sum(each.stored_bytes for each in leaving)
    counts = [field.name for field in fields(Usage) if field.type == "int"]
    ids = sorted(by_file_system)
    return replace(
        Usage(**{name: sum(getattr(each, name) for each in (*staying, *leaving)) for name in counts}),  # type: ignore[arg-type]
        capacity_bytes=sum(each.capacity_bytes for each in staying),
        free_bytes=max(0, free - needed),
        disk=ids[0] if len(ids) == 1 else blake3(" ".join(ids).encode()).hexdigest(8),
        disk_free_bytes=max(0, sum(on_disk) - needed),
        disk_is_pool=len(ids) == 1 and staying[0].disk_is_pool,
        reserve_bytes=sum(max(each.reserve_bytes for each in group) for group in groups),
        reserve_used_bytes=sum(max(each.reserve_used_bytes for each in group) for group in groups),
    )
