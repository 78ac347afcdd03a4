"""One of the disks of a node: its chunk store, and whether it works.

A disk is judged by the rules for a node's storage (`model/storage_state.py`), so it is probed only when it is suspect,
and may take a minute to spin up. Once it has failed, callers stop waiting for it. Its threads may go on, so the data
that is passed to it must be immutable. A lost disk is closed, so that it can be unmounted and checked.
"""

from __future__ import annotations

import asyncio
import logging
import os
import secrets
import tempfile
from collections.abc import Awaitable, Callable, Container, Coroutine, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Protocol, TypeVar, cast

from dfs_core.disk import presence
from dfs_core.disk.fsync import drop_cached, fsync_file
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ChunkCorrupt, StoreError, StoreFull
from dfs_core.limits import KIB
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.model.storage_state import (
    FAILED,
    FAILED_PROBES,
    HUNG_S,
    MISSING,
    PROBE_INTERVAL_S,
    RECOVERY_S,
    RECOVERY_S_MAX,
    Operations,
    Storage,
    StorageWatch,
)
from dfs_core.store.base import ChunkStore, Usage
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.disks.disk_list import OWNER_NAME, DiskEntry, DiskOwner, lock_disk_directory
from dfs_core.store.disks.disk_reader import DiskReader
from dfs_core.util.last_known import LastKnown
from dfs_core.util.shield import finish_future
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

T = TypeVar("T")
OpenStore = Callable[[Path, int], Awaitable[ChunkStore]]  # takes the directory and the capacity

NO_USAGE = Usage(0, 0, 0, 0)
_PROBE_BYTES = 4 * KIB
_SALVAGE_S = 15.0  # for a read from a failed disk
_MISSING = Storage(MISSING, "it is not mounted, or was emptied")
_NOT_OPEN = Storage(FAILED, f"it was not ready within {HUNG_S:.0f} s")


class DiskStore(ChunkStore, Protocol):
    """A chunk store that can be one of several disks. `FileChunkStore` describes these methods."""

    compaction_task: TaskRecord

    def has_partition(self, partition: int) -> bool: ...
    async def drop_empty_partitions(self, partitions: Sequence[int]) -> None: ...
    async def flush(self) -> None: ...
    async def remaining(self) -> Sequence[Address]: ...


class DiskLost(StoreError):
    """The disk has failed or is missing, so its chunks no longer count."""


class NodeDisk:
    """A disk in a node's list. Call `tick` every second to notice that it hangs, or works again."""

    def __init__(
        self, entry: DiskEntry, data_dir: Path, owner: DiskOwner, open_store: OpenStore, on_change: Callable[[], None]
    ) -> None:
        """`on_change` is called when the disk is lost, and when it returns."""
        self.entry, self.path, self.directory = entry, entry.location(data_dir), entry.directory(data_dir)
        self.limit_bytes = entry.share
        self.is_watched = True  # false for a data directory without other disks, whose failure is that of the node
        self.last_usage = NO_USAGE
        self._owner, self._open_store, self._on_change = owner, open_store, on_change
        self._store: DiskStore | None = None
        self._lock_file: int | None = None
        self._watch = StorageWatch()
        self._problem: Storage | None = _NOT_OPEN
        self._lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._calls: set[asyncio.Task[Any]] = set()
        self._upkeep: asyncio.Task[None] | None = None  # probes, opens or closes the disk
        self._probing = asyncio.Lock()
        self._usage = LastKnown(lambda: self.call(lambda store: store.usage()), NO_USAGE)
        self._retry_in_s, self._recovery_s = 0.0, RECOVERY_S
        self._was_used = False
        self._partitions_when_lost: Container[int] = range(PARTITION_COUNT)  # any, if it has never been open
        self._salvage_reader: DiskReader | None = None
        self._salvaging = asyncio.Lock()  # a disk that hangs must not use up the threads

    @property
    def works(self) -> bool:
        return self._problem is None

    @property
    def compaction_task(self) -> TaskRecord | None:
        return self._store.compaction_task if self._store is not None and self.works and self.can_move_chunks else None

    @property
    def takes_chunks(self) -> bool:
        return self.works and not self.entry.leaving

    @property
    def is_stalled(self) -> bool:
        return bool(self._watch.reads.stalled_s or self._watch.writes.stalled_s)

    @property
    def storage(self) -> Storage:
        return self._problem or self._watch.current

    @property
    def can_move_chunks(self) -> bool:
        """Whether the open store is a `DiskStore`. A node without other disks may have any chunk store."""
        return hasattr(self._store, "has_partition")

    def has_partition(self, partition: int) -> bool:
        """Return whether the disk may have chunks of `partition`. This does no I/O."""
        return self._store is not None and (not self.is_watched or self._store.has_partition(partition))

    def take_use(self) -> bool:
        """Return whether chunks were read or written since the last call. If not, the disk may be asleep."""
        was_used, self._was_used = self._was_used, False
        return was_used

    def set_limit(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        if self._store is not None:
            self._store.set_capacity(limit_bytes)

    async def usage(self) -> Usage:
        """Return the usage, or the last known one if the disk does not respond."""
        self.last_usage = await self._usage.get()
        return self.last_usage

    # -- calls

    async def call(
        self, work: Callable[[DiskStore], Awaitable[T]], *, writes: bool = False, chunk: Address | None = None
    ) -> T:
        """Return the result of `work`. `chunk` is given if it transfers the content of chunks, and is the first one.

        Raises DiskLost if the disk does not work, also if this call is the first to notice.
        """
        store, watch, lost = self._store, self._watch, self._lost
        if store is not None and not self.is_watched:
            return await work(store)
        if store is None or not self.works:
            raise self._error()
        self._was_used |= chunk is not None
        operations = watch.writes if writes else watch.reads
        try:
            result = await self._until(lost, self._start(operations, work(store)))
        except (StoreFull, DiskLost):
            raise
        except ChunkCorrupt:
            watch.suspect()
            raise
        except StoreError as error:
            if chunk is not None:
                watch.record_error(operations, chunk, str(error))
            verdict: list[asyncio.Future[None]] = [lost, self._keep_up(self._examine)]
            await asyncio.wait(verdict, return_when=asyncio.FIRST_COMPLETED)
            if lost.done():
                raise self._error() from error
            raise
        if chunk is not None:
            operations.record_success()
        return result

    async def call_unwatched(self, work: Callable[[ChunkStore], Awaitable[None]]) -> None:
        """Run `work`, which may take hours on a sound disk. Returns at once if the disk is lost."""
        if self._store is not None and not self.is_watched:
            await work(self._store)
        elif self._store is not None and self.works:
            with suppress(DiskLost):
                await self._until(self._lost, self._start(Operations(""), work(self._store)))

    async def salvage(self, address: Address) -> bytes | None:
        """Try to read a chunk although the disk has failed. It may only have become read-only."""
        if self.storage.state != FAILED or address.partition not in self._partitions_when_lost:
            return None
        if self._watch.reads.stalled_s >= _SALVAGE_S:
            return None
        reading = self._start(self._watch.reads, self._read_while_failed(address))
        await asyncio.wait([reading], timeout=_SALVAGE_S)
        return reading.result() if reading.done() and not reading.cancelled() and not reading.exception() else None

    async def _read_while_failed(self, address: Address) -> bytes:
        if self._store is not None:
            return await self._store.get(address)
        async with self._salvaging:
            if self._salvage_reader is None:
                self._salvage_reader = await finish_in_thread(DiskReader, self.directory)
            return await finish_in_thread(self._salvage_reader.get, address)

    async def probe(self, store: ChunkStore, data: bytes) -> None:
        async with self._probing:
            await store.probe(data)

    def _start(self, operations: Operations, work: Awaitable[T]) -> asyncio.Task[T]:
        async def watched() -> T:
            with operations.running():
                return await work

        task = asyncio.create_task(watched(), name="disk call")
        self._calls.add(task)
        task.add_done_callback(self._calls.discard)
        task.add_done_callback(lambda _: task.cancelled() or task.exception())  # its caller may have left
        return task

    async def _until(self, lost: asyncio.Future[None], task: asyncio.Task[T]) -> T:
        either: list[asyncio.Future[Any]] = [task, lost]
        ended = asyncio.ensure_future(asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED))
        try:
            await asyncio.wait([ended])
        except asyncio.CancelledError:
            task.cancel()
            await finish_future(ended)
            raise
        if lost.done():  # even a result would name chunks that no longer count
            raise self._error()
        return task.result()

    def _error(self) -> DiskLost:
        return DiskLost(f"the disk {self.path} cannot be used: {self.storage.reason}")

    # -- failure and return

    def tick(self, elapsed_s: float) -> None:
        """Let `elapsed_s` pass, and start to probe, close or open the disk if that is due."""
        if not self.is_watched:
            return
        self._watch.tick(elapsed_s)
        if self.works and self._watch.current.state == FAILED:
            self._lose(self._watch.current)
        self._retry_in_s -= elapsed_s
        if self.works and self._watch.is_probe_due:
            self._keep_up(self._examine)
        if self.works or self._calls:
            return
        if self._store is not None:
            self._keep_up(self._close_store)
        elif self._retry_in_s <= 0:
            self._keep_up(self._reopen)

    def open_soon(self) -> asyncio.Task[None]:
        """Start opening the disk. Afterwards, `storage` tells whether it works."""
        return self._keep_up(self._reopen)

    def _keep_up(self, work: Callable[[], Coroutine[Any, Any, None]]) -> asyncio.Task[None]:
        if self._upkeep is None or self._upkeep.done():
            self._upkeep = asyncio.create_task(work(), name="disk upkeep")
        return self._upkeep

    def _lose(self, problem: Storage) -> None:
        if not self.works:
            return
        if self._watch.now > RECOVERY_S_MAX or problem.state == MISSING:
            self._recovery_s = RECOVERY_S
        self._problem, self._retry_in_s = problem, self._recovery_s if problem.state == FAILED else 0.0
        self._recovery_s = min(2 * self._recovery_s, RECOVERY_S_MAX)  # it may pass every probe and still fail
        self._partitions_when_lost = frozenset(filter(self.has_partition, range(PARTITION_COUNT)))
        self._lost.set_result(None)
        self._on_change()

    async def _is_present(self) -> bool:
        names = [OWNER_NAME] if self.entry.id else []
        if self._store is not None or not names:  # opening an added disk creates chunks/ again
            names.append("chunks")
        with translate_os_errors(self.path):
            return await finish_in_thread(lambda: all(presence.exists(self.directory / name) for name in names))

    async def _test(self) -> Storage | None:
        """Return the problem of the disk, or None if it is present and passes a probe."""
        try:
            with self._watch.writes.running():
                if not await self._is_present():
                    return _MISSING
                with suppress(StoreFull):
                    if self._store is not None:
                        await self.probe(self._store, secrets.token_bytes(_PROBE_BYTES))
                    elif self._lost.done():
                        await finish_in_thread(_probe_closed, self.directory)
        except StoreError as error:
            return Storage(FAILED, str(error))
        except ChunkCorrupt:
            return Storage(FAILED, "data that was just written cannot be read back")
        return None

    async def _examine(self) -> None:
        for _ in range(FAILED_PROBES):
            if (problem := await self._test()) is None:
                break
        else:
            assert problem is not None
            self._lose(problem)
            return
        if self._watch.current.state == FAILED:
            self._lose(self._watch.current)
        self._watch.record_probe()

    async def _reopen(self) -> None:
        """Open the closed disk if it works."""
        problem = await self._test()
        if problem is None:
            try:
                await self._open()
                problem = await self._test() if self._lost.done() else None
            except StoreError as error:
                problem = Storage(FAILED, str(error))
        is_news = problem is None or self._problem is _NOT_OPEN
        self._problem, self._retry_in_s = problem, PROBE_INTERVAL_S
        if problem is None:
            self._watch, self._lost = StorageWatch(), asyncio.get_running_loop().create_future()
            self._salvage_reader = None
        if is_news:
            self._on_change()

    async def open_alone(self) -> None:
        """Open a data directory without other disks. Raises StoreError if it is unusable."""
        await self._open()
        self._problem, self.is_watched = None, False

    async def _open(self) -> None:
        if self.entry.id:
            self._lock_file = await finish_in_thread(lock_disk_directory, self.directory, self._owner)
        try:
            self._store = cast(DiskStore, await self._open_store(self.directory, limit_bytes := self.limit_bytes))
        except BaseException:
            await self._close_store()
            raise
        if limit_bytes != self.limit_bytes:
            self.set_limit(self.limit_bytes)

    async def _close_store(self) -> None:
        store, self._store = self._store, None
        try:
            if self._calls:
                await asyncio.wait(self._calls)
            if store is not None:
                await store.close()
        except StoreError as error:
            if not self.is_watched:
                raise
            _log.log(logging.WARNING if self.works else logging.DEBUG, "cannot close %s: %s", self.path, error)
        finally:
            if self._lock_file is not None:
                os.close(self._lock_file)
                self._lock_file = None

    async def close(self) -> None:
        """Close the disk permanently. This does not wait for a disk that hangs."""
        if not self.is_watched:
            await self._close_store()
            return

        async def close() -> None:
            if self._upkeep is not None:
                await asyncio.wait([self._upkeep])
            await self._close_store()

        closing = asyncio.create_task(close(), name="close disk")
        await asyncio.wait([closing], timeout=HUNG_S if self.works else PROBE_INTERVAL_S)
        self._on_change, self._problem = lambda: None, self._problem or _MISSING
        if not self._lost.done():
            self._lost.set_result(None)


def _probe_closed(directory: Path) -> None:
    """Raise StoreError unless a file can be written and read. Opening the chunk store would cost much more."""
    temporary = directory / "tmp"
    with translate_os_errors(directory):
        temporary.mkdir(mode=0o700, exist_ok=True)
        with tempfile.TemporaryFile(dir=temporary, buffering=0) as file:
            file.write(secrets.token_bytes(_PROBE_BYTES))
            fsync_file(file.fileno())
            drop_cached(file.fileno())
            os.pread(file.fileno(), _PROBE_BYTES, 0)
