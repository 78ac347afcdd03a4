"""The node's side of `recovery import`: tell a client which of its chunks the cluster lacks, and replicate them.

The client needs no trust and no secrets: the node computes each address itself, and accepts only chunks that the
catalog refers to. Copies are only ever added.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from itertools import accumulate

from dfs_core.encoding.admin_messages import ChunksNeeded, FindNeededChunks, ImportChunks
from dfs_core.errors import InvalidInput
from dfs_core.limits import ASK_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId, split_addresses
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.outgoing_chunks import OutgoingChunk
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.catching_up import catch_up_or_fail
from dfs_core.server.dispatch import answers
from dfs_core.transport.exchange import Exchange


class ChunkImportApi:
    """Handles the requests of `recovery import` on a full node."""

    def __init__(self, context: FullContext, chunks: ChunkManager) -> None:
        self._consensus, self._catalog, self._chunks = context.consensus, context.catalog, chunks

    @answers(FindNeededChunks)
    async def _find_needed(self, exchange: Exchange, request: FindNeededChunks) -> None:
        if len(request.addresses) % Address.size or len(request.addresses) > ASK_CHUNKS_MAX * Address.size:
            raise InvalidInput(f"a request for needed chunks must list at most {ASK_CHUNKS_MAX} complete addresses")
        await catch_up_or_fail(self._consensus)
        addresses = [Address(digest) for digest in split_addresses(request.addresses)]
        referenced = await self._referenced(addresses)
        held = await self._chunks.held_by(list(referenced), self._chunks.reachable(), self._chunks.fence.newest)
        needed = await self._under_replicated(list(referenced), held)
        await exchange.respond(
            ChunksNeeded([each in needed for each in addresses], [each in referenced for each in addresses])
        )

    @answers(ImportChunks)
    async def _import(self, exchange: Exchange, request: ImportChunks) -> None:
        sizes = request.sizes
        if not 0 < len(sizes) <= ASK_CHUNKS_MAX or min(sizes) < 1 or sum(sizes) > SEALED_BYTES_MAX:
            raise InvalidInput(
                f"an import must have 1 to {ASK_CHUNKS_MAX} chunks, and at most {SEALED_BYTES_MAX} bytes"
            )
        data = memoryview(bytearray(sum(sizes)))
        if await exchange.read_into(data) != len(data) or await exchange.read(1):
            raise InvalidInput("the data of an import does not have the announced size")
        parts = [data[end - size : end] for size, end in zip(sizes, accumulate(sizes), strict=True)]
        chunks = await asyncio.to_thread(lambda: {Address.of(part): part for part in parts})
        as_of, addresses = self._chunks.fence.newest, list(await self._referenced(list(chunks)))
        held = await self._chunks.held_by(addresses, self._chunks.reachable(), as_of)
        targets, loop = await self._chunks.target_copies.for_chunks(addresses), asyncio.get_running_loop()
        for copies in sorted({targets.get(address, 0) for address in addresses}):
            outgoing = [
                OutgoingChunk(address, chunks[address], loop.create_future())
                for address in addresses
                if targets.get(address, 0) == copies
            ]
            await self._chunks.replicate(outgoing, held, 1, as_of, copies=copies)  # even one copy saves the file
            await asyncio.gather(*(chunk.durable for chunk in outgoing))

    async def _referenced(self, addresses: Sequence[Address]) -> dict[Address, None]:
        counts = await asyncio.to_thread(self._catalog.references, [address.digest for address in addresses])
        return {address: None for address in addresses if counts[address.digest]}

    async def _under_replicated(self, addresses: Sequence[Address], held: dict[NodeId, set[Address]]) -> set[Address]:
        """Return the chunks that have no copy, or fewer than the reachable nodes could give them."""
        targets, layout = await self._chunks.target_copies.for_chunks(addresses), self._chunks.layout()
        possible = max(1, len(layout.storing_nodes.intersection(held)))
        return {
            address
            for address in addresses
            if sum(address in chunks for chunks in held.values())
            < min(possible, layout.target_copies(targets.get(address, 0)))
        }
