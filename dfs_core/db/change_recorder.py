"""Record the rows that a connection changes, and repeat the changes in a copy, with SQLite's session extension."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import closing
from pathlib import Path

import apsw

from dfs_core.db import page_checksums
from dfs_core.errors import Refused

_TABLES_WITHOUT_KEY = (
    "SELECT name FROM sqlite_schema AS each WHERE type = 'table' AND name NOT LIKE 'sqlite_%'"
    " AND NOT EXISTS (SELECT 1 FROM pragma_table_info(each.name) WHERE pk)"
)
# One of these changes with all that a session misses: a new table, a replaced content, and another writer's commit.
_VERSIONS = ("schema_version", "user_version", "data_version")


class ChangeRecorder:
    """Records the changes from its creation on. Use it only between transactions, with the connection's lock."""

    def __init__(self, connection: apsw.Connection, name: str) -> None:
        """`name` is the database's name in messages."""
        keyless = connection.execute(_TABLES_WITHOUT_KEY).fetchall()
        assert not keyless, f"internal error: a session ignores tables without a primary key, such as {keyless}"
        self._connection = connection
        self._name = name
        self._versions = self._read_versions()
        self._session = self._new_session()
        # A `DELETE` without `WHERE` that was compiled earlier would bypass the session. This recompiles all statements.
        connection.authorizer = lambda *_: apsw.SQLITE_OK
        connection.authorizer = None

    def _read_versions(self) -> list[object]:
        return [self._connection.pragma(name) for name in _VERSIONS]

    def _new_session(self) -> apsw.Session:
        session = apsw.Session(self._connection, "main")
        session.attach()
        return session

    def take(self) -> bytes:
        """Return the changes since the last call. Raises Refused if the database has changed in any other way."""
        if self._read_versions() != self._versions:
            raise Refused(
                "changed", f"{self._name} was upgraded or replaced during its rewrite, which will start again"
            )
        changes = self._session.changeset()
        self._session.close()
        self._session = self._new_session()
        return changes

    def close(self) -> None:
        """Stop recording. Idempotent."""
        self._session.close()


def replay(changesets: Iterable[bytes], copy: Path) -> None:
    """Apply results of `ChangeRecorder.take` to a database that is not in use, and leave it in WAL mode. No fsync.

    Raises apsw.Error if a row is not as it was in the original before the change. After any error, discard the copy.
    """
    with closing(page_checksums.connect(copy, mode="rw")) as connection:
        connection.pragma("synchronous", "OFF")
        connection.pragma("journal_mode", "MEMORY")  # closing would not report a failed checkpoint
        connection.config(apsw.SQLITE_DBCONFIG_ENABLE_TRIGGER, 0)  # their effects are among the changes
        for changes in changesets:
            connection.execute("BEGIN")
            apsw.Changeset.apply(changes, connection)
            connection.execute("COMMIT")
        connection.execute("PRAGMA journal_mode = WAL").fetchall()
