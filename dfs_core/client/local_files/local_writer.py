"""Write downloaded files to disk safely, handling existing files and names that the file system does not support.

A file is written under a temporary name next to its target, verified, fsynced and renamed, so the target is always
either the old file or the complete new one. The temporary name contains the content hash, so that the next download can
resume an interrupted one. A download locks its temporary file; a concurrent download of the same file then uses a
different name.

Blocks of zeros become holes. Operations that the file system does not support (permissions, times, locks, fsync of a
directory) are skipped.
"""

from __future__ import annotations

import contextlib
import contextvars
import errno
import fcntl
import itertools
import os
import re
import stat
import threading
from collections.abc import Callable, Iterator, Sequence
from io import FileIO
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from blake3 import blake3

from dfs_core.client.filename_key_mapping import to_nfc
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.atomic_file_swap import exchange, rename_if_free, seems_unchanged
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.local_attributes import keep_local_attributes
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.sqlite_files import (
    HEADER,
    has_database_size,
    is_database,
    live_journals,
    require_replaceable,
    side_file,
)
from dfs_core.client.local_files.symlink_following import open_followed, stat_followed, target_of
from dfs_core.client.tree import Found, has_mtime
from dfs_core.disk.fsync import drop_cached, fsync_file, fsync_files, fsync_path, split_path, start_writeback
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import Cancelled, FileChanged, FileThere, FileUnusable, IntegrityError
from dfs_core.limits import CLIENT_BLOCK_BYTES, KIB, MIB
from dfs_core.model.chunking import split_zero_blocks

if TYPE_CHECKING:
    from _typeshed import StrPath

_SUFFIX = ".dfs-partial"
_WRITEBACK_STEP_BYTES = 4 * MIB
_EARLY_WRITEBACK_BYTES = (
    256 * KIB
)  # start writeback early for files of this size; smaller ones wait for the batch's fsync
_UNSUPPORTED = {errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP}

_UNSUPPORTED |= {errno.ENOLCK, errno.EOVERFLOW, errno.ERANGE, errno.ENOTTY}


class where_supported:  # noqa: N801  # named like contextlib.suppress; a generator would be three times slower
    """A context manager that ignores errors which mean that the file system does not support an operation."""

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        return isinstance(error, OSError) and error.errno in _UNSUPPORTED


def partial_name(target_name: str, content: str) -> str:
    """Return the short, hidden name of the temporary file for a target. `content` is the file's hexadecimal hash."""
    return f".{_name_hash(target_name)}-{content[:32]}{_SUFFIX}"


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
        self.target, self.path = target, path
        self._descriptor = descriptor
        self._hasher = blake3()
        self._lock = threading.Lock()  # after a cancellation, a worker thread may still be writing
        self._aborted = False
        self._locked = True
        self.size = self._writeback_offset = 0

    @classmethod
    def open(cls, target: Path, content: str) -> PartialFile:
        """Open or create the temporary file for `target` and the content hash `content`.

        Data from an interrupted download is kept, and `size` is its length.
        """
        with _translate_os_errors(target):
            path = target.with_name(partial_name(target.name, content))
            opened = _open_locked(path)
            if opened is None:
                return cls.create(target)
            partial = cls(target, path, opened[0])
            partial._locked = opened[1]
            partial._hash_existing_data()
            return partial

    @classmethod
    def create(cls, target: Path) -> PartialFile:
        """Create a temporary file with a random name, which no other download will resume."""
        with _translate_os_errors(target):
            path = target.with_name(random_partial_name(target.name))
            descriptor = disk.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL, 0o600)
            _lock(descriptor)
            return cls(target, path, descriptor)

    def append(self, data: memoryview) -> None:
        """Write and hash `data`. Does nothing after `close`. Raises FileUnusable if the disk is full or fails."""
        with self._lock, _translate_os_errors(self.target):
            if self._descriptor < 0:
                return
            self._hasher.update(data)
            for part, zeros in split_zero_blocks(data, self.size):
                if not (zeros and _leave_hole(self._descriptor, self.size + len(part))):
                    _write_all(self._descriptor, part)
                self.size += len(part)
            self._start_writeback()

    @property
    def descriptor(self) -> int:
        """The file descriptor, to pass to the node so that it appends the data itself."""
        return self._descriptor

    def hash_appended(self, size: int) -> None:
        """Hash the data that the node has written directly to this file, up to offset `size`.

        Raises IntegrityError if the file is shorter than that.
        """
        block = memoryview(bytearray(min(CLIENT_BLOCK_BYTES, max(size - self.size, 1))))
        with self._lock, _translate_os_errors(self.target):
            while self.size < size and self._descriptor >= 0:
                count = os.readv(self._descriptor, [block[: size - self.size]])
                if not count:
                    raise IntegrityError(f"{self.target}: download failed: the file is shorter than the node reported")
                self._hasher.update(block[:count])
                self.size += count
            self._start_writeback()

    def _start_writeback(self) -> None:
        """Start writeback of the new data, so that the fsync in `finish` takes less time.

        Older data that has reached the disk leaves the page cache, so that the next writes can reuse its memory.
        """
        if self.size - self._writeback_offset >= _WRITEBACK_STEP_BYTES and self._descriptor >= 0:
            drop_cached(self._descriptor, 0, self.size)
            self._writeback_offset = self.size

    def restart(self) -> None:
        """Truncate the file to zero length, because its data is not the beginning of the file being downloaded."""
        if self.size == 0:
            return
        with self._lock, _translate_os_errors(self.target):
            os.ftruncate(self._descriptor, 0)
            os.lseek(self._descriptor, 0, os.SEEK_SET)
            self._hasher, self.size, self._writeback_offset = blake3(), 0, 0

    def check(self, content: str) -> None:
        """Raise IntegrityError unless the data has the hexadecimal hash `content`."""
        if not self._locked:  # without a lock, another process may have written to the file
            self._hash_existing_data()
        found = self._hasher.hexdigest()
        if found != content:
            raise IntegrityError(
                f"{self.target}: the received data has the hash {found[:16]}…, expected {content[:16]}…; nothing was "
                "written. Retrieve it again, and run 'dfs-core stat' on its key if the error repeats"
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
        with self._lock, _translate_os_errors(self.target):
            set_metadata(self._descriptor, mode=mode, mtime_ns=mtime_ns)
            with where_supported():
                fsync_file(self._descriptor)
            if self.size >= _EARLY_WRITEBACK_BYTES:
                drop_cached(self._descriptor)
            if self._aborted:  # cancelled during the fsync: the caller would never learn that the file exists
                raise Cancelled(f"{self.target}: the download was cancelled; nothing was written")
            self.target = put(self.path) if put is not None else _rename_over(self.path, self.target)
            self._close()
            (afterwards or Afterwards()).named(self.target)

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
            empty = self._descriptor >= 0 and os.fstat(self._descriptor).st_size == 0
        if empty:
            self.discard()
        with self._lock:
            self._close()

    def _close(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1

    def _hash_existing_data(self) -> None:
        self._hasher, self.size = blake3(), 0
        os.lseek(self._descriptor, 0, os.SEEK_SET)
        while block := os.read(self._descriptor, CLIENT_BLOCK_BYTES):
            self._hasher.update(block)
            self.size += len(block)
        self._writeback_offset = self.size


def permissions(mode: int) -> int:
    """Return the permission bits for a file with this stored mode.

    For 0, and for the mode of a symlink or directory, return the default permissions under the umask.
    """
    return mode & 0o777 if mode and not (stat.S_ISLNK(mode) or stat.S_ISDIR(mode)) else 0o666 & ~_umask()


def set_metadata(file: int | Path, *, mode: int, mtime_ns: int) -> None:
    """Set the file's permissions and mtime, as far as the file system supports them."""
    if isinstance(file, int):
        descriptor = file
        with where_supported():
            os.chmod(descriptor, permissions(mode))
        with where_supported():
            os.utime(descriptor, ns=(mtime_ns, mtime_ns))
    else:
        with where_supported():
            disk.chmod(file, permissions(mode))
        with where_supported():
            disk.utime(file, mtime_ns)


def _lock(descriptor: int) -> bool:
    """Lock the file exclusively. Returns False if the file system does not support locks.

    Raises BlockingIOError if another process holds the lock.
    """
    with where_supported():
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    return False


def _open_locked(path: Path) -> tuple[int, bool] | None:
    """Open and lock `path`, creating it if necessary. Return the descriptor and whether it is locked.

    It is left unlocked if the file system does not support locks. Returns None if another process holds the lock, or
    if the file cannot be written.
    """
    while True:
        try:
            descriptor = disk.open(path, os.O_RDWR | os.O_CREAT, 0o600)
        except PermissionError:
            return None  # it may have its final, read-only mode already; `Afterwards` deletes it if it is unused
        try:
            locked = _lock(descriptor)
        except BlockingIOError:
            os.close(descriptor)
            return None
        file_stat = os.fstat(descriptor)
        with contextlib.suppress(FileNotFoundError):
            if os.path.samestat(file_stat, disk.lstat(path)):
                if file_stat.st_nlink <= 1:  # some file systems always report 0
                    return descriptor, locked
                disk.unlink(path)  # a crash between link and unlink left this as a hard link to the finished file
        os.close(descriptor)  # the file was renamed or deleted before we got the lock; try again


class Afterwards:
    """Cleanup after downloads: fsyncs the directories of new files and deletes their leftover temporary files.

    Directories are fsynced either after each file or once for many files. Each directory is scanned for leftover
    temporary files only once.
    """

    def __init__(self, *, together: bool = False) -> None:
        """Create the helper. With `together`, directories are not fsynced until `settle` is called."""
        self._defer_fsync = together
        self._unsynced: set[str] = set()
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
        self._clear(folder, name)

    def settle(self) -> None:
        """Fsync all directories in which files were created since the last call."""
        while self._unsynced:
            _fsync_directory(self._unsynced.pop())

    def search(self, folder: str) -> None:
        """Scan the directory for leftover temporary files now, before new ones are created in it."""
        with self._lock:
            if folder not in self._leftovers:
                self._leftovers[folder] = _partial_files(folder)

    def clear(self, target: StrPath) -> None:
        """Delete the leftover temporary files of the existing file `target`, unless they are in use."""
        self._clear(*split_path(target))

    def _clear(self, folder: str, name: str) -> None:
        self.search(folder)
        if left := self._leftovers[folder]:
            for old in left.pop(_name_hash(name), ()):
                with contextlib.suppress(OSError):
                    remove_unused_partial(Path(folder, old))


def _partial_files(folder: str) -> dict[str, list[str]]:
    """Return the names of the temporary files in a directory, grouped by the hash of their target's name."""
    found: dict[str, list[str]] = {}
    with contextlib.suppress(OSError):
        for name, _ in disk.entries(folder):
            if name.startswith(".") and name.endswith(_SUFFIX):
                found.setdefault(name[1:].partition("-")[0], []).append(name)
    return found


def remove_unused_partial(path: Path) -> None:
    """Delete a temporary file. Raises OSError if that fails, or if a download has locked it."""
    if disk.is_link(path):  # left behind by an interrupted replacement of a symlink
        disk.unlink(path)
        return
    with contextlib.ExitStack() as stack:
        # A download sets the final mode before the rename. Write access comes first, because NFS needs it for the lock.
        for flags in (os.O_RDWR, disk.READ):
            with contextlib.suppress(PermissionError):
                descriptor = disk.open(path, flags)
                stack.callback(os.close, descriptor)
                _lock(descriptor)
                break
        disk.unlink(path)


def _write_all(descriptor: int, data: memoryview) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


def _leave_hole(descriptor: int, end: int) -> bool:
    """Extend the file to offset `end` with a hole. Returns False if the file system does not support that."""
    with where_supported():
        if os.fstat(descriptor).st_size < end:
            os.ftruncate(descriptor, end)
        os.lseek(descriptor, end, os.SEEK_SET)
        return True
    return False


def _fsync_directory(folder: str) -> None:
    with where_supported():
        fsync_path(folder, _opener())


def _opener() -> Callable[[Path | str], int]:
    """Return a function that opens a path for an fsync. It keeps the current confinement in any thread."""
    context, follow = contextvars.copy_context(), not disk.is_confined()
    return lambda path: context.copy().run(disk.open, path, follow=follow)


def _umask() -> int:
    """Return the process's umask. Without /proc, the only way to read it is to change it briefly."""
    with contextlib.suppress(OSError, StopIteration, ValueError, IndexError), Path("/proc/self/status").open() as lines:
        return int(next(line for line in lines if line.startswith("Umask:")).split()[1], 8)
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


@contextlib.contextmanager
def _translate_os_errors(target: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        missing = isinstance(error, FileNotFoundError) and not disk.lexists(target.parent)
        text = "its directory does not exist; create it first" if missing else error.strerror or str(error)
        raise FileUnusable(str(target), text) from error


class Target(NamedTuple):
    """The path that a download writes to, after resolving symlinks.

    `special` is true for a device or fifo, which is written into instead of being replaced.
    """

    path: Path
    special: bool


def resolve_target(path: Path, *, follow: bool = True) -> Target:
    """Resolve `path` to the file that a download would write. Raises FileUnusable if it is a directory.

    With `follow=False`, a symlink is itself the target, unless it points to a device or fifo. A symlink that came from
    the cluster is always itself the target, and so is anything that lies in a confined tree (`confined_disk`).
    """
    with _translate_os_errors(path):
        if disk.is_confined():
            target, kind = path, disk.file_type(path)
        else:
            target, kind = _resolve_named(path, follow=follow)
        if kind == stat.S_IFDIR:
            raise FileUnusable(str(path), "is a directory; give the path of the file to write")
        return Target(target, special=kind not in (0, stat.S_IFREG, stat.S_IFLNK) and not disk.is_confined())


def _resolve_named(path: Path, *, follow: bool) -> tuple[Path, int]:
    """Resolve a path that the user has named. Return the result and its file type, which is 0 if it is missing."""
    itself = disk.split(path)[0] / path.name
    if disk.is_link(itself):
        try:
            target_of(itself)
        except PermissionError:
            return itself, stat.S_IFLNK
        except OSError:  # reported below, or when the file is written
            pass
    real = Path(os.path.realpath(path))
    if not follow and disk.is_link(itself) and disk.file_type(real) in (0, stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
        return itself, stat.S_IFLNK
    try:
        return real, stat.S_IFMT(disk.lstat(real, follow=True).st_mode)
    except FileNotFoundError:
        return real, 0


_NO_HARD_LINKS = frozenset(
    (errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL, errno.EMLINK, errno.EXDEV)
)


class FinalName:
    """Chooses the final name of a downloaded file, and renames the file to it. All methods do blocking I/O."""

    def __init__(self, path: Path, alternatives: Iterator[Path] | None, afterwards: Afterwards | None = None) -> None:
        self.path, self.afterwards = path, afterwards
        self.replaced = False
        self.replaces: os.stat_result | None = None
        self.mode = 0  # see `Place.mode`
        self._alternatives = alternatives

    @classmethod
    def choose(cls, target: Path, place: Place, afterwards: Afterwards | None = None) -> FinalName:
        """Choose a downloaded file's name as `place.if_exists` says: `target`, or the first free numbered name.

        Raises FileThere if the target exists and may be neither replaced nor numbered.
        """
        if place.if_exists is IfExists.REPLACE:
            spot = cls(target, None, afterwards)
            spot.replaces, spot.mode = place.replaces, place.mode
            return spot
        names = numbered(target) if place.if_exists is IfExists.NUMBER else iter((target,))
        for name in names:
            if not disk.lexists(name):
                return cls(name, names, afterwards)
        raise FileThere(str(target))

    def put(self, source: Path) -> Path:
        """Rename the finished file `source` to its final name, and return that name.

        Raises FileThere if the name was taken, or the file to be replaced was modified, during the download.
        """
        if self._alternatives is None:
            self.replaced = disk.lexists(self.path)
            if self.replaced:
                keep_local_attributes(self.path, source, of_any_owner=self.replaces is not None)
            if not self.replaced or self.replaces is None:
                return _rename_over(source, self.path)
            require_replaceable(self.path, self.replaces)
            require_no_writer(self.path)
            if not is_untouched(self.path, self.replaces):
                raise FileThere(str(self.path), "it was modified during the download")
            if not exchange(source, self.path):
                return _rename_over(source, self.path)
            if not seems_unchanged(source, self.replaces):  # another program saved the file just before the swap
                exchange(source, self.path)
                raise FileThere(str(self.path), "it was modified during the download")
            disk.unlink(source)
            return self.path
        for name in itertools.chain((self.path,), self._alternatives):
            if rename_no_replace(source, name):
                return name
        raise FileThere(str(self.path))


def _rename_over(source: Path, target: Path) -> Path:
    disk.replace(source, target)
    return target


def is_untouched(path: Path, before: os.stat_result) -> bool:
    """Return whether `path` is still the same file or symlink as in `before`, and unmodified.

    The ctime is compared too, which detects a modification that restored the old mtime.
    """
    with contextlib.suppress(OSError):
        now = disk.lstat(path)
        times = (now.st_mtime_ns, now.st_ctime_ns) == (before.st_mtime_ns, before.st_ctime_ns)
        return os.path.samestat(now, before) and now.st_size == before.st_size and times
    return False


def replacing_unless(protects: Callable[[os.stat_result], bool], path: Path) -> Place:
    """Return the place of a download that replaces the file at `path`, unless `protects` is true of that file."""
    try:
        facts = disk.lstat(path)
        has_journals = has_database_size(facts.st_size) and is_database(path)  # they may have its latest changes
        journals = [disk.lstat(side_file(path, suffix)) for suffix in live_journals(path)] if has_journals else []
    except OSError:
        return Place(path, IfExists.FAIL)
    if any(map(protects, (facts, *journals))):
        return Place(path, IfExists.FAIL)
    # With `replaces`, the download would inherit the attributes of another user's file.
    is_own = stat.S_ISREG(facts.st_mode) and facts.st_uid == os.geteuid()
    return Place(path, IfExists.REPLACE, facts if is_own else None)


def numbered(path: Path) -> Iterator[Path]:
    """Yield `path`, then "name-2.ext", "name-3.ext" and so on."""
    yield path
    for number in itertools.count(2):
        yield path.with_name(f"{path.stem}-{number}{path.suffix}")


def has_content(path: Path, entry: KeyEntry) -> bool:
    """Return whether the file at `path` has this version's content. Follows the user's symlinks."""
    with contextlib.suppress(OSError):
        file_stat = stat_followed(path)
        if has_database_size(file_stat.st_size) and live_journals(path) and is_database(path):
            from dfs_core.client.units.sqlite.snapshot import snapshot_hash  # other files need no SQLite

            with contextlib.suppress(FileChanged, FileUnusable):
                return snapshot_hash(path) == entry.hash
            return False
        if not stat.S_ISREG(file_stat.st_mode) or file_stat.st_size != entry.size:
            return False
        with _open_to_read(path, file_stat.st_mode) as file:
            hasher = blake3()
            while block := file.read(CLIENT_BLOCK_BYTES):
                hasher.update(block)
            return hasher.hexdigest() == entry.hash
    return False


def _open_to_read(path: Path, mode: int) -> FileIO:
    """Open a file for reading, temporarily adding the owner's read permission if the file lacks it."""
    try:
        return FileIO(open_followed(path))
    except PermissionError:
        disk.chmod(path, stat.S_IMODE(mode) | stat.S_IRUSR)
        try:
            return disk.reader(path)
        finally:
            disk.chmod(path, stat.S_IMODE(mode))


def has_metadata(path: Path, entry: KeyEntry) -> bool:
    """Return whether the file has the version's permissions and mtime."""
    with contextlib.suppress(OSError):
        file_stat = stat_followed(path)
        same_mode = not entry.mode or stat.S_IMODE(file_stat.st_mode) == permissions(entry.mode)
        return same_mode and has_mtime(Found(str(path), entry.key, file_stat), entry)
    return False


def rename_no_replace(source: StrPath, target: StrPath) -> bool:
    """Rename a file without replacing an existing one. Returns False if the name is taken; other errors raise OSError.

    Another program may create the target during a download, so checking first is not enough. Instead this creates a
    hard link, which fails if the name exists. On file systems without hard links (exFAT, some network file systems), it
    claims the name by creating an empty file with O_EXCL, and renames over that.
    """
    try:
        disk.link(source, target)
    except FileExistsError:
        # If they are the same file, a network file system retried a call that had succeeded
        if not _same_file(source, target):
            return False
    except OSError as error:
        if error.errno not in _NO_HARD_LINKS:
            raise
        return _claim(source, target)
    disk.unlink(source)
    return True


def move_users_file(source: StrPath, target: StrPath) -> bool:
    """Like `rename_no_replace`, for a file that another program may have open.

    After a link and an unlink, that program would write through the deleted name, and no watcher would see its writes.
    """
    return rename_if_free(source, target) or rename_no_replace(source, target)


def _same_file(one: StrPath, other: StrPath) -> bool:
    with contextlib.suppress(OSError):
        return os.path.samestat(disk.lstat(one), disk.lstat(other))
    return False


def _claim(source: StrPath, target: StrPath) -> bool:
    """Claim `target` by creating an empty file, then rename `source` over it if it is still empty.

    Returns False if the name is taken, or if another program wrote to the empty file.
    """
    try:
        descriptor = disk.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except FileExistsError:
        return False
    try:
        if not _still_empty(descriptor, target):
            return False
        try:
            disk.replace(source, target)
        except OSError:
            if _still_empty(descriptor, target):
                disk.unlink(target)
            raise
        return True
    finally:
        os.close(descriptor)


def _still_empty(descriptor: int, target: StrPath) -> bool:
    with contextlib.suppress(FileNotFoundError):
        current = disk.lstat(target)
        return os.path.samestat(os.fstat(descriptor), current) and current.st_size == 0
    return False


_UNPORTABLE = re.compile(r'[\x00-\x1f\x7f"*:<>?\\|\ud800-\udfff]|[. ]$')
_PORTABLE_NAME_BYTES = 143  # the maximum name length in eCryptfs; elsewhere it is 255
_STEM_BYTES_MAX = 100
_ENDING_MAX = 10
BAD_NAME_ERRNOS = frozenset((errno.ENAMETOOLONG, errno.EILSEQ, errno.EINVAL, errno.ENOENT))  # if the parent exists


def substitute_name(name: str) -> str:
    """Return a replacement for a file name that the file system rejects.

    The replacement is valid on every file system, includes a hash of `name`, and is the same each time.
    """
    stem, dot, ending = _UNPORTABLE.sub("_", name).rpartition(".")
    if not stem or len(ending) > _ENDING_MAX:
        stem, dot, ending = stem + dot + ending, "", ""
    stem = stem.encode("utf-8")[:_STEM_BYTES_MAX].decode("utf-8", "ignore")
    return f"{stem}~{blake3(os.fsencode(name)).hexdigest()[:8]}{dot}{ending}"


def is_portable_name(name: str) -> bool:
    """Return whether every file system supports this name."""
    return name.isascii() and len(name) <= _PORTABLE_NAME_BYTES and not _UNPORTABLE.search(name)


def _is_unusual(name: str) -> bool:
    return _UNPORTABLE.search(name) is not None or len(os.fsencode(name)) > _PORTABLE_NAME_BYTES


def _has_substitute(path: Path) -> bool:
    return disk.lexists(path.with_name(substitute_name(path.name)))


class SupportedNames:
    """Maps file names to names that the local file system supports. All methods do blocking I/O.

    FAT, exFAT and NTFS reject some characters, other file systems reject invalid UTF-8 or long names, and many are
    case-insensitive. An affected file gets a substitute name instead of being lost.
    """

    def __init__(self) -> None:
        self.unicode_variants: dict[
            Path, Path
        ] = {}  # paths that exist on disk in another Unicode normal form (`LocalNameFinder`)
        self._listed: tuple[Path, frozenset[str]] = (Path(), frozenset())  # caches the last directory listing

    def of(self, path: Path) -> Path:
        """Return `path`, with a substitute name if the file system rejects the name or treats it as another file's."""
        if path in self.unicode_variants:
            return self.unicode_variants[path]
        if disk.lexists(path):
            possible = self.is_exact_name(path)
        else:
            possible = not _is_unusual(path.name) or (not _has_substitute(path) and self._can_create(path))
        return path if possible else path.with_name(substitute_name(path.name))

    def is_free(self, path: Path, *, probes: bool) -> bool:
        """Return whether a file can be created at `path`. Without `probes`, an unusual name counts as rejected."""
        if _is_unusual(path.name):
            return probes and not disk.lexists(path) and self._can_create(path)
        return not disk.lexists(path)

    def is_exact_name(self, path: Path) -> bool:
        """Return whether `path` is spelled as on disk. False if only a case-insensitive lookup finds the file."""
        variant = path.with_name(path.name.swapcase())
        if variant == path or not disk.lexists(variant):  # case-sensitive
            return True
        return self._is_listed(path)

    def _is_listed(self, path: Path) -> bool:
        folder, names = self._listed
        if folder != path.parent or to_nfc(path.name) not in names:
            names = frozenset(map(to_nfc, disk.listdir(path.parent)))
            self._listed = path.parent, names
        return to_nfc(path.name) in names

    def _can_create(self, path: Path) -> bool:
        """Return whether the file system supports the unusual name of `path`, by briefly creating such a file."""
        try:
            os.close(disk.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600))
        except OSError as error:
            return error.errno not in BAD_NAME_ERRNOS  # other errors are reported when the file is written
        try:
            return self._is_listed(path)
        finally:
            with contextlib.suppress(OSError):
                disk.unlink(path)


class SameContent(NamedTuple):
    """A local file that has the same content as a wanted version. Renaming or copying it saves the download.

    `file_stat` is its metadata at the time when it was compared.
    """

    path: Path
    content: str  # its BLAKE3 hash
    file_stat: os.stat_result
    moves: bool  # rename it rather than copy it


def reuse_local_file(same: SameContent, target: Path, entry: KeyEntry, afterwards: Afterwards) -> bool:
    """Create `target` by renaming or copying a local file with the same content. Does blocking I/O.

    Returns False if that file has changed, the name is taken, or an I/O error occurs.
    """
    if not is_untouched(same.path, same.file_stat):
        return False
    with contextlib.suppress(OSError, FileUnusable, IntegrityError):
        if same.moves:
            require_replaceable(same.path, same.file_stat)
            if not move_users_file(same.path, target):
                return False
            set_metadata(target, mode=entry.mode, mtime_ns=entry.mtime_ns)
            afterwards.named(target)
            return True
        _copy(same, target, entry, afterwards)
        return True
    return False


def _copy(same: SameContent, target: Path, entry: KeyEntry, afterwards: Afterwards) -> None:
    partial = PartialFile.create(target)
    try:
        with disk.reader(same.path) as file:
            while block := file.read(CLIENT_BLOCK_BYTES):
                partial.append(memoryview(block))
        partial.check(same.content)
        place = FinalName.choose(target, Place(target, IfExists.FAIL), afterwards)
        partial.finish(mode=entry.mode, mtime_ns=entry.mtime_ns, put=place.put, afterwards=afterwards)
    finally:
        partial.discard()


class DownloadedFile(NamedTuple):
    """A file that was downloaded into memory and is to be written to `path`, which does not exist yet."""

    entry: KeyEntry
    path: Path
    content: bytes


def write_batch(files: Sequence[DownloadedFile], afterwards: Afterwards) -> list[bool]:
    """Write a batch of files under temporary names, fsync them together, and rename them. Does blocking I/O.

    Returns for each file whether it was created. False means that its name was taken in the meantime or an error
    occurred; the caller learns the reason by downloading that file individually. After a crash, the next download
    deletes the temporary files.
    """
    places = [split_path(file.path) for file in files]
    for folder in {folder for folder, _ in places}:
        afterwards.search(folder)
    run = os.urandom(16).hex()
    with disk.batch():
        written = [
            _write(file, f"{folder}/{partial_name(name, run)}")
            for file, (folder, name) in zip(files, places, strict=True)
        ]
    try:
        fsync_files([path for path in written if path is not None], _opener())
    except OSError:
        for path in written:
            _remove(path)
        return [False] * len(files)
    with disk.batch():
        for path, file in zip(written, files, strict=True):
            if path is not None and len(file.content) >= _EARLY_WRITEBACK_BYTES:
                _drop_from_cache(path)
        return [
            path is not None and _rename_new(path, *place, afterwards)
            for path, place in zip(written, places, strict=True)
        ]


def _write(file: DownloadedFile, path: str) -> str | None:
    """Write `file` to the temporary file `path` and return the path. Returns None if that fails."""
    if file.content[: len(HEADER)] == HEADER and live_journals(file.path):  # `FinalName` deals with them
        return None
    with contextlib.suppress(OSError):
        descriptor = disk.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            end = 0
            for part, zeros in split_zero_blocks(memoryview(file.content), 0):
                end += len(part)
                if not (zeros and _leave_hole(descriptor, end)):
                    _write_all(descriptor, part)
            set_metadata(descriptor, mode=file.entry.mode, mtime_ns=file.entry.mtime_ns)
            if end >= _EARLY_WRITEBACK_BYTES:
                start_writeback(descriptor)
        finally:
            os.close(descriptor)
        return path
    _remove(path)
    return None


def _drop_from_cache(path: str) -> None:
    """Let the next files reuse the memory of this fsynced one. New memory costs several times as much CPU time."""
    with contextlib.suppress(OSError), disk.reader(path) as file:
        drop_cached(file.fileno())


def _rename_new(path: str, folder: str, name: str, afterwards: Afterwards) -> bool:
    target = f"{folder}/{name}"
    with contextlib.suppress(OSError):
        if rename_if_free(path, target) or rename_no_replace(path, target):  # the first is one system call, not two
            afterwards.named_in(folder, name)
            return True
    _remove(path)
    return False


def _remove(path: str | None) -> None:
    if path is not None:
        with contextlib.suppress(OSError):
            disk.unlink(path)
