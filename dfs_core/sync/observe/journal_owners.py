"""Notice that an SQLite database was replaced while its journal stayed, as after `mv other.db notes.db`.

A journal does not say which file it belongs to, so the sync base remembers that. A checkpoint also changes the file,
but in place, and does not give it the content of a conflict copy.
"""

from __future__ import annotations

import os
from pathlib import Path

from dfs_core.client.filename_key_mapping import CONFLICT_MARK, original_name
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.units.sqlite.snapshot import hash_file
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import BaseReader, disk
from dfs_core.sync.state.sync_base_rows import JournalOwner

_SALT = slice(12, 24)  # in both kinds of journal, these bytes include a random number


def has_foreign_journal(seen: Observation, key: str, path: Path, journals: list[str]) -> bool:
    """Return whether the `journals` beside the database at `path` belong to another file. Does blocking I/O.

    If they do not, this file is noted as their owner in `seen.journal_owners`.
    """
    sync_base = seen.base
    known = sync_base.journal_owner(key)
    if not journals:
        if known is not None:
            seen.journal_owners[key] = None
        return False
    try:
        with disk.reader(sqlite.side_file(path, journals[0])) as file:
            journal_stat, salt = os.fstat(file.fileno()), file.read(_SALT.stop)[_SALT]
    except FileNotFoundError:
        return False  # its program has finished with it
    file_stat = disk.lstat(path)
    journal, inode = f"{journal_stat.st_ino} {salt.hex()}", str(file_stat.st_ino)
    stamp = f"{file_stat.st_size} {file_stat.st_mtime_ns} {file_stat.st_ctime_ns}"
    if known is not None and (known.journal, known.inode, known.stamp) == (journal, inode, stamp):
        return False
    content = hash_file(path)
    if known is not None and known.journal == journal:
        is_foreign = content != known.hash and (inode != known.inode or _is_conflict_copy(sync_base, key, content))
    else:
        is_foreign = file_stat.st_ctime_ns > journal_stat.st_ctime_ns and _is_conflict_copy(sync_base, key, content)
    if not is_foreign:
        seen.journal_owners[key] = JournalOwner(journal, inode, stamp, content)
    return is_foreign


def _is_conflict_copy(sync_base: BaseReader, key: str, content: str) -> bool:
    """Return whether a conflict copy of `key` had the hash `content` at the last sync."""
    folder, _, name = key.rpartition("/")
    copies = sync_base.keys_with_hash(f"{folder}/{Path(name).stem}{CONFLICT_MARK}", content)
    return any(original_name(copy) == key for copy in copies)
