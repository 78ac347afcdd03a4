"""Write the local copies of exclude rules that keep files excluded although their ignore file no longer does."""

from __future__ import annotations

import contextlib
import os

from blake3 import blake3

from dfs_core.client.exclusions.excludes import KEPT_PREFIX, MOVED_PREFIX
from dfs_core.client.local_files import confined_disk as disk


def write_kept_copy(path: str, content: bytes) -> str:
    """Write `content` as a kept copy of the ignore file at `path`, and return the copy's path. Does blocking I/O."""
    name = path.rpartition("/")[2]
    copy = path.removesuffix(name) + (name if name == MOVED_PREFIX else KEPT_PREFIX) + blake3(content).hexdigest()[:8]
    with contextlib.suppress(FileNotFoundError):
        disk.unlink(copy)  # it may be incomplete after a crash
    with os.fdopen(disk.open(copy, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666), "wb") as file:
        file.write(content)
        file.flush()
        os.fsync(file.fileno())
    return copy
