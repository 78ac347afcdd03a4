"""Writing retrieved files: temporary files, existing files, and names that the file system does not support.

A file is written beside its target under another name, checked, synced and renamed, so the target is always the old or
the complete new file. The temporary name contains the content's hash, so the next run continues an interrupted one. Two
simultaneous retrieves use different files, since the first one locks its own. Blocks of zeros become holes. What a file
system does not support (permissions, times, locks, syncing a folder) is left out.
"""

from __future__ import annotations

import contextlib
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

from dfs_core.client.atomic_swap import exchange, looks_untouched
from dfs_core.client.destination import IfExists, Place
from dfs_core.client.filenames import one_spelling
from dfs_core.client.tree import Found, has_date
from dfs_core.disk.fsync import begin_to_sync, place_of, sync_file, sync_files, sync_path
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import Cancelled, FileThere, FileUnusable, IntegrityError
from dfs_core.limits import CLIENT_BLOCK_BYTES, KIB, MIB
from dfs_core.model.chunking import split_zero_blocks

if TYPE_CHECKING:
    from _typeshed import StrPath

_SUFFIX = ".dfs-partial"
_HANDED_ON_BYTES = 4 * MIB
_BEGUN_BYTES = 256 * KIB  # smaller files are synced together
_NOT_THERE = {errno.EPERM, errno.EACCES, errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP}

_NOT_THERE |= {errno.ENOLCK, errno.EOVERFLOW, errno.ERANGE, errno.ENOTTY}


class where_supported:  # noqa: N801  # reads like contextlib.suppress, and as a generator it would take thrice as long
    """A context that ignores errors of calls that this file system does not support."""

    def __enter__(self) -> None: ...

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> bool:
        return isinstance(error, OSError) and error.errno in _NOT_THERE


def partial_name(target_name: str, content: str) -> str:
    """The name of a temporary file for `content` (hexadecimal hash) beside the target. Always short, and hidden."""
    return f".{_mark(target_name)}-{content[:32]}{_SUFFIX}"


def own_partial_name(target_name: str) -> str:
    """A new temporary name, which no other run will continue."""
    return partial_name(target_name, os.urandom(16).hex())


def _mark(target_name: str) -> str:
    return blake3(os.fsencode(target_name)).digest(length=8).hex()


class Partial:
    """A temporary file, open and locked. All methods block: call them in a thread. `close` may be called at any time.

    After `finish`, the target contains the appended data, and the temporary file is gone.
    """

    def __init__(self, target: Path, path: Path, descriptor: int) -> None:
        self.target, self.path = target, path
        self._descriptor = descriptor
        self._hasher = blake3()
        self._lock = threading.Lock()  # after a cancellation, the thread may still write
        self._given_up = False
        self._locked = True
        self.size = self._handed_on = 0

    @classmethod
    def open(cls, target: Path, content: str) -> Partial:
        """Open the temporary file of `content` for `target`, including the data of an earlier run (`size`)."""
        with _ours(target):
            path = target.with_name(partial_name(target.name, content))
            opened = _open_locked(path)
            if opened is None:
                return cls.create(target)
            partial = cls(target, path, opened[0])
            partial._locked = opened[1]
            partial._hash_what_is_there()
            return partial

    @classmethod
    def create(cls, target: Path) -> Partial:
        """Open a new one, which no other run will continue."""
        with _ours(target):
            path = target.with_name(own_partial_name(target.name))
            descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
            _lock(descriptor)
            return cls(target, path, descriptor)

    def append(self, data: memoryview) -> None:
        """Write and hash `data`. FileUnusable: no space, or the disk failed. Does nothing after `close`."""
        with self._lock, _ours(self.target):
            if self._descriptor < 0:
                return
            self._hasher.update(data)
            for part, zeros in split_zero_blocks(data, self.size):
                if not (zeros and _leave_hole(self._descriptor, self.size + len(part))):
                    _write_all(self._descriptor, part)
                self.size += len(part)
            self._begin_to_sync()

    @property
    def descriptor(self) -> int:
        """For another process that appends data instead of this one."""
        return self._descriptor

    def take_in(self, size: int) -> None:
        """Hash the data that another process has appended, up to `size`. IntegrityError: there is less."""
        block = memoryview(bytearray(min(CLIENT_BLOCK_BYTES, max(size - self.size, 1))))
        with self._lock, _ours(self.target):
            while self.size < size and self._descriptor >= 0:
                count = os.readv(self._descriptor, [block[: size - self.size]])
                if not count:
                    raise IntegrityError(f"{self.target}: data is missing that the node has written")
                self._hasher.update(block[:count])
                self.size += count
            self._begin_to_sync()

    def _begin_to_sync(self) -> None:
        """Let the system write new data to disk, so that `finish` waits less."""
        length = self.size - self._handed_on
        if length >= _HANDED_ON_BYTES and self._descriptor >= 0:
            begin_to_sync(self._descriptor, self._handed_on, length)
            self._handed_on = self.size

    def restart(self) -> None:
        """Delete all data, because it is not the beginning of this file."""
        if self.size == 0:
            return
        with self._lock, _ours(self.target):
            os.ftruncate(self._descriptor, 0)
            os.lseek(self._descriptor, 0, os.SEEK_SET)
            self._hasher, self.size, self._handed_on = blake3(), 0, 0

    def check(self, content: str) -> None:
        """IntegrityError unless the data has the hash `content` (hexadecimal)."""
        if not self._locked:  # another process may have written into it
            self._hash_what_is_there()
        found = self._hasher.hexdigest()
        if found != content:
            raise IntegrityError(
                f"{self.target}: what arrived hashes to {found[:16]}…, the stored file to {content[:16]}…; nothing was "
                "written. Retrieve it again, and run 'dfs-core stat' on its key if that repeats"
            )

    def finish(
        self,
        *,
        mode: int,
        mtime_ns: int,
        put: Callable[[Path], Path] | None = None,
        afterwards: Afterwards | None = None,
    ) -> None:
        """Sync the file and give it the target's name, `mode` (0: the usual one) and `mtime_ns`.

        `put` gives the file its name and returns it; without `put`, an existing file is replaced.
        """
        with self._lock, _ours(self.target):
            set_facts(self._descriptor, mode=mode, mtime_ns=mtime_ns)
            with where_supported():
                sync_file(self._descriptor)
            if self._given_up:  # cancelled during the sync: the caller will not learn that the file exists
                raise Cancelled(f"{self.target}: nothing was written")
            self.target = put(self.path) if put is not None else self.path.replace(self.target)
            self._close()
            (afterwards or Afterwards()).named(self.target)

    def discard(self) -> None:
        """Close and delete the file."""
        self._given_up = True
        with self._lock:
            if self._descriptor >= 0:
                with contextlib.suppress(OSError):
                    self.path.unlink()
                self._close()

    def close(self) -> None:
        """Close the file, and keep its data for the next run. An empty file is deleted."""
        self._given_up = True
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

    def _hash_what_is_there(self) -> None:
        self._hasher, self.size = blake3(), 0
        os.lseek(self._descriptor, 0, os.SEEK_SET)
        while block := os.read(self._descriptor, CLIENT_BLOCK_BYTES):
            self._hasher.update(block)
            self.size += len(block)
        self._handed_on = self.size


def permissions(mode: int) -> int:
    """The permissions for a file of this stored mode. Modes of links and folders, and 0, give the usual ones."""
    return mode & 0o777 if mode and not (stat.S_ISLNK(mode) or stat.S_ISDIR(mode)) else 0o666 & ~_umask()


def set_facts(file: int | Path, *, mode: int, mtime_ns: int) -> None:
    """Set the stored permissions and time, as far as the file system supports them."""
    with where_supported():
        os.chmod(file, permissions(mode))
    with where_supported():
        os.utime(file, ns=(mtime_ns, mtime_ns))


def _lock(descriptor: int) -> bool:
    """False: the file system has no locks. BlockingIOError: another process has the lock."""
    with where_supported():
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    return False


def _open_locked(path: Path) -> tuple[int, bool] | None:
    """Open and lock `path`, creating it if necessary. None: another process uses it."""
    while True:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
        try:
            locked = _lock(descriptor)
        except BlockingIOError:
            os.close(descriptor)
            return None
        facts = os.fstat(descriptor)
        with contextlib.suppress(FileNotFoundError):
            if os.path.samestat(facts, path.lstat()):
                if facts.st_nlink <= 1:  # some file systems always report 0
                    return descriptor, locked
                path.unlink()  # after a crash between link and unlink, this is also the finished file
        os.close(descriptor)  # its owner renamed or deleted it before it was locked here


class Afterwards:
    """Syncs folders after files were renamed, at once or for many files together, and deletes their old temporary
    files.

    Each folder is searched for old temporary files once.
    """

    def __init__(self, *, together: bool = False) -> None:
        """`together`: only `settle` syncs folders."""
        self._together = together
        self._unsynced: set[str] = set()
        self._found: dict[str, dict[str, list[str]]] = {}
        self._lock = threading.Lock()

    def named(self, target: StrPath) -> None:
        """`target` was just created."""
        self.named_in(*place_of(target))

    def named_in(self, folder: str, name: str) -> None:
        """The file `name` was just created in `folder`."""
        if self._together:
            self._unsynced.add(folder)
        else:
            _sync_folder(folder)
        self._clear(folder, name)

    def settle(self) -> None:
        """Sync all folders."""
        while self._unsynced:
            _sync_folder(self._unsynced.pop())

    def search(self, folder: str) -> None:
        """Look for old temporary files now, before new ones are created there."""
        with self._lock:
            if folder not in self._found:
                self._found[folder] = _partial_files(folder)

    def clear(self, target: StrPath) -> None:
        """Delete unused temporary files of `target`, which exists."""
        self._clear(*place_of(target))

    def _clear(self, folder: str, name: str) -> None:
        self.search(folder)
        if left := self._found[folder]:
            for old in left.pop(_mark(name), ()):
                with contextlib.suppress(OSError):
                    _remove_unused(Path(folder, old))


def _partial_files(folder: str) -> dict[str, list[str]]:
    """The names of the temporary files in `folder`, by the mark of their target."""
    found: dict[str, list[str]] = {}
    with contextlib.suppress(OSError), os.scandir(folder) as entries:
        for entry in entries:
            if entry.name.startswith(".") and entry.name.endswith(_SUFFIX):
                found.setdefault(entry.name[1:].partition("-")[0], []).append(entry.name)
    return found


def _remove_unused(path: Path) -> None:
    if path.is_symlink():  # left by an interrupted replacement of a link
        path.unlink()
        return
    descriptor = os.open(path, os.O_RDWR | os.O_CLOEXEC | os.O_NOFOLLOW)
    try:
        _lock(descriptor)
        path.unlink()
    finally:
        os.close(descriptor)


def _write_all(descriptor: int, data: memoryview) -> None:
    while data:
        data = data[os.write(descriptor, data) :]


def _leave_hole(descriptor: int, end: int) -> bool:
    """Extend the file to `end` without writing. False: not possible here."""
    with where_supported():
        if os.fstat(descriptor).st_size < end:
            os.ftruncate(descriptor, end)
        os.lseek(descriptor, end, os.SEEK_SET)
        return True
    return False


def _sync_folder(folder: str) -> None:
    with where_supported():
        sync_path(folder)


def _umask() -> int:
    """The process's umask. Reading it requires setting it for a moment, except where /proc exists."""
    with contextlib.suppress(OSError, StopIteration, ValueError, IndexError), Path("/proc/self/status").open() as lines:
        return int(next(line for line in lines if line.startswith("Umask:")).split()[1], 8)
    mask = os.umask(0o077)
    os.umask(mask)
    return mask


@contextlib.contextmanager
def _ours(target: Path) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        missing = isinstance(error, FileNotFoundError) and not target.parent.exists()
        text = "its folder does not exist; create it first" if missing else error.strerror or str(error)
        raise FileUnusable(str(target), text) from error


class Target(NamedTuple):
    """Where data is written, after following links. `special`: into a device or fifo, instead of replacing it."""

    path: Path
    special: bool


def resolve_target(path: Path, *, follow: bool = True) -> Target:
    """The target for `path`. FileUnusable: it is a folder.

    Without `follow`, a symbolic link is itself the target, unless it leads to a device or fifo.
    """
    with _ours(path):
        real = Path(os.path.realpath(path))
        if not follow and path.is_symlink() and (real.is_file() or real.is_dir() or not real.exists()):
            return Target(Path(os.path.realpath(path.parent)) / path.name, special=False)
        try:
            mode = real.stat().st_mode
        except FileNotFoundError:
            return Target(real, special=False)
        if stat.S_ISDIR(mode):
            raise FileUnusable(str(path), "is a folder; name the file to write")
        return Target(real, special=not stat.S_ISREG(mode))


_NO_LINKS = frozenset(
    (errno.EPERM, errno.EACCES, errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL, errno.EMLINK, errno.EXDEV)
)


class Spot:
    """The name that one file will get. All methods block: call them in a thread."""

    def __init__(self, path: Path, further: Iterator[Path] | None, afterwards: Afterwards | None = None) -> None:
        self.path, self.afterwards = path, afterwards
        self.replaced = False
        self.replaces: os.stat_result | None = None
        self._further = further

    @classmethod
    def choose(cls, target: Path, place: Place, afterwards: Afterwards | None = None) -> Spot:
        """The target, or the first free name. FileThere: there is none."""
        if place.if_exists is IfExists.REPLACE:
            spot = cls(target, None, afterwards)
            spot.replaces = place.replaces
            return spot
        names = numbered(target) if place.if_exists is IfExists.NUMBER else iter((target,))
        for name in names:
            if not os.path.lexists(name):
                return cls(name, names, afterwards)
        raise FileThere(str(target))

    def put(self, source: Path) -> Path:
        """Rename the complete file `source`, and return its new name. FileThere: the name was taken meanwhile."""
        if self._further is None:
            self.replaced = os.path.lexists(self.path)
            if not self.replaced or self.replaces is None:
                return source.replace(self.path)
            if not is_untouched(self.path, self.replaces):
                raise FileThere(str(self.path), "it was changed meanwhile")
            if not exchange(source, self.path):
                return source.replace(self.path)
            if not looks_untouched(source, self.replaces):  # somebody has saved it at this moment
                exchange(source, self.path)
                raise FileThere(str(self.path), "it was changed meanwhile")
            source.unlink()
            return self.path
        for name in itertools.chain((self.path,), self._further):
            if put_new(source, name):
                return name
        raise FileThere(str(self.path))


def is_untouched(path: Path, before: os.stat_result) -> bool:
    """Whether this is still the same file or link, and nobody has changed it, not even with its old date."""
    with contextlib.suppress(OSError):
        now = path.lstat()
        times = (now.st_mtime_ns, now.st_ctime_ns) == (before.st_mtime_ns, before.st_ctime_ns)
        return os.path.samestat(now, before) and now.st_size == before.st_size and times
    return False


def numbered(path: Path) -> Iterator[Path]:
    """`path`, then "name-2.ext", "name-3.ext" and so on."""
    yield path
    for number in itertools.count(2):
        yield path.with_name(f"{path.stem}-{number}{path.suffix}")


def has_content(path: Path, entry: KeyEntry) -> bool:
    """Whether the file at `path` has the content of this version. Links are followed. Reads the complete file."""
    with contextlib.suppress(OSError):
        facts = path.stat()
        if not stat.S_ISREG(facts.st_mode) or facts.st_size != entry.size:
            return False
        with _open_to_read(path, facts.st_mode) as file:
            hasher = blake3()
            while block := file.read(CLIENT_BLOCK_BYTES):
                hasher.update(block)
            return hasher.hexdigest() == entry.hash
    return False


def _open_to_read(path: Path, mode: int) -> FileIO:
    """Open a file that may have been stored without permission to read it."""
    try:
        return path.open("rb", buffering=0)
    except PermissionError:
        path.chmod(stat.S_IMODE(mode) | stat.S_IRUSR)
        try:
            return path.open("rb", buffering=0)
        finally:
            path.chmod(stat.S_IMODE(mode))


def has_facts(path: Path, entry: KeyEntry) -> bool:
    """Whether the file has the version's permissions and date."""
    with contextlib.suppress(OSError):
        facts = path.stat()
        same_mode = not entry.mode or stat.S_IMODE(facts.st_mode) == permissions(entry.mode)
        return same_mode and has_date(Found(str(path), entry.key, facts), entry)
    return False


def put_new(source: StrPath, target: StrPath) -> bool:
    """Rename a file without replacing another one. False: the name is taken. OSError.

    Another program may create the file during a transfer, so checking first is not enough. A hard link fails if the
    name exists. File systems without hard links (exFAT, some network file systems) get an empty file created with
    O_EXCL, which the rename replaces.
    """
    try:
        os.link(source, target)
    except FileExistsError:
        if not _same(source, target):  # otherwise a file server has repeated a successful call
            return False
    except OSError as error:
        if error.errno not in _NO_LINKS:
            raise
        return _claim(source, target)
    os.unlink(source)
    return True


def _same(one: StrPath, other: StrPath) -> bool:
    with contextlib.suppress(OSError):
        return os.path.samestat(os.lstat(one), os.lstat(other))
    return False


def _claim(source: StrPath, target: StrPath) -> bool:
    """Create an empty file with this name, then replace it, if it is still empty."""
    try:
        descriptor = os.open(target, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    except FileExistsError:
        return False
    try:
        if not _still_empty(descriptor, target):
            return False
        try:
            os.replace(source, target)
        except OSError:
            if _still_empty(descriptor, target):
                os.unlink(target)
            raise
        return True
    finally:
        os.close(descriptor)


def _still_empty(descriptor: int, target: StrPath) -> bool:
    with contextlib.suppress(FileNotFoundError):
        there = os.lstat(target)
        return os.path.samestat(os.fstat(descriptor), there) and there.st_size == 0
    return False


_REFUSED = re.compile(r'[\x00-\x1f\x7f"*:<>?\\|\ud800-\udfff]|[. ]$')
_SHORT_BYTES = 143  # the longest names in eCryptfs; 255 elsewhere
_KEPT_BYTES = 100
_ENDING_MAX = 10
NO_SUCH_NAME = frozenset((errno.ENAMETOOLONG, errno.EILSEQ, errno.EINVAL, errno.ENOENT))  # the folder exists


def other_name(name: str) -> str:
    """A name that every file system supports, made of `name` and its hash. Each run creates the same one."""
    stem, dot, ending = _REFUSED.sub("_", name).rpartition(".")
    if not stem or len(ending) > _ENDING_MAX:
        stem, dot, ending = stem + dot + ending, "", ""
    stem = stem.encode("utf-8")[:_KEPT_BYTES].decode("utf-8", "ignore")
    return f"{stem}~{blake3(os.fsencode(name)).hexdigest()[:8]}{dot}{ending}"


def is_plain_name(name: str) -> bool:
    """Whether every file system supports this name."""
    return name.isascii() and len(name) <= _SHORT_BYTES and not _REFUSED.search(name)


class PossibleNames:
    """Finds names that the file system supports. All methods block: call them in a thread.

    FAT, exFAT and NTFS refuse some characters, other file systems refuse invalid UTF-8 or long names, and many do not
    distinguish upper and lower case. Files with such names get another name instead of being lost.
    """

    def __init__(self) -> None:
        self.alike: dict[Path, Path] = {}  # files and folders that have a name in another Unicode form (`DiskForms`)
        self._listed: tuple[Path, frozenset[str]] = (Path(), frozenset())  # the last listed folder

    def of(self, path: Path) -> Path:
        """`path`, or another name beside it if the file system does not support it or takes it for another file's."""
        if path in self.alike:
            return self.alike[path]
        if os.path.lexists(path):
            possible = self.is_own(path)
        else:
            odd = _REFUSED.search(path.name) or len(os.fsencode(path.name)) > _SHORT_BYTES
            possible = not odd or self._can_be(path)
        return path if possible else path.with_name(other_name(path.name))

    def is_own(self, path: Path) -> bool:
        """Whether no file is found by this name, or one that has exactly this name."""
        variant = path.with_name(path.name.swapcase())
        if variant == path or not os.path.lexists(variant):  # case-sensitive
            return True
        return self._is_listed(path)

    def _is_listed(self, path: Path) -> bool:
        folder, names = self._listed
        if folder != path.parent or one_spelling(path.name) not in names:
            names = frozenset(map(one_spelling, os.listdir(path.parent)))
            self._listed = path.parent, names
        return one_spelling(path.name) in names

    def _can_be(self, path: Path) -> bool:
        """Try an unusual name that does not exist yet."""
        if os.path.lexists(path.with_name(other_name(path.name))):
            return False
        try:
            os.close(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
        except OSError as error:
            return error.errno not in NO_SUCH_NAME  # other errors are reported when the file is written
        try:
            return self._is_listed(path)
        finally:
            with contextlib.suppress(OSError):
                path.unlink()


class SameContent(NamedTuple):
    """A file with the content of another one that is to be created. `facts`: when it was compared."""

    path: Path
    content: str  # its BLAKE3 hash
    facts: os.stat_result
    moves: bool  # it is renamed, otherwise copied


def take_over(same: SameContent, target: Path, entry: KeyEntry, afterwards: Afterwards) -> bool:
    """Create `target` from a file on this disk. Blocks. False: that file has changed, or the name was taken."""
    if not is_untouched(same.path, same.facts):
        return False
    with contextlib.suppress(OSError, FileUnusable, IntegrityError):
        if same.moves:
            if not put_new(same.path, target):
                return False
            set_facts(target, mode=entry.mode, mtime_ns=entry.mtime_ns)
            afterwards.named(target)
            return True
        _copy(same, target, entry, afterwards)
        return True
    return False


def _copy(same: SameContent, target: Path, entry: KeyEntry, afterwards: Afterwards) -> None:
    partial = Partial.create(target)
    try:
        with same.path.open("rb", buffering=0) as file:
            while block := file.read(CLIENT_BLOCK_BYTES):
                partial.append(memoryview(block))
        partial.check(same.content)
        place = Spot.choose(target, Place(target, IfExists.FAIL), afterwards)
        partial.finish(mode=entry.mode, mtime_ns=entry.mtime_ns, put=place.put, afterwards=afterwards)
    finally:
        partial.discard()


class Arrived(NamedTuple):
    """A complete file for `path`, where nothing exists yet."""

    entry: KeyEntry
    path: Path
    content: bytes


def write_together(files: Sequence[Arrived], afterwards: Afterwards) -> list[bool]:
    """Write files, sync them together, and rename them. Blocks.

    False: this file was not created, because its name was taken meanwhile or because of an error; retrieving it alone
    reports the reason. After a crash, the next run deletes the temporary files.
    """
    places = [place_of(file.path) for file in files]
    for folder in {folder for folder, _ in places}:
        afterwards.search(folder)
    run = os.urandom(16).hex()
    written = [
        _write(file, os.path.join(folder, partial_name(name, run)))
        for file, (folder, name) in zip(files, places, strict=True)
    ]
    try:
        sync_files([path for path in written if path is not None])
    except OSError:
        for path in written:
            _remove(path)
        return [False] * len(files)
    return [
        path is not None and _name(path, file.path, place, afterwards)
        for path, file, place in zip(written, files, places, strict=True)
    ]


def _write(file: Arrived, path: str) -> str | None:
    """Create the temporary file `path`. None: it was not possible."""
    with contextlib.suppress(OSError):
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
        try:
            end = 0
            for part, zeros in split_zero_blocks(memoryview(file.content), 0):
                end += len(part)
                if not (zeros and _leave_hole(descriptor, end)):
                    _write_all(descriptor, part)
            set_facts(descriptor, mode=file.entry.mode, mtime_ns=file.entry.mtime_ns)
            if end >= _BEGUN_BYTES:
                begin_to_sync(descriptor)
        finally:
            os.close(descriptor)
        return path
    _remove(path)
    return None


def _name(path: str, target: Path, place: tuple[str, str], afterwards: Afterwards) -> bool:
    with contextlib.suppress(OSError):
        if put_new(path, target):
            afterwards.named_in(*place)
            return True
    _remove(path)
    return False


def _remove(path: str | None) -> None:
    if path is not None:
        with contextlib.suppress(OSError):
            os.unlink(path)
