"""Open SQLite databases with a checksum in every page, to detect silent corruption.

`cksumvfs`, an extension by SQLite's authors, stores a checksum in the last 8 bytes of each page, which the file header
marks as reserved. Reading a page with a wrong checksum fails with SQLITE_IOERR_DATA. Other programs can read and write
such a file, but they leave stale checksums in the pages that they change.

If the extension cannot be loaded, databases are used without checksums, and `MISSING` holds the reason.

In a data directory with autolock, the pages are encrypted instead, which detects the same damage (`page_encryption`).
"""

from __future__ import annotations

import os
import struct
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, closing, nullcontext
from pathlib import Path
from weakref import WeakValueDictionary

import apsw

from dfs_core.autolock.disk_key import key_for
from dfs_core.db import page_encryption, portable
from dfs_core.db.wal_check import page_bytes_of, wal_checksum
from dfs_core.disk import fsync
from dfs_core.disk.file_replacement import Flush, replacing

_RESERVED_BYTES = 8  # reserving exactly this many bytes per page enables the extension
_HEADER_BYTES, _PAGE_SIZE_AT, _RESERVED_AT = 100, 16, 20  # size of the file header, and offsets in it
_PAGE_BYTES_MAX = 65_536
_BUSY_TIMEOUT_MS = 10_000
_STATEMENTS = 256  # size of each connection's cache of prepared statements
PROGRESS_STEPS = 4000  # of SQLite's virtual machine: about a thousand rows


def _extension() -> str:
    """Return the path of the cksumvfs library. `apsw.sqlite_extra` could find it, but takes 20 ms to import."""
    found = sorted(Path(apsw.__file__).parent.glob("sqlite_extra_binaries/cksumvfs.*"))
    if not found:
        raise LookupError("it was not installed")
    return str(found[0])


def _load() -> tuple[str, str, str]:
    """Load cksumvfs. Return the name of SQLite's default VFS, the name of the checksum VFS, and an error text.

    The error text is empty on success. On failure, both names are the default VFS.
    """
    default = "unix"  # not the encrypting VFS, which is the default of this build
    apsw.set_default_vfs(default)  # cksumvfs wraps the default
    connection = apsw.Connection(":memory:")
    try:
        connection.enable_load_extension(True)
        connection.load_extension(_extension())
    except (apsw.Error, LookupError, OSError) as error:
        return default, default, f"apsw {apsw.apsw_version()} cannot load its extension cksumvfs: {error}"
    finally:
        connection.close()
    return default, "cksmvfs", ""


_UNCHECKED, _CHECKED, MISSING = _load()


unchecked: set[Path] = set()  # databases with stale checksums that could not be rewritten for lack of space

_opening_locks: WeakValueDictionary[Path, threading.Lock] = WeakValueDictionary()
_finding_lock = threading.Lock()


def opening_lock(path: Path) -> threading.Lock:
    """Return the lock that keeps a database from being replaced (`rewrite.py`) while a reader opens it.

    The reader holds it until its first read. From then on, SQLite's own file lock shows that the database is in use.
    """
    resolved = path.resolve()
    with _finding_lock:
        return _opening_locks.setdefault(resolved, threading.Lock())


def connect(path: Path, *, mode: str, checked: bool = True) -> apsw.Connection:
    """Open a database with `mode` "ro" or "rw". Checksums are enabled if the file is empty and opened for writing.

    If `checked` is false, checksums are neither verified nor written. Raises apsw.Error if the file cannot be opened.
    """
    flags = apsw.SQLITE_OPEN_READWRITE if mode == "rw" else apsw.SQLITE_OPEN_READONLY
    disk_key = key_for(path)
    connection = apsw.Connection(
        _uri(path, mode, checked, disk_key), flags | apsw.SQLITE_OPEN_URI, statementcachesize=_STATEMENTS
    )
    if disk_key and path.suffix != portable.SUFFIX:
        page_encryption.set_key(connection, disk_key)
        # A power cut may tear the file's header. The WAL then has that page, but the cipher must know its size first.
        if page_bytes := page_bytes_of(path.with_name(f"{path.name}-wal")):
            connection.execute(f"PRAGMA page_size = {page_bytes}")
    elif not disk_key and mode == "rw" and not MISSING and path.stat().st_size == 0:
        connection.reserve_bytes("main", _RESERVED_BYTES)
    connection.execute(f"PRAGMA temp_store = {'MEMORY' if disk_key else 'FILE'}")  # such files are never encrypted
    connection.execute("PRAGMA secure_delete = OFF").fetchall()  # it costs writes, and `rewrite.py` does more
    return connection


def attach(connection: apsw.Connection, path: Path, name: str, *, checked: bool = True) -> None:
    """Attach the database at `path` read-only, whether or not it is encrypted like the connection's own."""
    disk_key = key_for(path)
    key_text = ""  # without one, the key of the main database would apply
    if disk_key:
        connection.execute("PRAGMA temp_store = MEMORY")
    if disk_key and path.suffix != portable.SUFFIX:
        page_encryption.choose_cipher(connection)
        key_text = page_encryption.key_text(disk_key)
    with opening_lock(path):
        connection.execute(f"ATTACH ? AS {name} KEY ?", (_uri(path, "ro", checked, disk_key), key_text))


def _uri(path: Path, mode: str, checked: bool, disk_key: bytes | None) -> str:
    if disk_key and path.suffix == portable.SUFFIX:
        return f"{path.absolute().as_uri()}?{portable.uri_parameters(mode)}"
    if disk_key:
        page_encryption.require_support()
        vfs = page_encryption.VFS
    else:
        vfs = _CHECKED if checked and path.absolute() not in unchecked else _UNCHECKED
    return f"{path.absolute().as_uri()}?mode={mode}&vfs={vfs}"


class ChecksumFlagLost(Exception):
    """A database has page checksums, but its damaged header marks them as absent, so SQLite would not verify them."""


def has_checksums(path: Path) -> bool:
    """Return whether the database at `path` has page checksums.

    The database must not be open in this process, since closing any descriptor of a file drops the process's POSIX
    locks on it. Raises ChecksumFlagLost if the pages have checksums but the header does not declare them, and OSError
    if the file cannot be read.
    """
    if key_for(path):
        return False
    page = _first_page(path)
    if len(page) < _HEADER_BYTES or page[_RESERVED_AT] == _RESERVED_BYTES:
        return len(page) >= _HEADER_BYTES
    page[_RESERVED_AT] = _RESERVED_BYTES
    if checksum_matches(page):
        raise ChecksumFlagLost
    return False


def has_valid_first_page(path: Path) -> bool:
    """Return whether the first page has a valid checksum, which shows that checksums were really written.

    When another program copies a database, it reserves the bytes for the checksums but leaves them empty.
    """
    page = _first_page(path)
    return len(page) >= _HEADER_BYTES and page[_RESERVED_AT] == _RESERVED_BYTES and checksum_matches(page)


def _first_page(path: Path) -> bytearray:
    with path.open("rb") as file:
        page = bytearray(file.read(_PAGE_BYTES_MAX))
    if len(page) >= _HEADER_BYTES:
        (size,) = struct.unpack_from(">H", page, _PAGE_SIZE_AT)
        del page[size if size > 1 else _PAGE_BYTES_MAX :]  # SQLite encodes the largest page size as 1
    return page


def checksum_matches(page: bytes | bytearray) -> bool:
    """Return whether the checksum in the last 8 bytes of a page matches its content."""
    return len(page) % 8 == 0 and struct.pack("<2I", *wal_checksum(bytes(page[:-8]))) == page[-8:]


def copy(
    source: Path,
    target: Path,
    *,
    checked: bool = True,
    starting: AbstractContextManager[None] | None = None,
    on_progress: Callable[[], None] | None = None,
) -> None:
    """Copy all rows of `source`, which may be in use, to the new database `target` with page checksums. Does not fsync.

    `VACUUM INTO` cannot be used: it omits the checksum of every page that it writes before page 1. Raises apsw.Error or
    OSError on failure, which may leave an incomplete `target`. `on_progress` is called often, and may raise to stop.
    The read snapshot of `source` is taken within `starting`.
    """
    target.unlink(missing_ok=True)
    os.close(os.open(target, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    connection = connect(target, mode="rw")
    run = connection.execute
    try:
        run("PRAGMA main.journal_mode = OFF")
        attach(connection, source, "source", checked=checked)
        run("PRAGMA main.synchronous = OFF")
        run(f"PRAGMA main.page_size = {run('PRAGMA source.page_size').get}")
        run("PRAGMA main.auto_vacuum = INCREMENTAL")  # a database that is replaced by this copy inherits the mode
        run(f"PRAGMA main.application_id = {run('PRAGMA source.application_id').get}")  # writes the first page
        run("BEGIN")
        with starting or nullcontext():
            run("SELECT 1 FROM source.sqlite_schema LIMIT 1").fetchall()
        if on_progress:
            connection.set_progress_handler(lambda: bool(on_progress()), PROGRESS_STEPS)
        run(f"PRAGMA main.user_version = {run('PRAGMA source.user_version').get}")
        parts = run(
            "SELECT type, name, sql FROM source.sqlite_schema WHERE sql NOT NULL AND name NOT LIKE 'sqlite_%'"
            " ORDER BY type = 'table' DESC, rowid"
        ).fetchall()
        for _, _, statement in parts:
            run(str(statement))
        for kind, name, _ in parts:
            if kind == "table":  # its indexes are copied with it
                run(f'INSERT INTO main."{name}" SELECT * FROM source."{name}"')
        run("COMMIT")
    finally:
        connection.close()


def rewrite(path: Path) -> None:
    """Recompute all page checksums of a database, without verifying the old ones. The database must not be in use.

    The file is replaced atomically, so after a crash it has either the old or the new checksums. Raises apsw.Error or
    OSError on failure; the content is then unchanged.
    """
    with closing(connect(path, mode="rw", checked=False)) as connection:
        connection.set_busy_timeout(_BUSY_TIMEOUT_MS)
        if connection.execute("PRAGMA journal_mode = DELETE").get != "delete":  # checkpoints and removes the WAL
            raise apsw.BusyError("another process is using the database")
    for suffix in ("-wal", "-journal"):  # a power cut may have undone their deletion
        path.with_name(path.name + suffix).unlink(missing_ok=True)
    fsync.fsync_path(path.parent)  # they must not reappear, since they do not match the new file
    renewed = path.with_name(f"{path.name}.new")
    with replacing(path, renewed, Flush.CONTENT_AND_NAME, clean_up=True):
        copy(path, renewed, checked=False)
