"""The only way to read through a symlink in a directory tree. It refuses symlinks that came from the cluster.

Anyone who may store can choose the target of such a symlink. If dfs followed it, that person could make this machine
upload any file. Each symlink that a download creates is therefore marked on the disk itself, so that the mark outlasts
the key, its history and the sync base. Linux allows no extended attributes on symlinks, so the mark is an access time
in the far future, which `relatime` and `noatime` leave alone. All functions do blocking I/O.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.local_files import confined_disk as disk

if TYPE_CHECKING:
    from _typeshed import StrPath

STORED_LINK = "is a symlink that came from the cluster"
SYMLINK_DEPTH_MAX = 40  # symlinks followed in one path; the kernel has the same limit
MARK_NS = 4_102_444_800 * 10**9  # the year 2100
_MARK_MIN_NS = 2_145_916_800 * 10**9  # the year 2038, in which the times of older file systems end


def mark_from_cluster(path: StrPath, mtime_ns: int) -> None:
    """Set the mtime of the symlink at `path`, and mark it as one that came from the cluster."""
    disk.utime(path, mtime_ns, MARK_NS)


def set_link_mtime(path: StrPath, mtime_ns: int) -> None:
    """Set the mtime of the symlink at `path` without adding or removing the mark."""
    disk.utime(path, mtime_ns, MARK_NS if is_from_cluster(disk.lstat(path)) else time.time_ns())


def is_from_cluster(file_stat: os.stat_result) -> bool:
    """Return whether this `lstat` result is that of a symlink that a download has created."""
    # The mtime counts too, because `relatime` resets an access time that is not later than the mtime.
    latest_ns = max(file_stat.st_atime_ns, file_stat.st_mtime_ns)
    return stat.S_ISLNK(file_stat.st_mode) and latest_ns >= _MARK_MIN_NS and latest_ns > time.time_ns()


def is_stored_link(path: StrPath) -> bool:
    """Return whether the last component of `path` is a symlink that came from the cluster, even with a final slash."""
    try:
        return is_from_cluster(disk.lstat(Path(path)))
    except OSError:  # the caller reports that when it reads the path
        return False


def target_of(path: StrPath, *, within_root: bool = False) -> Path:
    """Return the path without symlinks of the file that `path` leads to. That file need not exist.

    Raises PermissionError if a symlink on the way came from the cluster. With `within_root`, such a symlink is accepted
    as long as the rest of the way stays inside the root of `confined_disk`.
    """
    root, names = disk.split(path)
    at, remaining, followed, must_stay = root, list(reversed(names)), 0, False
    refusal = PermissionError(errno.EACCES, "leads through a symlink that came from the cluster", os.fspath(path))
    with disk.confined_to("/"):
        while remaining:
            name = remaining.pop()
            at = at.parent if name == os.pardir else at / name
            if must_stay and not at.is_relative_to(root):
                raise refusal
            try:
                file_stat = disk.lstat(at)
            except FileNotFoundError:
                if remaining:
                    raise
                break
            if not stat.S_ISLNK(file_stat.st_mode):
                continue
            if is_from_cluster(file_stat):
                if not within_root:
                    raise refusal
                must_stay = True
            followed += 1
            if followed > SYMLINK_DEPTH_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), os.fspath(path))
            remaining += reversed(Path(disk.readlink(at)).parts)
            at = at.parent
    return at


def stat_followed(path: StrPath) -> os.stat_result:
    """Return the attributes of the file at `path`, or of the file that the user's symlink there points to."""
    file_stat = disk.lstat(path, follow=not disk.is_confined())
    if not stat.S_ISLNK(file_stat.st_mode):
        return file_stat
    target = target_of(path)
    with disk.confined_to("/"):
        return disk.lstat(target)


def open_followed(path: StrPath, *, within_root: bool = False, expected: os.stat_result | None = None) -> int:
    """Open for reading the file at `path`, or the file that the user's symlink there points to (see `target_of`).

    With `expected`, a symlink raises FileNotFoundError unless it leads to that same file, since the file that the
    caller has examined may have been replaced by a symlink.
    """
    try:
        return disk.open(path, follow=not disk.is_confined())
    except OSError:
        if not disk.is_confined() or not disk.is_link(path):
            raise
    target = target_of(path, within_root=within_root)
    with disk.confined_to("/"):
        if expected is not None and not os.path.samestat(disk.lstat(target), expected):
            raise FileNotFoundError(errno.ENOENT, "was replaced in the meantime", os.fspath(path))
        return disk.open(target)
