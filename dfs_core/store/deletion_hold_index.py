"""`held.sqlite` of a vault: which chunks it still has although it was ordered to delete them, and when chunks arrived.

All times are *running time*: seconds during which this vault ran, by its monotonic clock, added up over its starts. It
is saved every few seconds, so a killed vault loses some, and no start adds any: what is held is never held shorter.
Wall clocks play no part. `clock` only notes from time to time what the wall clock said, to translate a date that the
owner gives.

If this file is lost or damaged, nothing else is: the chunks are where they were. The cluster then finds them again,
orders them away once more, and their hold starts anew. The arrivals of catalog snapshots have a second record
(`snapshot_arrivals.py`).
"""

from __future__ import annotations

import logging
import math
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from dfs_core.db.connection import met_damaged, open_readonly, transaction, translated
from dfs_core.disk.errors import our_errors
from dfs_core.errors import FileDamaged
from dfs_core.model.ids import Address
from dfs_core.store.shared_db import SharedFile
from dfs_core.store.snapshot_arrivals import ArrivalNotes, Noted

HELD_NAME = "held.sqlite"
MARKER = int.from_bytes(b"dfsH", "big")
SCHEMA_VERSION = 1
_SCHEMA = (
    "CREATE TABLE life (one INTEGER PRIMARY KEY CHECK (one = 1), up_s REAL NOT NULL, hold_s REAL,"
    " snapshot INTEGER NOT NULL, snapshot_s REAL NOT NULL) STRICT",
    "INSERT INTO life VALUES (1, 0.0, NULL, 0, 0.0)",
    "CREATE TABLE clock (up_s REAL PRIMARY KEY, wall_s REAL NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE TABLE held (address BLOB PRIMARY KEY, size INTEGER NOT NULL, since_s REAL NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE INDEX held_since ON held (since_s)",
    "CREATE TABLE arrived (address BLOB PRIMARY KEY, up_s REAL NOT NULL) STRICT, WITHOUT ROWID",
    # the roots of catalog snapshots, with which everything else is found
    "CREATE TABLE root (address BLOB PRIMARY KEY, size INTEGER NOT NULL, up_s REAL NOT NULL, wall_s REAL NOT NULL)"
    " STRICT, WITHOUT ROWID",
)
_log = logging.getLogger(__name__)
_SINCE_EVER_S = -1.0  # before any running time
_RELEASED_S = -1e12  # held for so long that it is due at once
_CLOCK_S = 3600.0  # how often the wall clock is noted
JUMP_S = 30.0  # and whenever it moved by more than this against the running time


class Held(NamedTuple):
    chunks: int
    size_bytes: int


class Root(NamedTuple):
    """The root of a catalog snapshot that a vault has, and when it arrived there."""

    address: Address
    size_bytes: int
    age_s: float  # running time of the vault since then
    wall_s: float  # what its wall clock said


class HeldIndex(SharedFile):
    """All methods block and may be called from any thread. Changes are on disk when the call returns.

    StoreFull: the disk is full and nothing was changed. StoreError.
    """

    def __init__(self, path: Path) -> None:
        """Open or create the file. StoreError: it cannot be used."""
        super().__init__(path, marker=MARKER, schema_version=SCHEMA_VERSION, schema=_SCHEMA)
        self.notes = ArrivalNotes(path.parent)
        with self.reading() as connection:
            run = connection.execute
            self.up_s: float
            self.hold_s: float | None  # None: never set
            self.up_s, self.hold_s = run("SELECT up_s, hold_s FROM life").fetchone()
            # the newest known snapshot, and when this vault heard of it
            self.snapshot, self.snapshot_s = run("SELECT snapshot, snapshot_s FROM life").fetchone()
            self.held = Held(*run("SELECT count(*), ifnull(sum(size), 0) FROM held").fetchone())

    @contextmanager
    def _changing(self) -> Iterator[list[Held]]:
        """A transaction. What the block adds to the list is added to the totals."""
        moved: list[Held] = []
        with self.reading() as connection:
            with transaction(connection):
                yield moved
            self.held = Held(*map(sum, zip(self.held, *moved, strict=True)))

    def set_hold(self, hold_s: float) -> None:
        """Remember how long chunks are held, in case the settings are lost."""
        if hold_s != self.hold_s:
            with self._changing():
                self._connection.execute("UPDATE life SET hold_s = ?", (hold_s,))
            self.hold_s = hold_s

    def set_snapshot(self, number: int, up_s: float) -> None:
        """Note that another snapshot is the newest one now."""
        if number != self.snapshot:
            with self._changing():
                self._connection.execute("UPDATE life SET snapshot = ?, snapshot_s = ?", (number, up_s))
            self.snapshot, self.snapshot_s = number, up_s

    # -- time

    def save_time(self, up_s: float, wall_s: float, arrived: Mapping[Address, float]) -> None:
        """Save the running time, and when chunks arrived; the first arrival of a chunk counts."""
        rows = [(address.digest, at_s) for address, at_s in arrived.items()]
        with self._changing():
            run = self._connection.execute
            run("UPDATE life SET up_s = ?", (up_s,))
            self._connection.executemany("INSERT OR IGNORE INTO arrived VALUES (?, ?)", rows)
            last = run("SELECT up_s, wall_s FROM clock ORDER BY up_s DESC LIMIT 1").fetchone()
            if last is None or up_s - last[0] >= _CLOCK_S or abs(wall_s - last[1] - (up_s - last[0])) > JUMP_S:
                run("INSERT OR REPLACE INTO clock VALUES (?, ?)", (up_s, wall_s))
        self.up_s = up_s

    def up_at(self, wall_s: float) -> float:
        """The running time at a date by the wall clock.

        If the wall clock was set and showed it several times, the last time counts: what arrived later certainly did.
        """
        with self.reading():
            noted = self._connection.execute("SELECT up_s, wall_s FROM clock ORDER BY up_s DESC").fetchall()
        after_s = self.up_s
        found_s = 0.0
        for up_s, shown_s in noted:
            found_s = max(found_s, min(after_s, up_s + wall_s - shown_s))
            if shown_s <= wall_s:
                break
            after_s = up_s
        return found_s

    # -- what is held

    def which(self, addresses: Sequence[Address]) -> list[bool]:
        """Which of these chunks are held."""
        if not self.held.chunks:
            return [False] * len(addresses)
        with self.reading():
            ask = "SELECT 1 FROM held WHERE address = ?"
            return [self._connection.execute(ask, (each.digest,)).fetchone() is not None for each in addresses]

    def page(self, after: bytes, limit: int) -> list[Address]:
        """Up to `limit` held chunks after this address."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT address FROM held WHERE address > ? ORDER BY address LIMIT ?", (after, limit)
            ).fetchall()
        return [Address(digest) for (digest,) in rows]

    def hold(self, chunks: Mapping[Address, int], since_s: float) -> None:
        """Hold these chunks, with their sizes, from now on. Those that are held already stay as they are."""
        run = self._connection.execute
        with self._changing() as moved:
            for address, size_bytes in chunks.items():
                if run("SELECT 1 FROM held WHERE address = ?", (address.digest,)).fetchone() is None:
                    run("INSERT INTO held VALUES (?, ?, ?)", (address.digest, size_bytes, since_s))
                    moved.append(Held(1, size_bytes))

    def take_back(self, addresses: Sequence[Address]) -> list[bool]:
        """Hold these chunks no longer, because they were stored again. Returns which were held."""
        with self._changing() as moved:
            return [self._remove(address, moved) for address in addresses]

    def _remove(self, address: Address, moved: list[Held]) -> bool:
        row = self._connection.execute("SELECT size FROM held WHERE address = ?", (address.digest,)).fetchone()
        if row is None:
            return False
        self._connection.execute("DELETE FROM held WHERE address = ?", (address.digest,))
        moved.append(Held(-1, -row[0]))
        return True

    def next_due(self) -> float:
        """The running time at which the next hold ends; infinity if nothing is held."""
        with self.reading():
            (since_s,) = self._connection.execute("SELECT min(since_s) FROM held").fetchone()
        return math.inf if since_s is None else float(since_s) + (self.hold_s or 0.0)

    def due(self, up_s: float, limit: int) -> list[Address]:
        """Chunks whose hold has ended at this running time, those that were ordered away first."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT address FROM held WHERE since_s <= ? ORDER BY since_s LIMIT ?",
                (up_s - (self.hold_s or 0.0), limit),
            ).fetchall()
        return [Address(digest) for (digest,) in rows]

    def forget(self, addresses: Sequence[Address]) -> None:
        """These chunks are deleted."""
        with self._changing() as moved:
            for address in addresses:
                self._remove(address, moved)
                self._connection.execute("DELETE FROM arrived WHERE address = ?", (address.digest,))
                gone = "DELETE FROM root WHERE address = ? RETURNING 1"
                if self._connection.execute(gone, (address.digest,)).fetchall():
                    self.notes.remove(address)

    def chosen(self, deleted_s: float | None = None, arrived_s: float | None = None, *, release: bool = False) -> Held:
        """What was ordered away after one running time, and had arrived after another. None: at any time.

        A chunk whose arrival is not known counts as old. `release`: what was chosen is due now.
        """
        which, times = "since_s > ?", [_SINCE_EVER_S if deleted_s is None else max(deleted_s, _SINCE_EVER_S)]
        if arrived_s is not None:
            which += " AND address IN (SELECT address FROM arrived WHERE up_s > ?)"
            times.append(arrived_s)
        with self._changing():
            run = self._connection.execute
            found = Held(*run(f"SELECT count(*), ifnull(sum(size), 0) FROM held WHERE {which}", times).fetchone())
            if release:
                run(f"UPDATE held SET since_s = ? WHERE {which}", (_RELEASED_S, *times))
        return found

    def by_day(self) -> list[tuple[int, Held]]:
        """What was ordered away by its age in days of running time, the newest first."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT CAST((life.up_s - since_s) / 86400 AS INTEGER) AS day, count(*), sum(size) FROM held, life"
                " WHERE since_s > ? GROUP BY day ORDER BY day",
                (_SINCE_EVER_S,),
            ).fetchall()
        return [(day, Held(chunks, size_bytes)) for day, chunks, size_bytes in rows]

    # -- catalog snapshots

    def add_root(self, root: Address, size_bytes: int, up_s: float, wall_s: float) -> None:
        """Note the arrival of a snapshot's root; the first one counts, also if it is told later."""
        self.add_roots([(root, up_s, Noted(size_bytes, wall_s))])

    def add_roots(self, arrived: Iterable[tuple[Address, float, Noted]]) -> None:
        """As `add_root`, for several roots with the running times of their arrivals."""
        with self._changing():
            run = self._connection.execute
            for root, up_s, noted in arrived:
                known = run("SELECT up_s FROM root WHERE address = ?", (root.digest,)).fetchone()
                if known is None or up_s < known[0]:
                    run("INSERT OR REPLACE INTO root VALUES (?, ?, ?, ?)", (root.digest, noted[0], up_s, noted[1]))
                    self.notes.add(root, noted)

    def compare_notes(self) -> dict[Address, Noted]:
        """The roots that only the second record has. It gets those that it lacks."""
        noted = self.notes.read()
        with self.reading():
            rows = self._connection.execute("SELECT address, size, wall_s FROM root").fetchall()
        known = {Address(digest): Noted(size_bytes, wall_s) for digest, size_bytes, wall_s in rows}
        for root in known.keys() - noted.keys():
            self.notes.add(root, known[root])
        return {root: noted[root] for root in noted.keys() - known.keys()}

    def oldest_root(self) -> float:
        """When the oldest root arrived, by the wall clock; 0: there is none."""
        with self.reading():
            row = self._connection.execute("SELECT wall_s FROM root ORDER BY up_s LIMIT 1").fetchone()
        return row[0] if row else 0.0


def open_held(path: Path) -> HeldIndex:
    """The index at `path`. A damaged one is moved to quarantine and begun anew. StoreError."""
    try:
        return HeldIndex(path)
    except FileDamaged as error:
        _log.error("what was held counts as stored again: %s", error)
        with our_errors(path):
            for name in (path.name, f"{path.name}-wal", f"{path.name}-shm"):
                with suppress(FileNotFoundError):
                    path.with_name(name).rename(path.parent / "quarantine" / f"{name}.{time.time_ns():x}")
        met_damaged.pop(str(path), None)
        return HeldIndex(path)


def read_roots(path: Path, skip: int = 0, limit: int = -1) -> list[Root]:
    """The roots in the file at `path`, which a node may have open, the newest first. StoreError."""
    with closing(open_readonly(path, marker=MARKER, schema_version=SCHEMA_VERSION)) as connection, translated(path):
        rows = connection.execute(
            "SELECT address, size, life.up_s - root.up_s, wall_s FROM root, life"
            " ORDER BY root.up_s DESC, address LIMIT ? OFFSET ?",
            (limit, skip),
        ).fetchall()
    return [Root(Address(digest), size, max(0.0, age_s), wall_s) for digest, size, age_s, wall_s in rows]
