"""Queries for manifests, for the references to chunks, and for unfinished uploads."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from dfs_core.catalog.listing import stale_multipart_parts
from dfs_core.catalog.query.connection_pool import ConnectionPool
from dfs_core.catalog.query.counters import counter
from dfs_core.catalog.reference_changes import ReferenceView
from dfs_core.db.connection import SqliteConnection, batched_in_clauses
from dfs_core.encoding.commands import ManifestPage
from dfs_core.model.copies.placement import GROUP_COUNT
from dfs_core.model.ids import UPLOADS, is_hidden, split_addresses

_PARTS_PER_READ = 1024
_PAGES_PER_READ = 16  # manifest pages per read: at most 3 MB


@dataclass(frozen=True, slots=True)
class ChunkedVersion:
    """A version whose content is stored in chunks."""

    key: str
    number: int
    version_id: bytes
    size: int
    chunks: int


@dataclass(frozen=True, slots=True)
class UnfinishedUpload:
    """An unfinished upload, with the log times of its first and its latest entry."""

    version_id: bytes
    pages: int
    chunks: int
    started_ms: int
    touched_ms: int


class ChunkQueries(ConnectionPool):
    """The queries of `CatalogReader` about the chunks that versions and uploads use."""

    def pages(self, version_id: bytes, first: int = 1, limit: int = -1) -> list[ManifestPage]:
        """Return up to `limit` manifest pages (-1 for all) of a version or an upload, starting at page `first`.

        A page takes up to 200 KB, so request only a few at a time for a very large file.
        """
        query = (
            "SELECT number, addresses, chunk_bytes, tail_bytes, sealed FROM page"
            " WHERE version_id = ? AND number >= ? ORDER BY number LIMIT ?"
        )
        with self._borrowed() as connection:
            return [ManifestPage(*row) for row in connection.execute(query, (version_id, first, limit))]

    def chunks_of(self, version_id: bytes) -> Iterator[tuple[bytes, int]]:
        """Yield (address, encrypted size) for each chunk of a version or upload, reading a few pages at a time."""
        number = 1
        while pages := self.pages(version_id, number, _PAGES_PER_READ):
            for page in pages:
                yield from zip(split_addresses(page.addresses), page.sizes(), strict=True)
            number = pages[-1].number + 1

    def first_pages(self, version_ids: Iterable[bytes]) -> list[ManifestPage | None]:
        """Return the first manifest page of each of these versions, or None for a version without pages."""
        query = (
            "SELECT number, addresses, chunk_bytes, tail_bytes, sealed FROM page WHERE version_id = ? AND number = 1"
        )
        with self._borrowed() as connection:
            rows = [connection.execute(query, (version_id,)).fetchone() for version_id in version_ids]
        return [ManifestPage(*row) if row else None for row in rows]

    def contents_of(self, wanted: Iterable[tuple[str, int]]) -> Iterator[tuple[tuple[str, int], int, bytes]]:
        """Yield (version, inline size, chunk addresses) for the `wanted` versions, each a (key, number) pair.

        A version with chunks has one result for each manifest page, with an inline size of 0. A version whose content
        is in the catalog has one result, without addresses.
        """
        query = (
            "SELECT iif(page_count, 0, size), coalesce(addresses, x'') FROM version"
            " LEFT JOIN page ON page_count > 0 AND page.version_id = version.version_id"
            " WHERE key = ? AND version.number = ? AND removed = 0"
        )
        with self._borrowed() as connection:
            for version in wanted:
                for inline, addresses in connection.execute(query, version):
                    yield version, inline, addresses

    def references(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """Return the number of references to each of these chunks, from versions and uploads."""
        counts = dict.fromkeys(addresses, 0)
        with self._borrowed() as connection:
            return counts | by_address(connection, "SELECT address, count FROM reference", counts)

    def referenced_sizes(self, addresses: Iterable[bytes]) -> dict[bytes, int]:
        """Return the sizes of those of these chunks that are referenced."""
        with self._borrowed() as connection:
            return by_address(connection, "SELECT * FROM (SELECT address, bytes FROM reference WHERE count)", addresses)

    def known_chunks(self, addresses: Iterable[bytes]) -> set[bytes]:
        """Return those of these chunks that are referenced, or are unreferenced but not yet marked for deletion."""
        with self._borrowed() as connection:
            return set(by_address(connection, "SELECT address, count FROM reference", addresses))

    @contextmanager
    def reference_view(self) -> Iterator[ReferenceView]:
        """Yield a view of the chunk references that does not change during the block."""
        with self._borrowed() as connection:
            yield ReferenceView(connection)

    def referenced(self, first: bytes, last: bytes, limit: int) -> Sequence[tuple[bytes, int]]:
        """Return (address, size) for up to `limit` referenced chunks from address `first` to `last`."""
        query = "SELECT address, bytes FROM reference WHERE address BETWEEN ? AND ? AND count > 0 ORDER BY 1 LIMIT ?"
        with self._borrowed() as connection:
            return connection.execute(query, (first, last, limit)).fetchall()

    def chunked_versions(self, key: str, number: int, limit: int) -> Sequence[ChunkedVersion]:
        """Return up to `limit` versions whose content is stored in chunks, ordered by key and version number.

        The listing starts after version `number` of `key`.
        """
        query = (
            "SELECT key, number, version_id, size, chunks FROM version"
            " WHERE (key, number) > (?, ?) AND page_count > 0 ORDER BY key, number LIMIT ?"
        )
        with self._borrowed() as connection:
            return [ChunkedVersion(*row) for row in connection.execute(query, (key, number, limit))]

    def sample(self, limit: int) -> Sequence[tuple[bytes, int]]:
        """Return (address, size) for a sample of up to `limit` referenced chunks, or for all if there are no more.

        Addresses are random, but neighbouring ones have the same holders (`model/copies/placement.py`). A large
        catalog is therefore sampled at even distances.
        """
        query = "SELECT address, bytes FROM reference WHERE address >= ? AND count > 0 ORDER BY address LIMIT ?"
        with self._borrowed() as connection:
            if counter(connection, "chunks") <= GROUP_COUNT:
                return connection.execute(query, (b"", limit)).fetchall()
            starts = ((number * 2**32 // limit).to_bytes(4, "big") for number in range(limit))
            return sorted({row for start in starts for row in connection.execute(query, (start, 1))})

    def uploads(self) -> list[UnfinishedUpload]:
        """Return the unfinished uploads, ordered by version id."""
        with self._borrowed() as connection:
            return [UnfinishedUpload(*row) for row in connection.execute("SELECT * FROM upload ORDER BY version_id")]

    def multipart_parts(self) -> Iterator[ChunkedVersion]:
        """Yield the parts of unfinished multipart uploads that are stored in chunks, including replaced parts."""
        key = UPLOADS
        number = 0
        while page := self.chunked_versions(key, number, _PARTS_PER_READ):
            yield from (each for each in page if is_hidden(each.key))
            key = page[-1].key
            number = page[-1].number
            if not is_hidden(key):
                return

    def stale_multipart_parts(self, latest_ms: int, limit: int, *, with_state: bool = False) -> list[str]:
        """Return up to `limit` part keys of multipart uploads that got no new part after `latest_ms` (in log time).

        With `with_state`, equally old hidden keys of other kinds are included, such as a gateway's checkpoint.
        """
        with self._borrowed() as connection:
            return stale_multipart_parts(connection, latest_ms, limit, with_state=with_state)


def by_address(connection: SqliteConnection, query: str, addresses: Iterable[bytes]) -> dict[bytes, int]:
    """Run `query`, which selects an address and an integer, for these addresses. Return the integers by address."""
    value_by_address: dict[bytes, int] = {}
    for among, batch in batched_in_clauses(addresses):
        value_by_address.update(connection.execute(f"{query} WHERE address {among}", batch))
    return value_by_address
