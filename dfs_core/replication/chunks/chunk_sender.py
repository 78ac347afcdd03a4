"""Bring chunks to one holder: write them to this node's disk, send them, or have the holder copy them from another.

`batch_replication.py` chooses the holder and the way. If copying fails, the chunks are sent from this node instead.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.encoding.peer_messages import CopyChunks, StoreChunk, StoreChunks
from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.chain_routes import step_timeout_s
from dfs_core.replication.chunks.chunk_requests import FETCH_TIMEOUT_S, SEND_TIMEOUT_S
from dfs_core.replication.chunks.outgoing_chunks import ChunkTransfer
from dfs_core.store.base import Buffer

if TYPE_CHECKING:
    from dfs_core.replication.chunks.chunk_manager import ChunkManager

MayCopy = Callable[[NodeId, NodeId], bool]  # whether the second node may copy chunks from the first, a holder


class ChainStep(NamedTuple):
    """How one node gets a chunk. Chunks with equal steps share a request."""

    node: NodeId
    source: NodeId | None  # the holder from which `node` copies the chunk, or None if this node sends it
    keep: bool  # another holder will copy the chunk from `node` in a moment
    pass_on: bool  # `node` is the forwarder


def _source_of_all(node: NodeId, transfers: Sequence[ChunkTransfer], may_copy: MayCopy) -> NodeId | None:
    """Return a holder that has stored all these chunks and from which `node` may copy them, or None."""
    for source in transfers[0].stored_in_s:
        if may_copy(source, node) and all(source in transfer.stored_in_s for transfer in transfers):
            return source
    return None


class ChunkSender:
    """Carries out the steps of one batch of chunks.

    It must not refer back to its batch. The chunks would then stay in memory until the garbage collector runs.
    """

    def __init__(
        self,
        manager: ChunkManager,
        *,
        as_of: int,
        copies: int,
        chunk_count: int,
        contiguous: memoryview | None,
    ) -> None:
        """The batch has `chunk_count` chunks. The other arguments are as for `ChunkManager.replicate`."""
        self._manager = manager
        self._as_of = as_of
        self._requested_copies = copies
        self._chunk_count = chunk_count
        self._contiguous = contiguous

    async def put(self, step: ChainStep, transfers: Sequence[ChunkTransfer], may_copy: MayCopy) -> None:
        """Store chunks durably on the node of `step`.

        Raises PeerError if the node cannot be reached, and StoreError if it cannot write the chunks.
        """
        if step.node == self._manager.node:
            await self._put_here(transfers)
            return
        source = step.source
        if source is None:
            async with self._send_slot(step, transfers):
                # Another holder may have stored the chunks while this send waited for its slot.
                source = _source_of_all(step.node, transfers, may_copy)
                if source is None:
                    await self._send_directly(step, transfers)
                    return
        is_copied = await self._copy_from(source, step, transfers)
        if not is_copied:
            self._manager.routes.avoid(source, step.node)
            async with self._send_slot(step, transfers):
                await self._send_directly(step, transfers)

    def _send_slot(self, step: ChainStep, transfers: Sequence[ChunkTransfer]) -> AbstractAsyncContextManager[None]:
        """Return the context for a direct send. If the send starts a chain, it limits the bytes in flight."""
        if not step.keep:  # no holder will copy from this one
            return nullcontext()
        size_bytes = sum(len(transfer.data) for transfer in transfers)
        return self._manager.routes.first_step(step.node, size_bytes)

    async def _put_here(self, transfers: Sequence[ChunkTransfer]) -> None:
        await self._manager.fence.wait_for(self._as_of)
        if len(transfers) == 1:  # no verification is needed, since the data was just hashed
            await self._manager.store.put(transfers[0].address, transfers[0].data, verify=False)
        else:
            batch = [(transfer.address, transfer.data) for transfer in transfers]
            await self._manager.store.put_many(batch, verify=False)

    async def _copy_from(self, source: NodeId, step: ChainStep, transfers: Sequence[ChunkTransfer]) -> bool:
        """Request the node of `step` to copy the chunks from `source`. Returns False if it did not get them there."""
        sizes = [len(transfer.data) for transfer in transfers]
        timeout_s = step_timeout_s(max(transfer.stored_in_s[source] for transfer in transfers))
        if all(transfer.has_quorum for transfer in transfers):
            # Wait longer, because falling back to a direct send would take bandwidth from copies that are urgent.
            timeout_s = max(timeout_s, FETCH_TIMEOUT_S)
        request = CopyChunks(
            addresses=b"".join(transfer.address.digest for transfer in transfers),
            sizes=sizes,
            size=sum(sizes),
            source=source.digest,
            timeout_ms=round(1000 * timeout_s),
            near_only=self._manager.distance(source) > 0,  # two distant nodes may also be far from each other
            as_of=self._as_of,
            pass_on=step.pass_on,
            copies=self._requested_copies,
            keep=step.keep,
        )
        reply = await self._manager.peers.call(step.node, request, timeout_s=timeout_s + SEND_TIMEOUT_S)
        return reply.durable

    async def _send_directly(self, step: ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
        """Send the chunks from this node to the node of `step`, in one request."""
        addresses = b"".join(transfer.address.digest for transfer in transfers)
        copies = self._requested_copies
        request: StoreChunk | StoreChunks
        data: Buffer
        if len(transfers) == 1:
            data = transfers[0].data
            request = StoreChunk(addresses, len(data), self._as_of, pass_on=step.pass_on, copies=copies, keep=step.keep)
        else:
            is_whole_batch = len(transfers) == self._chunk_count
            if is_whole_batch and self._contiguous is not None:
                data = self._contiguous
            else:
                data = await asyncio.to_thread(b"".join, [transfer.data for transfer in transfers])
            sizes = [len(transfer.data) for transfer in transfers]
            request = StoreChunks(addresses, sizes, len(data), self._as_of, step.pass_on, copies, step.keep)
        await self._manager.peers.send_bytes(step.node, request, data, timeout_s=SEND_TIMEOUT_S)
