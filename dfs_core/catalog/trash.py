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
from dfs_core.catalog.moves import NEWEST, Moves, newest_unmoved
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
    folders = _Folders(connection, prefix, has_moves=has_moves, by_subfolder=by_subfolder)
    with closing(_newest_first(connection, prefix, before or NEWEST, has_moves)) as rows:
        for key, number, deleted_ms, version in rows:
            folder = None if flat else folders.entry_above(key)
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
    is_last = "NOT EXISTS (SELECT 1 FROM version WHERE key = gone.key AND number > gone.number)"
    content = "(SELECT number FROM version WHERE key = gone.key AND removed = 0 ORDER BY number DESC LIMIT 1)"
    if has_moves:  # the first cases answer for most rows, without a walk through the moves of the key
        is_unmoved = "NOT EXISTS (SELECT 1 FROM move WHERE key = gone.key)"
        next_start = "SELECT start FROM move WHERE key = gone.key AND number >= gone.number ORDER BY number LIMIT 1"
        is_last = (
            f"CASE ({next_start}) < gone.number WHEN true THEN false"
            f" WHEN false THEN gone.number = {newest_unmoved('gone.key')} ELSE {is_last} END"
        )
        content = f"CASE WHEN {is_unmoved} THEN {content} ELSE {newest_unmoved('gone.key', with_content=True)} END"
    return (
        f"SELECT key, number, stored_ms, {content} AS content FROM version AS gone {indexed_by}"
        f" WHERE removed = 1 AND {where} AND {IS_FILE} AND {is_last} AND content IS NOT NULL"
    )


class _Folder(NamedTuple):
    """What is known about a folder that contains a deleted file."""

    entry: DeletedRow | None = None  # the entry that stands for its files, which may be that of a folder above it
    total: DeletedRow | None = None  # of its deleted files, or of those of a folder above it; None if not needed so far


class _Folders:
    """Finds the folders below a prefix that are listed instead of their files.

    Adding up the deleted files again at each level would make a deep tree cost its size times its depth.
    """

    def __init__(self, connection: SqliteConnection, prefix: str, *, has_moves: bool, by_subfolder: bool) -> None:
        self._connection, self._has_moves, self._by_subfolder = connection, has_moves, by_subfolder
        self._known = {_parent(prefix): _Folder()}

    def entry_above(self, key: str) -> DeletedRow | None:
        """Return the entry of the outermost listed folder that contains the deleted file `key`, or None."""
        unknown = []
        name = _parent(key)
        while name not in self._known:
            unknown.append(name)
            name = _parent(name[:-1])
        folder = self._known[name]
        for name in reversed(unknown):
            folder = self._known[name] = folder if folder.entry else self._examine(name, folder.total)
        return folder.entry

    def _examine(self, name: str, total_above: DeletedRow | None) -> _Folder:
        where, values = key_range(name, "")
        exists = self._connection.execute(f"SELECT 1 FROM current WHERE {where} LIMIT 1", values).fetchall()
        if total_above is None and self._by_subfolder:
            total_above = self._total(name)
            if total_above.files > 1:
                return _Folder(total_above)
        if exists or (total_above and self._has_move_after(name, total_above.number)):
            return _Folder(None, total_above)
        total = self._total(name)
        return _Folder(None if self._has_move_after(name, total.number) else total, total)

    def _total(self, name: str) -> DeletedRow:
        where, values = key_range(name, "")
        # SQLite takes `stored_ms` from the row with the maximum.
        number, deleted_ms, size, files = self._connection.execute(
            f"SELECT max(each.number), each.stored_ms, total(version.size), count(*) FROM"
            f" ({_select_deleted(where, self._has_moves)}) AS each JOIN version ON version.key = each.key"
            " AND version.number = each.content",
            values,
        ).fetchone()
        return DeletedRow(name, number, deleted_ms, int(size), 0, files)

    def _has_move_after(self, name: str, number: int) -> bool:
        where, values = key_range(name, "")
        query = f"SELECT 1 FROM move WHERE {where} AND number > ? LIMIT 1"
        return self._has_moves and bool(self._connection.execute(query, (*values, number)).fetchall())


def _parent(key: str) -> str:
    return key[: key.rfind("/") + 1]
