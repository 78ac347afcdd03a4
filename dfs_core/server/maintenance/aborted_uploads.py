"""Delete the chunks of failed or cancelled uploads, and of multipart uploads that have ended.

These chunks were never part of a file, so the grace period of garbage collection (`replication/workers/gc.py`) does not
apply. If the upload ran out of space, they are deleted immediately. Otherwise they are kept for an hour, so that a
retry need not send them again. During that hour they count as free space, and are deleted as soon as another upload
needs the space. After a restart, `space_reclaimer.py` finds the orphans among them again, and `saved_leftovers.py` has
the others.

Another upload of the same content may rely on these chunks, because it found them already stored and did not send them.
Before deleting, every full node is therefore asked whether one of its uploads has pinned them. A node that agrees to
the deletion holds back new uploads of these chunks until the deletion is in the log; those uploads then send the chunks
again. A node that is unreachable, or whose release does not know the query, is skipped; an upload of the same content
on that node may then fail, and can be retried.

A bug here cannot remove a chunk from a file. The log command that deletes chunks (`Condemn`) skips all referenced ones,
and the log rejects an upload whose chunks were deleted after it had pinned them (`catalog/apply_gc.py`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from itertools import compress, islice

from dfs_core.clock import awake_timeout
from dfs_core.encoding.commands import Condemn
from dfs_core.encoding.message_base import Done
from dfs_core.encoding.space_messages import AskRelied, LeftOver, MakeRoom, ReliedTold
from dfs_core.errors import DfsError, RemoteProtocolError
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_transfer import ChunkManager
from dfs_core.replication.chunks.pins import approve_locally, approve_on_all_nodes
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.gc import CONDEMN_BATCH_CHUNKS, ID_BYTES
from dfs_core.server.api.dispatch import answers
from dfs_core.server.maintenance.saved_leftovers import SavedLeftovers
from dfs_core.server.peer_api import addresses_in
from dfs_core.transport.exchange import Exchange

DELETED_POLL_S, DELETED_POLLS = 0.05, 20  # interval and number of checks for whether the deletion has finished
RETRY_S_MAX = 10.0  # the longest backoff between attempts while a node is unreachable
ATTEMPTS_MAX = 90
KEPT_S, KEPT_MAX = 3600.0, 256  # how long leftover chunks are kept, and for how many uploads
RECOUNT_S, RECOUNT_CHUNKS = 1.0, 2000  # at most this many leftover chunks are looked up in the catalog in this time
LATE_COPY_DELAYS_S = (0.5, 2.0, 15.0)  # pauses before each check for copies that were still in flight


class AbortedUploads:
    """Track the chunks that this full node's aborted uploads left behind, and delete them."""

    def __init__(
        self,
        context: FullContext,
        chunks: ChunkManager,
        saved: SavedLeftovers,
        send_report: Callable[[NodeId], Awaitable[None]],
    ) -> None:
        """`send_report(node)` sends a fresh report of this node to `node`."""
        self._context, self._chunks, self._saved, self._send_report = context, chunks, saved, send_report
        # The bytes left by each aborted upload, keyed by an event that is set to start their deletion.
        self._leftover_bytes: dict[asyncio.Event, int] = {}
        self._waiting: dict[asyncio.Event, dict[bytes, int]] = {}  # their chunks, until the deletion starts
        self._left_over_on: list[LeftOver] = []

    async def run(self) -> None:
        """Resume the cleanup that a restart has interrupted, and keep `left_over_bytes` true. Never returns."""
        await asyncio.gather(self._resume(), self._recount())

    async def _resume(self) -> None:
        if saved := dict(self._saved.chunks):
            known = await asyncio.to_thread(self._context.catalog.known_chunks, list(saved))
            await self._saved.remove(saved.keys() - known)
            await self.discard({address: saved[address] for address in known}, immediately=False)

    async def _recount(self) -> None:
        """Forget the leftover chunks that have become part of a file, usually because the upload was repeated."""
        counted = None
        while True:
            await self._context.clock.sleep(RECOUNT_S * max(1, sum(map(len, self._waiting.values())) / RECOUNT_CHUNKS))
            now = self._context.consensus.applied_index, [*self._waiting]
            if not self._waiting or now == counted:
                continue
            addresses = {address for chunks in self._waiting.values() for address in chunks}
            with suppress(DfsError):  # the catalog's own checks report a damaged catalog
                references = await asyncio.to_thread(self._context.catalog.references, addresses)
                counted = now
                await self._forget({address for address in addresses if references[address]})
                await self._count_copies()

    async def _count_copies(self) -> None:
        """Query which nodes hold the leftover chunks. The last chunks of an upload have reached few nodes or none."""
        uploads = [*self._waiting]
        sizes = {Address(address): size for chunks in self._waiting.values() for address, size in chunks.items()}
        held = await self._chunks.held_by(list(sizes), self._chunks.reachable(), 0, settle=True)
        if all(upload in self._waiting for upload in uploads):
            self._left_over_on = [
                LeftOver(node.digest, sum(sizes[each] for each in of)) for node, of in held.items() if of
            ]

    async def _forget(self, addresses: set[bytes]) -> None:
        for upload, chunks in self._waiting.items():
            self._leftover_bytes[upload] -= sum(chunks.pop(address) for address in addresses & chunks.keys())
            if not chunks:
                upload.set()
        await self._saved.remove(addresses)

    def left_over_bytes(self) -> int:
        """Return the bytes left by this node's aborted uploads, counting one copy of each chunk."""
        return sum(self._leftover_bytes.values())

    def left_over_on(self) -> list[LeftOver]:
        """Return how much each node would gain by deleting the leftover chunks, as far as that has been counted."""
        return self._left_over_on

    @answers(MakeRoom)
    async def _free_space_for_peer(self, exchange: Exchange, _: MakeRoom) -> None:
        assert exchange.link.peer is not None, "only full nodes send this request"
        await self.free_up_space(exchange.link.peer)
        await exchange.respond(Done())

    async def free_up_space(self, node: NodeId) -> None:
        """Delete all leftover chunks now, then report this node's free space to `node`, which may be this node."""
        self.hurry()
        for _ in range(DELETED_POLLS):
            if not self.left_over_bytes():
                break
            await self._context.clock.sleep(DELETED_POLL_S)
        await self._send_report(node)

    def hurry(self) -> None:
        """Start deleting all leftover chunks without waiting for their delay to end."""
        for delete_now in self._leftover_bytes:
            delete_now.set()

    @answers(AskRelied)
    async def _ask_pinned(self, exchange: Exchange, request: AskRelied) -> None:
        addresses = addresses_in(request.addresses, CONDEMN_BATCH_CHUNKS)
        if request.copies and len(request.copies) != len(addresses):
            raise RemoteProtocolError(
                f"malformed request: {len(addresses)} chunk addresses but {len(request.copies)} copy counts"
            )
        await exchange.respond(ReliedTold(bytes(await approve_locally(self._chunks, request))))

    async def remember(self, chunks: Mapping[bytes, int]) -> None:
        """Make sure that these chunks, which the catalog may know, are discarded even if this node restarts."""
        await self._saved.add(chunks)

    async def discard(self, chunks: Mapping[bytes, int], *, immediately: bool) -> None:
        """Delete chunks that no file needs, either immediately or after a delay. `chunks` maps addresses to sizes."""
        delete_now = asyncio.Event()
        if immediately or sum(not other.is_set() for other in self._leftover_bytes) >= KEPT_MAX:
            delete_now.set()
        self._leftover_bytes[delete_now] = sum(chunks.values())
        self._waiting[delete_now] = dict(chunks)
        try:
            with suppress(TimeoutError):
                async with awake_timeout(KEPT_S):
                    await delete_now.wait()
            self._left_over_on = []  # until the others are counted again
            if chunks := self._waiting.pop(delete_now):
                await self._delete({Address(each): size for each, size in sorted(chunks.items())}, delete_now)
                await self._saved.remove(chunks)
        finally:
            self._waiting.pop(delete_now, None)
            del self._leftover_bytes[delete_now]

    async def _delete(self, chunks: Mapping[Address, int], upload: asyncio.Event) -> None:
        """Delete `chunks` on all nodes, and check again later for copies that were still in transit.

        `upload` identifies the aborted upload in `_leftover_bytes`.
        """
        self._chunks.deferred.forget(chunks)
        left = chunks
        for attempt, late_s in enumerate(LATE_COPY_DELAYS_S):
            if left:
                await self._condemn(left, upload)
                # A holder responds only after it has carried out the deletions up to this fence.
                await self._chunks.held_by([next(iter(left))], self._chunks.reachable(), self._chunks.fence.newest)
                self._leftover_bytes[upload] = 0
            await self._context.clock.sleep(late_s)
            # `settle` forces deferred fsyncs, without which those copies would not be listed.
            held = await self._chunks.held_by(list(chunks), self._chunks.reachable(), 0, settle=True)
            left = {address: size for address, size in chunks.items() if any(address in of for of in held.values())}
            if attempt and not left:
                return
        await self._condemn(left, upload)

    async def _condemn(self, chunks: Mapping[Address, int], upload: asyncio.Event) -> None:
        rest = iter(chunks.items())
        while part := dict(islice(rest, CONDEMN_BATCH_CHUNKS)):
            for attempt in range(ATTEMPTS_MAX):
                try:
                    await condemn_unpinned(self._context, self._chunks, part)
                    break
                except DfsError:
                    self._leftover_bytes[upload] = 0  # the deletion is delayed indefinitely, so this is not free space
                    await self._context.clock.sleep(min(RETRY_S_MAX, 0.5 * 2**attempt))


async def condemn_unpinned(
    context: FullContext,
    chunks: ChunkManager,
    sizes: Mapping[Address, int],
    *,
    ignore_errors: bool = False,
    only_reachable: bool = True,
) -> int:
    """Mark those of the chunks in `sizes` for deletion that no upload has pinned, and return their number.

    `sizes` has at most `CONDEMN_BATCH_CHUNKS` items. The options and errors are those of `approve_on_all_nodes`. Also
    raises DfsError if the proposal fails.
    """
    addresses = sorted(sizes)
    request = AskRelied(b"".join(address.digest for address in addresses))
    approved = await approve_on_all_nodes(chunks, request, ignore_errors=ignore_errors, only_reachable=only_reachable)
    if not (free := [*compress(addresses, approved)]):
        return 0
    packed = b"".join(address.digest for address in free)
    outcome = await context.consensus.propose(Condemn(context.token(ID_BYTES), packed, [sizes[each] for each in free]))
    return 0 if outcome.reason else len(free)
