"""Keep a disk key from the first unlock until the machine is switched off, in a file that exists only in memory.

A restart of the node, an upgrade and a command on the stopped node therefore need no second unlock. The file belongs to
the owner of the data directory. Its name depends on the directory's inode, so a copy of the directory is locked.

Where no such file can be had, as on macOS, each process must be unlocked by itself. `XDG_RUNTIME_DIR` would not do: it
differs between a service and a terminal, and is deleted at logout.
"""

from __future__ import annotations

import logging
import os
import stat
from contextlib import suppress
from pathlib import Path

from dfs_core.autolock.slots import KEY_BYTES, derive, id_of
from dfs_core.disk.mounts import mount_of

_log = logging.getLogger(__name__)

MEMORY_VARIABLE = "DFS_KEY_MEMORY"
_MEMORY_DEFAULT = "/dev/shm"


def _memory() -> Path:
    return Path(os.environ.get(MEMORY_VARIABLE) or _MEMORY_DEFAULT)


def _file(data_dir: Path, key_id: bytes) -> Path:
    found = data_dir.stat()
    name = derive(b"%d %d " % (found.st_dev, found.st_ino) + key_id, "file in memory")[:16].hex()
    return _memory() / f"dfs-keys-{found.st_uid}" / name


def save(data_dir: Path, disk_key: bytes) -> bool:
    """Keep the key in memory. Returns False, and logs the reason, if this machine has no safe place for it."""
    try:
        _write(_file(data_dir, id_of(disk_key)), data_dir.stat().st_uid, disk_key)
    except OSError as error:
        _log.warning("the node must be unlocked at each start, because its key cannot be kept in memory: %s", error)
        return False
    return True


def exists() -> bool:
    """Return whether this machine has a place in memory through which processes can share a key."""
    mount = mount_of(_memory())
    return mount is not None and mount.kind in ("tmpfs", "ramfs")


def _write(path: Path, owner: int, disk_key: bytes) -> None:
    if not exists():
        raise OSError(f"{path.parent.parent} is not a tmpfs")
    with suppress(FileExistsError):
        path.parent.mkdir(mode=0o700)
        os.chown(path.parent, owner, -1, follow_symlinks=False)  # root may unlock the node of a service
    directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        found = os.fstat(directory)
        if found.st_uid != owner or stat.S_IMODE(found.st_mode) != 0o700:  # any user may have created it
            raise OSError(f"{path.parent} is accessible to another user")
        with suppress(FileNotFoundError):
            os.unlink(path.name, dir_fd=directory)
        file = os.open(path.name, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600, dir_fd=directory)
    finally:
        os.close(directory)
    try:
        os.fchown(file, owner, -1)
        os.write(file, disk_key)
    finally:
        os.close(file)


def load(data_dir: Path, key_id: bytes) -> bytes | None:
    """Return the key that `save` has kept since the machine was switched on, or None."""
    try:
        file = os.open(_file(data_dir, key_id), os.O_RDONLY | os.O_NONBLOCK | os.O_NOFOLLOW | os.O_CLOEXEC)
        try:
            disk_key = os.read(file, KEY_BYTES)
        finally:
            os.close(file)
    except OSError:
        return None
    return disk_key if id_of(disk_key) == key_id else None


def delete(data_dir: Path, key_id: bytes) -> None:
    with suppress(OSError):
        _file(data_dir, key_id).unlink()
