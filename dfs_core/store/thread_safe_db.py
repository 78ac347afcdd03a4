"""A SQLite database with a single connection, shared by all threads."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import TypeVar

from dfs_core.db.connection import (
    SqliteConnection,
    check_pages,
    checkpoint,
    open_writable,
    transaction,
    translate_errors,
)
from dfs_core.db.unused_space import UnusedSpace
from dfs_core.db.writer import ReconnectingWriter
from dfs_core.errors import StoreFull
from dfs_core.store.durable_io import DiskReserve, using_reserve

Result = TypeVar("Result")


class SharedDatabase:
    """A SQLite database whose single connection is guarded by a lock.

    All methods except `write_using_reserve` do blocking I/O and may be called from any thread.
    """

    def __init__(
        self, path: Path, *, marker: int, schema_version: int, schema: Sequence[str], synced: bool = True
    ) -> None:
        """Open or create the database with `open_writable`.

        Raises FileDamaged if it is damaged, and StoreError if it is otherwise unusable.
        """
        self.path = path
        self.reserve: DiskReserve | None = None  # set by a running node
        self._lock = threading.RLock()
        connection = open_writable(path, marker=marker, schema_version=schema_version, schema=schema, durable=synced)
        self._connection = ReconnectingWriter(connection, path, durable=synced)
        self.unused_space = UnusedSpace(self._connection, self._lock)

    @contextmanager
    def reading(self) -> Iterator[SqliteConnection]:
        """Lock and yield the connection for a query. SQLite errors are raised as StoreError."""
        with self._lock, translate_errors(self.path):
            yield self._connection

    @contextmanager
    def writing(self) -> Iterator[SqliteConnection]:
        """Lock and yield the connection in a transaction, which commits on exit or rolls back on an exception.

        Raises StoreFull, without changing anything, if the disk is full, and StoreError for other SQLite errors.
        """
        with self._lock:
            try:
                with translate_errors(self.path), transaction(self._connection):
                    yield self._connection
            except StoreFull:
                checkpoint(self._connection, self.path)  # so that the next attempt may need no new space
                raise

    async def write_using_reserve(self, write: Callable[..., Result], *arguments: object) -> Result:
        """Run a blocking write to this database in a thread. If the disk is full, it may use the reserve file."""
        return await using_reserve(self.reserve, lambda: asyncio.to_thread(write, *arguments))

    def check(self) -> None:
        """Read and verify all pages. Raises FileDamaged if one is damaged, and StoreError if the file is unusable."""
        with self._lock:
            check_pages(self._connection, self.path)

    def close(self) -> None:
        """Close the database. Idempotent. Afterwards, all other calls raise StoreError."""
        with self._lock, translate_errors(self.path):
            self._connection.close()
