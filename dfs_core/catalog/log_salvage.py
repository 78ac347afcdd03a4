"""Salvage the newest entries from a damaged log. A sole voter needs this, since no other node has them.

SQLite ignores everything after a damaged part of a write-ahead log. This module copies all pages of the write-ahead log
into an in-memory image of the database, and searches the result for entries. Each entry must match its hash and
directly follow the previous one.
"""

from __future__ import annotations

from contextlib import closing, suppress
from pathlib import Path

import apsw

from dfs_core.autolock.disk_key import key_for
from dfs_core.catalog.log import hash_of
from dfs_core.db.page_encryption import decrypt_page
from dfs_core.db.wal_check import Wal
from dfs_core.disk import presence
from dfs_core.disk.damage_tolerant_open import read_data
from dfs_core.model.consensus.raft_types import LogEntry

_PAGE_BYTES = 4096
_NO_WAL, _SIZE_UNKNOWN = (slice(18, 20), b"\1\1"), (slice(92, 96), b"\0\0\0\0")  # patches to the database header
_ENTRY = 'SELECT entry."index", term, kind, data, hash FROM entry JOIN seal USING ("index") WHERE entry."index" = ?'


def readable_entries(log: Path, wal: Path, index: int, term: int) -> list[LogEntry]:
    """Return the intact, consecutive entries that follow the entry with this index and term. May raise OSError."""
    found: list[LogEntry] = []
    for include_damaged in (False, True):  # a damaged page may still hold an entry that its older version lacks
        more = _entries(_merged_image(log, wal, include_damaged=include_damaged), index, term)
        found = max(found, more, key=len)
    return found


def _merged_image(log: Path, wal: Path, *, include_damaged: bool) -> bytearray:
    """Return an image of the database with the pages of its write-ahead log applied.

    Frames with a wrong checksum are applied only if `include_damaged` is set. Their pages have no checksum yet.
    """
    disk_key = key_for(log)
    data = bytearray(read_data(log))
    if disk_key:
        for start in range(0, len(data) - _PAGE_BYTES + 1, _PAGE_BYTES):
            span = slice(start, start + _PAGE_BYTES)
            data[span] = decrypt_page(disk_key, start // _PAGE_BYTES + 1, bytes(data[span]))
    if presence.exists(wal):
        with closing(Wal(wal, _PAGE_BYTES, 0)) as frames:
            most = len(data) + frames.size
            for number, stored in frames.pages(include_damaged=include_damaged):
                page = decrypt_page(disk_key, number, stored) if disk_key else stored
                start = (number - 1) * _PAGE_BYTES
                if 0 <= start < most:
                    data.extend(bytes(max(0, start - len(data))))
                    data[start : start + _PAGE_BYTES] = page
    for span, value in (_NO_WAL, _SIZE_UNKNOWN):
        data[span] = value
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
