"""Queries for the numbers and sizes of files, versions and chunks."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from dfs_core.catalog import (
    physical_size,
    size_index,
    tree_sizes,
)
from dfs_core.catalog.folder_queries import count_upload_parts, folder_entry_count
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import all_gaps, count_deleted_versions, counter, lost_versions
from dfs_core.encoding.space_messages import MeasuredFolder
from dfs_core.model.history.file_version import VersionsLost

INDEXED_ROWS_MIN = 20_000  # fewer versions and chunks are read in a fraction of a second


@dataclass(frozen=True, slots=True)
class Counts:
    """The catalog's totals, which are updated by each command."""

    keys: int  # keys that have a current version
    versions: int  # retained versions, including tombstones
    logical_bytes: int  # file size of the current versions
    chunks: int  # referenced chunks, each counted once
    chunk_bytes: int  # their encrypted size, one copy of each
    history_bytes: int  # file size of all versions
    uploads: int  # unfinished uploads
    unreferenced: int  # chunks that lost their last reference
    unreferenced_bytes: int
    condemned: int  # chunks that may be deleted, and may still exist on some node
    condemned_bytes: int
    hidden: int = 0  # keys that are not files: folder entries, and parts of multipart uploads
    hidden_bytes: int = 0
    lost: tuple[VersionsLost, ...] = ()

    @property
    def files(self) -> int:
        """The number of files: all current keys except folder entries and the parts of multipart uploads."""
        return self.keys - self.hidden


class TotalQueries(ConnectionPool):
    """The queries of `CatalogReader` that count and measure."""

    def __init__(self, path: Path | str) -> None:
        self.folder_entries = folder_entry_count()
        self._repeated = physical_size.repeated_by_renames()
        super().__init__(path)

    def counts(self) -> Counts:
        """Return the catalog's totals. They come from counters; only the parts of uploads have to be scanned."""
        with self._borrowed() as connection:
            counters: dict[str, int] = dict(connection.execute("SELECT name, value FROM counter"))
            folder_entries = self.folder_entries.of(connection, count_deleted_versions(connection))
            parts, hidden_bytes = count_upload_parts(connection)
        return Counts(
            keys=counters.get("keys", 0),
            versions=counters.get("versions", 0),
            logical_bytes=counters.get("bytes", 0),
            chunks=counters.get("chunks", 0),
            chunk_bytes=counters.get("chunk_bytes", 0),
            history_bytes=counters.get("history_bytes", 0),
            uploads=counters.get("uploads", 0),
            unreferenced=counters.get("unreferenced", 0),
            unreferenced_bytes=counters.get("unreferenced_bytes", 0),
            condemned=counters.get("condemned", 0),
            condemned_bytes=counters.get("condemned_bytes", 0),
            hidden=folder_entries + parts,
            hidden_bytes=hidden_bytes,
            lost=lost_versions(counters),
        )

    def version_gaps(self) -> list[VersionsLost]:
        """Return the ranges of version numbers that recoveries have lost, including those that `counts` omits."""
        with self._borrowed() as connection:
            rows = connection.execute("SELECT name, value FROM counter").fetchall()
        return all_gaps(rows)

    def lacks_indexes(self) -> bool:
        """Return whether the catalog is large enough to need the tables of `size_index`, and they are incomplete."""
        with self._borrowed() as connection:
            rows = max(counter(connection, "versions"), counter(connection, "chunks"))
            return rows >= INDEXED_ROWS_MIN and size_index.is_behind(connection)

    def data_size(self) -> tuple[int, int]:
        """Return the logical and the physical size of all retained versions."""
        with self._borrowed() as connection:
            return physical_size.of_all_versions(connection, self._repeated, count_deleted_versions(connection))

    def physical_folder_sizes(self, prefix: str, at_ms: int = 0) -> dict[str, int]:
        """Return the physical size of the folder `prefix` and of each folder directly in it."""
        with self._borrowed() as connection:
            return physical_size.of_folders(connection, prefix, at_ms)

    def tree_sizes(self, prefix: str, depth: int, at_ms: int, folders_max: int) -> list[MeasuredFolder]:
        """Return the totals of the folder `prefix` and of `depth` levels below it, or none if it is too large."""
        with self._borrowed() as connection:
            return tree_sizes.measure(connection, prefix, depth, at_ms, folders_max)

    def physical_size_of(self, ranges: Iterable[tuple[str, str]]) -> physical_size.PhysicalSize:
        """Return the physical size of the current files in these ranges of keys. Reads their manifests."""
        with self._borrowed() as connection:
            return physical_size.of_key_ranges(connection, ranges)

    def last_version(self) -> int:
        """Return the highest version number that the cluster has assigned."""
        with self._borrowed() as connection:
            return counter(connection, "version")

    def has_files(self) -> bool:
        """Return whether the catalog has any current key, or any older version that is not empty."""
        counts = self.counts()
        return counts.keys > 0 or counts.history_bytes > 0
