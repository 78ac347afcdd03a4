"""Which file systems are mounted in and above a folder, and what they keep."""

from __future__ import annotations

import os
import re
from contextlib import suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

TABLE = Path("/proc/self/mountinfo")
UUIDS = Path("/dev/disk/by-uuid")  # links to the disks, each named like the file system on it
_OCTAL = re.compile(rb"\\([0-7]{3})")
_POOLED = frozenset(("btrfs", "zfs"))  # one pool of space for several file systems
_TRIGGER = "autofs"  # mounts the real file system when somebody looks into the folder
# They do not store the ctime. After a file was out of memory, it is the modification time, which programs can set.
_WITHOUT_CTIME = frozenset(("vfat", "msdos", "exfat", "lifs", "macfuse", "osxfuse"))
# A program that serves files (FUSE) says the ctime itself: that of the files below or one of its own, as these do, or
# the modification time, as those for SFTP and WebDAV do.
_FUSE_WITH_CTIME = frozenset(
    ("bindfs", "ceph-fuse", "cryfs", "encfs", "glusterfs", "gocryptfs", "juicefs", "mergerfs", "s3fs", "vmhgfs-fuse")
)
_NTFS = re.compile("[0-9A-F]{16}")  # its UUID; that of exFAT is like 64A5-F009
# `fstype_is_network` in systemd's mountpoint-util.c, 9p, those of macOS, and programs for FUSE
_NETWORK = re.compile(
    r"(fuse\.)?(afs|ceph|cifs|smb3|smbfs|sshfs|ncpfs|ncp|nfs4?|gfs2?|glusterfs|pvfs2|ocfs2|lustre|davfs|9p|afpfs|webdav"
    r"|ceph-fuse|gvfsd-fuse|juicefs|rclone|s3fs)"
)
_OF_HOST = frozenset(("virtiofs", "vboxsf", "prl_fs"))  # of the machine that runs this virtual one


class Mount(NamedTuple):
    """A mounted file system."""

    path: Path
    kind: str  # as "ext4"; empty if unknown
    source: str = ""  # as "/dev/sdb1" or "server:/photos"; empty if unknown
    options: frozenset[str] = frozenset()
    device: int = 0  # the `st_dev` of its files; 0 if unknown


def mount_of(directory: Path) -> Mount | None:
    """Return the file system that contains `directory`, or None if the mount table cannot be read. Blocks."""
    real = Path(os.path.realpath(directory))
    found = {mount.path: mount for mount in _linux_table() or _portable_table()}  # the last one on a path is visible
    return next((found[path] for path in (real, *real.parents) if path in found), None)


def mounts_of(folder: Path) -> list[Mount]:
    """The file system with `folder`, and those mounted below it. Blocks.

    Systems without a table of mounts only tell the first.
    """
    folder = Path(os.path.realpath(folder))
    above = [folder, *folder.parents]
    table = _linux_table() or [Mount(path, "") for path in above if path.is_mount()]
    found = {mount.path: mount for mount in table}  # of several file systems on one directory, the last is visible
    known = {path: mount for path, mount in found.items() if mount.kind != _TRIGGER}
    here = [path for path in above if path in known][:1]
    inside = [path for path in known if path.is_relative_to(folder)]
    return [known[path] for path in sorted({*here, *inside})]


def is_network(kind: str) -> bool:
    """Whether the files are on another machine."""
    return _NETWORK.fullmatch(kind) is not None


def changes_unseen(kind: str) -> bool:
    """Whether files change without an event of inotify(7): on another machine, or by the program that serves them."""
    return is_network(kind) or kind in _OF_HOST or kind == "fuse" or kind.startswith("fuse.")


@cache
def boot_id() -> str:
    """What tells this run of the operating system from all others, also in its containers; empty if nothing does."""
    try:
        return Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    except OSError:
        return ""


def disk_of(folder: Path) -> str:
    """A text that is the same for all folders with the same free space, also on several machines. Blocks. OSError.

    The UUID of a file system does not tell machines apart that were set up from one image.
    """
    _, kind, source, *_ = next(iter(mounts_of(folder)), Mount(folder, ""))
    machine = boot_id() or os.uname().nodename
    if ":" in source or source.startswith("//"):  # a network share; two homes may have one of this name
        disk = f"{source} {os.statvfs(folder).f_blocks}"
    elif kind in _POOLED:  # as "tank" of "tank/home", or "/dev/sdb1"
        disk = f"{machine} {source.partition('/')[0] or os.path.realpath(source)}"
    else:
        disk = f"{machine} {folder.stat().st_dev}"
    return blake3(os.fsencode(disk)).hexdigest(8)


def devices_without_ctime(path: Path) -> frozenset[int]:
    """The device numbers of file systems where a file may have been changed although its ctime is the same. Blocks.

    Certain are only those of the file or folder `path`, and of what is mounted in it.
    """
    table = _linux_table()
    if table is None:
        return _devices_elsewhere(Path(os.path.realpath(path)))
    return frozenset(mount.device for mount in table if not _keeps_ctime(mount.kind, mount.source))


def _keeps_ctime(kind: str, source: str) -> bool:
    """`source`: as "/dev/sdb1"."""
    if kind == "fuseblk":  # ntfs-3g, which stores it, or exfat-fuse, which does not (its issue 200)
        return _NTFS.fullmatch(_uuids().get(os.path.realpath(source), "")) is not None
    program = kind.removeprefix("fuse.")
    return kind not in _WITHOUT_CTIME and (program == kind or program in _FUSE_WITH_CTIME)


def _devices_elsewhere(path: Path) -> frozenset[int]:
    """Asks no other disks: one of a server that is off may not answer for minutes."""
    found = set()
    for mount in _portable_table():
        if mount.kind in _WITHOUT_CTIME and (path.is_relative_to(mount.path) or mount.path.is_relative_to(path)):
            with suppress(OSError):  # it was just unmounted
                found.add(mount.path.stat().st_dev)
    return frozenset(found)


def disks_of(folder: Path) -> dict[str, str]:
    """Where the file systems of `mounts_of` are mounted → their UUIDs; empty if unknown, as on a network. Blocks.

    Two memory cards often have the same mount point, and never the same UUID.
    """
    uuids = _uuids()
    return {str(mount.path): uuids.get(os.path.realpath(mount.source), "") for mount in mounts_of(folder)}


def _uuids() -> dict[str, str]:
    """Disks → the UUIDs of the file systems on them."""
    with suppress(OSError):  # no system without udev has this folder
        return {os.path.realpath(link): link.name for link in UUIDS.iterdir()}
    return {}


def _linux_table() -> list[Mount] | None:
    """Parse the kernel's mount table (see proc(5)). Returns None if this system has none."""
    try:
        return [_parse(line) for line in TABLE.read_bytes().splitlines()]
    except (OSError, ValueError, IndexError):
        return None


def _parse(line: bytes) -> Mount:
    before, _, after = line.partition(b" - ")
    _, _, device, _, path, mount_options = before.split(b" ")[:6]
    kind, source, file_system_options = after.split(b" ")[:3]
    options = frozenset(_text(mount_options + b"," + file_system_options).split(","))
    return Mount(Path(_text(path)), kind.decode(), _text(source), options, os.makedev(*map(int, device.split(b":"))))


def _portable_table() -> list[Mount]:
    """List the mounts on systems other than Linux, without their sources and device numbers."""
    import psutil  # imported late, because Linux does not need it

    try:
        found = psutil.disk_partitions(all=True)
    except (OSError, RuntimeError, psutil.Error):
        return []
    return [Mount(Path(each.mountpoint), each.fstype, options=frozenset(each.opts.split(","))) for each in found]


def _text(word: bytes) -> str:
    return os.fsdecode(_OCTAL.sub(lambda found: bytes([int(found[1], 8)]), word))
