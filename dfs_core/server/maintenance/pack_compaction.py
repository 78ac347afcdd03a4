"""Compact the packs of all nodes on request, so that the space of deleted chunks becomes free now.

Left alone, a node compacts a pack only when a good part of it is deleted (`store/local/packs.py`). A full node also
shrinks its log and its catalog (`space/log_space.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress

from dfs_core.encoding.message_base import Done
from dfs_core.encoding.space_messages import CompactPacks
from dfs_core.errors import DfsError
from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.server.dispatch import answers
from dfs_core.server.space.log_space import LogSpace
from dfs_core.transport.exchange import Exchange

WAIT_S = 3.0  # a node responds after this time, even if it is still compacting
TIMEOUT_S = 2 * WAIT_S


class PackCompaction:
    """Send and handle `CompactPacks` requests. Every node has one instance."""

    def __init__(
        self, chunks: ChunkManager, log_space: LogSpace | None, send_report: Callable[[NodeId], Awaitable[None]]
    ) -> None:
        """`send_report(node)` sends a fresh report of this node to `node`. A vault has no `log_space`."""
        self._chunks, self._log_space, self._send_report = chunks, log_space, send_report

    async def on_all_nodes(self) -> None:
        """Make all reachable nodes carry out the deletions that this node knows, compact, and report their space.

        A node that fails or lags behind is skipped, so callers repeat this.
        """
        request, peers = CompactPacks(self._chunks.fence.newest), self._chunks.peers
        holders = [each.node for each in self._chunks.layout().members if each.stores_chunks or each.holds_secrets]
        able = [node for node in holders if node in peers.alive()]
        await asyncio.gather(*(self._request(node, request) for node in (self._chunks.node, *able)))

    async def _request(self, node: NodeId, request: CompactPacks) -> None:
        with suppress(DfsError):
            if node == self._chunks.node:
                await self._compact(request, node)
            else:
                await self._chunks.peers.call(node, request, timeout_s=TIMEOUT_S)

    @answers(CompactPacks)
    async def _compact_for_peer(self, exchange: Exchange, request: CompactPacks) -> None:
        assert exchange.link.peer is not None, "only full nodes send this request"
        await self._compact(request, exchange.link.peer)
        await exchange.respond(Done())

    async def _compact(self, request: CompactPacks, requester: NodeId) -> None:
        await self._chunks.fence.wait_for(request.as_of)  # or chunks would be moved just before they are deleted
        with suppress(TimeoutError):
            async with asyncio.timeout(WAIT_S):
                await asyncio.gather(
                    self._chunks.store.reclaim(), *([self._log_space.release()] if self._log_space else [])
                )
        await self._send_report(requester)
