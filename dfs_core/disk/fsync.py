"""Making files and names durable, so that a power cut cannot undo them.

On Linux, fsync does this. On macOS it does not flush the drive's cache, but `fcntl(F_FULLFSYNC)` does. File systems
without it (SMB shares) return an error, and fsync is used.

All functions block and raise OSError.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import re
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from _typeshed import StrPath

_MANY = 32  # for more files, syncing the complete file system is faster
_AT_ONCE = 4  # files
_SYNCFS_REPORTS = (5, 8)  # Linux before this returns 0 from syncfs although writing failed
_NOT_KNOWN = {errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL}


def sync_file(file: int) -> None:
    """Make the content and size of an open file, or the names in an open folder, durable."""
    if sys.platform == "darwin":
        try:
            fcntl.fcntl(file, fcntl.F_FULLFSYNC)
            return
        except OSError as error:
            if error.errno not in _NOT_KNOWN:
                raise
    os.fsync(file)


def drop_cached(file: int, start: int = 0, length: int = 0) -> None:
    """Release the memory in which the system caches this synced part of a file (0: up to the end), if possible."""
    if hasattr(os, "posix_fadvise"):
        with contextlib.suppress(OSError):  # only a hint, which some file systems refuse
            os.posix_fadvise(file, start, length, os.POSIX_FADV_DONTNEED)


def sync_path(path: Path | str) -> None:
    """Make the file or folder at `path` durable. A file's name needs a sync of its folder."""
    file = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        sync_file(file)
    finally:
        os.close(file)


def place_of(path: StrPath) -> tuple[str, str]:
    """The folder that contains the name of this file, and the name."""
    folder, name = os.path.split(path)
    return folder or os.curdir, name


def sync_files(paths: Sequence[str]) -> None:
    """Make these files durable. Many files need one wait for each file system that supports it, few wait together."""
    folders = {os.path.dirname(path) or os.curdir for path in paths} if len(paths) >= _MANY else set()
    devices = {os.stat(folder).st_dev: folder for folder in folders}
    if not devices or not all(_sync_file_system(folder) for folder in devices.values()):
        from concurrent.futures import ThreadPoolExecutor  # most commands sync nothing

        with ThreadPoolExecutor(_AT_ONCE) as threads:
            list(threads.map(sync_path, paths))


def begin_to_sync(file: int, start: int = 0, length: int = 0) -> None:
    """Let the system write this part of a file to disk (0: up to the end), so that syncing it waits less."""
    drop_cached(file, start, length)  # Linux writes dirty pages here and keeps them in memory


def _sync_file_system(folder: str) -> bool:
    """`syncfs` of Linux. False: not available, it would not report a failure, or writing failed."""
    if sys.platform != "linux" or _kernel() < _SYNCFS_REPORTS:
        return False
    import ctypes  # most commands sync nothing

    call = getattr(ctypes.CDLL(None), "syncfs", None)
    if call is None:
        return False
    descriptor = os.open(folder, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return bool(call(descriptor) == 0)
    finally:
        os.close(descriptor)


def _kernel() -> tuple[int, ...]:
    """The system's version, as (6, 12)."""
    return tuple(int(part) for part in re.findall(r"\d+", os.uname().release)[:2])


def sync_below(folder: Path | str) -> None:
    """Make all files and names below `folder` durable, whoever wrote them."""
    if sys.platform != "darwin":
        os.sync()
        return
    for path, _, names in os.walk(folder):  # on macOS, sync returns too early
        for each in (*(f"{path}/{name}" for name in names), path):
            file = os.open(each, os.O_RDONLY | os.O_CLOEXEC)
            try:
                os.fsync(file)
            finally:
                os.close(file)
    sync_path(folder)  # flushes the drive's cache once for all
