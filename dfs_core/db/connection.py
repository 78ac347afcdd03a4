"""Open a node's SQLite databases, and translate SQLite errors into dfs errors.

In the file header, `application_id` identifies the kind of database and `user_version` the version of its schema. A
file of another kind, or with a newer schema, is rejected and left unchanged.

A connection may be used from any thread, but only by one at a time; the caller provides the lock. Transactions are
always explicit.

A killed process may have committed a transaction without fsyncing it. After a restart that transaction is readable, but
a power cut could still undo it. `open_writable` therefore fsyncs the database before reading it.
"""

from __future__ import annotations

import logging
import os
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Protocol, Self, TypeVar

import apsw

from dfs_core.autolock.disk_key import key_for
from dfs_core.db import page_checksums, page_encryption
from dfs_core.db.wal_check import Wal, written_since_boot
from dfs_core.disk import fsync, presence
from dfs_core.disk.io_error_classification import NO_ROOM, translate_os_errors
from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.limits import MIB
from dfs_core.util.installation import how_to_install

_log = logging.getLogger(__name__)

Value = TypeVar("Value")

APSW_OLDEST = (3, 53)  # as in pyproject.toml; older releases reject the checkpoint mode that `_check_wal` needs
APSW_FAULTY = "3.54.0.0"  # it leaks cursors, which keep their connection reading an old state (its issue 641)
_BUSY_TIMEOUT_MS = 10_000  # the node's lock file keeps other processes out
_LOCK_PAGE_OFFSET = 1 << 30  # offset of SQLite's lock-byte page, which is never written
_HEADROOM_BYTES = 64 * MIB  # must remain free after a database is copied to add checksums
_FULL_BELOW_BYTES = 4 * MIB
_PARAMETERS_MAX = 1024  # host parameters in one query; SQLite allows 32,766
PROBE_BYTES = 64 * 1024  # size of the test write in `has_free_space`: more than SQLite appends in one write

# SQLite reports SQLITE_FULL only if a write fails with ENOSPC, and SHMSIZE if there is no space for shared memory. An
# exceeded quota or a failed fsync gives one of the codes in `_PERHAPS_FULL`, which can also mean a broken disk.
_FULL = {apsw.SQLITE_FULL, apsw.SQLITE_IOERR_SHMSIZE}
_PERHAPS_FULL = {
    apsw.SQLITE_IOERR_WRITE,
    apsw.SQLITE_IOERR_FSYNC,
    apsw.SQLITE_IOERR_DIR_FSYNC,
    apsw.SQLITE_IOERR_TRUNCATE,
    apsw.SQLITE_IOERR_SHMOPEN,
    apsw.SQLITE_IOERR_SHMMAP,
    apsw.SQLITE_CANTOPEN,
}
_DAMAGED = {
    apsw.SQLITE_IOERR_DATA: "the checksum of a page is wrong",
    apsw.SQLITE_IOERR_READ: "a part of it cannot be read",
    apsw.SQLITE_IOERR_SHORT_READ: "the end of the file is missing",
    apsw.SQLITE_IOERR_CORRUPTFS: "its file system is damaged",
}
_DAMAGED_KINDS = {apsw.SQLITE_CORRUPT, apsw.SQLITE_NOTADB}  # primary result codes: they match any extended code


class Cursor(Protocol):
    """The subset of a SQLite cursor's interface that dfs uses."""

    def fetchone(self) -> Any: ...
    def fetchall(self) -> list[Any]: ...
    def close(self) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> Any: ...


class SqliteConnection(Protocol):
    """The subset of a SQLite connection's interface that dfs uses."""

    @property
    def in_transaction(self) -> bool: ...
    def execute(self, statement: str, values: Sequence[Any] = (), /) -> Cursor: ...
    def executemany(self, statement: str, rows: Iterable[Sequence[Any]], /) -> Cursor: ...
    def interrupt(self) -> None: ...
    def close(self) -> None: ...


# The damaged databases that this process has detected, by path. The code that hit the error may carry on without the
# database, but the node must not.
damaged_files: dict[str, FileDamaged] = {}
damage_listeners: list[Callable[[], object]] = []  # called in the thread that has detected damage


def record_damage(path: Path, reason: str) -> FileDamaged:
    """Record that the database at `path` is damaged, and return the FileDamaged error for the caller to raise."""
    damaged_files[str(path)] = error = FileDamaged(str(path), reason)
    for listener in tuple(damage_listeners):
        listener()
    return error


@contextmanager
def translate_errors(path: Path) -> Iterator[None]:
    """Translate SQLite errors raised in the block into dfs errors.

    Raises StoreFull if the disk or quota is full, FileDamaged if the database is corrupt, and StoreError otherwise.
    """
    try:
        yield
    except page_checksums.ChecksumFlagLost as error:
        raise record_damage(path, "its header is wrong") from error
    except apsw.Error as error:
        code = getattr(error, "extendedresult", 0)
        if code in _FULL or (code in _PERHAPS_FULL and not has_free_space(path.parent)):
            raise StoreFull(f"{path}: the disk or the quota is full; free up space, then try again") from error
        # Also corruption: an expected table or column is missing, or the header names a file format that never existed.
        is_malformed = str(error).startswith(("no such ", "unsupported file format"))
        if is_malformed or code in _DAMAGED or code & 0xFF in _DAMAGED_KINDS:  # the low byte is the primary code
            raise record_damage(path, _DAMAGED.get(code, str(error))) from error
        raise StoreError(f"{path}: {error}; check the disk and the permissions of the directory") from error


def has_free_space(directory: Path) -> bool:
    """Test with a small write whether the directory's disk has free space.

    Returns False only if the disk or quota is full; any other write error counts as True.
    """
    try:
        with tempfile.TemporaryFile(dir=directory) as file:
            file.write(secrets.token_bytes(PROBE_BYTES))  # random, since the file system may compress
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        return error.errno not in NO_ROOM
    return True


@contextmanager
def transaction(connection: SqliteConnection) -> Iterator[None]:
    """Run the block in a write transaction: commit at the end, or roll back on an exception."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:  # SQLite ends some transactions itself, for example if the disk is full
            connection.execute("ROLLBACK")
        raise


@contextmanager
def snapshot(connection: SqliteConnection) -> Iterator[None]:
    """Run the block in a read transaction, so that all its queries see the same snapshot of the database."""
    connection.execute("BEGIN")
    try:
        yield
    finally:
        if connection.in_transaction:  # SQLite ends the transaction itself if a read fails
            connection.execute("ROLLBACK")


def open_writable(
    path: Path,
    *,
    marker: int,
    schema_version: int,
    schema: Sequence[str],
    durable: bool,
    page_bytes: int = 4096,
    newest_version: int = 0,
    shrinkable: bool = False,
) -> SqliteConnection:
    """Open the database at `path` for writing, creating it with `schema` if necessary.

    If `durable` is true, committed transactions survive a power cut (`synchronous=FULL`). Otherwise they survive a
    crash of the process, and after a power cut the file is intact but may lack the newest ones (`NORMAL`). `marker` is
    the expected `application_id`. `page_bytes` is the page size of a new file. `newest_version` is the newest schema
    version that can be read, if that is higher than `schema_version`. A new file that is `shrinkable` can return its
    empty pages to the file system (`unused_space.py`).

    Raises StoreError if the file is of another kind, has a newer schema, is damaged or cannot be opened.
    """
    _check_apsw()
    with translate_errors(path), translate_os_errors(path):
        fresh = not presence.exists(path)
        if fresh:
            os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))  # accessible only to its owner
        fsync_committed(path)
        connection = _connect(path, "rw")
        try:
            if not (blank := _is_blank(connection)):  # check before changing: it may be another program's file
                _check_header(connection, path, marker, schema_version, newest_version)
            if durable:
                _check_wal(connection, path)
            _check_length(connection, path)
            if not blank and not key_for(path):
                connection = _with_checksums(connection, path)
            connection.execute(f"PRAGMA page_size = {page_bytes}")
            if blank and shrinkable:
                connection.execute("PRAGMA auto_vacuum = INCREMENTAL")
            connection.execute("PRAGMA journal_mode = WAL")
            _set_durability(connection, durable)
            if _is_disk_full(path):
                checkpoint(connection, path)
            with transaction(connection):
                if _is_blank(connection):
                    for statement in schema:
                        connection.execute(statement)
                    connection.execute(f"PRAGMA application_id = {marker}")
                    connection.execute(f"PRAGMA user_version = {schema_version}")
        except BaseException:
            close_writable(connection, path)
            raise
    if fresh:
        fsync_directory(path.parent)  # otherwise a power cut could undo the creation
    return connection


def reopen_writable(path: Path, *, durable: bool) -> SqliteConnection:
    """Open a database that this process has had open with `open_writable`. Raises StoreError if that fails."""
    fsync_directory(path.parent)  # the file may have been replaced, and the old one must not get the new one's commits
    with translate_errors(path), translate_os_errors(path):
        connection = _connect(path, "rw")
        try:
            _set_durability(connection, durable)
        except BaseException:
            close_writable(connection, path)
            raise
    return connection


def _set_durability(connection: SqliteConnection, durable: bool) -> None:
    connection.execute(f"PRAGMA synchronous = {'FULL' if durable else 'NORMAL'}")
    if durable:  # `_check_wal` would mistake spilled pages of an open transaction for lost commits
        connection.execute("PRAGMA cache_spill = OFF")
    _set_fullfsync(connection)


def _set_fullfsync(connection: SqliteConnection) -> None:
    """Make commits and checkpoints flush the drive's cache on macOS, where fsync does not."""
    connection.execute(f"PRAGMA fullfsync = {fsync.USES_FULLFSYNC:d}")
    connection.execute(f"PRAGMA checkpoint_fullfsync = {fsync.USES_FULLFSYNC:d}")


def _check_apsw() -> None:
    """Raise StoreError if the installed apsw is unfit. Its own errors would look like those of a failing disk."""
    version, oldest = apsw.apsw_version(), ".".join(map(str, APSW_OLDEST))
    if tuple(map(int, version.split(".")[:2])) < APSW_OLDEST:
        problem = f"is too old: dfs needs {oldest} or newer"
    elif version == APSW_FAULTY:
        problem = "has a fault that makes dfs read outdated data"
    else:
        return
    package = "apsw-sqlite3mc" if page_encryption.HAS_WHEEL else "apsw"
    advice = how_to_install(f"{package}>={oldest},!={APSW_FAULTY}")
    raise StoreError(f"the Python package apsw {version} in {Path(apsw.__file__).parent} {problem}: {advice}")


def close_writable(connection: SqliteConnection, path: Path) -> None:
    """Close a connection from `open_writable`. Idempotent.

    On a full disk the write-ahead log stays, as after a crash. Another program could otherwise take its space, which
    the next start needs.
    """
    assert isinstance(connection, apsw.Connection)
    with suppress(OSError, apsw.ConnectionClosedError):
        if _is_disk_full(path):
            connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
    # apsw holds the GIL in `close`. Slow work there would stop all threads, and so silence a node.
    with suppress(apsw.Error):  # `close` tries again, and also ignores a failure
        if not connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, -1):
            connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()
    with ExitStack() as stack:
        with suppress(OSError):  # `close` deletes this file, whose blocks are then freed only afterwards
            stack.callback(os.close, os.open(f"{path}-wal", os.O_RDONLY | os.O_NONBLOCK))
        connection.close()


def _is_disk_full(path: Path) -> bool:
    return shutil.disk_usage(path.parent).free < _FULL_BELOW_BYTES


def checkpoint(connection: SqliteConnection, path: Path) -> None:
    """Copy the write-ahead log into the database file, as far as readers and the free disk space allow.

    If all of it was copied, the next transaction overwrites the log and needs no new space for it.
    """
    with suppress(StoreFull), translate_errors(path):
        connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()


def checkpoint_separately(path: Path) -> int:
    """Checkpoint an open database on a connection of its own, so that its writer can continue meanwhile.

    Returns the number of pages that readers have kept in the write-ahead log, or -1 if another checkpoint is running.
    """
    with translate_errors(path), translate_os_errors(path), closing(_connect(path, "rw")) as connection:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)  # that is left to `close_writable`
        _set_fullfsync(connection)
        is_busy, pages, copied = map(int, map(str, connection.execute("PRAGMA wal_checkpoint(PASSIVE)").fetchall()[0]))
    return -1 if is_busy else pages - copied


def _check_wal(connection: apsw.Connection, path: Path) -> None:
    """Raise FileDamaged if damage in the write-ahead log has made SQLite drop durable commits."""
    wal = path.with_name(f"{path.name}-wal")
    if not presence.exists(wal):
        return
    page_bytes = int(str(connection.execute("PRAGMA page_size").get))
    frames, _ = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
    if frames < 0:  # the database is not in WAL mode; a power cut has brought back its deleted WAL
        return
    with closing(Wal(wal, page_bytes, frames)) as log:
        lost = log.lost_commits()
        if lost > 1 or (
            lost and written_since_boot(wal, path.with_name(f"{path.name}-shm")) and not log.ends_in_commit()
        ):
            # A checkpoint on close would delete those commits
            connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
            raise record_damage(path, f"damage in its write-ahead log makes {lost} commits unreadable")
    # This commit was never acknowledged. Remove it: if the next one is shorter, the remainder would look like damage.
    if lost:
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def _check_length(connection: apsw.Connection, path: Path) -> None:
    """Raise FileDamaged if the database file is truncated.

    Without this check, SQLite would read the missing pages as zeros and report no error.
    """
    page_bytes, pages = (int(str(connection.execute(f"PRAGMA {name}").get)) for name in ("page_size", "page_count"))
    missing = set(range(path.stat().st_size // page_bytes + 1, pages + 1)) - {_LOCK_PAGE_OFFSET // page_bytes + 1}
    wal = path.with_name(f"{path.name}-wal")
    if missing and presence.exists(wal):  # pages that are still in the WAL reach the file at the next checkpoint
        with closing(Wal(wal, page_bytes, 0)) as log:
            missing -= {number for number, _ in log.pages()}
    if missing:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        raise record_damage(path, f"the end of the file is missing ({len(missing)} pages)")


def _with_checksums(connection: apsw.Connection, path: Path) -> apsw.Connection:
    """Add page checksums to a database from a release that had none, if there is enough space to copy it.

    Returns the connection to use from now on; `connection` may have been closed.
    """
    if page_checksums.MISSING or connection.execute("PRAGMA checksum_verification").fetchall() == [("1",)]:
        return connection
    connection.close()
    if page_checksums.has_checksums(path):
        return _connect(path, "rw")
    rewrite_checksums(path)
    return _connect(path, "rw")


def rewrite_checksums(path: Path) -> bool:
    """Recompute all page checksums of a database that is not in use. Returns False if there is no space to copy it."""
    path.with_name(f"{path.name}.new").unlink(missing_ok=True)  # left over from an interrupted attempt
    size_bytes = path.stat().st_size
    if shutil.disk_usage(path.parent).free >= size_bytes + _HEADROOM_BYTES:
        _log.info("writing new page checksums for %s (%d MiB)", path, size_bytes // MIB)
        with suppress(apsw.FullError):  # a quota can still be exceeded
            page_checksums.rewrite(path)
            return True
    _log.warning(
        "%s is used without checksums: adding them needs free space for a copy; will retry at the next start", path
    )
    return False


def fsync_committed(path: Path) -> None:
    """Make every committed transaction of the SQLite database at `path` durable.

    Only the write-ahead log needs an fsync, since checkpoints fsync the main file. Readers do not block this.
    """
    log = path.with_name(f"{path.name}-wal")
    if presence.exists(log):
        with translate_os_errors(log), suppress(FileNotFoundError):  # a rewrite deletes it, after a checkpoint
            fsync.fsync_path(log)
        fsync_directory(path.parent)


def open_readonly(path: Path, *, marker: int, schema_version: int, newest_version: int = 0) -> SqliteConnection:
    """Open an existing database read-only.

    Raises StoreError if the file is of another kind, has a newer schema, is damaged or cannot be opened.
    """
    with translate_errors(path), page_checksums.opening_lock(path):
        connection = _connect(path, "ro")
        try:
            _check_header(connection, path, marker, schema_version, newest_version)
        except BaseException:
            connection.close()
            raise
    return connection


def attach(connection: SqliteConnection, path: Path, name: str) -> None:
    """Let the connection's queries read the database at `path` as the schema `name`."""
    assert isinstance(connection, apsw.Connection)
    page_checksums.attach(connection, path, name)


def check_pages(connection: SqliteConnection, path: Path) -> None:
    """Read and check all pages of an open database.

    Raises FileDamaged if it is corrupt, and StoreError for other SQLite errors.
    """
    with translate_errors(path):
        (found,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    if found != "ok":
        raise record_damage(path, str(found))


def replace_content(connection: SqliteConnection, source: Path) -> None:
    """Replace the whole content of an open database with the database `source`, in one transaction.

    `source` must not be in use. Pages are copied unchanged, so it must have page checksums.

    Raises StoreError if the copy fails; the open database is then unchanged.
    """
    assert isinstance(connection, apsw.Connection)
    with (
        translate_errors(source),
        translate_os_errors(source),
        closing(page_checksums.connect(source, mode="ro")) as origin,
        connection.backup("main", origin, "main") as backup,
    ):
        backup.step()


def copy_content(source: Path, target: Path) -> None:
    """Copy a database, which may be in use, to the new file `target`, and fsync the copy.

    Raises FileDamaged if `source` is damaged, and StoreError for other failures. Either may leave an incomplete
    `target`.
    """
    with translate_errors(source), translate_os_errors(target):
        page_checksums.copy(source, target)
        fsync.fsync_path(target)


def check_intact(path: Path, *, durable: bool) -> None:
    """Raise FileDamaged if a database that is not in use has lost commits or pages, which a copy would lack."""
    with translate_errors(path), translate_os_errors(path), closing(_connect(path, "rw")) as connection:
        _header(connection)  # recovers the write-ahead log
        if durable:
            _check_wal(connection, path)
        _check_length(connection, path)


def _connect(path: Path, mode: str) -> apsw.Connection:
    connection = page_checksums.connect(path, mode=mode)
    connection.set_busy_timeout(_BUSY_TIMEOUT_MS)
    return connection


def _header(connection: SqliteConnection) -> tuple[int, int]:
    (marker,) = connection.execute("PRAGMA application_id").fetchone()
    (schema_version,) = connection.execute("PRAGMA user_version").fetchone()
    return marker, schema_version


def _is_blank(connection: SqliteConnection) -> bool:
    """Return whether the database is new, or its creation was interrupted before the schema was written."""
    tables = connection.execute("SELECT 1 FROM sqlite_schema LIMIT 1").fetchone()
    return tables is None and _header(connection) == (0, 0)


def _check_header(
    connection: SqliteConnection, path: Path, marker: int, schema_version: int, newest_version: int
) -> None:
    found_marker, found_version = _header(connection)
    if found_marker != marker:
        raise StoreError(
            f"{path} is not the expected kind of database (marker {found_marker:08x}, expected {marker:08x}):"
            " it does not belong there, so move it away"
        )
    newest = max(schema_version, newest_version)
    if found_version > newest:
        raise StoreError(
            f"{path} was written by a newer dfs (schema {found_version}; this dfs supports up to {newest}): upgrade dfs"
        )
    if found_version < schema_version:
        raise StoreError(
            f"cannot open {path}: it has schema {found_version}, which no released dfs ever wrote; expected"
            f" {schema_version}"
        )


def fsync_directory(directory: Path) -> None:
    """Fsync a directory, making its entries durable. Raises StoreError on failure."""
    with translate_os_errors(directory):
        fsync.fsync_path(directory)


def batched_in_clauses(values: Iterable[Value]) -> Iterator[tuple[str, list[Value]]]:
    """Split the distinct `values` into batches, and yield an SQL clause `IN (?, …)` and its parameters for each.

    Each batch is padded to a power of two by repeating its last value, which limits the number of prepared statements.
    """
    distinct = list(dict.fromkeys(values))
    for start in range(0, len(distinct), _PARAMETERS_MAX):
        batch = distinct[start : start + _PARAMETERS_MAX]
        batch += batch[-1:] * ((1 << (len(batch) - 1).bit_length()) - len(batch))
        yield f"IN ({', '.join('?' * len(batch))})", batch
