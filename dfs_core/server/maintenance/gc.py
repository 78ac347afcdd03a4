"""Set up garbage collection on a full node, and handle the requests about it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from dfs_core.encoding.control_messages import CollectNow, CollectReported, PendingFree
from dfs_core.encoding.peer_messages import AskVerdicts, VerdictTold
from dfs_core.model.ids import Address
from dfs_core.replication.chunks.gc_fence import GcFence
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.gc import GcWorker
from dfs_core.replication.workers.orphan_age_tracker import OrphanTracker
from dfs_core.server.api.dispatch import answers
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

ROUNDS_MAX = 256  # per request; the background worker collects the rest


class GcService:
    """Build the GC worker, and handle requests to collect garbage now or to read deletion records."""

    def __init__(
        self,
        context: FullContext,
        *,
        fence: GcFence,
        state: NodeState,
        list_orphans: Callable[[int, Address | None], Sequence[tuple[Address, int]]],
        forbidden: Callable[[], str],
    ) -> None:
        """`list_orphans` is passed on to `GcWorker`.

        `forbidden()` returns why garbage collection is paused, or "" if it is not.
        """
        self._context, self._catalog, self._fence, self._forbidden = context, context.catalog, fence, forbidden
        orphan_tracker = OrphanTracker(state, context.catalog, context.clock)
        self.worker = GcWorker(
            context, list_orphans=list_orphans, orphans=orphan_tracker, slowest=self.slowest_fence, forbidden=forbidden
        )

    def slowest_fence(self) -> int:
        """Return the log index up to which all storage nodes have carried out deletions.

        Nodes that are marked out or removed are ignored. Returns 0 if any other storage node has not reported yet. Even
        an old report can be used, because a node saves this index on disk and never falls behind it.
        """
        reports, own = self._context.reports, self._context.node
        fences = [self._fence.up_to]
        for member in self._context.members.layout.members:
            if member.stores_chunks and member.state not in ("out", "removed") and member.node != own:
                fences.append(reports[member.node].fence if member.node in reports else 0)
        return min(fences)

    def pending(self) -> PendingFree:
        """Count the chunks that are waiting for deletion. Does blocking I/O.

        Raises StoreError if the catalog cannot be read.
        """
        pending = self._catalog.pending(self.slowest_fence())
        next_s = -1.0
        cluster = self._catalog.cluster() if pending.oldest_ms >= 0 else None
        if cluster is not None:
            next_s = max(0, pending.oldest_ms + cluster.settings["grace_ms"] - cluster.log_ms) / 1000
        return PendingFree(
            chunks=pending.unreferenced + pending.condemned,
            bytes=pending.unreferenced_bytes + pending.condemned_bytes,
            condemned_chunks=pending.condemned,
            condemned_bytes=pending.condemned_bytes,
            next_s=next_s,
        )

    @answers(AskVerdicts)
    async def _ask_deletion_records(self, exchange: Exchange, request: AskVerdicts) -> None:
        record = await asyncio.to_thread(self._catalog.next_deletion_record, request.since)
        await exchange.respond(VerdictTold(record.index, b"".join(record.addresses)))

    @answers(CollectNow)
    async def _collect(self, exchange: Exchange, request: CollectNow) -> None:
        await self._context.consensus.catch_up()
        chunks, size_bytes = await asyncio.to_thread(self._collectable)
        off = self._forbidden()
        if not request.dry_run and not off:
            for _ in range(ROUNDS_MAX):
                if not await self.worker.round():
                    break
        pending = await asyncio.to_thread(self.pending)
        await exchange.respond(CollectReported(chunks, size_bytes, pending, off))

    def _collectable(self) -> tuple[int, int]:
        cluster = self._catalog.cluster()
        return (
            self._catalog.collectable(cluster.log_ms - cluster.settings["grace_ms"]) if cluster is not None else (0, 0)
        )
