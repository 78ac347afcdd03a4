"""Open and use an SQLite file whose loss or damage must not fail a command."""

from __future__ import annotations

import contextlib
import os
import sqlite3
import threading
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain
from pathlib import Path
from typing import Any

from dfs_core.client.tree import STATE_DIR
from dfs_core.errors import DfsError
from dfs_core.paths import home


def default_path(*names: str) -> Path | None:
    """Return the path of `names` in the client's state directory, or None if the user has no home directory."""
    try:
        return home().joinpath(STATE_DIR, *names)
    except DfsError:
        return None


_FETCH_ROWS = 256
_VALUES = "VALUES (?)"  # in a statement of `StateFile.write`
_PARAMETERS_MAX = 999  # in one statement, before SQLite 3.32


class StateFile:
    """A SQLite file for client state that dfs can rebuild. Methods do blocking I/O and never raise database errors.

    If the file cannot be used, reads return nothing, writes are dropped, and `error_text` has its path and the reason.
    Every SQLite call holds a lock. Without it, the file could be closed while a thread of a cancelled run is still
    reading, which would crash the process.
    """

    def __init__(self, path: Path | None, schema: str) -> None:
        """Open or create the database. `schema` is the SQL script that creates its tables."""
        self._path, self.error_text = path, "" if path else "there is no home directory"
        self._lock = threading.RLock()
        self._database: sqlite3.Connection | None = None
        try:
            self._database = _open(path, schema) if path is not None else None
        except (sqlite3.Error, OSError) as error:
            self._set_error(error)

    def read(self, query: str, *arguments: object) -> Iterator[tuple[Any, ...]]:
        """Yield the rows of a query. Stops early if the database is closed or fails."""
        found: sqlite3.Cursor | None = None
        rows: list[tuple[Any, ...]] = []
        while found is None or rows:
            yield from rows
            try:
                with self._lock:
                    if self._database is None:
                        return
                    found = found or self._database.execute(query, arguments)
                    rows = found.fetchmany(_FETCH_ROWS)
            except sqlite3.Error as error:
                self._handle_error(error)
                return

    def write(self, *changes: tuple[str, Iterable[Sequence[object]]]) -> None:
        """Execute each statement once for each of its parameter rows, all in one transaction.

        `VALUES (?)` stands for whole rows of any width, of which one statement then inserts many. That is much faster,
        because the thread has to wait for Python's global lock after each statement.
        """
        try:
            with self._lock:
                if self._database is not None:
                    with self._database:
                        for statement, rows in changes:
                            _execute_all(self._database, statement, rows)
        except sqlite3.Error as error:
            self._handle_error(error)

    def copy_to(self, other: StateFile) -> None:
        """Replace the content of `other` by that of this database."""
        try:
            with self._lock, other._lock:
                if self._database is not None and other._database is not None:
                    self._database.backup(other._database)
        except sqlite3.Error as error:
            other._handle_error(error)

    def close(self) -> None:
        """Close the file. Idempotent."""
        with self._lock:
            if self._database is not None:
                self._database.close()
                self._database = None

    @property
    def is_blocked(self) -> bool:
        """Whether the file exists but has failed, for example because the disk is full."""
        return bool(self.error_text) and self._path is not None and os.access(self._path, os.F_OK)

    def _handle_error(self, error: sqlite3.Error) -> None:
        self.close()
        if self._path is not None and _is_corruption(error):
            remove_database(self._path)  # the next run recreates it
        else:
            self._set_error(error)

    def _set_error(self, error: Exception) -> None:
        why = error.strerror if isinstance(error, OSError) else str(error)
        self.error_text = f"{self._path}: {why}"


def _execute_all(database: sqlite3.Connection, statement: str, rows: Iterable[Sequence[object]]) -> None:
    if _VALUES not in statement:
        database.executemany(statement, rows)
    elif rows := list(rows):
        places, count = f"({', '.join('?' * len(rows[0]))})", _PARAMETERS_MAX // len(rows[0])
        for start in range(0, len(rows), count):
            some = rows[start : start + count]
            values = f"VALUES {', '.join([places] * len(some))}"
            database.execute(statement.replace(_VALUES, values), [*chain.from_iterable(some)])


def _open(path: Path, schema: str) -> sqlite3.Connection:
    """Open the database, creating it if it is missing and recreating it if it is corrupt.

    Raises sqlite3.Error or OSError if it is locked, the disk is full, or permission is denied.
    """
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    try:
        return _open_database(path, schema)
    except sqlite3.Error as error:
        if not _is_corruption(error):
            raise
    remove_database(path)
    return _open_database(path, schema)


def _open_database(path: Path, schema: str) -> sqlite3.Connection:
    database = sqlite3.connect(path, timeout=5, check_same_thread=False)
    try:
        database.execute("PRAGMA journal_mode = WAL")
        database.execute("PRAGMA synchronous = NORMAL")
        database.executescript(schema)
    except BaseException:
        database.close()
        raise
    return database


def _is_corruption(error: Exception) -> bool:
    """Return whether `error` means that the database is corrupt, as opposed to locked, inaccessible or closed."""
    return getattr(error, "sqlite_errorcode", 0) & 0xFF in (sqlite3.SQLITE_CORRUPT, sqlite3.SQLITE_NOTADB)


def remove_database(path: Path) -> None:
    """Delete a SQLite database together with its WAL and shared-memory files, ignoring errors."""
    for suffix in ("", "-wal", "-shm"):
        with contextlib.suppress(OSError):
            path.with_name(path.name + suffix).unlink()
