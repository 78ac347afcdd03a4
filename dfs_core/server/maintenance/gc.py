"""Set up garbage collection on a full node, and handle the requests about it.

A request for space only advances the due times of the collector (`replication/workers/gc.py`). `GcService.run` then
drives it, because such requests must work while the worker is paused, and makes all nodes compact their packs.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress

from dfs_core.catalog.apply import Applier
from dfs_core.encoding.control_messages import CollectNow, CollectReported, PendingFree
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.peer_messages import AskVerdicts, VerdictTold
from dfs_core.encoding.space_messages import AskRelied, ListRunningUploads, MakeRoom, ReliedTold, RunningUploads
from dfs_core.errors import DfsError, RemoteProtocolError
from dfs_core.model.ids import NodeId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.condemnation import Condemnation, Consent
from dfs_core.replication.chunks.pins import PIN_QUERY_CHUNKS_MAX, approve_locally, uploading_nodes
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.audit import Audit
from dfs_core.replication.workers.gc import GcWorker
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.aborted_uploads import AbortedUploads
from dfs_core.server.maintenance.pack_compaction import PackCompaction
from dfs_core.server.peer_api import addresses_in
from dfs_core.store.node_state import NodeState
from dfs_core.transport.exchange import Exchange

REQUEST_WAIT_S = 5.0  # the longest time for which an upload or a request waits for the collector, which then continues
PEER_WAIT_S = 1.5  # the same for `MakeRoom`
# The audit reports the orphans of a crash late, and surplus copies take a while to be deleted. So after a shortage and
# after `dfs-core free`, the collector stays in a hurry for this long, with a pause between its passes.
SHORTAGE_S, FREE_S, PAUSE_S = 5.0, 60.0, 4.0
AUDIT_POLL_S, AUDIT_POLLS = 0.1, 40  # a new leader knows no orphans until its audit has seen all partitions
_log = logging.getLogger(__name__)


class GcService:
    """Builds the collector, and handles the requests to collect garbage, to make room, and about pins and deletions."""

    def __init__(
        self,
        context: FullContext,
        *,
        applier: Applier,
        chunks: ChunkManager,
        state: NodeState,
        audit: Callable[[], Audit],
        compaction: PackCompaction,
        send_report: Callable[[NodeId], Awaitable[None]],
        forbidden: Callable[[], str],
    ) -> None:
        """Build the collector. Does blocking I/O.

        `send_report(node)` sends a fresh report of this node to `node`. `forbidden()` returns why garbage collection is
        paused, or "" if it is not.
        """
        self._context, self._catalog, self._chunks, self._fence = context, context.catalog, chunks, chunks.fence
        self._audit = audit
        self._compaction, self._send_report, self._forbidden = compaction, send_report, forbidden
        self.worker = GcWorker(
            context,
            applier=applier,
            state=state,
            condemnation=Condemnation(context, chunks),
            orphans_in=lambda partition: audit().orphans_in(partition),
            slowest=self.slowest_fence,
            forbidden=forbidden,
        )
        self._requested, self._pass_ended = asyncio.Event(), asyncio.Event()
        self._is_short = False  # the next pass is for an upload or a user, not only for a hint
        self._freeing_until = 0.0
        self.aborted_uploads = AbortedUploads(context.clock, chunks, self.worker, self._requested.set)

    # -- making room

    async def make_room(self, node: NodeId, wait_s: float = REQUEST_WAIT_S) -> None:
        """Delete the chunks of failed uploads and compact all packs, because an upload needs the space.

        Returns when the nodes have reported their new free space, or after `wait_s` while the work continues. This
        node's report is also sent to `node`. Deleted files keep their grace period.
        """
        self.worker.hurry(SHORTAGE_S)
        await self._next_pass(wait_s)
        await self._send_report(node)

    async def free_now(self) -> None:
        """Do the work of `make_room` on all nodes, and also delete the chunks of the files that are deleted by now.

        Waits a few seconds for the first pass, so that its deletions are in the log even if this node then crashes.
        """
        self._start_freeing(unreferenced=True)
        await self._next_pass(REQUEST_WAIT_S)

    async def snapshot_dropped(self, sizes: Mapping[bytes, int]) -> None:
        """Delete the unused chunks of a dropped catalog snapshot now, if at least half of the nodes are full.

        The room that nodes keep for snapshots would not last for a grace period.
        """
        storing = self._context.members.layout.without_intermittent.storing_nodes
        if 2 * len(storing & self._chunks.space.full_nodes()) >= len(storing):
            await self.worker.release(sizes, is_hurried=True)
            await self._next_pass(REQUEST_WAIT_S)

    def _start_freeing(self, *, unreferenced: bool) -> None:
        self.worker.hurry(FREE_S, unreferenced=unreferenced)
        self._freeing_until = self._context.clock.now() + FREE_S

    async def _next_pass(self, wait_s: float) -> None:
        self._is_short = True
        self._requested.set()
        with suppress(TimeoutError):
            async with asyncio.timeout(wait_s):
                await self._pass_ended.wait()

    async def run(self) -> None:
        """Drive the collector whenever it is in a hurry. Never returns."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(PAUSE_S if self.worker.is_hurried else None):
                    await self._requested.wait()
            self._requested.clear()
            ended, self._pass_ended = self._pass_ended, asyncio.Event()
            is_short, self._is_short = self._is_short, False
            is_freeing = self._context.clock.now() < self._freeing_until
            await asyncio.gather(self._pass(is_short or is_freeing), *self._hurry_other_nodes() if is_freeing else ())
            ended.set()

    async def _pass(self, is_short: bool) -> None:
        worker, consensus, done_before = self.worker, self._context.consensus, self.worker.stats.done
        await self._condemn_hurried()
        if is_short and consensus.leads and not self._audit().has_results:
            for _ in range(AUDIT_POLLS):
                await self._context.clock.sleep(AUDIT_POLL_S)
                if self._audit().has_results or not consensus.leads:
                    break
            else:
                if self._context.clock.now() < self._freeing_until:  # `free` lasts until the audit is complete
                    self._start_freeing(unreferenced=False)
            await self._condemn_hurried()
        # Every full node gets `MakeRoom`, and one of them is enough to compact the packs of all.
        is_in_charge = consensus.leads or self._context.clock.now() < self._freeing_until
        if worker.stats.done > done_before or (is_short and is_in_charge):
            await self._compaction.on_all_nodes()

    async def _condemn_hurried(self) -> None:
        try:
            while await self.worker.hurried_round():
                pass
        except DfsError as error:
            _log.info("cannot delete unused chunks yet: %s", error)

    def _hurry_other_nodes(self) -> list[Awaitable[None]]:
        """Return requests that hurry the other collectors, which have their own hints. One may be the new leader."""
        peers = self._context.peers

        async def hurry(node: NodeId) -> None:
            with suppress(DfsError):
                await peers.call(node, MakeRoom(), timeout_s=2 * PEER_WAIT_S)

        return [*map(hurry, sorted(peers.alive().intersection(uploading_nodes(self._chunks, only_reachable=True))))]

    @answers(MakeRoom)
    async def _make_room_for_peer(self, exchange: Exchange, _: MakeRoom) -> None:
        assert exchange.link.peer is not None, "only full nodes send this request"
        await self.make_room(exchange.link.peer, PEER_WAIT_S)
        await exchange.respond(Done())

    # -- uploads in progress

    @answers(AskRelied)
    async def _ask_pinned(self, exchange: Exchange, request: AskRelied) -> None:
        addresses = addresses_in(request.addresses, PIN_QUERY_CHUNKS_MAX)
        if request.copies and len(request.copies) != len(addresses):
            raise RemoteProtocolError(
                f"malformed request: {len(addresses)} chunk addresses but {len(request.copies)} copy counts"
            )
        await exchange.respond(ReliedTold(bytes(await approve_locally(self._chunks, request))))

    @answers(ListRunningUploads)
    async def _list_running_uploads(self, exchange: Exchange, _: ListRunningUploads) -> None:
        await exchange.respond(RunningUploads(self._chunks.pins.pinned_uploads()))

    async def interrupted_uploads(self) -> Collection[bytes]:
        """Return the version ids of the unfinished uploads whose chunks `free_now` would delete."""
        with suppress(DfsError):
            uploads = [upload.version_id for upload in await asyncio.to_thread(self._catalog.uploads)]
            return await self.worker.condemnation.not_running(uploads, Consent.CONNECTED)
        return ()

    # -- deletions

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
            until = self._context.clock.now() + REQUEST_WAIT_S
            while await self.worker.round() and self._context.clock.now() < until:
                pass
        pending = await asyncio.to_thread(self.pending)
        await exchange.respond(CollectReported(chunks, size_bytes, pending, off))

    def _collectable(self) -> tuple[int, int]:
        cluster = self._catalog.cluster()
        return (
            self._catalog.collectable(cluster.log_ms - cluster.settings["grace_ms"]) if cluster is not None else (0, 0)
        )
