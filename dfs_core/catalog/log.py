"""The replicated log on disk: entries, current term and vote.

    entry          the entries, by index
    term_start     the first index of each term, so that no start reads the whole log
    hard_state     one row: the highest term seen and the vote in it
    seal           the hash of each entry
    cut            one row: the first index kept, the term of the entry before it, and the configuration there
    lost           only after damage: from which term on the log is whole again, and who may have voted before

Raft relies on entries and votes being on disk, so every `save` is one synced transaction (WAL, `synchronous=FULL`).
Callers gather entries into one `save`; after a crash either all or none of them are there.

**Damage.** `seal` has a hash of each entry, which is compared whenever the entry is read: the checksums of pages do not
show that an older page has come back. `catalog.log_end` notices that the end of the log is missing.

Unlike the tables of the catalog, `entry` is an ordinary SQLite table with rowids: entries are up to 4 MiB long, always
appended, and not part of a digest. Reads use a connection of their own and never wait for a sync.
"""

from __future__ import annotations

import struct
import threading
from collections.abc import Collection, Generator, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from itertools import pairwise
from pathlib import Path

from blake3 import blake3

from dfs_core.catalog.log_end_marker import LogEnd, LogPosition
from dfs_core.db.connection import (
    Connection,
    check_pages,
    damaged,
    open_readonly,
    open_writable,
    snapshot,
    transaction,
    translated,
)
from dfs_core.errors import StoreError
from dfs_core.limits import MIB
from dfs_core.model.ids import NodeId
from dfs_core.model.raft_types import (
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

MARKER = int.from_bytes(b"dfsL", "big")
SCHEMA_VERSION = 1
_SEAL = 'CREATE TABLE seal ("index" INTEGER PRIMARY KEY, hash BLOB NOT NULL) STRICT'
SCHEMA = (
    'CREATE TABLE entry ("index" INTEGER PRIMARY KEY, term INTEGER NOT NULL, kind INTEGER NOT NULL, data BLOB NOT NULL)'
    " STRICT",
    # Finds the newest configuration at the start without reading the log.
    f'CREATE INDEX entry_configuration ON entry ("index") WHERE kind = {CONFIGURATION}',
    "CREATE TABLE term_start (first_index INTEGER PRIMARY KEY, term INTEGER NOT NULL) STRICT",
    "CREATE TABLE hard_state (one INTEGER PRIMARY KEY CHECK (one = 1), term INTEGER NOT NULL, vote BLOB) STRICT",
    "CREATE TABLE cut (one INTEGER PRIMARY KEY CHECK (one = 1), first_index INTEGER NOT NULL,"
    " before_term INTEGER NOT NULL, configuration BLOB NOT NULL) STRICT",
    _SEAL,
    "INSERT INTO hard_state VALUES (1, 0, NULL)",
    f"INSERT INTO cut VALUES (1, 1, 0, x'{Configuration().encode().hex()}')",
)


# Not in a new file: it is created when it is needed.
_LOST = (
    "CREATE TABLE IF NOT EXISTS lost"
    " (one INTEGER PRIMARY KEY CHECK (one = 1), whole_from INTEGER NOT NULL, voters BLOB NOT NULL) STRICT"
)
_COLUMNS = 'entry."index", term, kind, data'
_CHECKED_BYTES = 4 * MIB  # read at once
_SEALED, _SEAL_BYTES = struct.Struct(">QQB"), 16


@dataclass(frozen=True, slots=True)
class LoadedLog:
    """The state of the log at the start, as the Raft core needs it.

    `configurations` are (index, configuration), ascending: the one in force at the applied index and all later ones. A
    new log has one at index 0: the founder's, or an empty one.
    """

    hard_state: HardState
    start: LogStart
    configurations: tuple[tuple[int, Configuration], ...]

    @property
    def first_index(self) -> int:
        """The index of the first entry; for an empty log, of the next one."""
        return self.start.first_index

    @property
    def last_index(self) -> int:
        """The index of the newest entry; `first_index` - 1 for an empty log."""
        return self.start.last_index


class LogStore:
    """A node's log. All methods block and may be called from any thread; `save` from one at a time.

    StoreFull: the disk is full and nothing was written. StoreError: the file cannot be used.
    """

    def __init__(self, path: Path | str) -> None:
        self._path = Path(path)
        self._ends = [LogEnd(self._path.with_suffix(".end"))]
        is_new = not self._path.exists()
        self._writer = open_writable(
            self._path, marker=MARKER, schema_version=SCHEMA_VERSION, schema=SCHEMA, synced=True
        )
        self._reader = open_readonly(self._path, marker=MARKER, schema_version=SCHEMA_VERSION)
        self._writing, self._reading = threading.Lock(), threading.Lock()
        with translated(self._path):
            if not self._writer.execute("SELECT 1 FROM sqlite_schema WHERE name = 'seal'").fetchall():
                with transaction(self._writer):  # an older release has written it
                    self._writer.execute(_SEAL)
                    self._seal(LogEntry(*row) for row in self._writer.execute(f"SELECT {_COLUMNS} FROM entry"))
            self._begin_anew()
        before = self._ends[0].read()
        self.start = before.start if before is not None else 0  # the last start of the node here; 0: unknown
        reached = self.reached
        if before is not None and not is_new and reached.lacks(before):
            self.close()
            raise damaged(
                self._path,
                f"it ends at entry {reached.entry} in term {reached.term}, and has reached {before.entry} and"
                f" {before.term} before",
            )
        self.lost_term = before.term if before is not None and is_new else 0  # of a log that was here before
        if before is None:
            self._note_synced(reached)

    @property
    def reached(self) -> LogPosition:
        """How far the log goes on disk."""
        return LogPosition(self._last_index, self.term, self._voted, self.start)

    def _note_synced(self, reached: LogPosition) -> None:
        for end in self._ends:
            end.write_synced(reached)

    def _seal(self, entries: Iterable[LogEntry]) -> None:
        self._writer.executemany("INSERT INTO seal VALUES (?, ?)", ((each.index, hash_of(each)) for each in entries))

    def _begin_anew(self) -> None:
        """Load the log's limits and size from the file."""
        self.first_index: int
        self.before_term: int  # of the entry before the first one
        self.first_index, self.before_term = self._writer.execute("SELECT first_index, before_term FROM cut").fetchone()
        self.term: int  # the highest that is durable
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
        """The index of the newest entry; `first_index` - 1 for an empty log."""
        return self._last_index

    def found(self, configuration: Configuration) -> None:
        """Set the configuration before the first entry, when a cluster is created. Idempotent.

        StoreError: the log has entries, or another configuration.
        """
        data = configuration.encode()
        with self._writing, translated(self._path), transaction(self._writer):
            (found,) = self._writer.execute("SELECT configuration FROM cut").fetchone()
            if found == data:
                return
            if self._last_index != 0 or found != Configuration().encode():
                raise StoreError(f"{self._path} is the log of a cluster already")
            self._writer.execute("UPDATE cut SET configuration = ?", (data,))

    def begin_after_loss(
        self, place: SnapshotPlace, term: int, voters: Collection[bytes], entries: Sequence[LogEntry] = ()
    ) -> None:
        """Start a new log after the catalog's last entry, in a `term` in which this node has acknowledged nothing.

        `voters`: all that may have voted when the old log was lost. `entries`: those that follow, if any are known.
        """
        with self._writing, translated(self._path):
            with transaction(self._writer):
                self._begin_behind(place.index, place.term, place.configuration.encode())
                self._writer.execute("UPDATE hard_state SET term = ?, vote = NULL", (term,))
                self._lack_until(term, voters)
                if entries:
                    self._replace_from(entries)
            self._begin_anew()
            self._note_synced(self.reached)

    def doubt(self, voters: Collection[bytes], term: int) -> None:
        """Votes and entries may be missing here. `term`: one that was reached.

        `voters`: all that may have them; nobody if it is only a suspicion.
        """
        with self._writing, translated(self._path):
            term = max(term, self.term) + TERMS_SKIPPED
            with transaction(self._writer):
                self._writer.execute("UPDATE hard_state SET term = ?, vote = NULL", (term,))
                self._lack_until(term, voters)
            self._begin_anew()
            self._note_synced(self.reached)

    def _lack_until(self, term: int, voters: Collection[bytes]) -> None:
        """Runs in the caller's transaction."""
        self._writer.execute(_LOST)
        self._writer.execute("INSERT OR REPLACE INTO lost VALUES (1, ?, ?)", (term, b"".join(sorted(voters))))

    def begin_start(self, number: int, also: Path) -> None:
        """Note that this start of the node uses the log. `also`: another file that says how far it goes."""
        with self._writing:
            self.start = number
            self._note_synced(self.reached)
            with suppress(StoreError):
                second = LogEnd(also)
                before = second.read()
                (second.write_synced if before and self.reached.lacks(before) else second.write)(self.reached)
                self._ends.append(second)

    def is_whole(self) -> bool:
        """Whether the log has everything that this node acknowledged (`HardState.whole_from`)."""
        if self._whole_from:
            with self._reading, translated(self._path):
                (term,) = self._reader.execute("SELECT max(term) FROM term_start").fetchone()
            if (term or 0) >= self._whole_from:
                self._whole_from = 0
        return not self._whole_from

    def load(self, applied: int) -> LoadedLog:
        """The state for the Raft core, given the log index that the catalog has applied.

        FileDamaged: the catalog is ahead of the log, so the log has lost entries.
        """
        with self._reading, translated(self._path), snapshot(self._reader):
            term, vote = self._reader.execute("SELECT term, vote FROM hard_state").fetchone()
            first_index, before_term, before = self._reader.execute(
                "SELECT first_index, before_term, configuration FROM cut"
            ).fetchone()
            (newest,) = self._reader.execute('SELECT max("index") FROM entry').fetchone()
            terms = self._reader.execute("SELECT first_index, term FROM term_start ORDER BY first_index").fetchall()
            changes = [
                (entry.index, entry.data)
                for entry in self._sound(f'entry."index" IN (SELECT "index" FROM entry WHERE kind = {CONFIGURATION})')
            ]
            whole_from, voters = _lost(self._reader)
        last_index = first_index - 1 if newest is None else newest
        if not first_index - 1 <= applied <= last_index:
            raise damaged(
                self._path,
                f"it holds entries {first_index} to {last_index}, but the catalog has applied {applied}:"
                " this folder is not as it was left",
            )
        if term > max([before_term, *(each for _, each in terms)]) + TERM_JUMP_MAX:
            raise damaged(self._path, f"term {term} cannot be")
        history = [(first_index - 1, before), *changes]
        kept = [place for place, (index, _) in enumerate(history) if index <= applied][-1]
        return LoadedLog(
            HardState(term, vote, whole_from),
            LogStart(first_index, before_term, last_index, tuple(terms), applied, voters),
            tuple((index, Configuration.decode(data)) for index, data in history[kept:]),
        )

    def save(self, hard_state: HardState | None, entries: Sequence[LogEntry]) -> None:
        """Write the hard state, unless it is None, and entries, in one synced transaction. Idempotent.

        `entries` are contiguous and replace everything from their first index on. ValueError: there would be a gap, or
        they were compacted.
        """
        self._check(entries)
        with self._writing, translated(self._path):
            if entries and entries[-1].index < self._last_index:
                self._note_synced(self.reached._replace(entry=entries[-1].index))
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
            for end in self._ends:
                end.write(self.reached)

    def _check(self, entries: Sequence[LogEntry]) -> None:
        if entries and not self.first_index <= entries[0].index <= self._last_index + 1:
            raise ValueError(f"entry {entries[0].index} does not fit a log of {self.first_index} to {self._last_index}")
        if any(later.index != earlier.index + 1 for earlier, later in pairwise(entries)):
            raise ValueError("entries are not contiguous")

    def _replace_from(self, entries: Sequence[LogEntry]) -> int:
        """Runs in the caller's transaction. Returns the growth of the log in bytes."""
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
        self._seal(entries)
        return grown

    def _size_of(self, where: str, index: int) -> int:
        count, data_bytes = self._writer.execute(
            f"SELECT count(*), total(length(data)) FROM entry {where}", (index,)
        ).fetchone()
        return int(data_bytes) + int(count) * ENTRY_OVERHEAD_BYTES

    # -- compaction

    def tail_start(self, bytes_kept: int) -> int:
        """The first index such that it and all later entries have at most `bytes_kept` bytes in total."""
        start, room = self._last_index + 1, bytes_kept
        with self._reading, translated(self._path):
            rows = self._reader.execute('SELECT "index", length(data) FROM entry ORDER BY "index" DESC')
            for index, data_bytes in rows:
                room -= data_bytes + ENTRY_OVERHEAD_BYTES
                if room < 0:
                    break
                start = index
            rows.close()
        return start

    def cut(self, index: int) -> None:
        """Delete the entry at `index` and all earlier ones, but keep their newest configuration. Idempotent.

        ValueError: there is no such entry yet.
        """
        with self._writing, translated(self._path):
            if index < self.first_index:
                return
            if index > self._last_index:
                raise ValueError(f"the log ends at {self._last_index}, so it cannot be cut off at {index}")
            with transaction(self._writer):
                (term,) = self._writer.execute('SELECT term FROM entry WHERE "index" = ?', (index,)).fetchone()
                change = self._writer.execute(
                    f'SELECT data FROM entry WHERE kind = {CONFIGURATION} AND "index" <= ?'
                    ' ORDER BY "index" DESC LIMIT 1',
                    (index,),
                ).fetchone()
                gone = self._begin_behind(index, term, change[0] if change else None)
            self.first_index, self.before_term = index + 1, term
            self.size_bytes -= gone

    def _begin_behind(self, index: int, term: int, configuration: bytes | None) -> int:
        """Runs in the caller's transaction. Returns the number of deleted bytes."""
        gone = self._size_of('WHERE "index" <= ?', index)
        self._writer.execute('DELETE FROM entry WHERE "index" <= ?', (index,))
        self._writer.execute('DELETE FROM seal WHERE "index" <= ?', (index,))
        next_term = self._writer.execute('SELECT term FROM entry WHERE "index" = ?', (index + 1,)).fetchone()
        self._writer.execute("DELETE FROM term_start WHERE first_index <= ?", (index + 1,))
        if next_term is not None:
            self._writer.execute("INSERT INTO term_start VALUES (?, ?)", (index + 1, next_term[0]))
        self._writer.execute("UPDATE cut SET first_index = ?, before_term = ?", (index + 1, term))
        if configuration is not None:
            self._writer.execute("UPDATE cut SET configuration = ?", (configuration,))
        return gone

    def install(self, place: SnapshotPlace) -> None:
        """Start the log after a snapshot that the catalog has on disk. Idempotent.

        Later entries are kept if `keeps_tail` is set and the log contains the snapshot's last entry.
        """
        with self._writing, translated(self._path):
            self._note_synced(self.reached._replace(entry=min(self._last_index, place.index)))
            with transaction(self._writer):
                found = self._writer.execute('SELECT term FROM entry WHERE "index" = ?', (place.index,)).fetchone()
                cut_here = self._writer.execute(
                    "SELECT 1 FROM cut WHERE first_index = ? AND before_term = ?", (place.index + 1, place.term)
                ).fetchone()
                if not place.keeps_tail or (found != (place.term,) and cut_here is None):
                    self._writer.execute("DELETE FROM entry")
                    self._writer.execute("DELETE FROM seal")
                    self._writer.execute("DELETE FROM term_start")
                # Without voters, the configuration has not changed since the cluster was created.
                voting = place.configuration.encode() if place.configuration.voters else None
                self._begin_behind(place.index, place.term, voting)
            self._begin_anew()

    def read(self, low: int, high: int, bytes_max: int) -> list[LogEntry]:
        """The entries from `low` to `high` that fit in `bytes_max`, but at least one, contiguous.

        Empty if `low` is after the end or was truncated or compacted. FileDamaged: entries are missing.
        """
        entries: list[LogEntry] = []
        room = bytes_max
        with self._reading, translated(self._path), snapshot(self._reader):
            if low < self._reader.execute("SELECT first_index FROM cut").fetchone()[0]:
                return []
            found = self._sound('entry."index" BETWEEN ? AND ?', (low, high))
            for entry in found:
                if entry.index != low + len(entries):
                    raise damaged(self._path, f"it lacks entry {low + len(entries)}")
                room -= entry.size_bytes
                if room < 0 and entries:
                    break
                entries.append(entry)
            found.close()
        return entries

    def check(self) -> None:
        """Read all pages and entries. FileDamaged, StoreError."""
        with closing(open_readonly(self._path, marker=MARKER, schema_version=SCHEMA_VERSION)) as connection:
            check_pages(connection, self._path)
        at = self.first_index
        while entries := self.read(at, self._last_index, _CHECKED_BYTES):
            at = entries[-1].index + 1

    def _sound(self, where: str, values: Sequence[int] = ()) -> Generator[LogEntry]:
        """These entries, in order. FileDamaged: one is not as it was written."""
        rows = self._reader.execute(
            f'SELECT {_COLUMNS}, hash FROM entry LEFT JOIN seal USING ("index") WHERE {where} ORDER BY entry."index"',
            values,
        )
        for *row, seal in rows:
            entry = LogEntry(*row)
            if hash_of(entry) != seal:
                raise damaged(self._path, f"entry {entry.index} is not as it was written")
            yield entry

    def close(self) -> None:
        """Close the file. Idempotent."""
        with self._reading, self._writing, translated(self._path):
            self._reader.close()
            self._writer.close()
            for end in self._ends:
                end.close()


def hash_of(entry: LogEntry) -> bytes:
    """What `seal` has for this entry."""
    hasher = blake3(_SEALED.pack(entry.index, entry.term, entry.kind))
    return hasher.update(entry.data).digest(_SEAL_BYTES)


def _lost(connection: Connection) -> tuple[int, frozenset[bytes]]:
    """`HardState.whole_from` and `LogStart.voters_before`; 0 and nobody for a log that was never damaged."""
    if connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'lost'").fetchone() is None:
        return 0, frozenset()
    whole_from, voters = connection.execute("SELECT whole_from, voters FROM lost").fetchone()
    return whole_from, frozenset(voters[at : at + NodeId.size] for at in range(0, len(voters), NodeId.size))
