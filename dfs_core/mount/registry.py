"""The mounts of this `DFS_HOME`.

The mount table does not say which `DFS_HOME` a mount belongs to, so each mount keeps a file with its process id there.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from blake3 import blake3

from dfs_core.client import ConfigError
from dfs_core.disk.mounts import Mount, dfs_mounts
from dfs_core.disk.whole_files import read_whole_text
from dfs_core.paths import home

_REMOTE = " remote"  # follows the process id of a mount that connects as an operator


@contextmanager
def registered(directory: Path, *, is_remote: bool = False) -> Iterator[None]:
    """Record for the block that this process serves `directory`. A mount also works if that cannot be recorded."""
    with suppress(OSError, ConfigError):
        _pid_file(directory).parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        _pid_file(directory).write_text(f"{os.getpid()}{_REMOTE * is_remote}")
    try:
        yield
    finally:
        if pid_of(directory) == os.getpid():  # after a lazy unmount, it may be that of a newer mount
            forget(directory)


def forget(directory: Path) -> None:
    """Delete the record of the mount on `directory`."""
    with suppress(OSError, ConfigError):
        _pid_file(directory).unlink()


def pid_of(directory: Path) -> int:
    """Return the id of the process that last mounted `directory` and has not ended cleanly, or 0."""
    try:
        return int(read_whole_text(_pid_file(directory)).removesuffix(_REMOTE))
    except (OSError, ValueError, ConfigError):
        return 0


def uses_remote_node(directory: Path) -> bool:
    """Return whether the mount on `directory` connects as an operator, and so needs no node on this machine."""
    try:
        return read_whole_text(_pid_file(directory)).endswith(_REMOTE)
    except (OSError, ValueError, ConfigError):
        return False


def own_mounts() -> list[Mount]:
    """Return the entries of the mount table that belong to this user and `DFS_HOME`. Does blocking I/O."""
    return [mount for mount in dfs_mounts() if owner_of(mount) == os.getuid() and pid_of(mount.path)]


def owner_of(mount: Mount) -> int:
    """Return the id of the user who made a FUSE mount."""
    owners = (option.removeprefix("user_id=") for option in mount.options if option.startswith("user_id="))
    return int(next(owners, 0))


def _pid_file(directory: Path) -> Path:
    return home() / "mounts" / f"{blake3(os.fsencode(directory)).hexdigest(8)}.pid"
