"""Verify copies of chunks by reading them back from disk.

This is used by the `verify` command, to confirm the remaining copies before a surplus copy is deleted, and after a
reader has reported a bad copy.

A holder that finds a damaged copy quarantines it and fetches a good one, and missing copies are queued for repair.
Verifying therefore also repairs; the result describes the state before the repair.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from dfs_core.encoding.peer_messages import CheckChunk, ChunkChecked
from dfs_core.errors import DfsError
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.chunk_requests import CHECK_TIMEOUT_S
from dfs_core.replication.chunks.local_copies import reread
from dfs_core.replication.log.member_list import MemberList
from dfs_core.store.base import ChunkStore
from dfs_core.transport.mesh import Mesh

VERIFY_CONCURRENCY = 16  # chunks that are verified concurrently, each on all its holders

QUERY_BATCH_CHUNKS = 256  # chunks per query to the holders


@dataclass(slots=True)
class VerifyCounts:
    """The result of a verification. `lost` counts the chunks without any good copy; the other fields count copies."""

    good: int = 0
    damaged: int = 0
    missing: int = 0
    unreachable: int = 0
    lost: int = 0


class Verifier:
    """Verifies chunks across the cluster by having every holder read its copy back from disk."""

    def __init__(
        self,
        *,
        node: NodeId,
        store: ChunkStore,
        chunks: ChunkManager,
        peers: Mesh,
        members: MemberList,
        on_missing: Callable[[Address, NodeId], None],
    ) -> None:
        """`on_missing(address, node)` is called for each copy that a holder lacks."""
        self._node, self._store, self._chunks = node, store, chunks
        self._peers, self._members = peers, members
        self._on_missing = on_missing

    async def verify(self, addresses: Sequence[Address], progress: Callable[[int], Awaitable[None]]) -> VerifyCounts:
        """Verify all copies of these chunks. `progress` is called with the number of chunks checked so far."""
        counts = VerifyCounts()
        distinct = list(dict.fromkeys(addresses))
        for start in range(0, len(distinct), QUERY_BATCH_CHUNKS):
            batch = distinct[start : start + QUERY_BATCH_CHUNKS]
            nodes = {member.node for member in self._members.layout.members if member.stores_chunks and member.listed}
            # Any `as_of` will do, because no commit depends on the result.
            held = await self._chunks.held_by(batch, nodes & self._chunks.reachable(), 0)
            targets = await self._chunks.target_copies.for_chunks(batch)
            for first in range(0, len(batch), VERIFY_CONCURRENCY):
                some = batch[first : first + VERIFY_CONCURRENCY]
                await asyncio.gather(
                    *(self._verify(address, targets.get(address, 0), held, counts) for address in some)
                )
                await progress(start + first + len(some))
        return counts

    async def _verify(
        self, address: Address, copies: int, held: dict[NodeId, set[Address]], counts: VerifyCounts
    ) -> None:
        placed = holders(address.digest, self._members.layout, copies)
        extra = sorted(node for node, addresses in held.items() if address in addresses and node not in placed)
        good = 0
        for node, response in await self._check_all(address, [*placed, *extra]):
            if response is None:
                counts.unreachable += 1
            elif response.damaged:
                counts.damaged += 1
            elif response.held:
                good += 1
            elif node in placed:
                counts.missing += 1
                self._on_missing(address, node)
        counts.good += good
        counts.lost += good == 0

    async def _check_all(self, address: Address, nodes: Sequence[NodeId]) -> list[tuple[NodeId, ChunkChecked | None]]:
        responses = await asyncio.gather(*(self._check(address, node) for node in nodes))
        return list(zip(nodes, responses, strict=True))

    async def _check(self, address: Address, node: NodeId) -> ChunkChecked | None:
        """Have `node` read its copy of the chunk, and return the result, or None if the node fails or does not
        respond.
        """
        try:
            if node == self._node:
                return await self._chunks.unless_disk_hangs(reread(self._store, address))
            response = await self._peers.call(node, CheckChunk(address.digest), timeout_s=CHECK_TIMEOUT_S)
        except DfsError:
            return None
        return response


class AddressLocks:
    """One lock per chunk address, so that confirming a copy and deleting it cannot overlap."""

    def __init__(self) -> None:
        self._locked: set[Address] = set()
        self._released = asyncio.Event()

    @asynccontextmanager
    async def hold(self, addresses: Collection[Address]) -> AsyncIterator[None]:
        """Hold the locks for `addresses` for the duration of the block. They are not reentrant.

        All are taken at once, so two callers cannot wait for each other.
        """
        while not self._locked.isdisjoint(addresses):
            self._released.clear()
            await self._released.wait()
        self._locked.update(addresses)
        try:
            yield
        finally:
            self._locked.difference_update(addresses)
            self._released.set()
