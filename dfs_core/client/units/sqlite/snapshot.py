"""Make a snapshot of an SQLite database: one file with all committed transactions, which needs no journal.

The database and its journals are copied to a private directory, and SQLite recovers the copy as it would after a crash.
SQLite never opens the original, and no lock is taken, since a lock could make a commit of its program fail. Instead
the copy is checked afterwards, and repeated if a writer has interfered. All functions do blocking I/O.
"""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import sqlite3
import tempfile
import time
from collections.abc import Iterator
from functools import lru_cache
from pathlib import Path
from typing import cast

from blake3 import blake3

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found, PackedStat
from dfs_core.client.local_files.sqlite_files import (
    JOURNAL,
    JOURNAL_MAGIC,
    JOURNALS,
    WAL,
    is_database,
    live_journals,
    may_be_torn,
    needs_snapshot,
    side_file,
)
from dfs_core.client.local_files.upload_sources import FileSource, open_file_blocking, open_found_blocking
from dfs_core.client.tree import STATE_DIR
from dfs_core.disk import presence
from dfs_core.errors import DfsError, FileChanged, FileUnusable
from dfs_core.limits import CLIENT_BLOCK_BYTES
from dfs_core.model.history.file_version import stored_mode
from dfs_core.paths import home

_RETRY_S = (0.0, 0.01, 0.05, 0.1, 0.3)
_WAL_HEADER_BYTES = 32  # they change whenever SQLite starts the WAL again from its beginning
_SETTLED_NS = 2 * 10**9  # a later change cannot have the same file times as one that is this old
_ABANDONED_S = 86400
# Since 3.44, SQLite also checks virtual tables, after all pages. That takes the functions and data of their program.
_VIRTUAL_TABLE_FINDING = re.compile(r"unable to validate |malformed inverted index |fts5: |In RTree ")

Stamps = tuple[tuple[int, ...], ...]


@contextlib.contextmanager
def private_path() -> Iterator[Path]:
    """Yield a path for a copy of a database, in a directory that is deleted afterwards."""
    try:
        parent = home() / STATE_DIR / "snapshots"  # the system's directory for temporary files may be in memory
        parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        for old in parent.iterdir():
            with contextlib.suppress(FileNotFoundError):
                if time.time() - old.stat().st_mtime > _ABANDONED_S:  # its process was killed
                    shutil.rmtree(old, ignore_errors=True)
        directory = tempfile.TemporaryDirectory(dir=parent)
    except (DfsError, OSError):
        directory = tempfile.TemporaryDirectory()
    with directory as name:
        yield Path(name, "database")


@contextlib.contextmanager
def snapshot(path: Path) -> Iterator[Path]:
    """Yield the private path of a snapshot of the database at `path`.

    Raises FileChanged if a program keeps writing to it, and FileUnusable if it cannot be copied or recovered.
    """
    with contextlib.ExitStack() as stack:
        try:
            copy = stack.enter_context(private_path())
            before = stamps(path)
            for pause_s in _RETRY_S:
                time.sleep(pause_s)
                if _copy_consistently(path, copy):
                    break
            else:
                raise FileChanged(f"{path}: {_why_no_copy(path, before)}")
        except OSError as error:
            raise FileUnusable(str(path), f"no snapshot of this database can be made: {error.strerror}") from error
        recover(copy, str(path))
        yield copy


def _why_no_copy(path: Path, before: Stamps) -> str:
    if stamps(path) != before:
        return "this database kept changing while it was read. Try again when it is idle"
    return (
        "this database is locked by a program that keeps no journal on disk, so a copy may be torn. Close the program"
    )


def _copy_consistently(path: Path, copy: Path) -> bool:
    """Copy a database and its journal. Return whether the copies are a state that a crash could have left."""
    for suffix in JOURNALS:
        side_file(copy, suffix).unlink(missing_ok=True)
    journals, wal = live_journals(path), side_file(path, WAL)
    try:
        if WAL in journals:
            # A checkpoint may change the file meanwhile, but the WAL has all these pages until it starts again.
            header = _wal_header(wal)
            _copy(path, copy)
            _copy(wal, side_file(copy, WAL))
            return len(header) == _WAL_HEADER_BYTES and header == _wal_header(wal)
        before, names = stamps(path), ["", *journals]
        hashes = [_copy(side_file(path, suffix), side_file(copy, suffix)) for suffix in names]
        if not journals and may_be_torn(path):
            return False
        # File times are coarse, so the files are read again.
        return hashes == [hash_file(side_file(path, suffix)) for suffix in names] and (
            (before, journals) == (stamps(path), live_journals(path))
        )
    except FileNotFoundError:
        if not disk.lexists(path):
            raise
        return False  # the program has finished with the journal


def _wal_header(path: Path) -> bytes:
    with disk.reader(path) as file:
        return file.read(_WAL_HEADER_BYTES)


def _blocks(path: Path) -> Iterator[bytes]:
    with disk.reader(path) as file:
        while block := file.read(CLIENT_BLOCK_BYTES):
            yield block


def _copy(path: Path, copy: Path) -> str:
    hasher = blake3()
    with copy.open("wb") as target:
        for block in _blocks(path):
            hasher.update(block)
            target.write(block)
    return hasher.hexdigest()


def hash_file(path: Path) -> str:
    """Return the hash of the file alone, without its journals."""
    hasher = blake3()
    for block in _blocks(path):
        hasher.update(block)
    return hasher.hexdigest()


def hash_copy(copy: Path) -> str:
    """Return the hash of the file at a private path."""
    with disk.unconfined():
        return hash_file(copy)


def recover(copy: Path, name: str) -> None:
    """Apply the journals to the database at the private path `copy`. Raises FileUnusable for `name` on errors."""
    if not any(presence.exists(side_file(copy, suffix)) for suffix in JOURNALS):
        return
    if _names_super_journal(side_file(copy, JOURNAL)):  # SQLite would read and delete that file, wherever it is
        text = "a transaction across several databases is unfinished. Open and close this one with its program"
        raise FileUnusable(name, text)
    try:
        with contextlib.closing(sqlite3.connect(copy)) as database:
            # Exclusive mode needs no shared memory, which some file systems lack.
            database.execute("PRAGMA locking_mode = EXCLUSIVE")
            database.execute("PRAGMA writable_schema = ON")  # a newer SQLite may have written the schema
            database.execute("PRAGMA synchronous = OFF")
            database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    except sqlite3.Error as error:
        raise FileUnusable(name, f"this database cannot be combined with its journal: {error}") from error


def require_sound(copy: Path, path: Path) -> None:
    """Raise FileUnusable for the database at `path` if SQLite finds its snapshot `copy` damaged."""
    try:
        with contextlib.closing(sqlite3.connect(f"{copy.absolute().as_uri()}?immutable=1", uri=True)) as database:
            database.execute("PRAGMA writable_schema = ON")
            database.execute("PRAGMA ignore_check_constraints = ON")
            (finding,) = database.execute("PRAGMA quick_check(1)").fetchone()
            is_sound = finding == "ok" or bool(_VIRTUAL_TABLE_FINDING.match(finding))
    except sqlite3.Error as error:  # other errors mean that it needs an extension of its program
        code = getattr(error, "sqlite_errorcode", 0)
        is_sound = code & 0xFF != sqlite3.SQLITE_CORRUPT or code == sqlite3.SQLITE_CORRUPT_VTAB
    if not is_sound:
        text = (
            "this database is damaged, or has the journal of another one, so it is not synced. Replace it by a sound "
            "version and delete its -wal, -shm and -journal files, or rename them all to store it as it is"
        )
        raise FileUnusable(str(path), text)


def _names_super_journal(journal: Path) -> bool:
    with contextlib.suppress(FileNotFoundError), journal.open("rb") as file:
        file.seek(max(0, journal.stat().st_size - len(JOURNAL_MAGIC)))
        return file.read(len(JOURNAL_MAGIC)) == JOURNAL_MAGIC
    return False


def stamps(path: Path) -> Stamps:
    """Return the identity, size and times of a database and its journals. The ctime comes last in each."""
    found = []
    for suffix in ("", *JOURNALS):
        with contextlib.suppress(OSError):
            one = disk.lstat(side_file(path, suffix))
            found.append((one.st_dev, one.st_ino, one.st_size, one.st_mtime_ns, one.st_ctime_ns))
    return tuple(found)


def snapshot_hash(path: Path) -> str:
    """Return the hash that a snapshot of the database has. Raises the errors of `snapshot`."""
    now = stamps(path)
    is_settled = all(abs(time.time_ns() - stamp[-1]) >= _SETTLED_NS for stamp in now)
    return (_snapshot_hash if is_settled else _snapshot_hash.__wrapped__)(path, now)


@lru_cache(maxsize=1024)
def _snapshot_hash(path: Path, _stamps: Stamps) -> str:
    with snapshot(path) as copy:
        return hash_copy(copy)


def with_journal_time(found: Found) -> Found:
    """Return a database with the time of its last commit, which changes only the WAL.

    The new ctime keeps the stat cache and the sync base from vouching for the file alone.
    """
    path = Path(found.path)
    mtime_ns = max(stamp[3] for stamp in stamps(path)) if WAL in live_journals(path) else found.facts.st_mtime_ns
    return found._replace(facts=cast("os.stat_result", PackedStat.of(found.facts).with_times(mtime_ns, time.time_ns())))


def open_consistent(found: Found, *, replaces: bool) -> FileSource:
    """Open a file for upload. For a database that is in use or has a journal, open a snapshot instead.

    If the upload `replaces` a stored version, a snapshot is always made, and FileUnusable is raised if it is damaged.
    """
    path = Path(found.path)
    if not (is_database(path) if replaces else needs_snapshot(path)):
        source = open_found_blocking(found)  # it fails if the file changes from here on
        if not live_journals(path) or not is_database(path):
            return source
        source.release()
    with snapshot(path) as copy:
        if live_journals(path) and disk.lstat(path).st_ino != found.facts.st_ino:  # the journal may be another file's
            raise FileChanged(f"{path}: this database was replaced during the sync. Sync it again")
        if replaces:
            require_sound(copy, path)
        with disk.unconfined():
            os.utime(copy, ns=(found.facts.st_mtime_ns, found.facts.st_mtime_ns))
            source = open_file_blocking(copy)
    source.mode, source.path = stored_mode(found.facts.st_mode), path
    return source
