"""Queries about whole folders: their sizes, and what changed in them between two moments."""

from __future__ import annotations

from collections.abc import Generator
from typing import Any, NamedTuple

from dfs_core.catalog.listing import behind, chosen
from dfs_core.catalog.schema import IS_FOLDER, VERSION
from dfs_core.db.connection import Connection
from dfs_core.model.ids import UPLOADS

BLOCK_KEYS = 20_000  # grouped at once: more take longer to sort
_COLUMNS = ", ".join(f"version.{name}" for name in VERSION.names)
_NEWEST = f"SELECT {_COLUMNS}, head.sealed FROM version LEFT JOIN head USING (number) WHERE key = ?"

Row = tuple[Any, ...]


class FolderSum(NamedTuple):
    """The number and size of all files below a folder, whose name ends with a slash."""

    folder: str
    files: int
    bytes: int


def sums(connection: Connection, prefix: str, after: str, keys: int, at_ms: int = 0) -> tuple[list[FolderSum], str]:
    """The sums of the next `keys` keys behind `after` for each folder directly below `prefix`, and the last of these
    keys (empty: no key follows).

    Files that are in none of these folders are counted under the name `prefix`.
    """
    found: dict[str, FolderSum] = {}
    while keys > 0:
        where, values = behind(prefix, after)
        block = f"{chosen('key, size', at_ms=at_ms)}{where} ORDER BY key LIMIT {BLOCK_KEYS}"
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


def hidden(connection: Connection) -> tuple[int, int]:
    """The number and size of current keys that are no files of users: entries of folders and parts of uploads."""
    (folders,) = connection.execute(f"SELECT count(*) FROM current WHERE {IS_FOLDER}").fetchone()
    where, values = behind(UPLOADS, "")
    question = f"SELECT count(*), coalesce(sum(size), 0) FROM current JOIN version USING (key, number) WHERE {where}"
    parts, size = connection.execute(f"{question} AND NOT {IS_FOLDER}", values).fetchone()
    return folders + parts, size


def changes(
    connection: Connection, prefix: str, after: str, from_ms: int, to_ms: int = 0
) -> Generator[tuple[Row | None, Row | None], None, None]:
    """The newest rows at each of two moments, of the keys behind `after` that were stored or removed between them.

    `to_ms` 0: the present.
    """
    where, values = behind(prefix, after)
    until = f" AND stored_ms <= {to_ms:d}" if to_ms else ""
    newest = " ORDER BY version.number DESC LIMIT 1"
    touched = f"SELECT DISTINCT key FROM version WHERE {where} AND stored_ms > ?{until} ORDER BY key"
    for (key,) in connection.execute(touched, (*values, from_ms)):
        before = connection.execute(f"{_NEWEST} AND stored_ms <= ?{newest}", (key, from_ms)).fetchone()
        yield before, connection.execute(f"{_NEWEST}{until}{newest}", (key,)).fetchone()
