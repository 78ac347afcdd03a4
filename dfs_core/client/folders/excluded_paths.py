"""Recognise an excluded file or directory at a new path, where no pattern excludes it any more.

A pattern such as `work/private` stops matching when `work` is renamed or copied. So the sync base remembers what was
excluded, and under the keys of their folder entries the directories that such patterns reach into.
A file that gets a name of its own is a different matter: `film.part` becomes `film` in order to be synced.
All functions do blocking I/O, and change nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
import stat
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import lru_cache
from itertools import islice

from dfs_core.client import confined_disk as disk
from dfs_core.client.excludes import is_kept_copy
from dfs_core.client.filename_key_mapping import file_name, folder_key, is_folder_key, key_part, to_nfc
from dfs_core.client.folders.state_db import ExcludedPath
from dfs_core.client.tree import Root, mtime_of

MOVED_MARK = "# This was excluded before its path or the rules changed."
_SEARCHED_ENTRIES = 8  # of each directory, for a file by which to recognise it
_SEARCHED_DEPTH = 4
_COMPARED_BYTES = 64 * 1024


def describe(root: Root, paths: Iterable[str]) -> dict[str, ExcludedPath]:
    """Return by key the records for these excluded paths below `root`."""
    records, inode_of = {}, lru_cache(maxsize=1)(_inode_of)
    start = len(root.path.rstrip("/")) + 1
    with disk.batch():
        for path in (path for path in paths if not is_kept_copy(path)):
            with contextlib.suppress(OSError):
                facts = disk.lstat(path)
                sample = _sample_in(path, _SEARCHED_DEPTH) if stat.S_ISDIR(facts.st_mode) else ""
                sampled = disk.lstat(path + sample) if sample else facts
                key = "/".join((root.key, *map(key_part, path[start:].split("/"))))
                parent = inode_of(path.rpartition("/")[0] + "/")
                records[key] = ExcludedPath(
                    _number(facts), parent, os.fsencode(sample), sampled.st_size, mtime_of(sampled)
                )
    return records


def _number(facts: os.stat_result) -> int:
    return facts.st_ino % 2**63  # SQLite's integers are signed


def _inode_of(path: str) -> int:
    return _number(disk.lstat(path))


def _sample_in(folder: str, depth: int) -> str:
    """Return the path of some file below `folder`, relative to it and with a leading slash, or "/" if there is none."""
    with contextlib.suppress(OSError):
        for name, is_folder in sorted(islice(disk.entries(folder), _SEARCHED_ENTRIES), key=lambda one: one[1]):
            below = _sample_in(f"{folder}/{name}", depth - 1) if is_folder and depth else "/" * is_folder
            if below != "/":
                return f"/{name}{below}"
    return "/"


class MovedExclusions:
    """Recognises the files and directories below `root` that have a record under another path."""

    def __init__(self, root: Root, records: Mapping[str, ExcludedPath], was_synced: Callable[[str], bool]) -> None:
        """`was_synced` returns whether a key, or any key below it, has been transferred."""
        self._root, self._records, self._was_synced = root, records, was_synced
        self._similar: defaultdict[str | int, list[str]] = defaultdict(list)  # keys by name and by inode
        self._similar_folders: defaultdict[str | int, list[str]] = defaultdict(list)
        for key, record in records.items():
            index, own = (self._similar_folders, key.rpartition("/")[0]) if is_folder_key(key) else (self._similar, key)
            index[own.rpartition("/")[2]].append(own)
            index[record.inode].append(own)

    def excluded_as(self, key: str, path: str, facts: os.stat_result) -> str:
        """Return the path under which this new file or directory was excluded, or ""."""
        name = key.rpartition("/")[2]
        others = [*self._similar.get(_number(facts), ()), *self._similar.get(name, ())]
        if not others or key in others or self._was_synced(key):  # at its own path, the user has lifted the exclusion
            return ""
        for other in others:
            old_name = other.rpartition("/")[2]
            # A directory keeps its meaning under any name, unless it only loses an ending such as ".tmp".
            keeps_meaning = old_name in name or (stat.S_ISDIR(facts.st_mode) and name not in old_name)
            if keeps_meaning and self._is_same(self._records[other], other, key, path, facts):
                return self._path(other)
        return ""

    def earlier_names(self, key: str, path: str, facts: os.stat_result) -> Iterator[tuple[str, str]]:
        """Yield the keys and paths that this directory had while patterns reached into it."""
        own = self._records.get(folder_key(key))
        if own is not None and own.inode == _number(facts):
            return
        for other in self._similar_folders.get(_number(facts), ()):
            if self._is_same(self._records[folder_key(other)], other, key, path, facts) or self._has_files(other, path):
                yield other, self._path(other)
        namesakes = self._similar_folders.get(key.rpartition("/")[2], ())
        for other in namesakes if namesakes and not own and not self._was_synced(key) else ():
            if self._is_same(self._records[folder_key(other)], other, key, path, facts):
                yield other, self._path(other)

    def _has_files(self, old_key: str, path: str) -> bool:
        """Return whether a directory has names that `old_key` had. An inode alone may have been used again."""
        keys = (f"{old_key}/{key_part(name)}" for name, _ in islice(disk.entries(path), _SEARCHED_ENTRIES))
        return any(key in self._records or self._was_synced(key) for key in keys)

    def _path(self, key: str) -> str:
        return "/".join((self._root.path.rstrip("/"), *map(file_name, key[len(self._root.key) + 1 :].split("/"))))

    def _is_same(self, record: ExcludedPath, old_key: str, key: str, path: str, facts: os.stat_result) -> bool:
        with contextlib.suppress(OSError):
            return self._compare(record, old_key, key, path, facts)
        return False

    def _compare(self, record: ExcludedPath, old_key: str, key: str, path: str, facts: os.stat_result) -> bool:
        old_name, name = old_key.rpartition("/")[2], key.rpartition("/")[2]
        is_folder, sample = stat.S_ISDIR(facts.st_mode), os.fsdecode(record.sample)
        if is_folder != bool(sample):
            return False
        if old_name == name and record.parent == _inode_of(path.rpartition("/")[0] + "/"):
            return True
        if sample == "/":
            return record.inode == _number(facts) and (old_name in name or record.mtime_ns == mtime_of(facts))
        sampled = disk.lstat(path + sample)
        is_untouched = (sampled.st_size, mtime_of(sampled)) == (record.size, record.mtime_ns)
        if is_untouched or (record.inode == _number(facts) and (is_folder or old_name == name)):
            return True
        return old_name == name and _beginning(path + sample) == _beginning(self._path(old_key) + sample) != b""


def _beginning(path: str) -> bytes:
    with disk.reader(path) as file:
        return file.read(_COMPARED_BYTES)


def rules_for(path: str) -> bytes:
    """Return the content of an ignore file beside `path` that excludes it. "?" stands for unusual characters."""
    name = re.sub(r"[^\w.-]", "?", to_nfc(path.rpartition("/")[2]))
    return f"{MOVED_MARK}\n/{name}\n".encode()
