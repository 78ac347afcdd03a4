"""Durable changes to files, and a reserve of disk space.

`Disk` contains the steps of every durable change: create a file, write and sync it; rename or link it to its name; sync
the folder that contains the name. Tests replace it to record the steps, replay every crash (docs/store.md, "Crash
points") and make single steps fail.
"""

from __future__ import annotations

import contextlib
import os
import secrets
from pathlib import Path

from dfs_core.disk.errors import NO_ROOM, may_be_the_disk, our_errors, pass_over
from dfs_core.disk.fsync import drop_cached, sync_below, sync_file, sync_path
from dfs_core.disk.safe_open import open_file
from dfs_core.limits import MIB, RESERVE_FILE_BYTES
from dfs_core.store.base import Buffer


class Disk:
    """The first methods are single steps, the last three combine them. All block and raise OSError."""

    def make_folder(self, path: str) -> None:
        os.mkdir(path, 0o700)

    def create(self, path: str) -> int:
        """Create a file that only its owner can read, and open it for writing. FileExistsError: it exists."""
        return os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)

    def reopen(self, path: str) -> int:
        """Open an existing file, to sync it."""
        return os.open(path, os.O_WRONLY | os.O_CLOEXEC)

    def write(self, file: int, data: Buffer) -> None:
        rest = memoryview(data).cast("B")
        while rest:
            rest = rest[os.write(file, rest) :]

    def write_at(self, file: int, data: Buffer, at: int) -> None:
        """Write at an offset, whatever was written before."""
        rest = memoryview(data).cast("B")
        while rest:
            done = os.pwrite(file, rest, at)
            rest, at = rest[done:], at + done

    def truncate(self, path: str, size: int) -> None:
        """Cut a file off at this size."""
        os.truncate(path, size)

    def sync(self, file: int) -> None:
        """Wait until the file's content and size are on disk."""
        sync_file(file)

    def sync_folder(self, path: str) -> None:
        """Wait until the names in the folder are on disk."""
        sync_path(path)

    def rename(self, source: str, target: str) -> None:
        os.rename(source, target)

    def link(self, source: str, target: str) -> None:
        """Give a file a second name. FileExistsError: the name exists."""
        os.link(source, target)

    def unlink(self, path: str) -> None:
        os.unlink(path)

    def sync_below(self, folder: str) -> None:
        """Wait until all files and names below the folder are on disk, whoever wrote them."""
        sync_below(folder)

    def write_new(self, path: str, data: Buffer, *, sync: bool = True) -> None:
        """Create a file with this content, and sync it if `sync` is set. Its name is not durable until the folder is
        synced.

        After an error, the file is removed. A failed sync is not repeated: the kernel may have dropped the data.
        """
        file = self.create(path)
        try:
            try:
                self.write(file, data)
                if sync:
                    self._sync_and_drop(file)
            finally:
                os.close(file)
        except BaseException:
            self._unlink_quietly(path)
            raise

    def sync_again(self, path: str) -> None:
        """Sync a file that `write_new` wrote without `sync`. After an error, the file is removed."""
        file = self.reopen(path)
        try:
            self._sync_and_drop(file)
        except BaseException:
            self._unlink_quietly(path)
            raise
        finally:
            os.close(file)

    def _sync_and_drop(self, file: int) -> None:
        self.sync(file)
        drop_cached(file)  # otherwise later writes wait for the system to free memory

    def _unlink_quietly(self, path: str) -> None:
        with contextlib.suppress(OSError):  # report the first error
            self.unlink(path)

    def ensure_folder(self, path: str, *, sync: bool = True) -> None:
        """Create the folder unless it exists, and sync its name if `sync` is set. Its parent must exist."""
        with contextlib.suppress(FileExistsError):
            self.make_folder(path)
        if sync:  # also if it existed: whoever created it may have crashed before the sync
            self.sync_folder(os.path.dirname(path))

    def pass_over(self, path: str, error: OSError, *, temporary: str, deleting: bool = False) -> None:
        """As `disk_errors.pass_over`, but also raises the error if the whole disk is away, or was a moment ago.

        Then it answers so for each file. `temporary`: a folder of unfinished files on that disk, to which a trial is
        written. Reading others tells nothing, since much of a disk is cached.
        """
        if tried := may_be_the_disk(error):
            trial = f"{temporary}/{secrets.token_hex(32)}.0"
            try:
                self.write_new(trial, b"")
                self.unlink(trial)
            except OSError as failed:
                if failed.errno not in NO_ROOM:
                    raise error from failed
            if not deleting and _can_be_read(path):
                raise error
        pass_over(path, error, deleting=deleting, others_work=tried)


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
_RELEASED_BELOW = 4  # if less than a fourth of its size is free: the writes of the next moment must still fit
_RESTORED_ABOVE = 2  # if twice its size is free, so that creating it does not fill the disk again
_CHECKS_SKIPPED = 600  # after a quota refused a write, since creating the file uses up the quota again


class DiskReserve:
    """A file that reserves space, and is deleted when the disk is full. Blocks; call from one thread at a time.

    The chunk store stops long before its disk is full (`limits.RESERVE_BYTES_MIN`), but other programs may fill it.
    Without space the node could write no log entry, so it would never learn which chunks to delete. This file's space
    is enough for many log entries. It is created again once there is enough free space.

    A quota is not visible in the free space, only when a write fails: the caller then calls `give_up`. After a crash
    the file may be too short; it is then created again. It contains nothing, so deleting it is harmless.
    """

    def __init__(self, folder: Path, size_bytes: int = RESERVE_FILE_BYTES) -> None:
        self._folder, self._path, self._size_bytes = folder, folder / RESERVE_NAME, size_bytes
        self._checks_left = 0

    def adjust(self) -> bool:
        """Delete or create the file, depending on the free space. True: it exists. StoreError."""
        with our_errors(self._path):
            free_bytes, held = self._free_bytes(), self._is_held()
            if held and free_bytes < self._size_bytes // _RELEASED_BELOW:
                self._path.unlink()
                return False
            self._checks_left = max(0, self._checks_left - 1)
            if not held and free_bytes > _RESTORED_ABOVE * self._size_bytes and not self._checks_left:
                return self._make()
        return held

    def give_up(self) -> bool:
        """Delete the file because a write failed. False: it did not exist."""
        with our_errors(self._path):
            if self._free_bytes() > _RESTORED_ABOVE * self._size_bytes:  # a quota, then
                self._checks_left = _CHECKS_SKIPPED
            held = self._path.exists()
            self._path.unlink(missing_ok=True)
        return held

    def _free_bytes(self) -> int:
        disk = os.statvfs(self._folder)
        return disk.f_bavail * disk.f_frsize

    def _is_held(self) -> bool:
        try:
            return self._path.lstat().st_size == self._size_bytes
        except FileNotFoundError:
            return False

    def _make(self) -> bool:
        """Create the file. False: there is not enough space."""
        self._path.unlink(missing_ok=True)  # a crash left it short
        file = os.open(self._path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            self._fill(file)
        except OSError as error:
            self.give_up()
            if error.errno not in NO_ROOM:
                raise
            return False
        finally:
            os.close(file)
        return True

    def _fill(self, file: int) -> None:
        """Allocate the space. ZFS stores allocated ranges and zeros as holes, so random bytes are written there."""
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
