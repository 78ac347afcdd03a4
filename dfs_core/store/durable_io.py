"""Durable file operations, and a file that reserves disk space for emergencies.

`Disk` provides the steps of every durable change: create, write and fsync a file; rename or link it to its final name;
fsync the directory that contains the name. Tests subclass it to record the steps, replay every possible crash
(docs/internals/store.md, "Recovery after a crash or damage") and make individual steps fail.
"""

from __future__ import annotations

import asyncio
import contextlib
import mmap
import os
import secrets
import sys
from collections import deque
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import TypeVar

from dfs_core.disk.damage_tolerant_open import open_file
from dfs_core.disk.fsync import drop_cached, fsync_file, fsync_path, fsync_tree
from dfs_core.disk.io_error_classification import NO_ROOM, may_affect_whole_disk, skip_damaged_file, translate_os_errors
from dfs_core.errors import StoreFull
from dfs_core.limits import MIB, RESERVE_FILE_BYTES
from dfs_core.store.base import Buffer

Result = TypeVar("Result")

_PARTS_MAX = 1024  # IOV_MAX of Linux and macOS


class Disk:
    """The file system operations of the chunk store, in one class so that tests can record them or make them fail.

    The first methods are single steps, and those from `write_new` on combine them. All do blocking I/O and raise
    OSError.
    """

    def make_directory(self, path: str) -> None:
        os.mkdir(path, 0o700)

    def create(self, path: str) -> int:
        """Create a file that only its owner can read, and open it for writing. Raises FileExistsError if it exists."""
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)

    def reopen(self, path: str) -> int:
        """Open an existing file for writing or fsync."""
        return os.open(path, os.O_WRONLY | os.O_CLOEXEC)

    def write(self, file: int, *parts: Buffer) -> None:
        """Write all `parts` in order. Joining them first would copy every byte once more."""
        rest = deque(memoryview(part).cast("B") for part in parts if len(part))
        while rest:
            written = os.writev(file, list(islice(rest, _PARTS_MAX)))
            while rest and written >= len(rest[0]):
                written -= len(rest.popleft())
            if written:
                rest[0] = rest[0][written:]

    def write_at(self, file: int, data: Buffer, at: int) -> None:
        """Write all of `data` at offset `at`, regardless of the file position."""
        rest = memoryview(data).cast("B")
        while rest:
            done = os.pwrite(file, rest, at)
            rest, at = rest[done:], at + done

    def truncate(self, path: str, size: int) -> None:
        os.truncate(path, size)

    def punch_holes(self, path: str, ranges: Iterable[tuple[int, int]]) -> None:
        """Free the whole pages within each (start, end) range of a file; they then read as zeros. Only on Linux."""
        if sys.platform != "linux":
            return
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapped:  # `os` has no fallocate(2)
            for start, end in ranges:
                first, last = start + -start % mmap.PAGESIZE, min(end, len(mapped)) // mmap.PAGESIZE * mmap.PAGESIZE
                if first < last:
                    mapped.madvise(mmap.MADV_REMOVE, first, last - first)

    def fsync(self, file: int) -> None:
        """Flush the file's content and size to disk."""
        fsync_file(file)

    def fsync_directory(self, path: str) -> None:
        """Flush the directory's entries to disk."""
        fsync_path(path)

    def rename(self, source: str, target: str) -> None:
        os.rename(source, target)

    def link(self, source: str, target: str) -> None:
        """Create a hard link. Raises FileExistsError if `target` exists."""
        os.link(source, target)

    def unlink(self, path: str) -> None:
        os.unlink(path)

    def fsync_tree(self, directory: str) -> None:
        """Flush all files and directory entries below `directory` to disk, whichever process wrote them."""
        fsync_tree(directory)

    def write_new(self, path: str, data: Buffer, *, sync: bool = True) -> None:
        """Create a file with this content, and fsync it if `sync` is set.

        The name is not durable until the directory is fsynced. On error, the file is removed. A failed fsync is not
        retried, since the kernel may have dropped the data.
        """
        file = self.create(path)
        try:
            try:
                self.write(file, data)
                if sync:
                    self.fsync(file)
                    drop_cached(file)  # otherwise later writes wait for the system to free memory
            finally:
                os.close(file)
        except BaseException:
            self._unlink_quietly(path)
            raise

    def _unlink_quietly(self, path: str) -> None:
        with contextlib.suppress(OSError):  # report the first error
            self.unlink(path)

    def ensure_directory(self, path: str, *, sync: bool = True) -> None:
        """Create a directory unless it exists, and fsync its parent if `sync` is set. The parent must exist."""
        with contextlib.suppress(FileExistsError):
            self.make_directory(path)
        if sync:  # even if it existed: its creator may have crashed before the fsync
            self.fsync_directory(os.path.dirname(path))

    def skip_damaged_file(self, path: str, error: OSError, *, temporary: str, deleting: bool = False) -> None:
        """Log that the file `path` is damaged, so that the caller can skip it. If the disk is at fault, raise `error`.

        A disk that is offline, or was a moment ago, returns the same errors as a damaged file. To tell the two cases
        apart, this writes a probe file to `temporary`, a directory on the same disk. Reading other files would prove
        nothing, since they may be cached.
        """
        if probed := may_affect_whole_disk(error):
            self.check_online(error, temporary=temporary)
            if not deleting and _can_be_read(path):
                raise error
        skip_damaged_file(path, error, deleting=deleting, others_work=probed)

    def check_online(self, error: OSError, *, temporary: str) -> None:
        """Raise `error` unless the disk accepts a probe file in the directory `temporary`, or is merely full."""
        probe = f"{temporary}/{secrets.token_hex(32)}.0"
        try:
            self.write_new(probe, b"")
            self.unlink(probe)
        except OSError as failed:
            if failed.errno not in NO_ROOM:
                raise error from failed


def _can_be_read(path: str) -> bool:
    try:
        if os.path.isdir(path):
            os.listdir(path)
        else:
            os.close(open_file(path))
    except OSError:
        return False
    return True


RESERVE_NAME = "reserve"
_RELEASED_BELOW = 4  # shrink the file when free space is below a quarter of its size: the next writes must still fit
_KEPT_FOR_LOG = 4  # a quarter of the file is then kept until writes fail, because another program may take the space
_STEPS = 16  # a failed write releases this fraction of the file
_RESTORED_ABOVE = 2  # recreate it when twice its size is free, so that it does not fill the disk again
_CHECKS_SKIPPED = 600  # after a quota rejected a write, since recreating the file would use up the quota again


class DiskReserve:
    """A ballast file that reserves disk space and releases it when the disk fills up.

    The chunk store stops long before its disk is full (`limits.RESERVE_BYTES_MIN`), but other programs may fill the
    disk. Without free space the node could not write log entries, so it would never learn which chunks to delete. This
    file frees enough space for many log entries, and is recreated once there is enough free space. A program that
    keeps writing takes any space that is released, so the last quarter is released in steps, as the log needs it.

    A quota is not visible in the free space and shows only when a write fails; the caller must then call `release`. A
    file that a crash left too short is recreated. It contains no data, so deleting it is harmless.

    Methods do blocking I/O and must be called from one thread at a time.
    """

    def __init__(self, data_dir: Path, size_bytes: int = RESERVE_FILE_BYTES) -> None:
        self._data_dir, self._path, self._size_bytes = data_dir, data_dir / RESERVE_NAME, size_bytes
        self._checks_left = 0

    def adjust(self) -> bool:
        """Shrink or create the reserve file, depending on the free space. Return whether it is whole afterwards.

        Raises StoreError if the disk is unusable.
        """
        with translate_os_errors(self._path):
            free_bytes, exists = self._free_bytes(), self._allocated_bytes() == self._size_bytes
            kept_bytes = self._size_bytes // _KEPT_FOR_LOG
            if free_bytes < self._size_bytes // _RELEASED_BELOW and self._allocated_bytes() > kept_bytes:
                os.truncate(self._path, kept_bytes)
                return False
            self._checks_left = max(0, self._checks_left - 1)
            if not exists and free_bytes > _RESTORED_ABOVE * self._size_bytes and not self._checks_left:
                return self._create()
        return exists

    def release(self) -> bool:
        """Release a part of the reserve file because a write failed for lack of space. Return whether any was left."""
        with translate_os_errors(self._path):
            if self._free_bytes() > _RESTORED_ABOVE * self._size_bytes:  # the disk has space, so a quota was hit
                self._checks_left = _CHECKS_SKIPPED
            if not (size_bytes := self._allocated_bytes()):
                return False
            kept_bytes = min(size_bytes - self._size_bytes // _STEPS, self._size_bytes // _KEPT_FOR_LOG)
            if kept_bytes > 0:
                os.truncate(self._path, kept_bytes)
            else:
                self._path.unlink(missing_ok=True)
        return True

    def refill(self) -> None:
        """Grow a reserve file that was released, as far as the disk allows. Never raises an error.

        Call this after the node has stopped. The databases have then deleted their write-ahead logs, and need that
        space again at the next start.
        """
        with suppress(OSError):
            missing = self._size_bytes - self._allocated_bytes()
            if missing > 0:
                with self._path.open("ab", buffering=0) as file:
                    while missing > 0:
                        missing -= file.write(secrets.token_bytes(min(missing, MIB)))

    def _free_bytes(self) -> int:
        disk = os.statvfs(self._data_dir)
        return disk.f_bavail * disk.f_frsize

    def _allocated_bytes(self) -> int:
        try:
            return self._path.lstat().st_size
        except FileNotFoundError:
            return 0

    def _create(self) -> bool:
        """Create the reserve file. Return False if there is not enough space."""
        self._path.unlink(missing_ok=True)  # a crash may have left it too short
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            self._fill(file)
        except OSError as error:
            self.release()
            self._path.unlink(missing_ok=True)
            if error.errno not in NO_ROOM:
                raise
            return False
        finally:
            os.close(file)
        return True

    def _fill(self, file: int) -> None:
        """Allocate disk space for the reserve file.

        On ZFS this writes random bytes, because preallocated ranges and zeros take no space there.
        """
        if hasattr(os, "posix_fallocate"):
            try:
                os.posix_fallocate(file, 0, self._size_bytes)
            except OSError as error:
                if error.errno in NO_ROOM:
                    raise
            if os.fstat(file).st_blocks * 512 >= self._size_bytes:
                return
        rest = self._size_bytes
        while rest > 0:
            rest -= os.write(file, secrets.token_bytes(min(rest, MIB)))


async def using_reserve(reserve: DiskReserve | None, write: Callable[[], Awaitable[Result]]) -> Result:
    """Call `write`. While it fails because the disk is full, release a part of `reserve` and try again.

    This is for the writes without which a node cannot start or delete. Raises StoreFull once the reserve is used up.
    """
    while True:
        try:
            return await write()
        except StoreFull:
            if reserve is None or not await asyncio.to_thread(reserve.release):
                raise
