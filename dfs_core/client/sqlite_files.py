"""Recognise SQLite databases and their journals, and find out whether a program has one open.

Nothing here takes a lock or writes to a file, so a program that uses the database never notices it. All functions that
take a path do blocking I/O, and follow no symlink.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
import stat
import struct
import sys
from pathlib import Path

from dfs_core.client import confined_disk as disk
from dfs_core.client.open_files import program_with_open_file
from dfs_core.errors import FileUnusable

HEADER = b"SQLite format 3\0"
WAL, JOURNAL, SHARED_MEMORY = "-wal", "-journal", "-shm"
JOURNALS = (WAL, JOURNAL)
SIDE_FILES = (*JOURNALS, SHARED_MEMORY)
JOURNAL_MAGIC = bytes.fromhex("d9d505f920a163d7")
_MAGIC = {WAL: bytes.fromhex("377f06"), JOURNAL: JOURNAL_MAGIC}
_INDEX_MAGIC = struct.pack("=I", 3007000)  # the beginning of a -shm file
_PAGE_BYTES_MIN = 512
_LOCK_BYTE, _LOCK_BYTES = 0x40000000, 512  # SQLite locks these bytes, and the first one before it writes to the file


def side_file(path: Path, suffix: str) -> Path:
    return path.with_name(path.name + suffix)


def side_files(path: Path) -> list[Path]:
    """Return the existing files that SQLite would take for side files of a database at `path`."""
    return [one for suffix in SIDE_FILES if disk.lexists(one := side_file(path, suffix))]


def database_key(key: str) -> str:
    """Return the key of the database to which `key` would belong as a side file, or "" if its name rules that out."""
    main = key.rpartition("-")[0] if key.endswith(SIDE_FILES) else ""
    return "" if main.rpartition("/")[2] in ("", os.curdir, os.pardir) else main


def has_database_size(size: int) -> bool:
    """Return whether a file of this size can be a database. Few other files have such a size."""
    return size > 0 and size % _PAGE_BYTES_MIN == 0


def is_database(path: Path | str) -> bool:
    """Return whether `path` is an SQLite database, including a new one whose first transaction has not ended."""
    beginning = _beginning(path)
    if beginning is None or beginning == HEADER:
        return beginning == HEADER
    if any(beginning):
        return False
    journals = {suffix: _beginning(f"{path}{suffix}") for suffix in JOURNALS}
    return any(one and (one.startswith(_MAGIC[suffix]) or not any(one[:8])) for suffix, one in journals.items())


def live_journals(path: Path) -> list[str]:
    """Return the suffixes of the journals without which the database at `path` is incomplete or inconsistent."""
    return [suffix for suffix in JOURNALS if (_beginning(side_file(path, suffix)) or b"").startswith(_MAGIC[suffix])]


def needs_snapshot(path: Path) -> bool:
    """Return whether `path` is a database whose file alone may lack committed rows, or have uncommitted ones."""
    return is_database(path) and bool(live_journals(path) or program_using(path))


def orphaned_side_files(path: Path) -> list[str]:
    """Return the suffixes of the side files that SQLite has written for a database at `path` that is gone."""
    if not disk.is_absent(path):
        return []
    suffixes = live_journals(path)
    if (_beginning(side_file(path, SHARED_MEMORY)) or b"").startswith(_INDEX_MAGIC):
        suffixes += [SHARED_MEMORY, WAL] if _beginning(side_file(path, WAL)) == b"" else [SHARED_MEMORY]
    return suffixes


def _beginning(path: Path | str) -> bytes | None:
    """Return the first bytes of a regular file, or None if there is no readable one."""
    if disk.file_type(path) == stat.S_IFREG:
        with contextlib.suppress(OSError), disk.reader(path) as file:
            return file.read(len(HEADER))
    return None


def is_being_written(path: Path) -> bool:
    """Return whether another process holds the lock with which SQLite changes the database file in rollback mode."""
    return _is_locked(path, fcntl.F_RDLCK, 1)


def program_using(path: Path) -> str:
    """Return a description of a program that has the database open, or "" if none is found.

    Locks reveal every connection in WAL mode and every running transaction. An idle connection in rollback mode shows
    only in /proc, and there only for processes that this user may inspect.
    """
    return program_with_open_file(path) or ("another program" if _is_locked(path, fcntl.F_WRLCK, _LOCK_BYTES) else "")


def require_closed(path: Path, advice: str = "The change from the cluster waits until it is closed") -> None:
    """Raise FileUnusable if a program has the database at `path` open."""
    if program := program_using(path):
        raise FileUnusable(str(path), f"this database is open in {program}. {advice}")


def require_replaceable(path: Path, file_stat: os.stat_result) -> None:
    """Raise FileUnusable if the file is a database that is open or has a journal. Call it just before changing it."""
    if has_database_size(file_stat.st_size) and is_database(path):
        require_closed(path)
        if live_journals(path):
            raise FileUnusable(str(path), "this database has a journal, so it was not changed. Open and close it once")


def _is_locked(path: Path, kind: int, length: int) -> bool:
    """Return whether another process holds a lock that would conflict with one of this kind. No lock is taken."""
    layout, fields, kind_at = "qqihh", (_LOCK_BYTE, length, 0, kind, os.SEEK_SET), 3  # struct flock of macOS and BSD
    if sys.platform == "linux":
        layout, fields, kind_at = "hhqqi", (kind, os.SEEK_SET, _LOCK_BYTE, length, 0), 0
    with contextlib.suppress(OSError), disk.reader(path) as file:
        reply = fcntl.fcntl(file, fcntl.F_GETLK, struct.pack(layout, *fields).ljust(32, b"\0"))
        return bool(struct.unpack_from(layout, reply)[kind_at] != fcntl.F_UNLCK)
    return False
