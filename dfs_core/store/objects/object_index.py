"""A local SQLite index of the chunks in object storage, so that most lookups need no request.

An entry is *confirmed* (column `sure`) once the service has acknowledged the chunk. Before a chunk is written or
deleted, its entry is durably marked as unconfirmed. After a crash or a lost response, only the unconfirmed entries need
to be checked with the service.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import NamedTuple

from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.model.ids import Address
from dfs_core.store.thread_safe_db import SharedDatabase

_MARKER = int.from_bytes(b"dfsO", "big")
_SCHEMA = (
    "CREATE TABLE chunk (address BLOB PRIMARY KEY, size INTEGER NOT NULL, sure INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE TABLE listed (place TEXT NOT NULL) STRICT",  # gets one row once the index is complete for that location
)
_FOUND = "CREATE TEMP TABLE found (address BLOB PRIMARY KEY, size INTEGER NOT NULL) WITHOUT ROWID"


class Entry(NamedTuple):
    address: Address
    size_bytes: int
    confirmed: bool


class Totals(NamedTuple):
    """The number and total size of the chunks in object storage.

    `unconfirmed_bytes` is the size of the chunks for which it is not known whether the object storage has them.
    """

    chunks: int
    stored_bytes: int
    unconfirmed_bytes: int


class ObjectIndex(SharedDatabase):
    """The local index of the chunks in object storage.

    All methods do blocking I/O and may be called from any thread. Changes are durable when the call returns.
    """

    def __init__(self, path: Path, *, synced: bool) -> None:
        """Open or create the file. Raises StoreError if it is unusable."""
        try:
            super().__init__(path, marker=_MARKER, schema_version=1, schema=_SCHEMA, synced=synced)
        except (StoreFull, FileDamaged):  # the node rebuilds a damaged index by itself
            raise
        except StoreError as error:
            raise StoreError(
                f"{error}. You can also delete this index while the node is stopped: the next start rebuilds it"
            ) from error
        with self.reading():
            self._totals = self._count()

    def _count(self) -> Totals:
        row = self._connection.execute(
            "SELECT ifnull(sum(sure), 0), ifnull(sum(size * sure), 0), ifnull(sum(size * (1 - sure)), 0) FROM chunk"
        ).fetchone()
        return Totals(*row)

    # -- the whole index

    @property
    def totals(self) -> Totals:
        """The number and size of all indexed chunks."""
        return self._totals

    def covers(self, location: str) -> bool:
        """Return whether the index was built from a complete listing of `location`."""
        with self.reading():
            return self._connection.execute("SELECT 1 FROM listed WHERE place = ?", (location,)).fetchone() is not None

    # -- entries

    def find(self, address: Address) -> Entry | None:
        """Return the entry for a chunk, or None if the chunk is not in object storage."""
        with self.reading():
            return self._find(address)

    def _find(self, address: Address) -> Entry | None:
        row = self._connection.execute("SELECT size, sure FROM chunk WHERE address = ?", (address.digest,)).fetchone()
        return Entry(address, row[0], bool(row[1])) if row else None

    def page(self, after: Address | None, limit: int) -> list[Entry]:
        """Return up to `limit` entries following `after`, in address order."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT address, size, sure FROM chunk WHERE address > ? ORDER BY address LIMIT ?",
                (after.digest if after else b"", limit),
            ).fetchall()
        return [Entry(Address(digest), size, bool(sure)) for digest, size, sure in rows]

    def put(self, entry: Entry, *, capacity_bytes: int | None = None) -> bool:
        """Add or update an entry. Return False, and change nothing, if the total would exceed `capacity_bytes`."""
        with self.reading():
            before = self._find(entry.address)
            totals = _plus(_plus(self._totals, before, -1), entry, 1)
            if capacity_bytes is not None and totals.stored_bytes + totals.unconfirmed_bytes > capacity_bytes:
                return False
            self._connection.execute("INSERT OR REPLACE INTO chunk VALUES (?, ?, ?)", (entry[0].digest, *entry[1:]))
            self._totals = totals
        return True

    def remove(self, address: Address) -> None:
        """Remove the entry of a chunk that is no longer in object storage."""
        with self.reading():
            before = self._find(address)
            self._connection.execute("DELETE FROM chunk WHERE address = ?", (address.digest,))
            self._totals = _plus(self._totals, before, -1)

    # -- reconciling with a listing of the service

    def begin_listing(self) -> None:
        """Prepare for a new listing of the object storage, by emptying the temporary table that `add_listed` fills."""
        with self.reading():
            self._connection.execute("DROP TABLE IF EXISTS temp.found")
            self._connection.execute(_FOUND)

    def add_listed(self, chunks: Iterable[tuple[Address, int]]) -> None:
        """Add (address, size) pairs from the service's listing to a temporary table, for `end_listing`."""
        with self.writing():
            self._connection.executemany(
                "INSERT OR REPLACE INTO found VALUES (?, ?)", [(address.digest, size) for address, size in chunks]
            )

    def end_listing(self, location: str, changed: Callable[[], Collection[Address]]) -> list[Address]:
        """Update the index from the finished listing of `location`. Return the indexed chunks that were not listed.

        The returned chunks are marked as unconfirmed. `changed` is a callback that returns the chunks whose write or
        deletion began since `begin_listing`. The listing may be outdated for them, so their entries are left alone. No
        entry can change while the callback runs.
        """
        with self.writing():
            run = self._connection.execute
            run("CREATE TEMP TABLE changed (address BLOB PRIMARY KEY)")
            self._connection.executemany("INSERT INTO changed VALUES (?)", [(address.digest,) for address in changed()])
            run("DELETE FROM found WHERE address IN (SELECT address FROM changed)")
            run("INSERT OR REPLACE INTO chunk SELECT address, size, 1 FROM found")
            absent = "address NOT IN (SELECT address FROM found) AND address NOT IN (SELECT address FROM changed)"
            rows = run(f"UPDATE chunk SET sure = 0 WHERE {absent} RETURNING address").fetchall()
            run("DROP TABLE changed")
            run("DROP TABLE found")
            run("DELETE FROM listed")
            run("INSERT INTO listed VALUES (?)", (location,))
            self._totals = self._count()
        return [Address(row[0]) for row in rows]


def _plus(totals: Totals, entry: Entry | None, sign: int) -> Totals:
    if entry is None:
        return totals
    size_bytes = sign * entry.size_bytes
    if entry.confirmed:
        return totals._replace(chunks=totals.chunks + sign, stored_bytes=totals.stored_bytes + size_bytes)
    return totals._replace(unconfirmed_bytes=totals.unconfirmed_bytes + size_bytes)
