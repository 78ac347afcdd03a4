"""Record which commands of a snapshot's segment have shaped the current files, for programs other than dfs.

dfs restores a segment by applying it. A program without the catalog's rules cannot tell a command that took effect from
one that was refused, repeated or undone. The record therefore compares each command with the catalog at the end of the
segment. It needs no outcomes, so any full node can write it, however that node got its catalog.

A command that can change the table `current` or add a manifest page needs a case in `_effect_of`.
"""

from __future__ import annotations

import threading
from collections.abc import Iterable
from enum import IntFlag
from pathlib import Path
from typing import NamedTuple

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.apply_files import PAGES_MAX
from dfs_core.catalog.running_sum import RunningSum
from dfs_core.catalog.schema import open_catalog
from dfs_core.catalog.snapshot import read_state
from dfs_core.db.connection import translate_errors
from dfs_core.encoding.commands import (
    AnyCommand,
    Commit,
    EndVersion,
    ManifestPage,
    MarkRemoved,
    PurgePlanned,
    Refer,
    Remove,
    decode_batch,
    decode_command,
)
from dfs_core.limits import KIB
from dfs_core.model.consensus.raft_types import COMMAND, LogEntry
from dfs_core.util.zstd import zstd

RECORD_BYTES_MAX = 256 * KIB  # for all segments of a snapshot, because each snapshot writes its root anew
_REMOVALS = (Remove, PurgePlanned, MarkRemoved, EndVersion)


class Effect(IntFlag):
    """The facts about a command at the end of its segment."""

    NONE = 0
    PAGES = 1  # its manifest pages are in the catalog
    CURRENT = 2  # its version is the current one of its key
    GONE = 4  # its key has no current version
    SOURCE_GONE = 8  # the key that it moves has no current version
    STORED = 16  # it has created a version, which still exists


class RecordedVersion(NamedTuple):
    """The fields of a version that a program needs to write the file."""

    key: str
    version_id: bytes
    size: int
    mtime_ns: int
    mode: int
    page_count: int
    head: bytes


class EffectRecorder:
    """Keeps a read transaction on a catalog, and compares the commands of one segment with it.

    The segment follows the log index `after`, and ends at `state`. All methods do blocking I/O, and raise StoreError if
    the catalog cannot be read.
    """

    def __init__(self, catalog: Path, applier: Applier, after: int, folder_entries: RunningSum) -> None:
        self._path, self._after = catalog, after
        self._reading = threading.Lock()  # a cancelled caller closes the recorder while its thread still runs
        self._effects = bytearray()
        self._reverted: dict[str, RecordedVersion] = {}
        self._reverted_bytes = 0
        self._connection = open_catalog(catalog)
        try:
            with translate_errors(catalog):
                self._connection.execute("BEGIN")
                self.state = read_state(self._connection, catalog, folder_entries)
        except BaseException:
            self._connection.close()
            raise
        self._last_revert = applier.last_revert  # read after `state`, so that it covers all its entries

    def add(self, entries: Iterable[LogEntry]) -> bool:
        """Record the next entries of the segment. Return False if the record is already too large."""
        with self._reading, translate_errors(self._path):
            for entry in entries:
                for command in map(decode_command, decode_batch(entry.data).commands if entry.kind == COMMAND else ()):
                    self._effects.append(self._effect_of(command, entry.index))
                    if isinstance(command, EndVersion) and entry.index <= self._last_revert:
                        self._add_if_reverted(command.key)
                    if self._reverted_bytes > RECORD_BYTES_MAX:
                        return False
        return True

    def record(self) -> tuple[bytes, list[RecordedVersion]]:
        """Return the compressed `Effect` of each command, and the earlier versions that may be current again."""
        return zstd.compress(self._effects), [*self._reverted.values()]

    def close(self) -> None:
        with self._reading, translate_errors(self._path):
            self._connection.close()

    def _effect_of(self, command: AnyCommand, index: int) -> Effect:
        effect = Effect.NONE
        if isinstance(command, Refer) and self._has_page(command.upload, command.page):
            effect |= Effect.PAGES
        if isinstance(command, Commit):
            if command.pages and all(self._has_page(command.version_id, page) for page in command.pages):
                effect |= Effect.PAGES
            if number := self._number_created_by(command, index):
                effect |= Effect.STORED
                if number == self._current_number(command.key):
                    effect |= Effect.CURRENT
            if command.moves and not self._current_number(command.source_key):
                effect |= Effect.SOURCE_GONE
        if isinstance(command, _REMOVALS) and not self._current_number(command.key):
            effect |= Effect.GONE
        return effect

    def _add_if_reverted(self, key: str) -> None:
        """Record the current version of `key`, unless a command of this segment has created it."""
        if key in self._reverted or not (number := self._current_number(key)):
            return
        index, version = self._version(key, number)
        if index <= self._after:
            self._reverted[key] = version
            self._reverted_bytes += len(key) + len(version.head)

    def _has_page(self, version_id: bytes, page: ManifestPage) -> bool:
        if not 0 < page.number <= PAGES_MAX:  # the command was refused, and the number may not fit into SQLite
            return False
        query = "SELECT addresses, chunk_bytes, tail_bytes, sealed FROM page WHERE version_id = ? AND number = ?"
        stored = self._connection.execute(query, (version_id, page.number)).fetchall()
        return bool(stored == [(page.addresses, page.chunk_bytes, page.tail_bytes, page.sealed)])

    def _number_created_by(self, command: Commit, index: int) -> int:
        """Return the number of the version that `command` has created in entry `index`, or 0 if there is none now."""
        query = "SELECT key, number FROM version WHERE version_id = ? AND removed = 0"
        row = self._connection.execute(query, (command.version_id,)).fetchone()
        proposed = RecordedVersion._make(getattr(command, name) for name in RecordedVersion._fields)
        return row[1] if row and self._version(*row) == (index, proposed) else 0

    def _current_number(self, key: str) -> int:
        """Return the number of the current version of `key`, or 0 if it has none."""
        row = self._connection.execute("SELECT number FROM current WHERE key = ?", (key,)).fetchone()
        return row[0] if row else 0

    def _version(self, key: str, number: int) -> tuple[int, RecordedVersion]:
        """Return the log index and the fields of a version that exists."""
        index, *fields = self._connection.execute(
            "SELECT log_index, key, version_id, size, mtime_ns, mode, page_count,"
            " (SELECT sealed FROM head WHERE number = ?2) FROM version WHERE key = ?1 AND number = ?2",
            (key, number),
        ).fetchone()
        return index, RecordedVersion(*fields)
