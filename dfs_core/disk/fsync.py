"""Make files and directory entries durable, so that a power cut cannot undo them.

On Linux, fsync is enough. On macOS, fsync does not flush the drive's cache, so `fcntl(F_FULLFSYNC)` is used. File
systems that do not support it (SMB shares) fall back to fsync.

All functions do blocking I/O and raise OSError on failure.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import re
import sys
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import StrPath

# Only the tests turn this off, in their own process: they flush thousands of times, which would take a Mac minutes.
USES_FULLFSYNC = True
SYNCFS_FILES_MIN = 32  # from this many files on, flushing the whole file system is faster
_CONCURRENCY = 4  # concurrent fsync calls
_SYNCFS_KERNEL_MIN = (5, 8)  # older Linux kernels return 0 from syncfs even if a write failed
_UNSUPPORTED = {errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL}


def fsync_file(file: int) -> None:
    """Make the content and size of an open file, or the entries of an open directory, durable."""
    if sys.platform == "darwin" and USES_FULLFSYNC:
        try:
            fcntl.fcntl(file, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _UNSUPPORTED:
                raise
    os.fsync(file)


def drop_cached(file: int, start: int = 0, length: int = 0) -> None:
    """Ask the kernel to drop an already flushed byte range of a file from the page cache.

    A `length` of 0 means up to the end of the file. Does nothing where this is not supported.
    """
    if sys.platform != "darwin" and hasattr(os, "posix_fadvise"):
        with contextlib.suppress(OSError):  # only a hint, which some file systems refuse
            os.posix_fadvise(file, start, length, os.POSIX_FADV_DONTNEED)


def _open(path: Path | str) -> int:
    return os.open(path, os.O_RDONLY | os.O_CLOEXEC)


def fsync_path(path: Path | str, opener: Callable[[Path | str], int] = _open) -> None:
    """Fsync the file or directory at `path`. To make a file's name durable, also fsync its parent directory."""
    file = opener(path)
    try:
        fsync_file(file)
    finally:
        os.close(file)


def split_path(path: StrPath) -> tuple[str, str]:
    """Split `path` into its parent directory ("." if it has none) and its file name."""
    directory, name = os.path.split(path)
    return directory or os.curdir, name


def fsync_files(paths: Sequence[str], opener: Callable[[Path | str], int] = _open) -> None:
    """Make these files durable: many with one `syncfs` per file system if possible, otherwise with parallel fsyncs."""
    if sys.platform == "darwin":
        _fsync_and_flush_drives(paths, opener)
        return
    directories = {os.path.dirname(path) or os.curdir for path in paths} if len(paths) >= SYNCFS_FILES_MIN else set()
    devices = {_device_of(directory, opener): directory for directory in directories}
    if not devices or not all(_syncfs(directory, opener) for directory in devices.values()):
        from concurrent.futures import ThreadPoolExecutor  # imported late: most commands never fsync

        with ThreadPoolExecutor(_CONCURRENCY) as threads:
            list(threads.map(lambda path: fsync_path(path, opener), paths))


def _fsync_and_flush_drives(paths: Iterable[str], opener: Callable[[Path | str], int] = _open) -> None:
    """Make these files durable on macOS. Flushing a drive's cache is slow, and one flush covers all files on it."""
    path_on_device: dict[int, str] = {}
    for path in paths:
        file = opener(path)
        try:
            os.fsync(file)
            path_on_device.setdefault(os.fstat(file).st_dev, path)
        finally:
            os.close(file)
    for path in path_on_device.values():
        fsync_path(path, opener)


def _device_of(directory: str, opener: Callable[[Path | str], int]) -> int:
    descriptor = opener(directory)
    try:
        return os.fstat(descriptor).st_dev
    finally:
        os.close(descriptor)


def start_writeback(file: int, start: int = 0, length: int = 0) -> None:
    """Start writing a byte range of a file to disk in the background, so that a later fsync is faster.

    A `length` of 0 means up to the end of the file.
    """
    drop_cached(file, start, length)  # on Linux, this writes dirty pages back without evicting them


def _syncfs(directory: str, opener: Callable[[Path | str], int] = _open) -> bool:
    """Flush the file system that contains `directory` with Linux's `syncfs`, and return whether that succeeded.

    Returns False also if `syncfs` is unavailable, or if the kernel is too old to report write errors from it.
    """
    if sys.platform != "linux" or _kernel_version() < _SYNCFS_KERNEL_MIN:
        return False
    import ctypes  # imported late: most commands never fsync

    call = getattr(ctypes.CDLL(None), "syncfs", None)
    if call is None:
        return False
    descriptor = opener(directory)
    try:
        return bool(call(descriptor) == 0)
    finally:
        os.close(descriptor)


def _kernel_version() -> tuple[int, ...]:
    """Return the kernel's major and minor version, such as (6, 12)."""
    return tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])


def fsync_tree(directory: Path | str) -> None:
    """Make all files and directory entries under `directory` durable, including those written by other processes."""
    if sys.platform != "darwin":
        os.sync()
        return
    _fsync_and_flush_drives(_paths_in(directory))  # on macOS, sync(2) returns before the data is written


def _paths_in(directory: Path | str) -> Iterator[str]:
    """Yield the directories and regular files of a tree. A damaged inode must not stop the flush of the others."""
    for path, _, names in os.walk(directory):
        yield from filter(os.path.isfile, (f"{path}/{name}" for name in names))
        yield path
