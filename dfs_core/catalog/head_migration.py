"""Give the table `head` a rowid, in small transactions while the node runs.

A head can hold a whole small file. In a table without a rowid, SQLite reads each row that a search passes, with all its
overflow pages. Older releases refuse a snapshot with any other definition of the table, so every catalog begins without
the rowid, and the migration starts at `LEVEL_HEAD_ROWID`.

Until it ends, `head` is a view of the old and the new table, and each row is in exactly one of them. The catalog is
therefore complete after every transaction, and has the same digest, so each node proceeds at its own pace. Moved rows
reuse the pages of the old table.

Queries must read `head` by number, and not in an outer join, for which SQLite would copy the whole view.
"""

from __future__ import annotations

from contextlib import closing

from dfs_core.catalog.schema import Rows
from dfs_core.db.connection import SqliteConnection
from dfs_core.limits import KIB

STEP_BYTES = 512 * KIB  # moved in one transaction, for which writes wait

# Stored snapshots contain these statements, and are compared with them: never change their text.
_DEFINITION = "(number INTEGER NOT NULL, sealed BLOB NOT NULL, PRIMARY KEY (number)) STRICT"
_CREATED = (
    f"CREATE TABLE new_head {_DEFINITION}",
    "CREATE VIEW head AS SELECT number, sealed FROM new_head UNION ALL SELECT number, sealed FROM old_head",
    "CREATE TRIGGER head_insert INSTEAD OF INSERT ON head BEGIN"
    " INSERT INTO new_head VALUES (NEW.number, NEW.sealed); END",
    "CREATE TRIGGER head_delete INSTEAD OF DELETE ON head BEGIN"
    " DELETE FROM new_head WHERE number = OLD.number; DELETE FROM old_head WHERE number = OLD.number; END",
)
_RENAMED = (f'CREATE TABLE "old_head" {_DEFINITION}, WITHOUT ROWID', f'CREATE TABLE "head" {_DEFINITION}')
STATEMENTS = frozenset((*_CREATED, *_RENAMED))
_ENDING = ("DROP VIEW head", "DROP TABLE old_head", "ALTER TABLE new_head RENAME TO head")


def begin(rows: Rows) -> None:
    """Start the migration in the caller's transaction. This writes only a few pages, however large the table is."""
    rows.execute("ALTER TABLE head RENAME TO old_head")
    for statement in _CREATED:
        rows.execute(statement)
    if not rows.execute("SELECT 1 FROM old_head LIMIT 1").fetchall():  # as in a new cluster
        for statement in _ENDING:
            rows.execute(statement)


def is_running(connection: SqliteConnection) -> bool:
    """Return whether the migration has begun and not ended."""
    return bool(connection.execute("SELECT 1 FROM sqlite_schema WHERE name = 'old_head'").fetchall())


def step(connection: SqliteConnection) -> None:
    """Move the oldest rows in the caller's transaction, or end the migration if none is left."""
    last = _last_of_step(connection)
    if last is None:
        for statement in _ENDING:
            connection.execute(statement)
    else:
        connection.execute("INSERT INTO new_head SELECT * FROM old_head WHERE number <= ?", (last,))
        connection.execute("DELETE FROM old_head WHERE number <= ?", (last,))


def _last_of_step(connection: SqliteConnection) -> int | None:
    last = None
    total_bytes = 0
    with closing(connection.execute("SELECT number, length(sealed) FROM old_head ORDER BY number")) as rows:
        for number, size_bytes in rows:
            last = number
            total_bytes += size_bytes
            if total_bytes >= STEP_BYTES:
                break
    return last
