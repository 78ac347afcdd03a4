"""Recount and restore the copies of an upload's chunks after it lost a race with garbage collection."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, ChunksCondemned, PeerError
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.budget import Budget
from dfs_core.replication.chunks.manager import ChunkManager, OutgoingChunk


async def recount_copies(addresses: Sequence[Address], needed: int, *, chunks: ChunkManager, window: Budget) -> int:
    """Restore the write quorum of chunks whose commit was rejected because garbage collection condemned some of them.

    Queries all reachable nodes as of the newest deletion record, and replicates each chunk with fewer than `needed`
    copies from any node that still has it. Returns the log index as of which every chunk has `needed` copies.
    `addresses` must be distinct.

    This overdraws `window` by at most one chunk instead of waiting, because the calling upload may itself hold the
    memory. Raises ChunksCondemned if a chunk has no copy left, so that the file must be uploaded again, and
    NotEnoughCopies if a chunk cannot reach its quorum.
    """
    as_of = chunks.fence.newest
    known = await chunks.held_by(addresses, chunks.reachable(), as_of)
    for address in addresses:
        if sum(address in held for held in known.values()) < needed:
            await _restore_quorum(address, known, needed, as_of, chunks=chunks, window=window)
    return as_of


async def _restore_quorum(
    address: Address,
    known: Mapping[NodeId, set[Address]],
    needed: int,
    as_of: int,
    *,
    chunks: ChunkManager,
    window: Budget,
) -> None:
    try:
        data = await chunks.fetch(address)
    except (ChunkNotFound, ChunkCorrupt, PeerError):
        text = "garbage collection deleted a chunk during the upload; nothing was stored, store it again"
        raise ChunksCondemned("condemned", text, [str(address)]) from None
    window.overdraw(len(data))
    chunk = OutgoingChunk(address, memoryview(data), asyncio.get_running_loop().create_future())
    try:
        await chunks.replicate([chunk], known, needed, as_of)
        await chunk.durable
    finally:
        window.release(len(data))
