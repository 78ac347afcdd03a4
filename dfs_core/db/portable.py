"""Let SQLite read and write a snapshot in the format in which nodes exchange it, without its plaintext touching a disk.

Every release sends and stores a snapshot as an ordinary SQLite file. A node with autolock keeps such a file, named
`*.portable`, as an `EncryptedFile`, and SQLite reaches it through this VFS. Only copies from and to a snapshot use it.
It offers no locks and no write-ahead log, and has no page checksums, which the receiver adds.
"""

from __future__ import annotations

from contextlib import suppress
from functools import cache
from pathlib import Path

import apsw

from dfs_core.autolock.disk_key import key_for
from dfs_core.autolock.encrypted_file import BlockDamaged, EncryptedFile
from dfs_core.disk.io_error_classification import NO_ROOM

SUFFIX = ".portable"
_NAME = "dfs-portable"


def portable_path(path: Path) -> Path:
    """Return the name under which the database `path` is received or prepared for sending."""
    return path.with_name(path.name + SUFFIX)


def _sqlite_error(error: OSError) -> Exception:
    """Translate an error, so that SQLite and `translate_errors` treat it like one of an ordinary file."""
    if error.errno in NO_ROOM:
        return apsw.exception_for(apsw.SQLITE_FULL)
    return apsw.exception_for(apsw.SQLITE_IOERR_DATA if isinstance(error, BlockDamaged) else apsw.SQLITE_IOERR)


class _File(apsw.VFSFile):
    """The plaintext of a file. The base class answers SQLite's questions about the device."""

    def __init__(self, name: apsw.URIFilename, flags: list[int]) -> None:
        super().__init__("unix-none", name, flags)
        path = Path(name.filename())
        disk_key = key_for(path)
        assert disk_key is not None
        self._plain = EncryptedFile(path.open("r+b" if flags[0] & apsw.SQLITE_OPEN_READWRITE else "rb"), disk_key)

    def xRead(self, amount: int, offset: int) -> bytes:  # noqa: N802
        try:
            return self._plain.read_at(offset, amount)
        except OSError as error:
            raise _sqlite_error(error) from error

    def xWrite(self, data: bytes, offset: int) -> None:  # noqa: N802
        try:
            self._plain.write_at(offset, bytes(data))
        except OSError as error:
            raise _sqlite_error(error) from error

    def xTruncate(self, newsize: int) -> None:  # noqa: N802
        try:
            self._plain.truncate(newsize)
        except OSError as error:
            raise _sqlite_error(error) from error

    def xFileSize(self) -> int:  # noqa: N802
        return self._plain.size()

    def xFileControl(self, op: int, pointer: int) -> bool:  # noqa: N802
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
