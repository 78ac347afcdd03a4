"""Recognise a directory that a pattern names after it was renamed.

A pattern such as `work/private` stops matching when `work` or `private` is renamed. So the sync base remembers the
excluded directories, and under the keys of their folder entries those that a pattern leads through.
All functions do blocking I/O, and change nothing.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections import defaultdict
from collections.abc import Iterable, Iterator
from functools import partial
from itertools import filterfalse, islice
from typing import Protocol

from dfs_core.client.filename_key_mapping import file_name, folder_key, is_folder_key, key_part, to_nfc
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import mtime_of
from dfs_core.client.local_files.own_mounts import is_own_mount
from dfs_core.client.tree import Root
from dfs_core.sync.state.sync_base_rows import ExcludedPath

MOVED_MARK = "# This was excluded before its path or the rules changed."
_SEARCHED_ENTRIES = 8  # of each directory, for a file by which to recognise it
_SEARCHED_DEPTH = 4


def describe(root: Root, paths: Iterable[str]) -> dict[str, ExcludedPath]:
    """Return by key the records for the directories among these paths below `root`."""
    records = {}
    with disk.batch():
        for path in filter(disk.is_dir, filterfalse(is_own_mount, paths)):
            with contextlib.suppress(OSError):
                inode = _inode_of(path)
                parent = _inode_of(path.rpartition("/")[0] + "/")
                sample = _sample_in(path, _SEARCHED_DEPTH)
                facts = disk.lstat(path + sample)
                record = ExcludedPath(inode, parent, os.fsencode(sample), facts.st_size, mtime_of(facts))
                records[_key_of(root, path)] = record
    return records


def _key_of(root: Root, path: str) -> str:
    """Return the key of a path below `root`."""
    names = path[len(root.path.rstrip("/")) + 1 :].split("/")
    return "/".join((root.key, *map(key_part, names)))


def path_of(root: Root, key: str) -> str:
    """Return the path of a key below `root`, as a walk spells it."""
    parts = key[len(root.key) + 1 :].split("/")
    return "/".join((root.path.rstrip("/"), *map(file_name, parts)))


def _inode_of(path: str) -> int:
    return disk.lstat(path).st_ino % 2**63  # SQLite's integers are signed


def _sample_in(folder: str, depth: int) -> str:
    """Return the path of some file below `folder`, relative to it and with a leading slash, or "/" if there is none."""
    if is_own_mount(folder):
        return "/"
    with contextlib.suppress(OSError):
        for name, is_folder in sorted(islice(disk.entries(folder), _SEARCHED_ENTRIES), key=lambda one: one[1]):
            below = _sample_in(f"{folder}/{name}", depth - 1) if is_folder and depth else "/" * is_folder
            if below != "/":
                return f"/{name}{below}"
    return "/"


class _Records(Protocol):
    """The methods of `SyncBase` that `RenamedDirectories` needs."""

    def has(self, key: str, *, or_below: bool = False) -> bool: ...
    def excluded_paths(self, key: str) -> dict[str, ExcludedPath]: ...
    def origins(self) -> dict[str, str]: ...


class RenamedDirectories:
    """Recognises the directories below `root` that have a record under another path. False if there are no records."""

    def __init__(self, root: Root, sync_base: _Records) -> None:
        self._root = root
        self._was_synced = partial(sync_base.has, or_below=True)
        self._origins = sync_base.origins()
        # Release 0.11.0 has also recorded files, which have no sample.
        self._records = {key: one for key, one in sync_base.excluded_paths(root.key).items() if one.sample}
        self._by_inode: defaultdict[int, list[str]] = defaultdict(list)
        for key, record in self._records.items():
            self._by_inode[record.inode].append(key)

    def __bool__(self) -> bool:
        return bool(self._records or self._origins)

    def earlier_keys(self, key: str, path: str) -> Iterator[str]:
        """Yield the keys under which a pattern may name this directory."""
        renamed = list(self._renamed_from(key, path))
        origins = [self._origins[one] for one in (key, *renamed) if one in self._origins]
        for old_key in (*origins, *renamed):
            yield old_key
            if not disk.is_dir(path_of(self._root, old_key).rpartition("/")[0] + "/"):
                # The parent was renamed too, perhaps with the ignore file.
                yield f"{key.rpartition('/')[0]}/{old_key.rpartition('/')[2]}"

    def _renamed_from(self, key: str, path: str) -> Iterator[str]:
        others = self._by_inode.get(_inode_of(path), [])
        others = [other for other in others if not self._records[other].is_gone] or others
        if key in others or folder_key(key) in others:  # an earlier run has dealt with the rename
            return
        for other in others:
            if is_folder_key(other):
                old_key = other.rpartition("/")[0]
                if self._has_sample(other, path) or self._has_files(old_key, path):
                    yield old_key
            elif self._has_sample(other, path) and not self._was_synced(key):
                yield other

    def _has_sample(self, other: str, path: str) -> bool:
        """Return whether a directory has the file of the record `other`. An inode alone may have been used again."""
        record = self._records[other]
        if record.sample == b"/":
            return record.mtime_ns == mtime_of(disk.lstat(path))
        return disk.lexists(path + os.fsdecode(record.sample))

    def _has_files(self, old_key: str, path: str) -> bool:
        """Return whether a directory has names that `old_key` had."""
        keys = (f"{old_key}/{key_part(name)}" for name, _ in islice(disk.entries(path), _SEARCHED_ENTRIES))
        return any(key in self._records or self._was_synced(key) for key in keys)


def rules_for(path: str) -> bytes:
    """Return the content of an ignore file beside `path` that excludes it. "?" stands for unusual characters."""
    name = re.sub(r"[^\w.-]", "?", to_nfc(path.rpartition("/")[2]))
    return f"{MOVED_MARK}\n/{name}\n".encode()
