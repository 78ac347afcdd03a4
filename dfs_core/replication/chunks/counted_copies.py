"""Keep the write quorum of an upload on nodes that stay in the cluster.

`drain` and `remove` see only the chunks of committed versions, and an upload may take days. A copy therefore stops
counting as soon as no chunks are placed on its holder any more: the holder is draining, out or removed.

The quorum is checked before the commit, so that an upload which has lost a chunk stores nothing. It is checked again
afterwards, because the holder may have left in an earlier log entry that this node had not applied. If the holder
leaves in a later entry, `drain` and `remove` see the version.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from typing import Protocol

from dfs_core.errors import ChunksCondemned, DfsError, Refused
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.gc_race_recovery import find_holders
from dfs_core.replication.chunks.outgoing_chunks import ChunkPlacement
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.log.consensus import Consensus

# After this time, a node may have left while this one was asleep or cut off. Shorter uploads save the round trip.
CATCH_UP_AFTER_S = 2.0

HOLDER_LEFT = "holder_left"  # the reason of the only refusal that follows a commit


class CopyWriter(Protocol):
    """The subset of `FileWriter` that `CountedCopies` uses."""

    chunks: ChunkManager
    window: Budget
    consensus: Consensus
    members_applied: Callable[[], Awaitable[None]] | None


class CountedCopies:
    """Remembers on which nodes the chunks of one upload, or of one batch of files, were counted."""

    def __init__(self, writer: CopyWriter, needed: int, copies: int) -> None:
        """`needed` is the write quorum, and `copies` the target number of copies or 0 for the cluster's setting."""
        self._writer, self._needed, self._copies = writer, needed, copies
        self._began = asyncio.get_running_loop().time()
        # Packed addresses, since a file may have a million chunks.
        self._by_holders: defaultdict[frozenset[NodeId], bytearray] = defaultdict(bytearray)

    def add(self, placements: Iterable[ChunkPlacement]) -> None:
        """Record chunks that have reached their write quorum."""
        self._record({placed.address: placed.holders for placed in placements})

    async def recount(self, addresses: Sequence[Address], *, verify: bool = True) -> int:
        """Bring distinct chunks to their write quorum like `recount_copies`, and record their holders."""
        chunks = self._writer.chunks
        as_of = chunks.fence.newest
        found = await find_holders(
            addresses,
            self._needed,
            as_of,
            chunks=chunks,
            window=self._writer.window,
            copies=self._copies,
            verify=verify,
        )
        self._record(found)
        return as_of

    async def restore_quorum(self) -> None:
        """Replace the copies that the quorum needs and whose holders have left.

        Raises ChunksCondemned if a chunk has no reachable copy, and NotEnoughCopies if too few nodes can take it.
        """
        while holders := await self._holders_below_quorum():
            packed = bytes(self._by_holders[holders])
            addresses = [Address(each) for each in dict.fromkeys(split_addresses(packed))]
            try:
                await self.recount(addresses, verify=False)  # they were verified when they were counted
            except ChunksCondemned as error:
                text = (
                    "a node left the cluster during the upload, and no other node has its part of the data; "
                    "store the file again"
                )
                raise ChunksCondemned(error.reason, text, error.addresses) from None
            del self._by_holders[holders][: len(packed)]  # more may have been added meanwhile

    @asynccontextmanager
    async def committing(self) -> AsyncIterator[None]:
        """Restore the quorum before and after a block that commits the chunks.

        Raises the errors of `restore_quorum` before the block, and Refused with the reason HOLDER_LEFT after it.
        """
        if self._by_holders and asyncio.get_running_loop().time() - self._began > CATCH_UP_AFTER_S:
            await self._writer.consensus.catch_up()
        await self.restore_quorum()
        yield
        try:
            await self.restore_quorum()
        except DfsError as error:
            raise Refused(HOLDER_LEFT, f"the new version is listed, but lacks copies: {error}") from error

    def _record(self, holders_by_chunk: Mapping[Address, set[NodeId]]) -> None:
        for address, holders in holders_by_chunk.items():
            self._by_holders[frozenset(holders)] += address.digest

    async def _holders_below_quorum(self) -> frozenset[NodeId] | None:
        """Return a set of holders that was counted for some chunks, and of which too few remain."""
        if self._writer.members_applied is not None:
            await self._writer.members_applied()
        staying = self._writer.chunks.layout().storing_nodes
        counted = (holders for holders, packed in self._by_holders.items() if packed)
        return next((holders for holders in counted if len(holders & staying) < self._needed), None)
