"""The stat cache: which local files are known to have the content of a stored version.

`StatCache` avoids reading unchanged files, like git's index. A row says that a version of a key has the content of the
file with this device, inode, size, mtime and ctime. The kernel updates the ctime on every change and no program can set
it, so a file with the same five values is normally unchanged. The exception is a second change within the resolution of
file times. That resolution is up to 2 s (FAT), and a write to mapped memory may get a timestamp that is half a minute
old. A row is therefore trusted only if the file had been unchanged for SETTLE_S when it was read. Only times from this
machine's clock are compared. On file systems that do not store the ctime, no row is trusted.

The cache has only hashes of keys. The name of a row begins with a short hash of each folder above its key, so the rows
of a folder and its subfolders share pages of the database. With a hash of the whole key alone, a walk would read and
write a page for each file. Releases up to 0.16.0 named their rows in that way, in the table `seen`. That table is only
read, for the keys that have no row in `files` yet, and so stays valid for those releases.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Iterable
from functools import cached_property, lru_cache
from pathlib import Path
from typing import Any

from blake3 import blake3

from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import STAT_CACHE_NAME
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.sync.change_detection import SETTLE_S, KnownFile
from dfs_core.sync.state.state_file import StateFile, default_path

_UNWRITTEN_MAX = 1000  # rows buffered in memory; if a crash loses them, their files are read again
_FOLDER_HASH_BYTES = 2  # folders with the same hash merely share pages
_STAT_CACHE_SCHEMA = """
CREATE TABLE IF NOT EXISTS files (
    name BLOB PRIMARY KEY, version INTEGER, device INTEGER, inode INTEGER, size INTEGER, mtime_ns INTEGER,
    ctime_ns INTEGER, first_ns INTEGER, settled INTEGER
) WITHOUT ROWID
"""
_ROWS_AT_ONCE = 500  # a query for each file would take longer than its `stat`
_ROWS = "SELECT * FROM {} WHERE name IN ({})"
_COPY = "INSERT OR IGNORE INTO files VALUES (?)"
_SAME_STAMP = """
(device, inode, size, mtime_ns, ctime_ns)
= (excluded.device, excluded.inode, excluded.size, excluded.mtime_ns, excluded.ctime_ns)
"""
# The file system's clock may be ahead of this machine's, so a row also settles by the time since its attributes were
# first seen.
_REMEMBER = f"""
INSERT INTO files VALUES (?) ON CONFLICT (name) DO UPDATE
SET (version, device, inode, size, mtime_ns, ctime_ns)
    = (excluded.version, excluded.device, excluded.inode, excluded.size, excluded.mtime_ns, excluded.ctime_ns),
    first_ns = CASE WHEN {_SAME_STAMP} THEN first_ns ELSE excluded.first_ns END,
    settled = excluded.settled OR {_SAME_STAMP} AND excluded.first_ns - first_ns >= {{settle_ns}}
"""


def _stamp(file_stat: os.stat_result) -> tuple[int, ...]:
    """Return the `stat` fields that are compared to detect a change to a file."""
    # SQLite integers are signed 64-bit; inode numbers and unusual timestamps may be larger.
    numbers = (file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns, file_stat.st_ctime_ns)
    fits = min(numbers) >= -(2**63) and max(numbers) < 2**63
    return numbers if fits else tuple((number + 2**63) % 2**64 - 2**63 for number in numbers)


@lru_cache(maxsize=64)
def _folder_hashes(cluster: bytes, folder: str) -> bytes:
    """Return the short hashes of the folders down to `folder`, the outermost first."""
    folders = sorted((folder, *folders_above(folder)), key=len)
    return b"".join(_hash(cluster, each, _FOLDER_HASH_BYTES) for each in folders)


def _hash(cluster: bytes, key: str, length: int = 16) -> bytes:
    return blake3(cluster + b"\0" + key.encode()).digest(length)


class StatCache:
    """A cache from the `stat` results of local files to their stored versions. It saves reading unchanged files.

    Methods block briefly, are thread-safe, and never raise database errors.
    """

    def __init__(self, cluster: str, path: Path | None = None) -> None:
        """Open the cache for `cluster` at `path`, or at the user's default path. An unusable cache behaves as empty."""
        self._cluster = cluster.encode()
        self._lock = threading.Lock()
        self._unwritten: list[tuple[object, ...]] = []
        self._uncopied: list[tuple[object, ...]] = []  # rows of `seen`, with their names in `files`
        self._keeps_ctime: dict[int, bool] = {}  # device number → whether its file system stores the ctime
        self._state_file = StateFile(path or default_path(STAT_CACHE_NAME), _STAT_CACHE_SCHEMA)

    def lookup(self, key: str, path: str, file_stat: os.stat_result) -> KnownFile | None:
        """Look up the file at `path` by its `stat` result, and return the record of which version of `key` it matches.

        Returns None if the cache has no trusted row with these attributes.
        """
        return self.lookup_all([Found(path, key, file_stat)]).get(key)

    def lookup_all(self, files: Iterable[Found]) -> dict[str, KnownFile]:
        """Look up many files like `lookup`, and return the records that exist by key."""
        by_name = {self._name(found.key): found for found in files if self._has_ctime(found)}
        rows = self._rows("files", by_name)
        missing = by_name.keys() - {row[0] for row in rows}
        if missing and self._has_old_table:
            rows += self._copy_old_rows(by_name[name].key for name in missing)
        known = {}
        for name, version, *stamp, _, settled in rows:
            _, key, file_stat = by_name[name]
            if settled and tuple(stamp) == _stamp(file_stat):
                known[key] = KnownFile.of(key, version, file_stat)
        return known

    def remember(self, key: str, version: int, file_stat: os.stat_result, began_ns: int) -> None:
        """Record that a local file has the content of this version of `key`.

        `began_ns` is the time at which reading the file began. Its attributes must not have changed while it was read.
        """
        settled = began_ns - file_stat.st_ctime_ns >= SETTLE_S * 10**9
        with self._lock:
            self._unwritten.append((self._name(key), version, *_stamp(file_stat), began_ns, settled))
            self._write_if_full()

    def close(self) -> None:
        """Write the buffered rows and close the database."""
        with self._lock:
            self._write()
            self._state_file.close()

    def _name(self, key: str) -> bytes:
        return _folder_hashes(self._cluster, key.rpartition("/")[0]) + _hash(self._cluster, key)

    def _has_ctime(self, found: Found) -> bool:
        device = found.facts.st_dev
        if device not in self._keeps_ctime:
            self._keeps_ctime[device] = device not in devices_without_ctime(Path(found.path))
        return self._keeps_ctime[device]

    @cached_property
    def _has_old_table(self) -> bool:
        with self._lock:
            return bool(list(self._state_file.read("SELECT 1 FROM sqlite_master WHERE name = 'seen'")))

    def _copy_old_rows(self, keys: Iterable[str]) -> list[tuple[Any, ...]]:
        """Copy the rows of `keys` from `seen` to `files`, where the next walk reads them faster. Return the copies."""
        by_old_name = {_hash(self._cluster, key): key for key in keys}
        rows = [(self._name(by_old_name[name]), *values) for name, *values in self._rows("seen", by_old_name)]
        with self._lock:
            self._uncopied += rows
            self._write_if_full()
        return rows

    def _rows(self, table: str, names: Iterable[bytes]) -> list[tuple[Any, ...]]:
        ordered = sorted(names)
        rows: list[tuple[Any, ...]] = []
        for start in range(0, len(ordered), _ROWS_AT_ONCE):
            some = ordered[start : start + _ROWS_AT_ONCE]
            with self._lock:
                rows += self._state_file.read(_ROWS.format(table, ", ".join("?" * len(some))), *some)
        return rows

    def _write_if_full(self) -> None:
        if len(self._unwritten) + len(self._uncopied) >= _UNWRITTEN_MAX:
            self._write()

    def _write(self) -> None:
        copies, self._uncopied = self._uncopied, []
        rows, self._unwritten = self._unwritten, []
        if copies or rows:
            self._state_file.write((_COPY, copies), (_REMEMBER.format(settle_ns=int(SETTLE_S * 10**9)), rows))
