"""Disk access that is confined to one directory tree, so that no key, symlink or event can reach anything outside it.

Inside `with confined_to(root):`, each function opens `root` and then each directory on the way to its path, relative to
the previous one and with O_NOFOLLOW. A symlink on the way therefore acts like a file: the call raises
NotADirectoryError. The last component is not followed either; `symlink_following` does that on request. Only `root`
itself may be a symlink, since the user named it. A path that is not below `root` raises PermissionError.

The root is a context variable, so tasks and `asyncio.to_thread` inherit it. Without a root, the user has named the path
itself (`retrieve KEY FILE`), and the system resolves its parent directory.

No descriptor outlives a call or a `batch`. A directory that was moved out of the root is thus not used again, and an
idle sync does not keep a disk from being unmounted.

The functions are named like those of `os`, do blocking I/O, and raise OSError. Each one opens the parent directory of
its path with `located`, and then makes one system call relative to that directory. For anything else, such as extended
attributes and locks, use the descriptor that `open` returns. Import the module as `disk`.
"""

from __future__ import annotations

import contextlib
import errno
import io
import os
import stat as stat_module
import threading
from collections.abc import Iterable, Iterator
from contextvars import ContextVar, copy_context
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from dfs_core.client.local_files.deep_directories import open_beneath
from dfs_core.disk.presence import means_absent

if TYPE_CHECKING:
    from _typeshed import StrPath

Item = TypeVar("Item")
# O_PATH and O_SEARCH need no read permission, like the resolution of a path by the system.
_SEARCH = getattr(os, "O_PATH", getattr(os, "O_SEARCH", os.O_RDONLY)) | os.O_DIRECTORY | os.O_CLOEXEC
READ = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY  # without O_NONBLOCK, opening a fifo would wait for a writer
_SINGLE_STEPS_MAX = 16  # a directory that lies deeper is worth loading `ctypes` for `open_beneath`


class _RootDirectory(NamedTuple):
    """A root directory: its absolute path as the user spelled it, and its path without symlinks."""

    path: Path
    real: Path


class _RouteFromRoot(NamedTuple):
    """The way to a path: its root, and the names that lead from the root to the path."""

    root: _RootDirectory
    names: tuple[str, ...]


def _absolute_names(path: str) -> tuple[str, ...]:
    """Return the components of the absolute path, with any "..". `Path.parts` takes several times as long."""
    absolute = path if path.startswith("/") else f"{Path.cwd()}/{path}"
    return tuple([name for name in absolute.split("/") if name not in ("", ".")])


class _ConfinedRoots:
    """The roots of one `confined_to` block."""

    def __init__(self, paths: Iterable[StrPath]) -> None:
        self._roots: dict[tuple[str, ...], _RootDirectory] = {}  # by the components of either spelling
        for path in paths:
            root = _RootDirectory(Path(path).absolute(), Path(os.path.realpath(path)))
            self._roots[_absolute_names(str(root.path))] = root
            self._roots[_absolute_names(str(root.real))] = root
        self._depths = sorted({len(parts) for parts in self._roots}, reverse=True)
        self.find = lru_cache(maxsize=64)(self._find)

    def _find(self, path: str) -> _RouteFromRoot | None:
        """Return the route from the innermost root at or above `path`, or None if `path` may lie outside all roots."""
        parts = _absolute_names(path)
        for depth in self._depths:
            if (root := self._roots.get(parts[:depth])) is not None:
                names = parts[depth:]
                return None if os.pardir in names else _RouteFromRoot(root, names)
        return None

    def require(self, path: str) -> _RouteFromRoot:
        if (route := self.find(path)) is None:
            raise PermissionError(errno.EACCES, "is outside of the directory that dfs is working on", path)
        return route


_scope: ContextVar[_ConfinedRoots | None] = ContextVar("confined_disk_scope", default=None)


@contextlib.contextmanager
def confined_to(*roots: StrPath) -> Iterator[None]:
    """Confine this module's functions to these directories, which need not exist yet. No root means no confinement."""
    token = _scope.set(_ConfinedRoots(roots) if roots else None)
    try:
        yield
    finally:
        _scope.reset(token)


def unconfined() -> contextlib.AbstractContextManager[None]:
    """Lift the caller's confinement for the duration of the block."""
    return confined_to()


def confined_items(items: Iterator[Item], root: StrPath) -> Iterator[Item]:
    """Run the generator `items` confined to `root`, unless `root` lies within the current confinement."""
    scope = _scope.get()
    if scope is not None and scope.find(os.fspath(root)) is not None:
        yield from items
        return
    context = copy_context()  # a `with` block around a `yield` would confine the caller too
    context.run(_scope.set, _ConfinedRoots([root]))
    with contextlib.suppress(StopIteration):  # raised by `next` at the end of `items`
        while True:
            yield context.run(next, items)


def is_confined() -> bool:
    return _scope.get() is not None


def split(path: StrPath) -> tuple[Path, tuple[str, ...]]:
    """Return the root of `path` without symlinks, and the names that lead from there to `path`.

    Without confinement, the parent directory of `path` takes the place of the root.
    """
    scope = _scope.get()
    if scope is None:
        return Path(os.path.realpath(Path(path).parent)), (Path(path).name,)
    root, names = scope.require(os.fspath(path))
    return root.real, names


def _open_subdirectory(name: str, flags: int, dir_fd: int | None, *, follow: bool = False) -> int:
    """Open a subdirectory. Raises NotADirectoryError for a symlink, on every system."""
    try:
        return os.open(name, flags if follow else flags | os.O_NOFOLLOW, dir_fd=dir_fd)
    except OSError as error:
        if not follow and error.errno in (errno.ELOOP, errno.EMLINK):
            raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), name) from None
        raise


def _descend(descriptor: int, names: tuple[str, ...]) -> int:
    """Follow `names` from the directory `descriptor`, and return the last directory's descriptor. Closes the others."""
    if len(names) > _SINGLE_STEPS_MAX and (last := open_beneath(descriptor, "/".join(names), _SEARCH)) is not None:
        os.close(descriptor)
        return last
    for name in names:  # this also finds the reason for a failure
        try:
            inner = _open_subdirectory(name, _SEARCH, descriptor)
        finally:
            os.close(descriptor)
        descriptor = inner
    return descriptor


def _open_directory(root: _RootDirectory, names: tuple[str, ...]) -> int:
    return _descend(os.open(root.path, _SEARCH), names)


_DirectoryKey = tuple[_ConfinedRoots, str]  # identifies a directory by the scope, and its path as the caller spelled it


class _BatchDirectory(threading.local):
    """The directory that a thread keeps open during a `batch`."""

    is_active = False
    key: _DirectoryKey | None = None  # None if no directory is open; the next two attributes are then meaningless
    route: _RouteFromRoot
    descriptor: int

    def switch_to(self, key: _DirectoryKey, route: _RouteFromRoot) -> int:
        """Open the directory at `route` in place of the open one, and return its descriptor."""
        if self.key is not None and self._is_at_or_above(route):  # only the remaining names need to be opened
            self.key = None  # `_descend` closes the old descriptor even if it fails
            self.descriptor = _descend(self.descriptor, route.names[len(self.route.names) :])
        else:
            self.release()
            self.descriptor = _open_directory(route.root, route.names)
        self.key = key
        self.route = route
        return self.descriptor

    def _is_at_or_above(self, route: _RouteFromRoot) -> bool:
        depth = len(self.route.names)
        return route.root == self.route.root and route.names[:depth] == self.route.names

    def release(self) -> None:
        if self.key is not None:
            self.key = None
            os.close(self.descriptor)


_batch = _BatchDirectory()
_batch_lock = threading.Lock()
_BATCH_LOCK_WAIT_S = 0.1  # a batch waits this long for the lock, and then runs without it


@contextlib.contextmanager
def batch() -> Iterator[None]:
    """Keep the last directory open between calls, so that many files in it cost no additional system calls.

    The block must be short and synchronous, and must not rename or remove directories.

    The batches of different threads take turns. Side by side, they would pass the GIL back and forth at each system
    call, which costs more than the call. A batch that waits for a slow disk delays the others only briefly.
    """
    if _batch.is_active:
        yield
        return
    has_lock = _batch_lock.acquire(timeout=_BATCH_LOCK_WAIT_S)
    _batch.is_active = True
    try:
        yield
    finally:
        _batch.is_active = False
        if has_lock:
            _batch_lock.release()
        _batch.release()


class located:  # noqa: N801 - named like a function; a generator would be three times slower
    """A context manager that yields the `dir_fd` and the name with which a system call reaches `path`."""

    __slots__ = ("_own_descriptor", "_path", "_uses_batch")

    def __init__(self, path: StrPath, *, uses_batch: bool = True) -> None:
        """Pass `uses_batch=False` for the second path of a call, or it would close the first path's directory."""
        self._path = os.fspath(path)
        self._uses_batch = uses_batch
        self._own_descriptor = -1  # a directory that `__exit__` must close

    def __enter__(self) -> tuple[int | None, str]:
        scope = _scope.get()
        if scope is None:  # no confinement: the system resolves the whole path
            return None, self._path
        parent_path, slash, name = self._path.rpartition("/")
        parent_path += slash
        is_plain_name = name not in ("", os.curdir, os.pardir)
        if is_plain_name and _batch.key == (scope, parent_path):  # the batch has the parent open already
            return _batch.descriptor, name
        parent = scope.find(parent_path) if is_plain_name else None
        if parent is None:
            return self._locate_by_whole_path(scope)
        # Open the parent: for the rest of the batch if there is one, and otherwise until `__exit__`.
        if self._uses_batch and _batch.is_active:
            return _batch.switch_to((scope, parent_path), parent), name
        self._own_descriptor = _open_directory(parent.root, parent.names)
        return self._own_descriptor, name

    def _locate_by_whole_path(self, scope: _ConfinedRoots) -> tuple[int | None, str]:
        """Handle the rare path that is a root, or ends in "/", "." or "..". Raises if it lies outside all roots."""
        root, names = scope.require(self._path)
        if not names:
            return None, f"{root.path}/"  # the slash makes the system follow a root that is a symlink
        self._own_descriptor = _open_directory(root, names[:-1])
        return self._own_descriptor, names[-1]

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if self._own_descriptor >= 0:
            os.close(self._own_descriptor)
        if isinstance(error, OSError) and error.filename is not None and error.filename2 is None:
            error.filename = self._path  # the system call knew only one component of the path


def lstat(path: StrPath, *, follow: bool = False) -> os.stat_result:
    """Return the attributes of `path` itself. With `follow`, act like `os.stat`, which follows a symlink there."""
    with located(path) as (dir_fd, name):
        return os.stat(name, dir_fd=dir_fd, follow_symlinks=follow)


def file_type(path: StrPath) -> int:
    """Return the type of `path` itself, such as `stat.S_IFDIR`, or 0 if it is missing or cannot be reached."""
    try:
        return stat_module.S_IFMT(lstat(path).st_mode)
    except (OSError, ValueError):
        return 0


def lexists(path: StrPath) -> bool:
    return file_type(path) != 0


def is_absent(path: StrPath) -> bool:
    """Return whether there is certainly nothing at `path`. Unlike `not lexists`, this is false after an I/O error."""
    try:
        lstat(path)
    except ValueError:
        return True
    except OSError as error:
        return means_absent(error) or error.errno == errno.ENAMETOOLONG
    return False


def is_dir(path: StrPath) -> bool:
    """Return whether `path` is a directory, and not a symlink to a directory."""
    return file_type(path) == stat_module.S_IFDIR


def is_link(path: StrPath) -> bool:
    return file_type(path) == stat_module.S_IFLNK


def access(path: StrPath, mode: int) -> bool:
    with contextlib.suppress(OSError), located(path) as (dir_fd, name):
        return os.access(name, mode, dir_fd=dir_fd, follow_symlinks=False)
    return False


def open(path: StrPath, flags: int = READ, mode: int = 0o600, *, follow: bool = False) -> int:  # noqa: A001
    """Open `path` and return the descriptor. A symlink raises OSError (ELOOP), unless `follow` is set."""
    with located(path) as (dir_fd, name):
        return os.open(name, flags | os.O_CLOEXEC | (0 if follow else os.O_NOFOLLOW), mode, dir_fd=dir_fd)


def reader(path: StrPath) -> io.FileIO:
    """Open `path` as an unbuffered binary file for reading."""
    return io.FileIO(path, opener=lambda _path, _flags: open(path))


def entries(path: StrPath) -> Iterator[tuple[str, bool]]:
    """Yield the name of each entry of a directory, and whether it is a directory (and not a symlink to one)."""
    scope = _scope.get()
    # Only a path that the user has named may be a symlink: a root, or any path if there is no confinement.
    follow = scope is None or not scope.require(os.fspath(path)).names
    with located(path) as (dir_fd, name):
        descriptor = _open_subdirectory(name, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd, follow=follow)
    try:
        with os.scandir(descriptor) as scan:
            for entry in scan:
                try:
                    is_directory = entry.is_dir(follow_symlinks=False)
                except OSError:
                    is_directory = False
                yield entry.name, is_directory
    finally:
        os.close(descriptor)


def listdir(path: StrPath) -> list[str]:
    return [name for name, _ in entries(path)]


def readlink(path: StrPath) -> str:
    with located(path) as (dir_fd, name):
        return os.readlink(name, dir_fd=dir_fd)


def symlink(text: str, path: StrPath) -> None:
    with located(path) as (dir_fd, name):
        os.symlink(text, name, dir_fd=dir_fd)


def mkdir(path: StrPath, mode: int = 0o777) -> None:
    with located(path) as (dir_fd, name):
        os.mkdir(name, mode, dir_fd=dir_fd)


def make_parents(root: StrPath) -> None:
    """Create the missing directories above `root`, which the user has named."""
    Path(root).parent.mkdir(parents=True, exist_ok=True)


def rmdir(path: StrPath) -> None:
    with located(path) as (dir_fd, name):
        os.rmdir(name, dir_fd=dir_fd)


def unlink(path: StrPath) -> None:
    with located(path) as (dir_fd, name):
        os.unlink(name, dir_fd=dir_fd)


def replace(source: StrPath, target: StrPath) -> None:
    """Rename `source` to `target`, replacing a file of that name."""
    with located(source) as (old_dir_fd, old), located(target, uses_batch=False) as (new_dir_fd, new):
        os.replace(old, new, src_dir_fd=old_dir_fd, dst_dir_fd=new_dir_fd)


def link(source: StrPath, target: StrPath) -> None:
    """Create a hard link to `source` itself, even if it is a symlink."""
    with located(source) as (old_dir_fd, old), located(target, uses_batch=False) as (new_dir_fd, new):
        os.link(old, new, src_dir_fd=old_dir_fd, dst_dir_fd=new_dir_fd, follow_symlinks=False)


def chmod(path: StrPath, mode: int) -> None:
    """Set the permissions of a file or directory. The target of a symlink is never changed."""
    with located(path) as (dir_fd, name):
        try:
            os.chmod(name, mode, dir_fd=dir_fd, follow_symlinks=False)
        except (NotImplementedError, ValueError):
            pass  # the C library lacks `follow_symlinks=False`, or `path` is a symlink; use a descriptor below
        else:
            return
    descriptor = open(path)  # raises for a symlink
    try:
        os.fchmod(descriptor, mode)
    finally:
        os.close(descriptor)


def utime(path: StrPath, mtime_ns: int, atime_ns: int | None = None) -> None:
    """Set the mtime of `path` itself, and its access time, which defaults to the mtime."""
    times = (mtime_ns if atime_ns is None else atime_ns, mtime_ns)
    with located(path) as (dir_fd, name):
        os.utime(name, ns=times, dir_fd=dir_fd, follow_symlinks=False)
