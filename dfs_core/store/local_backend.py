"""The chunks in a node's folder: small ones share packs (`Packs`), each larger one is a file (`ChunkFiles`).

Small chunks that are stored at the same time are written and synced together: while one group is written, the next one
collects. An older release stored small chunks as files, too; these stay where they are.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import sys
import threading
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

from dfs_core.disk.errors import is_damage, our_errors
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import MIB, PACKED_BYTES_MAX
from dfs_core.model.ids import BUCKET_COUNT, Address, before_bucket
from dfs_core.store.base import Buffer, ChunkStore, Durability, Usage, check_content, size_of
from dfs_core.store.blocking_io import AddressLocks, finish_in_thread, finished
from dfs_core.store.chunk_files import ChunkFiles
from dfs_core.store.durable_io import Disk
from dfs_core.store.packs import Packs

_log = logging.getLogger(__name__)

_HERE = "this node"
_GROUP_BYTES = 8 * MIB  # written and synced together; more only if one call brings more
_PACE = 2.0  # a step of giving space back is followed by a pause this many times as long
_WORTH = 4  # deleted chunks that take more than this part of the free room are worth more work
RETRY_S = 10.0  # after a step that failed


@dataclass(frozen=True, slots=True)
class _Batch:
    """The chunks of one call."""

    chunks: Sequence[tuple[Address, Buffer]]
    size_bytes: int
    verify: bool
    done: asyncio.Future[list[bool]]


class FileChunkStore(ChunkStore):
    """Created by `open`; only one process may use the folder (`DataFolder` locks it)."""

    def __init__(self, chunks: ChunkFolder, packed_bytes: int) -> None:
        self._chunks, self._packed_bytes = chunks, packed_bytes
        self._waiting: list[_Batch] = []
        self._writer: asyncio.Task[None] | None = None
        self._compacting: asyncio.Task[None] | None = None

    @classmethod
    async def open(
        cls,
        folder: Path,
        *,
        capacity_bytes: int | None = None,
        durability: Durability = "durable",
        disk: Disk | None = None,
        packed_bytes: int = PACKED_BYTES_MAX,
    ) -> FileChunkStore:
        """Open the store in `folder`, or create it. All existing chunks are durable once this returns.

        `capacity_bytes`: by default the whole file system. `packed_bytes`: chunks up to this size share packs; -1 for
        none. StoreError: the folder is missing or cannot be used.
        """
        chunks = ChunkFolder(folder, capacity_bytes=capacity_bytes, durability=durability, disk=disk or Disk())
        await finish_in_thread(chunks.open)
        store = cls(chunks, packed_bytes)
        store.compact_soon()
        return store

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        if size_of(data) > self._packed_bytes:
            return await self._put_file(address, data, verify)
        return (await self._put_together([(address, data)], verify))[0]

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        if all(size_of(data) <= self._packed_bytes for _, data in chunks):
            return await self._put_together(chunks, verify) if chunks else []
        return await super().put_many(chunks, verify=verify)

    async def _put_file(self, address: Address, data: Buffer, verify: bool = True, *, sync: bool = True) -> bool:
        with self._compacting_when_full():
            return await finish_in_thread(self._chunks.put_file, address, data, verify, sync=sync)

    @contextlib.contextmanager
    def _compacting_when_full(self) -> Iterator[None]:
        """Deleted chunks may take the space that a store lacks."""
        try:
            yield
        except StoreFull:
            self.compact_soon()
            raise

    async def _put_together(self, chunks: Sequence[tuple[Address, Buffer]], verify: bool) -> list[bool]:
        self._chunks.check_open()
        done: asyncio.Future[list[bool]] = asyncio.get_running_loop().create_future()
        self._waiting.append(_Batch(chunks, sum(len(data) for _, data in chunks), verify, done))
        if self._writer is None:
            self._writer = asyncio.create_task(self._write_waiting(), name="store-chunks")
        with self._compacting_when_full():
            return await finished(done)

    async def _write_waiting(self) -> None:
        group: list[_Batch] = []
        try:
            while self._waiting:
                sizes = itertools.accumulate(batch.size_bytes for batch in self._waiting)
                count = max(1, sum(size <= _GROUP_BYTES for size in sizes))
                group, self._waiting = self._waiting[:count], self._waiting[count:]
                for batch, answer in zip(group, await finish_in_thread(self._chunks.put_packed, group), strict=True):
                    if isinstance(answer, BaseException):
                        batch.done.set_exception(answer)
                    else:
                        batch.done.set_result(answer)
        except BaseException as error:  # a bug, or the event loop ends: nobody waits for ever
            for batch in (*group, *self._waiting):
                if not batch.done.done():
                    batch.done.set_exception(error) if isinstance(error, Exception) else batch.done.cancel()
            self._waiting = []
            raise
        finally:
            self._writer = None

    async def put_unsynced(self, address: Address, data: Buffer) -> bool:
        if size_of(data) <= self._packed_bytes:
            return await self.put(address, data)
        return await self._put_file(address, data, sync=False)

    async def settle(self, addresses: Sequence[Address]) -> None:
        await finish_in_thread(self._chunks.files.settle, addresses)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        return await finish_in_thread(self._chunks.get, address, verify)

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        return await finish_in_thread(self._chunks.packs.read_many, addresses, size_max)

    async def has(self, address: Address) -> bool:
        return (await self.which([address]))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        return await finish_in_thread(self._chunks.which, addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        return [self._chunks.packs.size_of(address) is not None for address in addresses]

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        return await finish_in_thread(self._chunks.packs.in_order, after, limit)

    async def delete(self, address: Address) -> bool:
        was_here = await finish_in_thread(self._chunks.delete, address)
        self.compact_soon()
        return was_here

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        were_packed = await finish_in_thread(self._chunks.delete_packed, addresses)
        others = iter(
            await super().delete_many([each for each, was in zip(addresses, were_packed, strict=True) if not was])
        )
        self.compact_soon()
        return [was or next(others) for was in were_packed]

    async def quarantine(self, address: Address) -> bool:
        return await finish_in_thread(self._chunks.quarantine, address)

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await finish_in_thread(self._chunks.page, after, limit, bucket)

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        if limit < 1:
            raise ValueError(f"a page has at least one chunk, got {limit}")
        return await finish_in_thread(self._chunks.page, after, limit)

    def set_capacity(self, capacity_bytes: int) -> None:
        self._chunks.files.set_capacity(capacity_bytes)

    async def usage(self) -> Usage:
        found = await finish_in_thread(self._chunks.files.usage)
        if self._chunks.lacks_room(found):  # other nodes learn this, and send no chunk that would be refused
            self.compact_soon()
        return found

    async def recount(self) -> None:
        await finish_in_thread(self._chunks.recount)

    async def compact(self) -> None:
        """Give the space of deleted chunks back now. StoreError."""
        while await self.compact_a_little():
            pass

    async def compact_a_little(self) -> bool:
        """Do a step of `compact`. False: there is nothing to do."""
        return await finish_in_thread(self._chunks.compact)

    async def close(self) -> None:
        if self._compacting is not None:
            self._compacting.cancel()
            await asyncio.wait([self._compacting])
        await finish_in_thread(self._chunks.close)

    def compact_soon(self) -> None:
        """Give the space of deleted chunks back in the background, unless that is under way."""
        if self._compacting is None or self._compacting.done():
            self._compacting = asyncio.create_task(self._compact(), name="compact-packs")

    async def _compact(self) -> None:
        """Give the space of deleted chunks back, slowly."""
        loop, said = asyncio.get_running_loop(), ""
        while True:
            try:
                begun = loop.time()
                while await self.compact_a_little():
                    await asyncio.sleep(_PACE * (loop.time() - begun))
                    begun = loop.time()
                return
            except StoreError as error:
                level, said = logging.DEBUG if str(error) == said else logging.WARNING, str(error)
                _log.log(level, "the space of deleted chunks is not free yet: %s", error)
                await asyncio.sleep(RETRY_S)


class ChunkFolder:
    """The blocking implementation. Calls may run in many threads at once. Promises and errors as for `ChunkStore`."""

    def __init__(self, folder: Path, *, capacity_bytes: int | None, durability: Durability, disk: Disk) -> None:
        self._folder, self._disk, self._durable = str(folder), disk, durability == "durable"
        self.packs = Packs(self._folder, disk, durable=self._durable)
        self.files = ChunkFiles(
            folder,
            capacity_bytes=capacity_bytes,
            durability=durability,
            disk=disk,
            others=lambda: self.packs.held,
        )
        self._busy = AddressLocks(threading.Condition())  # of chunks in packs, or on their way there
        self._closed = False

    def open(self) -> None:
        self.files.open()
        with our_errors(self._folder):
            self.packs.open()

    def close(self) -> None:
        self._closed = True
        self.files.close()
        with our_errors(self._folder):
            self.packs.close()

    def _changing(self, *addresses: Address) -> contextlib.AbstractContextManager[None]:
        return self._busy.all_locked(set(addresses), self.check_open)

    def check_open(self) -> None:
        if self._closed:
            raise ValueError("the chunk store is closed")

    # -- storing

    def put_file(self, address: Address, data: Buffer, verify: bool, *, sync: bool = True) -> bool:
        """Store a chunk as a file."""
        if self.packs.size_of(address) is not None:  # a wrong one, or the limit was higher
            with self._changing(address):
                if self._is_sound(address):
                    return False
        try:
            return self.files.put(address, data, verify, sync=sync)
        except StoreError:
            if not self.files.is_blocked(address):
                raise
        with self._changing(address):
            if self.packs.size_of(address) is not None:
                return False
            with self.files.room(size_of(data)), our_errors(self._folder):
                self.packs.add([(address, data)])
        return True

    def put_packed(self, batches: Sequence[_Batch]) -> list[list[bool] | Exception]:
        """Store the chunks of several calls, synced together. Returns the answer of each."""
        answers: list[list[bool] | Exception] = []
        chunks: dict[Address, Buffer] = {}  # to be stored
        addresses = [address for batch in batches for address, _ in batch.chunks]
        with self._changing(*addresses), contextlib.ExitStack() as room:
            for batch in batches:
                try:
                    with our_errors(self._folder):
                        answers.append(self._take(batch, chunks, room))
                except (StoreError, ChunkCorrupt) as error:
                    answers.append(error)
            if chunks:
                try:
                    with our_errors(self._folder):
                        self.packs.add(list(chunks.items()))
                except StoreError as error:
                    return [error] * len(batches)
        return answers

    def _take(self, batch: _Batch, chunks: dict[Address, Buffer], room: contextlib.ExitStack) -> list[bool]:
        """Check the chunks of a call, reserve space, and add those that are not here to `chunks`."""
        if batch.verify:
            for address, data in batch.chunks:
                check_content(address, data)
        fresh: dict[Address, Buffer] = {}
        new = []
        for address, data in batch.chunks:
            new.append(address not in chunks and address not in fresh and not self._is_sound(address))
            if new[-1]:
                fresh[address] = data
        room.enter_context(self.files.room(sum(map(len, fresh.values())), waits=not chunks))
        chunks.update(fresh)
        return new

    def _is_sound(self, address: Address) -> bool:
        """Whether an intact copy is here. A damaged one is moved to quarantine."""
        if self.packs.size_of(address) is None and self.files.size_of(address) is None:
            return False
        return self._examine(address) is True

    def _examine(self, address: Address) -> bool | None:
        """As `ChunkFiles.examine`."""
        if self.packs.size_of(address) is None:
            return self.files.examine(address)
        try:
            self.get(address, verify=True)
        except ChunkNotFound:
            return None
        except ChunkCorrupt:
            with our_errors(self._folder):
                try:
                    data = self.packs.salvage(address)
                except OSError as error:
                    self.packs.forget(address, error)  # not deleted: a check of the file system may bring it back
                    return False
                if Address.of(data) == address:  # the disk was away for a moment
                    return True
                self.files.keep_damaged(address, data)
                self.packs.delete([address])
            return False
        return True

    # -- reading

    def get(self, address: Address, verify: bool) -> bytes:
        data = self._packed(address)
        if data is None:
            return self.files.get(address, verify)
        if verify:
            check_content(address, data, _HERE)
        return data

    def _packed(self, address: Address) -> bytes | None:
        """The content of a chunk in a pack. None: it is in none."""
        with our_errors(self._folder):
            try:
                return self.packs.read(address)
            except FileNotFoundError:
                self.packs.look_for_files()
                return None
            except OSError as error:
                if is_damage(error) or isinstance(error, PermissionError):  # this copy is lost
                    raise ChunkCorrupt(str(address), f"{_HERE} ({error.strerror})") from error
                raise

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        packed = [self.packs.size_of(address) is not None for address in addresses]
        if any(packed):
            with our_errors(self._folder):
                self.packs.check_mounted()
        files = iter(self.files.which([address for address, found in zip(addresses, packed, strict=True) if not found]))
        return [found or next(files) for found in packed]

    def page(self, after: Address | None, limit: int, only: int | None = None) -> list[tuple[Address, int]]:
        """As `ChunkStore.list`. `only`: list this bucket only."""
        first = before_bucket(only) if only is not None and after is None else after
        packed = self.packs.page(first, limit, BUCKET_COUNT if only is None else only + 1)
        files = self.files.page(after, limit, only, packed[-1][0] if len(packed) == limit else None)
        return sorted({**dict(files), **dict(packed)}.items())[:limit] if packed and files else packed or files

    # -- deleting

    def delete(self, address: Address) -> bool:
        return self.delete_packed([address])[0] or self.files.delete(address)

    def delete_packed(self, addresses: Sequence[Address]) -> list[bool]:
        """Delete those chunks that are in packs. Returns which were."""
        with our_errors(self._folder), self._changing(*addresses):
            were_here = self.packs.delete(addresses)
            for address, was_here in zip(addresses, were_here, strict=True):
                if was_here and self.files.size_of(address) is not None:  # an older release stored it, too
                    self.files.delete(address)
        return were_here

    def quarantine(self, address: Address) -> bool:
        with self._changing(address):
            return self._examine(address) is False

    # -- all chunks

    def recount(self) -> None:
        """As `ChunkStore.recount`."""
        self.files.recount()
        with our_errors(self._folder):
            self.packs.look_for_files()

    def compact(self) -> bool:
        """Do a step of giving space back. False: there is nothing to do."""
        short = self.lacks_room(self.files.usage())
        with our_errors(self._folder):
            return self.packs.compact(short=short)

    def lacks_room(self, usage: Usage) -> bool:
        """Do deleted chunks take space that is needed?"""
        wasted = self.packs.wasted_bytes
        return wasted > 0 and usage.free_bytes < max(_GROUP_BYTES, _WORTH * wasted)
