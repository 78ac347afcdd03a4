"""A vault's `held.sqlite`: which deleted chunks it still retains (holds), and when chunks and snapshots arrived.

All times are *running time*: the seconds for which this vault has run, measured by its monotonic clock and summed over
all its starts. The running time is saved periodically, so a vault that is killed loses a little of it, but it never
jumps ahead. A hold can therefore last longer than configured, but never shorter. Wall clocks do not affect holds. The
table `clock` samples the wall clock only so that a date given by the vault's owner can be converted to running time.

A held chunk is freed when its hold has expired, unless a complete restore point needs it (`restore_point_index.py`).
Its hold then begins again when the last such restore point is superseded.

If this file is lost or damaged, no data is lost: the chunks are still in place. The cluster finds them, deletes them
once more, and their hold starts again. The leader offers the restore point again. The arrivals of catalog snapshots are
also recorded in separate files (`snapshot_arrival_times.py`).
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.db.connection import damaged_files, open_readonly, translate_errors
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import FileDamaged
from dfs_core.model.ids import Address, partition_of
from dfs_core.store.hold.snapshot_arrival_times import TICK_S, ArrivalFiles, RootArrival
from dfs_core.store.thread_safe_db import SharedDatabase

HELD_NAME = "held.sqlite"
MARKER = int.from_bytes(b"dfsH", "big")
SCHEMA_VERSION = 1
_SCHEMA = (
    # the total running time, the setting `hold`, and the newest known snapshot with the time at which it became known
    "CREATE TABLE life (one INTEGER PRIMARY KEY CHECK (one = 1), up_s REAL NOT NULL, hold_s REAL,"
    " snapshot INTEGER NOT NULL, snapshot_s REAL NOT NULL) STRICT",
    "INSERT INTO life VALUES (1, 0.0, NULL, 0, 0.0)",
    "CREATE TABLE clock (up_s REAL PRIMARY KEY, wall_s REAL NOT NULL) STRICT, WITHOUT ROWID",
    # `since_s` is the running time at which the chunk's deletion was ordered
    "CREATE TABLE held (address BLOB PRIMARY KEY, size INTEGER NOT NULL, since_s REAL NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE INDEX held_since ON held (since_s)",
    # the running time at which a chunk arrived; a chunk without a row counts as old
    "CREATE TABLE arrived (address BLOB PRIMARY KEY, up_s REAL NOT NULL) STRICT, WITHOUT ROWID",
    # the root chunks of catalog snapshots, from which recovery starts
    "CREATE TABLE root (address BLOB PRIMARY KEY, size INTEGER NOT NULL, up_s REAL NOT NULL, wall_s REAL NOT NULL)"
    " STRICT, WITHOUT ROWID",
)
OPEN = 1 << 62  # the value of `needed.until` while the newest list has the chunk
# Created whenever they are missing, so that the file keeps its version and older releases can still open it.
_RESTORE_POINTS = (
    "CREATE TABLE IF NOT EXISTS point (serial INTEGER PRIMARY KEY, is_complete INTEGER NOT NULL,"
    " receipt BLOB NOT NULL) STRICT",
    "CREATE INDEX IF NOT EXISTS point_complete ON point (is_complete, serial)",
    "CREATE TABLE IF NOT EXISTS needed (address BLOB PRIMARY KEY, since INTEGER NOT NULL, until INTEGER NOT NULL,"
    " found INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS needed_not_found ON needed (since) WHERE found = 0",
    f"CREATE INDEX IF NOT EXISTS needed_ended ON needed (until) WHERE until < {OPEN}",
    # partitions in which each chunk that counts as found was there while the partition had this checksum
    "CREATE TABLE IF NOT EXISTS searched (partition INTEGER PRIMARY KEY, checksum TEXT NOT NULL) STRICT",
    # held chunks whose last restore point was superseded, and when
    "CREATE TABLE IF NOT EXISTS superseded (address BLOB PRIMARY KEY, up_s REAL NOT NULL) STRICT, WITHOUT ROWID",
)
NEWEST_COMPLETE = "(SELECT ifnull(max(serial), 0) FROM point WHERE is_complete = 1)"
IS_KEPT = f"EXISTS (SELECT 1 FROM needed WHERE needed.address = held.address AND since <= {NEWEST_COMPLETE})"
_log = logging.getLogger(__name__)
_SET_FOUND = "UPDATE needed SET found = ? WHERE address = ?"
_BEFORE_START_S = -1.0  # earlier than any running time
_RELEASED_S = -1e12  # so long ago that the hold has already expired
_CLOCK_SAMPLE_S = 3600.0  # the wall clock is sampled at this interval …
JUMP_S = 30.0  # … and whenever it jumps by more than this relative to the running time


class HeldCount(NamedTuple):
    chunks: int
    size_bytes: int


class SnapshotRoot(NamedTuple):
    """A catalog snapshot on a vault: its root (the chunk that lists all its other chunks), and when that arrived."""

    address: Address
    size_bytes: int
    age_s: float  # the vault's running time since the arrival
    wall_s: float  # the time of arrival by the vault's wall clock


class DeletionHoldIndex(SharedDatabase):
    """The database of a vault's deletion hold: held chunks, arrival times, and the running time.

    All methods do blocking I/O and may be called from any thread. Changes are durable when the call returns. They raise
    StoreFull, without changing anything, if the disk is full, and StoreError if the file is unusable.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the file. Raises StoreError if it is unusable."""
        super().__init__(path, marker=MARKER, schema_version=SCHEMA_VERSION, schema=_SCHEMA)
        self.arrival_files = ArrivalFiles(path.parent)
        with self.writing() as connection:
            for statement in _RESTORE_POINTS:
                connection.execute(statement)
        with self.reading() as connection:
            run = connection.execute
            self.up_s: float
            self.hold_s: float | None  # None if never set
            self.up_s, self.hold_s = run("SELECT up_s, hold_s FROM life").fetchone()
            # the newest known snapshot, and the running time at which it was last known to be current
            self.snapshot, self.snapshot_s = run("SELECT snapshot, snapshot_s FROM life").fetchone()
            self.held = HeldCount(*run("SELECT count(*), ifnull(sum(size), 0) FROM held").fetchone())

    @contextmanager
    def _changing(self) -> Iterator[list[HeldCount]]:
        """Run a transaction, and update the totals in `held` once it has committed.

        Yields a list, to which the caller appends the changes to those totals.
        """
        deltas: list[HeldCount] = []
        with self.reading():  # keeps the lock until the totals are updated
            with self.writing():
                yield deltas
            self.held = HeldCount(*map(sum, zip(self.held, *deltas, strict=True)))

    def set_hold(self, hold_s: float) -> None:
        """Save the duration of the hold, so that it survives the loss of the node's settings."""
        if hold_s != self.hold_s:
            with self._changing():
                self._connection.execute("UPDATE life SET hold_s = ?", (hold_s,))
            self.hold_s = hold_s

    def set_snapshot(self, number: int, up_s: float) -> None:
        """Record that catalog snapshot `number` is the newest one, unless that is already recorded.

        `up_s` is the current time, in seconds for which the vault has run.
        """
        if number != self.snapshot:
            with self._changing():
                self._connection.execute("UPDATE life SET snapshot = ?, snapshot_s = ?", (number, up_s))
            self.snapshot, self.snapshot_s = number, up_s

    # -- time

    def save_time(self, up_s: float, wall_s: float, arrived: Mapping[Address, float]) -> None:
        """Save the running time and the arrival times of chunks. Only a chunk's first arrival is kept."""
        rows = [(address.digest, at_s) for address, at_s in arrived.items()]
        with self._changing():
            run = self._connection.execute
            run("UPDATE life SET up_s = ?, snapshot_s = ?", (up_s, self.snapshot_s))
            self._connection.executemany("INSERT OR IGNORE INTO arrived VALUES (?, ?)", rows)
            last = run("SELECT up_s, wall_s FROM clock ORDER BY up_s DESC LIMIT 1").fetchone()
            if last is None or up_s - last[0] >= _CLOCK_SAMPLE_S or abs(wall_s - last[1] - (up_s - last[0])) > JUMP_S:
                run("INSERT OR REPLACE INTO clock VALUES (?, ?)", (up_s, wall_s))
        self.up_s = up_s

    def running_time_at(self, wall_s: float) -> float:
        """Convert the wall clock time `wall_s` to running time, the total seconds for which this vault had run by then.

        If the clock was set back, it may have shown `wall_s` more than once. The last occurrence is used, so that a
        chunk with a later running time certainly arrived after `wall_s`.
        """
        with self.reading():
            samples = self._connection.execute("SELECT up_s, wall_s FROM clock ORDER BY up_s DESC").fetchall()
        after_s = self.up_s
        found_s = 0.0
        for up_s, shown_s in samples:
            found_s = max(found_s, min(after_s, up_s + wall_s - shown_s))
            if shown_s <= wall_s:
                break
            after_s = up_s
        return found_s

    # -- held chunks

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        """Return for each of `addresses` whether the chunk is held."""
        if not self.held.chunks:
            return [False] * len(addresses)
        with self.reading():
            query = "SELECT 1 FROM held WHERE address = ?"
            return [self._connection.execute(query, (each.digest,)).fetchone() is not None for each in addresses]

    def page(self, after: bytes, limit: int) -> list[Address]:
        """Return up to `limit` addresses of held chunks following the digest `after`, in address order."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT address FROM held WHERE address > ? ORDER BY address LIMIT ?", (after, limit)
            ).fetchall()
        return [Address(digest) for (digest,) in rows]

    def hold(self, chunks: Mapping[Address, int], since_s: float) -> None:
        """Start a hold at running time `since_s` for `chunks` (address to size). Existing holds are not changed."""
        run = self._connection.execute
        with self._changing() as deltas:
            for address, size_bytes in chunks.items():
                if run("SELECT 1 FROM held WHERE address = ?", (address.digest,)).fetchone() is None:
                    run("INSERT INTO held VALUES (?, ?, ?)", (address.digest, size_bytes, since_s))
                    deltas.append(HeldCount(1, size_bytes))

    def cancel_hold(self, addresses: Sequence[Address]) -> list[bool]:
        """Cancel the hold on chunks that were stored again. Return for each chunk whether it was held."""
        with self._changing() as deltas:
            return [self._remove(address, deltas) for address in addresses]

    def _remove(self, address: Address, deltas: list[HeldCount]) -> bool:
        row = self._connection.execute("SELECT size FROM held WHERE address = ?", (address.digest,)).fetchone()
        if row is None:
            return False
        self._connection.execute("DELETE FROM held WHERE address = ?", (address.digest,))
        self._connection.execute("DELETE FROM superseded WHERE address = ?", (address.digest,))
        deltas.append(HeldCount(-1, -row[0]))
        return True

    def due(self, up_s: float, limit: int, from_s: float = -math.inf) -> dict[Address, float]:
        """Return up to `limit` chunks that may be freed at running time `up_s`, longest held first.

        Each comes with the beginning of its hold. Passing the last one as `from_s` skips the kept chunks before it.
        """
        with self.reading():
            rows = self._connection.execute(
                "SELECT address, since_s FROM held LEFT JOIN superseded USING (address) WHERE since_s BETWEEN ?1 AND ?2"
                f" AND (since_s = ?3 OR (ifnull(up_s, since_s) <= ?2 AND NOT {IS_KEPT})) ORDER BY since_s LIMIT ?4",
                (from_s, up_s - (self.hold_s or 0.0), _RELEASED_S, limit),
            ).fetchall()
        return {Address(digest): since_s for digest, since_s in rows}

    def forget(self, addresses: Sequence[Address]) -> None:
        """Remove all records of these chunks, after their bytes have been deleted."""
        with self._changing() as deltas:
            for address in addresses:
                self._remove(address, deltas)
                self._connection.execute(_SET_FOUND, (False, address.digest))
                self._connection.execute("DELETE FROM arrived WHERE address = ?", (address.digest,))
                delete_root = "DELETE FROM root WHERE address = ? RETURNING 1"
                if self._connection.execute(delete_root, (address.digest,)).fetchall():
                    self.arrival_files.remove(address)

    def set_found(self, addresses: Collection[bytes], is_found: bool) -> None:
        """Record whether the vault has these chunks. This matters only for those that a restore point needs."""
        with self.writing() as connection:
            connection.executemany(_SET_FOUND, [(is_found, address) for address in addresses])
            partitions = {(partition_of(address),) for address in addresses if is_found}
            connection.executemany("DELETE FROM searched WHERE partition = ?", partitions)

    def count_matching(
        self,
        deleted_s: float | None = None,
        arrived_s: float | None = None,
        *,
        release: bool = False,
        kept: bool = False,
    ) -> HeldCount:
        """Count the held chunks that were deleted after `deleted_s` and arrived after `arrived_s`.

        Both are running times; None means no limit. A chunk with an unknown arrival time counts as old. If `release` is
        set, the hold on the matching chunks expires immediately, even if a restore point needs them. If `kept` is set,
        only such chunks match.
        """
        condition, times = "since_s > ?", [_BEFORE_START_S if deleted_s is None else max(deleted_s, _BEFORE_START_S)]
        if arrived_s is not None:
            condition += " AND address IN (SELECT address FROM arrived WHERE up_s > ?)"
            times.append(arrived_s)
        if kept:
            condition += f" AND {IS_KEPT}"
        with self._changing():
            run = self._connection.execute
            found = HeldCount(
                *run(f"SELECT count(*), ifnull(sum(size), 0) FROM held WHERE {condition}", times).fetchone()
            )
            if release:
                run(f"UPDATE held SET since_s = ? WHERE {condition}", (_RELEASED_S, *times))
        return found

    def by_day(self) -> list[tuple[int, HeldCount]]:
        """Return the counts of held chunks grouped by days of running time since their deletion, newest first."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT CAST((life.up_s - since_s) / 86400 AS INTEGER) AS day, count(*), sum(size) FROM held, life"
                " WHERE since_s > ? GROUP BY day ORDER BY day",
                (_BEFORE_START_S,),
            ).fetchall()
        return [(day, HeldCount(chunks, size_bytes)) for day, chunks, size_bytes in rows]

    # -- catalog snapshots

    def add_root(self, root: Address, size_bytes: int, up_s: float, wall_s: float) -> bool:
        """Record that a snapshot root is here now. Returns False, and changes nothing, if its arrival is known.

        A vault that is killed loses running time, so `up_s` is raised above that of all earlier arrivals if necessary.
        """
        with self.reading() as connection:
            if connection.execute("SELECT 1 FROM root WHERE address = ?", (root.digest,)).fetchall():
                return False
            (last_s,) = connection.execute("SELECT max(up_s) FROM root").fetchone()
            up_s = up_s if last_s is None else max(up_s, last_s + TICK_S)
            self.add_roots([(root, up_s, RootArrival(size_bytes, wall_s))])
            self.arrival_files.append_to_order(root)
        return True

    def add_roots(self, arrived: Iterable[tuple[Address, float, RootArrival]]) -> None:
        """Record when the root chunks of catalog snapshots arrived. The earliest time wins, even if reported later.

        Each item is (the chunk's address, the vault's running time at its arrival, its size and wall clock time). An
        arrival that is only reported again keeps its place, because that running time is estimated from the wall clock.
        """
        with self._changing():
            run = self._connection.execute
            for root, up_s, arrival in arrived:
                known = run("SELECT up_s, wall_s FROM root WHERE address = ?", (root.digest,)).fetchone()
                if known is None or (up_s < known[0] and arrival.wall_s < known[1] - JUMP_S):
                    run("INSERT OR REPLACE INTO root VALUES (?, ?, ?, ?)", (root.digest, arrival[0], up_s, arrival[1]))
                    self.arrival_files.add(root, arrival)

    def back_up_order(self) -> None:
        """Write the order in which the snapshots arrived to the arrival files, in case this index is lost."""
        with self.reading() as connection:
            rows = connection.execute("SELECT address FROM root ORDER BY up_s, address DESC").fetchall()
            self.arrival_files.replace_order(Address(digest) for (digest,) in rows)

    def reconcile_arrival_files(self) -> dict[Address, RootArrival]:
        """Write the missing arrival files. Each records when one catalog snapshot arrived, in case this index is lost.

        Returns the arrivals that have a file but are not in the index, oldest first.
        """
        on_disk = self.arrival_files.read()
        with self.reading():
            rows = self._connection.execute("SELECT address, size, wall_s FROM root").fetchall()
        known = {Address(digest): RootArrival(size_bytes, wall_s) for digest, size_bytes, wall_s in rows}
        for root in known.keys() - on_disk.keys():
            self.arrival_files.add(root, known[root])
        return {root: arrival for root, arrival in on_disk.items() if root not in known}

    def oldest_root(self) -> float:
        """Return the wall clock time at which the oldest snapshot root arrived, or 0 if there is none."""
        with self.reading():
            row = self._connection.execute("SELECT wall_s FROM root ORDER BY up_s LIMIT 1").fetchone()
        return row[0] if row else 0.0


def open_hold_index(path: Path) -> DeletionHoldIndex:
    """Open the index at `path`. A damaged index is quarantined and replaced by an empty one.

    Raises StoreError if the file is unusable for another reason.
    """
    try:
        return DeletionHoldIndex(path)
    except FileDamaged as error:
        _log.error("the vault's list of deleted but held chunks is damaged, so they count as stored again: %s", error)
        with translate_os_errors(path):
            for name in (path.name, f"{path.name}-wal", f"{path.name}-shm"):
                with suppress(FileNotFoundError):
                    path.with_name(name).rename(path.parent / "quarantine" / f"{name}.{time.time_ns():x}")
        damaged_files.pop(str(path), None)
        return DeletionHoldIndex(path)


def read_roots(path: Path, skip: int = 0, limit: int = -1) -> list[SnapshotRoot]:
    """Return the snapshot roots in the index at `path`, newest first. A running node may have the file open.

    Raises StoreError if the file cannot be read.
    """
    with (
        closing(open_readonly(path, marker=MARKER, schema_version=SCHEMA_VERSION)) as connection,
        translate_errors(path),
    ):
        rows = connection.execute(
            "SELECT address, size, life.up_s - root.up_s, wall_s FROM root, life"
            " ORDER BY root.up_s DESC, address LIMIT ? OFFSET ?",
            (limit, skip),
        ).fetchall()
    return [SnapshotRoot(Address(digest), size, max(0.0, age_s), wall_s) for digest, size, age_s, wall_s in rows]
