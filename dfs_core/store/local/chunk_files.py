"""Store large chunks as one file each, `chunks/<3 hex>/<64 hex>`. A file never changes once it has that name.

The directory tree is the index, with one directory per partition (the first 12 bits of an address). A chunk is stored
in these steps:

    write tmp/<address>.<n> · fsync the file · rename it · fsync the partition's directory · return

After a crash before the rename, the next start removes the file in tmp/; after the rename, the chunk is complete. Its
name is durable only after the directory's fsync, so `which` omits it until then. Only one thread at a time changes
an address. Different addresses are written in parallel, since concurrent fsyncs are faster. Batching the fsync of a
directory gains nothing: with 4,096 partitions, concurrent chunks rarely share one.

`PartitionSummaries` keeps the checksum, number and size of the files in each directory. A clean shutdown writes the
totals to `chunks.count`, and the next start removes that file before anything changes. If it is missing, the whole disk
is flushed once, because the names found there may not be durable.

Damage is detected on read: a file that is too short, too long or does not match its name raises ChunkCorrupt. So does
an entry that is no longer a regular file, which listings report with size 0. `examine` then reads the file again, and
takes it out of use in one of three ways. In each case, the chunk counts as missing.

- A file with wrong bytes is moved to `quarantine/`.
- A file that cannot be read is *set aside* (`unreadable`): it stays until it is read after all, replaced or deleted.
- A file that cannot be moved, or that belongs to another user, is *blocked*: it stays, and is ignored until a restart.
"""

from __future__ import annotations

import contextlib
import errno
import itertools
import json
import os
import re
import stat
import threading
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path

from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import open_file, read_range, restore_owner_access
from dfs_core.disk.direct_io import FirstReads
from dfs_core.disk.io_error_classification import (
    is_damage,
    is_unreadable_file,
    read_or_empty,
    store_error,
    translate_os_errors,
)
from dfs_core.disk.mounts import disk_id, is_in_pool
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import PARTITION_COUNT, Address
from dfs_core.store.base import (
    Buffer,
    Count,
    Durability,
    Summaries,
    Usage,
    check_content,
    free_above_reserve,
    reserve_bytes,
    size_of,
)
from dfs_core.store.blocking_io import AddressLocks
from dfs_core.store.durable_io import Disk
from dfs_core.store.local.linked_directories import beside
from dfs_core.store.local.partition_summaries import STAT_BLOCK_BYTES, FileSize, PartitionSummaries
from dfs_core.util.buffers import recycled_buffer

_PARTITION = re.compile(r"[0-9a-f]{3}")
_CHUNK = re.compile(r"[0-9a-f]{64}")
# The names of the files that this module and `packs.py` create in tmp/
_TEMPORARY = re.compile(r"[0-9a-f]{64}\.[0-9]+|chunks\.count|[0-9a-f]{16}\.index|deleted")
_HERE = "this node"  # where an error says that the damaged copy is
_COUNT_MAGIC = b"dfsC1\n"
_COUNT_NAME = "chunks.count"
_PROBE_NAME = "probe"


class ChunkFiles:
    """Stores each chunk in its own file, with the guarantees and errors of `ChunkStore`.

    All methods do blocking I/O and may be called from many threads concurrently.
    """

    def __init__(
        self,
        data_dir: Path,
        *,
        capacity_bytes: int | None,
        durability: Durability,
        disk: Disk,
        count_packed: Callable[[], Count] = lambda: Count(0, 0),
    ) -> None:
        """`count_packed()` returns the totals of the chunks in packs, so that `usage` can include them."""
        self._data_dir = str(data_dir)
        self._directory = f"{data_dir}/chunks"
        self._tmp = f"{data_dir}/tmp"
        self._quarantine = f"{data_dir}/quarantine"
        self._capacity_bytes = capacity_bytes
        self._durable = durability == "durable"
        self._disk = disk
        self._serial = itertools.count()
        self._summaries = PartitionSummaries(self._data_dir, self._files_in, durable=self._durable)
        self._condition = threading.Condition()  # guards the attributes below
        self._locks = AddressLocks(self._condition)
        self._blocked: set[Address] = set()  # damaged files that cannot be moved to quarantine
        self.unreadable: set[Address] = set()  # the files that are set aside
        self._rename_not_durable: set[Address] = set()  # renamed, but the directory is not fsynced yet
        self._partitions: set[str] = set()  # partition directories whose names are durable
        self._has_lost_partition = False  # a directory has vanished, and `take_loss` has not reported it yet
        self._first_reads = FirstReads(recycled_buffer)
        self._device = 0  # the device number of chunks/, by which `check_mounted` notices an unmounted disk
        self._count_packed = count_packed
        self._disk_id = ""
        self._is_in_pool = False
        self._writing_bytes = 0  # space reserved for chunks that are being written
        self._closed = False

    # -- opening and closing

    def open(self) -> None:
        """Create the directories, clean up after a crash, and make sure that all existing chunks are durable."""
        with translate_os_errors(self._data_dir):
            for directory in (self._directory, self._tmp, self._quarantine):
                self._disk.ensure_directory(directory)
            # chunks/ may be on another disk, and a file can be renamed only within one file system.
            self._tmp = beside(self._directory, "tmp", self._disk)
            self._quarantine = beside(self._directory, "quarantine", self._disk)
            for name in filter(_TEMPORARY.fullmatch, os.listdir(self._tmp)):  # left by a crash
                try:
                    self._disk.unlink(f"{self._tmp}/{name}")
                except OSError as error:
                    self._raise_unless_file_damage(f"{self._tmp}/{name}", error, deleting=True)
            self._device = os.stat(self._directory).st_dev
            self._disk_id = disk_id(Path(self._directory))
            self._is_in_pool = is_in_pool(Path(self._directory))
            count = take_count(self._data_dir, self._disk)
            self._partitions = self._list_partitions()
            if count is None and self._partitions and self._durable:  # a crash may have come before a name's fsync
                self._disk.fsync_tree(self._directory)
            self._summaries.open([int(name, 16) for name in self._partitions], count)

    def close(self) -> None:
        with self._condition:
            is_clean_shutdown = self._durable and not self._closed and not self._locks.addresses
            self._closed = True
        if is_clean_shutdown:  # without the count, the next start flushes the disk
            with contextlib.suppress(StoreFull), translate_os_errors(self._data_dir):
                save_count(self._data_dir, self._summaries.count, self._disk)

    # -- single chunks

    def _path(self, address: Address) -> str:
        text = str(address)
        return f"{self._directory}/{text[:3]}/{text}"

    def _lock_address(self, address: Address) -> contextlib.AbstractContextManager[None]:
        """Lock an address against changes by other threads."""
        return self._locks.locked(address, self._check_open)

    def _check_open(self) -> None:
        if self._closed:
            raise ValueError("the chunk store is closed")

    def set_capacity(self, capacity_bytes: int) -> None:
        """Change the capacity. Existing chunks stay, even if they exceed it."""
        self._capacity_bytes = capacity_bytes

    @contextlib.contextmanager
    def reserve_space(self, size_bytes: int, *, waits: bool = True) -> Iterator[None]:
        """Reserve `size_bytes` of space while a chunk is being written. Raises StoreFull if there is not enough.

        While a write is in progress, its bytes count twice: as used on disk, and as reserved. The disk may therefore
        look fuller than it is. If `waits` is set and the chunk might fit once other writes have finished, this waits
        for them. A thread that already holds a reservation must pass `waits=False`, or it could wait for itself.
        """
        with self._condition:
            while size_bytes > (usage := self.usage()).free_bytes:
                if not waits or size_bytes > usage.free_bytes + self._writing_bytes:
                    raise StoreFull(
                        f"{self._data_dir} is full: {usage.stored_bytes} of {usage.capacity_bytes} bytes are used, and "
                        f"{reserve_bytes(usage.capacity_bytes)} bytes of the disk stay reserved; free up space or add "
                        "a node"
                    )
                self._condition.wait()
            self._writing_bytes += size_bytes
        try:
            yield
        finally:
            with self._condition:
                self._writing_bytes -= size_bytes
                self._condition.notify_all()

    def put(self, address: Address, data: Buffer, verify: bool) -> bool:
        """Store a chunk durably, replacing a damaged copy. Return False if an intact copy already exists."""
        size_bytes = size_of(data)
        if verify:
            check_content(address, data)
        with translate_os_errors(self._data_dir), self._lock_address(address):
            if address in self._blocked:
                raise StoreError(f"the chunk file {self._path(address)} is damaged and cannot be replaced")
            try:
                self.get(address, verify=True)
                return False
            except ChunkNotFound:
                damaged = False
            except ChunkCorrupt:
                damaged = True
            with self.reserve_space(size_bytes):
                temporary = f"{self._tmp}/{address}.{next(self._serial)}"
                self._disk.write_new(temporary, data, sync=self._durable)
                self._rename_into_place(address, temporary, damaged)
        return True

    def settle(self, addresses: Sequence[Address]) -> None:
        """Wait until any writes of these chunks that are in progress have ended."""
        for address in addresses:
            with self._lock_address(address):
                pass  # a write holds this lock until its chunk is durable

    def _rename_into_place(self, address: Address, temporary: str, damaged: bool) -> None:
        """Durably rename a temporary file to the chunk's path. On error, the file is deleted.

        `damaged` means that a file has this path already, and that its first read has failed.
        """
        path = self._path(address)
        partition = os.path.dirname(path)
        with contextlib.ExitStack() as stack:  # keeps the partition's summary marked as changing until the end
            try:
                if damaged and address not in self.unreadable:  # a file that is set aside is simply replaced
                    was_taken_out = self._take_out_if_damaged(address)
                    if not was_taken_out:  # it is intact after all
                        self._disk.unlink(temporary)
                        return
                stack.enter_context(self._summaries.changing(address.partition))
                self._ensure_partition(partition)
                self._rename_not_durable.add(address)
                self._disk.rename(temporary, path)
                self.unreadable.discard(address)
            except BaseException:
                self._rename_not_durable.discard(address)
                with contextlib.suppress(OSError):  # report the first error
                    self._disk.unlink(temporary)
                raise
            try:
                size = _size_from_stat(os.stat(path))
                self._fsync_directory(partition)
            except BaseException:  # the name may not be durable, so the chunk must not be reported as stored
                with contextlib.suppress(OSError):
                    self._disk.unlink(path)
                raise
            finally:
                self._rename_not_durable.discard(address)
            self._summaries.add(address, size)

    def _ensure_partition(self, partition: str) -> None:
        """Create the directory `partition` if necessary. Creating all 4,096 at once would take 16 MiB on each node."""
        name = os.path.basename(partition)
        # Read this first, so that a directory which another thread is just creating does not count as lost.
        existed_before = name in self._partitions
        if not presence.lexists(partition):
            self.check_mounted()
            self._forget_partitions({name} if existed_before else set())
        if name not in self._partitions:  # two threads may race here, so each fsyncs before it continues
            self._disk.ensure_directory(partition, sync=self._durable)
            with self._condition:
                self._partitions.add(name)

    def _list_partitions(self) -> set[str]:
        return set(filter(_PARTITION.fullmatch, os.listdir(self._directory)))

    def _forget_partitions(self, missing: set[str]) -> None:
        """Record that the directories of these partitions have vanished."""
        with self._condition:
            if self._partitions & missing:
                self._has_lost_partition = True
            self._partitions -= missing

    def has_partition(self, partition: int) -> bool:
        """Return whether there may be chunk files of `partition`. This does no I/O and takes no lock."""
        return f"{partition:03x}" in self._partitions

    def drop_partition_if_empty(self, partition: int) -> None:
        """Delete the directory of `partition` if it is empty. The caller must keep writes out of that partition."""
        name = f"{partition:03x}"
        with contextlib.suppress(OSError):  # an empty directory only costs lookups
            if name in self._partitions and not os.listdir(f"{self._directory}/{name}"):
                with self._condition:
                    self._partitions.discard(name)
                with self._summaries.changing(partition):
                    os.rmdir(f"{self._directory}/{name}")

    def flush(self) -> None:
        """Make all chunks durable, including packed ones, even if durability is relaxed."""
        if not self._durable:
            with translate_os_errors(self._data_dir):
                self._disk.fsync_tree(self._data_dir)

    def take_loss(self) -> bool:
        """Return whether the directory of a partition has vanished since the last call."""
        with self._condition:
            known = set(self._partitions)
        with translate_os_errors(self._directory):
            self.check_mounted()
            self._forget_partitions(known - self._list_partitions())
        with self._condition:
            has_lost_partition = self._has_lost_partition
            self._has_lost_partition = False
        return has_lost_partition

    def _fsync_directory(self, directory: str) -> None:
        if self._durable:
            self._disk.fsync_directory(directory)

    def _raise_unless_file_damage(self, path: str, error: OSError, *, deleting: bool = False) -> None:
        """Raise an error if the whole disk may be at fault. If only the file at `path` is, log that and return."""
        if isinstance(error, PermissionError):
            self.check_mounted()
        self._disk.skip_damaged_file(path, error, temporary=self._tmp, deleting=deleting)

    def get(self, address: Address, verify: bool) -> bytes:
        """Read a chunk. Raises ChunkNotFound or ChunkCorrupt; wrong bytes are noticed only with `verify`."""
        with self._opened(address) as file:
            size_bytes = os.fstat(file).st_size
            if size_bytes > SEALED_BYTES_MAX:  # before reading it into memory
                raise ChunkCorrupt(str(address), _HERE)
            data = None
            if not verify:  # a download, which may bypass the page cache; None means that it should use the cache
                data = self._first_reads.read(file, size_bytes, address)
            if data is None:
                data = self._read(file, address, size_bytes)
        if verify:
            check_content(address, data, _HERE)
        return data

    @contextlib.contextmanager
    def _opened(self, address: Address) -> Iterator[int]:
        """Yield a descriptor of the chunk's file. A file that is blocked or set aside raises ChunkNotFound."""
        path = self._path(address)
        file = None
        with translate_os_errors(path):
            if address not in self._blocked and address not in self.unreadable:
                try:
                    file = open_file(path)
                except FileNotFoundError:
                    pass
                except OSError as error:
                    if is_unreadable_file(error) and self.size_of(address) is not None:  # it can be quarantined
                        raise ChunkCorrupt(str(address), f"{_HERE} ({error.strerror})") from error
                    self._raise_unless_file_damage(path, error)
            if file is None:
                self.check_mounted()
                raise ChunkNotFound(str(address), "this node has no copy")
        try:
            yield file
        finally:
            os.close(file)

    def _read(self, file: int, address: Address, length: int) -> bytes:
        try:
            return read_range(file, length, 0)
        except OSError as error:
            if is_damage(error):  # a bad sector: another copy is needed
                raise ChunkCorrupt(str(address), f"{_HERE} ({error.strerror})") from error
            raise store_error(error, self._path(address)) from error

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        """Return for each address whether its chunk is stored durably."""
        present: list[bool] = []
        with translate_os_errors(self._directory):
            for address in addresses:
                # Look at the file first: a writer adds the address to `_rename_not_durable` before the file appears.
                exists = self.size_of(address) is not None
                present.append(exists and address not in self._rename_not_durable)
            if not all(present):
                self.check_mounted()
        return present

    def size_of(self, address: Address) -> int | None:
        """Return the size of a chunk's file, or None if the chunk counts as missing. May raise OSError.

        A chunk counts as missing if its file does not exist, is blocked or set aside, or has a damaged inode. The size
        is 0 if something other than a readable regular file has its name; a read then reports the damage.
        """
        size = self._file_size(address)
        return None if size is None else size.size_bytes

    def _file_size(self, address: Address) -> FileSize | None:
        path = self._path(address)
        if address in self._blocked or address in self.unreadable:
            return None
        try:
            info = os.lstat(path)
            return _size_from_stat(info) if _is_readable(info.st_mode) else FileSize(_target_size(path))
        except FileNotFoundError:
            return None
        except OSError as error:
            self._raise_unless_file_damage(path, error)
            return None

    def is_path_unusable(self, address: Address) -> bool:
        """Return whether a blocked file, or a damaged inode or directory, keeps a new file from the chunk's path."""
        path = self._path(address)
        try:
            os.lstat(path)
        except FileNotFoundError:
            partition = os.path.dirname(path)
            return os.path.lexists(partition) and not os.path.isdir(partition)
        except OSError as error:
            if isinstance(error, PermissionError):
                self.check_mounted()
            return is_unreadable_file(error)
        return address in self._blocked

    def check_mounted(self) -> None:
        """Raise StoreError if `chunks/` is gone or may not be entered, so that its chunks are not taken for lost.

        An unmounted disk leaves an empty directory with another device number. A disk that was mounted again may have
        another device number too, but it still has the directories of its partitions.
        """
        try:
            device = os.stat(f"{self._directory}/.").st_dev  # the dot requires the permission to enter
            if device == self._device or self._list_partitions():
                self._device = device
                return
        except FileNotFoundError:
            pass
        except OSError as error:
            error.filename = self._directory
            raise store_error(error, self._directory) from error
        raise StoreError(f"{self._directory} is gone: is its disk mounted? Mount it, then restart the node")

    def write_probe(self, data: bytes) -> None:
        """Write a test file among the chunks. It is flushed even with relaxed durability, to reach the disk."""
        path = f"{self._directory}/{_PROBE_NAME}"
        with translate_os_errors(self._directory):
            with contextlib.suppress(FileNotFoundError):  # left by a crash or a failed probe
                self._disk.unlink(path)
            self._disk.write_new(path, data)

    def take_probe(self) -> bytes:
        """Read the file of `write_probe`, and delete it."""
        path = f"{self._directory}/{_PROBE_NAME}"
        with translate_os_errors(self._directory):
            data = read_whole(path)
            self._disk.unlink(path)
        return data

    def delete(self, address: Address) -> bool:
        path = self._path(address)
        with translate_os_errors(path), self._lock_address(address):
            size = self._file_size(address)
            if size is None:
                self.check_mounted()
                return False
            with self._summaries.changing(address.partition):
                try:
                    self._disk.unlink(path)
                except OSError as error:
                    self._raise_unless_file_damage(path, error, deleting=True)
                    return False
                self._summaries.remove(address, size)
                self._fsync_directory(os.path.dirname(path))
        return True

    def examine(self, address: Address) -> bool | None:
        """Verify a chunk, and take it out of use if that fails. Return whether it is intact, or None if absent."""
        with translate_os_errors(self._path(address)), self._lock_address(address):
            try:
                self.get(address, verify=True)
            except ChunkNotFound:
                return None
            except ChunkCorrupt:
                try:
                    was_damaged = self._take_out_if_damaged(address)
                except _UnreplaceableFile:
                    return False
                return not was_damaged
        return True

    def _take_out_if_damaged(self, address: Address) -> bool:
        """Read a suspect file again. Quarantine it if it is wrong, and set it aside if it cannot be read.

        Returns False if the file is intact. Raises _UnreplaceableFile, and blocks the file, if the node has no
        permission to read or move it. `put` then rejects the chunk.
        """
        path = self._path(address)
        size = _size_from_stat(os.lstat(path))
        try:
            if _is_intact(path, address):
                return False
        except PermissionError as error:  # another user's file may be intact, and its owner can grant access
            with self._summaries.changing(address.partition):
                raise self._block(address, size, error) from error
        except OSError as error:
            self.check_online(error)
            with self._summaries.changing(address.partition):
                self.unreadable.add(address)
                self._summaries.remove(address, size)
        else:
            self._quarantine_file(address, size)
        return True

    def check_online(self, error: OSError) -> None:
        """Raise the `error` of a read again if it concerns the whole disk or this process, and not just one file."""
        if not is_unreadable_file(error):
            raise error
        self._disk.check_online(error, temporary=self._tmp)

    def _block(self, address: Address, size: FileSize, error: PermissionError) -> _UnreplaceableFile:
        """Ignore the chunk's file until a restart, and return the error for the caller to raise."""
        self._raise_unless_file_damage(self._path(address), error)
        self._blocked.add(address)
        self._summaries.remove(address, size)
        return _UnreplaceableFile(*error.args)

    def return_to_use(self, address: Address) -> None:
        """Return a file that was set aside to use. Raises OSError if it still cannot be read."""
        path = self._path(address)
        with self._lock_address(address):
            if address in self.unreadable:
                _is_intact(path, address)  # only to see whether reading fails; the caller deals with wrong bytes
                with self._summaries.changing(address.partition):
                    self.unreadable.discard(address)
                    self._summaries.add(address, _size_from_stat(os.lstat(path)))

    def delete_set_aside(self, address: Address) -> None:
        """Delete the file of a chunk if it is set aside."""
        with self._lock_address(address):
            if address in self.unreadable:
                with contextlib.suppress(FileNotFoundError):
                    self._disk.unlink(self._path(address))
                self.unreadable.discard(address)

    def _quarantine_file(self, address: Address, size: FileSize) -> None:
        path = self._path(address)
        with self._summaries.changing(address.partition):
            try:
                self._disk.rename(path, self._quarantine_path(address))
            except PermissionError as error:
                raise self._block(address, size, error) from error
            self._summaries.remove(address, size)
            self._fsync_directory(self._quarantine)
            self._fsync_directory(os.path.dirname(path))
        # Count the partition again, because the damage may have changed the file's size since it was counted.
        with contextlib.suppress(StoreError):
            self.summarize(range(address.partition, address.partition + 1), reread=True)

    def write_to_quarantine(self, address: Address, data: bytes) -> None:
        """Write the bytes of a damaged chunk from a pack to a new file in quarantine. Raises OSError on failure."""
        self._disk.write_new(self._quarantine_path(address), data, sync=self._durable)
        self._fsync_directory(self._quarantine)

    def _quarantine_path(self, address: Address) -> str:
        target = f"{self._quarantine}/{address}"
        while os.path.lexists(target):  # keep an earlier damaged copy, too
            target = f"{self._quarantine}/{address}.{next(self._serial)}"
        return target

    # -- all chunks

    def page(
        self, after: Address | None, limit: int, only_partition: int | None = None, last: Address | None = None
    ) -> list[tuple[Address, int]]:
        """Return (address, size) for up to `limit` chunks following `after`, in address order.

        `only_partition` limits the listing to one partition. `last` is the highest address to include.
        """
        after_name = "" if after is None else str(after)
        last_name = "g" if last is None else str(last)  # "g" follows all hexadecimal names
        page: list[tuple[Address, int]] = []
        with translate_os_errors(self._directory):
            partitions = os.listdir(self._directory) if only_partition is None else [f"{only_partition:03x}"]
            for partition in sorted(filter(_PARTITION.fullmatch, partitions)):
                if partition < after_name[:3]:
                    continue
                if partition > last_name[:3]:
                    break
                for name in self._names_in(partition):
                    if not after_name < name <= last_name:
                        continue
                    address = Address.parse(name)
                    size_bytes = self.size_of(address)
                    if size_bytes is None or address in self._rename_not_durable:  # just deleted, or not durable yet
                        continue
                    page.append((address, size_bytes))
                    if len(page) == limit:
                        return page
        return page

    def _names_in(self, partition: str) -> list[str]:
        """Return the sorted names of the chunk files in a partition's directory. Other files are ignored."""
        directory = f"{self._directory}/{partition}"
        try:
            names = os.listdir(directory)
        except FileNotFoundError:
            self.check_mounted()
            return []
        except OSError as error:
            if isinstance(error, PermissionError) and restore_owner_access(directory):
                return self._names_in(partition)
            self._raise_unless_file_damage(directory, error)
            return []
        return sorted(name for name in names if _CHUNK.fullmatch(name) and name.startswith(partition))

    def addresses_in(self, partition: int) -> list[Address]:
        """Return the addresses of the files in a partition, without examining the files. May raise OSError."""
        return [Address.parse(name) for name in self._names_in(f"{partition:03x}")]

    def all_addresses(self) -> list[Address]:
        """Return the addresses of all files, even of those that count as missing. May raise OSError."""
        names = (name for partition in self._list_partitions() for name in os.listdir(f"{self._directory}/{partition}"))
        return [Address.parse(name) for name in names if _CHUNK.fullmatch(name)]

    def _files_in(self, partition: int) -> list[tuple[Address, FileSize]]:
        return [(each, size) for each in self.addresses_in(partition) if (size := self._file_size(each)) is not None]

    def summarize(self, partitions: range, *, reread: bool = False) -> Summaries:
        """Return the checksums of a leading part of `partitions`; the caller continues at the result's `end`.

        With `reread`, the directories are listed again even if their checksums are known.
        """
        with translate_os_errors(self._directory):
            self.check_mounted()
            existing = partitions if len(partitions) == 1 else [int(name, 16) for name in self._list_partitions()]
            return self._summaries.summarize(partitions, existing, reread=reread)

    def recount(self) -> None:
        """Rebuild the summaries of all partitions from the files."""
        first = 0
        while first < PARTITION_COUNT:
            first = self.summarize(range(first, PARTITION_COUNT), reread=True).end
        self._summaries.vanished = 0  # `usage` reports how many files were found missing since the last recount

    def usage(self) -> Usage:
        """Return the used and the free space, including packs. Both the capacity and the disk limit the free space."""
        # Read the counts before statvfs, so that a concurrent write is counted twice and not missed.
        with self._condition:
            in_files = self._summaries.count
            writing_bytes = self._writing_bytes
        with translate_os_errors(self._directory):
            disk = os.statvfs(self._directory)
        disk_bytes = disk.f_blocks * disk.f_frsize
        capacity_bytes = disk_bytes if self._capacity_bytes is None else min(self._capacity_bytes, disk_bytes)
        in_packs = self._count_packed()
        count = Count(in_files.chunks + in_packs.chunks, in_files.stored_bytes + in_packs.stored_bytes)
        free_below_capacity = capacity_bytes - count.stored_bytes - writing_bytes
        free_on_disk = max(0, free_above_reserve(disk, capacity_bytes) - writing_bytes)
        free_bytes = max(0, min(free_below_capacity, free_on_disk))
        return Usage(
            count.chunks,
            count.stored_bytes,
            capacity_bytes,
            free_bytes,
            disk=self._disk_id,
            disk_free_bytes=free_on_disk,
            disk_is_pool=self._is_in_pool,
            reserve_bytes=reserve_bytes(capacity_bytes),
            reserve_used_bytes=max(0, -free_above_reserve(disk, capacity_bytes)),
            slack_bytes=self._summaries.slack_bytes,
            vanished_chunks=self._summaries.vanished,
        )


class _UnreplaceableFile(PermissionError):
    """A damaged file can be neither replaced nor quarantined."""


def _is_intact(path: str, address: Address) -> bool:
    """Return whether `path` is a regular file with the chunk's bytes. Raises OSError if that cannot be found out."""
    try:
        info = os.stat(path)
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ELOOP, errno.ENOTDIR):  # a broken symlink
            return False
        raise
    if not stat.S_ISREG(info.st_mode) or info.st_size > SEALED_BYTES_MAX:
        return False
    file = open_file(path)
    try:
        return Address.of(read_range(file, info.st_size, 0)) == address
    finally:
        os.close(file)


def _size_from_stat(info: os.stat_result) -> FileSize:
    slack_bytes = max(0, info.st_blocks * STAT_BLOCK_BYTES - info.st_size)  # the unused end of the last block
    return FileSize(info.st_size, slack_bytes)


def _is_readable(mode: int) -> bool:
    return stat.S_ISREG(mode) and bool(mode & stat.S_IRUSR)


def _target_size(path: str) -> int:
    """Return the size of the file that a symlink points to, or 0 if `path` leads to no readable regular file."""
    with contextlib.suppress(OSError):
        info = os.stat(path)
        return info.st_size if _is_readable(info.st_mode) else 0
    return 0


def encode_count(count: Count) -> bytes:
    return _COUNT_MAGIC + json.dumps({"chunks": count.chunks, "bytes": count.stored_bytes}).encode() + b"\n"


def decode_count(data: bytes) -> Count | None:
    """Decode the content of `chunks.count`. Returns None if it is invalid."""
    if not data.startswith(_COUNT_MAGIC):
        return None
    try:
        fields = json.loads(data[len(_COUNT_MAGIC) :])
        count = Count(fields["chunks"], fields["bytes"])
    except (ValueError, TypeError, KeyError):
        return None
    if type(count.chunks) is not int or type(count.stored_bytes) is not int or min(count) < 0:
        return None
    return count


def save_count(data_dir: str, count: Count, disk: Disk) -> None:
    """Write `chunks.count`. Raises OSError on failure.

    The file is not fsynced: if a crash loses or truncates it, the next start only flushes the disk.
    """
    path = f"{data_dir}/{_COUNT_NAME}"
    temporary = f"{data_dir}/tmp/{_COUNT_NAME}"
    with contextlib.suppress(FileNotFoundError):
        disk.unlink(temporary)
    disk.write_new(temporary, encode_count(count), sync=False)
    disk.rename(temporary, path)


def take_count(data_dir: str, disk: Disk) -> Count | None:
    """Read `chunks.count`, then delete it durably. Returns None if it is missing or invalid. May raise OSError."""
    path = f"{data_dir}/{_COUNT_NAME}"
    try:
        data = read_or_empty(path)
    except FileNotFoundError:
        return None
    disk.unlink(path)
    disk.fsync_directory(data_dir)
    return decode_count(data)
