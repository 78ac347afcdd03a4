"""The client's two SQLite databases about local files: the stat cache and the sync base.

Either may be lost, damaged or out of date at any time. It is then recreated empty, and files are read again.

`StatCache` avoids reading unchanged files, like git's index. A row says that a version of a key has the content of the
file with this device, inode, size, mtime and ctime. The kernel updates the ctime on every change and no program can set
it, so a file with the same five values is normally unchanged. The exception is a second change within the resolution of
file times. That resolution is up to 2 s (FAT), and a write to mapped memory may get a timestamp that is half a minute
old. A row is therefore trusted only if the file had been unchanged for SETTLE_S when it was read. Only times from this
machine's clock are compared. On file systems that do not store the ctime, no row is trusted.

`SyncBase` records the state after the last `sync`, like git's merge base: which files both sides had, their content
hashes, and their attributes on each side. There is one such database per pair of local directory and key prefix, and
changes are written in one transaction. Only `sync` marks a file as one that both sides have, which allows its removal;
other transfers add rows without that mark (`transfer_base`). A file without a row counts as new on both sides, so a
missing row never causes a removal. It does bring a deleted file back. A two-way sync therefore stops while its base
cannot be used, as on a full disk, and results that could not be saved wait in memory.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import stat
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from blake3 import blake3

from dfs_core.advice import WRITABLE, explained, with_advice
from dfs_core.client.folders.change_detection import SETTLE_S, UNKNOWN_NS, KnownFile
from dfs_core.client.tree import FOLDER_MODE, STAT_CACHE_NAME, STATE_DIR, SYNC_BASE_NAME
from dfs_core.disk import presence
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.encoding.sync_checkpoint_messages import BASE_ID_BYTES
from dfs_core.errors import DfsError, FileUnusable
from dfs_core.model.file_version import VersionsLost, stored_mode
from dfs_core.paths import home


def default_path(*names: str) -> Path | None:
    """Return the path of `names` in the client's state directory, or None if the user has no home directory."""
    try:
        return home().joinpath(STATE_DIR, *names)
    except DfsError:
        return None


_FETCH_ROWS = 256
_VALUES = "VALUES (?)"  # in a statement of `StateFile.write`
_PARAMETERS_MAX = 999  # in one statement, before SQLite 3.32


class StateFile:
    """A SQLite file for client state that dfs can rebuild. Methods do blocking I/O and never raise database errors.

    If the file cannot be used, reads return nothing, writes are dropped, and `error_text` has its path and the reason.
    Every SQLite call holds a lock. Without it, the file could be closed while a thread of a cancelled run is still
    reading, which would crash the process.
    """

    def __init__(self, path: Path | None, schema: str) -> None:
        """Open or create the database. `schema` is the SQL script that creates its tables."""
        self._path, self.error_text = path, "" if path else "there is no home directory"
        self._lock = threading.RLock()
        self._database: sqlite3.Connection | None = None
        try:
            self._database = _open(path, schema) if path is not None else None
        except (sqlite3.Error, OSError) as error:
            self._set_error(error)

    def read(self, query: str, *arguments: object) -> Iterator[tuple[Any, ...]]:
        """Yield the rows of a query. Stops early if the database is closed or fails."""
        found: sqlite3.Cursor | None = None
        rows: list[tuple[Any, ...]] = []
        while found is None or rows:
            yield from rows
            try:
                with self._lock:
                    if self._database is None:
                        return
                    found = found or self._database.execute(query, arguments)
                    rows = found.fetchmany(_FETCH_ROWS)
            except sqlite3.Error as error:
                self._handle_error(error)
                return

    def write(self, *changes: tuple[str, Iterable[Sequence[object]]]) -> None:
        """Execute each statement once for each of its parameter rows, all in one transaction.

        `VALUES (?)` stands for whole rows of any width, of which one statement then inserts many. That is much faster,
        because the thread has to wait for Python's global lock after each statement.
        """
        try:
            with self._lock:
                if self._database is not None:
                    with self._database:
                        for statement, rows in changes:
                            _execute_all(self._database, statement, rows)
        except sqlite3.Error as error:
            self._handle_error(error)

    def copy_to(self, other: StateFile) -> None:
        """Replace the content of `other` by that of this database."""
        try:
            with self._lock, other._lock:
                if self._database is not None and other._database is not None:
                    self._database.backup(other._database)
        except sqlite3.Error as error:
            other._handle_error(error)

    def close(self) -> None:
        """Close the file. Idempotent."""
        with self._lock:
            if self._database is not None:
                self._database.close()
                self._database = None

    @property
    def is_blocked(self) -> bool:
        """Whether the file exists but has failed, for example because the disk is full."""
        return bool(self.error_text) and self._path is not None and os.access(self._path, os.F_OK)

    def _handle_error(self, error: sqlite3.Error) -> None:
        self.close()
        if self._path is not None and _is_corruption(error):
            _remove(self._path)  # the next run recreates it
        else:
            self._set_error(error)

    def _set_error(self, error: Exception) -> None:
        why = error.strerror if isinstance(error, OSError) else str(error)
        self.error_text = f"{self._path}: {why}"


def _execute_all(database: sqlite3.Connection, statement: str, rows: Iterable[Sequence[object]]) -> None:
    if _VALUES not in statement:
        database.executemany(statement, rows)
    elif rows := list(rows):
        places, count = f"({', '.join('?' * len(rows[0]))})", _PARAMETERS_MAX // len(rows[0])
        for start in range(0, len(rows), count):
            some = rows[start : start + count]
            values = f"VALUES {', '.join([places] * len(some))}"
            database.execute(statement.replace(_VALUES, values), [*chain.from_iterable(some)])


def _open(path: Path, schema: str) -> sqlite3.Connection:
    """Open the database, creating it if it is missing and recreating it if it is corrupt.

    Raises sqlite3.Error or OSError if it is locked, the disk is full, or permission is denied.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        return _open_database(path, schema)
    except sqlite3.Error as error:
        if not _is_corruption(error):
            raise
    _remove(path)
    return _open_database(path, schema)


def _open_database(path: Path, schema: str) -> sqlite3.Connection:
    database = sqlite3.connect(path, timeout=5, check_same_thread=False)
    try:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = NORMAL")
        database.executescript(schema)
    except BaseException:
        database.close()
        raise
    return database


def _is_corruption(error: Exception) -> bool:
    """Return whether `error` means that the database is corrupt, as opposed to locked, inaccessible or closed."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _remove(path: Path) -> None:
    """Delete a SQLite database together with its WAL and shared-memory files, ignoring errors."""
    for suffix in ("", "-wal", "-shm"):
        with contextlib.suppress(OSError):
            path.with_name(path.name + suffix).unlink()


_UNWRITTEN_MAX = 1000  # rows buffered in memory; if a crash loses them, their files are read again
_STAT_CACHE_SCHEMA = """
CREATE TABLE IF NOT EXISTS seen (
    name BLOB PRIMARY KEY, version INTEGER, device INTEGER, inode INTEGER, size INTEGER, mtime_ns INTEGER,
    ctime_ns INTEGER, first_ns INTEGER, settled INTEGER
) WITHOUT ROWID
"""
_ROW = "SELECT version, device, inode, size, mtime_ns, ctime_ns, first_ns, settled FROM seen WHERE name = ?"
_SAME_STAMP = """
(device, inode, size, mtime_ns, ctime_ns)
= (excluded.device, excluded.inode, excluded.size, excluded.mtime_ns, excluded.ctime_ns)
"""
# The file system's clock may be ahead of this machine's, so a row also settles by the time since its attributes were
# first seen.
_REMEMBER = f"""
INSERT INTO seen VALUES (?) ON CONFLICT (name) DO UPDATE
SET (version, device, inode, size, mtime_ns, ctime_ns)
    = (excluded.version, excluded.device, excluded.inode, excluded.size, excluded.mtime_ns, excluded.ctime_ns),
    first_ns = CASE WHEN {_SAME_STAMP} THEN first_ns ELSE excluded.first_ns END,
    settled = excluded.settled OR {_SAME_STAMP} AND excluded.first_ns - first_ns >= {{settle_ns}}
"""


class _Stamp(NamedTuple):
    """The `stat` fields that are compared to detect a change to a file."""

    device: int
    inode: int
    size: int
    mtime_ns: int
    ctime_ns: int

    @classmethod
    def of(cls, file_stat: os.stat_result) -> _Stamp:
        # SQLite integers are signed 64-bit; inode numbers and unusual timestamps may be larger.
        numbers = (file_stat.st_dev, file_stat.st_ino, file_stat.st_size, file_stat.st_mtime_ns, file_stat.st_ctime_ns)
        fits = min(numbers) >= -(2**63) and max(numbers) < 2**63
        return cls._make(numbers if fits else ((number + 2**63) % 2**64 - 2**63 for number in numbers))


class StatCache:
    """A cache from the `stat` results of local files to their stored versions. It saves reading unchanged files.

    Methods block briefly, are thread-safe, and never raise database errors.
    """

    def __init__(self, cluster: str, path: Path | None = None) -> None:
        """Open the cache for `cluster` at `path`, or at the user's default path. An unusable cache behaves as empty."""
        self._cluster = cluster.encode()
        self._lock = threading.Lock()
        self._unwritten: list[tuple[object, ...]] = []
        self._keeps_ctime: dict[int, bool] = {}  # device number → whether its file system stores the ctime
        self._state_file = StateFile(path or default_path(STAT_CACHE_NAME), _STAT_CACHE_SCHEMA)

    def lookup(self, key: str, path: str, file_stat: os.stat_result) -> KnownFile | None:
        """Look up the file at `path` by its `stat` result, and return the record of which version of `key` it matches.

        Returns None if the cache has no trusted row with these attributes.
        """
        device = file_stat.st_dev
        if device not in self._keeps_ctime:
            self._keeps_ctime[device] = device not in devices_without_ctime(Path(path))
        row = self._row(key) if self._keeps_ctime[device] else None
        is_same = row is not None and row[1:6] == _Stamp.of(file_stat) and row[7]
        return KnownFile.of(key, row[0], file_stat) if row is not None and is_same else None

    def remember(self, key: str, version: int, file_stat: os.stat_result, began_ns: int) -> None:
        """Record that a local file has the content of this version of `key`.

        `began_ns` is the time at which reading the file began. Its attributes must not have changed while it was read.
        """
        settled = began_ns - file_stat.st_ctime_ns >= SETTLE_S * 10**9
        with self._lock:
            self._unwritten.append((self._name(key), version, *_Stamp.of(file_stat), began_ns, settled))
            if len(self._unwritten) >= _UNWRITTEN_MAX:
                self._write()

    def close(self) -> None:
        """Write the buffered rows and close the database."""
        with self._lock:
            self._write()
            self._state_file.close()

    def _name(self, key: str) -> bytes:
        return blake3(self._cluster + b"\0" + key.encode()).digest(16)

    def _row(self, key: str) -> tuple[int, ...] | None:
        with self._lock:
            return next(self._state_file.read(_ROW, self._name(key)), None)

    def _write(self) -> None:
        rows, self._unwritten = self._unwritten, []
        if rows:
            self._state_file.write((_REMEMBER.format(settle_ns=int(SETTLE_S * 10**9)), rows))


# Markers that are stored in place of a ctime:
EXCLUDED_NS = -2  # like UNKNOWN_NS, because the file was excluded at the last run
UNCONFIRMED_NS = -3  # the file is gone on one side, and the user has not confirmed its deletion yet
NEVER_SHARED_NS = -4  # the same, for a file that was never on both sides
REFUSED_NS = -5  # the file could not be created on this disk, so its absence is no deletion


class SyncBaseEntry(KnownFile):
    """The state of one file at the last sync.

    `shared` is true if both sides had the file after the last two-way sync or the last run of the sync daemon. If one
    side lacks such a file now, the user has removed it there. `version` is negative if the cluster lost that version in
    a recovery (see `after_rollback`), and 0 for a directory that has no folder entry.

    `size`, `mtime_ns`, `ctime_ns` and `mode` describe the file on this disk. `hash`, `stored_mtime_ns` and
    `stored_mode` describe the stored version. Releases before 0.9.0 did not record these three (see `is_complete`).
    `is_saved` is false if they were added after the entry was read from the database.
    """

    __slots__ = ()

    @classmethod
    def of_directory(cls, mode: int) -> SyncBaseEntry:
        """Return the entry for a directory with this `st_mode` that has no folder entry in the cluster."""
        return cls(0, 0, 0, 0, mode, stored_mode=stat.S_IFDIR | FOLDER_MODE)

    @classmethod
    def of_refused(cls) -> SyncBaseEntry:
        """Return the entry for a stored file that could not be created on this disk."""
        return cls(0, 0, 0, REFUSED_NS, 0)

    def with_stored(self, entry: KeyEntry) -> SyncBaseEntry:
        """Return a copy of this entry with the hash and attributes of the stored version `entry`."""
        is_known = entry.hash or stat.S_ISDIR(self.mode)
        return SyncBaseEntry(*self[:6], entry.hash, entry.mtime_ns, entry.mode) if is_known else self

    @property
    def is_complete(self) -> bool:
        """Whether the hash and the attributes of the stored version are known."""
        return self.stored_mode >= 0

    @property
    def last_stored_mode(self) -> int:
        """The mode of the stored version. If it is unknown, the mode on disk is the best guess."""
        return self.stored_mode if self.is_complete else stored_mode(self.mode)

    @property
    def last_stored_mtime_ns(self) -> int:
        """The mtime of the stored version. If it is unknown, the mtime on disk is the best guess."""
        return self.stored_mtime_ns if self.is_complete else self.mtime_ns

    def has_content_of(self, entry: KeyEntry) -> bool:
        """Return whether `entry` is the version recorded here, or is known to have the same content and file type."""
        is_same_type = stat.S_ISLNK(self.mode) == stat.S_ISLNK(entry.mode)
        return self.version == entry.version or (bool(self.hash) and self.hash == entry.hash and is_same_type)

    def without_ctime(self) -> SyncBaseEntry:
        """Return a copy of this entry with an unknown ctime, which forces the file to be read again.

        If the ctime field already holds a special marker value, the entry is returned unchanged.
        """
        return self if self.ctime_ns < UNKNOWN_NS else self._replace(ctime_ns=UNKNOWN_NS)

    def without_version(self) -> SyncBaseEntry:
        """Return a copy of this entry that has no stored version or ctime, and does not say that both sides had it."""
        return self.without_ctime()._replace(version=0, shared=False)

    def after_rollback(self, numbers: VersionsLost) -> SyncBaseEntry:
        """Return a corrected copy of this entry, for a version that the cluster lost in a recovery.

        The next sync must not mistake the loss for a deliberate removal, so `shared` is cleared. `version` becomes a
        negative number that encodes the last version number that survived; `is_newer_than` decodes it.
        """
        return self.without_version()._replace(version=-numbers.kept - 1 if numbers.kept else 0)

    def is_newer_than(self, entry: KeyEntry) -> bool:
        """Return whether the version recorded here was lost in a recovery, and `entry` is an older, surviving one."""
        return entry.version < -self.version

    def is_version_reused(self, entry: KeyEntry | None) -> bool:
        """Return whether the cluster reused the version number recorded here: `entry` has it, with a different size.

        After a recovery, nodes of releases before 0.8.0 assign version numbers a second time.
        """
        return entry is not None and self.version == entry.version and self.size != entry.size

    def may_be_stored_as(self, entry: KeyEntry) -> bool:
        """Return whether `entry` has the size and mtime of this pending upload. Only its hash can show that it is."""
        return (self.size, self.mtime_ns) == (entry.size, entry.mtime_ns)

    def resolve_upload(self, before: SyncBaseEntry | None, entry: KeyEntry | None) -> SyncBaseEntry | None:
        """Work out the sync base entry for an upload whose response was lost. `self` describes the file as it was sent.

        `before` is the entry from before the upload, and `entry` is the current version in the cluster. Returns
        an entry for that version if its hash shows that it is the upload, and otherwise `before`.
        """
        if entry is None or (before is not None and before.version == entry.version):
            return before
        is_stored = self.may_be_stored_as(entry) and self.hash == entry.hash
        return self._replace(version=entry.version).with_stored(entry) if is_stored else before

    @property
    def was_refused(self) -> bool:
        """Whether the file was never on this disk, because its download failed."""
        return self.ctime_ns == REFUSED_NS

    @property
    def was_excluded(self) -> bool:
        """Whether the exclude rules left the file out of the last sync. Its deletion then needs confirmation."""
        return self.ctime_ns == EXCLUDED_NS

    @property
    def was_unconfirmed(self) -> bool:
        """Whether the file was already missing on one side at the last run, and its deletion awaits confirmation."""
        return self.ctime_ns in (UNCONFIRMED_NS, NEVER_SHARED_NS)


class GuardRecord(NamedTuple):
    """A change that the guard holds, with its `plan.losses.Loss`, or that it has let pass recently, with `held` 0.

    `noticed_s` is 0 for a deletion, so that release 0.10.0 does not take it for a file that went back.
    """

    noticed_s: int
    held: int


class ExcludedPath(NamedTuple):
    """A directory of `excluded_paths`. `size` and `mtime_ns` are those of its path plus `sample`.

    Only release 0.11.0 reads `parent` and `size`.
    """

    inode: int
    parent: int
    sample: bytes
    size: int
    mtime_ns: int
    is_gone: bool = False


class JournalOwner(NamedTuple):
    """The database file beside which a journal was seen (`journal_owners`). `stamp` is the file's size and times."""

    journal: str
    inode: str
    stamp: str
    hash: str


_FOLDER = "sync"
_GONE_PATHS_MAX = 5000
_UNUSED_MARK = "unused"  # a file next to a sync base that only transfers have written (see `transfer_base`)
# Releases before 0.9.0 need `agreed` to have exactly these columns. They do not update `stored`, so a row of `stored`
# counts only if its version is that of the row in `agreed`. Likewise, 0.9.0 needs the columns of `sent` and does
# not update `sent_hashes`, so an upload counts only if it has a row in both.
_SYNC_BASE_SCHEMA = """
CREATE TABLE IF NOT EXISTS stored (
    key BLOB PRIMARY KEY, number INTEGER, hash TEXT, stored_mtime_ns INTEGER, stored_mode INTEGER
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS reverted (key BLOB PRIMARY KEY, noticed_s INTEGER, held INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS journals (
    key BLOB PRIMARY KEY, journal TEXT, inode TEXT, stamp TEXT, hash TEXT
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS excluded (
    key BLOB UNIQUE, inode INTEGER, parent INTEGER, sample BLOB, size INTEGER, mtime_ns INTEGER, is_gone INTEGER
);
CREATE TABLE IF NOT EXISTS origins (key BLOB PRIMARY KEY, origin BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS identity (id BLOB);
CREATE TABLE IF NOT EXISTS mounts (path BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sent (key BLOB PRIMARY KEY, size INTEGER, mtime_ns INTEGER, mode INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sent_hashes (key BLOB PRIMARY KEY, hash TEXT) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS agreed (
    key BLOB PRIMARY KEY, version INTEGER, size INTEGER, mtime_ns INTEGER, ctime_ns INTEGER, mode INTEGER
) WITHOUT ROWID
"""
_ROWS = """
SELECT key, abs(version), size, mtime_ns, ctime_ns, mode, version > 0, ifnull(hash, ''), ifnull(stored_mtime_ns, 0),
    CASE number WHEN abs(version) THEN stored_mode ELSE -1 END, TRUE
FROM agreed LEFT JOIN stored USING (key)
"""
_ADD_AGREED = """
INSERT INTO agreed VALUES (?) ON CONFLICT (key) DO UPDATE
SET version = CASE WHEN version > 0 THEN -excluded.version ELSE excluded.version END, size = excluded.size,
    mtime_ns = excluded.mtime_ns, ctime_ns = excluded.ctime_ns, mode = excluded.mode
WHERE abs(version) < -excluded.version
"""
_ADD_STORED = """
INSERT INTO stored VALUES (?) ON CONFLICT (key) DO UPDATE
SET number = excluded.number, hash = excluded.hash, stored_mtime_ns = excluded.stored_mtime_ns,
    stored_mode = excluded.stored_mode
WHERE number < excluded.number
"""
_BELOW = "WHERE key = ? OR key > ? AND key < ? ORDER BY key"
# By database and key, the entries that `SyncBase.write` could not save, or None for a deleted entry. They belong to the
# process, because a sync starts afresh after an error.
_unsaved: dict[Path | None, dict[str, SyncBaseEntry | None]] = {}
_unsaved_lock = threading.Lock()


class SyncBase:
    """The "sync base": a database of the files that a local directory and its key prefix had at the last sync.

    Methods do blocking I/O and never raise database errors: an unusable database behaves as empty.
    """

    def __init__(
        self,
        cluster: str,
        folder: Path,
        key: str,
        *,
        lost: Sequence[VersionsLost] = (),
        path: Path | None = None,
        for_transfer: bool = False,
    ) -> None:
        """Open the sync base for the directory `folder` and the key prefix `key` of `cluster`.

        `lost` are the ranges of versions that the cluster lost in recoveries (`NodeStatus.versions_lost`). `path`
        overrides the default location of the database. Unless `for_transfer` is set, the base counts as used by a sync.
        """
        self.lost = lost
        self._path = path or _sync_base_path(cluster, folder, key)
        self.is_unused = self._path is not None and _update_unused_mark(self._path, for_transfer=for_transfer)
        self._state_file = StateFile(self._path, _SYNC_BASE_SCHEMA)
        self._is_reported = False
        if self._path in _unsaved:
            self.write({})

    def check_usable(self, folder: str) -> None:
        """Raise FileUnusable for the synced directory `folder` if the database exists but has failed."""
        if self._state_file.is_blocked:
            self._is_reported = True
            text = f"is not synced, because dfs cannot read or save the sync state: {self._state_file.error_text}"
            raise FileUnusable(folder, explained(text, WRITABLE()))

    def below(self, key: str) -> SyncBaseCursor:
        """Return a cursor over the entries of `key` and all keys below it.

        Do not write to the database until the cursor has been read to the end.
        """
        return SyncBaseCursor(self._state_file.read(f"{_ROWS} {_BELOW}", *_range(key)), self.lost)

    def has(self, key: str, *, or_below: bool = False) -> bool:
        """Return whether there is an entry for `key`, or with `or_below` for `key` or any key below it."""
        where, arguments = (_BELOW, _range(key)) if or_below else ("WHERE key = ?", (key.encode(),))
        return bool(list(self._state_file.read(f"SELECT 1 FROM agreed {where} LIMIT 1", *arguments)))

    def has_files_below(self, folder: str) -> bool:
        """Return whether any file below the key prefix `folder` was on this disk at an earlier sync."""
        query = "SELECT 1 FROM agreed WHERE key > ? AND key < ? AND version AND mode & ? != ? LIMIT 1"
        return bool(list(self._state_file.read(query, *_range(folder)[1:], 0o170000, stat.S_IFDIR)))

    def record_uploads(self, entries: Mapping[str, SyncBaseEntry]) -> None:
        """Record the uploads that are about to be committed. `write` clears each record once the outcome is known.

        If an upload succeeds but its response is lost, the next run uses the record to recognise the new version as its
        own, even if the local file has changed again.
        """
        sent = ((key.encode(), row.size, row.mtime_ns, row.mode) for key, row in entries.items())
        hashes = ((key.encode(), row.hash) for key, row in entries.items())
        self._state_file.write(
            ("INSERT OR REPLACE INTO sent VALUES (?)", sent),
            ("INSERT OR REPLACE INTO sent_hashes VALUES (?)", hashes),
        )

    def pending_uploads(self, key: str) -> dict[str, SyncBaseEntry]:
        """Return the uploads at or below `key` whose outcome was never recorded. Their entries have version 0."""
        query = f"SELECT key, size, mtime_ns, mode, hash FROM sent JOIN sent_hashes USING (key) {_BELOW}"
        return {
            name.decode(): SyncBaseEntry(0, size, mtime, UNKNOWN_NS, mode, shared=True, hash=content)
            for name, size, mtime, mode, content in self._state_file.read(query, *_range(key))
        }

    def write(self, entries: Mapping[str, SyncBaseEntry], deleted_keys: Iterable[str] = ()) -> None:
        """Save `entries` and delete the entries of `deleted_keys`, in one transaction.

        Any records of pending uploads for these keys are cleared. If the database fails, the changes are saved when
        this process next opens it.
        """
        with _unsaved_lock:
            changes = _unsaved.pop(self._path, {}) | dict.fromkeys(deleted_keys) | dict(entries)
            saved = {key: row for key, row in changes.items() if row is not None}
            self._write(saved, changes.keys() - saved.keys())
            if changes and self._state_file.is_blocked:
                _unsaved[self._path] = changes

    def _write(self, entries: Mapping[str, SyncBaseEntry], deleted_keys: Iterable[str]) -> None:
        gone = [(key.encode(),) for key in deleted_keys]
        settled = [*gone, *((key.encode(),) for key in entries)]
        self._state_file.write(
            ("DELETE FROM sent WHERE key = ?", settled),
            ("DELETE FROM sent_hashes WHERE key = ?", settled),
            ("DELETE FROM agreed WHERE key = ?", gone),
            ("DELETE FROM stored WHERE key = ?", gone),
            ("INSERT OR REPLACE INTO stored VALUES (?)", _stored_rows(entries)),
            (
                "INSERT OR REPLACE INTO agreed VALUES (?)",
                (
                    (key.encode(), row.version if row.shared else -abs(row.version), *row[1:5])
                    for key, row in entries.items()
                ),
            ),
        )

    def add(self, entries: Mapping[str, SyncBaseEntry]) -> None:
        """Save those of `entries` that are new or have a later version. No file becomes or stops being shared."""
        agreed = ((key.encode(), -row.version, *row[1:5]) for key, row in entries.items())
        self._state_file.write((_ADD_AGREED, agreed), (_ADD_STORED, _stored_rows(entries)))

    def versions(self, keys: Collection[str]) -> dict[str, int]:
        """Return the recorded version numbers of `keys`, and of the keys that sort between them."""
        query = "SELECT key, abs(version) FROM agreed WHERE key BETWEEN ? AND ?"
        rows = self._state_file.read(query, min(keys).encode(), max(keys).encode()) if keys else ()
        return {key.decode(): version for key, version in rows}

    def base_id(self) -> bytes:
        """Return the random id under which a node keeps this base's checkpoint, or b"" if the database is unusable."""
        if not list(self._state_file.read("SELECT id FROM identity")):
            add = "INSERT INTO identity SELECT ? WHERE NOT EXISTS (SELECT 1 FROM identity)"
            self._state_file.write((add, [(os.urandom(BASE_ID_BYTES),)]))
        return b"".join(one for (one,) in self._state_file.read("SELECT id FROM identity"))

    def entries_after(self, number: int) -> dict[str, SyncBaseEntry]:
        """Return the entries with a version above `number`, except those that are known to be lost."""
        rows = self._state_file.read(f"{_ROWS} WHERE abs(version) > ?", number)
        return {key: row for key, row in SyncBaseCursor(rows, self.lost).finish().items() if row.version > 0}

    def forget_versions(self, versions: Mapping[str, int]) -> None:
        """Clear these versions, which the cluster may have lost, so that their files count as new and are kept."""
        rows = ((key.encode(), version) for key, version in versions.items())
        self._state_file.write(("UPDATE agreed SET version = 0 WHERE key = ? AND abs(version) = ?", rows))

    def guard_records(self) -> dict[str, GuardRecord]:
        """Return the records of `plan.guard`, by key."""
        return {key.decode(): GuardRecord(*record) for key, *record in self._state_file.read("SELECT * FROM reverted")}

    def write_guard_records(self, records: Mapping[str, GuardRecord]) -> None:
        """Replace all records of `plan.guard`."""
        rows = ((key.encode(), *record) for key, record in records.items())
        self._state_file.write(("DELETE FROM reverted", [()]), ("INSERT INTO reverted VALUES (?, ?, ?)", rows))

    def journal_owner(self, key: str) -> JournalOwner | None:
        """Return the record of the journal of the database `key`, if there is one."""
        rows = list(self._state_file.read("SELECT * FROM journals WHERE key = ?", key.encode()))
        return JournalOwner(*rows[0][1:]) if rows else None

    def write_journal_owner(self, key: str, owner: JournalOwner | None) -> None:
        """Replace or delete the record of the journal of the database `key`."""
        self._state_file.write(
            ("DELETE FROM journals WHERE key = ?", [(key.encode(),)]),
            ("INSERT INTO journals VALUES (?, ?, ?, ?, ?)", [(key.encode(), *owner)] if owner else []),
        )

    def excluded_paths(self, key: str) -> dict[str, ExcludedPath]:
        """Return the records of what is or was excluded at or below `key`."""
        rows = self._state_file.read(f"SELECT * FROM excluded {_BELOW}", *_range(key))
        return {row[0].decode(): ExcludedPath(*row[1:]) for row in rows}

    def write_excluded_paths(self, records: Mapping[str, ExcludedPath], deleted_keys: Iterable[str]) -> None:
        """Save and delete such records. Of the paths that are gone, only the most recent ones are kept."""
        oldest = "SELECT rowid FROM excluded WHERE is_gone ORDER BY rowid DESC LIMIT -1 OFFSET ?"
        rows = ((key.encode(), *record) for key, record in records.items())
        self._state_file.write(
            ("INSERT OR REPLACE INTO excluded VALUES (?, ?, ?, ?, ?, ?, ?)", rows),
            ("DELETE FROM excluded WHERE key = ?", ((key.encode(),) for key in deleted_keys)),
            (f"DELETE FROM excluded WHERE rowid IN ({oldest})", [(_GONE_PATHS_MAX,)]),
        )

    def origins(self) -> dict[str, str]:
        """Return for each renamed directory without a kept copy the key under which a pattern names it."""
        return {key.decode(): origin.decode() for key, origin in self._state_file.read("SELECT * FROM origins")}

    def write_origins(self, origins: Mapping[str, str]) -> None:
        """Replace all `origins`."""
        rows = ((key.encode(), origin.encode()) for key, origin in origins.items())
        self._state_file.write(("DELETE FROM origins", [()]), ("INSERT INTO origins VALUES (?, ?)", rows))

    def with_sizes(self, smallest: int, largest: int) -> dict[str, SyncBaseEntry]:
        """Return the entries whose sizes lie in this range."""
        rows = self._state_file.read(f"{_ROWS} WHERE size BETWEEN ? AND ?", smallest, largest)
        return SyncBaseCursor(rows, self.lost).finish()

    def with_key_part(self, text: str) -> dict[str, SyncBaseEntry]:
        """Return the entries whose keys contain `text`."""
        return SyncBaseCursor(self._state_file.read(f"{_ROWS} WHERE instr(key, ?)", text.encode()), self.lost).finish()

    def keys_with_hash(self, prefix: str, content: str) -> list[str]:
        """Return the keys that begin with `prefix` and had the hash `content` at the last sync."""
        query, start = "SELECT key FROM stored WHERE key >= ? AND key < ? AND hash = ?", prefix.encode()
        return [key.decode() for (key,) in self._state_file.read(query, start, start + b"\xff", content)]

    def copy_to(self, other: SyncBase) -> None:
        """Replace the content of `other` by that of this sync base."""
        self._state_file.copy_to(other._state_file)

    def clear_shared(self) -> None:
        """Forget which files both sides had, and clear the recorded mounts and pending uploads.

        This is done when a folder is added to the synced folders. A file that disappeared from one side while the
        folder was not being synced is then copied back, instead of being removed on the other side.
        """
        changes = "UPDATE agreed SET version = -abs(version)", "DELETE FROM mounts", "DELETE FROM sent"
        self._state_file.write(*((change, [()]) for change in changes))

    def mounts(self) -> set[Path]:
        """Return the mount points that the synced directory spanned at the last run."""
        return {Path(os.fsdecode(path)) for (path,) in self._state_file.read("SELECT path FROM mounts")}

    def write_mounts(self, mounts: Collection[Path]) -> None:
        """Replace the recorded mount points of the synced directory."""
        if set(mounts) != self.mounts():
            self._state_file.write(
                ("DELETE FROM mounts", [()]),
                ("INSERT INTO mounts VALUES (?)", [(os.fsencode(path),) for path in mounts]),
            )

    def entry_count(self) -> int:
        """Return the number of entries, including those of directories and empty files."""
        return sum(count for (count,) in self._state_file.read("SELECT count(*) FROM agreed"))

    def file_count(self, *, with_empty: bool = False, with_git: bool = True) -> int:
        """Return the number of files in the sync base, by default only of those that are not empty."""
        query = "SELECT count(*) FROM agreed WHERE (size OR ? AND mode & ? != ?) AND (? OR NOT instr(key, '/.git/'))"
        return sum(count for (count,) in self._state_file.read(query, with_empty, 0o170000, stat.S_IFDIR, with_git))

    def close(self) -> str:
        """Close the database. Return a warning for the user if it could not be used, otherwise "". Idempotent."""
        self._state_file.close()
        if not self._state_file.error_text or self._is_reported:
            return ""
        warning = "files deleted on one side will come back, because dfs cannot save the sync state"
        return with_advice(f"{warning}: {self._state_file.error_text}", WRITABLE())


class SyncBaseCursor:
    """A forward-only cursor over the entries of a sync base, in key order."""

    def __init__(self, rows: Iterator[tuple[Any, ...]], lost: Sequence[VersionsLost]) -> None:
        self._rows, self._lost = rows, lost
        self._next: tuple[str, SyncBaseEntry] | None = None
        self._skipped: dict[str, SyncBaseEntry] = {}  # rows that were skipped because `at` was not called for them
        self._advance()

    def _advance(self) -> None:
        row = next(self._rows, None)
        if row is None:
            self._next = None
            return
        entry = SyncBaseEntry._make(row[1:] if row[9] >= 0 else (*row[1:7], "", 0, -1, True))
        for numbers in self._lost:
            if numbers.first <= entry.version <= numbers.last:
                entry = entry.after_rollback(numbers)
                break
        self._next = row[0].decode(), entry

    def at(self, key: str) -> SyncBaseEntry | None:
        """Return the entry of `key`, or None if there is none. Keys must be requested in ascending order."""
        while self._next is not None and self._next[0] < key:
            self._skipped[self._next[0]] = self._next[1]
            self._advance()
        if self._next is None or self._next[0] != key:
            return None
        found = self._next[1]
        self._advance()
        return found

    def finish(self) -> dict[str, SyncBaseEntry]:
        """Read to the end, and return the entries that were never requested with `at`.

        Their files are gone on both sides, or were not compared.
        """
        while self._next is not None:
            self._skipped[self._next[0]] = self._next[1]
            self._advance()
        return self._skipped


def _update_unused_mark(path: Path, *, for_transfer: bool) -> bool:
    """Create, renew or remove the _UNUSED_MARK of the sync base at `path`, and return whether it has one now."""
    mark = path.with_name(_UNUSED_MARK)
    with contextlib.suppress(OSError):
        if not for_transfer:
            mark.unlink()
        elif presence.exists(mark) or not presence.exists(path):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            mark.touch()
            return True
    return False


def delete_unused_bases(*, keep: int) -> None:
    """Delete the sync bases that no sync has used, except the `keep` most recently written ones."""
    bases = default_path(_FOLDER)
    with contextlib.suppress(OSError):  # another transfer is doing the same
        marks = sorted(bases.glob(f"*/{_UNUSED_MARK}") if bases else (), key=lambda mark: mark.stat().st_mtime_ns)
        for mark in marks[:-keep]:
            mark.unlink()  # fails if a sync has begun to use the base
            _remove(mark.with_name(SYNC_BASE_NAME))
            mark.parent.rmdir()


def _stored_rows(entries: Mapping[str, SyncBaseEntry]) -> Iterator[tuple[object, ...]]:
    return ((key.encode(), abs(row.version), *row[6:9]) for key, row in entries.items())


def _range(key: str) -> tuple[bytes, bytes, bytes]:
    """Return the query parameters for _BELOW, which select `key` and all keys below it."""
    name = key.encode()
    return name, name + b"/", name + b"0"


def has_sync_base(cluster: str, folder: Path, key: str) -> bool:
    """Return whether this directory and key prefix have a sync base, without creating one. Does blocking I/O."""
    return (path := _sync_base_path(cluster, folder, key)) is not None and presence.exists(path)


def _sync_base_path(cluster: str, folder: Path, key: str) -> Path | None:
    named = b"\0".join((cluster.encode(), os.fsencode(os.path.realpath(folder)), key.encode()))
    return default_path(_FOLDER, blake3(named).hexdigest()[:32], SYNC_BASE_NAME)
