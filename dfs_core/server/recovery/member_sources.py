"""The running members as sources of snapshots and chunks, for a full node that reads what its catalog does not list."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

from dfs_core.encoding.peer_messages import AskChunks, AskReceipts, FetchChunk
from dfs_core.errors import ChunkNotFound, DfsError, PeerError
from dfs_core.limits import REQUEST_TIMEOUT_S, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.receipt import Receipt
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.recovery.arrival_order import Arrival
from dfs_core.server.recovery.surviving_nodes import FETCH_TIMEOUT_S, arrivals_on
from dfs_core.server.recovery.vault_sources import MissingDisk
from dfs_core.store.base import ChunkStore


class MemberChunks:
    """The chunks on this node and on all reachable ones, wherever the layout would place them."""

    def __init__(self, context: FullContext, store: ChunkStore) -> None:
        self._context, self._store = context, store

    def reachable(self) -> frozenset[NodeId]:
        """Return the nodes that can be asked, including this one."""
        return self._context.usable_nodes()

    def _peers(self) -> list[NodeId]:
        return sorted(self.reachable() - {self._context.node})

    async def fetch(self, address: Address, first: NodeId) -> bytes | bytearray:
        """Fetch a chunk, and ask `first` before the other peers.

        Raises ChunkNotFound if no node has it, and PeerError if one that may have it has not responded.
        """
        with suppress(DfsError):
            return await self._store.get(address)
        failed: DfsError = ChunkNotFound(str(address), "no reachable node has it")
        for node in dict.fromkeys((first, *self._peers())):
            try:
                _, data = await self._context.peers.fetch_bytes(
                    node, FetchChunk(address.digest), size_max=SEALED_BYTES_MAX, timeout_s=FETCH_TIMEOUT_S
                )
            except DfsError as error:
                failed = error if isinstance(error, PeerError) else failed
                continue
            if await asyncio.to_thread(Address.of, data) == address:
                return data
        raise failed

    async def lacking(self, addresses: Sequence[bytes], silent: set[NodeId]) -> set[bytes]:
        """Return those of `addresses` (at most ASK_CHUNKS_MAX) that no node has. Adds failing nodes to `silent`."""
        left = set(addresses)
        for node in (self._context.node, *self._peers()):
            asked = sorted(left)
            if asked and node not in silent:
                try:
                    found = await self._which(node, asked)
                except DfsError:
                    silent.add(node)
                else:
                    left -= {address for address, is_there in zip(asked, found, strict=False) if is_there}
        return left

    async def _which(self, node: NodeId, addresses: Sequence[bytes]) -> Sequence[int]:
        peers = self._context.peers
        if node == self._context.node:
            return await self._store.which([Address(each) for each in addresses])
        request = AskChunks(b"".join(addresses), with_held=True)
        answer = await peers.call(node, request, timeout_s=REQUEST_TIMEOUT_S)
        return answer.held


class MemberVault:
    """The snapshots that have arrived on one vault. Their chunks may be on any node."""

    def __init__(self, context: FullContext, vault: NodeId, chunks: MemberChunks) -> None:
        self._ask = partial(context.peers.call, vault, timeout_s=REQUEST_TIMEOUT_S)
        self._vault, self._chunks = vault, chunks

    async def fetch(self, address: Address, *, verify: bool = True) -> bytes | bytearray:
        return await self._chunks.fetch(address, self._vault)

    async def lacking(self, addresses: Sequence[bytes]) -> set[bytes]:
        return await self._chunks.lacking(addresses, set())

    async def arrivals(self) -> Sequence[Arrival]:
        return await arrivals_on(self._ask)

    async def receipts(self) -> Sequence[Receipt]:
        told = await self._ask(AskReceipts())
        return told.receipts

    async def missing_disks(self) -> Sequence[MissingDisk]:
        return ()  # they are a problem of their own in a running cluster
