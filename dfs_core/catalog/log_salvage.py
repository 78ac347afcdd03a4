"""Reads the newest entries of a damaged log, for a node that votes alone: no other node has them.

SQLite reads nothing behind a damaged part of a write-ahead log. Here all pages in it are put in their places, and what
this leaves of the database is searched for entries. Each one proves itself by its hash, and must follow the one before.
"""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path

import apsw

from dfs_core.catalog.log import hash_of
from dfs_core.db.page_checksums import fits
from dfs_core.db.wal_check import Wal
from dfs_core.disk.safe_open import read_data
from dfs_core.model.raft_types import LogEntry

_PAGE_BYTES = 4096
_NO_WAL, _SIZE_UNKNOWN = (slice(18, 20), b"\1\1"), (slice(92, 96), b"\0\0\0\0")  # in the header of a file
_ENTRY = 'SELECT entry."index", term, kind, data, hash FROM entry JOIN seal USING ("index") WHERE entry."index" = ?'


def readable_entries(log: Path, wal: Path, index: int, term: int) -> list[LogEntry]:
    """The entries behind the one with this index and term. OSError."""
    found: list[LogEntry] = []
    for damaged_too in (False, True):  # a damaged page may still have an entry that its older version lacks
        more = _entries(_joined(log, wal, damaged_too=damaged_too), index, term)
        found = max(found, more, key=len)
    return found


def _joined(log: Path, wal: Path, *, damaged_too: bool) -> bytearray:
    """The database with the pages of its write-ahead log."""
    data = bytearray(read_data(log))
    if wal.exists():
        with closing(Wal(wal, _PAGE_BYTES, 0)) as frames:
            most = len(data) + frames.size
            for number, page in frames.pages():
                start = (number - 1) * _PAGE_BYTES
                if 0 <= start < most and (damaged_too or fits(page)):
                    data.extend(bytes(max(0, start - len(data))))
                    data[start : start + _PAGE_BYTES] = page
    for place, value in (_NO_WAL, _SIZE_UNKNOWN):
        data[place] = value
    return data


def _entries(database: bytearray, index: int, term: int) -> list[LogEntry]:
    found: list[LogEntry] = []
    with closing(apsw.Connection(":memory:")) as connection, suppress(apsw.Error):
        connection.deserialize("main", bytes(database))
        while row := connection.execute(_ENTRY, (index + 1,)).fetchone():
            *fields, seal = row
            entry = LogEntry(*fields)
            if hash_of(entry) != seal or entry.term < term:
                break
            found.append(entry)
            index, term = entry.index, entry.term
    return found
