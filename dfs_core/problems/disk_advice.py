"""Choose the advice for a lost disk, for nodes and clients alike."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.problems.advice import MOUNT_DISK
from dfs_core.util.format import escaped, shell_word

if TYPE_CHECKING:
    from dfs_core.model.disk_report import DiskReport

_PATH_LENGTH_MAX = 400  # the path may come from a vault


def lost_disk_advice(disk: DiskReport, where: str = "") -> str:
    """Return the advice for a disk that has failed or is missing. `where` is " on NODE" for that of another node."""
    path = shell_word(escaped(disk.path[:_PATH_LENGTH_MAX]))
    if disk.needs_restart:
        steps = "stop the system service, mount or repair the disk, and restart the service"
        return MOUNT_DISK(steps=steps, path=path, where=where)
    return MOUNT_DISK(path=path, where=where)
