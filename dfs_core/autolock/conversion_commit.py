"""Replace a data directory's files by their encrypted or decrypted copies, so that a crash leaves all or none replaced.

    converting/new/      the copies, under their paths in the data directory
    converting/old/      the originals that have made way, until they are overwritten
    converting/marker    the marker file that the directory gets at the end

The conversion is committed when the directory's marker gets the format "converting", which older releases refuse.
Before that, `discard` undoes it. From then on, `swap_files` is repeated at each start until it has finished; it needs
neither the key nor free space.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Protocol

from dfs_core.disk import fsync, presence
from dfs_core.limits import MIB

STAGING_NAME, MARKER_NAME = "converting", "marker"
COMPANIONS = ("-wal", "-shm", "-journal")  # of a database; its copy includes what they hold


class FileOperations(Protocol):
    """The part of `store.durable_io.Disk` that is needed here."""

    def write_new(self, path: str, data: bytes, /) -> None: ...
    def rename(self, source: str, target: str) -> None: ...
    def unlink(self, path: str) -> None: ...
    def fsync_directory(self, path: str) -> None: ...


def staged_files(data_dir: Path) -> Path:
    """Return the directory for the converted copies."""
    return data_dir / STAGING_NAME / "new"


def files_below(directory: Path) -> Iterator[Path]:
    """Yield everything below `directory`, if that exists, except directories. Symlinks are not followed."""
    for path in sorted(presence.matching(directory, "*")):
        yield from files_below(path) if stat.S_ISDIR(path.lstat().st_mode) else (path,)


def prepare(data_dir: Path, marker: bytes, disk: FileOperations) -> None:
    """Make the staged copies durable, together with the final marker."""
    staging = data_dir / STAGING_NAME
    (staging / "old").mkdir(mode=0o700)
    disk.write_new(str(staging / MARKER_NAME), marker)
    fsync.fsync_tree(staging)
    disk.fsync_directory(str(data_dir))


def swap_files(data_dir: Path, disk: FileOperations) -> None:
    """Move each staged copy to its place, and erase the originals. Idempotent."""
    new, old = staged_files(data_dir), data_dir / STAGING_NAME / "old"
    for copy in files_below(new):
        name = copy.relative_to(new)
        target = data_dir / name
        if not presence.is_dir(target.parent):  # another program has written it
            continue
        for suffix in (*COMPANIONS, ""):
            if presence.lexists(f"{target}{suffix}"):
                disk.rename(f"{target}{suffix}", f"{old}/{'+'.join(name.parts)}{suffix}")
        disk.fsync_directory(str(old))
        disk.fsync_directory(str(target.parent))  # a write-ahead log must not reappear beside the copy
        disk.rename(str(copy), str(target))
        disk.fsync_directory(str(target.parent))
        disk.fsync_directory(str(copy.parent))
    for original in files_below(old):
        erase(original, disk)


def discard(data_dir: Path, disk: FileOperations) -> None:
    """Erase whatever is staged. After an interrupted `autolock off`, that is plaintext."""
    erase(data_dir / STAGING_NAME, disk)


def erase(path: Path, disk: FileOperations) -> None:
    """Overwrite and delete a file or a directory tree, if it exists. Flash memory may still keep the old blocks."""
    if not presence.lexists(path):
        return
    found = path.lstat()
    if stat.S_ISDIR(found.st_mode):
        for child in presence.matching(path, "*"):
            erase(child, disk)
        path.rmdir()
    else:
        if stat.S_ISREG(found.st_mode) and found.st_nlink == 1:  # another link may be somebody's backup
            with suppress(OSError):  # a copy-on-write file system may lack the space, and would keep the blocks anyway
                _overwrite(path, found.st_size)
        disk.unlink(str(path))
    disk.fsync_directory(str(path.parent))


def _overwrite(path: Path, size: int) -> None:
    file = os.open(path, os.O_WRONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
    try:
        for start in range(0, size, MIB):
            os.pwrite(file, bytes(min(MIB, size - start)), start)
        fsync.fsync_file(file)
    finally:
        os.close(file)
