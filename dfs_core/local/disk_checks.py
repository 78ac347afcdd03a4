"""What this machine offers a node: its file system, how fast it syncs, and how much room is left."""

from __future__ import annotations

import os
import secrets
import time
from pathlib import Path

from dfs_core.disk.fsync import sync_file
from dfs_core.disk.mounts import Mount, is_network

SYNCS = 5
SYNC_BYTES = 4096

# Types of file systems on which a node may lose data, and why.
_NETWORK = ("it is on another machine: locks and syncing may not hold there", "use a disk of this machine")
_MEMORY = ("it is in memory: everything is gone after a restart", "use a disk")
_NO_RIGHTS = ("it knows no permissions: everybody on this machine can read the keys", "use ext4, xfs, btrfs or APFS")
_LAYER = ("it is a container's own layer, which is deleted with the container", "mount a volume for the folder")
UNSUITABLE = {
    **dict.fromkeys(("tmpfs", "ramfs"), _MEMORY),
    **dict.fromkeys(("vfat", "msdos", "exfat", "ntfs", "ntfs3", "fuseblk"), _NO_RIGHTS),
    "overlay": _LAYER,
}

_UNSYNCED = {"nobarrier", "barrier=0"}  # mount options with which a sync does not reach the disk


def trouble_of(mount: Mount) -> tuple[str, str]:
    """What is wrong with the file system for a node, and what to do; empty if nothing is."""
    if is_network(mount.kind):
        return _NETWORK
    if mount.kind in UNSUITABLE:
        return UNSUITABLE[mount.kind]
    if _UNSYNCED & mount.options:
        return "it is mounted so that a power cut loses synced files", "mount it without 'nobarrier' or 'barrier=0'"
    return "", ""


def sync_seconds(folder: Path) -> float:
    """How long it takes to sync a small file in `folder`: the median of a few. OSError."""
    path = folder / f"doctor-{secrets.token_hex(4)}"
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        times = []
        for _ in range(SYNCS):
            os.write(file, bytes(SYNC_BYTES))
            begun = time.perf_counter()
            sync_file(file)
            times.append(time.perf_counter() - begun)
        return sorted(times)[SYNCS // 2]
    finally:
        os.close(file)
        path.unlink()
