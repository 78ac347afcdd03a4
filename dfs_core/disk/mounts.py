"""Read the mount table: which file systems are mounted in and above a directory, and what they support."""

from __future__ import annotations

import os
import re
import select
import threading
from collections.abc import Iterable
from contextlib import suppress
from functools import cache, lru_cache
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.disk.path_spelling import disk_spelling
from dfs_core.disk.whole_files import read_whole, read_whole_text

TABLE = Path("/proc/self/mountinfo")
UUIDS = Path("/dev/disk/by-uuid")  # symlinks to block devices, named by file system UUID
DFS_KIND = "fuse.dfs"  # the file system type of `dfs-core mount`
DFS_FOLDER_LENGTH_MAX = 200  # the source of such a mount has at most this many characters of its folder
_DFS_SOURCE = re.compile(r"dfs:(.*?)(@\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d)?", re.DOTALL)
_OCTAL = re.compile(rb"\\([0-7]{3})")
_POOLED = frozenset(("btrfs", "zfs"))  # several file systems share one pool of space
_QUOTA_UNIT_BYTES = 1 << 28
_AUTOMOUNT = "autofs"  # a placeholder that mounts the real file system on first access
# These do not store the ctime. Once a file has left the cache, its ctime equals its mtime, which programs can set.
_WITHOUT_CTIME = frozenset(("vfat", "msdos", "exfat", "lifs", "macfuse", "osxfuse"))
_WITHOUT_MODES = frozenset(("vfat", "msdos", "exfat", "fuse.exfat"))  # all files get the mode of a mount option
# A FUSE server chooses which ctime to report. These report a real one, from the underlying files or their own records.
# Others, such as those for SFTP and WebDAV, report the mtime.
_FUSE_WITH_CTIME = frozenset(
    ("bindfs", "ceph-fuse", "cryfs", "encfs", "glusterfs", "gocryptfs", "juicefs", "mergerfs", "s3fs", "vmhgfs-fuse")
)
_NTFS = re.compile("[0-9A-F]{16}")  # the form of an NTFS UUID; an exFAT UUID looks like 64A5-F009
# The list of `fstype_is_network` in systemd's mountpoint-util.c, plus 9p, the macOS types and FUSE servers
_NETWORK = re.compile(
    r"(fuse\.)?(afs|ceph|cifs|smb3|smbfs|sshfs|ncpfs|ncp|nfs4?|gfs2?|glusterfs|pvfs2|ocfs2|lustre|davfs|9p|afpfs|webdav"
    r"|ceph-fuse|gvfsd-fuse|juicefs|rclone|s3fs)"
)
_FUSE = frozenset(("fuse", "macfuse", "osxfuse"))
_HOST_SHARES = frozenset(("virtiofs", "vboxsf", "prl_fs"))  # shared by the host of this virtual machine


class Mount(NamedTuple):
    """A mounted file system."""

    path: Path
    kind: str  # such as "ext4"; empty if unknown
    source: str = ""  # such as "/dev/sdb1" or "server:/photos"; empty if unknown
    options: frozenset[str] = frozenset()
    device: int = 0  # the `st_dev` of its files; 0 if unknown


def mount_of(directory: Path) -> Mount | None:
    """Return the mount that contains `directory`, or None if the mount table cannot be read. Does blocking I/O."""
    real = Path(os.path.realpath(directory))
    found = {mount.path: mount for mount in _linux_table() or _portable_table(real)}  # the last on a path is visible
    return next((found[path] for path in (real, *real.parents) if path in found), None)


def mounts_of(directory: Path) -> list[Mount]:
    """Return the mount that contains `directory`, followed by the mounts below it. Does blocking I/O.

    Mounts of dfs below it are left out, because no walk enters them.
    """
    directory = Path(os.path.realpath(directory))
    above = [directory, *directory.parents]
    table = _linux_table() or _portable_table(directory) or [Mount(path, "") for path in above if path.is_mount()]
    found = {mount.path: mount for mount in table}  # of several file systems on one directory, the last is visible
    known = {path: mount for path, mount in found.items() if mount.kind != _AUTOMOUNT}
    here = [path for path in above if path in known][:1]
    inside = [path for path in known if path.is_relative_to(directory) and known[path].kind != DFS_KIND]
    return [known[path] for path in sorted({*here, *inside})]


def mount_table() -> list[Mount]:
    """Return all mounts on Linux, in the order in which they were made. Does blocking I/O, but touches none of them."""
    return _linux_table() or []


def dfs_mounts() -> list[Mount]:
    """Return the mounts that `dfs-core mount` has made, of all users. Does blocking I/O, but touches none of them."""
    return [mount for mount in mount_table() if mount.kind == DFS_KIND]


class _WatchedTable:
    """Facts from the mount table, which is too long to read for each file. poll(2) reports its changes."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pid = 0
        self._changes = select.poll()
        self._dfs_paths: frozenset[Path] = frozenset()
        self._kinds: dict[int, str] = {}

    def dfs_mount_points(self) -> frozenset[Path]:
        self._refresh()
        return self._dfs_paths

    def device_kind(self, device: int) -> str:
        """Return the type of the file system whose files have this `st_dev`, or "" if it is unknown."""
        self._refresh()
        return self._kinds.get(device, "")

    def _refresh(self) -> None:
        with self._lock:
            if self._pid != os.getpid():  # a forked process would take the reports of its parent
                self._pid, self._changes = os.getpid(), select.poll()
                with suppress(OSError):  # only Linux has the table, and mounts of dfs
                    self._changes.register(os.open(TABLE, os.O_RDONLY), select.POLLPRI)
            elif not self._changes.poll(0):
                return
            table = mount_table()
            self._dfs_paths = frozenset(mount.path for mount in table if mount.kind == DFS_KIND)
            self._kinds = {mount.device: mount.kind for mount in table}


watched_table = _WatchedTable()


def is_in_lost_mount() -> bool:
    """Return whether the working directory has no path, and may be in a mount of dfs. Does not touch that mount.

    That is so after a lazy unmount, which hides the type of the file system, and in a mounted folder that was removed.
    A deleted directory of any other mounted file system does not count.
    """
    with suppress(OSError):
        Path.cwd()
        return False
    try:
        here = _mount_id("/proc/self/cwd")
        kinds = {int(line.split()[0]): _parse(line).kind for line in read_whole(TABLE).splitlines()}
        return kinds.get(here, DFS_KIND) == DFS_KIND and here != _mount_id("/")  # the table omits a chroot's mount
    except (OSError, ValueError, IndexError):  # this is not Linux
        return False


def _mount_id(path: str) -> int:
    """Return the number under which the mount table lists, or has listed, the mount of `path`."""
    descriptor = os.open(path, getattr(os, "O_PATH", os.O_RDONLY))  # O_PATH sends no request to the file system
    try:
        return int(read_whole_text(Path(f"/proc/self/fdinfo/{descriptor}")).partition("mnt_id:")[2].split()[0])
    finally:
        os.close(descriptor)


def mounted_folder(mount: Mount) -> str | None:
    """Return the folder that a mount of dfs shows, "" for the whole cluster, or None if its name may be cut off."""
    found = _DFS_SOURCE.fullmatch(mount.source)
    return found[1] if found and len(found[1]) < DFS_FOLDER_LENGTH_MAX else None


def shows_past(mount: Mount) -> bool:
    """Return whether a mount of dfs was made with --at."""
    found = _DFS_SOURCE.fullmatch(mount.source)
    return bool(found and found[2])


def is_network(kind: str) -> bool:
    """Return whether `kind` is a network file system type."""
    return _NETWORK.fullmatch(kind) is not None


def misses_inotify_events(kind: str) -> bool:
    """Return whether files on this file system type can change without an event of inotify(7) or FSEvents.

    This happens when another machine, a virtual machine's host or a FUSE server makes the change.
    """
    return is_network(kind) or kind in _HOST_SHARES or kind.partition(".")[0] in _FUSE


def silent_directories(folder: Path, mounts: Iterable[Mount]) -> dict[Path, str]:
    """Return the directories of `folder` whose files can change without an event, each with the reason.

    `mounts` is the result of `mounts_of(folder)`.
    """
    reason = "this file system does not report changes made by other machines"
    shares = (mount.path for mount in mounts if misses_inotify_events(mount.kind))
    return {path if path.is_relative_to(folder) else folder: reason for path in shares}


@cache
def boot_id() -> str:
    """Return the kernel's unique id for the current boot, which containers share with their host, or "" if unknown."""
    try:
        return read_whole_text(Path("/proc/sys/kernel/random/boot_id")).strip()
    except OSError:
        return ""


def kernel_id() -> str:
    """Return a text that is equal for all programs on this machine, at least until the machine restarts."""
    return boot_id() or os.uname().nodename


def disk_id(directory: Path) -> str:
    """Return an id for the disk that holds `directory`. Directories that share their free space get the same id.

    Ids from different machines can be compared. The file system's UUID would not do, since machines cloned from one
    image have the same UUID. Does blocking I/O. Raises OSError if the directory cannot be examined.
    """
    _, kind, source, *_ = next(iter(mounts_of(directory)), Mount(directory, ""))
    machine = kernel_id()
    # mergerfs and bcachefs also have a colon in their source, and a virtual machine's 9p share has none.
    if is_network(kind) and (":" in source or source.startswith("//")):
        disk = f"{source} {os.statvfs(directory).f_blocks}"  # the size tells apart equal names at two sites
    elif kind in _POOLED and not (kind == "zfs" and _has_quota(directory)):  # "tank" for "tank/home", or "/dev/sdb1"
        disk = f"{machine} {source.partition('/')[0] or os.path.realpath(source)}"
    else:
        disk = f"{machine} {directory.stat().st_dev}"
    return blake3(os.fsencode(disk)).hexdigest(8)


def _has_quota(dataset: Path) -> bool:
    """Return whether a quota seems to limit a ZFS dataset, which then reports its own free space and not the pool's.

    The size of such a dataset is its quota, which is a round number. That of any other is its used plus free space.
    """
    disk = os.statvfs(dataset)
    return disk.f_blocks * disk.f_frsize % _QUOTA_UNIT_BYTES == 0


def is_in_pool(directory: Path) -> bool:
    """Return whether `directory` is on ZFS, where it may see less free space than its pool has. Does blocking I/O."""
    return any(mount.kind == "zfs" for mount in mounts_of(directory)[:1])


def devices_without_ctime(path: Path) -> frozenset[int]:
    """Return the device numbers of file systems on which a file can change while its ctime stays the same.

    The result is only guaranteed to cover the file system of `path` and those mounted below it. Does blocking I/O.
    """
    table = _linux_table()
    if table is None:
        return _portable_devices_without_ctime(Path(os.path.realpath(path)))
    return frozenset(mount.device for mount in table if not _keeps_ctime(mount.kind, mount.source))


def devices_without_modes(path: Path) -> frozenset[int]:
    """Return the device numbers of the FAT and exFAT file systems at or below `path`, which store no permissions.

    Does blocking I/O.
    """
    found = set()
    for mount in mounts_of(path):
        if mount.kind in _WITHOUT_MODES or (mount.kind == "fuseblk" and not _keeps_ctime(mount.kind, mount.source)):
            with suppress(OSError):  # it was just unmounted
                found.add(mount.device or mount.path.stat().st_dev)
    return frozenset(found)


def _keeps_ctime(kind: str, source: str) -> bool:
    """Return whether a file system of type `kind` on the device `source` (such as "/dev/sdb1") has a reliable ctime."""
    if kind == "fuseblk":  # ntfs-3g, which stores it, or exfat-fuse, which does not (its issue 200)
        return _NTFS.fullmatch(_uuids().get(os.path.realpath(source), "")) is not None
    program = kind.removeprefix("fuse.")
    return kind not in _WITHOUT_CTIME and (program == kind or program in _FUSE_WITH_CTIME)


def _portable_devices_without_ctime(path: Path) -> frozenset[int]:
    """Implement `devices_without_ctime` for systems other than Linux.

    Only mounts above or below `path` are examined, since a mount of an offline server can hang for minutes.
    """
    found = set()
    for mount in _portable_table(path):
        if mount.kind in _WITHOUT_CTIME:
            with suppress(OSError):  # it was just unmounted
                found.add(mount.path.stat().st_dev)
    return frozenset(found)


def mount_uuids(directory: Path) -> dict[str, str]:
    """Map the mount point of each file system that contains or lies below `directory` to its UUID.

    The UUID is empty if unknown, as for network shares. It tells apart two memory cards, which often get the same mount
    point. Does blocking I/O.
    """
    uuids = _uuids()
    return {str(mount.path): uuids.get(os.path.realpath(mount.source), "") for mount in mounts_of(directory)}


def _uuids() -> dict[str, str]:
    """Map the path of each block device to the UUID of its file system."""
    with suppress(OSError):  # the directory exists only on systems with udev
        return {os.path.realpath(link): link.name for link in UUIDS.iterdir()}
    return {}


def _linux_table() -> list[Mount] | None:
    """Parse the kernel's mount table (see proc(5)). Returns None if this system has none."""
    try:
        return [_parse(line) for line in read_whole(TABLE).splitlines()]
    except (OSError, ValueError, IndexError):
        return None


@lru_cache(maxsize=1024)  # a sync reads the table several times in each pass
def _parse(line: bytes) -> Mount:
    before, _, after = line.partition(b" - ")
    _, _, device, _, path, mount_options = before.split(b" ")[:6]
    kind, source, file_system_options = after.split(b" ")[:3]
    options = frozenset(_text(mount_options + b"," + file_system_options).split(","))
    return Mount(Path(_text(path)), kind.decode(), _text(source), options, os.makedev(*map(int, device.split(b":"))))


def _portable_table(directory: Path) -> list[Mount]:
    """List the mounts above and below `directory` on systems other than Linux, without their device numbers.

    Their paths are spelled like `directory`, even if the disk spells it differently.
    """
    import psutil  # imported late, because Linux does not need it

    try:
        found = psutil.disk_partitions(all=True)
    except (OSError, RuntimeError, psutil.Error):
        return []
    spelled, related = disk_spelling(directory), []
    for each in found:
        path = Path(each.mountpoint)
        if path.is_relative_to(spelled):
            path = directory / path.relative_to(spelled)
        elif spelled.is_relative_to(path):
            path = Path(*directory.parts[: len(path.parts)])
        else:
            continue
        related.append(Mount(path, each.fstype, each.device, frozenset(each.opts.split(","))))
    return related


def _text(word: bytes) -> str:
    return os.fsdecode(_OCTAL.sub(lambda found: bytes([int(found[1], 8)]), word))
