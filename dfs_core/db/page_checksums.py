"""SQLite with a checksum in every page of a file.

`cksumvfs`, an extension by SQLite's authors, keeps a checksum in the last 8 bytes of each page, which the file's header
reserves. Reading a page whose checksum is wrong fails with SQLITE_IOERR_DATA. Other programs can read and write such a
file, but leave old checksums in the pages that they change.

Where the extension is missing, files are used without checksums, and `MISSING` says why.
"""

from __future__ import annotations

import os
import struct
from contextlib import closing
from pathlib import Path

import apsw

from dfs_core.db.wal_check import add_up
from dfs_core.disk import fsync

_RESERVED_BYTES = 8  # the number that switches the extension on
_HEADER_BYTES, _PAGE_SIZE_AT, _RESERVED_AT = 100, 16, 20  # of a file, and where it has these numbers
_PAGE_BYTES_MAX = 65_536
_BUSY_TIMEOUT_MS = 10_000
_STATEMENTS = 256  # compiled ones that a connection keeps


def _extension() -> str:
    """The path of the extension. `apsw.sqlite_extra` knows it, too, but its import takes 20 ms of each start."""
    found = sorted(Path(apsw.__file__).parent.glob("sqlite_extra_binaries/cksumvfs.*"))
    if not found:
        raise LookupError("it was not installed")
    return str(found[0])


def _load() -> tuple[str, str, str]:
    """The names of SQLite's usual file system and of the one with checksums, and why the second is missing."""
    usual = apsw.vfs_names()[0]
    connection = apsw.Connection(":memory:")
    try:
        connection.enable_load_extension(True)
        connection.load_extension(_extension())
    except (apsw.Error, LookupError, OSError) as error:
        return usual, usual, f"apsw {apsw.apsw_version()} cannot load its extension cksumvfs: {error}"
    finally:
        connection.close()
    return usual, "cksmvfs", ""


_UNCHECKED, _CHECKED, MISSING = _load()


unchecked: set[Path] = set()  # files with old checksums, for which there is no room to write them anew


def connect(path: Path, *, mode: str, checked: bool = True) -> apsw.Connection:
    """Open a file. `mode`: `ro` or `rw`. An empty file gets checksums. apsw.Error."""
    flags = apsw.SQLITE_OPEN_READWRITE if mode == "rw" else apsw.SQLITE_OPEN_READONLY
    connection = apsw.Connection(
        _uri(path, mode, checked), flags | apsw.SQLITE_OPEN_URI, statementcachesize=_STATEMENTS
    )
    if mode == "rw" and not MISSING and path.stat().st_size == 0:
        connection.reserve_bytes("main", _RESERVED_BYTES)
    return connection


def _uri(path: Path, mode: str, checked: bool) -> str:
    checked = checked and path.absolute() not in unchecked
    return f"{path.absolute().as_uri()}?mode={mode}&vfs={_CHECKED if checked else _UNCHECKED}"


class SumsHidden(Exception):
    """The pages of a file have checksums, but its header denies it, so SQLite would not compare them."""


def has_sums(path: Path) -> bool:
    """Whether the pages of a file have checksums. SumsHidden, OSError.

    The file may not be in use: closing it ends the locks of this process.
    """
    page = _first_page(path)
    if len(page) < _HEADER_BYTES or page[_RESERVED_AT] == _RESERVED_BYTES:
        return len(page) >= _HEADER_BYTES
    page[_RESERVED_AT] = _RESERVED_BYTES
    if fits(page):
        raise SumsHidden
    return False


def were_written(path: Path) -> bool:
    """Whether the first page has a right checksum. Other programs reserve the bytes in a copy and leave them empty."""
    page = _first_page(path)
    return len(page) >= _HEADER_BYTES and page[_RESERVED_AT] == _RESERVED_BYTES and fits(page)


def _first_page(path: Path) -> bytearray:
    with path.open("rb") as file:
        page = bytearray(file.read(_PAGE_BYTES_MAX))
    if len(page) >= _HEADER_BYTES:
        (size,) = struct.unpack_from(">H", page, _PAGE_SIZE_AT)
        del page[size if size > 1 else _PAGE_BYTES_MAX :]  # 1 stands for the largest
    return page


def fits(page: bytes | bytearray) -> bool:
    """Whether the checksum of a page is right."""
    return len(page) % 8 == 0 and struct.pack("<2I", *add_up(bytes(page[:-8]))) == page[-8:]


def copy(source: Path, target: Path, *, checked: bool = True) -> None:
    """Copy all rows of `source` to the new file `target`, which gets checksums. On disk when this returns.

    `source` may be in use. `VACUUM INTO` leaves out the checksums of all pages that it writes before the first one.
    apsw.Error, OSError: an incomplete `target` may be left.
    """
    target.unlink(missing_ok=True)
    os.close(os.open(target, os.O_RDWR | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    connection = connect(target, mode="rw")
    run = connection.execute
    try:
        run("ATTACH ? AS source", (_uri(source, "ro", checked),))
        run("PRAGMA main.journal_mode = OFF")
        run("PRAGMA main.synchronous = OFF")
        for setting in ("page_size", "application_id"):  # the second writes the first page
            run(f"PRAGMA main.{setting} = {run(f'PRAGMA source.{setting}').get}")
        run("BEGIN")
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
    fsync.sync_path(target)


def renew(path: Path) -> None:
    """Write all checksums of a file anew, without comparing the old ones. The file may not be in use.

    After a crash, the file is there with old or with new checksums. apsw.Error, OSError: nothing has changed.
    """
    with closing(connect(path, mode="rw", checked=False)) as connection:
        connection.set_busy_timeout(_BUSY_TIMEOUT_MS)
        if connection.execute("PRAGMA journal_mode = DELETE").get != "delete":  # moves all into the file, without a WAL
            raise apsw.BusyError("another process uses it")
    for suffix in ("-wal", "-journal"):  # a power cut may have brought them back
        path.with_name(path.name + suffix).unlink(missing_ok=True)
    fsync.sync_path(path.parent)  # and must not do so again: they do not fit the new file
    renewed = path.with_name(f"{path.name}.new")
    try:
        copy(path, renewed, checked=False)
        renewed.replace(path)
    except BaseException:
        renewed.unlink(missing_ok=True)
        raise
    fsync.sync_path(path.parent)
