"""The connections through which all catalog queries read.

Each query borrows a connection from the pool, so queries run in parallel with each other and with the applier, whose
open transaction they do not see. All statements in one `_borrowed()` block see the same state; a method with several
blocks may see newer entries in the later ones.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from dfs_core.catalog.schema import (
    check_rows,
    open_catalog,
)
from dfs_core.db.connection import SqliteConnection, record_damage, snapshot, translate_errors
from dfs_core.errors import StoreError


class ConnectionPool:
    """The read-only connections to one catalog. Each class of queries inherits from it."""

    def __init__(self, path: Path | str) -> None:
        """Open an existing catalog. Raises StoreError if it is missing or cannot be read."""
        self._path = Path(path)
        self._lock = threading.Condition(threading.Lock())
        self._closed = False
        self._is_disconnecting = False
        self._borrowed_count = 0
        self._checking: set[SqliteConnection] = set()  # the connections on which `check` is running
        self._idle: list[SqliteConnection] = [self._open()]

    def _open(self) -> SqliteConnection:
        return open_catalog(self._path)

    @contextmanager
    def _borrowed(self) -> Iterator[SqliteConnection]:
        """Borrow a connection from the pool and yield it in a read transaction."""
        with self._lock:
            if self._closed:
                raise StoreError(f"cannot query {self._path}: the catalog was already closed")
            connection = self._idle.pop() if self._idle else None
        if connection is None:
            connection = self._open()
        with self._lock:
            self._borrowed_count += 1
        try:
            with translate_errors(self._path), snapshot(connection):
                yield connection
        finally:
            with self._lock:
                self._borrowed_count -= 1
                if self._closed or self._is_disconnecting:
                    connection.close()
                    self._lock.notify()
                else:
                    self._idle.append(connection)

    def disconnect(self, wait_s: float) -> None:
        """Close all connections whose queries end within `wait_s`. Later queries open new ones."""
        with self._lock:
            while self._idle:
                self._idle.pop().close()
            self._is_disconnecting = True
            self._lock.wait_for(lambda: not self._borrowed_count, wait_s)
            self._is_disconnecting = False

    def close(self) -> None:
        """Close the reader. Running queries are allowed to finish, except `check`, which is interrupted."""
        with self._lock:
            self._closed = True
            idle = self._idle
            self._idle = []
        for connection in idle:
            connection.close()
        for connection in list(self._checking):
            with suppress(StoreError), translate_errors(self._path):  # the check may have just finished
                connection.interrupt()

    def check(self) -> None:
        """Verify all rows against the catalog's digest. Takes seconds per million rows.

        Raises FileDamaged if they do not match, and StoreError if the reader is closed.
        """
        with self._borrowed() as connection:
            self._checking.add(connection)
            try:
                check_rows(connection, self._path.name)
            except StoreError as error:
                raise record_damage(self._path, str(error)) from error
            finally:
                self._checking.remove(connection)
