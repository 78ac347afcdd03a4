"""Keep one batch of chunks from waiting for holders that its write quorum does not need.

A holder that is slow (`holder_speeds.py`) is left out, unless it is due for a probe. One that has fallen behind
(`lagging_holders.py`) is replaced by the next node. Sends to both continue, and their copies count if they arrive.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.holder_speeds import has_succeeded
from dfs_core.replication.chunks.lagging_holders import SAMPLE_S
from dfs_core.replication.chunks.outgoing_chunks import ChunkTransfer

if TYPE_CHECKING:
    from dfs_core.replication.chunks.chunk_manager import ChunkManager

Sends = dict[asyncio.Task[None], tuple[NodeId, Sequence[ChunkTransfer]]]


class SlowHolders:
    """The slow and the lagging holders of one batch. `nodes` are those that were slow at the last `update`."""

    def __init__(self, chunks: ChunkManager, size_bytes: int, transfers: Sequence[ChunkTransfer], sends: Sends) -> None:
        """The caller keeps `transfers` and `sends` current: the chunks of the batch, and its open requests."""
        self._chunks = chunks
        self._size_bytes = size_bytes
        self._transfers = transfers
        self._sends = sends
        self.nodes = chunks.slow_holders(size_bytes)
        self._slow_at_start = self.nodes
        self._replaced: set[asyncio.Task[None]] = set()  # the sends to holders that have fallen behind

    def claim_probes(self, known: Mapping[NodeId, set[Address]]) -> set[NodeId]:
        """Return the slow holders that should get this batch as a probe. `known` are its existing copies."""
        if any(known.values()):  # a slow holder was not queried, and a probe must not repeat a chunk
            return set()
        return {node for node in self.nodes if self._chunks.speeds.claim_probe(node)}

    def would_delay(self, source: NodeId, node: NodeId) -> bool:
        """Return whether `source` is too slow to pass chunks on to `node`."""
        return source in self.nodes and node not in self.nodes

    def update(self) -> None:
        """Act on the newest measurements of the holders."""
        self.nodes = self._chunks.slow_holders(self._size_bytes)
        self._replace_lagging()

    def _replace_lagging(self) -> None:
        """Replace the holders that have fallen behind, and offer the chunks again to those that have caught up."""
        is_behind = self._chunks.lagging.is_behind
        for task, (node, transfers) in self._sends.items():
            if task not in self._replaced and is_behind(node):
                self._replaced.add(task)
                for each in transfers:
                    each.replace(node)
        for each in self._transfers:
            if each.postponed:
                caught_up = sorted(node for node in each.postponed if not is_behind(node))
                each.postponed.difference_update(caught_up)
                each.quorum.retry(caught_up)

    def must_wait(self, below_quorum: Sequence[ChunkTransfer]) -> bool:
        """Return whether the batch has to wait for a holder. `below_quorum` are its chunks that are not durable yet."""
        return self._awaits_send(below_quorum) or self._needs_lagging_holder(below_quorum)

    def _awaits_send(self, below_quorum: Sequence[ChunkTransfer]) -> bool:
        """Return whether a send is left for which the chunks should keep their place in the upload's window.

        A holder that has just turned out to be slow may have been sent a whole window. It gets no further chunks, so
        the upload can go on without waiting for those.
        """
        busy = {node for task, (node, _) in self._sends.items() if task not in self._replaced}
        if below_quorum or any(each.queued for each in self._transfers):
            return bool(busy)
        return bool(busy - (self.nodes - self._slow_at_start))

    def _needs_lagging_holder(self, below_quorum: Sequence[ChunkTransfer]) -> bool:
        """Return whether a holder that is behind may still complete the write quorum of one of these chunks."""
        if not below_quorum:
            return False
        chunks, reachable = self._chunks, self._chunks.reachable()
        return any(each.postponed & reachable for each in below_quorum) or any(
            (node != chunks.node or node in reachable)  # a write to a failed local disk has no timeout
            and not all(each.has_quorum for each in transfers)
            for node, transfers in self._sends.values()
        )

    async def wait_for_sends_not_behind(self) -> None:
        """Wait until only sends to holders that are behind are left."""
        is_behind = self._chunks.lagging.is_behind
        while awaited := [task for task, (node, _) in self._sends.items() if not task.done() and not is_behind(node)]:
            await asyncio.wait(awaited, timeout=SAMPLE_S)

    def watch_remaining_sends(self) -> None:
        """Report the copies of slow holders as missing only if their sends fail, or repair would send them again."""
        for task, (node, transfers) in self._sends.items():
            if task not in self._replaced:
                task.add_done_callback(partial(self._on_remaining_send_ended, node, transfers))

    def _on_remaining_send_ended(
        self, node: NodeId, transfers: Sequence[ChunkTransfer], task: asyncio.Task[None]
    ) -> None:
        if not has_succeeded(task):
            for each in transfers:
                self._chunks.on_missing(each.address, node)
