"""Let SQLite read and write a snapshot in the format in which nodes exchange it, without its plaintext touching a disk.

Every release sends and stores a snapshot as an ordinary SQLite file. A node with autolock keeps such a file, named
`*.portable`, as an `EncryptedFile`, and SQLite reaches it through this VFS. Only copies from and to a snapshot use it.
It offers no locks and no write-ahead log, and has no page checksums, which the receiver adds.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import cache
from pathlib import Path

import apsw

from dfs_core.autolock.disk_key import key_for
from dfs_core.autolock.encrypted_file import BlockDamaged, EncryptedFile
from dfs_core.disk.io_error_classification import NO_ROOM

SUFFIX = ".portable"
_NAME = "dfs-portable"
_PENDING_PAGES_MAX = 256


def portable_path(path: Path) -> Path:
    """Return the name under which the database `path` is received or prepared for sending."""
    return path.with_name(path.name + SUFFIX)


@contextmanager
def _sqlite_errors() -> Iterator[None]:
    """Translate errors, so that SQLite and `translate_errors` treat them like those of an ordinary file."""
    try:
        yield
    except OSError as error:
        if error.errno in NO_ROOM:
            raise apsw.exception_for(apsw.SQLITE_FULL) from error
        code = apsw.SQLITE_IOERR_DATA if isinstance(error, BlockDamaged) else apsw.SQLITE_IOERR
        raise apsw.exception_for(code) from error


class _File(apsw.VFSFile):
    """The plaintext of a file. The base class answers SQLite's questions about the device.

    Pages are collected until the next other operation or commit, and adjacent ones are written together. A page is
    smaller than a block of the file, so writing each alone would decrypt and encrypt every block several times.
    """

    def __init__(self, name: apsw.URIFilename, flags: list[int]) -> None:
        super().__init__("unix-none", name, flags)
        path = Path(name.filename())
        disk_key = key_for(path)
        assert disk_key is not None
        self._plain = EncryptedFile(path.open("r+b" if flags[0] & apsw.SQLITE_OPEN_READWRITE else "rb"), disk_key)
        self._pending: dict[int, bytes] = {}  # by offset; without a journal, SQLite writes only whole pages

    def _write_pending(self) -> None:
        runs: list[tuple[int, bytearray]] = []
        for offset, page in sorted(self._pending.items()):
            if runs and runs[-1][0] + len(runs[-1][1]) == offset:
                runs[-1][1].extend(page)
            else:
                runs.append((offset, bytearray(page)))
        for offset, pages in runs:
            self._plain.write_at(offset, bytes(pages))
        self._pending.clear()

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802
        with _sqlite_errors():
            self._write_pending()
            return self._plain.read_at(offset, amount)

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802
        self._pending[offset] = bytes(data)
        if len(self._pending) >= _PENDING_PAGES_MAX:
            with _sqlite_errors():
                self._write_pending()

    def xTruncate(self, newsize: int) -> None:  # noqa: N802
        with _sqlite_errors():
            self._write_pending()
            self._plain.truncate(newsize)

    def xFileSize(self) -> int:  # noqa: N802
        with _sqlite_errors():
            self._write_pending()
            return self._plain.size()

    def xFileControl(self, op: int, pointer: int) -> bool:  # noqa: N802
        if op == apsw.SQLITE_FCNTL_SYNC:  # each commit sends it, also with `synchronous = OFF`, and fails if it fails
            with _sqlite_errors():
                self._write_pending()
        return False  # a hint about the size would extend the encrypted file

    def xClose(self) -> None:  # noqa: N802
        super().xClose()
        with suppress(OSError):  # the write that failed has reported it
            self._plain.close()


class _Vfs(apsw.VFS):
    def xOpen(self, name: apsw.URIFilename | str | None, flags: list[int]) -> apsw.VFSFile:  # noqa: N802
        if not (flags[0] & apsw.SQLITE_OPEN_MAIN_DB and isinstance(name, apsw.URIFilename)):
            raise apsw.CantOpenError("a journal of a snapshot would be written in the clear")
        return _File(name, flags)


@cache
def _registered() -> _Vfs:
    return _Vfs(_NAME, "unix-none")


def uri_parameters(mode: str) -> str:
    """Return the parameters that open a portable file with `mode` "ro" or "rw"."""
    _registered()
    return f"mode={mode}&vfs={_NAME}" + "&immutable=1" * (mode == "ro")
