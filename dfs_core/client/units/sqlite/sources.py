"""Open a file for upload so that an SQLite database has the rows of its journal. Other files cost nothing extra."""

from __future__ import annotations

import asyncio
import contextlib
import os
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.symlink_following import target_of
from dfs_core.client.local_files.upload_sources import (
    FileSource,
    open_file_blocking,
    open_found_blocking,
    translate_read_errors,
)


async def open_or_snapshot(path: Path) -> FileSource:
    """Open a file like `open_file`, but an SQLite database with the rows of its journal."""
    with disk.unconfined():
        return await asyncio.to_thread(lambda: _with_journal(open_file_blocking(path)))


def open_or_snapshot_blocking(found: Found, *, replaces: bool = False) -> FileSource:
    """Open a file like `open_found_blocking`, but an SQLite database with the rows of its journal.

    Raises FileUnusable if the upload `replaces` a stored version, and the database is damaged.
    """
    return _with_journal(open_found_blocking(found), replaces=replaces)


def needs_no_snapshot(source: FileSource) -> bool:
    """Return whether a small file that is read at once needs no snapshot of a database. Does blocking I/O."""
    if not source.first_block.startswith(sqlite.HEADER):
        return True
    with contextlib.suppress(OSError):
        return not (disk.is_link(source.path) or sqlite.live_journals(source.path) or sqlite.may_be_torn(source.path))
    return False


def _with_journal(source: FileSource, *, replaces: bool = False) -> FileSource:
    """Return `source`, or a snapshot in its place if it is a database that is in use, has a journal or is checked."""
    if not source.first_block.startswith(sqlite.HEADER):
        return source
    if not disk.is_confined():
        return _snapshot_if_needed(source, Path(os.path.realpath(source.path)), replaces=replaces)
    if not disk.is_link(source.path):
        return _snapshot_if_needed(source, source.path, replaces=replaces)
    with translate_read_errors(str(source.path)):
        target = target_of(source.path)  # the journals lie beside it
    with disk.confined_to("/"):
        return _snapshot_if_needed(source, target, replaces=replaces)


def _snapshot_if_needed(source: FileSource, path: Path, *, replaces: bool) -> FileSource:
    if not (replaces or sqlite.needs_snapshot(path)):
        return source
    from dfs_core.client.units.sqlite.snapshot import open_consistent, with_journal_time  # other files need no SQLite

    source.release()
    return open_consistent(with_journal_time(Found(str(path), "", source.file_stat)), replaces=replaces)
