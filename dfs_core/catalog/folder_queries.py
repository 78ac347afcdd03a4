"""Queries about whole folders: their sizes, and what changed in them between two points in time."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, NamedTuple

from dfs_core.catalog import size_index
from dfs_core.catalog.listing import key_range, select_versions
from dfs_core.catalog.running_sum import RunningSum
from dfs_core.catalog.schema import IS_FOLDER, SELECT_WITH_HEAD
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.ids import UPLOADS

BLOCK_KEYS = 20_000  # keys grouped per query; more would take longer to sort
_NEWEST = f"{SELECT_WITH_HEAD} WHERE key = ?"

Row = tuple[Any, ...]


class FolderSum(NamedTuple):
    """The number and total size of all files below a folder. The folder's name ends with a slash."""

    folder: str
    files: int
    bytes: int


def sum_folders(
    connection: SqliteConnection, prefix: str, after: str, keys: int, at_ms: int = 0
) -> tuple[list[FolderSum], str]:
    """Return the file count and size of each folder directly below `prefix`, and the key to continue after.

    One call reads about `keys` keys, starting after the key `after`. The returned key is empty at the end. Files
    directly in `prefix` are counted under the name `prefix`. The size index answers in one call, unless there are more
    than `keys` folders.
    """
    tally = None if at_ms or after else size_index.subfolders(connection, prefix)
    if tally is not None and len(tally.totals) <= keys:
        return [FolderSum(name, one.files, one.bytes) for name, one in sorted(tally.totals.items())], ""
    found: dict[str, FolderSum] = {}
    while keys > 0:
        where, values = key_range(prefix, after)
        block = f"{select_versions('key, size', at_ms=at_ms)}{where} ORDER BY key LIMIT {BLOCK_KEYS}"
        folder = f"substr(key, 1, {len(prefix)} + instr(substr(key, {len(prefix) + 1}), '/'))"
        rows = connection.execute(
            f"SELECT {folder}, sum(NOT {IS_FOLDER}), sum(size), count(*), max(key) FROM ({block}) GROUP BY 1", values
        ).fetchall()
        for name, files, size, _, _ in rows:
            before = found.get(name, FolderSum(name, 0, 0))
            found[name] = FolderSum(name, before.files + files, before.bytes + size)
        if sum(count for *_, count, _ in rows) < BLOCK_KEYS:
            return list(found.values()), ""
        after = max(row[-1] for row in rows)
        keys -= BLOCK_KEYS
    return list(found.values()), after


def folder_entry_count() -> RunningSum:
    """Return a running count of the current folder entries."""
    was_current = (
        "SELECT NOT removed FROM version AS older WHERE key = version.key AND number < version.number"
        " ORDER BY number DESC LIMIT 1"
    )
    change = f"(NOT removed) - coalesce(({was_current}), 0)"
    return RunningSum(
        f"SELECT count(*) FROM current WHERE {IS_FOLDER}",
        f"SELECT coalesce(sum({change}), 0) FROM version WHERE log_index > ? AND {IS_FOLDER}",
    )


def count_upload_parts(connection: SqliteConnection) -> tuple[int, int]:
    """Return the number and size of the parts of multipart uploads, without their folder entries."""
    where, values = key_range(UPLOADS, "")
    query = f"SELECT count(*), coalesce(sum(size), 0) FROM current JOIN version USING (key, number) WHERE {where}"
    parts, size = connection.execute(f"{query} AND NOT {IS_FOLDER}", values).fetchone()
    return parts, size


def changes(
    connection: SqliteConnection, prefix: str, after: str, from_ms: int, to_ms: int = 0
) -> Generator[tuple[Row | None, Row | None], None, None]:
    """Yield the (old, new) version rows of each key that was stored or removed between `from_ms` and `to_ms`.

    Each row is the key's newest at that time, or None. Only keys that start with `prefix` and follow `after` are
    considered. A `to_ms` of 0 means now.
    """
    where, values = key_range(prefix, after)
    until = f" AND stored_ms <= {to_ms:d}" if to_ms else ""
    newest = " ORDER BY version.number DESC LIMIT 1"
    touched = f"SELECT DISTINCT key FROM version WHERE {where} AND stored_ms > ?{until} ORDER BY key"
    for (key,) in connection.execute(touched, (*values, from_ms)):
        before = connection.execute(f"{_NEWEST} AND stored_ms <= ?{newest}", (key, from_ms)).fetchone()
        yield before, connection.execute(f"{_NEWEST}{until}{newest}", (key,)).fetchone()
