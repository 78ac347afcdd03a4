"""Move chunks to the disks that their partitions belong on.

A chunk is read and verified, written durably to the new disk, and only then deleted from the old one. Nothing records
the progress: after a crash the partition is still on the old disk, so the move is repeated, and finds the copy.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import islice, takewhile

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import MIB
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.model.space.fullness import is_full
from dfs_core.store.base import intact
from dfs_core.store.disks.multi_disk_store import MultiDiskStore
from dfs_core.store.disks.node_disk import DiskStore, NodeDisk

REPAIR_WAIT_S = 20  # for the next replacement of a chunk that cannot be read
STEP_BYTES, STEP_CHUNKS, STEP_PARTITIONS = 32 * MIB, 1024, 64  # uploads to these partitions wait for one step
NO_ROOM = "no other disk has room"


class DiskMover:
    """Moves the misplaced chunks of one disk, in steps. `problem` says why some had to stay."""

    def __init__(self, store: MultiDiskStore, source: NodeDisk, on_damage: Callable[[], None]) -> None:
        """`on_damage` is called when a chunk has turned out to be damaged or unreadable, and counts as missing."""
        self._store, self._source, self._on_damage = store, source, on_damage
        present = [partition for partition in range(PARTITION_COUNT) if source.has_partition(partition)]
        self._partitions = deque(
            partition for partition in present if source.entry.leaving or [source] != store.ranked(partition)[:1]
        )
        self._bytes_each = source.last_usage.stored_bytes / max(1, len(present))
        self._after: Address | None = None  # the last chunk of the first partition that has been dealt with
        self._refusing: set[NodeDisk] = set()  # disks that are not tried again
        self.problem = ""
        self.has_failed = False  # it has ended, and chunks have stayed that should have left

    @property
    def has_work(self) -> bool:
        return bool(self._partitions)

    @property
    def remaining_bytes(self) -> int:
        """An estimate of what is still to be moved."""
        return int(len(self._partitions) * self._bytes_each)

    @property
    def failure(self) -> str:
        """The `problem`, unless it is only that the chunks of a disk that stays have no better place."""
        return self.problem if self.has_failed or self.problem != NO_ROOM else ""

    def give_up(self, problem: str) -> None:
        self._partitions.clear()
        self.problem, self.has_failed = problem, True

    def _targets(self, partition: int) -> list[NodeDisk]:
        better = takewhile(lambda disk: disk is not self._source, self._store.ranked(partition))
        return [disk for disk in better if disk not in self._refusing]

    async def step(self) -> None:
        """Move the next few chunks. Raises StoreError if the source cannot be read or changed."""
        while self._partitions and all(_is_full(disk) for disk in self._targets(self._partitions[0])):
            self._partitions.popleft()  # without waking the disk
            self._after, self.problem = None, self.problem or NO_ROOM
        if not self._partitions:
            return
        partitions = [*islice(self._partitions, STEP_PARTITIONS)]
        async with self._store.moving(frozenset(partitions)):
            batch, finished, after = await self._list(partitions)
            copied = await self._copy(await self._read(batch))
            await self._store.wait_for_calls()
            # A disk that was lost meanwhile may never return with its copies.
            moved = [address for disk, addresses in copied.items() if disk.works for address in addresses]

            async def delete(store: DiskStore) -> None:
                await store.delete_many(moved)
                await store.drop_empty_partitions(partitions[:finished])

            await self._source.call(delete, writes=True)
        for _ in range(finished):
            self._partitions.popleft()
        self._after = after

    async def is_source_empty(self) -> bool:
        """Return whether the source can go: no chunk depends on it, not even an unreadable or unflushed one."""

        async def is_empty(store: DiskStore) -> bool:
            await store.flush()
            return not await store.list(None, 1)

        if not await self._source.call(is_empty, writes=True):
            self.give_up(self.problem or "some of its chunks are left")
        elif count := await self._count_unreplaced():
            self.give_up(f"{count:,} of its chunks cannot be read, and no other node has supplied a copy")
        return not self.has_failed

    async def wait_for_repair(self, interrupt: asyncio.Event) -> None:
        """Wait while the cluster replaces the chunks that could not be read, or until `interrupt` is set."""
        if self.problem or interrupt.is_set():
            return
        count = await self._count_unreplaced()
        waited_s = 0
        while count and waited_s < REPAIR_WAIT_S and not interrupt.is_set():
            if await self._source.call(lambda store: store.list(None, 1)):
                interrupt.set()  # some can be read now, so the move is planned again
            await asyncio.sleep(1)
            before = count
            count = await self._count_unreplaced()
            waited_s = 0 if count < before else waited_s + 1

    async def _count_unreplaced(self) -> int:
        """Count the chunks whose bytes are on the source, readable or not, and on no disk that stays."""
        left = await self._source.call(lambda store: store.remaining())
        for disk in self._store.disks:
            if left and disk.takes_chunks:
                left = await disk.call(lambda store: store.lacking(left))  # noqa: B023 - awaited here
        return len(left)

    async def _list(self, partitions: Sequence[int]) -> tuple[list[Address], int, Address | None]:
        """Return the chunks for one step, how many of `partitions` it finishes, and its last chunk of the next one."""
        batch: list[Address] = []
        size_bytes = 0
        for finished, partition in enumerate(partitions):
            for address, size in await self._page(partition, None if finished else self._after):
                batch.append(address)
                size_bytes += size
                if size_bytes >= STEP_BYTES or len(batch) == STEP_CHUNKS:
                    return batch, finished, address
        return batch, len(partitions), None

    async def _page(self, partition: int, after: Address | None) -> list[tuple[Address, int]]:
        return await self._source.call(lambda store: store.list_bucket(partition, after, STEP_CHUNKS))

    async def _read(self, addresses: Sequence[Address]) -> dict[Address, bytes]:
        """Return the intact ones of these chunks. Damaged ones are quarantined."""
        packed = await self._source.call(lambda store: store.get_many(addresses))
        chunks = {}
        for address, data in zip(addresses, await asyncio.to_thread(intact, addresses, packed), strict=True):
            with suppress(ChunkNotFound, ChunkCorrupt):
                chunks[address] = bytes(data) or await self._read_one(address)
        return chunks

    async def _read_one(self, address: Address) -> bytes:
        try:
            return await self._source.call(lambda store: store.get(address), chunk=address)
        except ChunkCorrupt:
            await self._source.call(lambda store: store.quarantine(address), writes=True)
            self._on_damage()
            raise

    async def _copy(self, chunks: dict[Address, bytes]) -> dict[NodeDisk, list[Address]]:
        """Write each chunk durably to the first of its targets that accepts it, and return where they are."""
        copied: dict[NodeDisk, list[Address]] = {}
        choices = {address: self._targets(address.partition) for address in chunks}
        while choices := {address: disks for address, disks in choices.items() if disks}:
            batches: dict[NodeDisk, list[Address]] = {}
            for address, disks in choices.items():
                batches.setdefault(disks.pop(0), []).append(address)
            for disk, addresses in batches.items():
                for address in await self._write(disk, [(address, chunks[address]) for address in addresses]):
                    copied.setdefault(disk, []).append(address)
                    del choices[address]
        return copied

    async def _write(self, disk: NodeDisk, batch: Sequence[tuple[Address, bytes]]) -> list[Address]:
        """Write as many of the chunks as fit on `disk`, and return these."""

        async def write(store: DiskStore) -> None:
            await store.put_many(batch, verify=False)
            await store.flush()

        try:
            await disk.call(write, writes=True, chunk=batch[0][0])
        except StoreError as error:
            if isinstance(error, StoreFull) and (half := len(batch) // 2):
                written = await self._write(disk, batch[:half])
                return written if disk in self._refusing else written + await self._write(disk, batch[half:])
            self._refusing.add(disk)
            self.problem = NO_ROOM if isinstance(error, StoreFull) else str(error)
            return []
        return [address for address, _ in batch]


def _is_full(disk: NodeDisk) -> bool:
    return is_full(disk.last_usage.free_bytes, disk.last_usage.capacity_bytes)
