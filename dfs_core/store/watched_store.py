"""A chunk store wrapper that reports the duration and the errors of every call (`model/storage_state.py`).

It also protects failed storage: while the node counts as failed, nothing is written, deleted or quarantined, and
callers get an error at once instead of joining the calls that hang.
"""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import TypeVar

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.model.ids import Address, before_partition
from dfs_core.model.storage_state import Operations, StorageWatch
from dfs_core.store.base import Buffer, ChunkStore, Summaries, Usage

T = TypeVar("T")

SAMPLE_CHUNKS = 16


class WatchedStore(ChunkStore):
    """A chunk store whose calls are the evidence for a `StorageWatch`. `StorageMonitor` acts on that evidence."""

    def __init__(self, store: ChunkStore, watch: StorageWatch) -> None:
        self._store, self._watch = store, watch
        self.is_in_service = True  # false while the cluster does without this store
        self.was_used = False  # chunks were read or written since this was last reset, or the store asks for a check
        self.asks_for_check = False  # the store has just begun to ask, so it may have found a loss
        self._checks_due = 0
        self.refused_bytes = 0  # the size of the last write for which there was no room
        self._sample: dict[Address, None] = {}  # some chunks that must be in the store, oldest first
        self._removals = self._removing = 0  # calls that have begun, and those in progress

    @contextmanager
    def _watching(self, operations: Operations, chunk: Address | None = None) -> Iterator[None]:
        """Watch a call. `chunk` is given if the call transfers the content of chunks, and is the first of them."""
        if not self.is_in_service and (operations is self._watch.writes or operations.hangs):
            raise StoreError(f"its storage has failed: {self._watch.current.reason}")
        self.was_used |= chunk is not None
        try:
            with operations.running():
                yield
        except (StoreFull, ChunkNotFound):
            raise
        except ChunkCorrupt:  # a disk that cannot read anything makes every chunk look damaged
            self._watch.suspect()
            raise
        except StoreError as error:
            if chunk is None:
                self._watch.suspect()
            else:
                self._watch.record_error(operations, chunk, str(error))
            raise
        if chunk is not None:
            operations.record_success()

    # -- writing

    @contextmanager
    def _writing(self, chunks: Sequence[tuple[Address, Buffer]]) -> Iterator[None]:
        try:
            with self._watching(self._watch.writes, chunks[0][0] if chunks else None):
                yield
        except StoreFull:
            self.refused_bytes = sum(memoryview(data).nbytes for _, data in chunks)
            raise

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        removals = self._removals_so_far()
        with self._writing([(address, data)]):
            new = await self._store.put(address, data, verify=verify)
        self._add_to_sample([address], removals)
        return new

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        removals = self._removals_so_far()
        with self._writing(chunks):
            new = await self._store.put_many(chunks, verify=verify)
        self._add_to_sample((address for address, _ in chunks), removals)
        return new

    async def settle(self, addresses: Sequence[Address]) -> None:
        with self._watching(self._watch.writes):
            await self._store.settle(addresses)

    async def _remove(self, addresses: Sequence[Address], call: Callable[[], Awaitable[T]]) -> T:
        with self._watching(self._watch.writes):
            for address in addresses:
                self._sample.pop(address, None)
            self._removals, self._removing = self._removals + 1, self._removing + 1
            try:
                return await call()
            finally:
                self._removing -= 1

    async def delete(self, address: Address) -> bool:
        return await self._remove([address], lambda: self._store.delete(address))

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._remove(addresses, lambda: self._store.delete_many(addresses))

    async def quarantine(self, address: Address) -> bool:
        return await self._remove([address], lambda: self._store.quarantine(address))

    async def probe(self, data: bytes) -> None:
        with self._watch.writes.running():
            await self._store.probe(data)

    # -- the sample

    def _removals_so_far(self) -> int:
        return -1 if self._removing else self._removals

    def _add_to_sample(self, addresses: Iterable[Address], removals: int) -> None:
        """Add chunks that a call has found or stored, unless a deletion may have overlapped with that call."""
        if removals == self._removals:
            for address in islice(addresses, SAMPLE_CHUNKS):
                self._sample.pop(
                    address, None
                )  # it may have just been replaced, and then proves nothing about the rest
                if len(self._sample) < SAMPLE_CHUNKS:
                    self._sample[address] = None

    def forget_sample(self) -> None:
        """Forget the sample, because chunks have vanished with one of several disks. The node has not failed."""
        self._sample.clear()
        self._removals += 1

    async def count_vanished(self) -> int:
        """Return how many chunks of the sample are gone, although this node has not deleted them.

        Unless the oldest one is gone, no other is looked up. Raises StoreError if the store is unusable.
        """
        with self._watch.reads.running():
            if not await self._store.lacking([*islice(self._sample, 1)]):
                return 0
            gone = [address for address in await self._store.lacking([*self._sample]) if address in self._sample]
        for address in gone:
            del self._sample[address]
        return len(gone)

    async def take_loss(self) -> bool:
        with self._watch.reads.running():
            return await self._store.take_loss()

    # -- reading

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        with self._watching(self._watch.reads, address):
            return await self._store.get(address, verify=verify)

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        self.was_used = True
        with self._watching(self._watch.reads):
            return await self._store.get_many(addresses, size_max)

    async def has(self, address: Address) -> bool:
        with self._watching(self._watch.reads):
            return await self._store.has(address)

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        with self._watching(self._watch.reads):
            return await self._store.which(addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        return await self._store.which_packed(addresses)

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        return await self._store.list_packed(after, limit)

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await self._listed(lambda: self._store.list_bucket(bucket, after, limit))

    async def _listed(self, call: Callable[[], Awaitable[list[tuple[Address, int]]]]) -> list[tuple[Address, int]]:
        removals = self._removals_so_far()
        with self._watching(self._watch.reads):
            page = await call()
        self._add_to_sample((address for address, _ in page), removals)
        return page

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await self._listed(lambda: self._store.list(after, limit))

    # -- the whole chunk store

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        with self._watching(self._watch.reads):
            found = await self._store.summarize(partitions, reread=reread)
        if found.sums and not self._sample:
            await self.list(before_partition(partitions.start), SAMPLE_CHUNKS)  # fills the sample
        return found

    def set_capacity(self, capacity_bytes: int) -> None:
        self._store.set_capacity(capacity_bytes)

    async def usage(self) -> Usage:
        with self._watching(self._watch.reads):
            usage = await self._store.usage()
        self.was_used |= usage.checks_due > 0
        self.asks_for_check |= usage.checks_due > self._checks_due
        self._checks_due = usage.checks_due
        return usage

    async def reclaim(self) -> None:
        await self._store.reclaim()

    async def recount(self) -> None:
        await self._store.recount()

    async def close(self) -> None:
        await self._store.close()
