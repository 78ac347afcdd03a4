"""Describe versions for clients: their entries in listings, and the nodes that hold their chunks."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from typing import NamedTuple, Protocol

import msgspec

from dfs_core.catalog.query import CatalogReader
from dfs_core.encoding.control_messages import (
    ChunkHolders,
    KeyDetail,
    KeyEntry,
)
from dfs_core.errors import InvalidInput
from dfs_core.limits import (
    CHUNKS_LISTED_MAX,
)
from dfs_core.model.content.manifest import Attributes, Head
from dfs_core.model.copies.placement import holders
from dfs_core.model.history.file_version import Version
from dfs_core.model.ids import (
    Address,
    NodeId,
    split_addresses,
)
from dfs_core.replication.files.reader import OpenVersion
from dfs_core.replication.log.member_list import MemberList

HISTORY_MAX = 100

PAGES_PER_READ = 16

UNKNOWN = -1


class Holders(Protocol):
    """The methods of `ChunkManager` that find out which nodes hold a chunk."""

    def reachable(self) -> frozenset[NodeId]: ...
    async def held_by(
        self, addresses: Sequence[Address], nodes: Iterable[NodeId], as_of: int
    ) -> dict[NodeId, set[Address]]: ...


class ListedHead(NamedTuple):
    """The fields of a version's head that a listing needs. `size_bytes` is its encrypted size without content."""

    content_hash: bytes
    attributes: Attributes
    size_bytes: int


class KeyDescriber:
    """Builds the descriptions of keys that clients receive: catalog entries, and which nodes hold the chunks."""

    def __init__(
        self,
        *,
        catalog: CatalogReader,
        chunks: Holders,
        members: MemberList,
        full_nodes_up: Callable[[], int],
        author_name: Callable[[bytes], str],
    ) -> None:
        """`full_nodes_up()` returns the number of reachable full nodes.

        A small file is stored inline in every full node's catalog, so this is also its number of copies.
        """
        self._catalog, self._chunks, self._members = catalog, chunks, members
        self._full_nodes_up = full_nodes_up
        self.author_name = author_name

    def entry(self, version: Version, head: Head | ListedHead | None = None) -> KeyEntry:
        """Return the listing entry for a version.

        The file's hash and attributes are included only if `head`, its decrypted metadata, is given.
        """
        return KeyEntry(
            key=version.key,
            version=version.number,
            size=version.size,
            mtime_ns=version.mtime_ns,
            mode=version.mode,
            stored_ms=version.stored_ms,
            chunks=version.chunks,
            removed=version.removed,
            hash=head.content_hash.hex() if head else "",
            stored_by=version.stored_by.hex(),
            copies=UNKNOWN,
            attributes=dict(head.attributes) if head else {},
            log_ms=version.log_ms,
            renamed_from=version.renamed_from,
            renamed_to=version.renamed_to,
            author=self.author_name(version.stored_by),
        )

    async def with_copies(self, versions: Sequence[Version], entries: Sequence[KeyEntry]) -> list[KeyEntry]:
        """Return `entries` with the field `copies` filled in. This queries every reachable node.

        A version counts as having as many copies as its least replicated chunk.
        """
        addresses = await asyncio.to_thread(lambda: [self._read_addresses(version) for version in versions])
        counts = await self._count({address for part in addresses for address in part})
        inline = self._full_nodes_up()
        return [
            msgspec.structs.replace(entry, copies=min((counts[address] for address in mine), default=inline))
            for mine, entry in zip(addresses, entries, strict=True)
        ]

    async def addresses(self, version: Version) -> list[Address]:
        """Return the addresses of a version's chunks, including duplicates and the bases of deltas."""
        return await asyncio.to_thread(self._read_addresses, version) if version.page_count else []

    def _read_addresses(self, version: Version) -> list[Address]:
        found: list[Address] = []
        for first in range(1, version.page_count + 1, PAGES_PER_READ):
            pages = self._catalog.pages(version.version_id, first, PAGES_PER_READ)
            found.extend(Address(raw) for page in pages for raw in split_addresses(page.addresses))
        return found

    def _read_lengths(self, opened: OpenVersion) -> list[int]:
        """Return for each of a version's addresses how many bytes of the file it holds, which is 0 for a base."""
        found: list[int] = []
        for page in self._catalog.pages(opened.version.version_id, 1, opened.version.page_count):
            lengths = opened.head.lengths(page.number - 1)
            found += lengths + [0] * (len(page.sizes()) - len(lengths))
        return found

    async def _holders(self, addresses: set[Address]) -> dict[NodeId, set[Address]]:
        if not addresses:
            return {}
        nodes = {member.node for member in self._members.layout.members if member.stores_chunks and member.listed}
        # `as_of` is 0 because the result is only displayed, and no decision depends on it.
        return await self._chunks.held_by(sorted(addresses), nodes & self._chunks.reachable(), 0)

    async def _count(self, addresses: set[Address]) -> Counter[Address]:
        held = await self._holders(addresses)
        return Counter(address for part in held.values() for address in part)

    async def detail(self, opened: OpenVersion, *, chunk_list: bool) -> KeyDetail:
        """Describe one version in full: the nodes that hold its chunks, those that should, and the history of its key.

        Raises InvalidInput if `chunk_list` is set and the version has too many chunks to list.
        """
        version, head = opened.version, opened.head
        if chunk_list and version.chunks > CHUNKS_LISTED_MAX:
            raise InvalidInput(
                f"{version.key!r} has {version.chunks} chunks; at most {CHUNKS_LISTED_MAX} can be listed. Leave out "
                "--chunks"
            )
        addresses = await self.addresses(version)
        held = await self._holders(set(addresses))
        wanted = await asyncio.to_thread(self._catalog.copies_of, [address.digest for address in addresses])
        layout = self._members.layout
        placed: Counter[str] = Counter()
        chunks: list[ChunkHolders] = []
        least = self._full_nodes_up() if not addresses else None
        lengths = await asyncio.to_thread(self._read_lengths, opened) if chunk_list else []
        for index, address in enumerate(addresses):
            where = [str(node) for node in holders(address.digest, layout, wanted.get(address.digest, 0))]
            here = [str(node) for node, part in held.items() if address in part]
            placed.update(where)
            least = len(here) if least is None else min(least, len(here))
            if chunk_list:
                length = lengths[index]
                chunks.append(ChunkHolders(str(address), length, here, where))
        history = await asyncio.to_thread(self._catalog.file_history, version.key, HISTORY_MAX)
        return KeyDetail(
            entry=msgspec.structs.replace(self.entry(version, head), copies=least or 0),
            holders={str(node): sum(address in part for address in addresses) for node, part in held.items()},
            placed=dict(placed),
            chunks=chunks,
            history=[self.entry(older) for older in history],
            stale=opened.stale,
            parts=[part.size for part in head.parts],
        )
