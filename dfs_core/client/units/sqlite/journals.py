"""Turn a closed SQLite database into one file without journals, so that it can be renamed, replaced or deleted.

SQLite applies whichever journal has the name of a database, even that of another one. All functions do blocking I/O.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.local_attributes import keep_local_attributes
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.partial_files import PartialFile
from dfs_core.client.local_files.safe_renames import FinalName, rename_no_replace
from dfs_core.client.units.sqlite.snapshot import hash_copy, require_sound, snapshot, stamps
from dfs_core.errors import FileThere
from dfs_core.limits import CLIENT_BLOCK_BYTES

_SET_ASIDE = re.compile(r"\.orphaned-\d+-(wal|journal)$")
_NAME_CHARACTERS_MAX = 50  # of the database's name, in the name of a journal that is set aside


def apply_journals(path: Path, content: str = "") -> None:
    """Replace a closed database by its snapshot, whose hash must be `content` if given, and delete its side files.

    A crash in between does no harm, because applying a journal again gives the same content.
    """
    before = stamps(path)

    def put(source: Path) -> Path:
        keep_local_attributes(path, source, of_any_owner=True)
        sqlite.require_closed(path)
        if stamps(path) != before:
            raise FileThere(str(path), "it was modified during the sync")
        disk.replace(source, path)
        return path

    if sqlite.live_journals(path):
        with snapshot(path) as copy:
            if content and hash_copy(copy) != content:
                raise FileThere(str(path), "it was modified during the sync")
            require_sound(copy, path)
            install(copy, path, disk.lstat(path).st_mode, max(stamp[3] for stamp in before), put)
    if left := sqlite.side_files(path):
        sqlite.require_closed(path)
    for one in left:
        disk.unlink(one)


def set_journals_aside(path: Path, suffixes: Iterable[str]) -> list[Path]:
    """Rename these journals of `path` so that they belong to no database, and return their new paths."""
    renamed = []
    for suffix in suffixes:
        number = int(time.strftime("%Y%m%d%H%M%S"))
        while True:
            target = path.with_name(f"{path.name[:_NAME_CHARACTERS_MAX]}.orphaned-{number}{suffix}")
            if rename_no_replace(sqlite.side_file(path, suffix), target):
                break
            number += 1
        renamed.append(target)
    if renamed and disk.lexists(index := sqlite.side_file(path, sqlite.SHARED_MEMORY)):
        disk.unlink(index)  # it has no rows
    return renamed


def database_putter(name: FinalName) -> Callable[[Path], Path]:
    """Return `name.put` for a downloaded database. It keeps the journals at that name from being applied to it.

    They go with the database that is replaced. Those of a deleted database are set aside, since they may hold rows.
    """
    return lambda source: _put_database(name, source)


def _put_database(name: FinalName, source: Path) -> Path:
    path = name.path
    was_database = sqlite.is_database(path)
    if was_database:
        # A mere reader can go on with the old file, unless it would share side files with users of the new one.
        require_unused = sqlite.require_closed if sqlite.side_files(path) else require_no_writer
        require_unused(path, "Close it, and retrieve it again")
    journals = sqlite.live_journals(path)
    aside = set_journals_aside(path, journals)
    try:
        result = name.put(source)
    except BaseException:
        for suffix, one in zip(journals, aside, strict=True):
            rename_no_replace(one, sqlite.side_file(path, suffix))
        raise
    for one in aside if was_database else ():
        disk.unlink(one)
    return result


def was_set_aside(name: str) -> bool:
    """Return whether `set_journals_aside` has chosen this name."""
    return bool(_SET_ASIDE.search(name))


def install(copy: Path, path: Path, mode: int, mtime_ns: int, put: Callable[[Path], Path]) -> None:
    """Copy the file at the private path `copy` next to `path`, and let `put` rename it."""
    with disk.unconfined():
        source = disk.reader(copy)
    with source:
        target = PartialFile.create(path)
        try:
            while block := source.read(CLIENT_BLOCK_BYTES):
                target.append(memoryview(block))
            target.finish(mode=mode, mtime_ns=mtime_ns, put=put)
        finally:
            target.discard()
