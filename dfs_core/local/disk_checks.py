"""Check whether a disk suits a node: its file system type, its mount options, its size and its fsync latency."""

from __future__ import annotations

import os
import re
import secrets
import sys
import time
from pathlib import Path

from dfs_core.disk.fsync import fsync_file
from dfs_core.disk.mounts import Mount, is_network
from dfs_core.local.service_host import run_program

MAY_MISREAD_SIZES = sys.platform == "darwin"
SYNCS = 5
SYNC_BYTES = 4096

# File system types on which a node's data is at risk, each as (problem, advice).
_NETWORK = ("the file system is on another machine: locks and fsync may be unreliable", "use a disk of this machine")
_MEMORY = ("the file system is in memory: a reboot erases the node's data", "use a disk")
_NO_PERMISSIONS = (
    "the file system has no file permissions: every user of this machine can read the node's secrets",
    "use ext4, xfs, btrfs or APFS",
)
_LAYER = ("the file system belongs to a container and is deleted with it", "mount a volume for the data directory")
UNSUITABLE = {
    **dict.fromkeys(("tmpfs", "ramfs"), _MEMORY),
    **dict.fromkeys(("vfat", "msdos", "exfat", "ntfs", "ntfs3", "fuseblk"), _NO_PERMISSIONS),
    "overlay": _LAYER,
}

_NO_FLUSH_OPTIONS = {"nobarrier", "barrier=0"}  # mount options with which fsync does not flush the drive's cache


def mount_problem(mount: Mount) -> tuple[str, str]:
    """Return why this file system is unsuitable for a node and what to do, or two empty strings if it is fine."""
    if is_network(mount.kind):
        return _NETWORK
    if mount.kind in UNSUITABLE:
        return UNSUITABLE[mount.kind]
    if _NO_FLUSH_OPTIONS & mount.options:
        problem = "the mount options disable disk flushes, so a power cut can lose data"
        return problem, "mount the file system without 'nobarrier' or 'barrier=0'"
    return "", ""


def misread_size(directory: Path) -> int:
    """Return the true size of the disk of `directory` in bytes if this Python misreads it, and otherwise 0.

    On macOS, `os.statvfs` counts blocks with 32 bits before Python 3.13 (CPython gh-87804), and df(1) with 64.
    """
    if not MAY_MISREAD_SIZES or (done := run_program(["df", "-Pk", str(directory)])) is None:
        return 0
    found = re.search(r"\s(\d+)\s+\d+\s+\d+\s+\d+%\s", done.stdout)
    size, disk = int(found[1]) * 1024 if found else 0, os.statvfs(directory)
    return size if disk.f_blocks < 2**32 <= size // disk.f_frsize else 0


def measure_fsync(directory: Path) -> float:
    """Measure how many seconds a small write takes to fsync in `directory`, as the median of a few attempts.

    Raises OSError if the test file cannot be written.
    """
    path = directory / f"doctor-{secrets.token_hex(4)}"
    file = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600)
    try:
        times = []
        for _ in range(SYNCS):
            os.write(file, bytes(SYNC_BYTES))
            begun = time.perf_counter()
            fsync_file(file)
            times.append(time.perf_counter() - begun)
        return sorted(times)[SYNCS // 2]
    finally:
        os.close(file)
        path.unlink()
