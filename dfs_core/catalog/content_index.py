"""Finds versions by their content.

Content tokens are random, so an index on them would change another page of the file with each stored version: with a
million versions, most of the work of storing a small file. The newest versions are therefore searched in the order of
the log, and added to the table `content` in large batches, sorted by token.

The table is not part of the catalog's logical content. Older programs do not maintain it: rows may be missing after
`content_upto`, and rows of deleted versions may remain, so each row is compared with its version.
"""

from __future__ import annotations

from dfs_core.catalog.schema import VERSION, Row, Rows
from dfs_core.db.connection import Connection, transaction

_START_BYTES = 8  # of the token that are stored

# Relative to the number of versions, so that a batch changes each page of the table only a few times. A search reads up
# to that many versions.
BATCH_SHARE = 16
BATCH_MIN, BATCH_MAX = 4096, 65_536

_TOKEN, _INDEX, _NUMBER = map(VERSION.names.index, ("content_token", "log_index", "number"))

_SCHEMA = (
    "CREATE INDEX IF NOT EXISTS version_by_entry ON version (log_index, number)",
    "CREATE TABLE IF NOT EXISTS content (start BLOB NOT NULL, log_index INTEGER NOT NULL, number INTEGER NOT NULL,"
    " PRIMARY KEY (start, log_index, number)) STRICT, WITHOUT ROWID",
    "CREATE TABLE IF NOT EXISTS content_upto (one INTEGER PRIMARY KEY CHECK (one = 1), log_index INTEGER NOT NULL,"
    " number INTEGER NOT NULL) STRICT",
    "INSERT OR IGNORE INTO content_upto VALUES (1, 0, 0)",
    "DROP INDEX IF EXISTS version_by_content",  # of older programs
)

_FORGET = "DELETE FROM content WHERE start = ? AND log_index = ? AND number = ?"

_ADD = (
    f"INSERT OR IGNORE INTO content SELECT substr(content_token, 1, {_START_BYTES}), log_index, number FROM version"
    " WHERE log_index > ? AND removed = 0 ORDER BY 1, 2, 3"
)

FIND = (
    "SELECT version.key, version.number FROM content JOIN version USING (log_index, number)"
    f" WHERE start = substr(?1, 1, {_START_BYTES}) AND content_token = ?1 AND removed = 0"
    " UNION ALL SELECT key, number FROM version"
    " WHERE log_index > (SELECT log_index FROM content_upto WHERE one = 1) AND content_token = ?1 AND removed = 0"
)
"""The keys and numbers of all versions with this token."""


def prepare(connection: Connection) -> None:
    """Create what is missing in a new catalog or that of an older program. The latter takes some seconds for a million
    versions.
    """
    there = {name for (name,) in connection.execute("SELECT name FROM sqlite_schema")}
    if "content_upto" not in there or "version_by_content" in there:
        with transaction(connection):
            for statement in _SCHEMA:
                connection.execute(statement)


class Newest:
    """The versions that the table lacks. After a rollback, create a new object."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self._upto: int
        self._number: int
        self._upto, self._number = rows.execute("SELECT log_index, number FROM content_upto").fetchone()

    def add_if_many(self) -> None:
        """Add them to the table if there are many. To be called last in a run of entries."""
        rows = self._rows
        newest = rows.counter("version")
        if newest - self._number > min(max(rows.counter("versions") // BATCH_SHARE, BATCH_MIN), BATCH_MAX):
            rows.execute(_ADD, (self._upto,))
            self._upto, self._number = rows.applied_index, newest
            rows.execute("UPDATE content_upto SET log_index = ?, number = ?", (self._upto, newest))


def forget(rows: Rows, version: Row) -> None:
    """Delete the row of a version that is being deleted."""
    rows.execute(_FORGET, (version[_TOKEN][:_START_BYTES], version[_INDEX], version[_NUMBER]))
