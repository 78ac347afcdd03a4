"""Read rows of the table `version` and their heads, and convert them to `Version`."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Container, Iterable, Mapping
from functools import partial
from typing import Any

from dfs_core.catalog.schema import (
    SELECT_WITH_HEAD,
    VERSION,
)
from dfs_core.db.connection import SqliteConnection, batched_in_clauses
from dfs_core.model.history.file_version import Version

_COLUMNS = ", ".join(f"version.{name}" for name in VERSION.names)
# Positions in a row of the table `version`
NUMBER_COLUMN = VERSION.names.index("number")
_ID_COLUMN = VERSION.names.index("version_id")
REMOVED_COLUMN = VERSION.names.index("removed")
NUMBER_MAX = 2**63 - 1  # the largest version number that a column can hold


def as_version(row: tuple[Any, ...]) -> Version:
    """Convert a row of the table `version`, which may be followed by its head."""
    values = list(row)
    values[REMOVED_COLUMN] = row[REMOVED_COLUMN] == 1
    if values[-1] is None:  # the head is missing: this is a tombstone, or the caller did not want it
        values[-1] = b""
    return Version(*values)


def read_version(connection: SqliteConnection, key: str, number: int, *, heads: bool = True) -> Version | None:
    select = SELECT_WITH_HEAD if heads else f"SELECT {_COLUMNS} FROM version"
    row = connection.execute(f"{select} WHERE key = ? AND number = ?", (key, number)).fetchone()
    return as_version(row) if row else None


def read_history(connection: SqliteConnection, key: str, limit: int, before: int, *, heads: bool) -> list[Version]:
    select = SELECT_WITH_HEAD if heads else f"SELECT {_COLUMNS} FROM version"
    query = f"{select} WHERE key = ? AND number < ? ORDER BY number DESC LIMIT ?"
    return [as_version(row) for row in connection.execute(query, (key, before or NUMBER_MAX, limit))]


def read_heads(
    connection: SqliteConnection, rows: Iterable[tuple[Any, ...]], known: Container[bytes]
) -> Mapping[int, bytes]:
    """Return the encrypted manifest heads of these version rows by number, except for the version ids in `known`."""
    head_by_number: dict[int, bytes] = {}
    for among, batch in batched_in_clauses(row[NUMBER_COLUMN] for row in rows if row[_ID_COLUMN] not in known):
        head_by_number.update(connection.execute(f"SELECT number, sealed FROM head WHERE number {among}", batch))
    return head_by_number


def last_entry_up_to(connection: SqliteConnection, number: int) -> int:
    """Return the index of the last log entry that has a version with at most this `number`, or -1.

    The column `number` has no index, but it grows with `log_index`, which has one. So this is a binary search of the
    log indexes, with one query per step.
    """
    (applied,) = connection.execute("SELECT log_index FROM applied").fetchone()
    return bisect_right(range(applied + 1), number, key=partial(_first_number_from, connection)) - 1


def _first_number_from(connection: SqliteConnection, log_index: int) -> int:
    """Return the number of the first version stored at `log_index` or later, or `NUMBER_MAX` if there is none."""
    query = "SELECT number FROM version WHERE log_index >= ? ORDER BY log_index, number LIMIT 1"
    row = connection.execute(query, (log_index,)).fetchone()
    return row[0] if row else NUMBER_MAX
