"""The query for the newest changes of all files.

It reads the index of the versions in log order backwards, so a page costs the same in a catalog of any size. To keep
that true after a mass removal, a page ends early once it has passed over many rows.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

from msgspec.structs import replace

from dfs_core.catalog.moves import Moves
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.version_rows import NUMBER_COLUMN, NUMBER_MAX, as_version, last_entry_up_to
from dfs_core.catalog.schema import IS_FILE, VERSION
from dfs_core.db.connection import SqliteConnection
from dfs_core.model.history.file_version import Version

SKIPPED_ROWS_MAX = 2000

_IS_CURRENT = "EXISTS (SELECT 1 FROM current WHERE key = version.key AND number = version.number)"
_ENDS_MOVE = "EXISTS (SELECT 1 FROM move WHERE key = version.key AND number = version.number)"
_RENAMED_FROM = "(SELECT key FROM move WHERE target = version.key AND arrival = version.number)"


class NewestQueries(ConnectionPool):
    """The query of `CatalogReader` for the changes that were made last."""

    def newest_changes(
        self, before: int, limit: int, *, current: bool, is_shown: Callable[[str], bool] = bool
    ) -> tuple[list[Version], int]:
        """Return up to `limit` versions and tombstones of files, newest first, and the `before` of the next page.

        Their numbers are below `before`, unless that is 0. The returned number is 0 after the last page; an earlier
        page may be short or empty. A rename is one version, with `renamed_from`. With `current`, only the current
        versions are returned. A change is left out unless `is_shown` accepts its key or the one before the rename.
        """
        found: list[Version] = []
        with self._borrowed() as connection:
            start = (last_entry_up_to(connection, before - 1), before) if before else (NUMBER_MAX, NUMBER_MAX)
            with closing(connection.execute(_select(connection, current=current), start)) as rows:
                for count, (*row, is_wanted, renamed_from) in enumerate(rows, 1):
                    if is_wanted and (is_shown(row[0]) or is_shown(renamed_from or "")):
                        found.append(replace(as_version(tuple(row)), renamed_from=renamed_from or ""))
                    if len(found) == limit or count - len(found) == SKIPPED_ROWS_MAX:
                        return found, row[NUMBER_COLUMN]
        return found, 0


def _select(connection: SqliteConnection, *, current: bool) -> str:
    """Return the SELECT of all rows before a log index and number. A column marks the wanted ones."""
    has_moves = Moves.reading(connection).exist
    is_change = f"NOT {_ENDS_MOVE}" if has_moves else "1"
    return (
        f"SELECT {', '.join(VERSION.names)}, {IS_FILE} AND {_IS_CURRENT if current else is_change},"
        f" {_RENAMED_FROM if has_moves else 'NULL'} FROM version INDEXED BY version_by_entry"
        " WHERE (log_index, number) < (?, ?) ORDER BY log_index DESC, number DESC"
    )
