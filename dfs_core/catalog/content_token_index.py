"""Find versions by their content token, a keyed hash of a file's content.

Content tokens look random, so an ordinary index on them would dirty a different database page for each new version.
With a million versions, that would be most of the work of storing a small file. New versions are therefore added to the
table `content` only in large batches, sorted by token. A reader keeps the tokens of newer versions in memory.

The table is not part of the catalog's logical content, and older releases do not maintain it. It may thus lack versions
newer than `content_upto`, and may still list deleted versions, so each match is checked against its version.
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.catalog.schema import VERSION, Row, Rows
from dfs_core.db.connection import SqliteConnection, batched_in_clauses, transaction

_PREFIX_BYTES = 8  # only this prefix of a token is indexed

# The batch size grows with the number of versions, so that each page of the table is rewritten only a few times. The
# tokens of the largest batch take about 10 MB of a reader's memory.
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
    "DROP INDEX IF EXISTS version_by_content",  # created by older releases
)

_DELETE = "DELETE FROM content WHERE start = ? AND log_index = ? AND number = ?"

_ADD = (
    f"INSERT OR IGNORE INTO content SELECT substr(content_token, 1, {_PREFIX_BYTES}), log_index, number FROM version"
    " WHERE log_index > ? AND removed = 0 ORDER BY 1, 2, 3"
)

# The queries for the newest version with the token ?1: in the table `content`, and in the unindexed log entry ?2. Each
# reads its index backwards, so that the number of equal files does not matter. A further condition replaces the braces.
FIND_INDEXED = (
    "SELECT key, version.number FROM content CROSS JOIN version USING (log_index, number)"
    f" WHERE start = substr(?1, 1, {_PREFIX_BYTES}) AND content_token = ?1 AND removed = 0 {{}}"
    " ORDER BY content.log_index DESC, content.number DESC LIMIT 1"
)
FIND_IN_ENTRY = (
    "SELECT key, number FROM version WHERE log_index = ?2 AND content_token = ?1 AND removed = 0 {}"
    " ORDER BY number DESC LIMIT 1"
)
_ONLY_CURRENT = "AND EXISTS (SELECT 1 FROM current WHERE key = version.key AND number = version.number)"


def prepare(connection: SqliteConnection) -> None:
    """Create the content index if the catalog is new or comes from an older release.

    Upgrading a catalog with a million versions takes a few seconds.
    """
    existing = {name for (name,) in connection.execute("SELECT name FROM sqlite_schema")}
    if "content_upto" not in existing or "version_by_content" in existing:
        with transaction(connection):
            for statement in _SCHEMA:
                connection.execute(statement)


class UnindexedVersions:
    """Tracks the newest versions, which are not in the content index yet. After a rollback, create a new instance."""

    def __init__(self, rows: Rows) -> None:
        self._rows = rows
        self._upto: int
        self._number: int
        self._upto, self._number = rows.execute("SELECT log_index, number FROM content_upto").fetchone()

    def index_if_batch_full(self) -> None:
        """Add the unindexed versions to the content index if they fill a batch. Call this last in a transaction."""
        rows = self._rows
        newest = rows.counter("version")
        if newest - self._number > min(max(rows.counter("versions") // BATCH_SHARE, BATCH_MIN), BATCH_MAX):
            rows.execute(_ADD, (self._upto,))
            self._upto, self._number = rows.applied_index, newest
            rows.execute("UPDATE content_upto SET log_index = ?, number = ?", (self._upto, newest))


class RecentTokens:
    """A reader's index of the versions that are not in the table `content` yet. It is not thread-safe."""

    def __init__(self) -> None:
        self._entries: dict[bytes, list[int]] = {}  # ascending log indexes, by the prefix of a token
        self._upto = self._read = 0

    def find(self, connection: SqliteConnection, tokens: Sequence[bytes]) -> dict[bytes, tuple[str, int]]:
        """Return the key and number of a version for each token that has one: the newest current one, or the newest."""
        self._catch_up(connection)
        starts = {token: token[:_PREFIX_BYTES] for token in tokens}
        indexed: set[bytes] = set()  # most contents of an upload are new, and one query rules out many
        for _, batch in batched_in_clauses(starts.values()):
            wanted = ", ".join(["(?)"] * len(batch))
            query = f"SELECT column1 FROM (VALUES {wanted}) WHERE EXISTS (SELECT 1 FROM content WHERE start = column1)"
            indexed.update(start for (start,) in connection.execute(query, batch))
        found = {}
        for token, start in starts.items():
            if start in indexed or start in self._entries:
                found[token] = self._newest(connection, token, _ONLY_CURRENT) or self._newest(connection, token, "")
        return {token: row for token, row in found.items() if row}

    def _newest(self, connection: SqliteConnection, token: bytes, condition: str) -> tuple[str, int] | None:
        for index in reversed(self._entries.get(token[:_PREFIX_BYTES], ())):
            for key, number in connection.execute(FIND_IN_ENTRY.format(condition), (token, index)).fetchall():
                return key, number
        for key, number in connection.execute(FIND_INDEXED.format(condition), (token,)).fetchall():
            return key, number
        return None

    def _catch_up(self, connection: SqliteConnection) -> None:
        query = "SELECT content_upto.log_index, applied.log_index FROM content_upto, applied"
        ((upto, applied),) = connection.execute(query).fetchall()
        if upto != self._upto or applied < self._read:
            self._entries, self._upto, self._read = {}, upto, upto
        if applied > self._read:
            query = f"SELECT substr(content_token, 1, {_PREFIX_BYTES}), log_index FROM version WHERE log_index > ?"
            for start, index in connection.execute(f"{query} AND removed = 0 ORDER BY log_index", (self._read,)):
                known = self._entries.setdefault(start, [index])
                if known[-1] != index:
                    known.append(index)
            self._read = applied


def remove(rows: Rows, version: Row) -> None:
    """Remove a version that is being deleted from the content index."""
    rows.execute(_DELETE, (version[_TOKEN][:_PREFIX_BYTES], version[_INDEX], version[_NUMBER]))
