"""Find the mount points above a node's directory, also those whose disk is missing.

A mount point without its disk looks like an empty directory. A node that is created there fills the wrong disk, and
disappears when the right one is mounted.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from dfs_core.disk.mounts import mount_of
from dfs_core.disk.whole_files import read_whole
from dfs_core.errors import StoreError
from dfs_core.machine.node_record import system_path

_MOUNT_PARENTS = (Path("/mnt"), Path("/media"), Path("/run/media"))
_SYSTEM_MOUNTS = {Path(path) for path in ("/", "/dev", "/dev/shm", "/run")}  # always there, and mostly without a unit


def mount_points(directory: Path, known: Iterable[Path] = ()) -> list[Path]:
    """Return the mount points at and above `directory`, except / and the kernel's own, outermost first.

    These are the present ones, those in /etc/fstab or with a mount unit, and those in `known`.
    """
    real = Path(os.path.realpath(directory))
    expected = {*_fstab_mount_points(), *known}
    units = system_path("/etc/systemd/system")
    return [
        path
        for path in reversed((real, *real.parents))
        if path not in _SYSTEM_MOUNTS
        and (path in expected or _is_mounted(path) or os.path.lexists(units / mount_unit(path)))
    ]


def missing_disk(directory: Path, known: Iterable[Path] = ()) -> Path | None:
    """Return the innermost of the `mount_points` of `directory` if nothing is mounted there, and otherwise None."""
    return next((path for path in mount_points(directory, known)[-1:] if not _is_mounted(path)), None)


def check_mounted(directory: Path, known: Iterable[Path] = ()) -> None:
    """Raise StoreError if `directory` belongs on a disk that is not mounted."""
    if point := missing_disk(directory, known):
        raise StoreError(f"no disk is mounted at {point}: mount it, then run this again. Nothing was changed")


def was_removed(directory: Path, known: Iterable[Path] = ()) -> bool:
    """Return whether `directory` was moved or deleted, as opposed to being on a disk that may only be unmounted."""
    parent = directory.parent
    if os.path.lexists(directory) or missing_disk(directory, known):
        return False
    if any(parent.is_relative_to(each) for each in _MOUNT_PARENTS) and not mount_points(parent):
        return False
    try:
        return _is_mounted(parent) or any(parent.iterdir())  # an empty parent may be a mount point
    except OSError:
        return False


def check_may_create(directory: Path) -> None:
    """Raise StoreError if `directory` is missing from a usual place for disks, such as /mnt, where none is mounted."""
    real = Path(os.path.realpath(directory))
    for parent in _MOUNT_PARENTS:
        on_disk = any(point.is_relative_to(parent) for point in mount_points(real))
        if real.is_relative_to(parent) and not on_disk and not real.exists():
            raise StoreError(
                f"no disk is mounted above {directory}: mount it, or create the directory if it belongs on the"
                " system's disk"
            )


def mount_unit(point: Path) -> str:
    """Return the name of systemd's unit for a mount point, as `systemd-escape --path --suffix=mount` does."""
    escaped = re.sub(rb"^\.|[^A-Za-z0-9:_./]", lambda found: b"\\x%02x" % found[0][0], os.fsencode(point).strip(b"/"))
    return f"{escaped.decode().replace('/', '-')}.mount"


def mount_point_of(unit: str) -> Path:
    """Return the mount point of a mount unit. This is the inverse of `mount_unit`."""
    escaped = os.fsencode(unit.removesuffix(".mount").replace("-", "/"))
    return Path("/", os.fsdecode(re.sub(rb"\\x([0-9a-f]{2})", lambda found: bytes([int(found[1], 16)]), escaped)))


def _is_mounted(path: Path) -> bool:
    found = mount_of(path)
    return found is not None and found.path == path


def _fstab_mount_points() -> set[Path]:
    points = set()
    with suppress(OSError):
        for line in read_whole(system_path("/etc/fstab")).splitlines():
            words = line.split()
            if len(words) > 1 and not words[0].startswith(b"#") and words[1].startswith(b"/"):
                point = re.sub(rb"\\([0-3][0-7]{2})", lambda found: bytes([int(found[1], 8)]), words[1])
                points.add(Path(os.path.realpath(os.fsdecode(point))))
    return points
