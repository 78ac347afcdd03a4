"""The query that lists deleted files, newest first, with a deleted folder as one entry.

A file is deleted if the newest row of its key that no move has taken is a tombstone, and it still has a version to
restore. A folder is deleted if no key below it exists, and the last file to leave it was deleted rather than moved.

From LEVEL_MOVES on, an index holds the tombstones in the order of their numbers, so a page reads no versions of
existing files. That index has the tombstones of all folders, so the rows of a small folder are sorted instead.
"""

from __future__ import annotations

from collections.abc import Generator
from contextlib import closing
from typing import NamedTuple

from dfs_core.catalog.listing import key_range
from dfs_core.catalog.moves import NEWEST, Moves, not_moved
from dfs_core.catalog.schema import IS_FILE
from dfs_core.db.connection import SqliteConnection

SORTED_ROWS_MIN = 1000  # a folder with at most this many rows is always sorted

_TOMBSTONE_INDEX = "version_removed"


class DeletedRow(NamedTuple):
    """A deleted file, or a deleted folder if `key` ends with a slash.

    `number` and `deleted_ms` are those of the newest tombstone. `version` is a file's last version, and 0 for a folder.
    """

    key: str
    number: int
    deleted_ms: int
    size: int
    version: int
    files: int = 1


def deleted(
    connection: SqliteConnection, prefix: str, before: int, *, flat: bool, by_subfolder: bool = False
) -> Generator[DeletedRow, None, None]:
    """Yield the deleted files that start with `prefix` and have a tombstone below `before` (0 for all), newest first.

    Unless `flat` is set, a deleted folder that is longer than `prefix` is yielded instead of its files. With
    `by_subfolder`, so is any other folder that has several deleted files.
    """
    has_moves = Moves.reading(connection).exist
    folders: dict[str, DeletedRow | None] = {}
    with closing(_newest_first(connection, prefix, before or NEWEST, has_moves)) as rows:
        for key, number, deleted_ms, version in rows:
            folder, end = None, len(prefix) - 1
            while not flat and folder is None and (end := key.find("/", end + 1)) >= 0:
                if (name := key[: end + 1]) not in folders:
                    folders[name] = _deleted_folder(connection, name, has_moves, by_subfolder)
                folder = folders[name]
            if folder is None:
                size = connection.execute("SELECT size FROM version WHERE key = ? AND number = ?", (key, version))
                yield DeletedRow(key, number, deleted_ms, size.fetchone()[0], version)
            elif folder.number == number:
                yield folder


def _newest_first(
    connection: SqliteConnection, prefix: str, before: int, has_moves: bool
) -> Generator[tuple[str, int, int, int], None, None]:
    """Yield the rows of `_select_deleted` for `prefix` that have a tombstone below `before`, newest first.

    Sorting a large folder for each page would be slow, and so would a search of all tombstones for those of a small
    folder. So the index is searched in spans that double in length, until one would be longer than the folder.
    """
    where, values = key_range(prefix, "") if prefix else ("1", ())
    order = "AND number < ? ORDER BY number DESC"
    is_indexed = connection.execute("SELECT 1 FROM sqlite_schema WHERE name = ?", (_TOMBSTONE_INDEX,)).fetchall()
    by_index = f"INDEXED BY {_TOMBSTONE_INDEX}"
    end_of_span = f"SELECT number FROM version {by_index} WHERE removed = 1 {order} LIMIT 1 OFFSET ?"
    in_span = f"{_select_deleted(where, has_moves, by_index)} AND number >= ? {order}"
    has_more_rows = f"SELECT 1 FROM version WHERE {where} LIMIT 1 OFFSET ?"
    span = SORTED_ROWS_MIN
    while prefix and is_indexed and connection.execute(has_more_rows, (*values, span)).fetchall():
        (oldest,) = connection.execute(end_of_span, (before, span)).fetchone() or (0,)
        with closing(connection.execute(in_span, (*values, oldest, before))) as rows:
            yield from rows
        if not oldest:
            return
        before = oldest
        span *= 2
    with closing(connection.execute(f"{_select_deleted(where, has_moves)} {order}", (*values, before))) as rows:
        yield from rows


def has_deleted(connection: SqliteConnection, path: str) -> bool:
    """Return whether `path` is a deleted file, or a folder that contains one."""
    has_moves = Moves.reading(connection).exist
    return any(
        connection.execute(f"{_select_deleted(where, has_moves)} LIMIT 1", values).fetchone()
        for where, values in (("key = ?", (path,)), key_range(f"{path}/", ""))
    )


def removed_version(connection: SqliteConnection, moves: Moves, key: str) -> int:
    """Return the number of the row before the newest row of `key`, if that is a tombstone and no move has left it.

    Returns 0 otherwise.
    """
    query = "SELECT number, removed FROM version WHERE key = ? ORDER BY number DESC LIMIT 2"
    rows = connection.execute(query, (key,)).fetchall()
    if len(rows) < 2:
        return 0
    (newest, is_removed), (previous, _) = rows
    return previous if is_removed and not moves.ending(key, newest) else 0


def _select_deleted(where: str, has_moves: bool, indexed_by: str = "") -> str:
    """Return an SQL SELECT of the key, tombstone, time and last version of the deleted files that match `where`."""
    stays = not_moved("gone.key", "gone.number") if has_moves else "1"
    same_file = "key = gone.key" + f" AND {not_moved('version.key', 'version.number')}" * has_moves
    content = f"SELECT number FROM version WHERE {same_file} AND removed = 0 ORDER BY number DESC LIMIT 1"
    return (
        f"SELECT key, number, stored_ms, ({content}) AS content FROM version AS gone {indexed_by}"
        f" WHERE removed = 1 AND {where} AND {stays} AND {IS_FILE}"
        f" AND NOT EXISTS (SELECT 1 FROM version WHERE {same_file} AND number > gone.number) AND content IS NOT NULL"
    )


def _deleted_folder(
    connection: SqliteConnection, folder: str, has_moves: bool, by_subfolder: bool
) -> DeletedRow | None:
    """Return the entry of `folder`, which contains a deleted file, or None if its files are listed instead."""
    where, values = key_range(folder, "")
    exists = connection.execute(f"SELECT 1 FROM current WHERE {where} LIMIT 1", values).fetchone()
    if exists and not by_subfolder:
        return None
    number, deleted_ms, size, files = connection.execute(  # SQLite takes `stored_ms` from the row with the maximum
        f"SELECT max(each.number), each.stored_ms, total(version.size), count(*) FROM"
        f" ({_select_deleted(where, has_moves)}) AS each JOIN version ON version.key = each.key"
        " AND version.number = each.content",
        values,
    ).fetchone()
    row = DeletedRow(folder, number, deleted_ms, int(size), 0, files)
    if by_subfolder and files > 1:
        return row
    moved_later = f"SELECT 1 FROM move WHERE {where} AND number > ? LIMIT 1"
    if exists or (has_moves and connection.execute(moved_later, (*values, number)).fetchone()):
        return None
    return row
