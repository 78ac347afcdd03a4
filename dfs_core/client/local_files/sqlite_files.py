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
import time
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.open_files import program_with_open_file
from dfs_core.errors import FileUnusable

HEADER = b"SQLite format 3\0"
WAL, JOURNAL, SHARED_MEMORY = "-wal", "-journal", "-shm"
JOURNALS = (WAL, JOURNAL)
SIDE_FILES = (*JOURNALS, SHARED_MEMORY)
JOURNAL_MAGIC = bytes.fromhex("d9d505f920a163d7")
_MAGIC = {WAL: bytes.fromhex("377f06"), JOURNAL: JOURNAL_MAGIC}
_INDEX_MAGIC = struct.pack("=I", 3007000)  # the beginning of a -shm file
_PAGE_BYTES_MIN = 512
_MTIME_LAG_S = 0.02  # the kernel takes mtimes from a clock that advances in steps
_LOCK_BYTE, _LOCK_BYTES = 0x40000000, 512  # SQLite locks these bytes, and the first one before it writes to the file
if sys.platform == "linux":  # struct flock
    _FLOCK_LAYOUT = "hhqqi"
    _FLOCK_FIELDS = ("kind", "whence", "start", "length", "pid")
else:
    _FLOCK_LAYOUT = "qqihh"
    _FLOCK_FIELDS = ("start", "length", "pid", "kind", "whence")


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


def may_be_torn(path: Path) -> bool:
    """Return whether a database without a live journal may contain part of an unfinished transaction.

    The write lock does not show that, because a program in exclusive locking mode keeps it after its commit. SQLite
    writes its journal before it changes the file, so only a program without a journal on disk can tear it unseen.
    """
    holder = _lock_holder(path, fcntl.F_RDLCK, 1)
    if holder is None or _has_journal_on_disk(path):
        return False
    return disk.lstat(path).st_mtime >= _start_time(holder)  # otherwise that program has not written at all


def _has_journal_on_disk(path: Path) -> bool:
    journals = [side_file(path, suffix) for suffix in JOURNALS]
    if program_with_open_file(path, writing=True):  # a journal that it has not opened is left from an earlier program
        return any(program_with_open_file(journal, writing=True) for journal in journals)
    return any(disk.lexists(journal) for journal in journals)


def _start_time(pid: int) -> float:
    """Return when a process has started, or 0 if that is unknown."""
    import psutil  # imported late: few commands get here

    with contextlib.suppress(psutil.Error, ValueError):
        started = float(psutil.Process(pid).create_time())
        if sys.platform == "linux":
            # psutil counts from a boot time in whole seconds. A restarted program would get its predecessor's writes.
            booted = time.clock_gettime(time.CLOCK_REALTIME) - time.clock_gettime(time.CLOCK_BOOTTIME)
            started += booted - float(psutil.boot_time()) - _MTIME_LAG_S
        return started
    return 0.0


def program_using(path: Path) -> str:
    """Return a description of a program that has the database open, or "" if none is found.

    Locks reveal every connection in WAL mode and every running transaction. An idle connection in rollback mode shows
    only in /proc, and there only for processes that this user may inspect.
    """
    if program := program_with_open_file(path):
        return program
    return "" if _lock_holder(path, fcntl.F_WRLCK, _LOCK_BYTES) is None else "another program"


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


def _lock_holder(path: Path, kind: int, length: int) -> int | None:
    """Return the id of another process whose lock would conflict with one of this kind, or None. No lock is taken."""
    wanted = {"kind": kind, "whence": os.SEEK_SET, "start": _LOCK_BYTE, "length": length, "pid": 0}
    request = struct.pack(_FLOCK_LAYOUT, *(wanted[name] for name in _FLOCK_FIELDS))
    with contextlib.suppress(OSError), disk.reader(path) as file:
        reply = fcntl.fcntl(file, fcntl.F_GETLK, request.ljust(32, b"\0"))
        lock = dict(zip(_FLOCK_FIELDS, struct.unpack_from(_FLOCK_LAYOUT, reply), strict=True))
        if lock["kind"] != fcntl.F_UNLCK:
            return int(lock["pid"])
    return None
