"""Queries for the histories of files, which follow renames, and for deleted files."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from contextlib import closing
from itertools import islice
from pathlib import Path

from msgspec.structs import replace

from dfs_core.catalog import (
    deletion_costs,
    history_queries,
    history_watch,
    removal_queries,
    size_index,
    trash,
)
from dfs_core.catalog.history_queries import HistoryRow, RowPosition, earlier_name, later_name
from dfs_core.catalog.move_shortcuts import MoveShortcuts
from dfs_core.catalog.moves import CHAINS_CUT, Moves
from dfs_core.catalog.query.counters import count_deleted_versions, counter
from dfs_core.catalog.query.query_memory import QueryMemory
from dfs_core.catalog.query.version_rows import (
    NUMBER_MAX,
    read_history,
    read_version,
)
from dfs_core.catalog.query.versions import VersionQueries
from dfs_core.catalog.schema import MOVE, Rows
from dfs_core.db.connection import SqliteConnection, batched_in_clauses
from dfs_core.encoding.trash_messages import PlannedRemoval
from dfs_core.model.copies.layout import LEVEL_LONG_HISTORIES
from dfs_core.model.history.file_history import FileHistory, Move
from dfs_core.model.history.file_version import Version
from dfs_core.model.history.version_retention import VersionAge

LONG_HISTORY = 16  # rows


class HistoryQueries(VersionQueries):
    """The queries of `CatalogReader` about earlier versions, renames and removals."""

    def __init__(self, path: Path | str) -> None:
        self._shortcuts = QueryMemory[MoveShortcuts]()
        self._later_moves = QueryMemory[dict[int, Move]]()
        self._long_histories = QueryMemory[dict[str, Sequence[HistoryRow]]]()
        super().__init__(path)

    def _moves(self, connection: SqliteConnection) -> Moves:
        """Return the moves in a transaction, with the shortcuts that earlier queries have found."""
        count = counter(connection, MOVE.name)
        if not count:
            return Moves(connection.execute, count)
        state = (count, count_deleted_versions(connection))
        shortcuts = self._shortcuts.of(connection, state, lambda: self._lasting_shortcuts(connection, count))
        return Moves(connection.execute, count, shortcuts)

    def _lasting_shortcuts(self, connection: SqliteConnection, moves: int) -> MoveShortcuts:
        """Return new shortcuts, with those of the earlier ones that have outlasted the changes since."""
        if counter(connection, "level") < LEVEL_LONG_HISTORIES:  # any deletion may have cut a chain
            return MoveShortcuts()
        later_moves = self._later_moves.of(connection, (counter(connection, CHAINS_CUT),), dict)
        if len(later_moves) > 2 * moves:  # most of them start at deleted moves
            later_moves.clear()
        return MoveShortcuts(later_moves)

    def history(self, key: str, limit: int, before: int = 0, *, heads: bool = False) -> list[Version]:
        """Return up to `limit` versions and tombstones of a key, newest first.

        If `before` is given, only those with smaller numbers are returned. Heads are included only if `heads` is set.
        """
        with self._borrowed() as connection:
            return read_history(connection, key, limit, before, heads=heads)

    def version_of_file(self, key: str, number: int) -> Version | None:
        """Return version `number` of the file at `key`, even if it was stored before the file was renamed to `key`."""
        version = self.version(key, number)
        if version is not None:
            return version
        with self._borrowed() as connection:
            return read_version(connection, history_queries.earlier_key(connection, key, number), number)

    def file_history(self, key: str, limit: int, before: int = 0, *, heads: bool = False) -> list[Version]:
        """Return rows like `history`, but follow the file across renames (`history_queries.followed_history`)."""
        with self._borrowed() as connection:
            moves = self._moves(connection)
            if not moves.touch(key):  # following moves reads the whole history
                return read_history(connection, key, limit, max(before, 0), heads=heads)
            rows = self._followed_history(connection, moves, key)
            first = bisect_right(rows, -before, key=lambda row: -row.number) if before > 0 else 0
            return [
                replace(version, renamed_from=row.renamed_from, renamed_to=row.renamed_to)
                for row in rows[first : first + limit]
                if (version := read_version(connection, row.key, row.number, heads=heads))
            ]

    def _followed_history(self, connection: SqliteConnection, moves: Moves, key: str) -> Sequence[HistoryRow]:
        """Return `followed_history`. The last long one is kept for its further pages, until any file changes."""
        state = (counter(connection, "version"), count_deleted_versions(connection))
        kept = self._long_histories.of(connection, state, dict)
        rows = kept.get(key)
        if rows is None:
            rows = history_queries.followed_history(connection, moves, key)
            if len(rows) > LONG_HISTORY:
                kept.clear()
                kept[key] = rows
        return rows

    def with_latest_keys(self, key: str, versions: Sequence[Version]) -> list[Version]:
        """Return `versions`, with `renamed_to` set in those whose file now has another key than `key`."""
        with self._borrowed() as connection:
            moves = self._moves(connection)
            latest = [(version, moves.current_key(version.key, version.number)) for version in versions]
        return [version if new_key == key else replace(version, renamed_to=new_key) for version, new_key in latest]

    def latest_keys(self, rows: Iterable[tuple[str, int]]) -> Sequence[str]:
        """Return for each (key, number) of a row the key that its file has now, or had when it was removed."""
        with self._borrowed() as connection:
            moves = self._moves(connection)
            return [moves.current_key(key, number) for key, number in rows]

    def earlier_keys(self, keys: Sequence[str], limit: int) -> Sequence[str]:
        """Return up to `limit` other keys under which the files at `keys` have versions from before a rename."""
        with self._borrowed() as connection:
            return [*islice(history_queries.earlier_keys(connection, keys), limit)]

    def moved_away(self, paths: Sequence[str], limit: int, *, folders: bool) -> Sequence[tuple[str, str]]:
        """Return (old key, new key) for up to `limit` files that were moved out of `paths`, which may be `folders`."""
        with self._borrowed() as connection:
            return [*islice(history_queries.moved_away(self._moves(connection), paths, folders=folders), limit)]

    def with_new_keys(self, tombstones: Iterable[Version]) -> Sequence[Version]:
        """Return `tombstones`, with `renamed_to` set in those whose key was renamed and not deleted.

        If the key also has the history of an earlier file that was deleted, that file's tombstone is returned instead.
        """
        results = []
        with self._borrowed() as connection:
            moves = self._moves(connection)
            for tombstone in tombstones:
                key = tombstone.key
                if not moves.ending(key, tombstone.number):  # no move has created this tombstone
                    results.append(tombstone)
                    continue
                last_row = moves.last_row(key)
                if last_row is not None and last_row.removed and last_row.number < tombstone.number:
                    results.append(read_version(connection, key, last_row.number, heads=False) or tombstone)
                else:
                    results.append(replace(tombstone, renamed_to=moves.current_key(key, tombstone.number)))
        return results

    def renames(
        self, pairs: Iterable[tuple[Version | None, Version | None]], *, from_ms: int, to_ms: int = 0
    ) -> Sequence[tuple[Version | None, Version | None]]:
        """Find the renames behind the (old, new) `pairs` that the method `changes` has returned.

        The result has one pair for each change: the version that the new file had under another key at `from_ms`, and
        the version that the old file had under another key at `to_ms`. Each is None if that file was not renamed.
        """
        renames = []
        later_moves: dict[int, Move] = {}
        with self._borrowed() as connection:
            moves = self._moves(connection)
            for old, new in pairs:
                origin = earlier_name(connection, moves, new.key, new.number, from_ms) if new else None
                destination = later_name(connection, moves, old.key, old.number, to_ms, later_moves) if old else None
                origin_version = read_version(connection, *origin) if origin else None
                destination_version = read_version(connection, *destination) if destination else None
                renames.append((origin_version, destination_version))
        return renames

    def planned_removals(self, keys: Sequence[str], *, purge: bool, up_to: int = 0) -> tuple[list[PlannedRemoval], int]:
        """Return what a removal of `keys` would delete, and the highest version number at that moment.

        A `purge` deletes all versions permanently. It raises Refused if a version is locked, and VersionChanged if a
        version has a number above `up_to` (0 for no limit).
        """
        with self._borrowed() as connection:
            locks_at_ms = counter(connection, "log_ms") if counter(connection, "locked") else None
            newest = counter(connection, "version")
            if purge:
                return [*removal_queries.purged_versions(connection, keys, locks_at_ms, up_to)], newest
            return [*removal_queries.current_versions(connection, keys)], newest

    def deletion_costs(self, versions: Iterable[tuple[str, int]]) -> list[int]:
        """Return the cost of deleting each (key, number) pair, in the unit of `deletion_costs.py`."""
        with self._borrowed() as connection:
            return [*deletion_costs.of_versions(connection, versions)]

    def purge_costs(self, keys: Sequence[str]) -> list[int]:
        """Return the cost of purging each of `keys`, in the unit of `deletion_costs.py`."""
        with self._borrowed() as connection:
            return deletion_costs.of_purges(connection, keys)

    def versions_to_restore(self, wanted: Iterable[tuple[str, int]]) -> Sequence[Version | None]:
        """Return the version, with its head, for each (key, number) pair, or None if the key has no such version.

        The number 0 stands for the version just before the key's removal (see `trash.removed_version`).
        """
        versions = []
        with self._borrowed() as connection:
            moves = Moves.reading(connection)
            for key, number in wanted:
                version = read_version(connection, key, number or trash.removed_version(connection, moves, key))
                versions.append(None if version is None or version.removed else version)
        return versions

    def deleted(
        self, prefix: str, before: int, limit: int, *, flat: bool = False, by_subfolder: bool = False
    ) -> Sequence[tuple[trash.DeletedRow, Version | None]]:
        """Return up to `limit` entries of the trash, newest first, each with its last version (None for a folder).

        `trash.deleted` explains the arguments.
        """
        with (
            self._borrowed() as connection,
            closing(trash.deleted(connection, prefix, before, flat=flat, by_subfolder=by_subfolder)) as rows,
        ):
            return [(row, read_version(connection, row.key, row.version, heads=False)) for row in islice(rows, limit)]

    def authors_of_tombstones(self, numbers: Iterable[int]) -> dict[int, bytes]:
        """Return `stored_by` of the tombstones with these numbers."""
        found: dict[int, bytes] = {}
        with self._borrowed() as connection:
            for among, batch in batched_in_clauses(numbers):
                query = f"SELECT number, stored_by FROM version WHERE removed = 1 AND number {among}"
                found.update(connection.execute(query, batch))
        return found

    def has_deleted(self, path: str) -> bool:
        """Return whether `path` is a deleted file that can be restored, or a folder that contains one."""
        with self._borrowed() as connection:
            return trash.has_deleted(connection, path)

    def histories(self, after: str, rows: int, renamed_after_ms: int = NUMBER_MAX) -> tuple[Sequence[FileHistory], str]:
        """Return the histories of the files that follow the key `after`, and the key to continue after ("" at the end).

        One call reads about `rows` versions. `history_queries.histories` says which files are omitted.
        """
        with self._borrowed() as connection:
            return history_queries.histories(connection, after, rows, renamed_after_ms)

    def stretches(self, key: str) -> FileHistory:
        """Return the history of the file at `key`, which may be empty: one *stretch* of rows for each of its names."""
        with self._borrowed() as connection:
            return Moves.reading(connection).file(key)

    def rows_after(self, key: str, number: int) -> Sequence[VersionAge]:
        """Return the versions and tombstones of `key` above `number`, oldest first."""
        with self._borrowed() as connection:
            return Moves.reading(connection).rows_after(key, number)

    def watch_number(self) -> int:
        """Return the number of the newest watch of a history (`history_watch.py`)."""
        with self._borrowed() as connection:
            return counter(connection, history_watch.WATCH_NUMBER)

    def is_watched(self, key: str) -> bool:
        """Return whether the newest watch is that of the file at `key`, and has not ended."""
        with self._borrowed() as connection:
            return history_watch.is_watched(Rows(connection), key)

    def last_row_until(self, log_ms: int) -> RowPosition:
        """Return the position of the last version or tombstone that was stored at the log time `log_ms` or earlier."""
        with self._borrowed() as connection:
            return history_queries.last_row_until(connection, log_ms)

    def rows_until(self, after: RowPosition, log_ms: int, limit: int) -> Sequence[tuple[RowPosition, bool, str]]:
        """Return up to `limit` rows that follow `after` and were stored by the log time `log_ms`, oldest first.

        Each is its position, whether it is a tombstone, and its file's key (see `history_queries.rows_until`).
        """
        with self._borrowed() as connection:
            return history_queries.rows_until(connection, self._moves(connection), after, log_ms, limit)

    def old_histories(self, after: str, files: int) -> tuple[Sequence[FileHistory], str]:
        """Return the histories of the next `files` files that have old versions or tombstones, as `histories` does."""
        with self._borrowed() as connection:
            keys = size_index.keys_with_history(connection, after, files)
            if keys is None:  # the index of such files is not complete yet
                return history_queries.histories(connection, after, files, NUMBER_MAX)
            continue_after = keys[-1] if len(keys) == files else ""
            return history_queries.histories_of(connection, keys), continue_after
