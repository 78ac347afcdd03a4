"""Queries for the target numbers of copies that folders have of their own (`catalog/folder_target_copies.py`)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from dfs_core.catalog import folder_target_copies
from dfs_core.catalog.folder_copies_queries import chunked_versions_at, paths_with_files, sample_versions
from dfs_core.catalog.query.cluster import ClusterQueries, copies_setting
from dfs_core.catalog.query.counters import counter
from dfs_core.catalog.query.totals import TotalQueries
from dfs_core.db.connection import SqliteConnection, batched_in_clauses


class CopiesQueries(ClusterQueries, TotalQueries):
    """The queries of `CatalogReader` about the target number of copies."""

    def chunk_copies(self, first: bytes, last: bytes) -> dict[bytes, int]:
        """Return the target number of copies, by address, for the chunks from address `first` to `last`.

        The result has only chunks in folders with their own number of copies. All others use the cluster setting.
        """
        with self._borrowed() as connection:
            return self._chunk_copies(connection, "BETWEEN ? AND ?", (first, last))

    def copies_of(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """Return the target number of copies of these chunks by address. Omits chunks that use the cluster setting."""
        copies_by_address: dict[bytes, int] = {}
        with self._borrowed() as connection:
            for among, batch in batched_in_clauses(addresses):
                copies_by_address |= self._chunk_copies(connection, among, batch)
        return copies_by_address

    def _chunk_copies(self, connection: SqliteConnection, where: str, values: Iterable[bytes]) -> dict[bytes, int]:
        if not counter(connection, "chunk_copies"):
            return {}
        return dict(folder_target_copies.target_copies(connection, copies_setting(connection), where, values))

    def copies_for(self, keys: Iterable[str]) -> list[int]:
        """Return for each key the number of copies set for it or its nearest folder, or 0 for the cluster setting."""
        with self._borrowed() as connection:
            if not counter(connection, "folder_copies"):
                return [0 for _ in keys]
            return [folder_target_copies.copies_for(connection.execute, key) for key in keys]

    def folder_copies(self) -> dict[str, int]:
        """Return the folders and keys that override the cluster's number of copies, with their numbers, in order."""
        with self._borrowed() as connection:
            if not counter(connection, "folder_copies"):
                return {}
            return dict(connection.execute("SELECT path, copies FROM folder_copies ORDER BY path"))

    def with_own_copies(self, paths: Iterable[str]) -> set[str]:
        """Return those of `paths` for which a number of copies is set, and not only inherited."""
        with self._borrowed() as connection:
            if not counter(connection, "folder_copies"):
                return set()
            query = "SELECT 1 FROM folder_copies WHERE path = ?"
            return {path for path in paths if connection.execute(query, (path,)).fetchone()}

    def copies_in_use(self) -> dict[str, int]:
        """Return the numbers of copies that apply to any file, by the folder or key on which each is set.

        The path "" stands for the cluster's setting. A path without current files is left out. If the catalog has only
        older versions, the cluster's setting applies.
        """
        copies_by_path = self.folder_copies()
        used_paths: set[str] = set()
        if copies_by_path:
            with self._borrowed() as connection:
                used_paths = paths_with_files(connection, copies_by_path)
        in_use = {path: copies_by_path[path] for path in sorted(used_paths - {""})}
        if "" in used_paths or (not used_paths and self.has_files()):
            return {"": self.layout().copies} | in_use
        return in_use

    def sample_versions(self, first: str, end: str, limit: int) -> list[tuple[bytes, int]]:
        """Return (version id, size) for up to `limit` current files from key `first` to `end` that have chunks."""
        with self._borrowed() as connection:
            return sample_versions(connection, first, end, limit)

    def chunked_versions_at(self, path: str) -> Iterator[tuple[str, bytes]]:
        """Yield (key, version id) for the versions with chunks of the file `path` and the files in the folder `path`.

        Old versions and removed files are included. `key` is the key that the file has now.
        """
        after = path, 0
        while True:
            with self._borrowed() as connection:
                page, last = chunked_versions_at(connection, path, after)
            yield from page
            if last is None:
                return
            after = last

    def is_recounting(self) -> bool:
        """Return whether chunk references are still being recounted after a folder's number of copies changed."""
        with self._borrowed() as connection:
            return counter(connection, "recount") > 0
