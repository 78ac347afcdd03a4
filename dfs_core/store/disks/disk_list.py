"""The list of the disks on which a node keeps chunks, and the directory that each of them has for it.

    DATA_DIR/disks.json             the list; identity/ has a copy. Without it, all chunks are in the data directory
    PATH/dfs-<id>/owner.json        names the node and its cluster; locked (flock) while the disk is in use
    PATH/dfs-<id>/chunks/ …         a complete chunk store
    PATH/README-dfs.txt             for a person who finds the disk; it is written in dfs-<id>/tmp and then moved

Only `create_disk_directory` creates a directory `dfs-<id>`, and every path that a node writes to leads through it. If
the disk is not mounted, or another one is mounted in its place, these paths do not exist, so nothing is written.

All functions do blocking I/O.
"""

from __future__ import annotations

import fcntl
import os
import re
import secrets
import shutil
from collections.abc import Collection, Iterable
from contextlib import suppress
from pathlib import Path

import msgspec

from dfs_core.disk import presence
from dfs_core.disk.incidental_names import is_incidental
from dfs_core.disk.io_error_classification import read_or_empty, translate_os_errors
from dfs_core.errors import InvalidInput, StoreError
from dfs_core.reader import README_NAME
from dfs_core.store.data_dir import DISKS_NAME, MARKER_NAME, DataDir, marker_of
from dfs_core.store.durable_io import Disk
from dfs_core.util.format import shell_word, short_id

OWNER_NAME = "owner.json"
ID_BYTES = 6
_DIRECTORY = re.compile(rf"dfs-([0-9a-f]{{{2 * ID_BYTES}}})")


class DiskEntry(msgspec.Struct, frozen=True):
    """One disk in the list. For the data directory, `id` and `path` are empty, so that it can be moved."""

    id: str
    path: str
    capacity: int
    share: int  # the part of `capacity` that counts; less if other disks of the node are on the same file system
    leaving: bool = False  # its chunks are being moved to the others, and then it is removed

    def location(self, data_dir: Path) -> Path:
        """Return the path under which the user knows this disk."""
        return Path(self.path) if self.id else data_dir

    def directory(self, data_dir: Path) -> Path:
        """Return the directory of this disk's chunk store."""
        return Path(self.path, f"dfs-{self.id}") if self.id else data_dir


class DiskList(msgspec.Struct, frozen=True):
    """The disks of a node. `is_in_layout` is false until the layout gives the node their `capacity`."""

    disks: list[DiskEntry]
    is_in_layout: bool = False

    @classmethod
    def of_data_dir(cls, capacity: int) -> DiskList:
        """Return the list of a node that has never added a disk."""
        return cls([DiskEntry("", "", capacity, capacity)], is_in_layout=True)

    @property
    def capacity(self) -> int:
        return sum(each.share for each in self.disks if not each.leaving)

    @property
    def is_only_data_dir(self) -> bool:
        return [(each.id, each.leaving) for each in self.disks] == [("", False)]


class DiskOwner(msgspec.Struct, frozen=True):
    """The content of `owner.json`. Ids are in hex."""

    cluster: str
    node: str


def read_disk_list(data_dir: Path) -> DiskList | None:
    """Read the list or, if it is damaged or missing, its copy. Returns None if neither is usable. May raise OSError."""
    for path in (data_dir / DISKS_NAME, data_dir / "identity" / DISKS_NAME):
        with suppress(FileNotFoundError, NotADirectoryError, msgspec.DecodeError, UnicodeDecodeError):
            return msgspec.json.decode(read_or_empty(path), type=DiskList)
    return None


def save_disk_list(data_dir: DataDir, disks: DiskList) -> None:
    """Durably replace the list. As long as it names another disk, older releases refuse the data directory."""
    content = msgspec.json.format(msgspec.json.encode(disks)) + b"\n"
    if not disks.is_only_data_dir:
        data_dir.record_disks(disks.capacity, are_added=True)
    data_dir.write_backup_copy(DISKS_NAME, content)
    data_dir.replace_document(DISKS_NAME, content)
    if disks.is_only_data_dir:
        data_dir.record_disks(disks.capacity, are_added=False)


def added_disks(data_dir: Path) -> list[DiskEntry]:
    """Return the disks of a node other than its data directory. The list is empty if that cannot be read."""
    with suppress(OSError):
        if found := read_disk_list(data_dir):
            return [each for each in found.disks if each.id]
    return []


def store_directories(path: Path) -> list[Path]:
    """Return the directories with the chunk stores of `path`, which is a data directory or a single disk.

    The directories of missing disks are included.
    """
    return [
        path,
        *(each.directory(path) for each in added_disks(path)),
        *(directory for _, directory in disk_directories_in(path)),
    ]


def disk_directories_in(path: Path) -> list[tuple[str, Path]]:
    """Return the id and the path of each directory `dfs-<id>` in `path`. The list is empty if that cannot be read."""
    with suppress(OSError):
        return [(found[1], each) for each in sorted(path.iterdir()) if (found := _DIRECTORY.fullmatch(each.name))]
    return []


def read_owner(directory: Path) -> DiskOwner | None:
    """Return the owner of a disk's directory, or None if it is not recorded or cannot be read."""
    with suppress(OSError, msgspec.DecodeError, UnicodeDecodeError):
        return msgspec.json.decode(read_or_empty(directory / OWNER_NAME), type=DiskOwner)
    return None


def check_not_nested(path: Path, others: Iterable[Path]) -> None:
    """Raise InvalidInput if `path` is inside one of `others` or contains one. All paths must be resolved."""
    for other in others:
        if path != other and (path.is_relative_to(other) or other.is_relative_to(path)):
            relation = "is inside" if path.is_relative_to(other) else "contains"
            raise InvalidInput(f"{path} {relation} {other}, which this node already uses; choose another directory")
    for parent in path.parents:
        if _DIRECTORY.fullmatch(parent.name) and read_owner(parent):
            raise InvalidInput(f"{path} is inside a disk of another node; choose another directory")
        with suppress(StoreError):
            marker_of(parent)
            raise InvalidInput(f"{path} is inside the data directory of another node; choose another directory")


def find_usable_disk(path: Path, owner: DiskOwner, known_ids: Collection[str], members: Collection[str]) -> str:
    """Return the id of the disk at `path`, or "" if `path` is unused.

    The disk must be that of `owner`, or of a node of the same cluster that is no longer one of its `members`. Raises
    InvalidInput if `path` holds anything else, and StoreError if it cannot be read.
    """
    with translate_os_errors(path):
        if not presence.lexists(path):
            return ""
        if not presence.is_dir(path):
            raise InvalidInput(f"{path} is not a directory; choose a new or empty one")
        names = _names_in(path) - {README_NAME}
        for disk_id, directory in disk_directories_in(path):
            found = read_owner(directory)
            if found == owner or disk_id in known_ids:
                return disk_id
            if found is not None and found.cluster == owner.cluster:
                if found.node not in members:
                    return disk_id
                node = short_id(found.node)
                raise InvalidInput(
                    f"{path} is a disk of another node, {node}; nothing was changed. If that node no longer exists, run"
                    f" 'dfs-core remove {node}' on a full node, and add the disk again"
                )
            if found is not None:
                raise InvalidInput(f"{path} is a disk of another cluster; nothing was changed")
            if _names_in(directory) <= {OWNER_NAME}:  # from an interrupted 'disk add'
                names.remove(directory.name)
    if MARKER_NAME in names:
        raise InvalidInput(f"{path} is the data directory of another node; choose a new or empty directory")
    if names:
        raise InvalidInput(
            f"{path} is not empty (it contains {min(names)!r}); choose a new or empty directory, such as"
            f" {shell_word(str(path / 'dfs'))}"
        )
    return ""


def _names_in(directory: Path) -> set[str]:
    return {each.name for each in directory.iterdir() if not is_incidental(each.name)}


def create_disk_directory(directory: Path, owner: DiskOwner) -> None:
    """Durably create the directory of a new disk, and its parent. Raises StoreError on failure."""
    disk = Disk()
    with translate_os_errors(directory.parent):
        for each in (directory.parent, directory):
            if not presence.exists(each):
                disk.ensure_directory(str(each))
        disk.write_new(str(directory / OWNER_NAME), msgspec.json.encode(owner))
        disk.fsync_directory(str(directory))


def lock_disk_directory(directory: Path, owner: DiskOwner) -> int:
    """Lock a disk's directory, and return the descriptor that holds the lock. Raises StoreError on failure.

    The list decides which disks a node has. `owner` replaces a damaged record, or the id of a former node.
    """
    with translate_os_errors(directory):
        file = os.open(directory / OWNER_NAME, os.O_RDWR | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            content = msgspec.json.encode(owner)
            if os.read(file, len(content) + 1) != content:
                os.pwrite(file, content, 0)
                os.ftruncate(file, len(content))
        except BaseException as error:
            os.close(file)
            if isinstance(error, BlockingIOError):
                raise StoreError(f"{directory} is in use by another process") from error
            raise
    return file


def delete_disk_directory(directory: Path, data_dir: Path) -> None:
    """Delete the directory of a disk without chunks. Quarantined copies are moved to `data_dir`. May raise OSError."""
    for path in presence.matching(directory / "quarantine", "*"):
        if presence.is_file(path):
            shutil.move(path, data_dir / "quarantine" / f"{path.name.partition('.')[0]}.{secrets.token_hex(4)}")
    shutil.rmtree(directory)
    delete_readme_beside(directory)


def delete_readme_beside(directory: Path) -> None:
    """Delete the README at the top of a disk whose `directory` is gone. Never raises an error."""
    with suppress(OSError):
        (directory.parent / README_NAME).unlink()
