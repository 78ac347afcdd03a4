"""Resolve sync conflicts.

When a file was changed on both sides, `sync` keeps both versions. One becomes a conflict copy, whose name includes the
date and the host name.
"""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Literal

from dfs_core.client.filename_key_mapping import original_name
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.safe_renames import move_users_file, numbered
from dfs_core.client.units.sqlite.journals import apply_journals, set_journals_aside
from dfs_core.errors import FileUnusable

ConflictChoice = Literal["current", "copy", "both"]
_CLOSE_FIRST = "Nothing was changed. Close it, and then resolve the conflict"


def original_of(copy: Path) -> Path:
    """Return the path of the file that `copy` is a conflict copy of. That file may no longer exist."""
    return copy.with_name(original_name(copy.name) or copy.name)


def is_side_file(copy: Path) -> bool:
    """Return whether `copy` is a journal or -shm file of a conflict copy, not a version. Does blocking I/O."""
    name = sqlite.database_key(copy.name)
    if not original_name(name):
        return False
    main = copy.with_name(name)
    return disk.lexists(main) or copy.name.removeprefix(name) in sqlite.orphaned_side_files(main)


def resolve_conflict(copy: Path, kept: ConflictChoice) -> Path:
    """Resolve a conflict by keeping the original file ("current"), the conflict copy ("copy"), or "both".

    A kept copy takes the original name; with "both", it gets a numbered variant of that name. The discarded version
    stays in the history of its key. Returns the path of the kept file, or the copy's new path with "both". Raises
    FileUnusable if a file is missing, cannot be changed, or is an open database or a journal. Does blocking I/O.
    """
    current = original_of(copy)
    try:
        if is_side_file(copy):
            text = "belongs to a database, so nothing was changed. Resolve the conflict of the database itself"
            raise FileUnusable(str(copy), text)
        if kept == "current":
            disk.lstat(current)  # fail if it was deleted in the meantime
        for path in (copy, current) if kept == "copy" else (copy,):
            if sqlite.is_database(path):
                sqlite.require_closed(path, _CLOSE_FIRST)
        if kept == "current":
            _detach_journals(copy)
            disk.unlink(copy)
            return current
        if is_database := sqlite.is_database(copy):
            apply_journals(copy)
        if kept == "copy":
            disk.lstat(copy)
            _detach_journals(current)
            disk.replace(copy, current)
        else:
            names = (name for name in numbered(current) if not (is_database and sqlite.side_files(name)))
            current = next(free for free in names if move_users_file(copy, free))
    except OSError as error:
        raise FileUnusable(error.filename or str(copy), error.strerror or str(error)) from error
    return current


def _detach_journals(path: Path) -> None:
    """Leave no journal beside a file that is about to be discarded. The file stays complete until then."""
    if sqlite.is_database(path):
        with contextlib.suppress(FileUnusable):  # a damaged database can be discarded too
            apply_journals(path)
        sqlite.require_closed(path, _CLOSE_FIRST)
    set_journals_aside(path, sqlite.live_journals(path))
