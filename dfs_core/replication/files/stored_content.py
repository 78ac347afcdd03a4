"""Find out how much space content needs, given the chunks that the cluster already stores.

This encrypts the content an extra time, so it is done only for an upload that does not fit as a whole.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from typing import NamedTuple

from dfs_core.catalog.query import CatalogReader
from dfs_core.replication.files.chunk_encoding import COMPRESSED, PLAIN, encode_chunk
from dfs_core.replication.files.writer import FileWriter


class ChunkForms(NamedTuple):
    """The addresses that a chunk has with and without compression, and the size that it would be stored with."""

    addresses: frozenset[bytes]
    size: int


class StoredContent:
    """Compares content with the catalog. `copies` is always a target number of copies, or 0 for the setting."""

    def __init__(self, writer: FileWriter, catalog: CatalogReader) -> None:
        self._writer, self._catalog = writer, catalog

    async def new_bytes(self, contents: Sequence[memoryview], copies: int) -> int:
        """Return how many bytes these whole files would add to the cluster."""

        def count() -> int:
            chunks = set[ChunkForms]()
            for content in contents:
                step = self._writer.chunk_size_for(len(content))
                # Slices, so that padding overwrites nothing.
                chunks.update(self._forms(content[start : start + step]) for start in range(0, len(content), step))
            return sum(each.size for each in self._not_stored(chunks, copies))

        return await asyncio.to_thread(count)

    async def examine(self, key: str, offset: int, content: memoryview, copies: int) -> tuple[ChunkForms, bool]:
        """Return the forms of the chunk at `offset` of an upload to `key`, and whether the cluster has that chunk."""
        writer, forms = self._writer, await asyncio.to_thread(self._forms, content)
        if not await asyncio.to_thread(self._not_stored, [forms], copies):
            return forms, True
        # It may be stored as a delta, whose address cannot be computed from its content.
        return forms, writer.compression is not None and await writer.compression.is_in_current_version(
            writer, key, offset, content, writer.epoch
        )

    async def current_size(self, key: str) -> int:
        """Return the size of the file at `key`, or 0 if there is none."""
        current = await asyncio.to_thread(self._catalog.current, key)
        return current.size if current else 0

    async def largest_beginning_with(self, first: ChunkForms, above: int) -> int:
        """Return the size of the largest version whose first chunk is `first`, but at least `above`. This is slow."""
        return await asyncio.to_thread(self._catalog.largest_beginning_with, first.addresses, above)

    def _forms(self, content: memoryview) -> ChunkForms:
        writer, compression = self._writer, self._writer.compression
        encodings = (PLAIN, COMPRESSED) if compression is not None else (PLAIN,)
        refs = [encode_chunk(writer, content, len(content), writer.epoch, encoding)[0] for encoding in encodings]
        size = refs[-1].stored_length if compression is not None and compression.is_enabled() else len(content)
        return ChunkForms(frozenset(ref.address for ref in refs), size)

    def _not_stored(self, chunks: Collection[ChunkForms], copies: int) -> list[ChunkForms]:
        target = self._writer.chunks.layout().target_copies
        addresses = [address for each in chunks for address in each.addresses]
        counts, known = self._catalog.references(addresses), self._catalog.copies_of(addresses)
        stored = {each for each in addresses if counts[each] and target(known.get(each, 0)) >= target(copies)}
        return [each for each in chunks if each.addresses.isdisjoint(stored)]
