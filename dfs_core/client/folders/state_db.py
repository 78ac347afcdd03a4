"""What this client remembers of files on disk, in SQLite files of its own.

They may be lost, damaged or out of date at any time: they are then created again, empty, and files are read again.

- `StatCache` is a cache of all files that were stored: a row says that a version of a key has the content of a file
  with this device, inode, size, mtime and ctime. The kernel sets the ctime at each change, and no program can set it,
  so a file with the same five values is unchanged, unless it was changed again within the resolution of file times.
  This is up to 2 s (FAT), and writes to mapped memory may get a time that is half a minute old. A row therefore counts
  only if the file was unchanged for SETTLE_S before it was read. Only times of this machine's clock are compared. On
  file systems that do not store the ctime, no row counts.
- `SyncBase` is what `sync` knows of one folder and one key folder, each pair in a file of its own: which version each
  file on disk is, and what both sides had. Removals rely on it, so nothing else writes to it, and changes are written
  in one transaction. A file without a row counts as new on both sides, so nothing is removed because of it.
"""

from __future__ import annotations

import contextlib
import os
import sqlite3
import threading
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import Any, NamedTuple

from blake3 import blake3

from dfs_core.advice import WRITABLE, advised
from dfs_core.client.folders.change_detection import SETTLE_S, UNKNOWN_NS, KnownFile
from dfs_core.client.tree import AGREED_NAME, RECORD_FOLDER, RECORD_NAME, Found, mtime_of
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import DfsError
from dfs_core.model.version import VersionsLost
from dfs_core.paths import home


def usual_path(*names: str) -> Path | None:
    """The path of a record in the user's data folder. None: no home folder is known."""
    try:
        return home().joinpath(RECORD_FOLDER, *names)
    except DfsError:
        return None


_ROWS_AT_ONCE = 256


class Record:
    """One of these files. Calls block and never fail: if it cannot be used, nothing is known or stored.

    `trouble` says where it should be and why it is not there. When a run is cancelled, one of its threads may still
    read while the record is closed: SQLite would end the process then, so each step has the lock.
    """

    def __init__(self, path: Path | None, schema: str) -> None:
        """`schema`: the statements that create its tables."""
        self._path, self.trouble = path, "" if path else "there is no home folder"
        self._using = threading.RLock()
        self._database: sqlite3.Connection | None = None
        try:
            self._database = _open(path, schema) if path is not None else None
        except (sqlite3.Error, OSError) as error:
            self._note(error)

    def read(self, query: str, *arguments: object) -> Iterator[tuple[Any, ...]]:
        """The rows of a query. There are no more once the record is closed."""
        found: sqlite3.Cursor | None = None
        rows: list[tuple[Any, ...]] = []
        while found is None or rows:
            yield from rows
            try:
                with self._using:
                    if self._database is None:
                        return
                    found = found or self._database.execute(query, arguments)
                    rows = found.fetchmany(_ROWS_AT_ONCE)
            except sqlite3.Error as error:
                self._give_up(error)
                return

    def write(self, *changes: tuple[str, Iterable[Sequence[object]]]) -> None:
        """Run each statement for all its rows, all in one transaction."""
        try:
            with self._using:
                if self._database is not None:
                    with self._database:
                        for statement, rows in changes:
                            self._database.executemany(statement, rows)
        except sqlite3.Error as error:
            self._give_up(error)

    def close(self) -> None:
        """Close the file. Idempotent."""
        with self._using:
            if self._database is not None:
                self._database.close()
                self._database = None

    def _give_up(self, error: sqlite3.Error) -> None:
        self.close()
        if self._path is not None and _is_damage(error):
            _remove(self._path)  # the next run makes it again
        else:
            self._note(error)

    def _note(self, error: Exception) -> None:
        why = error.strerror if isinstance(error, OSError) else str(error)
        self.trouble = f"{self._path}: {why}"


def _open(path: Path, schema: str) -> sqlite3.Connection:
    """Open or create the file. sqlite3.Error, OSError: it is locked, or there is no space or permission."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        return _open_database(path, schema)
    except sqlite3.Error as error:
        if not _is_damage(error):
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


def _is_damage(error: Exception) -> bool:
    """Whether the file itself is damaged, and not locked, out of reach or already closed."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def _remove(path: Path) -> None:
    """Delete a file with everything that belongs to it."""
    for suffix in ("", "-wal", "-shm"):
        with contextlib.suppress(OSError):
            path.with_name(path.name + suffix).unlink()


_UNWRITTEN_MAX = 1000  # rows; files whose rows are lost by a crash are read again
_SEEN_SCHEMA = """
CREATE TABLE IF NOT EXISTS seen (
    name BLOB PRIMARY KEY, version INTEGER, device INTEGER, inode INTEGER, size INTEGER, mtime_ns INTEGER,
    ctime_ns INTEGER, first_ns INTEGER, settled INTEGER
) WITHOUT ROWID
"""
_ROW = "SELECT version, device, inode, size, mtime_ns, ctime_ns, first_ns, settled FROM seen WHERE name = ?"


class _Stamp(NamedTuple):
    """The attributes that change with a file."""

    device: int
    inode: int
    size: int
    mtime_ns: int
    ctime_ns: int

    @classmethod
    def of(cls, facts: os.stat_result) -> _Stamp:
        # SQLite has signed 64-bit integers; inode numbers and unusual dates may be larger.
        numbers = (facts.st_dev, facts.st_ino, facts.st_size, facts.st_mtime_ns, facts.st_ctime_ns)
        return cls(*((number + 2**63) % 2**64 - 2**63 for number in numbers))


class StatCache:
    """The record of one cluster's files. Calls block briefly, may come from any thread, and never fail."""

    def __init__(self, cluster: str, path: Path | None = None) -> None:
        """`path` None: the user's record. If it cannot be used, nothing is known or stored."""
        self._cluster = cluster.encode()
        self._lock = threading.Lock()
        self._unwritten: list[tuple[object, ...]] = []
        self._keeps_ctime: dict[int, bool] = {}  # device number → whether its file system stores the ctime
        self._record = Record(path or usual_path(RECORD_NAME), _SEEN_SCHEMA)

    def known(self, key: str, path: str, facts: os.stat_result) -> KnownFile | None:
        """Which version of `key` the file at `path` certainly is, if it has these attributes."""
        device = facts.st_dev
        if device not in self._keeps_ctime:
            self._keeps_ctime[device] = device not in devices_without_ctime(Path(path))
        row = self._row(key) if self._keeps_ctime[device] else None
        is_same = row is not None and row[1:6] == _Stamp.of(facts) and row[7]
        return KnownFile.of(key, row[0], facts) if row is not None and is_same else None

    def remember(self, key: str, version: int, facts: os.stat_result, began_ns: int) -> None:
        """Store that this version has the content of the file, whose attributes did not change while it was read."""
        stamp = _Stamp.of(facts)
        before = self._row(key)
        # If the file system's clock is ahead of this machine's, the time since the first run counts instead.
        first_ns = before[6] if before is not None and before[1:6] == stamp else began_ns
        settled = began_ns - min(facts.st_ctime_ns, first_ns) >= SETTLE_S * 10**9
        with self._lock:
            self._unwritten.append((self._name(key), version, *stamp, first_ns, settled))
            if len(self._unwritten) >= _UNWRITTEN_MAX:
                self._write()

    def close(self) -> None:
        """Write the new rows and close the record."""
        with self._lock:
            self._write()
            self._record.close()

    def _name(self, key: str) -> bytes:
        return blake3(self._cluster + b"\0" + key.encode()).digest(16)

    def _row(self, key: str) -> tuple[int, ...] | None:
        with self._lock:
            return next(self._record.read(_ROW, self._name(key)), None)

    def _write(self) -> None:
        rows, self._unwritten = self._unwritten, []
        if rows:
            self._record.write(("INSERT OR REPLACE INTO seen VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?)", rows))


# Marks instead of a ctime:
EXCLUDED_NS = -2  # as UNKNOWN_NS, since the file was excluded at the last run
DOUBTED_NS = -3  # it is gone on one side, and nobody has confirmed yet that it was deleted
STRANGE_NS = -4  # the same, and it was never on both sides


class SyncBaseEntry(KnownFile):
    """What `sync` knows of a file.

    `shared`: at the last `sync --both`, or run of a synced folder, both sides had it, so a side without it has removed
    it. `version`: negative if the store has lost it (`lost_with`).
    """

    __slots__ = ()

    def without_ctime(self) -> SyncBaseEntry:
        """For a file whose ctime proves nothing."""
        return self if self.ctime_ns < UNKNOWN_NS else self._replace(ctime_ns=UNKNOWN_NS)

    def unknown(self) -> SyncBaseEntry:
        """For a file that may be any version, or none."""
        return self.without_ctime()._replace(version=0, shared=False)

    def lost_with(self, numbers: VersionsLost) -> SyncBaseEntry:
        """The store was restored to an earlier state: that it lacks this version was nobody's decision."""
        return self.unknown()._replace(version=-numbers.kept - 1 if numbers.kept else 0)

    def is_newer(self, entry: KeyEntry) -> bool:
        """Whether the store has lost this version, and still has an older one."""
        return entry.version < -self.version

    def is_of_another(self, entry: KeyEntry | None) -> bool:
        """Whether the store has given the version's number to another content, as far as its size tells.

        After a recovery, nodes of releases before 0.8.0 give numbers out again.
        """
        return entry is not None and self.version == entry.version and self.size != entry.size

    def if_stored(self, before: SyncBaseEntry | None, entry: KeyEntry | None) -> SyncBaseEntry | None:
        """What is known of a file that was sent like this, if its answer was lost. `before`: what was known.

        None: there is another version, which may have followed this one; the history of the key tells.
        """
        if entry is None or (before is not None and before.version == entry.version):
            return before
        is_stored = (self.size, self.mtime_ns) == (entry.size, entry.mtime_ns)
        return self._replace(version=entry.version) if is_stored else None

    @property
    def was_excluded(self) -> bool:
        """Whether the file was excluded at the last run, so that it may have gone to save space."""
        return self.ctime_ns == EXCLUDED_NS

    @property
    def was_doubted(self) -> bool:
        """Whether the file was already gone on one side at the last run, which asked about it."""
        return self.ctime_ns in (DOUBTED_NS, STRANGE_NS)


_FOLDER = "sync"
_SCHEMA = """
CREATE TABLE IF NOT EXISTS mounts (path BLOB PRIMARY KEY) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sent (key BLOB PRIMARY KEY, size INTEGER, mtime_ns INTEGER, mode INTEGER) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS agreed (
    key BLOB PRIMARY KEY, version INTEGER, size INTEGER, mtime_ns INTEGER, ctime_ns INTEGER, mode INTEGER
) WITHOUT ROWID
"""
_ROWS = "SELECT key, version, size, mtime_ns, ctime_ns, mode FROM agreed"
_BELOW = "WHERE key = ? OR key > ? AND key < ? ORDER BY key"


class SyncBase:
    """The common state of one pair. Calls block, and never fail: without a usable file, nothing is known."""

    def __init__(
        self, cluster: str, folder: Path, key: str, *, lost: Sequence[VersionsLost] = (), path: Path | None = None
    ) -> None:
        """`lost`: what the cluster's status says of them. `path`: another place for the file."""
        self._lost = lost
        self._record = Record(path or _usual_path(cluster, folder, key), _SCHEMA)

    def below(self, key: str) -> Rows:
        """The rows of `key` and of everything below it. Write nothing before all were read."""
        return Rows(self._record.read(f"{_ROWS} {_BELOW}", *_range(key)), self._lost)

    def send(self, files: Iterable[Found]) -> None:
        """Remember files until it is known whether they were stored: the answer may be lost, and a file be changed
        before the next run.
        """
        rows = ((one.key.encode(), one.facts.st_size, mtime_of(one.facts), one.facts.st_mode) for one in files)
        self._record.write(("INSERT OR REPLACE INTO sent VALUES (?, ?, ?, ?)", rows))

    def sent(self, key: str) -> dict[str, SyncBaseEntry]:
        """What may have been stored at `key` and below it, without versions."""
        rows = self._record.read(f"SELECT key, size, mtime_ns, mode FROM sent {_BELOW}", *_range(key))
        return {
            name.decode(): SyncBaseEntry(0, size, mtime, UNKNOWN_NS, mode, shared=True)
            for name, size, mtime, mode in rows
        }

    def write(self, agreed: Mapping[str, SyncBaseEntry], forgotten: Iterable[str] = ()) -> None:
        """Replace the rows of some keys, and delete others."""
        gone = [(key.encode(),) for key in forgotten]
        self._record.write(
            ("DELETE FROM sent WHERE key = ?", chain(gone, ((key.encode(),) for key in agreed))),
            ("DELETE FROM agreed WHERE key = ?", gone),
            (
                "INSERT OR REPLACE INTO agreed VALUES (?, ?, ?, ?, ?, ?)",
                (
                    (key.encode(), row.version if row.shared else -abs(row.version), *row[1:5])
                    for key, row in agreed.items()
                ),
            ),
        )

    def begin_anew(self) -> None:
        """Let nothing count as removed that only one side has: it may have gone while nobody kept the two the same."""
        changes = "UPDATE agreed SET version = -abs(version)", "DELETE FROM mounts", "DELETE FROM sent"
        self._record.write(*((change, [()]) for change in changes))

    def mounts(self) -> set[Path]:
        """Where the folder had file systems at the last run."""
        return {Path(os.fsdecode(path)) for (path,) in self._record.read("SELECT path FROM mounts")}

    def write_mounts(self, mounts: Collection[Path]) -> None:
        """Replace them."""
        if set(mounts) != self.mounts():
            self._record.write(
                ("DELETE FROM mounts", [()]),
                ("INSERT INTO mounts VALUES (?)", [(os.fsencode(path),) for path in mounts]),
            )

    def files(self) -> int:
        """The number of known files."""
        return sum(count for (count,) in self._record.read("SELECT count(*) FROM agreed WHERE size"))

    def close(self) -> str:
        """Close the file. Idempotent. Returns what follows if it could not be written, with advice; else nothing."""
        self._record.close()
        if not self._record.trouble:
            return ""
        fact = "files that were deleted on one side come back, since dfs cannot remember what both sides had"
        return advised(f"{fact}: {self._record.trouble}", WRITABLE())


class Rows:
    """Rows that are read in the order of their keys."""

    def __init__(self, rows: Iterator[tuple[Any, ...]], lost: Sequence[VersionsLost]) -> None:
        self._rows, self._lost = rows, lost
        self._next: tuple[str, SyncBaseEntry] | None = None
        self._passed: dict[str, SyncBaseEntry] = {}  # rows that nobody asked for
        self._step()

    def _step(self) -> None:
        row = next(self._rows, None)
        if row is None:
            self._next = None
            return
        agreed = SyncBaseEntry._make((abs(row[1]), *row[2:], row[1] > 0))
        for numbers in self._lost:
            if numbers.first <= agreed.version <= numbers.last:
                agreed = agreed.lost_with(numbers)
                break
        self._next = row[0].decode(), agreed

    def at(self, key: str) -> SyncBaseEntry | None:
        """The row of `key`. Keys must be requested in ascending order."""
        while self._next is not None and self._next[0] < key:
            self._passed[self._next[0]] = self._next[1]
            self._step()
        if self._next is None or self._next[0] != key:
            return None
        found = self._next[1]
        self._step()
        return found

    def finish(self) -> dict[str, SyncBaseEntry]:
        """The rows that nobody asked for: both sides have removed these files, or they were not compared."""
        while self._next is not None:
            self._passed[self._next[0]] = self._next[1]
            self._step()
        return self._passed


def _range(key: str) -> tuple[bytes, bytes, bytes]:
    """The values of _BELOW."""
    name = key.encode()
    return name, name + b"/", name + b"0"


def _usual_path(cluster: str, folder: Path, key: str) -> Path | None:
    named = b"\0".join((cluster.encode(), os.fsencode(os.path.realpath(folder)), key.encode()))
    return usual_path(_FOLDER, blake3(named).hexdigest()[:32], AGREED_NAME)
