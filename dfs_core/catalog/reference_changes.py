"""Tell how the table `reference` has changed, so that summaries of it can be maintained instead of recomputed.

`ReferenceJournal` has the exact changes of the latest transactions, in memory. After a restart, a snapshot or an
overflow, `ReferenceView.changed_since` finds at least the affected partitions, through the catalog's own indexes.
"""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Collection, Iterable, Mapping
from functools import cached_property

import msgspec

from dfs_core.catalog.folder_target_copies import target_copies
from dfs_core.catalog.schema import ReferenceRow
from dfs_core.db.connection import SqliteConnection, batched_in_clauses
from dfs_core.limits import COPIES_DEFAULT
from dfs_core.model.audit.expected_summary import UNREFERENCED, ReferenceChange
from dfs_core.model.ids import partition_bounds, partition_of, split_addresses

CHANGES_MAX = 131_072  # about 20 MB

_TOTALS = ("chunks", "chunk_bytes", "unreferenced", "unreferenced_bytes")
_NEW_MANIFESTS = (
    "SELECT addresses FROM page WHERE version_id IN ("
    "SELECT version_id FROM version WHERE log_index > ?1 AND page_count > 0"
    " UNION SELECT snapshot_id FROM snapshot WHERE log_index > ?1"
    " UNION SELECT version_id FROM upload WHERE touched_ms >= ?2)"
    " UNION ALL SELECT root FROM snapshot WHERE log_index > ?1"
    " UNION ALL SELECT address FROM condemned WHERE log_index > ?1"
    " UNION ALL SELECT address FROM reference WHERE count = 0 AND unreferenced_ms >= ?2"
)


class ReferenceJournal:
    """The changes to the references that no reader has taken yet. It records nothing until `take` is first called.

    Only `take` and `is_empty` may be used outside the applier's thread.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._committed: deque[tuple[int, list[ReferenceChange]]] = deque()  # by the last log index of a transaction
        self._size = self._index = 0
        self._complete_after: int | None = None  # the log index after which no change is missing
        self._is_wanted = False
        self._connection: SqliteConnection | None = None  # set while a transaction is being recorded
        self._pending: list[ReferenceChange] = []
        self._copies_before: dict[bytes, int] = {}

    @property
    def is_empty(self) -> bool:
        """Whether no reference has changed since the last call of `take`."""
        return not self._committed and self._complete_after is None

    def begin(self, connection: SqliteConnection) -> None:
        """Begin a transaction, and forget one that was rolled back."""
        self._connection = connection if self._is_wanted else None
        self._pending, self._copies_before = [], {}

    def loaded(self, addresses: Collection[bytes], has_overrides: bool) -> None:
        """Note the target copies of chunks that are about to change."""
        if has_overrides:
            self._copies_before |= self._copies_of(addresses)

    def flushed(
        self, before: Mapping[bytes, ReferenceRow | None], after: Mapping[bytes, ReferenceRow], has_overrides: bool
    ) -> None:
        """Record the difference between these rows, which have just been written."""
        if self._connection is None:
            return
        copies_before, self._copies_before = self._copies_before, {}
        copies_after = self._copies_of(before) if has_overrides else {}
        for address, row in before.items():
            old, new = _entry(address, row, copies_before), _entry(address, after.get(address), copies_after)
            if old != new:
                self._pending += [(*entry, sign) for entry, sign in ((old, -1), (new, 1)) if entry is not None]
        if len(self._pending) > CHANGES_MAX:
            self._connection, self._pending = None, []

    def _copies_of(self, addresses: Collection[bytes]) -> dict[bytes, int]:
        found: dict[bytes, int] = {}
        if self._connection is not None:
            for among, batch in batched_in_clauses(addresses):
                found.update(target_copies(self._connection, _copies_setting(self._connection), among, batch))
        return found

    def commit(self, index: int) -> None:
        """End the transaction, which has advanced the catalog to the log entry `index`."""
        if index == self._index:
            return
        if self._connection is None or self._size + len(self._pending) > CHANGES_MAX:
            self.skip_to(index)
            return
        with self._lock:
            if self._pending:
                self._committed.append((index, self._pending))
            self._size, self._index, self._pending = self._size + len(self._pending), index, []

    def skip_to(self, index: int) -> None:
        """Record that the catalog has reached the log entry `index` through changes that are unknown."""
        with self._lock:
            self._committed.clear()
            self._size, self._index, self._complete_after = 0, index, index

    def take(self, after: int, up_to: int) -> list[ReferenceChange] | None:
        """Return the changes of the log entries after `after` and up to `up_to`, or None if some are unknown."""
        changes: list[ReferenceChange] = []
        with self._lock:
            self._is_wanted = True
            while self._committed and self._committed[0][0] <= up_to:
                index, each = self._committed.popleft()
                self._size -= len(each)
                changes += each if index > after else ()
            is_complete = (self._complete_after or 0) <= after and up_to <= self._index
            if (self._complete_after or 0) <= up_to:
                self._complete_after = None
        return changes if is_complete else None

    def has_reached(self, index: int) -> bool:
        """Return whether the transaction that ended at `index` was recorded. That happens just after its commit."""
        return self._index >= index


def _entry(address: bytes, row: ReferenceRow | None, copies: Mapping[bytes, int]) -> tuple[bytes, int, int] | None:
    return None if row is None else (address, row[1], copies.get(address, 0) if row[0] else UNREFERENCED)


def _copies_setting(connection: SqliteConnection) -> int:
    row = connection.execute("SELECT value FROM setting WHERE name = 'copies'").fetchone()
    return int(row[0]) if row else COPIES_DEFAULT


class CatalogPosition(msgspec.Struct, frozen=True, array_like=True):
    """A state of the catalog, with what is needed to find the references that have changed since.

    `basis` differs between catalogs whose references cannot be compared. `overrides` changes whenever the target copies
    of chunks in folders with their own number may have changed.
    """

    index: int = 0
    digest: bytes = b""
    log_ms: int = 0
    basis: str = ""
    overrides: str = ""


class ReferenceView:
    """The references at one moment. It is valid only within the read transaction of its connection."""

    def __init__(self, connection: SqliteConnection) -> None:
        self._connection = connection
        self.index: int
        self.index, self._digest = connection.execute("SELECT log_index, digest FROM applied").fetchone()
        self._counters: dict[str, int] = dict(connection.execute("SELECT name, value FROM counter"))

    @property
    def totals(self) -> tuple[int, ...]:
        """The number and size of the referenced chunks, then those of the unreferenced ones."""
        return tuple(self._counters.get(name, 0) for name in _TOTALS)

    @cached_property
    def position(self) -> CatalogPosition:
        def rows(query: str) -> list[object]:
            return self._connection.execute(query).fetchall()

        basis = rows("SELECT cluster FROM cluster"), rows("SELECT generation_id FROM generation ORDER BY number")
        overrides = ""
        if self._counters.get("folder_copies") or self._counters.get("chunk_copies"):
            counters = [self._counters.get(name) for name in ("version", "versions", "chunk_copies", "page_copies")]
            overrides = repr((counters, rows("SELECT * FROM folder_copies"), rows("SELECT * FROM recount")))
        log_ms = self._counters.get("log_ms", 0)
        return CatalogPosition(self.index, self._digest, log_ms, repr(basis), overrides)

    @cached_property
    def copies_setting(self) -> int:
        """The setting `copies` if the target of a chunk with its own number may depend on it, or else 0."""
        return _copies_setting(self._connection) if self._counters.get("chunk_copies") else 0

    def chunks_in(self, partitions: range) -> list[ReferenceChange]:
        """Return the chunks of `partitions` in address order, as the changes that would add them."""
        bounds = partition_bounds(partitions[0])[0], partition_bounds(partitions[-1])[1]
        query = (
            f"SELECT address, bytes, iif(count, 0, {UNREFERENCED}), 1 FROM reference"
            " WHERE address BETWEEN ? AND ? ORDER BY address"
        )
        rows = self._connection.execute(query, bounds).fetchall()
        if not self.copies_setting:
            return rows
        copies = dict(target_copies(self._connection, self.copies_setting, "BETWEEN ? AND ?", bounds))
        return [(address, size, number or copies.get(address, 0), 1) for address, size, number, _ in rows]

    def totals_in(self, partitions: Iterable[int]) -> tuple[int, ...]:
        """Return `totals` for these partitions only."""
        query = "SELECT count = 0, count(*), sum(bytes) FROM reference WHERE address BETWEEN ? AND ? GROUP BY count = 0"
        totals = [0, 0, 0, 0]
        for partition in partitions:
            for is_unreferenced, chunks, size_bytes in self._connection.execute(query, partition_bounds(partition)):
                totals[2 * is_unreferenced] += chunks
                totals[2 * is_unreferenced + 1] += size_bytes
        return tuple(totals)

    def changed_since(self, earlier: CatalogPosition, limit: int) -> set[int] | None:
        """Return the partitions whose references may have changed since `earlier`.

        Returns None if they are unknown, or more than `limit`. The result misses chunks whose deletion records were
        already dropped, so the caller must compare the totals.
        """
        now = self.position
        if earlier == now:
            return set()
        if earlier.index >= now.index or (earlier.basis, earlier.overrides) != (now.basis, now.overrides):
            return None
        changed: set[int] = set()
        cursor = self._connection.execute(_NEW_MANIFESTS, (earlier.index, earlier.log_ms))
        for (addresses,) in cursor:
            changed.update(map(partition_of, split_addresses(addresses)))
            if len(changed) > limit:
                cursor.close()
                return None
        return changed
