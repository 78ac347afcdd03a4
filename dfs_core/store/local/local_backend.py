"""The chunk store on a local disk: small chunks share packs (`Packs`), larger ones get a file each (`ChunkFiles`).

Small chunks that are stored concurrently are written and fsynced as one batch: while one batch is being written, the
next one accumulates. Older releases stored small chunks as files too; those files stay where they are.

Only bytes that were read and are wrong go to quarantine. A copy that cannot be read is set aside where it is. It counts
as missing, so the cluster replaces it if it can, and it is tried again by each `get` and from time to time.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import sys
import threading
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from dataclasses import dataclass, replace
from pathlib import Path

from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import NO_ROOM, is_unreadable_file, translate_os_errors
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import MIB, PACKED_BYTES_MAX
from dfs_core.model.ids import PARTITION_COUNT, Address, before_partition
from dfs_core.store.base import Buffer, ChunkStore, Durability, Summaries, Usage, check_content, size_of
from dfs_core.store.blocking_io import AddressLocks, finish_in
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.chunk_files import ChunkFiles
from dfs_core.store.local.pack_format import RECORD_BYTES
from dfs_core.store.local.packs import Packs
from dfs_core.store.read_retries import ReadRetries
from dfs_core.util.shield import finish_future
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

_HERE = "this node"
_BATCH_BYTES = 8 * MIB  # the size of a batch that shares one fsync; exceeded only by a single larger call
_PAUSE_FACTOR = 2.0  # each compaction step is followed by a pause of this multiple of its duration
_LOW_SPACE_FACTOR = 4  # compact more aggressively if free space is below this multiple of the reclaimable space
_PLENTY_BYTES = 1024 * MIB  # of free space, with which compaction takes long steps
_QUIET_S, _QUIET_WAITS = 0.2, 50  # compaction waits for so long a gap between deletions, at most this often
_HURRY_S = 60.0  # after `reclaim`, compaction runs without pauses for this long
RETRY_S = 10.0  # after a failed compaction step


def own_threads(name: str) -> Executor | None:
    """Return a new pool of threads. Tests in virtual time return None instead, which selects the event loop's pool."""
    return ThreadPoolExecutor(thread_name_prefix=name)


@dataclass(frozen=True, slots=True)
class _PutRequest:
    """The small chunks of one `put` or `put_many` call, waiting to be written to a pack."""

    chunks: Sequence[tuple[Address, Buffer]]
    size_bytes: int
    verify: bool
    done: asyncio.Future[list[bool]]


class FileChunkStore(ChunkStore):
    """The async chunk store on a local disk. It runs a `BlockingChunkStore` in threads and compacts its packs.

    Create it with `open`. Only one process may use the directory; `DataDir` holds the lock.
    """

    def __init__(self, chunks: BlockingChunkStore, packed_bytes: int) -> None:
        self._chunks, self._packed_bytes = chunks, packed_bytes
        # Writes that hang in the kernel must leave threads for reads, and both must leave threads for the log.
        self._readers, self._writers = own_threads("read chunks"), own_threads("write chunks")
        self._meters = own_threads("measure chunks")  # the node's reports must not queue behind a disk that spins up
        self._waiting: list[_PutRequest] = []
        self._writer: asyncio.Task[None] | None = None
        self._compacting: asyncio.Task[None] | None = None
        self._compact_again = False  # chunks were deleted, or `reclaim` was called, during the last compaction step
        self._deleting = 0  # calls in progress
        self._deleted_at = -_QUIET_S
        self._hurry_until = 0.0  # compaction does not pause before this time
        self.compaction_task = TaskRecord("packs", "reclaim the space of deleted chunks")

    @classmethod
    async def open(
        cls,
        data_dir: Path,
        *,
        capacity_bytes: int | None = None,
        durability: Durability = "durable",
        disk: Disk | None = None,
        packed_bytes: int = PACKED_BYTES_MAX,
    ) -> FileChunkStore:
        """Open or create the chunk store in `data_dir`. All existing chunks are durable once this returns.

        `capacity_bytes` defaults to the size of the file system. Chunks of up to `packed_bytes` are stored in packs; -1
        disables packs. Raises StoreError if the directory is missing or unusable.
        """
        chunks = BlockingChunkStore(data_dir, capacity_bytes=capacity_bytes, durability=durability, disk=disk or Disk())
        store = cls(chunks, packed_bytes)
        await finish_in(store._writers, chunks.open)
        store.compact_soon()
        return store

    async def put(self, address: Address, data: Buffer, *, verify: bool = True) -> bool:
        if size_of(data) > self._packed_bytes:
            return await self._put_file(address, data, verify)
        return (await self._put_batched([(address, data)], verify))[0]

    async def put_many(self, chunks: Sequence[tuple[Address, Buffer]], *, verify: bool = True) -> list[bool]:
        if all(size_of(data) <= self._packed_bytes for _, data in chunks):
            return await self._put_batched(chunks, verify) if chunks else []
        return await super().put_many(chunks, verify=verify)

    async def _put_file(self, address: Address, data: Buffer, verify: bool = True) -> bool:
        with self._compacting_when_full():
            return await finish_in(self._writers, self._chunks.put_file, address, data, verify)

    @contextlib.contextmanager
    def _compacting_when_full(self) -> Iterator[None]:
        """Start compaction if the block raises StoreFull, since deleted chunks may occupy the space that is needed."""
        try:
            yield
        except StoreFull:
            self.compact_soon()
            raise

    async def _put_batched(self, chunks: Sequence[tuple[Address, Buffer]], verify: bool) -> list[bool]:
        self._chunks.check_open()
        done: asyncio.Future[list[bool]] = asyncio.get_running_loop().create_future()
        self._waiting.append(_PutRequest(chunks, sum(len(data) for _, data in chunks), verify, done))
        if self._writer is None:
            self._writer = asyncio.create_task(self._write_waiting(), name="store-chunks")
        with self._compacting_when_full():
            return await finish_future(done)

    async def _write_waiting(self) -> None:
        batch: list[_PutRequest] = []
        try:
            while self._waiting:
                sizes = itertools.accumulate(request.size_bytes for request in self._waiting)
                count = max(1, sum(size <= _BATCH_BYTES for size in sizes))
                batch, self._waiting = self._waiting[:count], self._waiting[count:]
                for request, result in zip(
                    batch, await finish_in(self._writers, self._chunks.put_packed, batch), strict=True
                ):
                    if isinstance(result, BaseException):
                        request.done.set_exception(result)
                    else:
                        request.done.set_result(result)
        except BaseException as error:  # a bug, or the event loop is shutting down: do not leave callers waiting
            for request in (*batch, *self._waiting):
                if not request.done.done():
                    request.done.set_exception(error) if isinstance(error, Exception) else request.done.cancel()
            self._waiting = []
            raise
        finally:
            self._writer = None

    async def settle(self, addresses: Sequence[Address]) -> None:
        await finish_in(self._writers, self._chunks.files.settle, addresses)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        return await finish_in(self._readers, self._chunks.get, address, verify)

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        return await finish_in(self._readers, self._chunks.get_many, addresses, size_max)

    async def has(self, address: Address) -> bool:
        return (await self.which([address]))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        return await finish_in(self._readers, self._chunks.which, addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        return [self._chunks.packs.size_of(address) is not None for address in addresses]

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        return await finish_in(self._readers, self._chunks.packs.in_order, after, limit)

    async def delete(self, address: Address) -> bool:
        with self._compacting_afterwards():
            return await finish_in(self._writers, self._chunks.delete, address)

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        with self._compacting_afterwards():
            were_packed = await finish_in(self._writers, self._chunks.delete_packed, addresses)
            files = [each for each, was in zip(addresses, were_packed, strict=True) if not was]
            others = iter(await super().delete_many(files))
        return [was or next(others) for was in were_packed]

    @contextlib.contextmanager
    def _compacting_afterwards(self) -> Iterator[None]:
        """Hold back compaction while the block deletes chunks, and start it afterwards."""
        self._deleting += 1
        try:
            yield
        finally:
            self._deleting, self._deleted_at = self._deleting - 1, asyncio.get_running_loop().time()
        self.compact_soon()

    def _is_deleting(self) -> bool:
        return self._deleting > 0 or asyncio.get_running_loop().time() - self._deleted_at < _QUIET_S

    async def quarantine(self, address: Address) -> bool:
        return await finish_in(self._writers, self._chunks.quarantine, address)

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await finish_in(self._readers, self._chunks.page, after, limit, bucket)

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        if limit < 1:
            raise ValueError(f"cannot list chunks: the argument 'limit' must be at least one chunk, not {limit}")
        return await finish_in(self._readers, self._chunks.page, after, limit)

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        return await finish_in(self._readers, self._chunks.summarize, partitions, reread)

    def set_capacity(self, capacity_bytes: int) -> None:
        self._chunks.files.set_capacity(capacity_bytes)

    async def usage(self) -> Usage:
        found = await finish_in(self._meters, self._chunks.files.usage)
        # Other nodes see this usage and send no chunks, so no write would trigger compaction.
        if self._chunks.is_low_on_space(found):
            self.compact_soon()
        packs = self._chunks.packs
        return replace(
            found,
            dead_bytes=packs.wasted_bytes,
            header_bytes=packs.totals.chunks * RECORD_BYTES,
            checks_due=int(self._chunks.is_check_due(asyncio.get_running_loop().time())),
        )

    async def recount(self) -> None:
        await finish_in(self._readers, self._chunks.recount)

    async def lacking(self, addresses: Sequence[Address]) -> Sequence[Address]:
        return await finish_in(self._readers, self._chunks.lacking, addresses)

    async def take_loss(self) -> bool:
        return await finish_in(self._readers, self._chunks.take_loss, asyncio.get_running_loop().time())

    async def remaining(self) -> Sequence[Address]:
        """Return all chunks whose bytes are here, even unreadable ones. Raises StoreError if there may be others."""
        return await finish_in(self._readers, self._chunks.remaining)

    async def probe(self, data: bytes) -> None:
        await finish_in(self._writers, self._chunks.files.write_probe, data)
        check_content(Address.of(data), await finish_in(self._readers, self._chunks.files.take_probe), _HERE)

    async def reclaim(self) -> None:
        self._chunks.packs.request_compaction()
        self._hurry_until = asyncio.get_running_loop().time() + _HURRY_S
        self.compact_soon()
        if self._compacting is not None:
            await asyncio.wait([self._compacting])

    def has_partition(self, partition: int) -> bool:
        """Return whether this store may have chunks of `partition`. This does no I/O."""
        return self._chunks.files.has_partition(partition) or self._chunks.packs.has_partition(partition)

    async def drop_empty_partitions(self, partitions: Sequence[int]) -> None:
        """Let `has_partition` return False for those without chunks. The caller must keep writes out of them."""
        await finish_in(self._writers, lambda: [*map(self._chunks.files.drop_partition_if_empty, partitions)])

    async def flush(self) -> None:
        """Make all chunks durable, even if durability is relaxed."""
        await finish_in(self._writers, self._chunks.files.flush)

    async def compact(self) -> None:
        """Compact the packs that are due now, without pauses. Raises StoreError if a step fails."""
        while await self.compact_step():
            pass

    async def compact_step(self) -> bool:
        """Run one compaction step. Return False if there is nothing to compact."""
        return await finish_in(self._writers, self._chunks.compact)

    async def close(self) -> None:
        if self._compacting is not None:
            self._compacting.cancel()
            await asyncio.wait([self._compacting])
        try:
            await finish_in(self._meters, self._chunks.close)
        finally:
            for threads in filter(None, (self._readers, self._writers, self._meters)):
                threads.shutdown(wait=False)

    def compact_soon(self) -> None:
        """Start reclaiming the space of deleted chunks in the background, unless compaction is already running."""
        self._compact_again = True
        if self._compacting is None or self._compacting.done():
            self._compacting = asyncio.create_task(self._compact(), name="compact-packs")

    async def _compact(self) -> None:
        """Compact packs until there is nothing left to do, pausing between steps and retrying after errors."""
        loop = asyncio.get_running_loop()
        waits = _QUIET_WAITS
        while True:
            with self.compaction_task.attempt(StoreError):
                # A step would slow down a series of deletions, and move the chunks that are deleted next.
                while waits and self._is_deleting():
                    waits -= 1
                    await asyncio.sleep(_QUIET_S)
                begun, self._compact_again = loop.time(), False
                if not await self.compact_step() and not self._compact_again:
                    return
                if begun > self._hurry_until:
                    await asyncio.sleep(_PAUSE_FACTOR * (loop.time() - begun))
            if self.compaction_task.error:
                await asyncio.sleep(RETRY_S)


class BlockingChunkStore:
    """The blocking part of the local chunk store, which combines packs and chunk files.

    Methods may be called from many threads concurrently. Guarantees and errors are those of `ChunkStore`.
    """

    def __init__(self, data_dir: Path, *, capacity_bytes: int | None, durability: Durability, disk: Disk) -> None:
        self._data_dir, self._disk, self._durable = str(data_dir), disk, durability == "durable"
        self.packs = Packs(self._data_dir, disk, durable=self._durable)
        self.files = ChunkFiles(
            data_dir,
            capacity_bytes=capacity_bytes,
            durability=durability,
            disk=disk,
            others=lambda: self.packs.totals,
        )
        self._locks = AddressLocks(threading.Condition())  # for chunks that are in packs, or about to be
        self._closed = False
        self._retries = ReadRetries()
        self._has_news = False  # for `take_loss`
        self._reported_lost_packs = 0

    def open(self) -> None:
        self.files.open()
        with translate_os_errors(self._data_dir):
            self.packs.open()

    def close(self) -> None:
        self._closed = True
        try:
            self.files.close()
        finally:  # open packs would keep a lost disk from being unmounted
            with translate_os_errors(self._data_dir):
                self.packs.close()

    def _changing(self, *addresses: Address) -> contextlib.AbstractContextManager[None]:
        return self._locks.all_locked(set(addresses), self.check_open)

    def check_open(self) -> None:
        if self._closed:
            raise ValueError("the chunk store is closed")

    # -- storing

    def put_file(self, address: Address, data: Buffer, verify: bool) -> bool:
        """Store a chunk as its own file, or in a pack if a damaged file occupies its path. Return whether it is new."""
        if self.packs.size_of(address) is not None:  # a damaged copy, or the size limit for packs used to be higher
            with self._changing(address):
                if self._has_intact_copy(address):
                    return False
        try:
            return self.files.put(address, data, verify)
        except StoreError:
            if not self.files.is_blocked(address):
                raise
        with self._changing(address):
            if self.packs.size_of(address) is not None:
                return False
            with self.files.reserve_space(size_of(data)), translate_os_errors(self._data_dir):
                self.packs.add([(address, data)])
        return True

    def put_packed(self, requests: Sequence[_PutRequest]) -> list[list[bool] | Exception]:
        """Store the chunks of several calls in a pack with one fsync. Return each call's result or exception."""
        results: list[list[bool] | Exception] = []
        chunks: dict[Address, Buffer] = {}  # to be stored
        addresses = [address for request in requests for address, _ in request.chunks]
        with self._changing(*addresses), contextlib.ExitStack() as reservations:
            for request in requests:
                try:
                    with translate_os_errors(self._data_dir):
                        results.append(self._prepare_request(request, chunks, reservations))
                except (StoreError, ChunkCorrupt) as error:
                    results.append(error)
            if chunks:
                try:
                    with translate_os_errors(self._data_dir):
                        self.packs.add(list(chunks.items()))
                except StoreError as error:
                    return [error] * len(requests)
                self._delete_set_aside(chunks)
        return results

    def _prepare_request(
        self, request: _PutRequest, chunks: dict[Address, Buffer], reservations: contextlib.ExitStack
    ) -> list[bool]:
        """Verify the chunks of one put request, reserve space for the new ones, and add those to the batch `chunks`.

        Returns for each chunk of the request whether it is new.
        """
        if request.verify:
            for address, data in request.chunks:
                check_content(address, data)
        fresh: dict[Address, Buffer] = {}
        new = []
        for address, data in request.chunks:
            new.append(address not in chunks and address not in fresh and not self._has_intact_copy(address))
            if new[-1]:
                fresh[address] = data
        reservations.enter_context(self.files.reserve_space(sum(map(len, fresh.values())), waits=not chunks))
        chunks.update(fresh)
        return new

    def _has_intact_copy(self, address: Address) -> bool:
        """Return whether there is an intact copy of the chunk. A damaged copy is quarantined."""
        if self.packs.size_of(address) is None and self.files.size_of(address) is None:
            return False
        return self._examine(address) is True

    def _examine(self, address: Address) -> bool | None:
        """Verify a chunk, and take it out of use if that fails. Return whether it is intact, or None if absent."""
        if self.packs.size_of(address) is None:
            return self.files.examine(address)
        try:
            self._get(address, verify=True)
        except ChunkNotFound:
            return None
        except ChunkCorrupt:
            with translate_os_errors(self._data_dir):
                return self._examine_suspect(address)
        return True

    def _examine_suspect(self, address: Address) -> bool | None:
        try:
            data = self.packs.read(address)
        except OSError as error:
            self.files.check_online(error)
            self.packs.set_aside(address)
            return False
        if data is None:
            return None
        if Address.of(data) == address:  # the disk was briefly disconnected
            return True
        try:
            self.files.write_to_quarantine(address, data)
        except OSError as error:
            if error.errno not in NO_ROOM:
                raise
            self.packs.set_aside(address)  # a full disk must not let a damaged copy count
            return False
        self.packs.delete([address])
        return False

    # -- copies that are set aside

    @property
    def has_unreadable(self) -> bool:
        return bool(self.packs.unreadable or self.files.unreadable or self.packs.incomplete_packs())

    def _is_set_aside(self, address: Address) -> bool:
        return address in self.packs.unreadable or address in self.files.unreadable

    def _delete_set_aside(self, addresses: Iterable[Address]) -> None:
        for address in filter(self._is_set_aside, addresses):
            with contextlib.suppress(OSError):  # it still counts as missing
                self.packs.delete_set_aside(address)
                self.files.delete_set_aside(address)

    def _retry(self, address: Address) -> bool:
        """Use a copy that was set aside again, unless it has been replaced. Return False if it is still unreadable."""
        with self._changing(address), contextlib.suppress(OSError, StoreError):
            if self._has_intact_copy(address):
                self._delete_set_aside([address])
            else:
                (self.packs if address in self.packs.unreadable else self.files).take_back(address)
                self._has_news = True
                self._examine(address)
        return not self._is_set_aside(address)

    def is_check_due(self, now_s: float) -> bool:
        """Return whether `take_loss` has something to report or to try. This does no I/O."""
        if self._has_news or self.packs.lost_packs != self._reported_lost_packs:
            return True
        return self._retries.is_due(now_s) and self.has_unreadable

    def take_loss(self, now_s: float) -> bool:
        if self._retries.is_due(now_s) and self.has_unreadable:
            self.packs.load_incomplete()
            self._retries.run_round(now_s, {*self.packs.unreadable, *self.files.unreadable}, self._retry)
        lost_packs = self.packs.lost_packs
        if not (self.files.take_loss() or self._has_news or lost_packs != self._reported_lost_packs):
            return False
        self._has_news = False
        self._reported_lost_packs = lost_packs
        return True

    def remaining(self) -> list[Address]:
        with translate_os_errors(self._data_dir):
            return sorted({*self.packs.all_addresses(), *self.files.all_addresses()})

    # -- reading

    def get(self, address: Address, verify: bool) -> bytes:
        if self._is_set_aside(address):
            self._retry(address)
        return self._get(address, verify)

    def _get(self, address: Address, verify: bool) -> bytes:
        data = self._read_packed(address)
        if data is None:
            return self.files.get(address, verify)
        if verify:
            check_content(address, data, _HERE)
        return data

    def get_many(self, addresses: Sequence[Address], size_max: int) -> list[bytes | None]:
        """Read the packed chunks, and then small chunk files until the first large one (see `ChunkStore.get_many`).

        Stopping there saves a seek for each of many large chunks, which their callers read one by one anyway.
        """
        found = self.packs.read_many(addresses, size_max)
        size_max -= sum(len(data) for data in found if data is not None)
        for number, address in enumerate(addresses):
            if found[number] is None and self.packs.size_of(address) is None:
                with contextlib.suppress(OSError, StoreError, ChunkNotFound, ChunkCorrupt):  # `get` reports these
                    if size := self.files.size_of(address):
                        if size > min(size_max, PACKED_BYTES_MAX):
                            break
                        found[number], size_max = self.files.get(address, verify=False), size_max - size
        return found

    def _read_packed(self, address: Address) -> bytes | None:
        """Read a chunk from its pack, without verifying it. Returns None if it is not in a pack."""
        with translate_os_errors(self._data_dir):
            try:
                return self.packs.read(address)
            except FileNotFoundError:
                self.packs.forget_missing_packs()
                return None
            except OSError as error:
                if is_unreadable_file(error):  # another copy is needed
                    raise ChunkCorrupt(str(address), f"{_HERE} ({error.strerror})") from error
                raise

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        packed = [self.packs.size_of(address) is not None for address in addresses]
        if any(packed):
            with translate_os_errors(self._data_dir):
                self.packs.check_mounted()
        files = iter(self.files.which([address for address, found in zip(addresses, packed, strict=True) if not found]))
        return [found or next(files) for found in packed]

    def lacking(self, addresses: Sequence[Address]) -> list[Address]:
        with translate_os_errors(self._data_dir):
            self.files.check_mounted()
            if any(not presence.exists(Path(at[0])) for at in map(self.packs.location_of, addresses) if at):
                self.packs.forget_missing_packs()
        return [address for address, found in zip(addresses, self.which(addresses), strict=True) if not found]

    def page(self, after: Address | None, limit: int, partition: int | None = None) -> list[tuple[Address, int]]:
        """Return (address, size) for up to `limit` chunks following `after`, optionally from one partition only."""
        first = before_partition(partition) if partition is not None and after is None else after
        packed = self.packs.page(first, limit, PARTITION_COUNT if partition is None else partition + 1)
        files = self.files.page(after, limit, partition, packed[-1][0] if len(packed) == limit else None)
        return sorted({**dict(files), **dict(packed)}.items())[:limit] if packed and files else packed or files

    # -- deleting

    def delete(self, address: Address) -> bool:
        return self.delete_packed([address])[0] or self.files.delete(address)

    def delete_packed(self, addresses: Sequence[Address]) -> list[bool]:
        """Delete those of the chunks that are in packs. Return for each address whether it was in a pack."""
        with translate_os_errors(self._data_dir), self._changing(*addresses):
            self._delete_set_aside(addresses)
            were_here = self.packs.delete(addresses)
            for address, was_here in zip(addresses, were_here, strict=True):
                if was_here and self.files.size_of(address) is not None:  # an older release also stored it as a file
                    self.files.delete(address)
        return were_here

    def quarantine(self, address: Address) -> bool:
        with self._changing(address):
            is_out = self._examine(address) is False
        if is_out:
            self._retries.hurry()
        return is_out

    # -- all chunks

    def summarize(self, partitions: range, reread: bool) -> Summaries:
        files = self.files.summarize(partitions, reread=reread)
        found = files.plus(self.packs.summarize(range(partitions.start, files.end)))
        if not reread:
            return found
        with translate_os_errors(self._data_dir):  # an older release may have stored a packed chunk as a file, too
            listed = (address for partition in files.sums for address in self.files.addresses_in(partition))
            twice = {address.partition for address in listed if self.packs.size_of(address) is not None}
        return found._replace(unknown=found.unknown | twice)

    def recount(self) -> None:
        """Recount the chunk files, and forget packs that another program has deleted."""
        self.files.recount()
        with translate_os_errors(self._data_dir):
            self.packs.forget_missing_packs()

    def compact(self) -> bool:
        """Run one compaction step. Return False if there is nothing to compact."""
        for address in self.packs.take_suspects():
            if self.quarantine(address):
                _log.warning("chunk %s is damaged or unreadable, and counts as missing", address)
                self._has_news = True
        usage = self.files.usage()
        if usage.disk_free_bytes < _BATCH_BYTES and self.packs.wasted_bytes >= MIB:  # the disk is full
            self.packs.request_compaction()
        with translate_os_errors(self._data_dir):
            return self.packs.compact(
                low_space=self.is_low_on_space(usage), long_step=usage.free_bytes >= _PLENTY_BYTES
            )

    def is_low_on_space(self, usage: Usage) -> bool:
        """Return whether free space is low compared to the space that compaction could reclaim."""
        wasted = self.packs.wasted_bytes
        return wasted > 0 and usage.free_bytes < max(_BATCH_BYTES, _LOW_SPACE_FACTOR * wasted)
