"""Disk access that is confined to one directory tree, so that no key, symlink or event can reach anything outside it.

Inside `with confined_to(root):`, each function opens `root` and then each directory on the way to its path, relative to
the previous one and with O_NOFOLLOW. A symlink on the way therefore acts like a file: the call raises
NotADirectoryError. The last component is not followed either, unless the caller passes `follow=True`. Only `root`
itself may be a symlink, since the user named it. A path that is not below `root` raises PermissionError.

The root is a context variable, so tasks and `asyncio.to_thread` inherit it. Without a root, the user has named the path
itself (`retrieve KEY FILE`), and the system resolves its parent directory.

No descriptor outlives a call or a `batch`. A directory that was moved out of the root is thus not used again, and an
idle sync does not keep a disk from being unmounted.

The functions are named like those of `os`, do blocking I/O, and raise OSError. For anything else, such as extended
attributes and locks, use the descriptor that `open` returns. Import the module as `disk`.
"""

from __future__ import annotations

import contextlib
import errno
import io
import os
import stat as stat_module
import threading
from collections.abc import Iterator
from contextvars import ContextVar
from functools import lru_cache
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from _typeshed import StrPath

# O_PATH and O_SEARCH need no read permission, like the resolution of a path by the system.
_SEARCH = getattr(os, "O_PATH", getattr(os, "O_SEARCH", os.O_RDONLY)) | os.O_DIRECTORY | os.O_CLOEXEC
READ = os.O_RDONLY | os.O_NONBLOCK | os.O_NOCTTY  # without O_NONBLOCK, opening a fifo would wait for a writer


class _Root(NamedTuple):
    """A root directory: its absolute path as the user spelled it, and its path without symlinks."""

    path: Path
    real: Path


_root: ContextVar[_Root | None] = ContextVar("confined_root", default=None)


@contextlib.contextmanager
def confined_to(root: StrPath | None) -> Iterator[None]:
    """Confine this module's functions to the directory `root`, which need not exist yet. None lifts the confinement."""
    token = _root.set(None if root is None else _Root(Path(root).absolute(), Path(os.path.realpath(root))))
    try:
        yield
    finally:
        _root.reset(token)


def real_root() -> Path | None:
    """Return the path without symlinks of the current root, or None if there is no root."""
    root = _root.get()
    return None if root is None else root.real


@lru_cache(maxsize=256)
def _names_below(root: _Root, path: str) -> tuple[str, ...] | None:
    """Return the components that lead from `root` to `path`, or None if `path` is not at or below `root`."""
    parts = Path(path).absolute().parts
    for spelling in root:
        depth = len(spelling.parts)
        if parts[:depth] == spelling.parts and os.pardir not in parts[depth:]:
            return parts[depth:]
    return None


def _open_directory(root: _Root, names: tuple[str, ...]) -> int:
    descriptor = os.open(root.path, _SEARCH)
    for name in names:
        try:
            inner = os.open(name, _SEARCH | os.O_NOFOLLOW, dir_fd=descriptor)
        except OSError as error:
            if error.errno in (errno.ELOOP, errno.EMLINK):  # the errors of macOS and BSD for a symlink
                raise NotADirectoryError(errno.ENOTDIR, os.strerror(errno.ENOTDIR), name) from None
            raise
        finally:
            os.close(descriptor)
        descriptor = inner
    return descriptor


class _Batch(threading.local):
    is_active = False
    directory: tuple[_Root, str] | None = None  # the directory that `descriptor` belongs to
    descriptor = -1

    def release(self) -> None:
        if self.directory is not None:
            self.directory = None
            os.close(self.descriptor)


_batch = _Batch()


@contextlib.contextmanager
def batch() -> Iterator[None]:
    """Keep the last directory open between calls, so that many files in it cost no additional system calls.

    The block must be short and synchronous, and must not rename or remove directories.
    """
    was_active, _batch.is_active = _batch.is_active, True
    try:
        yield
    finally:
        _batch.is_active = was_active
        _batch.release()


class located:  # noqa: N801 - named like a function; a generator would be three times slower
    """A context manager that yields the `dir_fd` and the name with which a system call reaches `path`."""

    __slots__ = ("_owned", "_path", "_shares")

    def __init__(self, path: StrPath, *, shares: bool = True) -> None:
        """Pass `shares=False` for the second path of a call, so that it does not close the first one's directory."""
        self._path, self._shares, self._owned = os.fspath(path), shares, -1

    def __enter__(self) -> tuple[int | None, str]:
        root = _root.get()
        if root is None:
            return None, self._path
        directory, slash, name = self._path.rpartition("/")
        directory += slash
        is_name = name not in ("", os.curdir, os.pardir)
        if is_name and _batch.directory == (root, directory):
            return _batch.descriptor, name
        names = _names_below(root, directory) if is_name else None
        if names is None:
            names = _names_below(root, self._path)
            if names is None:
                raise PermissionError(errno.EACCES, f"is outside of {root.path}", self._path)
            if not names:
                return None, f"{root.path}/"  # the slash makes the system follow a root that is a symlink
            self._owned = _open_directory(root, names[:-1])
            return self._owned, names[-1]
        descriptor = _open_directory(root, names)
        if self._shares and _batch.is_active:
            _batch.release()
            _batch.directory, _batch.descriptor = (root, directory), descriptor
        else:
            self._owned = descriptor
        return descriptor, name

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        if self._owned >= 0:
            os.close(self._owned)
        if isinstance(error, OSError) and error.filename is not None and error.filename2 is None:
            error.filename = self._path


def lstat(path: StrPath, *, follow: bool = False) -> os.stat_result:
    """Return the attributes of `path` itself, or with `follow` those of the file that a symlink there points to."""
    with located(path) as (directory, name):
        return os.stat(name, dir_fd=directory, follow_symlinks=follow)


def file_type(path: StrPath) -> int:
    """Return the type of `path` itself, such as `stat.S_IFDIR`, or 0 if it is missing or cannot be reached."""
    try:
        return stat_module.S_IFMT(lstat(path).st_mode)
    except (OSError, ValueError):
        return 0


def lexists(path: StrPath) -> bool:
    return file_type(path) != 0


def is_dir(path: StrPath) -> bool:
    """Return whether `path` is a directory, and not a symlink to a directory."""
    return file_type(path) == stat_module.S_IFDIR


def is_link(path: StrPath) -> bool:
    return file_type(path) == stat_module.S_IFLNK


def access(path: StrPath, mode: int) -> bool:
    with contextlib.suppress(OSError), located(path) as (directory, name):
        return os.access(name, mode, dir_fd=directory, follow_symlinks=False)
    return False


def open(path: StrPath, flags: int = READ, mode: int = 0o600, *, follow: bool = False) -> int:  # noqa: A001
    """Open `path` and return the descriptor. A symlink raises OSError (ELOOP), unless `follow` is set."""
    with located(path) as (directory, name):
        return os.open(name, flags | os.O_CLOEXEC | (0 if follow else os.O_NOFOLLOW), mode, dir_fd=directory)


def reader(path: StrPath, *, follow: bool = False) -> io.FileIO:
    """Open `path` as an unbuffered binary file for reading."""
    return io.FileIO(path, opener=lambda _path, _flags: open(path, follow=follow))


def entries(path: StrPath) -> Iterator[tuple[str, bool]]:
    """Yield the name of each entry of a directory, and whether it is a directory (and not a symlink to one)."""
    descriptor = open(path, os.O_RDONLY | os.O_DIRECTORY, follow=_root.get() is None)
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
    with located(path) as (directory, name):
        return os.readlink(name, dir_fd=directory)


def symlink(text: str, path: StrPath) -> None:
    with located(path) as (directory, name):
        os.symlink(text, name, dir_fd=directory)


def mkdir(path: StrPath, mode: int = 0o777) -> None:
    with located(path) as (directory, name):
        os.mkdir(name, mode, dir_fd=directory)


def make_root_parents() -> None:
    """Create the missing directories above the current root."""
    if (root := _root.get()) is not None:
        root.path.parent.mkdir(parents=True, exist_ok=True)


def rmdir(path: StrPath) -> None:
    with located(path) as (directory, name):
        os.rmdir(name, dir_fd=directory)


def unlink(path: StrPath) -> None:
    with located(path) as (directory, name):
        os.unlink(name, dir_fd=directory)


def replace(source: StrPath, target: StrPath) -> None:
    """Rename `source` to `target`, replacing a file of that name."""
    with located(source) as (old_directory, old), located(target, shares=False) as (new_directory, new):
        os.replace(old, new, src_dir_fd=old_directory, dst_dir_fd=new_directory)


def link(source: StrPath, target: StrPath) -> None:
    """Create a hard link to `source` itself, even if it is a symlink."""
    with located(source) as (old_directory, old), located(target, shares=False) as (new_directory, new):
        os.link(old, new, src_dir_fd=old_directory, dst_dir_fd=new_directory, follow_symlinks=False)


def chmod(path: StrPath, mode: int) -> None:
    """Set the permissions of a file or directory. The target of a symlink is never changed."""
    with located(path) as (directory, name), contextlib.suppress(NotImplementedError, ValueError):
        os.chmod(name, mode, dir_fd=directory, follow_symlinks=False)
        return
    descriptor = open(path)  # it is a symlink, or the C library cannot do the above
    try:
        os.fchmod(descriptor, mode)
    finally:
        os.close(descriptor)


def utime(path: StrPath, mtime_ns: int) -> None:
    """Set the mtime and atime of `path` itself."""
    with located(path) as (directory, name):
        os.utime(name, ns=(mtime_ns, mtime_ns), dir_fd=directory, follow_symlinks=False)
