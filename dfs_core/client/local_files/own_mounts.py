"""Recognise the mounts of dfs inside a directory tree. They show stored files, which must not be stored again.

Only the mount table is read, since a stale mount fails every call and a stuck one blocks it. A mount can appear during
a long walk, so each answer is current.
"""

from __future__ import annotations

import os
import select
import threading
from contextlib import suppress
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.disk.mounts import TABLE, dfs_mounts


class _MountPoints:
    """The mount points of dfs. The table is too long to read for each directory, but poll(2) reports its changes."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pid = 0
        self._changes = select.poll()
        self._paths: frozenset[Path] = frozenset()

    def current(self) -> frozenset[Path]:
        with self._lock:
            if self._pid != os.getpid():  # a forked process would take the reports of its parent
                self._pid, self._changes = os.getpid(), select.poll()
                with suppress(OSError):  # only Linux has the table, and mounts of dfs
                    self._changes.register(os.open(TABLE, os.O_RDONLY), select.POLLPRI)
            elif not self._changes.poll(0):
                return self._paths
            self._paths = frozenset(mount.path for mount in dfs_mounts())
            return self._paths


_mount_points = _MountPoints()


def is_own_mount(path: str) -> bool:
    """Return whether dfs is mounted on `path`. Does blocking I/O."""
    mounts, name = _mount_points.current(), path.rpartition("/")[2]
    if not any(mount.name == name for mount in mounts):
        return False
    root, names = disk.split(path)
    return root.joinpath(*names) in mounts


def own_mounts_below(folder: Path) -> set[Path]:
    """Return the mount points of dfs below `folder`, relative to it. Does blocking I/O."""
    real = Path(os.path.realpath(folder))
    return {mount.relative_to(real) for mount in _mount_points.current() if real in mount.parents}
