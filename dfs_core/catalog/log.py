"""The Raft log on disk: its entries, the current term and the vote.

    entry          the entries, by index
    term_start     the first index of each term, so that startup need not read the whole log
    hard_state     one row: the highest term seen, and the vote in that term
    seal           the hash of each entry
    cut            one row: the first index kept, the term of the entry before it, and the configuration there
    lost           only after damage: the term from which the log is complete again, and who may have voted earlier

Raft requires entries and votes to be durable, so every `save` is one fsynced transaction (WAL, `synchronous=FULL`).
Callers batch entries into one `save`; after a crash either all or none of them are present.

**Damage.** Each entry's hash in `seal` is verified whenever the entry is read, because page checksums do not detect a
page that was rolled back to an older version. `catalog.log_end_marker` detects a missing end of the log.

Unlike the catalog's tables, `entry` is an ordinary SQLite table with rowids: entries are up to 4 MiB long, always
appended, and not part of a digest. Reads use a separate connection and never wait for an fsync.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Callable, Collection, Generator, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

from blake3 import blake3

from dfs_core.catalog.log_end_marker import EndMarker, LogEndMarker, LogPosition
from dfs_core.db.connection import (
    SqliteConnection,
    check_pages,
    open_readonly,
    open_writable,
    record_damage,
    snapshot,
    transaction,
    translate_errors,
)
from dfs_core.db.page_usage import page_usage
from dfs_core.db.unused_space import UnusedSpace
from dfs_core.db.writer import ReconnectingWriter
from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import StoreError, StoreFull
from dfs_core.limits import MIB
from dfs_core.model.consensus.raft_types import (
    CONFIGURATION,
    ENTRY_OVERHEAD_BYTES,
    TERM_JUMP_MAX,
    TERMS_SKIPPED,
    Configuration,
    HardState,
    LogEntry,
    LogStart,
    SnapshotPlace,
)
from dfs_core.model.ids import NodeId

MARKER = int.from_bytes(b"dfsL", "big")
SCHEMA_VERSION = 1
_SEAL = 'CREATE TABLE seal ("index" INTEGER PRIMARY KEY, hash BLOB NOT NULL) STRICT'
SCHEMA = (
    'CREATE TABLE entry ("index" INTEGER PRIMARY KEY, term INTEGER NOT NULL, kind INTEGER NOT NULL, data BLOB NOT NULL)'
    " STRICT",
    # Finds the newest configuration at startup without reading the log.
    f'CREATE INDEX entry_configuration ON entry ("index") WHERE kind = {CONFIGURATION}',
    "CREATE TABLE term_start (first_index INTEGER PRIMARY KEY, term INTEGER NOT NULL) STRICT",
    "CREATE TABLE hard_state (one INTEGER PRIMARY KEY CHECK (one = 1), term INTEGER NOT NULL, vote BLOB) STRICT",
    "CREATE TABLE cut (one INTEGER PRIMARY KEY CHECK (one = 1), first_index INTEGER NOT NULL,"
    " before_term INTEGER NOT NULL, configuration BLOB NOT NULL) STRICT",
    _SEAL,
    "INSERT INTO hard_state VALUES (1, 0, NULL)",
    f"INSERT INTO cut VALUES (1, 1, 0, x'{Configuration().encode().hex()}')",
)


# A new file lacks this table: it is created on demand.
_LOST = (
    "CREATE TABLE IF NOT EXISTS lost"
    " (one INTEGER PRIMARY KEY CHECK (one = 1), whole_from INTEGER NOT NULL, voters BLOB NOT NULL) STRICT"
)
_COLUMNS = 'entry."index", term, kind, data'
_CHECKED_BYTES = 4 * MIB  # bytes per read in `check`
_SEALED, _SEAL_BYTES = struct.Struct(">QQB"), 16


@dataclass(frozen=True, slots=True)
class LoadedLog:
    """The state of the log at startup, in the form that the Raft core needs.

    `configurations` are (index, configuration) pairs in ascending order: the one in force at the applied index, and all
    later ones. A new log has one at index 0, which is empty except on the node that created the cluster.
    """

    hard_state: HardState
    start: LogStart
    configurations: tuple[tuple[int, Configuration], ...]

    @property
    def first_index(self) -> int:
        """The index of the first entry or, if the log is empty, of the next entry to be appended."""
        return self.start.first_index

    @property
    def last_index(self) -> int:
        """The index of the newest entry, or `first_index` - 1 if the log is empty."""
        return self.start.last_index


_WAL_PAGES, _SHORT_WAL_PAGES = 1000, 240  # SQLite's default, and a little less than 1 MiB


def open_log_for_writing(path: Path) -> SqliteConnection:
    """Open or create a log's database with `open_writable`, which describes the errors."""
    return open_writable(
        path, marker=MARKER, schema_version=SCHEMA_VERSION, schema=SCHEMA, durable=True, shrinkable=True
    )


class LogStore:
    """A node's Raft log in SQLite.

    All methods do blocking I/O and may be called from any thread, but `save` from only one at a time. They raise
    StoreFull, without writing anything, if the disk is full, and StoreError if the file is unusable.
    """

    def __init__(self, path: Path | str) -> None:
        self._path = Path(path)
        own_marker = LogEndMarker(self._path.with_suffix(".end"))
        self._end_markers: list[EndMarker] = [own_marker]
        is_new = not presence.exists(self._path)
        self._wal_pages = _WAL_PAGES
        self._writer = ReconnectingWriter(
            open_log_for_writing(self._path), self._path, durable=True, configure=self._configure
        )
        self._open_reader: SqliteConnection | None = self._connect_reader()
        self._is_closed = False
        self._writing, self._reading = threading.Lock(), threading.Lock()
        self.unused_space = UnusedSpace(self._writer, self._writing)
        with translate_errors(self._path):
            if not self._writer.execute("SELECT 1 FROM sqlite_schema WHERE name = 'seal'").fetchall():
                with transaction(self._writer):  # the file is from an older release
                    self._writer.execute(_SEAL)
                    self._write_hashes(LogEntry(*row) for row in self._writer.execute(f"SELECT {_COLUMNS} FROM entry"))
            self._reload()
        before = own_marker.read()
        self.start = before.start if before is not None else 0  # the last incarnation to use this log; 0 if unknown
        reached = self.reached
        if before is not None and not is_new and reached.is_behind(before):
            self.close()
            raise record_damage(
                self._path,
                f"the log now ends at entry {reached.entry} in term {reached.term}, but earlier it had reached entry"
                f" {before.entry} in term {before.term}",
            )
        self.lost_term = before.term if before is not None and is_new else 0  # the last term of a previous, lost log
        if before is None:
            self._write_end_markers(reached)

    def _configure(self, writer: SqliteConnection) -> None:
        writer.execute(f"PRAGMA wal_autocheckpoint = {self._wal_pages}").fetchall()

    def _connect_reader(self) -> SqliteConnection:
        return open_readonly(self._path, marker=MARKER, schema_version=SCHEMA_VERSION)

    @property
    def _reader(self) -> SqliteConnection:
        if self._open_reader is None:
            if self._is_closed:
                raise StoreError(f"cannot read {self._path}: the log was already closed")
            self._open_reader = self._connect_reader()
        return self._open_reader

    def disconnect_reader(self, wait_s: float) -> None:
        """Close the reading connection until its next use, unless it stays busy for `wait_s`."""
        if self._reading.acquire(timeout=wait_s):
            try:
                self._close_reader()
            finally:
                self._reading.release()

    def _close_reader(self) -> None:
        if self._open_reader is not None:
            self._open_reader.close()
            self._open_reader = None

    @property
    def reached(self) -> LogPosition:
        """The durable end of the log: its last index, term and vote."""
        return LogPosition(self._last_index, self.term, self._voted, self.start)

    def _write_end_markers(self, reached: LogPosition) -> None:
        for end in self._end_markers:
            end.write_synced(reached)

    def _write_hashes(self, entries: Iterable[LogEntry]) -> None:
        self._writer.executemany("INSERT INTO seal VALUES (?, ?)", ((each.index, hash_of(each)) for each in entries))

    def _reload(self) -> None:
        """Load the log's bounds, term and size from the database."""
        self.first_index: int
        self.before_term: int  # the term of the entry before the first one
        self.first_index, self.before_term = self._writer.execute("SELECT first_index, before_term FROM cut").fetchone()
        self.term: int  # the highest durable term
        self.term, vote = self._writer.execute("SELECT term, vote FROM hard_state").fetchone()
        self._voted = vote is not None
        self._whole_from, _ = _lost(self._writer)
        newest, count, data_bytes = self._writer.execute(
            'SELECT max("index"), count(*), total(length(data)) FROM entry'
        ).fetchone()
        self._last_index: int = self.first_index - 1 if newest is None else newest
        self.size_bytes = int(data_bytes) + count * ENTRY_OVERHEAD_BYTES

    @property
    def last_index(self) -> int:
        """The index of the newest entry, or `first_index` - 1 if the log is empty."""
        return self._last_index

    def found(self, configuration: Configuration) -> None:
        """Set the initial Raft configuration when a cluster is created. Idempotent.

        Raises StoreError if the log already has entries or a different configuration.
        """
        data = configuration.encode()
        with self._writing, translate_errors(self._path), transaction(self._writer):
            (found,) = self._writer.execute("SELECT configuration FROM cut").fetchone()
            if found == data:
                return
            if self._last_index != 0 or found != Configuration().encode():
                raise StoreError(f"cannot create a cluster: the log {self._path} already belongs to a cluster")
            self._writer.execute("UPDATE cut SET configuration = ?", (data,))

    def begin_after_loss(
        self, place: SnapshotPlace, term: int, voters: Collection[bytes], entries: Sequence[LogEntry] = ()
    ) -> None:
        """Start a new log to replace a lost one. It begins after `place`, the last entry that the catalog has applied.

        `term` must be a term in which this node has acknowledged nothing. `voters` are all nodes that may have been
        voters when the old log was lost. `entries` are any salvaged entries that follow `place`.
        """
        with self._writing, translate_errors(self._path):
            with transaction(self._writer):
                self._start_after(place.index, place.term, place.configuration.encode())
                self._writer.execute("UPDATE hard_state SET term = ?, vote = NULL", (term,))
                self._mark_incomplete(term, voters)
                if entries:
                    self._replace_from(entries)
            self._reload()
            self._write_end_markers(self.reached)

    def mark_possibly_incomplete(self, voters: Collection[bytes], term: int) -> None:
        """Record that this log may have lost votes and entries, and skip ahead to a much later term.

        The jump keeps the node from voting twice in a term whose vote it has forgotten. `term` is a term that this node
        is known to have reached. `voters` are all nodes that may have the missing entries; it is empty if the loss is
        only suspected.
        """
        with self._writing, translate_errors(self._path):
            term = max(term, self.term) + TERMS_SKIPPED
            with transaction(self._writer):
                self._writer.execute("UPDATE hard_state SET term = ?, vote = NULL", (term,))
                self._mark_incomplete(term, voters)
            self._reload()
            self._write_end_markers(self.reached)

    def _mark_incomplete(self, term: int, voters: Collection[bytes]) -> None:
        """Record that this log may lack entries that the node has acknowledged, until it gets an entry of `term`.

        Runs in the caller's transaction.
        """
        self._writer.execute(_LOST)
        self._writer.execute("INSERT OR REPLACE INTO lost VALUES (1, ?, ?)", (term, b"".join(sorted(voters))))

    def begin_start(self, number: int, also: Path) -> None:
        """Record the node's start counter, `number`, in the end marker (the file that notes how far the log has
        reached).

        `also` is the path of a second end marker, which is kept up to date from now on.
        """
        with self._writing:
            self.start = number
            self._write_end_markers(self.reached)
            with suppress(StoreError):
                second = LogEndMarker(also)
                before = second.read()
                (second.write_synced if before and self.reached.is_behind(before) else second.write)(self.reached)
                self._end_markers.append(second)

    def add_end_marker(self, marker: EndMarker) -> None:
        """Record the end of the log in `marker` too, now and after each change."""
        with self._writing:
            marker.write_synced(self.reached)
            self._end_markers.append(marker)

    def is_whole(self) -> bool:
        """Return whether the log contains everything that this node has acknowledged (see `HardState.whole_from`)."""
        if self._whole_from:
            with self._reading, translate_errors(self._path):
                (term,) = self._reader.execute("SELECT max(term) FROM term_start").fetchone()
            if (term or 0) >= self._whole_from:
                self._whole_from = 0
        return not self._whole_from

    def load(self, applied: int) -> LoadedLog:
        """Return the log's state for the Raft core. `applied` is the log index that the catalog has applied.

        Raises FileDamaged if the log does not cover that index, which means that entries were lost.
        """
        with self._reading, translate_errors(self._path), snapshot(self._reader):
            term, vote = self._reader.execute("SELECT term, vote FROM hard_state").fetchone()
            first_index, before_term, before = self._reader.execute(
                "SELECT first_index, before_term, configuration FROM cut"
            ).fetchone()
            (newest,) = self._reader.execute('SELECT max("index") FROM entry').fetchone()
            terms = self._reader.execute("SELECT first_index, term FROM term_start ORDER BY first_index").fetchall()
            changes = [
                (entry.index, entry.data)
                for entry in self._verified_entries(
                    f'entry."index" IN (SELECT "index" FROM entry WHERE kind = {CONFIGURATION})'
                )
            ]
            whole_from, voters = _lost(self._reader)
            last = list(self._verified_entries('entry."index" = ?', (newest or 0,)))
        last_index = first_index - 1 if newest is None else newest
        if not first_index - 1 <= applied <= last_index:
            raise record_damage(
                self._path,
                f"the log holds entries {first_index} to {last_index}, but the catalog has applied entry {applied}:"
                " files in the data directory were lost or replaced",
            )
        if term > max([before_term, *(each for _, each in terms)]) + TERM_JUMP_MAX:
            raise record_damage(self._path, f"the log's Raft term {term} is impossibly high")
        history = [(first_index - 1, before), *changes]
        kept = [place for place, (index, _) in enumerate(history) if index <= applied][-1]
        return LoadedLog(
            HardState(term, vote, whole_from),
            LogStart(
                first_index,
                before_term,
                last_index,
                tuple(terms),
                applied,
                voters,
                any(each.marks_loss for each in last),
            ),
            tuple((index, Configuration.decode(data)) for index, data in history[kept:]),
        )

    def save(self, hard_state: HardState | None, entries: Sequence[LogEntry]) -> None:
        """Durably write `entries` and, unless it is None, the hard state, in one transaction. Idempotent.

        `entries` must be contiguous, and replace all stored entries from their first index on. Raises ValueError if
        they would leave a gap, or begin in the part of the log that was compacted.
        """
        self._check(entries)
        self._in_owned_space(partial(self._save, hard_state, entries))

    def _in_owned_space(self, write: Callable[[], None]) -> None:
        """Call `write`. If the disk is full, call it again so that it overwrites the write-ahead log."""
        try:
            write()
        except StoreFull:
            with self._writing:
                self.unused_space.restart_wal()
            write()

    def _save(self, hard_state: HardState | None, entries: Sequence[LogEntry]) -> None:
        with self._writing, translate_errors(self._path):
            if entries and entries[-1].index < self._last_index:
                self._write_end_markers(self.reached._replace(entry=entries[-1].index))
            size_bytes = self.size_bytes
            with transaction(self._writer):
                if hard_state is not None:
                    self._writer.execute("UPDATE hard_state SET term = ?, vote = ?", (hard_state.term, hard_state.vote))
                    if hard_state.whole_from:
                        self._writer.execute("UPDATE lost SET whole_from = ?", (hard_state.whole_from,))
                if entries:
                    size_bytes += self._replace_from(entries)
            if entries:
                self._last_index, self.size_bytes = entries[-1].index, size_bytes
            if hard_state is not None:
                self.term, self._voted = hard_state.term, hard_state.vote is not None
                self._whole_from = hard_state.whole_from
            for end in self._end_markers:
                end.write(self.reached)

    def _check(self, entries: Sequence[LogEntry]) -> None:
        if entries and not self.first_index <= entries[0].index <= self._last_index + 1:
            raise ValueError(
                f"internal error: cannot write entry {entries[0].index} to a log that holds the entries"
                f" {self.first_index} to {self._last_index}"
            )
        if any(later.index != earlier.index + 1 for earlier, later in pairwise(entries)):
            raise ValueError("internal error: the log entries to be written are not contiguous")

    def _replace_from(self, entries: Sequence[LogEntry]) -> int:
        """Write `entries`, replacing all from their first index on. Return by how many bytes the log grew.

        Runs in the caller's transaction.
        """
        first = entries[0].index
        grown = sum(entry.size_bytes for entry in entries)
        if first <= self._last_index:
            grown -= self._size_of('WHERE "index" >= ?', first)
            self._writer.execute('DELETE FROM entry WHERE "index" >= ?', (first,))
            self._writer.execute('DELETE FROM seal WHERE "index" >= ?', (first,))
            self._writer.execute("DELETE FROM term_start WHERE first_index >= ?", (first,))
        newest = self._writer.execute("SELECT term FROM term_start ORDER BY first_index DESC LIMIT 1").fetchone()
        term = newest[0] if newest else None
        for entry in entries:
            if entry.term != term:
                self._writer.execute("INSERT INTO term_start VALUES (?, ?)", (entry.index, entry.term))
                term = entry.term
        self._writer.executemany(
            "INSERT INTO entry VALUES (?, ?, ?, ?)",
            [(entry.index, entry.term, entry.kind, entry.data) for entry in entries],
        )
        self._write_hashes(entries)
        return grown

    def _size_of(self, where: str, index: int) -> int:
        count, data_bytes = self._writer.execute(
            f"SELECT count(*), total(length(data)) FROM entry {where}", (index,)
        ).fetchone()
        return int(data_bytes) + int(count) * ENTRY_OVERHEAD_BYTES

    # -- compaction

    def unused_bytes(self) -> int:
        """Return the size of the empty pages, which new entries fill before the file grows."""
        with self._reading, translate_errors(self._path), translate_os_errors(self._path):
            return page_usage(self._reader, self._path).unused_bytes

    def keep_wal_short(self, is_short: bool) -> None:
        """Set whether the write-ahead log is checkpointed early, which is slower but needs less disk space."""
        self._wal_pages = _SHORT_WAL_PAGES if is_short else _WAL_PAGES
        with self._writing, translate_errors(self._path):
            self._configure(self._writer)

    def tail_start(self, bytes_kept: int) -> int:
        """Return the first index of the longest tail of the log that fits in `bytes_kept` bytes."""
        start, remaining = self._last_index + 1, bytes_kept
        with self._reading, translate_errors(self._path):
            rows = self._reader.execute('SELECT "index", length(data) FROM entry ORDER BY "index" DESC')
            for index, data_bytes in rows:
                remaining -= data_bytes + ENTRY_OVERHEAD_BYTES
                if remaining < 0:
                    break
                start = index
            rows.close()
        return start

    def cut(self, index: int) -> None:
        """Compact the log by deleting all entries up to and including `index`. Idempotent.

        The Raft configuration in force at `index` is kept. Raises ValueError if `index` is beyond the end of the log.
        """
        self._in_owned_space(partial(self._cut, index))

    def _cut(self, index: int) -> None:
        with self._writing, translate_errors(self._path):
            if index < self.first_index:
                return
            if index > self._last_index:
                raise ValueError(
                    f"internal error: the log ends at {self._last_index}, so it cannot be compacted up to {index}"
                )
            with transaction(self._writer):
                (term,) = self._writer.execute('SELECT term FROM entry WHERE "index" = ?', (index,)).fetchone()
                change = self._writer.execute(
                    f'SELECT data FROM entry WHERE kind = {CONFIGURATION} AND "index" <= ?'
                    ' ORDER BY "index" DESC LIMIT 1',
                    (index,),
                ).fetchone()
                deleted_bytes = self._start_after(index, term, change[0] if change else None)
            self.first_index, self.before_term = index + 1, term
            self.size_bytes -= deleted_bytes

    def _start_after(self, index: int, term: int, configuration: bytes | None) -> int:
        """Delete all entries up to `index`, so that the log starts after it. Return the number of bytes deleted.

        Runs in the caller's transaction.
        """
        deleted_bytes = self._size_of('WHERE "index" <= ?', index)
        self._writer.execute('DELETE FROM entry WHERE "index" <= ?', (index,))
        self._writer.execute('DELETE FROM seal WHERE "index" <= ?', (index,))
        next_term = self._writer.execute('SELECT term FROM entry WHERE "index" = ?', (index + 1,)).fetchone()
        self._writer.execute("DELETE FROM term_start WHERE first_index <= ?", (index + 1,))
        if next_term is not None:
            self._writer.execute("INSERT INTO term_start VALUES (?, ?)", (index + 1, next_term[0]))
        self._writer.execute("UPDATE cut SET first_index = ?, before_term = ?", (index + 1, term))
        if configuration is not None:
            self._writer.execute("UPDATE cut SET configuration = ?", (configuration,))
        return deleted_bytes

    def install(self, place: SnapshotPlace) -> None:
        """Make the log start after a snapshot that is already durably installed in the catalog. Idempotent.

        Later entries are kept if `place.keeps_tail` is set and the log contains the snapshot's last entry.
        """
        with self._writing, translate_errors(self._path):
            self._write_end_markers(self.reached._replace(entry=min(self._last_index, place.index)))
            with transaction(self._writer):
                found = self._writer.execute('SELECT term FROM entry WHERE "index" = ?', (place.index,)).fetchone()
                cut_here = self._writer.execute(
                    "SELECT 1 FROM cut WHERE first_index = ? AND before_term = ?", (place.index + 1, place.term)
                ).fetchone()
                if not place.keeps_tail or (found != (place.term,) and cut_here is None):
                    self._writer.execute("DELETE FROM entry")
                    self._writer.execute("DELETE FROM seal")
                    self._writer.execute("DELETE FROM term_start")
                # No voters means that the configuration has not changed since the cluster was created.
                voting = place.configuration.encode() if place.configuration.voters else None
                self._start_after(place.index, place.term, voting)
            self._reload()

    def read(self, low: int, high: int, bytes_max: int) -> list[LogEntry]:
        """Return consecutive entries from `low` up to `high`: as many as fit in `bytes_max`, but at least one.

        Returns an empty list if entry `low` is beyond the end, or was truncated or compacted. Raises FileDamaged if an
        entry is missing or corrupt.
        """
        entries: list[LogEntry] = []
        remaining = bytes_max
        with self._reading, translate_errors(self._path), snapshot(self._reader):
            if low < self._reader.execute("SELECT first_index FROM cut").fetchone()[0]:
                return []
            found = self._verified_entries('entry."index" BETWEEN ? AND ?', (low, high))
            for entry in found:
                if entry.index != low + len(entries):
                    raise record_damage(self._path, f"entry {low + len(entries)} is missing")
                remaining -= entry.size_bytes
                if remaining < 0 and entries:
                    break
                entries.append(entry)
            found.close()
        return entries

    def check(self) -> None:
        """Verify all database pages and log entries.

        Raises FileDamaged if one is damaged, and StoreError if the file is unusable.
        """
        with closing(self._connect_reader()) as connection:
            check_pages(connection, self._path)
        at = self.first_index
        while entries := self.read(at, self._last_index, _CHECKED_BYTES):
            at = entries[-1].index + 1

    def _verified_entries(self, where: str, values: Sequence[int] = ()) -> Generator[LogEntry]:
        """Yield the entries that match the SQL condition `where`, in order. Raises FileDamaged if a hash is wrong."""
        rows = self._reader.execute(
            f'SELECT {_COLUMNS}, hash FROM entry LEFT JOIN seal USING ("index") WHERE {where} ORDER BY entry."index"',
            values,
        )
        for *row, seal in rows:
            entry = LogEntry(*row)
            if hash_of(entry) != seal:
                raise record_damage(self._path, f"entry {entry.index} does not match its checksum")
            yield entry

    def close(self) -> None:
        """Close the file. Idempotent."""
        with self._reading, self._writing, translate_errors(self._path):
            self._is_closed = True
            self._close_reader()
            self._writer.close()
            for end in self._end_markers:
                end.close()


def hash_of(entry: LogEntry) -> bytes:
    """Return the hash of an entry, as stored in the table `seal`."""
    hasher = blake3(_SEALED.pack(entry.index, entry.term, entry.kind))
    return hasher.update(entry.data).digest(_SEAL_BYTES)


def _lost(connection: SqliteConnection) -> tuple[int, frozenset[bytes]]:
    """Return what is recorded about lost entries, or 0 and an empty set if none were ever lost.

    The values are the term from which the log is complete again (`HardState.whole_from`), and the nodes that may have
    been voters before that term (`LogStart.voters_before`).
    """
    if connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'lost'").fetchone() is None:
        return 0, frozenset()
    whole_from, voters = connection.execute("SELECT whole_from, voters FROM lost").fetchone()
    return whole_from, frozenset(voters[at : at + NodeId.size] for at in range(0, len(voters), NodeId.size))
