"""Opening a node's SQLite files, and converting errors of SQLite.

`application_id` in the header identifies the kind of file, and `user_version` the version of its schema. Other files
and newer schemas are refused and not changed.

Connections may be used from any thread, but by one at a time; the caller provides a lock. Transactions are always
explicit (`isolation_level=None`).

A killed process may have committed a transaction without syncing it. The next start can read it, but a power cut could
undo it. `open_writable` therefore syncs the file before it is read.
"""

from __future__ import annotations

import logging
import os
import secrets
import shutil
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any, Protocol, Self, TypeVar

import apsw

from dfs_core.db import page_checksums
from dfs_core.db.wal_check import Wal, written_since_boot
from dfs_core.disk import fsync
from dfs_core.disk.errors import NO_ROOM, our_errors
from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.limits import MIB

_log = logging.getLogger(__name__)

Value = TypeVar("Value")

_BUSY_TIMEOUT_MS = 10_000  # the node's lock file keeps other processes out
_LOCKS_AT = 1 << 30  # SQLite leaves out the page there
_ROOM_LEFT_BYTES = 64 * MIB  # beside the copy of a file that gets checksums
_ASK_MAX = 1024  # host parameters in one query; SQLite allows 32,766
PROBE_BYTES = 64 * 1024  # more than SQLite adds to a file at once

# SQLite reports SQLITE_FULL only if a write fails with ENOSPC. Without space for shared memory it reports SHMSIZE. A
# quota, or an error at a sync, is reported as one of the others, which may also mean a broken disk.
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
    apsw.SQLITE_IOERR_CORRUPTFS: "its file system is damaged",
}
_DAMAGED_KINDS = {apsw.SQLITE_CORRUPT, apsw.SQLITE_NOTADB}  # with any detail


class Cursor(Protocol):
    """The result of a query, as far as dfs uses it."""

    def fetchone(self) -> Any: ...
    def fetchall(self) -> list[Any]: ...
    def close(self) -> None: ...
    def __iter__(self) -> Self: ...
    def __next__(self) -> Any: ...


class Connection(Protocol):
    """An open file, as far as dfs uses it."""

    @property
    def in_transaction(self) -> bool: ...
    def execute(self, statement: str, values: Sequence[Any] = (), /) -> Cursor: ...
    def executemany(self, statement: str, rows: Iterable[Sequence[Any]], /) -> Cursor: ...
    def interrupt(self) -> None: ...
    def set_wal_hook(self, hook: Callable[[Any, str, int], int], /) -> None: ...
    def close(self) -> None: ...


# The damaged files that this process has met, by path. Whoever met one may go on without it; its node must not.
met_damaged: dict[str, FileDamaged] = {}


def damaged(path: Path, reason: str) -> FileDamaged:
    """The error for a file that does not hold what was written to it."""
    met_damaged[str(path)] = error = FileDamaged(str(path), reason)
    return error


@contextmanager
def translated(path: Path) -> Iterator[None]:
    """Convert errors of SQLite: StoreFull if there is no space, FileDamaged, or StoreError for everything else."""
    try:
        yield
    except page_checksums.SumsHidden as error:
        raise damaged(path, "its header is wrong") from error
    except apsw.Error as error:
        code = getattr(error, "extendedresult", 0)
        if code in _FULL or (code in _PERHAPS_FULL and not has_room(path.parent)):
            raise StoreFull(f"{path}: the disk or the quota is full; free space, then try again") from error
        # A table or column that every such file has is missing, or the header names a format that SQLite never had.
        is_odd = str(error).startswith(("no such ", "unsupported file format"))
        if is_odd or code in _DAMAGED or code & 0xFF in _DAMAGED_KINDS:  # the low byte is the kind of error
            raise damaged(path, _DAMAGED.get(code, str(error))) from error
        raise StoreError(f"{path}: {error}; check the disk and the permissions of the folder") from error


def has_room(folder: Path) -> bool:
    """Whether a little more can be written. True also if writing fails for another reason."""
    try:
        with tempfile.TemporaryFile(dir=folder) as file:
            file.write(secrets.token_bytes(PROBE_BYTES))  # random, since the file system may compress
            file.flush()
            os.fsync(file.fileno())
    except OSError as error:
        return error.errno not in NO_ROOM
    return True


@contextmanager
def transaction(connection: Connection) -> Iterator[None]:
    """Commit at the end of the block, or roll back after an exception."""
    connection.execute("BEGIN IMMEDIATE")
    try:
        yield
        connection.execute("COMMIT")
    except BaseException:
        if connection.in_transaction:  # SQLite ends some transactions itself, for example if the disk is full
            connection.execute("ROLLBACK")
        raise


@contextmanager
def snapshot(connection: Connection) -> Iterator[None]:
    """All reads in the block see the same state."""
    connection.execute("BEGIN")
    try:
        yield
    finally:
        if connection.in_transaction:  # SQLite ends it itself if reading fails
            connection.execute("ROLLBACK")


def open_writable(
    path: Path,
    *,
    marker: int,
    schema_version: int,
    schema: Sequence[str],
    synced: bool,
    page_bytes: int = 4096,
    newest_version: int = 0,
) -> Connection:
    """Open the file at `path`, creating it with `schema` if necessary.

    `synced`: committed transactions survive a power cut (`synchronous=FULL`). Otherwise they survive the end of the
    process, and after a power cut the file is intact but may lack the newest ones (`NORMAL`). `page_bytes`: the page
    size of a new file. `newest_version`: the newest readable schema, if it is not the one of a new file. StoreError:
    another kind of file, a newer schema, or it cannot be opened.
    """
    with translated(path), our_errors(path):
        fresh = not path.exists()
        if fresh:
            os.close(os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600))  # accessible only to its owner
        sync_committed(path)
        connection = _connect(path, "rw")
        try:
            if not (blank := _is_blank(connection)):  # check before changing: it may be another program's file
                _check_header(connection, path, marker, schema_version, newest_version)
            if synced:
                _check_wal(connection, path)
            _check_length(connection, path)
            if not blank:
                connection = _with_sums(connection, path)
            connection.execute(f"PRAGMA page_size = {page_bytes}")
            connection.execute("PRAGMA journal_mode = WAL")
            connection.execute(f"PRAGMA synchronous = {'FULL' if synced else 'NORMAL'}")
            if synced:  # `_check_wal` would take the pages of an unfinished transaction for lost ones
                connection.execute("PRAGMA cache_spill = OFF")
            connection.execute("PRAGMA fullfsync = 1")  # macOS: fsync does not flush the drive's cache
            connection.execute("PRAGMA checkpoint_fullfsync = 1")
            with transaction(connection):
                if _is_blank(connection):
                    for statement in schema:
                        connection.execute(statement)
                    connection.execute(f"PRAGMA application_id = {marker}")
                    connection.execute(f"PRAGMA user_version = {schema_version}")
        except BaseException:
            connection.close()
            raise
    if fresh:
        sync_folder(path.parent)  # otherwise a power cut could undo the creation
    return connection


def _check_wal(connection: apsw.Connection, path: Path) -> None:
    """FileDamaged: commits that were synced are lost."""
    wal = path.with_name(f"{path.name}-wal")
    if not wal.exists():
        return
    page_bytes = int(str(connection.execute("PRAGMA page_size").get))
    frames, _ = connection.wal_checkpoint(mode=apsw.SQLITE_CHECKPOINT_NOOP)
    if frames < 0:  # a power cut has brought back the deleted log of a file that has none
        return
    with closing(Wal(wal, page_bytes, frames)) as log:
        lost = log.lost_commits()
        if lost > 1 or (
            lost and written_since_boot(wal, path.with_name(f"{path.name}-shm")) and not log.ends_in_commit()
        ):
            connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)  # closing would delete them
            raise damaged(path, f"{lost} commits are behind a damaged part of its write-ahead log")
    if lost:  # not acknowledged; the next commit may be shorter, and the rest of this one would then look like damage
        connection.execute("PRAGMA wal_checkpoint(TRUNCATE)")


def _check_length(connection: apsw.Connection, path: Path) -> None:
    """FileDamaged: the file lacks its end. SQLite would read zeros there, and not compare their checksum."""
    page_bytes, pages = (int(str(connection.execute(f"PRAGMA {name}").get)) for name in ("page_size", "page_count"))
    lacking = set(range(path.stat().st_size // page_bytes + 1, pages + 1)) - {_LOCKS_AT // page_bytes + 1}
    wal = path.with_name(f"{path.name}-wal")
    if lacking and wal.exists():  # they are moved from there later
        with closing(Wal(wal, page_bytes, 0)) as log:
            lacking -= {number for number, _ in log.pages()}
    if lacking:
        connection.config(apsw.SQLITE_DBCONFIG_NO_CKPT_ON_CLOSE, 1)
        raise damaged(path, f"its end is missing: {len(lacking)} pages")


def _with_sums(connection: apsw.Connection, path: Path) -> apsw.Connection:
    """The same file with checksums, if it was written by a release without them and there is room for a copy."""
    if page_checksums.MISSING or connection.execute("PRAGMA checksum_verification").fetchall() == [("1",)]:
        return connection
    connection.close()
    if page_checksums.has_sums(path):
        return _connect(path, "rw")
    renew_sums(path)
    return _connect(path, "rw")


def renew_sums(path: Path) -> bool:
    """Write all checksums of a file anew that is not in use. False: there is no room for a copy of it."""
    path.with_name(f"{path.name}.new").unlink(missing_ok=True)  # of an interrupted start
    size_bytes = path.stat().st_size
    if shutil.disk_usage(path.parent).free >= size_bytes + _ROOM_LEFT_BYTES:
        _log.info("%s gets new checksums (%d MiB)", path, size_bytes // MIB)
        with suppress(apsw.FullError):  # a quota
            page_checksums.renew(path)
            return True
    _log.warning("%s is used without checksums: there is no room for a copy; the next start tries again", path)
    return False


def sync_committed(path: Path) -> None:
    """Make every committed transaction of the SQLite file at `path` durable.

    They are in the write-ahead log, or were synced when they were moved to the file. Readers do not block this.
    """
    log = path.with_name(f"{path.name}-wal")
    if log.exists():
        sync_file(log)


def open_readonly(path: Path, *, marker: int, schema_version: int, newest_version: int = 0) -> Connection:
    """Open an existing file for reading only. Errors as for `open_writable`."""
    with translated(path):
        connection = _connect(path, "ro")
        try:
            _check_header(connection, path, marker, schema_version, newest_version)
        except BaseException:
            connection.close()
            raise
    return connection


def check_pages(connection: Connection, path: Path) -> None:
    """Read all pages of an open file. FileDamaged, StoreError."""
    with translated(path):
        (found,) = connection.execute("PRAGMA quick_check(1)").fetchone()
    if found != "ok":
        raise damaged(path, str(found))


def replace_content(connection: Connection, source: Path) -> None:
    """Replace everything in an open file by the content of `source`, which nobody uses, in one transaction.

    Pages are copied as they are, so `source` must have checksums.

    StoreError: nothing has changed.
    """
    assert isinstance(connection, apsw.Connection)
    with (
        translated(source),
        our_errors(source),
        closing(page_checksums.connect(source, mode="ro")) as origin,
        connection.backup("main", origin, "main") as backup,
    ):
        while not backup.done:
            backup.step()


def copy_content(source: Path, target: Path) -> None:
    """Copy a file, which may be in use, to the new file `target`. On disk when this returns.

    FileDamaged: `source` is damaged. StoreError: an incomplete `target` may be left.
    """
    with translated(source), our_errors(target):
        page_checksums.copy(source, target)


def _connect(path: Path, mode: str) -> apsw.Connection:
    connection = page_checksums.connect(path, mode=mode)
    connection.set_busy_timeout(_BUSY_TIMEOUT_MS)
    return connection


def _header(connection: Connection) -> tuple[int, int]:
    (marker,) = connection.execute("PRAGMA application_id").fetchone()
    (schema_version,) = connection.execute("PRAGMA user_version").fetchone()
    return marker, schema_version


def _is_blank(connection: Connection) -> bool:
    """Whether the file is new, or its creation was interrupted before the schema existed."""
    tables = connection.execute("SELECT 1 FROM sqlite_schema LIMIT 1").fetchone()
    return tables is None and _header(connection) == (0, 0)


def _check_header(connection: Connection, path: Path, marker: int, schema_version: int, newest_version: int) -> None:
    found_marker, found_version = _header(connection)
    if found_marker != marker:
        raise StoreError(
            f"{path} is not a file of this kind (marker {found_marker:08x}, want {marker:08x}):"
            " move it away, it is in the wrong place"
        )
    newest = max(schema_version, newest_version)
    if found_version > newest:
        raise StoreError(
            f"{path} was written by a newer dfs (schema {found_version}, this one knows up to {newest}): upgrade dfs"
        )
    if found_version < schema_version:
        raise StoreError(f"{path} has schema {found_version}, which no released dfs ever wrote; want {schema_version}")


def sync_folder(folder: Path) -> None:
    """Make the names in `folder` durable. StoreError."""
    with our_errors(folder):
        fsync.sync_path(folder)


def sync_file(path: Path) -> None:
    """Make a file and its name durable. StoreError."""
    with our_errors(path):
        fsync.sync_path(path)
    sync_folder(path.parent)


def in_groups(values: Iterable[Value]) -> Iterator[tuple[str, list[Value]]]:
    """Different values in groups, each with the `IN (…)` that asks for them.

    The last one is repeated up to a power of two, which limits the number of statements.
    """
    asked = list(dict.fromkeys(values))
    for start in range(0, len(asked), _ASK_MAX):
        some = asked[start : start + _ASK_MAX]
        some += some[-1:] * ((1 << (len(some) - 1).bit_length()) - len(some))
        yield f"IN ({', '.join('?' * len(some))})", some
