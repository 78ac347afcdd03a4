"""The temporary file of a download.

A file is written under a temporary name next to its target, verified, fsynced and renamed, so the target is always
either the old file or the complete new one. The temporary name contains the content hash, so that the next download can
resume an interrupted one. A download locks its temporary file; a concurrent download of the same file then uses a
different name.

A download calls `PartialFile.open`, `append`, `check` and `finish`, in this order. A node on the same machine can write
the data itself; `accept_written` or `hash_appended` then takes the place of `append`. After the rename, `Afterwards`
fsyncs the directory and deletes the temporary files of earlier attempts.

Blocks of zeros become holes. Operations that the file system does not support (permissions, times, locks, fsync of a
directory) are skipped: `with where_supported()` swallows their errors, and execution continues after the block.
"""

from __future__ import annotations

import contextlib
import contextvars
import errno
import fcntl
import os
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

from blake3 import blake3

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.file_metadata import set_metadata, where_supported
from dfs_core.disk.direct_io import write_direct
from dfs_core.disk.fsync import SYNCFS_FILES_MIN, drop_cached, fsync_file, fsync_files, fsync_path, split_path
from dfs_core.errors import Cancelled, FileUnusable, IntegrityError
from dfs_core.limits import CLIENT_BLOCK_BYTES, KIB, MIB
from dfs_core.model.content.chunking import split_zero_blocks

if TYPE_CHECKING:
    from _typeshed import StrPath


_SUFFIX = ".dfs-partial"
_WRITEBACK_STEP_BYTES = 4 * MIB
CACHE_HINTS_BYTES_MIN = 256 * KIB  # a smaller file is not worth starting its writeback or dropping it from the cache


def partial_name(target_name: str, content_hash: str) -> str:
    """Return the short, hidden name of the temporary file for a target. `content_hash` is in hexadecimal."""
    return f".{_name_hash(target_name)}-{content_hash[:32]}{_SUFFIX}"


def random_partial_name(target_name: str) -> str:
    """Return a random temporary name, which no other download will resume."""
    return partial_name(target_name, os.urandom(16).hex())


def partial_prefix(target_name: str) -> str:
    """Return the beginning that the names of all temporary files for a target share, up to and excluding the "-"."""
    return f".{_name_hash(target_name)}"


def _name_hash(target_name: str) -> str:
    return blake3(os.fsencode(target_name)).digest(length=8).hex()


class PartialFile:
    """The open, locked temporary file of a download.

    After `finish`, the target contains the appended data and the temporary file is gone. All methods do blocking I/O,
    so call them in a thread. `close` may be called at any time.
    """

    def __init__(self, target: Path, path: Path, descriptor: int) -> None:
        self.target = target
        self.path = path
        self._descriptor = descriptor
        self._hasher = blake3()
        self._hash_from_node = ""  # replaces `_hasher` if the node has written and hashed all data
        self._lock = threading.Lock()  # after a cancellation, a worker thread may still be writing
        self._aborted = False  # set without the lock, so that a `finish` that is running sees it
        self._has_file_lock = True  # false if the file system does not support locks
        self._writeback_offset = 0
        self.size = 0

    @classmethod
    def open(cls, target: Path, content_hash: str) -> PartialFile:
        """Open or create the temporary file for `target` and the hexadecimal `content_hash`.

        Data from an interrupted download is kept, and `size` is its length. If it cannot be read, it is discarded.
        """
        with translate_write_errors(target):
            path = target.with_name(partial_name(target.name, content_hash))
            # The second attempt takes the name of a discarded file, so that this download can be resumed too.
            return cls._resume(target, path) or cls._resume(target, path) or cls.create(target)

    @classmethod
    def _resume(cls, target: Path, path: Path) -> PartialFile | None:
        """Open or create the file at `path`, and read its data. Returns None if it is in use or unusable."""
        opened = _open_locked(path)
        if opened is None:
            return None
        descriptor, has_file_lock = opened
        partial = cls(target, path, descriptor)
        partial._has_file_lock = has_file_lock
        try:
            partial._hash_existing_data()
        except OSError:  # such as a bad sector, at which every later download would fail too
            partial.discard()
            return None
        return partial

    @classmethod
    def create(cls, target: Path) -> PartialFile:
        """Create a temporary file with a random name, which no other download will resume."""
        with translate_write_errors(target):
            path = target.with_name(random_partial_name(target.name))
            descriptor = disk.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
            _lock(descriptor)
            return cls(target, path, descriptor)

    def append(self, data: memoryview) -> None:
        """Write and hash `data`. Does nothing after `close`. Raises FileUnusable if the disk is full or fails."""
        with self._lock, translate_write_errors(self.target):
            if self._descriptor < 0:
                return
            self._hasher.update(data)
            for part, is_zeros in split_zero_blocks(data, self.size):
                is_hole = is_zeros and leave_hole(self._descriptor, self.size + len(part))
                if not is_hole:
                    # Direct I/O writes as much as it can, without moving the file position. The rest is buffered.
                    if written := write_direct(self._descriptor, part, self.size):
                        os.lseek(self._descriptor, written, os.SEEK_CUR)
                    write_all(self._descriptor, part[written:])
                self.size += len(part)
            self._start_writeback()

    @property
    def descriptor(self) -> int:
        """The file descriptor, to pass to the node so that it appends the data itself."""
        return self._descriptor

    def accept_written(self, size: int, content_hash: str) -> None:
        """Record that the node has written the first `size` bytes, and that they have the hash `content_hash`.

        Raises IntegrityError if the file is shorter than that.
        """
        with self._lock, translate_write_errors(self.target):
            if self._descriptor < 0:
                return
            if os.fstat(self._descriptor).st_size < size:
                raise self._too_short()
            self.size = size
            self._hash_from_node = content_hash
            self._start_writeback()

    def hash_appended(self, size: int) -> None:
        """Hash the data that the node has written directly to this file, up to offset `size`.

        Raises IntegrityError if the file is shorter than that.
        """
        block_bytes = min(CLIENT_BLOCK_BYTES, max(size - self.size, 1))
        block = memoryview(bytearray(block_bytes))
        with self._lock, translate_write_errors(self.target):
            while self.size < size and self._descriptor >= 0:
                count = os.readv(self._descriptor, [block[: size - self.size]])
                if not count:
                    raise self._too_short()
                self._hasher.update(block[:count])
                self.size += count
            self._start_writeback()

    def _too_short(self) -> IntegrityError:
        return IntegrityError(f"{self.target}: download failed: the file is shorter than the node reported")

    def _start_writeback(self) -> None:
        """Start writeback of the new data, so that the fsync in `finish` takes less time.

        `drop_cached` has two effects on Linux. It starts writing the pages that are not on the disk yet, and it frees
        those that are, so that the next writes can reuse their memory.
        """
        if self.size - self._writeback_offset >= _WRITEBACK_STEP_BYTES and self._descriptor >= 0:
            drop_cached(self._descriptor, 0, self.size)
            self._writeback_offset = self.size

    def restart(self) -> None:
        """Truncate the file to zero length, because its data is not the beginning of the file being downloaded."""
        if self.size == 0:
            return
        with self._lock, translate_write_errors(self.target):
            os.ftruncate(self._descriptor, 0)
            self._rewind()

    def check(self, content_hash: str) -> None:
        """Raise IntegrityError unless the data has the hexadecimal hash `content_hash`."""
        if not self._has_file_lock:  # without a lock, another process may have written to the file
            self._hash_existing_data()
        actual = self._hash_from_node or self._hasher.hexdigest()
        if actual != content_hash:
            raise IntegrityError(
                f"{self.target}: the received data has the hash {actual[:16]}…, expected {content_hash[:16]}…; "
                "nothing was written. Retrieve it again, and run 'dfs-core stat' on its key if the error repeats"
            )

    def finish(
        self,
        *,
        mode: int,
        mtime_ns: int,
        put: Callable[[Path], Path] | None = None,
        afterwards: Afterwards | None = None,
    ) -> None:
        """Set the file's `mode` (0 for the default) and mtime, fsync it, and rename it to the target.

        If `put` is given, it performs the rename and returns the final path. Otherwise an existing file is replaced.
        """
        with self._lock, translate_write_errors(self.target):
            set_metadata(self._descriptor, mode=mode, mtime_ns=mtime_ns)
            with where_supported():
                fsync_file(self._descriptor)
            if self.size >= CACHE_HINTS_BYTES_MIN:
                drop_cached(self._descriptor)
            if self._aborted:  # cancelled during the fsync: the caller would never learn that the file exists
                raise Cancelled(f"{self.target}: the download was cancelled; nothing was written")
            if put is None:
                disk.replace(self.path, self.target)
            else:
                self.target = put(self.path)
            self._close()
            afterwards = afterwards or Afterwards()
            afterwards.named(self.target)

    def discard(self) -> None:
        """Close and delete the file."""
        self._aborted = True
        with self._lock:
            if self._descriptor >= 0:
                with contextlib.suppress(OSError):
                    disk.unlink(self.path)
                self._close()

    def close(self) -> None:
        """Close the file, keeping its data so that the download can be resumed. An empty file is deleted."""
        self._aborted = True
        with self._lock:
            is_empty = self._descriptor >= 0 and os.fstat(self._descriptor).st_size == 0
        if is_empty:
            self.discard()
        with self._lock:
            self._close()

    def _close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _rewind(self) -> None:
        os.lseek(self._descriptor, 0, os.SEEK_SET)
        self._hasher = blake3()
        self._hash_from_node = ""
        self.size = 0
        self._writeback_offset = 0

    def _hash_existing_data(self) -> None:
        self._rewind()
        while block := os.read(self._descriptor, CLIENT_BLOCK_BYTES):
            self._hasher.update(block)
            self.size += len(block)
        self._writeback_offset = self.size


def _lock(descriptor: int) -> bool:
    """Lock the file exclusively. Returns False if the file system does not support locks.

    Raises BlockingIOError if another process holds the lock.
    """
    with where_supported():
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    return False  # `where_supported` has swallowed the error


def _open_locked(path: Path) -> tuple[int, bool] | None:
    """Open and lock `path`, creating it if necessary. Return the descriptor and whether it is locked.

    The file is left unlocked if the file system does not support locks. Returns None if another process holds the
    lock, or if the file is read-only or too damaged to be opened.
    """
    while True:
        try:
            descriptor = disk.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        except PermissionError:
            return None  # the file may have its final, read-only mode already; `Afterwards` deletes it if unused
        except OSError as error:
            if error.errno != errno.EIO:
                raise
            return None
        try:
            locked = _lock(descriptor)
        except BlockingIOError:
            os.close(descriptor)
            return None
        file_stat = os.fstat(descriptor)
        with contextlib.suppress(FileNotFoundError):
            if os.path.samestat(file_stat, disk.lstat(path)):  # `path` still names the file that is locked
                if file_stat.st_nlink <= 1:  # some file systems always report 0
                    return descriptor, locked
                disk.unlink(path)  # a crash between link and unlink left this as a hard link to the finished file
        os.close(descriptor)  # the file was renamed or deleted before we got the lock; try again


class Afterwards:
    """Cleanup after downloads: fsyncs the directories of new files and deletes their leftover temporary files.

    Call `named` or `named_in` once a file has been renamed to its final name, which is durable only after the fsync
    of its directory. For many files, pass `together=True` and call `settle` at the end, which fsyncs each directory
    once. Call `clear` for a file that needed no download. Each directory is scanned for leftovers only once (`search`).
    """

    def __init__(self, *, together: bool = False) -> None:
        """Create the helper. With `together`, directories are not fsynced until `settle` is called."""
        self._defer_fsync = together
        self._unsynced: set[str] = set()  # the directories that wait for `settle`
        # The names of leftover temporary files, by directory and then by the hash of their target's name.
        self._leftovers: dict[str, dict[str, list[str]]] = {}
        self._lock = threading.Lock()

    def named(self, target: StrPath) -> None:
        """Fsync the directory of the new file `target` (now or in `settle`), and delete its temporary files."""
        self.named_in(*split_path(target))

    def named_in(self, folder: str, name: str) -> None:
        """Fsync the directory `folder` (now or in `settle`), and delete the temporary files of its new file `name`."""
        if self._defer_fsync:
            self._unsynced.add(folder)
        else:
            _fsync_directory(folder)
        self._delete_leftovers(folder, name)

    def settle(self) -> None:
        """Fsync all directories in which files were created since the last call."""
        if len(self._unsynced) >= SYNCFS_FILES_MIN:  # for so many, one sync of the whole file system is faster
            folders = self._unsynced.copy()
            # If this fails, the loop below tries each directory, and tells a real fault from a lack of support.
            with contextlib.suppress(OSError):
                fsync_files([f"{folder}/{os.curdir}" for folder in folders], fsync_opener())
                self._unsynced -= folders
        while self._unsynced:
            _fsync_directory(self._unsynced.pop())

    def search(self, folder: str) -> None:
        """Scan the directory for leftover temporary files now, before new ones are created in it."""
        with self._lock:
            if folder not in self._leftovers:
                self._leftovers[folder] = _find_leftovers(folder)

    def clear(self, target: StrPath) -> None:
        """Delete the leftover temporary files of the existing file `target`, unless they are in use."""
        self._delete_leftovers(*split_path(target))

    def _delete_leftovers(self, folder: str, name: str) -> None:
        self.search(folder)
        if leftovers := self._leftovers[folder]:
            for leftover in leftovers.pop(_name_hash(name), ()):
                with contextlib.suppress(OSError):
                    remove_unused_partial(Path(folder, leftover))


def _find_leftovers(folder: str) -> dict[str, list[str]]:
    """Return the names of the temporary files in a directory, grouped by the hash of their target's name."""
    found: dict[str, list[str]] = {}
    with contextlib.suppress(OSError):
        for name, _ in disk.entries(folder):
            if name.startswith(".") and name.endswith(_SUFFIX):
                target_hash, _, _ = name.removeprefix(".").partition("-")
                found.setdefault(target_hash, []).append(name)
    return found


def remove_unused_partial(path: Path) -> None:
    """Delete a temporary file. Raises OSError if that fails, or if a download has locked it."""
    if disk.is_link(path):  # left behind by an interrupted replacement of a symlink
        disk.unlink(path)
        return
    with contextlib.ExitStack() as stack:
        # Take the lock, which fails if a download has it. NFS needs write access for that, but the file may already
        # have its final, read-only mode. A file that permits neither kind of access is deleted without the lock.
        for flags in (os.O_RDWR, disk.READ):
            with contextlib.suppress(PermissionError):
                descriptor = disk.open(path, flags)
                stack.callback(os.close, descriptor)
                _lock(descriptor)
                break
        disk.unlink(path)


def write_all(descriptor: int, data: memoryview) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


def leave_hole(descriptor: int, end: int) -> bool:
    """Extend the file to offset `end` with a hole. Returns False if the file system does not support that."""
    with where_supported():
        if os.fstat(descriptor).st_size < end:
            os.ftruncate(descriptor, end)
        os.lseek(descriptor, end, os.SEEK_SET)
        return True
    return False  # `where_supported` has swallowed the error


def _fsync_directory(folder: str) -> None:
    with where_supported():
        fsync_path(folder, fsync_opener())


def fsync_opener() -> Callable[[Path | str], int]:
    """Return a function that opens a path for an fsync, within the caller's `confined_to` even in another thread."""
    context = contextvars.copy_context()
    follow = not disk.is_confined()
    return lambda path: context.copy().run(disk.open, path, follow=follow)


@contextlib.contextmanager
def translate_write_errors(target: Path) -> Iterator[None]:
    """Convert an OSError to FileUnusable for `target`."""
    try:
        yield
    except OSError as error:
        lacks_directory = isinstance(error, FileNotFoundError) and not disk.lexists(target.parent)
        text = "its directory does not exist; create it first" if lacks_directory else error.strerror or str(error)
        raise FileUnusable(str(target), text) from error
