"""Repair: create missing copies, move copies after layout changes, and delete misplaced ones.

The leader's audit compares the inventories of all nodes with the catalog. A node that lacks chunks requests their
addresses a few partitions at a time (`repair_requests.py`) and fetches them itself, because it knows its own free space
and bandwidth. Uploads and downloads also report missing copies; a copy for an unreachable holder is sent when that
holder returns.

Two workers share one queue, which is sorted by the number of existing copies. `Resync` handles under-replicated
chunks. `Rebalance` handles chunks that have enough copies but on the wrong nodes, and then deletes the misplaced
copies. Each can be paused and throttled, and both share the cluster's limit `repair_bytes_s`. A failed item is retried
after 1 s to 15 min, or when a peer returns. Vaults do all of this too, since it needs no secrets.

A full node gets only small chunks that fit. Its other items wait together until it reports more free space.
A chunk that is already on its way to a node is not transferred again (`chunks/arrivals.py`); its item is retried.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from dfs_core.encoding.peer_messages import (
    BAD,
    GOOD,
    HELD,
    MISSING,
    WANTED,
    ConfirmChunks,
    OfferChunks,
    StoreChunk,
    StoreChunks,
)
from dfs_core.encoding.space_messages import AskRelied
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, DfsError, PeerError, StaleLayout, StoreError, StoreFull
from dfs_core.limits import (
    CHUNK_BYTES_DEFAULT,
    CONFIRM_CHUNKS_MAX,
    COPIES_MAX,
    KIB,
    MIB,
    REPAIR_WINDOW_BYTES,
    RESYNC_BACKOFF_S_MAX,
)
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.arrivals import CLAIM_S
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.chunks.chunk_requests import FETCH_TIMEOUT_S, SEND_TIMEOUT_S, query_held
from dfs_core.replication.chunks.local_copies import read_small
from dfs_core.replication.chunks.pins import DELETION_WAIT_S, approve_on_all_nodes
from dfs_core.replication.chunks.transfer_limits import Budget
from dfs_core.replication.chunks.verify import AddressLocks
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.replication.workers.repair_queue import Item, PendingCopies, backoff_s
from dfs_core.replication.workers.repair_requests import RepairRequests, check_revision
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.base import Buffer, ChunkStore
from dfs_core.util.bandwidth import Bandwidth
from dfs_core.util.changes import sleep_until

_log = logging.getLogger(__name__)


class ChunkMover:
    """Transfers chunks for repair: fetches them for this node, or sends them to another node.

    Every transfer can be cancelled and repeated safely. All data is verified against its address and counts towards the
    cluster's repair bandwidth limit.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        chunks: ChunkManager,
        bandwidth: Bandwidth,
        restored: Callable[[Address, int], None],
        referenced: Callable[[Sequence[Address]], Awaitable[list[bool]]],
    ) -> None:
        """`restored` is called with the address and size of each chunk that was fetched for this node.

        `referenced` returns, for each address, whether the catalog references it. On a node without a catalog it
        returns True for all.
        """
        self.node, self._peers, self._members = context.node, context.peers, context.members
        self._store, self._chunks, self._bandwidth = store, chunks, bandwidth
        self._restored, self._referenced = restored, referenced
        self._window = Budget(REPAIR_WINDOW_BYTES)
        self._size_bytes = CHUNK_BYTES_DEFAULT  # the size of the last chunk, as an estimate for the next
        self._unbatched_until: dict[NodeId, float] = {}  # nodes for which a batch failed recently
        self._space = chunks.space
        self._least_free: dict[NodeId, int] = {}  # the lowest free space of each node since it had no room for a chunk

    async def ensure_copy(self, address: Address, holder: NodeId) -> int:
        """Make sure that `holder` has a copy of the chunk, if it still needs one. Return the number of bytes
        transferred.

        Raises DfsError if that is not possible now. Nothing is deleted: a damaged local copy is quarantined before it
        is replaced.
        """
        member = self._members.member(holder)
        if member is None or not member.placed:
            return 0
        estimate = self._size_bytes
        await self._window.acquire(estimate)
        try:
            return await (self._restore(address) if holder == self.node else self._send_one(address, holder))
        except StoreFull:
            self._least_free[holder] = self._space.free_bytes(holder) or 0
            raise
        except (ChunkNotFound, ChunkCorrupt, PeerError) as error:
            # A vault has no catalog, so it drops a chunk that no node has. If the chunk is needed, the audit reports it
            # to its holder again.
            here = self._members.member(self.node)
            vault_drops = isinstance(error, ChunkNotFound) and here is not None and here.role == "vault"
            if (await self._referenced([address]))[0] and not vault_drops:
                raise
            return 0  # garbage collected in the meantime
        finally:
            self._window.release(estimate)

    async def restore_small(self, addresses: Sequence[Address]) -> dict[Address, int]:
        """Fetch small chunks that this node lacks in batches, and fsync them together.

        Returns the sizes of the chunks that were fetched. Call `ensure_copy` for the others, which also reports errors.
        """
        member = self._members.member(self.node)
        if not addresses or member is None or not member.placed or not self._can_batch(self.node):
            return {}
        if not (batch_bytes := self._batch_bytes(self.node)):
            return {}
        await self._window.acquire(batch_bytes)
        try:
            await self._bandwidth.acquire(batch_bytes)
            with self._chunks.arrivals.claimed(addresses) as claims:
                size = 0
                try:
                    there = await self._store.which_here(list(claims))
                    absent = [address for address, is_there in zip(claims, there, strict=True) if not is_there]
                    found = await self._chunks.fetcher.fetch_small(absent, batch_bytes)
                    size = sum(map(len, found.values()))
                finally:
                    self._bandwidth.refund(batch_bytes - size)
                await self._store.put_many(list(found.items()), verify=False)
        except StoreError:
            self._disable_batching(self.node)
            return {}
        finally:
            self._window.release(batch_bytes)
        for address, data in found.items():
            self._restored(address, len(data))
        return {address: len(data) for address, data in found.items()}

    async def send_small(self, items: Sequence[Item]) -> dict[Item, int]:
        """Send small chunks to the nodes that lack them, with one query and one batch per node.

        Returns the bytes sent for each item that is now complete. Call `ensure_copy` for the others, which also reports
        errors.
        """
        by_holder: dict[NodeId, list[Address]] = {}
        for address, holder in items:
            member = self._members.member(holder)
            if holder != self.node and member is not None and member.placed:
                by_holder.setdefault(holder, []).append(address)
        completed: dict[Item, int] = {}
        for holder, addresses in by_holder.items():
            if self._chunks.distance(holder):
                del addresses[DISTANT_BATCH_CHUNKS:]
            answer = await self._chunks.held_by(addresses, [holder], self._chunks.fence.newest)
            if holder in answer:
                completed |= {(address, holder): 0 for address in answer[holder]}
                lacking = [address for address in addresses if address not in answer[holder]]
                completed |= {
                    (address, holder): size for address, size in (await self._send_batch(holder, lacking)).items()
                }
        return completed

    async def _send_batch(self, holder: NodeId, addresses: Sequence[Address]) -> dict[Address, int]:
        """Send the small chunks among `addresses` to `holder` in one batch, and return their sizes.

        Chunks of which this node has no intact copy are skipped.
        """
        if not self._peers.is_linked(holder) or not self._can_batch(holder):
            return {}
        size_max = DISTANT_BATCH_BYTES if self._chunks.distance(holder) else BATCH_BYTES
        if not (batch_bytes := min(self._batch_bytes(holder), size_max)):
            return {}
        await self._window.acquire(batch_bytes)
        try:
            parts = await read_small(self._store, addresses, batch_bytes)
            ready = {address: part for address, part in zip(addresses, parts, strict=True) if part}
            if not ready:
                return {}
            await self._bandwidth.acquire(sum(map(len, ready.values())))
            states = await self._offer(holder, ready)
            sizes = {address: len(part) for address, part in ready.items() if states.get(address) == WANTED}
            if sizes:
                digests = b"".join(address.digest for address in sizes)
                request = StoreChunks(digests, list(sizes.values()), sum(sizes.values()), self._chunks.fence.newest)
                data = b"".join(ready[address] for address in sizes)
                await self._peers.send_bytes(holder, request, data, timeout_s=SEND_TIMEOUT_S)
        except DfsError:
            self._disable_batching(holder)
            return {}
        finally:
            self._window.release(batch_bytes)
        return sizes | {address: 0 for address, state in states.items() if state == HELD}

    async def _offer(self, holder: NodeId, chunks: Mapping[Address, Buffer]) -> dict[Address, int]:
        """Announce chunks that are ready to be sent, and return the answer of `holder` for each.

        The bandwidth of the chunks that are not WANTED is refunded.
        """
        request = OfferChunks(b"".join(address.digest for address in chunks), self._chunks.fence.newest)
        reply = await self._peers.call(holder, request, timeout_s=FETCH_TIMEOUT_S)  # it may queue behind other chunks
        states = dict(zip(chunks, reply.states, strict=False))
        self._bandwidth.refund(sum(len(data) for address, data in chunks.items() if states.get(address) != WANTED))
        return states

    def is_unreachable(self, node: NodeId) -> bool:
        """Return whether `node` is offline, or counts as offline because its storage has failed."""
        return node not in self._chunks.reachable()

    def is_distant_vault(self) -> bool:
        """Return whether this node is a vault with a distant peer, whose link would be idle between short steps."""
        return self.node in self._members.layout.vaults and any(map(self._chunks.distance, self._chunks.reachable()))

    def _can_batch(self, node: NodeId) -> bool:
        return self._unbatched_until.get(node, 0.0) <= asyncio.get_running_loop().time()

    def _disable_batching(self, node: NodeId) -> None:
        """Stop using batches for `node` for a while, because one failed, for example on a full disk.

        Its chunks are then transferred one by one, with a backoff after each failure.
        """
        self._unbatched_until[node] = asyncio.get_running_loop().time() + UNBATCHED_S

    def _batch_bytes(self, holder: NodeId) -> int:
        """Return the maximum size of a batch: at most the free space of `holder`, and the bandwidth of one second."""
        free_bytes = 0 if self._chunks.is_relieved(holder) else self._space.free_bytes(holder)
        return min(BATCH_BYTES, self._bandwidth.limit or BATCH_BYTES, BATCH_BYTES if free_bytes is None else free_bytes)

    def take_nodes_with_more_space(self) -> list[NodeId]:
        """Return the nodes that had no room for a chunk, and have reported more since. Each is returned once."""
        if not self._least_free:
            return []
        full, found = self._space.full_nodes(), []
        for node, least in list(self._least_free.items()):
            free_bytes = self._space.free_bytes(node) or 0
            if node not in full and free_bytes >= least + MORE_SPACE_BYTES:
                found.append(node)
                del self._least_free[node]
            elif node in full:
                self._least_free[node] = 0
        return found

    @property
    def awaits_space(self) -> bool:
        """Whether a node had no room for a chunk, and has not reported more since."""
        return bool(self._least_free)

    def any_is_full(self, nodes: Iterable[NodeId]) -> bool:
        return not self._space.full_nodes().isdisjoint(nodes)

    def _check_room(self, holder: NodeId) -> None:
        """Raise StoreFull if `holder` is full, before a chunk of unknown size is transferred."""
        if self.any_is_full([holder]):
            raise StoreFull(f"{holder.short} is full")

    def limit_text(self) -> str:
        """Return the repair bandwidth limit as text for users, or "" if there is no limit."""
        limit = self._bandwidth.limit
        return f"at most {limit:,} bytes a second" if limit else ""

    async def _restore(self, address: Address) -> int:
        """Replace this node's copy of a chunk if it is missing or damaged. Return the number of bytes fetched."""
        if self.any_is_full([self.node]) and not (await self._store.which_here([address]))[0]:
            self._check_room(self.node)  # a read of the missing chunk would have its partition counted again
        await self._store.settle([address])  # a copy that is not fsynced yet is readable but does not count
        try:
            await self._store.get(address)
        except ChunkCorrupt:
            await self._store.quarantine(address)  # raises if the copy cannot make way, and the item is then retried
        except ChunkNotFound:
            if await self._restore_from_hold(address):
                return 0
        else:
            return 0
        self._check_room(self.node)
        async with self._metered() as count:
            with self._chunks.arrivals.claimed([address]) as claims:
                if not claims:
                    raise _AlreadyArriving(address, self.node)
                if (await self._store.which([address]))[0]:  # it has arrived during the wait for bandwidth
                    return 0
                data = claims[address].data = await self._chunks.fetcher.fetch(address, remote_only=True)
                claims[address].ready.set()
                count(len(data))
                await self._store.put(address, data, verify=False)
        self._restored(address, len(data))
        return len(data)

    async def _restore_from_hold(self, address: Address) -> bool:
        """Take a chunk back from the deleted chunks that this vault still keeps (its deletion hold).

        Returns False if there is no intact copy among them.
        """
        try:
            held = await self._store.recall(address)
        except (ChunkNotFound, ChunkCorrupt):
            return False
        await self._store.put(address, held, verify=False)
        return True

    async def _send_one(self, address: Address, holder: NodeId) -> int:
        if await query_held(self._peers, holder, [address], self._chunks.fence.newest) == [True]:
            return 0
        self._check_room(holder)
        async with self._metered() as count:
            data = await self._chunks.fetcher.fetch(address)
            count(len(data))
        state = (await self._offer(holder, {address: data})).get(address)
        if state == HELD:
            return 0
        if state != WANTED:
            raise _AlreadyArriving(address, holder)
        request = StoreChunk(address.digest, len(data), self._chunks.fence.newest)
        await self._peers.send_bytes(holder, request, data, timeout_s=SEND_TIMEOUT_S)
        return len(data)

    @asynccontextmanager
    async def _metered(self) -> AsyncIterator[Callable[[int], None]]:
        """Wait for the bandwidth for one chunk of estimated size, and yield a function that takes the real size."""
        unused = self._size_bytes
        await self._bandwidth.acquire(unused)

        def count(size: int) -> None:
            nonlocal unused
            self._bandwidth.refund(unused - size)
            unused, self._size_bytes = 0, size

        try:
            yield count
        finally:
            self._bandwidth.refund(unused)


class _AlreadyArriving(PeerError):
    def __init__(self, address: Address, holder: NodeId) -> None:
        super().__init__(str(holder), f"chunk {address.short} is already being transferred to it")


REPAIR_PACE = 0.0  # a step mostly waits for the network, so a rest would only leave the link idle

CONCURRENCY = 8  # chunks that each worker transfers individually at the same time

SINGLES_S = 1.0  # how long a step goes on with large chunks, since each step first asks for all of them as a batch

DISTANT_STEP_S = 8.0  # how long a step of a distant vault goes on, since its link is idle between two steps

BATCH_CHUNKS = 512  # small chunks that are requested or offered in one message

BATCH_BYTES = 4 * MIB

DISTANT_BATCHES = REPAIR_WINDOW_BYTES // BATCH_BYTES  # that a distant vault fetches at the same time

# For distant nodes, batches are smaller, because foreground requests share the network link.
DISTANT_BATCH_CHUNKS, DISTANT_BATCH_BYTES = 64, 128 * KIB

UNBATCHED_S = 60.0

MORE_SPACE_BYTES = 64 * KIB  # the free space of a disk also changes a little when nothing was deleted


SPACE_CHECK_S = 1.0  # how often the reports of nodes that had no room are read again


class Resync:
    """The worker that creates the missing copies of under-replicated chunks."""

    name = "resync"

    def __init__(
        self, context: NodeContext, *, pending: PendingCopies, requests: RepairRequests, mover: ChunkMover
    ) -> None:
        self._pending, self._requests, self._mover = pending, requests, mover
        self._members, self._clock = context.members, context.clock
        self._stats = WorkerStats()
        self._wake, self._schedule = pending.listen(), requests.new_schedule()

    @property
    def stats(self) -> WorkerStats:
        self._count()  # also while the worker is paused
        return self._stats

    def _copies(self) -> tuple[int, int]:
        """Return the lowest and highest number of existing copies that a chunk may have for this worker to handle
        it.
        """
        return 0, self._members.layout.target_copies() - 1

    async def step(self) -> bool:
        """Request more items if they are needed, then process the next few that are due. Return whether there were
        any.
        """
        self._wake.clear()
        for node in self._mover.take_nodes_with_more_space():
            self._pending.peer_returned(node)
            self._requests.retry_now()
        await self._requests.request_missing(self._schedule, *self._copies())
        batches = DISTANT_BATCHES if self._mover.is_distant_vault() else 1
        items = self._pending.take(batches * BATCH_CHUNKS, *self._copies())
        if items:
            await process_items(items, self._pending, self._mover, self._stats)
        return bool(items)

    async def wait(self) -> None:
        """Sleep until an item or a request is due, or a peer returns."""
        await sleep_until(self._clock, self._due_at(), self._wake)

    def _due_at(self) -> float:
        space_at = self._clock.now() + SPACE_CHECK_S if self._mover.awaits_space else math.inf
        return min(self._pending.next_due_at, self._requests.wake_at(self._schedule), space_at)

    def _count(self) -> None:
        self._stats.waiting = self._pending.length(*self._copies())
        self._stats.oldest_s = self._pending.oldest_s(*self._copies())
        self._stats.detail = self._mover.limit_text()


async def process_items(items: list[Item], pending: PendingCopies, mover: ChunkMover, stats: WorkerStats) -> None:
    """Process `items`: small chunks in batches, then others individually.

    Failed and unprocessed items stay in the queue.
    """
    returns, loop = pending.returns, asyncio.get_running_loop()
    distant_end = loop.time() + DISTANT_STEP_S if mover.is_distant_vault() else None
    try:
        completed: dict[Item, int] = {}
        if len(items) > CONCURRENCY or mover.any_is_full(holder for _, holder in items):  # a batch takes only what fits
            own = [address for address, holder in items if holder == mover.node]
            restored = await (_restore_batches(own, mover, distant_end) if distant_end else mover.restore_small(own))
            completed = {(address, mover.node): size for address, size in restored.items()}
            completed |= await mover.send_small(items[:BATCH_CHUNKS])
        if completed:
            pending.done(completed)
            stats.done += len(completed)
            stats.done_bytes += sum(completed.values())
        others = [item for item in items if item not in completed]
        if not distant_end and len(others) < CONCURRENCY * max(CONCURRENCY, len(completed)):
            del others[CONCURRENCY:]  # the next batch may take them
        waiting: dict[NodeId, DfsError] = {}  # holders that can take no chunk now
        for item, outcome in await _try_copies(others, mover, distant_end or loop.time() + SINGLES_S):
            if isinstance(outcome, int):
                pending.done([item])
                stats.done += 1
                stats.done_bytes += outcome
            elif mover.is_unreachable(item[1]) or isinstance(outcome, StoreFull):
                waiting[item[1]] = outcome
            else:
                # The other transfer may break off, and the copy must not then wait out the backoff of an outage.
                longest_s = CLAIM_S if isinstance(outcome, _AlreadyArriving) else RESYNC_BACKOFF_S_MAX
                pending.failed(item, outcome, returns, longest_s)
    finally:
        pending.requeue(items)
    for holder, error in waiting.items():
        pending.postpone(holder, error, returns)


async def _restore_batches(addresses: Sequence[Address], mover: ChunkMover, end: float) -> dict[Address, int]:
    """Fetch the small chunks among `addresses` until the loop's time `end`, and return their sizes.

    Several batches are under way, so that the link carries one while another is written or requested.
    """
    loop = asyncio.get_running_loop()
    restored: dict[Address, int] = {}

    async def restore(left: Sequence[Address]) -> None:
        while loop.time() < end and (sizes := await mover.restore_small(left)):
            restored.update(sizes)
            left = [address for address in left if address not in sizes]

    await asyncio.gather(*(restore(addresses[first::DISTANT_BATCHES]) for first in range(DISTANT_BATCHES)))
    return restored


async def _try_copies(items: Sequence[Item], mover: ChunkMover, end: float) -> Sequence[tuple[Item, int | DfsError]]:
    """Keep `CONCURRENCY` items under way, until one fails or the loop's time `end`. Return the outcomes."""
    loop, left = asyncio.get_running_loop(), iter(items)
    outcomes: dict[Item, int | DfsError] = {}

    async def copy() -> None:
        nonlocal end
        for item in left:
            outcomes[item] = await _try_copy(item, mover)
            if isinstance(outcomes[item], DfsError):
                end = -math.inf
            if loop.time() >= end:
                return

    await asyncio.gather(*(copy() for _ in range(CONCURRENCY)))
    return [(item, outcomes[item]) for item in items if item in outcomes]


async def _try_copy(item: Item, mover: ChunkMover) -> int | DfsError:
    try:
        return await mover.ensure_copy(*item)
    except DfsError as error:
        return error


KNOWN_MAX = 5000  # surplus copies that are tracked; any others are requested again later

DELETE_CHUNKS = 256  # in one step, and with one fsync if they are packed; the limit of AskRelied

DELETE_FILES = 64  # unpacked ones among them, which the other holders take longer to read

CONFIRM_TIMEOUT_S = 30.0  # enough to read CONFIRM_CHUNKS_MAX chunks from a slow disk

UNRESPONSIVE_S = 3600.0  # how long a full node that does not respond can block a deletion


@dataclass(slots=True)
class _SurplusCopy:
    """A copy on this node that belongs on other nodes, according to the leader's audit.

    `copies` is the chunk's target number of copies, or 0 for the cluster's setting. `chosen` is true if any folder
    overrides that setting. In that case an upload with a higher target may be counting on this copy, so the full nodes
    must approve its deletion.
    """

    as_of: int
    since: float
    due: float
    copies: int
    chosen: bool
    attempts: int = 0


class SurplusCopies:
    """Deletes this node's misplaced copies, once every node that should hold the chunk has confirmed its own copy.

    Intermittent nodes that are offline need not confirm.

    The leader's audit finds the misplaced copies. Before one is deleted, each proper holder reads its own
    copy from disk and confirms it for this node's layout revision. Then, while holding the chunk's lock, this node
    checks that its revision has not changed. Without this check, two nodes with different revisions could each rely on
    the other and both delete their copies.

    A holder must not confirm a copy that garbage collection is about to delete. It therefore first finishes all
    deletions up to `as_of`, the log index at which the audit made its report. A holder that lacks its copy gets one
    first. A copy that cannot be confirmed is retried after 1 s to 15 min. The list is kept only in memory, because the
    audit reports the copies again after a restart.

    **Folders with their own number of copies.** The number may have been raised since the report, and an upload with a
    higher number may have counted this copy. Just before the deletion, this node therefore checks with all full nodes
    that the chunk needs no more copies and that none of their uploads is using it (`chunks/pins.py`). If any node
    objects, the report is dropped, and the audit will soon reassess it. A node that does not respond blocks the
    deletion for at most an hour.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        locks: AddressLocks,
        newest: Callable[[], int],
        report_missing: Callable[[Address, NodeId, int], None],
        referenced: Callable[[Sequence[Address]], Awaitable[list[bool]]],
        chunks: ChunkManager,
    ) -> None:
        """`newest()` returns the log index of the newest known deletion record (`GcFence.newest`).

        `report_missing` is called for each holder that lacks its copy, with the number of existing copies. `referenced`
        returns, for each address, whether the catalog references it. A vault has no catalog and treats every chunk that
        the leader reported as referenced.
        """
        self._node, self._peers, self._members = context.node, context.peers, context.members
        self._clock, self._store, self._locks = context.clock, store, locks
        self._newest, self._report_missing, self._referenced, self._chunks = newest, report_missing, referenced, chunks
        self._known: dict[Address, _SurplusCopy] = {}

    def release(self, addresses: Sequence[Address], as_of: int, copies: bytes = b"") -> None:
        """Queue this node's copies of these chunks for deletion, because the audit found them misplaced.

        `as_of` is the log index of the audit's report. `copies` has one byte per chunk with its target number of copies
        (0 for the cluster's setting). It is empty if no folder overrides the setting.
        """
        now = self._clock.now()
        if (excess := len(self._known) + len(addresses) - KNOWN_MAX) > 0:
            for address in [address for address, known in self._known.items() if known.due > now][:excess]:
                del self._known[address]  # it has failed, and must not hold up the others
        for address, wanted in zip(addresses, copies or bytes(len(addresses)), strict=True):
            known = self._known.get(address)
            if known is not None:
                known.as_of, known.copies, known.chosen = max(known.as_of, as_of), wanted, bool(copies)
            elif len(self._known) < KNOWN_MAX:
                self._known[address] = _SurplusCopy(as_of, now, now, wanted, bool(copies))

    def retry_now(self) -> None:
        """Retry the deletion of all queued surplus copies at the next step, regardless of their backoff."""
        now = self._clock.now()
        for known in self._known.values():
            known.due = now

    @property
    def length(self) -> int:
        return len(self._known)

    @property
    def oldest_s(self) -> float:
        """The seconds for which the oldest surplus copy has waited for deletion, or -1 if there is none."""
        first = next(iter(self._known.values()), None)
        return -1.0 if first is None else self._clock.now() - first.since

    @property
    def due_at(self) -> float:
        """The time of the next deletion attempt, which is infinite if no copy is queued."""
        return min((known.due for known in self._known.values()), default=math.inf)

    @property
    def is_due(self) -> bool:
        """Whether any queued copy is due for a deletion attempt."""
        now = self._clock.now()
        return any(known.due <= now for known in self._known.values())

    async def step(self) -> list[Address]:
        """Try to delete the next batch of misplaced copies, and return the addresses of the deleted ones.

        Raises StoreError if this node's chunk store fails.
        """
        now, layout = self._clock.now(), self._members.layout
        batch = await self._limited([address for address, known in self._known.items() if known.due <= now])
        batch = await self._still_surplus(batch, layout)
        if not batch:
            return []
        placed = {address: holders(address.digest, layout, self._known[address].copies) for address in batch}
        found = await self._confirm(placed, layout.revision)
        safe = [address for address in batch if self._is_safe(address, placed[address], found, layout)]
        until = self._clock.now() + DELETION_WAIT_S / 2
        deleted = await self._delete(sorted(await self._unneeded(safe)), layout, until)
        for address in deleted:
            self._known.pop(address, None)
        for address in batch:
            self._back_off(address)
        return deleted

    async def _limited(self, due: Sequence[Address]) -> Sequence[Address]:
        """Return as many of the first chunks in `due` as one step deletes."""
        due = due[:DELETE_CHUNKS]
        files = [at for at, is_packed in enumerate(await self._store.which_packed(due)) if not is_packed]
        return due[: files[DELETE_FILES]] if len(files) > DELETE_FILES else due

    async def _unneeded(self, addresses: Sequence[Address]) -> set[Address]:
        """Ask all full nodes whether this node's copies of these chunks may be deleted, and return the approved chunks.

        A node objects if one of its uploads uses the chunk, or if the chunk needs more copies by now.
        """
        asked = [address for address in addresses if self._known[address].chosen]
        unneeded = set(addresses).difference(asked)
        if not asked:
            return unneeded
        request = AskRelied(
            b"".join(address.digest for address in asked), bytes(self._known[address].copies for address in asked)
        )
        insists = self._clock.now() - min(self._known[address].since for address in asked) > UNRESPONSIVE_S
        try:
            agreed = await approve_on_all_nodes(self._chunks, request, ignore_errors=insists)
        except DfsError:
            return unneeded
        for address, is_agreed in zip(asked, agreed, strict=True):
            if is_agreed:
                unneeded.add(address)
            else:
                self._known.pop(address, None)
        return unneeded

    async def _still_surplus(self, addresses: Sequence[Address], layout: Layout) -> list[Address]:
        """Return the chunks that are still on this node, referenced and misplaced, and stop tracking the others."""
        held = await self._store.which(addresses)
        referenced = await self._referenced(addresses)
        kept = []
        for address, here, needed in zip(addresses, held, referenced, strict=True):
            known = self._known.get(address)
            if known and here and needed and self._node not in holders(address.digest, layout, known.copies):
                kept.append(address)
            else:
                self._known.pop(address, None)
        return kept

    async def _confirm(
        self, placed: dict[Address, tuple[NodeId, ...]], revision: int
    ) -> dict[tuple[NodeId, Address], int]:
        """Request confirmation from the nodes that should hold each chunk, and return the state of each node's copy.

        Nodes that do not respond are missing from the result.
        """
        asked: dict[NodeId, list[Address]] = {}
        for address, nodes in placed.items():
            for node in nodes:
                asked.setdefault(node, []).append(address)
        found: dict[tuple[NodeId, Address], int] = {}
        for node, of_node in sorted(asked.items()):
            for start in range(0, len(of_node), CONFIRM_CHUNKS_MAX):
                addresses = of_node[start : start + CONFIRM_CHUNKS_MAX]
                known = [self._known[address] for address in addresses]
                as_of = max([self._newest(), *(each.as_of for each in known)])
                copies = bytes(each.copies for each in known) if any(each.copies for each in known) else b""
                request = ConfirmChunks(b"".join(address.digest for address in addresses), revision, as_of, copies)
                try:
                    reply = await self._peers.call(node, request, timeout_s=CONFIRM_TIMEOUT_S)
                except DfsError:
                    break
                for address, state in zip(addresses, reply.found, strict=False):
                    found[node, address] = state
        return found

    def _is_safe(
        self,
        address: Address,
        placed: tuple[NodeId, ...],
        found: dict[tuple[NodeId, Address], int],
        layout: Layout,
    ) -> bool:
        """Return whether this node may delete its surplus copy: all nodes that should hold the chunk confirmed theirs.

        Otherwise, queue a repair for each of those nodes whose copy is missing or damaged.
        """
        states = {
            node: found.get((node, address))
            for node in placed
            if node not in layout.intermittent or (node, address) in found
        }
        verified = sum(state == GOOD for state in states.values())
        copies = layout.target_copies(self._known[address].copies)
        if verified < max(1, copies, len(states)):  # at least 1, since the local copy may be the last
            for node, state in states.items():
                if state in (MISSING, BAD):
                    self._report_missing(address, node, verified + 1)
            return False
        return True

    async def _delete(self, addresses: Sequence[Address], layout: Layout, until: float) -> list[Address]:
        """Delete this node's surplus copies of these chunks, and return those that were deleted.

        The copies stay if the layout has changed. They also stay after the time `until`, when the full nodes' approval
        expires and a new upload may rely on them.
        """
        async with self._locks.hold(addresses):
            try:
                check_revision(layout.revision, self._members.revision)
            except StaleLayout:
                return []
            is_late = self._clock.now() > until
            timely = [each for each in addresses if each in self._known and not (is_late and self._known[each].chosen)]
            were_here = await self._store.delete_many(timely) if timely else []
        return [address for address, was_here in zip(timely, were_here, strict=True) if was_here]

    def _back_off(self, address: Address) -> None:
        known = self._known.get(address)
        if known is not None:
            known.due = self._clock.now() + backoff_s(known.attempts)
            known.attempts += 1


class Rebalance(Resync):
    """The worker that moves fully replicated chunks to their new holders after a layout change, and deletes old
    copies.
    """

    name = "rebalance"

    def __init__(
        self,
        context: NodeContext,
        *,
        pending: PendingCopies,
        requests: RepairRequests,
        mover: ChunkMover,
        surplus: SurplusCopies,
    ) -> None:
        super().__init__(context, pending=pending, requests=requests, mover=mover)
        self._surplus, self._surplus_schedule = surplus, requests.new_schedule()

    def _copies(self) -> tuple[int, int]:
        return self._members.layout.target_copies(), COPIES_MAX

    async def step(self) -> bool:
        """Move the next few chunks, or if none is due, delete the next few misplaced copies. Return whether any were
        due.
        """
        if await super().step():
            return True
        if not self._surplus.is_due:
            await self._requests.request_surplus(self._surplus_schedule)
        if not self._surplus.is_due:
            return False
        deleted = await self._surplus.step()
        self._stats.done += len(deleted)
        if deleted:
            _log.info(
                "deleted %d surplus copies of chunks after the other nodes confirmed their own copies", len(deleted)
            )
        return True

    def _due_at(self) -> float:
        return min(super()._due_at(), self._surplus.due_at, self._surplus_schedule.due_at)

    def _count(self) -> None:
        super()._count()
        stats, surplus = self._stats, max(self._surplus.length, self._requests.surplus)
        stats.waiting += surplus
        stats.oldest_s = max(stats.oldest_s, self._surplus.oldest_s)
        if surplus:
            waits = f"{surplus:,} surplus copies to delete once the other copies are confirmed"
            stats.detail = "; ".join(filter(None, (stats.detail, waits)))
        stats.obstacle = f"{stats.waiting:,} copies could not be moved or deleted" if stats.waiting else ""
