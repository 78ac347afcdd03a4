"""Counting the copies of a store's chunks again, after the log refused them."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, ChunksCondemned, PeerError
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.budget import Budget
from dfs_core.replication.chunks.manager import ChunkManager, OutgoingChunk


async def renew(addresses: Sequence[Address], needed: int, *, chunks: ChunkManager, window: Budget) -> int:
    """Count the copies of these chunks again after the log refused them, because some were condemned meanwhile.

    Returns the log index for which `needed` copies of each exist. Holders are asked with the newest index. A chunk with
    too few copies is copied from any node that still has one. `addresses` must be different. At most one chunk more
    than `window` allows is in memory, since waiting for space could mean waiting for this store. ChunksCondemned: a
    chunk has no copy left; only the caller can send it again. NotEnoughCopies.
    """
    as_of = chunks.fence.newest
    known = await chunks.held_by(addresses, chunks.reachable(), as_of)
    for address in addresses:
        if sum(address in held for held in known.values()) < needed:
            await _bring_back(address, known, needed, as_of, chunks=chunks, window=window)
    return as_of


async def _bring_back(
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
        text = "a chunk that holders had was collected meanwhile; nothing was stored, store it again"
        raise ChunksCondemned("condemned", text, [str(address)]) from None
    window.overdraw(len(data))
    parcel = OutgoingChunk(address, memoryview(data), asyncio.get_running_loop().create_future())
    try:
        await chunks.spread([parcel], known, needed, as_of)
        await parcel.enough
    finally:
        window.give_back(len(data))
