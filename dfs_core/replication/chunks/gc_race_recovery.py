"""Recount and restore the copies of an upload's chunks, after garbage collection or a leaving node has taken some."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence

from dfs_core.errors import ChunkCorrupt, ChunkNotFound, ChunksCondemned, PeerError
from dfs_core.limits import ASK_CHUNKS_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.outgoing_chunks import OutgoingChunk
from dfs_core.replication.chunks.transfer_limits import Budget

VERIFY_CHUNKS = 16  # per request, so that a slow disk reads them before the request times out


async def recount_copies(
    addresses: Sequence[Address],
    needed: int,
    *,
    chunks: ChunkManager,
    window: Budget,
    copies: int = 0,
    verify: bool = True,
) -> int:
    """Make sure that each chunk in `addresses` has `needed` copies again, so that a rejected commit can be retried.

    The catalog rejects a commit if garbage collection marked one of its chunks for deletion during the upload. This
    counts the copies on all reachable nodes on which chunks are placed, and replicates each chunk that has too few from
    any node that still has it. Returns the log index as of which the count is valid. `addresses` must be distinct.
    `copies` is their target number of copies, or 0 for the cluster's setting. Without `verify`, existing copies are not
    read.

    Does not wait for memory in `window`, because the calling upload may hold all of it, and exceeds it by at most one
    chunk instead. Raises ChunksCondemned if a chunk has no copy left, so that the file must be uploaded again, and
    NotEnoughCopies if a chunk cannot get `needed` copies.
    """
    as_of = chunks.fence.newest
    await find_holders(addresses, needed, as_of, chunks=chunks, window=window, copies=copies, verify=verify)
    return as_of


async def find_holders(
    addresses: Sequence[Address],
    needed: int,
    as_of: int,
    *,
    chunks: ChunkManager,
    window: Budget,
    copies: int,
    verify: bool,
) -> dict[Address, set[NodeId]]:
    """Do the work of `recount_copies` as of the log index `as_of`, and return the holders of each chunk."""
    found: dict[Address, set[NodeId]] = {}
    step = VERIFY_CHUNKS if verify else ASK_CHUNKS_MAX
    for start in range(0, len(addresses), step):
        part = addresses[start : start + step]
        staying = chunks.reachable() & chunks.layout().storing_nodes
        known = await chunks.held_by(part, staying, as_of, verify=verify)
        for address in part:
            found[address] = {node for node, held in known.items() if address in held}
            if len(found[address]) < needed:
                found[address] = await _restore_quorum(
                    address, known, needed, as_of, chunks=chunks, window=window, copies=copies
                )
    return found


async def _restore_quorum(
    address: Address,
    known: Mapping[NodeId, set[Address]],
    needed: int,
    as_of: int,
    *,
    chunks: ChunkManager,
    window: Budget,
    copies: int,
) -> set[NodeId]:
    try:
        data = await chunks.fetcher.fetch(address)
    except (ChunkNotFound, ChunkCorrupt, PeerError):
        text = "garbage collection deleted a chunk during the upload; nothing was stored, so store the file again"
        raise ChunksCondemned("condemned", text, [str(address)]) from None
    window.overdraw(len(data))
    chunk = OutgoingChunk(address, memoryview(data), asyncio.get_running_loop().create_future())
    try:
        await chunks.replicate([chunk], known, needed, as_of, copies=copies)
        return (await chunk.durable).holders
    finally:
        window.release(len(data))
