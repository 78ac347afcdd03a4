"""A local list of the chunks in object storage, in SQLite, so that most questions need no request.

An entry is *sure* when the service confirmed the chunk. Before a chunk is put or deleted, its entry becomes unsure, on
disk. After a crash or a lost answer, the service is therefore asked about exactly these.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import NamedTuple

from dfs_core.errors import FileDamaged, StoreError, StoreFull
from dfs_core.model.ids import Address
from dfs_core.store.shared_db import SharedFile

_MARKER = int.from_bytes(b"dfsO", "big")
_SCHEMA = (
    "CREATE TABLE chunk (address BLOB PRIMARY KEY, size INTEGER NOT NULL, sure INTEGER NOT NULL) STRICT, WITHOUT ROWID",
    "CREATE TABLE listed (place TEXT NOT NULL) STRICT",  # one row once all chunks of that place are in the list
)
_FOUND = "CREATE TEMP TABLE found (address BLOB PRIMARY KEY, size INTEGER NOT NULL) WITHOUT ROWID"


class Entry(NamedTuple):
    address: Address
    size_bytes: int
    sure: bool


class Totals(NamedTuple):
    """`unsure_bytes`: of chunks that may be there or not."""

    chunks: int
    stored_bytes: int
    unsure_bytes: int


class ObjectIndex(SharedFile):
    """All methods block and may be called from any thread. Changes are on disk when the call returns."""

    def __init__(self, path: Path, *, synced: bool) -> None:
        """Open or create the file. StoreError: it cannot be used."""
        try:
            super().__init__(path, marker=_MARKER, schema_version=1, schema=_SCHEMA, synced=synced)
        except (StoreFull, FileDamaged):  # the node makes a damaged list again
            raise
        except StoreError as error:
            raise StoreError(
                f"{error}. It may also be removed while the node is stopped: the next start lists the chunks again"
            ) from error
        with self.reading():
            self._totals = self._count()

    def _count(self) -> Totals:
        row = self._connection.execute(
            "SELECT ifnull(sum(sure), 0), ifnull(sum(size * sure), 0), ifnull(sum(size * (1 - sure)), 0) FROM chunk"
        ).fetchone()
        return Totals(*row)

    # -- the whole

    @property
    def totals(self) -> Totals:
        """Of all entries."""
        return self._totals

    def covers(self, place: str) -> bool:
        """Whether it has all chunks of this place."""
        with self.reading():
            return self._connection.execute("SELECT 1 FROM listed WHERE place = ?", (place,)).fetchone() is not None

    # -- entries

    def find(self, address: Address) -> Entry | None:
        """None: the service has no such chunk."""
        with self.reading():
            return self._find(address)

    def _find(self, address: Address) -> Entry | None:
        row = self._connection.execute("SELECT size, sure FROM chunk WHERE address = ?", (address.digest,)).fetchone()
        return Entry(address, row[0], bool(row[1])) if row else None

    def page(self, after: Address | None, limit: int) -> list[Entry]:
        """Up to `limit` entries after `after`, in address order."""
        with self.reading():
            rows = self._connection.execute(
                "SELECT address, size, sure FROM chunk WHERE address > ? ORDER BY address LIMIT ?",
                (after.digest if after else b"", limit),
            ).fetchall()
        return [Entry(Address(digest), size, bool(sure)) for digest, size, sure in rows]

    def note(self, entry: Entry, *, capacity_bytes: int | None = None) -> bool:
        """Add or change an entry. False: nothing was changed, since this chunk would exceed `capacity_bytes`."""
        with self.reading():
            before = self._find(entry.address)
            totals = _plus(_plus(self._totals, before, -1), entry, 1)
            if capacity_bytes is not None and totals.stored_bytes + totals.unsure_bytes > capacity_bytes:
                return False
            self._connection.execute("INSERT OR REPLACE INTO chunk VALUES (?, ?, ?)", (entry[0].digest, *entry[1:]))
            self._totals = totals
        return True

    def remove(self, address: Address) -> None:
        """The service has no such chunk any more."""
        with self.reading():
            before = self._find(address)
            self._connection.execute("DELETE FROM chunk WHERE address = ?", (address.digest,))
            self._totals = _plus(self._totals, before, -1)

    # -- comparing with the service

    def begin_listing(self) -> None:
        """Forget what `found` was told."""
        with self.reading():
            self._connection.execute("DROP TABLE IF EXISTS temp.found")
            self._connection.execute(_FOUND)

    def found(self, chunks: Iterable[tuple[Address, int]]) -> None:
        """The service has these chunks, with their sizes."""
        with self.writing():
            self._connection.executemany(
                "INSERT OR REPLACE INTO found VALUES (?, ?)", [(address.digest, size) for address, size in chunks]
            )

    def end_listing(self, place: str, changed: Callable[[], Collection[Address]]) -> list[Address]:
        """Take over what was found at `place`. Those that were not found become unsure and are returned.

        `changed()`: the chunks whose change began since `begin_listing`; their entries stay. It is called when no
        other entry can change.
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
            run("INSERT INTO listed VALUES (?)", (place,))
            self._totals = self._count()
        return [Address(row[0]) for row in rows]


def _plus(totals: Totals, entry: Entry | None, sign: int) -> Totals:
    if entry is None:
        return totals
    size_bytes = sign * entry.size_bytes
    if entry.sure:
        return totals._replace(chunks=totals.chunks + sign, stored_bytes=totals.stored_bytes + size_bytes)
    return totals._replace(unsure_bytes=totals.unsure_bytes + size_bytes)
