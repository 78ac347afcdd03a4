"""Delete what interrupted uploads have left on any node, and turn deleted chunks into free space.

An upload that is interrupted by a crash leaves two things: orphans, which the leader's audit finds, and manifest pages
in the catalog if the file was large. Both are found again from the disks and the catalog, so this cleanup does not
depend on the memory of any process. It runs when an upload needs the space, when the user asks for it, and otherwise
after `KEPT_S`.

Uploads in progress look the same. Their nodes have pinned them (`replication/chunks/pins.py`), so every full node is
asked first, and nothing is deleted while a connected one does not answer. A node that is not connected delays only
the periodic cleanup, until it is marked out. If it still has an upload, the log rejects the commit.
"""

from __future__ import annotations

import asyncio
import logging
from collections import deque
from collections.abc import Awaitable, Callable, Collection, Coroutine, Mapping
from contextlib import suppress
from itertools import islice
from typing import Any

from dfs_core.encoding.commands import Abandon
from dfs_core.encoding.space_messages import AskRelied, FreeSpace, ListRunningUploads, MakeRoom, RunningUploads
from dfs_core.errors import DfsError
from dfs_core.limits import SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.space_account import DELETED
from dfs_core.replication.chunks.chunk_transfer import ChunkManager
from dfs_core.replication.chunks.pins import PIN_QUERY_TIMEOUT_S, uploading_nodes
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.audit import ITEMS_MAX, Audit
from dfs_core.replication.workers.gc import CONDEMN_BATCH_CHUNKS, ID_BYTES
from dfs_core.server.api.dispatch import answers
from dfs_core.server.maintenance.aborted_uploads import KEPT_S, AbortedUploads, condemn_unpinned
from dfs_core.server.maintenance.pack_compaction import PackCompaction
from dfs_core.transport.exchange import Exchange

SWEEP_S = KEPT_S / 6
ROUND_WAIT_S = 5.0  # the longest time for which an upload or a request waits for one round
AUDIT_POLL_S, AUDIT_POLLS = 0.1, 40  # a new leader knows no orphans until its audit has seen all partitions
# The pauses between the rounds after `dfs-core free`. Later rounds catch what the audit reports late, surplus copies
# that have been deleted since, and nodes that were busy.
FOLLOW_UP_PAUSES_S = (2.0, 3.0, 5.0, 10.0, 10.0, 15.0)
HAND_OVER_TIMEOUT_S = 30.0
_log = logging.getLogger(__name__)


class SpaceReclaimer:
    """Free the space of interrupted uploads and deleted chunks in the whole cluster. Each full node has one instance.

    Only the leader finds orphans. On another node, the methods do the rest of the work.
    """

    def __init__(
        self,
        context: FullContext,
        chunks: ChunkManager,
        *,
        audit: Audit,
        aborted_uploads: AbortedUploads,
        compaction: PackCompaction,
        forbidden: Callable[[], str],
        in_background: Callable[[asyncio.Task[None]], None],
    ) -> None:
        """`forbidden()` returns why garbage collection is paused, or "" if it is not."""
        self._context, self._catalog, self._chunks, self._audit = context, context.catalog, chunks, audit
        self._aborted_uploads, self._compaction = aborted_uploads, compaction
        self._forbidden, self._in_background = forbidden, in_background
        self._round: asyncio.Task[None] | None = None

    async def make_room(self, node: NodeId) -> None:
        """Delete the chunks of failed uploads and compact all packs, because an upload needs the space.

        Returns when the nodes have reported their new free space, or after a few seconds while the work continues.
        This node's report is also sent to `node`. Deleted files keep their grace period.
        """
        await self._aborted_uploads.free_up_space(node)
        if self._round is None or self._round.done():
            self._round = self._start(self._reclaim())
        await asyncio.wait([self._round], timeout=ROUND_WAIT_S)

    async def free_now(self) -> None:
        """Do the work of `make_room`, also delete the chunks of deleted files, and repeat both for a minute.

        Waits a few seconds for the first round, so that its deletions are in the log even if this node then crashes.
        """
        self._aborted_uploads.hurry()
        self._start(self._hurry_other_nodes())
        cluster = await asyncio.to_thread(self._catalog.cluster)
        latest_ms = cluster.log_ms if cluster else 0  # files that are deleted later keep their grace period
        first = self._start(self._reclaim(latest_ms))
        self._start(self._follow_up(first, latest_ms))
        await asyncio.wait([first], timeout=ROUND_WAIT_S)

    async def _hurry_other_nodes(self) -> None:
        """Make the other full nodes end their failed uploads, or they would count deleted chunks as space to gain."""
        peers = self._context.peers
        others = peers.alive().intersection(uploading_nodes(self._chunks, only_reachable=True))
        calls = (peers.call(node, MakeRoom(), timeout_s=ROUND_WAIT_S) for node in sorted(others))
        await asyncio.gather(*calls, return_exceptions=True)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(work, name="reclaim")
        self._in_background(task)
        return task

    async def _follow_up(self, first: Awaitable[None], latest_ms: int) -> None:
        consensus = self._context.consensus
        owes_orphans, was_audited = consensus.leads, False
        await first
        pauses = deque(FOLLOW_UP_PAUSES_S)
        while pauses or (consensus.leads and not was_audited):
            await self._context.clock.sleep(pauses.popleft() if pauses else FOLLOW_UP_PAUSES_S[-1])
            if owes_orphans and not consensus.leads:
                owes_orphans = not await self._hand_over()
            was_audited = self._audit.has_results
            await self._reclaim(latest_ms)

    async def _hand_over(self) -> bool:
        """Pass the request on to a new leader, since only it finds orphans. Return whether it has accepted."""
        if (leader := self._context.consensus.leader) is not None:
            with suppress(DfsError):
                await self._context.peers.call(
                    leader, FreeSpace([DELETED], report=False), timeout_s=HAND_OVER_TIMEOUT_S
                )
                return True
        return False

    async def _reclaim(self, latest_ms: int | None = None) -> None:
        """Run one round. With `latest_ms`, also delete the chunks that had lost their last reference by then."""
        if not self._forbidden():
            if latest_ms is not None:
                await _attempt(self._delete_unreferenced(latest_ms))
            await _attempt(self._delete_uploads(await self._recorded_uploads(), only_reachable=True))
            for _ in range(AUDIT_POLLS):
                if self._audit.has_results or not self._context.consensus.leads:
                    break
                await self._context.clock.sleep(AUDIT_POLL_S)
            await _attempt(self._delete_orphans(self._orphans(), only_reachable=True))
        await self._compaction.on_all_nodes()

    async def run(self) -> None:
        """Delete what interrupted uploads have left once it is `KEPT_S` old, while this node leads. Never returns."""
        seen_at: dict[bytes, float] = {}  # by chunk address or version id
        while True:
            await self._context.clock.sleep(SWEEP_S)
            if not self._audit.has_results or self._forbidden():
                continue
            now, orphans, uploads = self._context.clock.now(), self._orphans(), await self._recorded_uploads()
            seen_at = {each: seen_at.get(each, now) for each in (*orphans, *uploads)}
            old = {each for each, at in seen_at.items() if now - at >= KEPT_S}
            await _attempt(self._delete_uploads([each for each in uploads if each in old], only_reachable=False))
            old_orphans = {each: size for each, size in orphans.items() if each in old}
            await _attempt(self._delete_orphans(old_orphans, only_reachable=False))

    # -- orphans

    def _orphans(self) -> dict[bytes, int]:
        """Return the sizes of the chunks that nodes hold but nothing references, including those being uploaded."""
        found = self._audit.orphans(2 * ITEMS_MAX) if self._context.consensus.leads else []
        # A chunk with an impossible size is left to its holder's scrub.
        return {address.digest: size for address, size in found if 0 < size <= SEALED_BYTES_MAX}

    async def _delete_orphans(self, orphans: Mapping[bytes, int], *, only_reachable: bool) -> None:
        peers, full = self._context.peers, uploading_nodes(self._chunks, only_reachable=True)
        if not orphans or not all(peers.supports(node, AskRelied) for node in peers.alive().intersection(full)):
            return  # a node that cannot name its pins would lose all its uploads
        known = await asyncio.to_thread(self._catalog.known_chunks, list(orphans))
        recorded = await asyncio.to_thread(self._catalog.condemned, list(orphans))
        slowest = self._chunks.fence.slowest
        skipped = known | {address for address, index in recorded.items() if index > slowest}
        await self._condemn({each: orphans[each] for each in orphans.keys() - skipped}, only_reachable=only_reachable)

    # -- manifest pages

    @answers(ListRunningUploads)
    async def _list_running_uploads(self, exchange: Exchange, _: ListRunningUploads) -> None:
        await exchange.respond(RunningUploads(self._chunks.pins.pinned_uploads()))

    async def _recorded_uploads(self) -> list[bytes]:
        """Return the version ids of the uploads that have manifest pages in the catalog, but no commit."""
        with suppress(DfsError):  # the catalog's own checks report a damaged catalog
            return [upload.version_id for upload in await asyncio.to_thread(self._catalog.uploads)]
        return []

    async def interrupted_uploads(self) -> Collection[bytes]:
        """Return the version ids of the uploads whose chunks `free_now` would delete."""
        with suppress(DfsError):
            if uploads := await self._recorded_uploads():
                return await self._not_running(uploads, only_reachable=True)
        return ()

    async def _not_running(self, uploads: Collection[bytes], *, only_reachable: bool) -> list[bytes]:
        running = set(self._chunks.pins.pinned_uploads())
        for node in uploading_nodes(self._chunks, only_reachable=only_reachable):
            if node != self._context.node:
                reply = await self._context.peers.call(node, ListRunningUploads(), timeout_s=PIN_QUERY_TIMEOUT_S)
                assert isinstance(reply, RunningUploads)
                running.update(reply.uploads)
        return [upload for upload in uploads if upload not in running]

    async def _delete_uploads(self, uploads: Collection[bytes], *, only_reachable: bool) -> None:
        """Abandon those of `uploads` that no node is running, and delete their chunks.

        Raises PeerError if a node cannot be queried. That includes older releases, next to which such uploads stay
        until the setting `upload_silence_ms` ends them.
        """
        if not uploads:
            return
        ended = await self._not_running(uploads, only_reachable=only_reachable)
        sizes = await asyncio.to_thread(lambda: dict(one for each in ended for one in self._catalog.chunks_of(each)))
        commands = (Abandon(self._context.token(ID_BYTES), upload) for upload in ended)
        await asyncio.gather(*map(self._context.consensus.propose, commands))
        references = await asyncio.to_thread(self._catalog.references, sizes)
        await self._condemn({address: size for address, size in sizes.items() if not references[address]})

    # -- deleting

    async def _delete_unreferenced(self, latest_ms: int) -> None:
        while True:
            rows = await asyncio.to_thread(self._catalog.unreferenced, ITEMS_MAX)
            sizes = {address: size for address, size, since_ms in rows if since_ms <= latest_ms}
            # An upload rarely relies on these chunks, so a node that hangs must not prevent their deletion.
            if not await self._condemn(sizes, ignore_errors=True) or len(sizes) < ITEMS_MAX:
                return

    async def _condemn(self, sizes: Mapping[bytes, int], **options: bool) -> int:
        rest, count = iter(sorted(sizes.items())), 0
        while part := {Address(address): size for address, size in islice(rest, CONDEMN_BATCH_CHUNKS)}:
            count += await condemn_unpinned(self._context, self._chunks, part, **options)
        return count


async def _attempt(step: Awaitable[None]) -> None:
    """Run one step of a cleanup. A failure must not prevent the other steps, and the next round repeats it."""
    try:
        await step
    except DfsError as error:
        _log.info("cannot delete unused chunks yet: %s", error)
