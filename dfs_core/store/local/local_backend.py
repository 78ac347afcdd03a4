"""The chunk store on a local disk: small chunks share packs (`Packs`), larger ones get a file each (`ChunkFiles`).

`BlockingChunkStore` combines the two, and `FileChunkStore` runs it in threads behind the interface `ChunkStore`, whose
docstrings describe the methods. `finish_in` makes such a call, and awaits its end even if the task is cancelled. A put
returns only after its chunk is fsynced, unless durability is relaxed.

Small chunks that are stored concurrently are written and fsynced as one batch: while one batch is being written, the
next one accumulates. Older releases stored small chunks as files too; those files stay where they are.

Only a copy whose bytes were read and are wrong goes to quarantine. A copy that cannot be read is *set aside*: it stays
where it is and counts as missing, so that the cluster replaces it. Each `get` tries to read it again, and so does
`take_loss` from time to time.

A deleted chunk stays in its pack until a background task *compacts* the pack, in small steps.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import sys
import threading
from bisect import bisect_right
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

_HERE = "this node"  # where an error says that the damaged copy is
_BATCH_BYTES = 8 * MIB  # the size of a batch that shares one fsync; exceeded only by a single larger call
_PAUSE_FACTOR = 2.0  # each compaction step is followed by a pause of this multiple of its duration
_LOW_SPACE_FACTOR = 4  # compact more aggressively if free space is below this multiple of the reclaimable space
_PLENTY_BYTES = 1024 * MIB  # of free space, with which compaction takes long steps
_QUIET_S = 0.2  # compaction waits until no chunk has been deleted for this long
_QUIET_WAITS = 50  # after this many such waits, it proceeds although deletions continue
_HURRY_S = 60.0  # after `reclaim`, compaction runs without pauses for this long
RETRY_S = 10.0  # after a failed compaction step


def own_threads(name: str) -> Executor | None:
    """Return a new pool of threads. Tests replace this with a function that returns None, the event loop's pool."""
    return ThreadPoolExecutor(thread_name_prefix=name)


@dataclass(frozen=True, slots=True)
class _PutRequest:
    """The small chunks of one `put` or `put_many` call, waiting to be written to a pack."""

    chunks: Sequence[tuple[Address, Buffer]]
    size_bytes: int
    verify: bool
    future: asyncio.Future[list[bool]]  # whether each chunk was new


class FileChunkStore(ChunkStore):
    """The async chunk store on a local disk. It runs a `BlockingChunkStore` in threads and compacts its packs.

    Create it with `open`. Only one process may use the directory; `DataDir` holds the lock.
    """

    def __init__(self, blocking: BlockingChunkStore, packed_bytes: int) -> None:
        self._blocking = blocking
        self._packed_bytes = packed_bytes
        # Writes that hang in the kernel must leave threads for reads, and both must leave threads for the log.
        self._readers = own_threads("read chunks")
        self._writers = own_threads("write chunks")
        self._meters = own_threads("measure chunks")  # the node's reports must not queue behind a disk that spins up
        self._put_queue: list[_PutRequest] = []
        self._batch_writer: asyncio.Task[None] | None = None
        self._compactor: asyncio.Task[None] | None = None
        self._compact_again = False  # chunks were deleted, or `reclaim` was called, during the last compaction step
        self._running_deletions = 0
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
        blocking = BlockingChunkStore(
            data_dir, capacity_bytes=capacity_bytes, durability=durability, disk=disk or Disk()
        )
        store = cls(blocking, packed_bytes)
        await finish_in(store._writers, blocking.open)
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
            return await finish_in(self._writers, self._blocking.put_file, address, data, verify)

    @contextlib.contextmanager
    def _compacting_when_full(self) -> Iterator[None]:
        """Start compaction if the block raises StoreFull, since deleted chunks may occupy the space that is needed."""
        try:
            yield
        except StoreFull:
            self.compact_soon()
            raise

    async def _put_batched(self, chunks: Sequence[tuple[Address, Buffer]], verify: bool) -> list[bool]:
        self._blocking.check_open()
        future: asyncio.Future[list[bool]] = asyncio.get_running_loop().create_future()
        size_bytes = sum(len(data) for _, data in chunks)
        self._put_queue.append(_PutRequest(chunks, size_bytes, verify, future))
        if self._batch_writer is None:
            self._batch_writer = asyncio.create_task(self._write_batches(), name="store-chunks")
        with self._compacting_when_full():
            return await finish_future(future)

    async def _write_batches(self) -> None:
        """Write the queued requests to packs, one batch at a time, and pass each request its result."""
        batch: list[_PutRequest] = []
        try:
            while self._put_queue:
                batch = self._take_batch()
                results = await finish_in(self._writers, self._blocking.put_packed, batch)
                for request, result in zip(batch, results, strict=True):
                    if isinstance(result, BaseException):
                        request.future.set_exception(result)
                    else:
                        request.future.set_result(result)
        except BaseException as error:  # a bug, or the event loop is shutting down: do not leave callers waiting
            for request in (*batch, *self._put_queue):
                if request.future.done():
                    continue
                if isinstance(error, Exception):
                    request.future.set_exception(error)
                else:
                    request.future.cancel()
            self._put_queue = []
            raise
        finally:
            self._batch_writer = None

    def _take_batch(self) -> list[_PutRequest]:
        """Remove and return as many queued requests as fit into `_BATCH_BYTES`, but at least one."""
        running_totals = list(itertools.accumulate(request.size_bytes for request in self._put_queue))
        count = max(1, bisect_right(running_totals, _BATCH_BYTES))
        batch = self._put_queue[:count]
        self._put_queue = self._put_queue[count:]
        return batch

    async def settle(self, addresses: Sequence[Address]) -> None:
        await finish_in(self._writers, self._blocking.files.settle, addresses)

    async def get(self, address: Address, *, verify: bool = True) -> bytes:
        return await finish_in(self._readers, self._blocking.get, address, verify)

    async def get_many(self, addresses: Sequence[Address], size_max: int = sys.maxsize) -> list[bytes | None]:
        return await finish_in(self._readers, self._blocking.get_many, addresses, size_max)

    async def has(self, address: Address) -> bool:
        return (await self.which([address]))[0]

    async def which(self, addresses: Sequence[Address]) -> list[bool]:
        return await finish_in(self._readers, self._blocking.which, addresses)

    async def which_packed(self, addresses: Sequence[Address]) -> list[bool]:
        return [self._blocking.packs.size_of(address) is not None for address in addresses]

    async def list_packed(self, after: bytes, limit: int) -> list[tuple[bytes, Address, int]]:
        return await finish_in(self._readers, self._blocking.packs.in_order, after, limit)

    async def delete(self, address: Address) -> bool:
        with self._compacting_afterwards():
            return await finish_in(self._writers, self._blocking.delete, address)

    async def delete_many(self, addresses: Sequence[Address]) -> list[bool]:
        with self._compacting_afterwards():
            were_packed = await finish_in(self._writers, self._blocking.delete_packed, addresses)
            unpacked = [address for address, was_packed in zip(addresses, were_packed, strict=True) if not was_packed]
            file_results = iter(await super().delete_many(unpacked))
        return [was_packed or next(file_results) for was_packed in were_packed]

    @contextlib.contextmanager
    def _compacting_afterwards(self) -> Iterator[None]:
        """Hold back compaction while the block deletes chunks, and start it afterwards."""
        self._running_deletions += 1
        try:
            yield
        finally:
            self._running_deletions -= 1
            self._deleted_at = asyncio.get_running_loop().time()
        self.compact_soon()

    def _is_deleting(self) -> bool:
        return self._running_deletions > 0 or asyncio.get_running_loop().time() - self._deleted_at < _QUIET_S

    async def quarantine(self, address: Address) -> bool:
        return await finish_in(self._writers, self._blocking.quarantine, address)

    async def list_bucket(self, bucket: int, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        return await finish_in(self._readers, self._blocking.page, after, limit, partition=bucket)  # unrelated to S3

    async def list(self, after: Address | None, limit: int) -> list[tuple[Address, int]]:
        if limit < 1:
            raise ValueError(f"cannot list chunks: the argument 'limit' must be at least one chunk, not {limit}")
        return await finish_in(self._readers, self._blocking.page, after, limit)

    async def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        return await finish_in(self._readers, self._blocking.summarize, partitions, reread)

    def set_capacity(self, capacity_bytes: int) -> None:
        self._blocking.files.set_capacity(capacity_bytes)

    async def usage(self) -> Usage:
        usage = await finish_in(self._meters, self._blocking.files.usage)
        # Other nodes send no chunks to a node that reports little space, so no failed write would start compaction.
        if self._blocking.is_low_on_space(usage):
            self.compact_soon()
        packs = self._blocking.packs
        return replace(
            usage,
            dead_bytes=packs.wasted_bytes,
            header_bytes=packs.totals.chunks * RECORD_BYTES,
            # A 1 asks the node to call `take_loss`. It is a number because a node adds up those of its disks.
            checks_due=int(self._blocking.is_check_due(asyncio.get_running_loop().time())),
        )

    async def recount(self) -> None:
        await finish_in(self._readers, self._blocking.recount)

    async def lacking(self, addresses: Sequence[Address]) -> Sequence[Address]:
        return await finish_in(self._readers, self._blocking.lacking, addresses)

    async def take_loss(self) -> bool:
        return await finish_in(self._readers, self._blocking.take_loss, asyncio.get_running_loop().time())

    async def remaining(self) -> Sequence[Address]:
        """Return all chunks on this disk, even unreadable ones. Raises StoreError if they cannot all be listed."""
        return await finish_in(self._readers, self._blocking.remaining)

    async def probe(self, data: bytes) -> None:
        await finish_in(self._writers, self._blocking.files.write_probe, data)
        check_content(Address.of(data), await finish_in(self._readers, self._blocking.files.take_probe), _HERE)

    async def reclaim(self) -> None:
        self._blocking.packs.request_compaction()
        self._hurry_until = asyncio.get_running_loop().time() + _HURRY_S
        self.compact_soon()
        if self._compactor is not None:
            await asyncio.wait([self._compactor])

    def has_partition(self, partition: int) -> bool:
        """Return whether this store may have chunks of `partition`. This does no I/O."""
        return self._blocking.files.has_partition(partition) or self._blocking.packs.has_partition(partition)

    async def drop_empty_partitions(self, partitions: Sequence[int]) -> None:
        """Delete the empty directories of these partitions. The caller must keep writes out of the partitions."""
        await finish_in(self._writers, self._blocking.drop_empty_partitions, partitions)

    async def flush(self) -> None:
        """Make all chunks durable, even if durability is relaxed."""
        await finish_in(self._writers, self._blocking.files.flush)

    async def compact(self) -> None:
        """Compact the packs that are due now, without pauses. Raises StoreError if a step fails."""
        while await self.compact_step():
            pass

    async def compact_step(self) -> bool:
        """Run one compaction step. Return False if there is nothing to compact."""
        return await finish_in(self._writers, self._blocking.compact)

    async def close(self) -> None:
        if self._compactor is not None:
            self._compactor.cancel()
            await asyncio.wait([self._compactor])
        try:
            await finish_in(self._meters, self._blocking.close)
        finally:
            for threads in filter(None, (self._readers, self._writers, self._meters)):
                threads.shutdown(wait=False)

    def compact_soon(self) -> None:
        """Start reclaiming the space of deleted chunks in the background, unless compaction is already running."""
        self._compact_again = True
        if self._compactor is None or self._compactor.done():
            self._compactor = asyncio.create_task(self._compact(), name="compact-packs")

    async def _compact(self) -> None:
        """Compact packs until there is nothing left to do, pausing between steps and retrying after errors."""
        loop = asyncio.get_running_loop()
        waits_left = _QUIET_WAITS  # for all steps together, so that endless deletions delay compaction only once
        while True:
            with self.compaction_task.attempt(StoreError):  # catches that error, and keeps it in `error`
                # A step would slow down a series of deletions, and move the chunks that are deleted next.
                while waits_left and self._is_deleting():
                    waits_left -= 1
                    await asyncio.sleep(_QUIET_S)
                started_at = loop.time()
                self._compact_again = False
                has_compacted = await self.compact_step()
                if not has_compacted and not self._compact_again:
                    return
                if started_at > self._hurry_until:
                    await asyncio.sleep(_PAUSE_FACTOR * (loop.time() - started_at))
            if self.compaction_task.error:
                await asyncio.sleep(RETRY_S)


class BlockingChunkStore:
    """The blocking part of the local chunk store, which combines packs and chunk files.

    Methods may be called from many threads concurrently. Guarantees and errors are those of `ChunkStore`.
    """

    def __init__(self, data_dir: Path, *, capacity_bytes: int | None, durability: Durability, disk: Disk) -> None:
        self._data_dir = str(data_dir)
        self._disk = disk
        self._durable = durability == "durable"
        self.packs = Packs(self._data_dir, disk, durable=self._durable)
        self.files = ChunkFiles(
            data_dir,
            capacity_bytes=capacity_bytes,
            durability=durability,
            disk=disk,
            count_packed=lambda: self.packs.totals,
        )
        self._locks = AddressLocks(threading.Condition())  # for chunks that are in packs, or about to be
        self._closed = False
        self._retries = ReadRetries()
        self._has_unreported_change = False  # a chunk was lost or has returned, and `take_loss` must report that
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

    def _lock_addresses(self, *addresses: Address) -> contextlib.AbstractContextManager[None]:
        return self._locks.all_locked(set(addresses), self.check_open)

    def check_open(self) -> None:
        if self._closed:
            raise ValueError("the chunk store is closed")

    # -- storing

    def put_file(self, address: Address, data: Buffer, verify: bool) -> bool:
        """Store a chunk as its own file, or in a pack if a damaged file occupies its path. Return whether it is new."""
        # A large chunk is in a pack if its path was unusable, or if the size limit for packs used to be higher.
        if self.packs.size_of(address) is not None:
            with self._lock_addresses(address):
                if self._verify_existing(address):
                    return False
        try:
            return self.files.put(address, data, verify)
        except StoreError:
            if not self.files.is_path_unusable(address):
                raise
        return self._put_in_pack_instead(address, data)

    def _put_in_pack_instead(self, address: Address, data: Buffer) -> bool:
        """Store a large chunk in a pack because its path is unusable. Return whether it is new."""
        with self._lock_addresses(address):
            if self.packs.size_of(address) is not None:
                return False
            with self.files.reserve_space(size_of(data)), translate_os_errors(self._data_dir):
                self.packs.add([(address, data)])
        return True

    def put_packed(self, requests: Sequence[_PutRequest]) -> list[list[bool] | Exception]:
        """Store the chunks of several calls in a pack with one fsync. Return each call's result or exception."""
        results: list[list[bool] | Exception] = []
        batch: dict[Address, Buffer] = {}  # the new chunks of all requests
        addresses = [address for request in requests for address, _ in request.chunks]
        with self._lock_addresses(*addresses), contextlib.ExitStack() as reservations:
            for request in requests:
                try:
                    with translate_os_errors(self._data_dir):
                        results.append(self._prepare_request(request, batch, reservations))
                except (StoreError, ChunkCorrupt) as error:
                    results.append(error)
            if batch:
                try:
                    with translate_os_errors(self._data_dir):
                        self.packs.add(list(batch.items()))
                except StoreError as error:
                    return [error] * len(requests)
                self._delete_set_aside(batch)  # the new copies replace any unreadable ones
        return results

    def _prepare_request(
        self, request: _PutRequest, batch: dict[Address, Buffer], reservations: contextlib.ExitStack
    ) -> list[bool]:
        """Verify the chunks of one put request, reserve space for the new ones, and add those to `batch`.

        Returns for each chunk of the request whether it is new.
        """
        if request.verify:
            for address, data in request.chunks:
                check_content(address, data)
        new_chunks: dict[Address, Buffer] = {}
        results = []
        for address, data in request.chunks:
            is_new = address not in batch and address not in new_chunks and not self._verify_existing(address)
            results.append(is_new)
            if is_new:
                new_chunks[address] = data
        new_bytes = sum(map(len, new_chunks.values()))
        # Once the batch has chunks, this thread holds a reservation, and would wait for itself.
        reservations.enter_context(self.files.reserve_space(new_bytes, waits=not batch))
        batch.update(new_chunks)
        return results

    def _verify_existing(self, address: Address) -> bool:
        """Return whether an intact copy of the chunk is in use. A damaged copy is quarantined or set aside."""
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
        """Read a packed chunk again after a failed read, and quarantine it or set it aside. Returns as `_examine`."""
        try:
            data = self.packs.read(address)
        except OSError as error:
            self.files.check_online(error)
            self.packs.set_aside(address)
            return False
        if data is None:
            return None
        if Address.of(data) == address:  # the first read failed only because the disk was briefly disconnected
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
        """Try to read a copy that was set aside, or delete it if it was replaced. Return False if it stays aside."""
        with self._lock_addresses(address), contextlib.suppress(OSError, StoreError):
            has_replacement = self._verify_existing(address)  # this does not see the copy that is set aside
            if has_replacement:
                self._delete_set_aside([address])
            else:
                owner = self.packs if address in self.packs.unreadable else self.files
                owner.return_to_use(address)
                self._has_unreported_change = True
                self._examine(address)  # it is readable now, but its bytes may be wrong
        return not self._is_set_aside(address)

    def is_check_due(self, now_s: float) -> bool:
        """Return whether `take_loss` has a change to report, or unreadable copies to retry. This does no I/O."""
        if self._has_unreported_change or self.packs.lost_packs != self._reported_lost_packs:
            return True
        return self._retries.is_due(now_s) and self.has_unreadable

    def _retry_unreadable_if_due(self, now_s: float) -> None:
        if self._retries.is_due(now_s) and self.has_unreadable:
            self.packs.load_incomplete()
            self._retries.run_round(now_s, {*self.packs.unreadable, *self.files.unreadable}, self._retry)

    def take_loss(self, now_s: float) -> bool:
        """Return whether chunks were lost, or have become readable again, since the last call."""
        self._retry_unreadable_if_due(now_s)
        lost_packs = self.packs.lost_packs
        has_changed = self.files.take_loss() or self._has_unreported_change or lost_packs != self._reported_lost_packs
        if not has_changed:
            return False
        self._has_unreported_change = False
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
        bytes_left = size_max - sum(len(data) for data in found if data is not None)
        for position, address in enumerate(addresses):
            if found[position] is not None or self.packs.size_of(address) is not None:
                continue
            with contextlib.suppress(OSError, StoreError, ChunkNotFound, ChunkCorrupt):  # `get` reports these
                size = self.files.size_of(address)
                if not size:
                    continue
                if size > min(bytes_left, PACKED_BYTES_MAX):
                    break
                found[position] = self.files.get(address, verify=False)
                bytes_left -= size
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
        are_packed = [self.packs.size_of(address) is not None for address in addresses]
        if any(are_packed):
            with translate_os_errors(self._data_dir):
                self.packs.check_mounted()
        unpacked = [address for address, is_packed in zip(addresses, are_packed, strict=True) if not is_packed]
        file_results = iter(self.files.which(unpacked))
        return [is_packed or next(file_results) for is_packed in are_packed]

    def lacking(self, addresses: Sequence[Address]) -> list[Address]:
        """Return the chunks that are not here. Unlike `which`, this notices a pack that another program has deleted."""
        with translate_os_errors(self._data_dir):
            self.files.check_mounted()
            locations = filter(None, map(self.packs.location_of, addresses))
            if any(not presence.exists(Path(pack_path)) for pack_path, _, _ in locations):
                self.packs.forget_missing_packs()
        return [address for address, found in zip(addresses, self.which(addresses), strict=True) if not found]

    def page(self, after: Address | None, limit: int, partition: int | None = None) -> list[tuple[Address, int]]:
        """Return (address, size) for up to `limit` chunks following `after`, optionally from one partition only."""
        packed_after = before_partition(partition) if partition is not None and after is None else after
        end_partition = PARTITION_COUNT if partition is None else partition + 1
        packed = self.packs.page(packed_after, limit, end_partition)
        last_address = None
        if len(packed) == limit:  # no file with a higher address can be on this page
            last_address, _ = packed[-1]
        files = self.files.page(after, limit, partition, last_address)
        if not packed or not files:
            return packed or files
        sizes = dict(files) | dict(packed)
        return sorted(sizes.items())[:limit]

    # -- deleting

    def delete(self, address: Address) -> bool:
        return self.delete_packed([address])[0] or self.files.delete(address)

    def delete_packed(self, addresses: Sequence[Address]) -> list[bool]:
        """Delete those of the chunks that are in packs. Return for each address whether it was in a pack."""
        with translate_os_errors(self._data_dir), self._lock_addresses(*addresses):
            self._delete_set_aside(addresses)
            were_here = self.packs.delete(addresses)
            for address, was_here in zip(addresses, were_here, strict=True):
                if was_here and self.files.size_of(address) is not None:  # an older release also stored it as a file
                    self.files.delete(address)
        return were_here

    def quarantine(self, address: Address) -> bool:
        """Take a chunk out of use if it is damaged or unreadable, and return whether it was."""
        with self._lock_addresses(address):
            is_damaged = self._examine(address) is False
        if is_damaged:
            self._retries.hurry()
        return is_damaged

    def drop_empty_partitions(self, partitions: Sequence[int]) -> None:
        for partition in partitions:
            self.files.drop_partition_if_empty(partition)

    # -- all chunks

    def summarize(self, partitions: range, reread: bool) -> Summaries:
        """Return the checksums of a leading part of `partitions`, over both files and packs."""
        of_files = self.files.summarize(partitions, reread=reread)
        summaries = of_files.plus(self.packs.summarize(range(partitions.start, of_files.end)))
        if not reread:
            return summaries
        # An older release may have stored a packed chunk as a file, too. Its partition's checksum then counts it twice,
        # and is marked as `unknown`, so that the caller lists that partition instead.
        with translate_os_errors(self._data_dir):
            in_files = (address for partition in of_files.sums for address in self.files.addresses_in(partition))
            with_duplicates = {address.partition for address in in_files if self.packs.size_of(address) is not None}
        return summaries._replace(unknown=summaries.unknown | with_duplicates)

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
                self._has_unreported_change = True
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
