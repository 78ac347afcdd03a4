"""Keep synced folders out of mounts of dfs, whose files a sync would store in the cluster again."""

from __future__ import annotations

import os
from pathlib import Path

from dfs_core.disk.mounts import dfs_mounts
from dfs_core.errors import InvalidInput


def check_outside_mounts(folder: Path | str) -> None:
    """Raise InvalidInput if `folder` lies in a mount of dfs. Does blocking I/O."""
    for mount in dfs_mounts():
        real = Path(os.path.realpath(folder))
        if real.is_relative_to(mount.path):
            raise InvalidInput(f"{folder} is in the mount {mount.path}; sync a directory outside it")
