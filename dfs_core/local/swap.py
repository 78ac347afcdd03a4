"""Find the swap space of this machine that is not encrypted, to which the kernel may write a node's keys."""

from __future__ import annotations

import os
from pathlib import Path

from dfs_core.disk.mounts import mount_of
from dfs_core.disk.whole_files import read_whole, read_whole_text


def unencrypted_swap(root: Path = Path("/")) -> list[str]:
    """Return the swap devices and files that are not known to be encrypted or in memory. Does blocking I/O.

    `root` contains proc/ and sys/. The list is empty on macOS, which always encrypts its swap.
    """
    try:
        entries = [line.split()[:2] for line in read_whole_text(root / "proc/swaps").splitlines()[1:]]
    except OSError:
        return []
    found = []
    for spelled, kind in entries:
        path = spelled.replace("\\040", " ")
        mount = mount_of(Path(path).parent) if kind == "file" else None
        device = Path(os.path.realpath(mount.source if mount else path)).name
        if not _is_safe(root / "sys/class/block", device):
            found.append(path)
    return found


def _is_safe(devices: Path, name: str) -> bool:
    """Return whether a block device is in memory, is one of dm-crypt, or lies only on such devices, as with LVM."""
    if name.startswith("zram"):
        return True
    try:
        below = [entry.name for entry in (devices / name / "slaves").iterdir()]
        if below and all(_is_safe(devices, each) for each in below):
            return True
        return read_whole(devices / name / "dm/uuid").startswith(b"CRYPT-")
    except OSError:
        return False
