"""A vault's record of its restore points, and of the chunks that they need. It is a part of `held.sqlite`.

Restore points are numbered in the order in which they were offered (`serial`). Consecutive ones share nearly all their
chunks, so a chunk has one row, with the range of restore points that need it: from `since` up to but excluding `until`.
The rows without an end are the *open list*. Full nodes edit it, and an offer makes it the list of a new restore point.
An edit therefore never changes what an earlier restore point needs.

`found` says whether the vault has the chunk. A restore point is intact if it has no row without it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from pathlib import Path

import msgspec

from dfs_core.db.connection import SqliteConnection, open_readonly, translate_errors
from dfs_core.model.audit.address_prefixes import bounds, with_prefix
from dfs_core.model.ids import partition_bounds, runs_of
from dfs_core.model.receipt import Receipt
from dfs_core.store.hold.deletion_hold_index import MARKER, NEWEST_COMPLETE, OPEN, SCHEMA_VERSION, DeletionHoldIndex

RECEIPTS_MAX = 256  # in one listing; there are more only while a partner vault is far behind
PENDING_MAX = 4096  # a full vault completes nothing, so its offers are discarded when there are this many
PAGE_ROWS = 4096
_IN_POINT = "since <= ?1 AND until > ?1"
_NEXT_SERIAL = "SELECT ifnull(max(serial), 0) + 1 FROM point"
_ENDED = f"until <= ?1 AND until < {OPEN}"  # the second term lets SQLite use the index `needed_ended`
# A chunk that is not held yet gets its whole hold when the cluster deletes it.
RESTART_HOLD = (
    f"INSERT OR REPLACE INTO superseded SELECT address, ?2 FROM needed CROSS JOIN held USING (address) WHERE {_ENDED}"
)


class RestorePointIndex:
    """Reads and writes the restore points. All methods do blocking I/O, and raise as those of `DeletionHoldIndex`."""

    def __init__(self, index: DeletionHoldIndex) -> None:
        self._index = index
        self._searched: dict[int, str] | None = None  # the table `searched`, once it was read

    def receipts(self) -> list[Receipt]:
        """Return the receipts of the complete restore points that are not superseded, newest first."""
        with self._index.reading() as connection:
            return _receipts(connection)

    def last_offer(self) -> Receipt | None:
        """Return the restore point that was offered last, complete or not."""
        with self._index.reading() as connection:
            row = connection.execute("SELECT receipt FROM point ORDER BY serial DESC LIMIT 1").fetchone()
        return msgspec.msgpack.decode(row[0], type=Receipt) if row else None

    def size(self) -> int:
        """Return the number of rows."""
        with self._index.reading() as connection:
            query = "SELECT (SELECT count(*) FROM needed) + (SELECT count(*) FROM point)"
            return int(connection.execute(query).fetchone()[0])

    def needed_among(self, addresses: Iterable[bytes]) -> list[bytes]:
        """Return those of `addresses` that a restore point needs on this vault."""
        query = "SELECT 1 FROM needed WHERE address = ?"
        with self._index.reading() as connection:
            return [each for each in addresses if connection.execute(query, (each,)).fetchall()]

    # -- the open list

    def pages(self, prefix: str = "") -> Iterator[list[bytes]]:
        """Yield the addresses of the open list that have `prefix`, in order."""
        first, last = bounds(prefix)
        query = f"SELECT address FROM needed WHERE address BETWEEN ?2 AND ?3 AND {_IN_POINT} ORDER BY address LIMIT ?4"
        while True:
            with self._index.reading() as connection:
                page = [address for (address,) in connection.execute(query, (OPEN - 1, first, last, PAGE_ROWS))]
            yield page
            if len(page) < PAGE_ROWS:
                return
            first = page[-1] + b"\0"

    def replace(self, prefixes: Sequence[str], addresses: Sequence[bytes]) -> None:
        """Replace the parts `prefixes` of the open list by the sorted `addresses`."""
        with self._index.writing() as connection:
            (serial,) = connection.execute(_NEXT_SERIAL).fetchone()
            for prefix in prefixes:
                added = set(with_prefix(addresses, prefix))
                for page in self.pages(prefix):
                    removed = [(address, serial) for address in page if address not in added]
                    connection.executemany("DELETE FROM needed WHERE address = ? AND since = ?", removed)
                    connection.executemany("UPDATE needed SET until = ?2 WHERE address = ?1", removed)
                    added.difference_update(page)
                connection.executemany(
                    f"INSERT INTO needed VALUES (?, ?, {OPEN}, 0) ON CONFLICT DO UPDATE SET until = {OPEN}",
                    [(address, serial) for address in sorted(added)],
                )

    def add_offer(self, offer: Receipt) -> None:
        """Add a pending restore point, which needs the chunks of the open list."""
        with self._index.writing() as connection:
            connection.execute(f"INSERT INTO point VALUES (({_NEXT_SERIAL}), 0, ?)", (msgspec.msgpack.encode(offer),))

    def count_pending(self) -> int:
        with self._index.reading() as connection:
            return int(connection.execute("SELECT count(*) FROM point WHERE NOT is_complete").fetchone()[0])

    def discard_pending(self) -> None:
        """Delete the pending restore points, and reset the open list to that of the newest complete one."""
        with self._index.writing() as connection:
            connection.execute("DELETE FROM point WHERE NOT is_complete")
            connection.execute(f"DELETE FROM needed WHERE since > {NEWEST_COMPLETE}")
            connection.execute(f"UPDATE needed SET until = {OPEN} WHERE until > {NEWEST_COMPLETE} AND until < {OPEN}")

    # -- completing and superseding

    def newest_pending(self, below: int = OPEN) -> int:
        """Return the highest serial number of a pending restore point that is less than `below`, or 0."""
        query = "SELECT ifnull(max(serial), 0) FROM point WHERE NOT is_complete AND serial < ?"
        with self._index.reading() as connection:
            return int(connection.execute(query, (below,)).fetchone()[0])

    def newest_complete(self) -> int:
        """Return the serial number of the newest complete restore point, or 0."""
        with self._index.reading() as connection:
            return int(connection.execute(f"SELECT {NEWEST_COMPLETE}").fetchone()[0])

    def not_found(self, serial: int, limit: int) -> dict[bytes, int]:
        """Return chunks of a restore point that were not found yet, each with the first restore point that needs it."""
        query = f"SELECT address, since FROM needed WHERE found = 0 AND {_IN_POINT} ORDER BY since LIMIT ?2"
        with self._index.reading() as connection:
            return dict(connection.execute(query, (serial, limit)).fetchall())

    def searched(self) -> dict[int, str]:
        """Return the checksums that partitions had when all their found chunks were last looked for."""
        if self._searched is None:
            with self._index.reading() as connection:
                self._searched = dict(connection.execute("SELECT partition, checksum FROM searched").fetchall())
        return self._searched

    def set_searched(self, checksums: Mapping[int, str]) -> None:
        with self._index.writing() as connection:
            connection.executemany("REPLACE INTO searched VALUES (?, ?)", checksums.items())
        self._searched = self.searched() | dict(checksums)

    def found_in(self, partitions: Sequence[int]) -> Iterator[list[bytes]]:
        """Yield the addresses in `partitions` that count as found, in pages."""
        query = "SELECT address FROM needed WHERE address BETWEEN ? AND ? AND found ORDER BY address LIMIT ?"
        page: list[bytes] = []
        for run in runs_of(partitions):
            first, last = partition_bounds(run[0])[0], partition_bounds(run[-1])[1]
            while True:
                with self._index.reading() as connection:
                    page += [address for (address,) in connection.execute(query, (first, last, PAGE_ROWS - len(page)))]
                if len(page) < PAGE_ROWS:
                    break
                yield page
                first, page = page[-1] + b"\0", []
        yield page

    def complete(self, serial: int, wall_ms: int) -> bool:
        """Complete a pending restore point, and discard the pending ones before it. Return whether it is intact."""
        with self._index.writing() as connection:
            if not _is_intact(connection, serial):
                return False
            (data,) = connection.execute("SELECT receipt FROM point WHERE serial = ?", (serial,)).fetchone()
            receipt = msgspec.structs.replace(msgspec.msgpack.decode(data, type=Receipt), completed_ms=wall_ms)
            connection.execute("REPLACE INTO point VALUES (?, 1, ?)", (serial, msgspec.msgpack.encode(receipt)))
            connection.execute("DELETE FROM point WHERE NOT is_complete AND serial < ?", (serial,))
        return True

    def supersede_before(self, offer: tuple[bytes, int], up_s: float) -> None:
        """Give up the restore points before the complete one `offer`, whose hold begins at running time `up_s`."""
        with self._index.writing() as connection:
            points = _complete_points(connection)
            serial = next((serial for serial, receipt in points if receipt.offer == offer), 0)
            if serial and serial > points[-1][0]:
                connection.execute(RESTART_HOLD, (serial, up_s))
                connection.execute(f"DELETE FROM needed WHERE {_ENDED}", (serial,))
                connection.execute("DELETE FROM point WHERE serial < ?", (serial,))


def _complete_points(connection: SqliteConnection) -> list[tuple[int, Receipt]]:
    """Return the newest complete restore points, newest first, and the oldest: all partner vaults have that one."""
    rows = connection.execute(
        "SELECT * FROM (SELECT serial, receipt FROM point WHERE is_complete ORDER BY serial DESC LIMIT ?)"
        " UNION SELECT * FROM (SELECT serial, receipt FROM point WHERE is_complete ORDER BY serial LIMIT 1)"
        " ORDER BY serial DESC",
        (RECEIPTS_MAX - 1,),
    ).fetchall()
    return [(serial, msgspec.msgpack.decode(data, type=Receipt)) for serial, data in rows]


def _is_intact(connection: SqliteConnection, serial: int) -> bool:
    query = f"SELECT 1 FROM needed WHERE found = 0 AND {_IN_POINT} LIMIT 1"
    return not connection.execute(query, (serial,)).fetchall()


def _receipts(connection: SqliteConnection) -> list[Receipt]:
    return [
        msgspec.structs.replace(receipt, is_intact=_is_intact(connection, serial))
        for serial, receipt in _complete_points(connection)
    ]


def read_receipts(path: Path) -> list[Receipt]:
    """Return `RestorePointIndex.receipts` from the `held.sqlite` at `path`. A running node may have the file open.

    Raises StoreError if the file cannot be read.
    """
    with (
        closing(open_readonly(path, marker=MARKER, schema_version=SCHEMA_VERSION)) as connection,
        translate_errors(path),
    ):
        is_old = not connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'point'").fetchall()
        return [] if is_old else _receipts(connection)
