"""The writing connection of a database whose file may be replaced while the node runs (`rewrite.py`)."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from pathlib import Path
from typing import Any

import apsw

from dfs_core.db.connection import Cursor, SqliteConnection, close_writable, reopen_writable, translate_errors
from dfs_core.errors import StoreError


class ReconnectingWriter:
    """A `SqliteConnection` that connects again when it is used after `disconnect`. The caller provides the lock.

    If that fails, for example on a full disk, the statement raises StoreError, and the next one tries again.
    """

    def __init__(
        self,
        connection: SqliteConnection,
        path: Path,
        *,
        durable: bool,
        configure: Callable[[apsw.Connection], None] = lambda _: None,
    ) -> None:
        """Take over a connection from `open_writable`. `configure` is called for it, and for each later one."""
        self.path = path
        self._durable = durable
        self._configure = configure
        self._is_closed = False
        self._connection: apsw.Connection | None = self._configured(connection)

    def _configured(self, connection: SqliteConnection) -> apsw.Connection:
        assert isinstance(connection, apsw.Connection)
        with translate_errors(self.path):
            self._configure(connection)
        return connection

    def connected(self) -> apsw.Connection:
        """Return SQLite's connection, which is valid only while the caller holds the lock."""
        if self._connection is None:
            if self._is_closed:
                raise StoreError(f"cannot use {self.path}: it was already closed")
            self._connection = self._configured(reopen_writable(self.path, durable=self._durable))
        return self._connection

    def disconnect(self) -> None:
        """Close the connection until its next use. If it was the last one, SQLite deletes the write-ahead log."""
        connection = self.connected()
        self._connection = None
        connection.close()

    @property
    def in_transaction(self) -> bool:
        return self.connected().in_transaction

    def execute(self, statement: str, values: Sequence[Any] = (), /) -> Cursor:
        return self.connected().execute(statement, values)

    def executemany(self, statement: str, rows: Iterable[Sequence[Any]], /) -> Cursor:
        return self.connected().executemany(statement, rows)

    def interrupt(self) -> None:
        self.connected().interrupt()

    def close(self) -> None:
        """Close the database permanently. Idempotent."""
        self._is_closed = True
        if self._connection is not None:
            close_writable(self._connection, self.path)
