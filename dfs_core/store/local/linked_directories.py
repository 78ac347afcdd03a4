"""Find the working directories for `chunks/` or `packs/` if that is a symlink to another disk, or a mount point.

A file cannot be renamed from one mount to another, so such a directory has its own `.tmp/` and `.quarantine/`.
"""

from __future__ import annotations

from pathlib import Path

from dfs_core.disk import presence
from dfs_core.disk.mounts import mount_of
from dfs_core.store.durable_io import Disk


def beside(directory: str, name: str, disk: Disk) -> str:
    """Return the directory `name` ("tmp" or "quarantine") that is on the same mount as `directory`.

    It is created if it lies inside `directory`. Does blocking I/O, and may raise OSError.
    """
    parent = Path(directory).parent
    if not presence.is_dir(directory) or not _is_on_other_mount(Path(directory)):
        return f"{parent}/{name}"
    disk.ensure_directory(inside := f"{directory}/.{name}")
    return inside


def _is_on_other_mount(directory: Path) -> bool:
    # Bind mounts of one file system have the same device, and subvolumes of one mount have different ones.
    return directory.stat().st_dev != directory.parent.stat().st_dev or mount_of(directory) != mount_of(
        directory.parent
    )
