"""Keep a whole copy of a catalog snapshot on each disk of a vault that has several.

The chunks of a snapshot are spread over the disks like all others, so one dead disk would take the catalog with it, and
thereby the files on the sound disks. The copies are plain files, `snapshot-copy/<address>`. They are not part of the
chunk store: they are neither counted nor moved, and are read only if the store lacks the chunk.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Collection
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TypeVar

from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import RESERVE_BYTES_MIN
from dfs_core.model.ids import Address
from dfs_core.store.base import CHUNK_GLOB
from dfs_core.store.blocking_io import finish_in_thread
from dfs_core.store.disks.disk_reader import SNAPSHOT_COPY_NAME, read_snapshot_copy
from dfs_core.store.disks.multi_disk_store import MultiDiskStore
from dfs_core.store.disks.node_disk import NodeDisk
from dfs_core.store.durable_io import Disk
from dfs_core.util.task_record import TaskRecord

T = TypeVar("T")

# A vault cannot tell a snapshot from other chunks, with which an attacker could fill its disks.
_UNFINISHED_NAME = "unfinished"
CAPACITY_PART_MAX = 0.25


class SnapshotCopies:
    """Writes and reads the copies on the disks of `store`."""

    def __init__(self, store: MultiDiskStore, data_dir: Path) -> None:
        self._store = store
        self._data_dir = data_dir
        self._copied: dict[NodeDisk, frozenset[Address]] = {}  # so that an unchanged snapshot wakes no disk
        self._sizes: dict[Address, int] = {}  # of wanted chunks, so that a snapshot that does not fit is read only once
        self.task = TaskRecord("snapshot_copies", "copy the newest catalog snapshot to each disk", is_essential=False)

    async def get(self, address: Address) -> bytes | None:
        """Return the verified copy of a chunk, or None if no working disk has one."""
        for disk in self._store.disks:
            with suppress(StoreError):
                if data := await _on_disk(disk, partial(read_snapshot_copy, disk.directory, address)):
                    return data
        return None

    async def replace(self, addresses: Collection[Address]) -> set[Address]:
        """Copy these chunks of the store to each disk. A disk on which that fails keeps its previous copy.

        Returns the chunks that turned out to be absent or damaged in the store. Only one call may run at a time.
        """
        disks = self._store.disks
        wanted = frozenset(addresses if len(disks) > 1 else ())
        self._copied = {disk: wanted for disk in disks if self._copied.get(disk) == wanted}
        self._sizes = {address: size for address, size in self._sizes.items() if address in wanted}
        unreadable: set[Address] = set()
        failure: Exception | None = None
        for disk in disks:
            if disk.takes_chunks and disk not in self._copied:
                try:
                    await self._replace_on(disk, wanted)
                    self._copied[disk] = wanted
                except (StoreError, ChunkNotFound, ChunkCorrupt) as error:
                    failure = error.reword(error.explanation.within(f"the disk {disk.path}: "))
                    if not isinstance(error, StoreError):
                        unreadable.add(Address.parse(error.address))
        if failure is None:
            self.task.succeeded()
        else:
            self.task.failed(failure)
        if self._copied and all(disk.entry.id for disk in disks):  # the data directory is no longer a disk
            await finish_in_thread(partial(shutil.rmtree, self._data_dir / SNAPSHOT_COPY_NAME, ignore_errors=True))
        return unreadable

    async def _replace_on(self, disk: NodeDisk, wanted: Collection[Address]) -> None:
        directory = disk.directory / SNAPSHOT_COPY_NAME
        present = await _on_disk(disk, partial(_sizes_in, directory))
        room = CAPACITY_PART_MAX * sum(each.limit_bytes for each in self._store.disks) - sum(present.values())
        missing = [address for address in sorted(wanted) if str(address) not in present]
        size_bytes = sum([await self._size_of(address) for address in missing])
        if missing and size_bytes > room:
            raise StoreFull("it is too large for the capacity of this vault")
        try:
            for address in missing:
                data = await self._store.get(address)
                await _on_disk(disk, partial(_write, directory / str(address), data, size_bytes))
                size_bytes -= len(data)
        except (StoreFull, ChunkNotFound, ChunkCorrupt):
            await _on_disk(disk, partial(_keep_only, directory, present))
            raise
        await _on_disk(disk, partial(_keep_only, directory, set(map(str, wanted))))

    async def _size_of(self, address: Address) -> int:
        if address not in self._sizes:
            self._sizes[address] = len(await self._store.get(address))
        return self._sizes[address]


async def _on_disk(disk: NodeDisk, work: Callable[[], T]) -> T:
    """Run `work` in a thread. Raises StoreError if it fails, and does not wait for a disk that is lost."""
    with translate_os_errors(disk.path):
        return await disk.call(lambda _: finish_in_thread(work))


def _sizes_in(directory: Path) -> dict[str, int]:
    return {path.name: path.stat().st_size for path in presence.matching(directory, CHUNK_GLOB)}


def _write(path: Path, data: bytes, remaining_bytes: int) -> None:
    """Write one chunk of a copy. Raises StoreFull unless the disk has room for the rest, which includes `data`."""
    disk = Disk()
    disk.ensure_directory(str(path.parent))
    # A full chunk store leaves only its reserve, and a full vault needs the copy no less.
    if shutil.disk_usage(path.parent).free - remaining_bytes < RESERVE_BYTES_MIN // 2:
        raise StoreFull("the disk is full")
    temporary = path.with_name(_UNFINISHED_NAME)
    temporary.unlink(missing_ok=True)
    disk.write_new(str(temporary), data)
    disk.rename(str(temporary), str(path))
    disk.fsync_directory(str(path.parent))


def _keep_only(directory: Path, names: Collection[str]) -> None:
    (directory / _UNFINISHED_NAME).unlink(missing_ok=True)
    for path in presence.matching(directory, CHUNK_GLOB):
        if path.name not in names:
            path.unlink()
