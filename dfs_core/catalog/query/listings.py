"""Queries that list and search keys, one page at a time.

Listings are index range scans: a page costs the same in a catalog of a thousand keys as in one of ten million.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import NamedTuple

from dfs_core.catalog import folder_queries
from dfs_core.catalog.folder_queries import FolderSum, sum_folders
from dfs_core.catalog.listing import (
    key_range,
    prefix_upper_bound,
    rows_with_delimiter,
    select_versions,
)
from dfs_core.catalog.moves import Moves, newest_unmoved
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter
from dfs_core.catalog.query.version_rows import (
    NUMBER_COLUMN,
    REMOVED_COLUMN,
    as_version,
    read_heads,
)
from dfs_core.limits import LIST_PAGE_MAX
from dfs_core.model.copies.layout import LEVEL_FOLDER_MOVES
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import FOLDER_PART, NodeId

_FIRST_FILES_PAGE = 16  # a small page is enough, because only the first file is needed


class RecordedMove(NamedTuple):
    """A folder move that has begun and not ended. `started_ms` is the wall-clock time of its first attempt."""

    source: str
    target: str
    started_by: NodeId
    started_ms: int


class ListingQueries(ConnectionPool):
    """The queries of `CatalogReader` about the contents of folders."""

    def names(self, prefix: str, after: str, limit: int, *, at_ms: int = 0) -> Sequence[str]:
        """Return up to `limit` existing keys that start with `prefix` and follow `after`, in order.

        If `at_ms` is given, return the keys that existed at that time.
        """
        where, values = key_range(prefix, after)
        query = select_versions("key", at_ms=at_ms) if at_ms else "SELECT key FROM current WHERE "
        with self._borrowed() as connection:
            rows = connection.execute(f"{query}{where} ORDER BY key LIMIT ?", (*values, limit))
            return [key for (key,) in rows]

    def names_with_history(self, prefix: str, after: str, limit: int) -> Sequence[str]:
        """Return up to `limit` keys that start with `prefix` and follow `after`.

        Removed keys are included as long as they have a history, but not the earlier keys of renamed files.
        """
        where, values = key_range(prefix, after)
        with self._borrowed() as connection:
            query = f"SELECT key FROM version AS each WHERE {where} GROUP BY key"
            if Moves.reading(connection).exist:
                is_unmoved = "NOT EXISTS (SELECT 1 FROM move WHERE key = each.key)"
                query += f" HAVING {is_unmoved} OR {newest_unmoved('each.key')} IS NOT NULL"
            query += " ORDER BY key LIMIT ?"
            return [key for (key,) in connection.execute(query, (*values, limit))]

    def has_changed_since(self, prefix: str, log_ms: int) -> bool:
        """Return whether a version or tombstone below `prefix` was stored at the log time `log_ms` or later."""
        where, values = key_range(prefix, "")
        query = f"SELECT 1 FROM version WHERE {where} AND log_ms >= ? LIMIT 1"
        with self._borrowed() as connection:
            return bool(connection.execute(query, (*values, log_ms)).fetchall())

    def list_with_delimiter(
        self,
        prefix: str,
        after: str,
        limit: int,
        *,
        delimiter: str = "/",
        heads: bool = False,
        known: Container[bytes] = (),
        removed: bool = False,
        at_ms: int = 0,
        until: str = "",
    ) -> Sequence[Version | str]:
        """Return up to `limit` current versions and folder names directly below `prefix`, following `after` in order.

        `heads`, `known`, `removed` and `at_ms` have the same meaning as in `list`. With `until`, no key after it is
        read.
        """
        query = select_versions(at_ms=at_ms, removed=removed)
        with self._borrowed() as connection:
            rows = rows_with_delimiter(connection, query, prefix, after, delimiter, until)
            with closing(rows):
                page = list(islice(rows, limit))  # a folder is a string, and a file is a row
            sealed = read_heads(connection, [row for row in page if not isinstance(row, str)], known) if heads else {}
        return [row if isinstance(row, str) else as_version((*row, sealed.get(row[NUMBER_COLUMN]))) for row in page]

    def find(
        self, text: str, after: str, limit: int, *, at_ms: int = 0, prefixes: Iterable[str] = ("",)
    ) -> Sequence[Version]:
        """Return the current versions, without heads, of up to `limit` keys that contain `text` and follow `after`.

        ASCII letters match case-insensitively. If `at_ms` is given, the catalog is searched as of that time. Keys are
        scanned in order until there are enough matches, so a search without matches is the slowest. A trigram index
        would slow down every upload and would not help with short search texts.

        Only the keys that begin with one of `prefixes` are searched. None of these may begin with another.
        """
        pattern = "%" + text.replace("\\", "\\\\").replace("%", "\\%").replace("_", "\\_") + "%"
        found: list[Version] = []
        with self._borrowed() as connection:
            for prefix in sorted(prefixes):
                where, values = key_range(prefix, after)
                query = f"{select_versions(at_ms=at_ms)}{where} AND key LIKE ? ESCAPE '\\' ORDER BY key LIMIT ?"
                found += map(as_version, connection.execute(query, (*values, pattern, limit - len(found))))
        return found

    def folder_sums(
        self, prefix: str, after: str = "", keys: int = 200_000, *, at_ms: int = 0
    ) -> tuple[Sequence[FolderSum], str]:
        """Return the file count and size of each folder directly below `prefix`, and the key to continue after.

        One call reads at most about `keys` keys (`sum_folders`). The returned key is empty at the end.
        """
        with self._borrowed() as connection:
            return sum_folders(connection, prefix, after, keys, at_ms)

    def changes(
        self, prefix: str, after: str, limit: int, *, from_ms: int, to_ms: int = 0
    ) -> Sequence[tuple[Version | None, Version | None]]:
        """Return (old, new) versions, with heads, of up to `limit` keys that differ between `from_ms` and `to_ms`.

        A version is None if the key did not exist at that time. A `to_ms` of 0 means now. Scans all versions below
        `prefix` following `after` until it has found enough.
        """
        pairs: list[tuple[Version | None, Version | None]] = []
        with (
            self._borrowed() as connection,
            closing(folder_queries.changes(connection, prefix, after, from_ms, to_ms)) as row_pairs,
        ):
            for row_pair in row_pairs:
                old, new = (as_version(row) if row and not row[REMOVED_COLUMN] else None for row in row_pair)
                if old != new:
                    pairs.append((old, new))
                if len(pairs) == limit:
                    break
        return pairs

    def versions_below(self, folder: str, page_size: int = LIST_PAGE_MAX) -> Iterator[Version]:
        """Yield the current versions in `folder` and its subfolders. Each page is read in a transaction of its own."""
        after = ""
        while page := self.list(f"{folder}/", after, page_size):
            yield from page
            after = page[-1].key

    def noncurrent_versions(self, folder: str) -> Iterator[Sequence[tuple[str, int]]]:
        """Yield the key and number of each version in `folder` that is not current, in pages."""
        query = (
            "SELECT key, number FROM version WHERE (key, number) > (?, ?) AND key < ? AND removed = 0"
            " AND NOT EXISTS (SELECT 1 FROM current WHERE key = version.key AND number = version.number)"
            " ORDER BY key, number LIMIT ?"
        )
        after = (f"{folder}/", 0)
        end = prefix_upper_bound(f"{folder}/")
        while True:
            with self._borrowed() as connection:
                page = connection.execute(query, (*after, end, LIST_PAGE_MAX)).fetchall()
            if not page:
                return
            yield page
            after = page[-1]

    def has_files_below(self, folder: str) -> bool:
        """Return whether `folder` or a subfolder has a current key that is not a folder entry."""
        return any(
            not version.key.endswith(f"/{FOLDER_PART}") for version in self.versions_below(folder, _FIRST_FILES_PAGE)
        )

    def folder_moves(self, limit: int) -> Sequence[RecordedMove]:
        """Return up to `limit` unfinished folder moves, the most recently started first."""
        with self._borrowed() as connection:
            if counter(connection, "level") < LEVEL_FOLDER_MOVES:
                return ()
            rows = connection.execute("SELECT * FROM folder_move ORDER BY started_ms DESC LIMIT ?", (limit,))
            return [RecordedMove(source, target, NodeId(by), started_ms) for source, target, by, started_ms in rows]

    # This must be last in the class: after it, type checkers take `list` to mean this method.
    def list(
        self,
        prefix: str = "",
        after: str = "",
        limit: int = 1000,
        *,
        heads: bool = False,
        known: Container[bytes] = (),
        removed: bool = False,
        at_ms: int = 0,
    ) -> list[Version]:
        """Return the current versions of up to `limit` keys that start with `prefix` and follow `after`.

        Keys are sorted by their UTF-8 bytes. To continue, pass the last key as `after`. Heads are included only if
        `heads` is set, and never for versions whose ids are in `known`.

        If `removed` is set, return the tombstones of removed keys instead. If `at_ms` is given, return the versions
        that were current at that time, by the clocks of the nodes that stored them. Both options scan all versions
        following `after` until they have found enough.
        """
        where, values = key_range(prefix, after)
        query = f"{select_versions(at_ms=at_ms, removed=removed)}{where} ORDER BY key LIMIT ?"
        with self._borrowed() as connection:
            rows = connection.execute(query, (*values, limit)).fetchall()
            sealed = read_heads(connection, rows, known) if heads else {}
        return [as_version((*row, sealed.get(row[NUMBER_COLUMN]))) for row in rows]
