"""A SQLite file with one connection, which any thread may use."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from dfs_core.db.connection import Connection, check_pages, open_writable, transaction, translated


class SharedFile:
    """The open file. All methods block and may be called from any thread."""

    def __init__(
        self, path: Path, *, marker: int, schema_version: int, schema: Sequence[str], synced: bool = True
    ) -> None:
        """Open or create it, as `open_writable` does. FileDamaged, StoreError."""
        self.path = path
        self._lock = threading.Lock()
        self._connection = open_writable(
            path, marker=marker, schema_version=schema_version, schema=schema, synced=synced
        )

    @contextmanager
    def reading(self) -> Iterator[Connection]:
        """The connection, for a query. StoreError."""
        with self._lock, translated(self.path):
            yield self._connection

    @contextmanager
    def writing(self) -> Iterator[Connection]:
        """The connection in a transaction, which is committed at the end or rolled back by an exception.

        StoreFull: the disk is full and nothing was changed. StoreError.
        """
        with self._lock, translated(self.path), transaction(self._connection):
            yield self._connection

    def check(self) -> None:
        """Read all pages. FileDamaged, StoreError."""
        with self._lock:
            check_pages(self._connection, self.path)

    def close(self) -> None:
        """Close the file. Idempotent; other calls then raise StoreError."""
        with self._lock, translated(self.path):
            self._connection.close()
