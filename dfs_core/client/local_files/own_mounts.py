"""Recognise the mounts of dfs inside a directory tree. They show stored files, which must not be stored again.

Only the mount table is read, since a stale mount fails every call and a stuck one blocks it. A mount can appear during
a long walk, so each answer is current.
"""

from __future__ import annotations

import os
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.disk.mounts import watched_table


def is_own_mount(path: str) -> bool:
    """Return whether dfs is mounted on `path`. Does blocking I/O."""
    mounts, name = watched_table.dfs_mount_points(), path.rpartition("/")[2]
    if not any(mount.name == name for mount in mounts):
        return False
    root, names = disk.split(path)
    return root.joinpath(*names) in mounts


def own_mounts_below(folder: Path) -> set[Path]:
    """Return the mount points of dfs below `folder`, relative to it. Does blocking I/O."""
    real = Path(os.path.realpath(folder))
    return {mount.relative_to(real) for mount in watched_table.dfs_mount_points() if real in mount.parents}
