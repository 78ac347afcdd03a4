"""Examine the path to which a download writes, and the file that is already there. All functions do blocking I/O."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Callable
from io import FileIO
from pathlib import Path
from typing import NamedTuple

from blake3 import blake3

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.file_metadata import permissions
from dfs_core.client.local_files.found_files import is_same_mtime
from dfs_core.client.local_files.partial_files import translate_write_errors
from dfs_core.client.local_files.sqlite_files import has_database_size, is_database, live_journals, side_file
from dfs_core.client.local_files.symlink_following import open_followed, stat_followed, target_of
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileChanged, FileUnusable
from dfs_core.limits import CLIENT_BLOCK_BYTES


class Target(NamedTuple):
    """The path that a download writes to, after resolving symlinks.

    `special` is true for a device or fifo, which is written into instead of being replaced.
    """

    path: Path
    special: bool


def resolve_target(path: Path, *, follow: bool = True) -> Target:
    """Resolve `path` to the file that a download would write. Raises FileUnusable if it is a directory.

    With `follow=False`, a symlink is itself the target, unless it points to a device or fifo. A symlink that came from
    the cluster is always itself the target, and so is anything that lies in a confined tree (`confined_disk`).
    """
    with translate_write_errors(path):
        if disk.is_confined():
            target, kind = path, disk.file_type(path)
        else:
            target, kind = _resolve_named(path, follow=follow)
        if kind == stat.S_IFDIR:
            raise FileUnusable(str(path), "is a directory; give the path of the file to write")
        return Target(target, special=kind not in (0, stat.S_IFREG, stat.S_IFLNK) and not disk.is_confined())


def _resolve_named(path: Path, *, follow: bool) -> tuple[Path, int]:
    """Resolve a path that the user has named. Return the result and its file type, which is 0 if it is missing."""
    itself = disk.split(path)[0] / path.name
    if disk.is_link(itself):
        try:
            target_of(itself)
        except PermissionError:
            return itself, stat.S_IFLNK
        except OSError:  # reported below, or when the file is written
            pass
    real = Path(os.path.realpath(path))
    if not follow and disk.is_link(itself) and disk.file_type(real) in (0, stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK):
        return itself, stat.S_IFLNK
    try:
        return real, stat.S_IFMT(disk.lstat(real, follow=True).st_mode)
    except FileNotFoundError:
        return real, 0


def replacing_unless(protects: Callable[[os.stat_result], bool], path: Path) -> Place:
    """Return the place of a download that replaces the file at `path`, unless `protects` is true of that file."""
    try:
        facts = disk.lstat(path)
        has_journals = has_database_size(facts.st_size) and is_database(path)  # they may have its latest changes
        journals = [disk.lstat(side_file(path, suffix)) for suffix in live_journals(path)] if has_journals else []
    except OSError:
        return Place(path, IfExists.FAIL)
    if any(map(protects, (facts, *journals))):
        return Place(path, IfExists.FAIL)
    # With `replaces`, the download would inherit the attributes of another user's file.
    is_own = stat.S_ISREG(facts.st_mode) and facts.st_uid == os.geteuid()
    return Place(path, IfExists.REPLACE, facts if is_own else None)


def has_content(path: Path, entry: KeyEntry) -> bool:
    """Return whether the file at `path` has this version's content. Follows the user's symlinks."""
    with contextlib.suppress(OSError):
        file_stat = stat_followed(path)
        if has_database_size(file_stat.st_size) and live_journals(path) and is_database(path):
            from dfs_core.client.units.sqlite.snapshot import snapshot_hash  # other files need no SQLite

            with contextlib.suppress(FileChanged, FileUnusable):
                return snapshot_hash(path) == entry.hash
            return False
        if not stat.S_ISREG(file_stat.st_mode) or file_stat.st_size != entry.size:
            return False
        with _open_to_read(path, file_stat.st_mode) as file:
            hasher = blake3()
            while block := file.read(CLIENT_BLOCK_BYTES):
                hasher.update(block)
            return hasher.hexdigest() == entry.hash
    return False


def _open_to_read(path: Path, mode: int) -> FileIO:
    """Open a file for reading, temporarily adding the owner's read permission if the file lacks it."""
    try:
        return FileIO(open_followed(path))
    except PermissionError:
        disk.chmod(path, stat.S_IMODE(mode) | stat.S_IRUSR)
        try:
            return disk.reader(path)
        finally:
            disk.chmod(path, stat.S_IMODE(mode))


def has_metadata(path: Path, entry: KeyEntry) -> bool:
    """Return whether the file has the version's permissions and mtime."""
    with contextlib.suppress(OSError):
        return shows_metadata(stat_followed(path), entry)
    return False


def shows_metadata(file_stat: os.stat_result, entry: KeyEntry) -> bool:
    """Return whether this `stat` result has the version's permissions and mtime."""
    same_mode = not entry.mode or stat.S_IMODE(file_stat.st_mode) == permissions(entry.mode)
    return same_mode and is_same_mtime(file_stat.st_mtime_ns, entry.mtime_ns)
