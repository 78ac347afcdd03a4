"""Recognise the changes that git has made to a work tree, as in a checkout, by reading git's index.

The index of a repository that contains the synced folder, or of a linked work tree, is outside the synced folder. It is
the only file that a sync reads there, and nothing of it is stored.
"""

from __future__ import annotations

import contextlib
import os
import stat
import struct
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.tree import TIME_STEP_MAX_NS, Found

_HEADER = struct.Struct("!4sII")
_STAT = struct.Struct("!10I")  # ctime and mtime in two parts each, device, inode, mode, owner, group and size
_HASH_SIZES = (20, 32)
_NAME_LENGTH_MASK, _EXTENDED = 0xFFF, 0x4000
_COMMAND_NS = 60 * 10**9  # the time that a git command may take from writing a file to writing the index
_LOCK_NS = 600 * 10**9

_Stamp = tuple[int, int, int, int]  # the seconds of the ctime and mtime, the inode and the size, each in 32 bits


def parse_index(data: bytes) -> dict[str, _Stamp]:
    """Return the tracked paths of a git index, each with the attributes that git last saw. Empty if it is invalid."""
    for hash_size in _HASH_SIZES:
        with contextlib.suppress(ValueError, IndexError, struct.error):
            return dict(_entries(data, hash_size))
    return {}


def _entries(data: bytes, hash_size: int) -> Iterator[tuple[str, _Stamp]]:
    signature, version, count = _HEADER.unpack_from(data)
    if signature != b"DIRC" or version not in (2, 3, 4):
        raise ValueError("not an index")
    at, name = _HEADER.size, b""
    for number in range(count):
        start, fields = at, _STAT.unpack_from(data, at)
        at += _STAT.size + hash_size
        flags = int.from_bytes(data[at : at + 2])
        at += 4 if flags & _EXTENDED else 2
        dropped = len(name)
        if version == 4:  # a name repeats the previous one, except for a number of bytes at its end
            dropped, at = data[at] & 0x7F, at + 1
            while data[at - 1] & 0x80:
                dropped, at = (dropped + 1) << 7 | data[at] & 0x7F, at + 1
        end = data.index(0, at)
        name = name[: len(name) - dropped] + data[at:end]
        if min(len(name), _NAME_LENGTH_MASK) != flags & _NAME_LENGTH_MASK:
            raise ValueError("another size of hashes")
        at = end + 1 if version == 4 else start + (end - start + 8) // 8 * 8
        # A split index has no names for the files that it updates.
        yield os.fsdecode(name) or f"/{number}", (fields[0], fields[2], fields[5], fields[9])


class WorkTree(NamedTuple):
    """A git work tree at `path`, with the index at `index_path`, which was written at `written_ns`."""

    path: Path
    index_path: Path
    files: dict[str, _Stamp]
    stamps: frozenset[_Stamp]
    written_ns: int
    is_locked: bool  # a git command is running, and has not written the index yet

    def name_of(self, path: Path) -> str:
        return str(path.relative_to(self.path))

    def has_written(self, path: Path, found: Found) -> bool:
        """Return whether the file at `path` got its content from git."""
        facts, tracked = found.facts, self.files.get(self.name_of(path))
        now = (facts.st_ctime_ns // 10**9, facts.st_mtime_ns // 10**9, facts.st_ino, facts.st_size)
        if abs(facts.st_ctime_ns - facts.st_mtime_ns) > TIME_STEP_MAX_NS:  # git never sets an mtime
            return False
        if (self.is_locked and facts.st_size) or tuple(number % 2**32 for number in now) in self.stamps:
            return True
        # `git stash pop` and `git restore --source` write the index, but do not enter their files into it.
        precedes_index = 0 <= self.written_ns - facts.st_ctime_ns < _COMMAND_NS
        return tracked is not None and facts.st_size > 0 and precedes_index

    def was_written_after(self, missing: Path) -> bool:
        """Return whether the index was written soon after the last change in the directory of a missing file."""
        with disk.confined_to(self.path), contextlib.suppress(OSError):
            folder = next(one for one in missing.parents if one == self.path or disk.lexists(one))
            return 0 <= self.written_ns - disk.lstat(folder).st_mtime_ns < _COMMAND_NS
        return False


class WorkTrees:
    """Finds the git work tree of local files. Valid for one pass. Methods do blocking I/O."""

    def __init__(self) -> None:
        self._by_folder: dict[Path, WorkTree | None] = {}

    def of(self, path: Path) -> WorkTree | None:
        """Return the innermost work tree that contains `path`, which must be absolute."""
        tree, visited = None, []
        for folder in path.parents:
            if folder in self._by_folder:
                tree = self._by_folder[folder]
                break
            visited.append(folder)
            with contextlib.suppress(OSError, ValueError), disk.confined_to("/"):
                if disk.lexists(folder / ".git"):
                    tree = _read_work_tree(folder)
                    break
        self._by_folder |= dict.fromkeys(visited, tree)
        return tree


def _read_work_tree(folder: Path) -> WorkTree:
    directory = folder / ".git"
    if not disk.is_dir(directory):  # a submodule or a linked work tree
        named = os.fsdecode(_read(directory)).removeprefix("gitdir: ").rstrip("\r\n")
        directory = Path(os.path.realpath(folder / named))
    index = directory / "index"
    is_locked, written_ns = False, disk.lstat(index).st_mtime_ns
    with contextlib.suppress(FileNotFoundError):  # an older lock was left by a crash
        is_locked = abs(time.time_ns() - disk.lstat(directory / "index.lock").st_mtime_ns) < _LOCK_NS
    files = parse_index(_read(index))
    return WorkTree(folder, index, files, frozenset(files.values()), written_ns, is_locked)


def _read(path: Path) -> bytes:
    if disk.file_type(path) != stat.S_IFREG:
        raise ValueError("not a regular file")
    with disk.reader(path) as file:
        return file.readall()
