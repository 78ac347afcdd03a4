"""Locate the copies of chunks and send new ones: the write path. `chunk_fetcher.py` has the read path.

An upload (`files/chunk_batch.py`) makes two calls of `ChunkManager` for each batch of chunks:

1. `held_by_targets` finds out which of the chunks their holders already have. It chooses the nodes, and queries them
   with `held_by_prompt_nodes`. Code that can afford to wait for every node uses `held_by` instead.
2. `replicate` sends the rest. `send_plans` chooses the nodes, and `_Replication.run` sends to them until each chunk
   has its write quorum. The chunk's future `OutgoingChunk.durable` resolves at that moment.

Three rules keep uploads fast:

- A holder that is unreachable or *behind* is replaced by the next node in the chunk's placement order. A holder is
  behind, or *lagging*, while it has kept uploads waiting for too long (`lagging_holders.py`), and *prompt* otherwise.
  The limit depends on the `Urgency` of its requests for the write quorum: EXTRA < REPLACEABLE < REQUIRED.
- A large batch travels in a *chain*: one holder gets it from this node, and each further holder copies it from an
  earlier one, so that it leaves this node only once (`chain_routes.py`). A holder is *late* if a single response
  takes much longer than those of the others. It keeps its copy, but the chain does not wait for it.
- A holder that is *distant* (has high latency) or *slow* (has low throughput) is left out if the write quorum can
  spare it. Another holder, the *forwarder*, sends it the chunk afterwards (`slow_holders.py`).

Three parameters recur. `needed` is the write quorum. `copies` is the target number of copies, or 0 for the cluster's
setting. `as_of` is a log index: a node first carries out the deletions that garbage collection ordered up to that
index, so that it never confirms a copy that it is about to delete (`gc_fence.py`).

Cancelling a call of the local chunk store does not interrupt the disk. Such calls therefore run in tasks of their own,
which an upload can leave behind if the disk hangs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from functools import cache, partial
from typing import Any, NamedTuple, TypeVar

from dfs_core.encoding.peer_messages import CopyChunks, StoreChunk, StoreChunks
from dfs_core.errors import NO_ROOM, DfsError, NotEnoughCopies, PeerUnreachable, StoreError, StoreFull
from dfs_core.limits import ASK_CHUNKS_MAX, KIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import holders, ranked
from dfs_core.model.copies.write_quorum import WriteQuorum
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.arrivals import Arrivals, ReadCopyWriter
from dfs_core.replication.chunks.chain_routes import ChainRoutes, step_timeout_s
from dfs_core.replication.chunks.chunk_fetcher import ChunkFetcher
from dfs_core.replication.chunks.chunk_requests import (
    FETCH_TIMEOUT_S,
    SEND_TIMEOUT_S,
    SIGN_OF_LIFE_S,
    BackgroundTasks,
    DamagedCallback,
    ReconnectWait,
    message_batches,
    query_held,
)
from dfs_core.replication.chunks.gc_fence import FencePatience, GcFence
from dfs_core.replication.chunks.holder_speeds import HolderSpeeds
from dfs_core.replication.chunks.lagging_holders import SAMPLE_S, LaggingHolders, Urgency
from dfs_core.replication.chunks.local_copies import which_intact
from dfs_core.replication.chunks.outgoing_chunks import ChunkPlacement, ChunkTransfer, OutgoingChunk
from dfs_core.replication.chunks.pins import ChunkPins
from dfs_core.replication.chunks.reported_space import ReportedSpace
from dfs_core.replication.chunks.slow_holders import Sends, SlowHolders
from dfs_core.replication.chunks.target_copies import TargetCopies
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.base import Buffer, ChunkStore
from dfs_core.util.shield import finish_future

Item = TypeVar("Item")
SendPlan = tuple[list[NodeId], int]  # a chunk's candidate nodes, best first, and to how many of them this node sends it

# Up to this size, chunks that are new to this node are sent without first querying a high-latency holder, because the
# round trip costs more than sending the data twice.
SKIP_QUERY_BYTES = 64 * KIB


def _may_receive(quorum: WriteQuorum, node: NodeId) -> bool:
    """Return whether it is worth sending the chunk to `node`.

    That is the case if the node has no copy, and either has not failed or was only unreachable.
    """
    return node not in quorum.holding and isinstance(quorum.failures.get(node), PeerUnreachable | None)


def _failure_reason(error: Exception) -> str:
    if isinstance(error, StoreFull):
        return NO_ROOM
    return getattr(error, "reason", "") or str(error)


class ChunkManager:
    """Gives one node access to all chunks of the cluster, in its local chunk store and on its peers.

    It queries and sends chunks itself, and owns the parts that all transfers share, including the `fetcher` for reads.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        fence: GcFence,
        on_damaged: DamagedCallback,
        on_missing: Callable[[Address, NodeId], None],
        space: ReportedSpace | None = None,
        referenced: Callable[[Sequence[Address]], Awaitable[list[bool]]] | None = None,
        restored: Callable[[Address, int], None] | None = None,
        always_chains: bool = False,
        on_short: Callable[[], None] = lambda: None,
    ) -> None:
        """Create the chunk manager of a node.

        - `on_damaged(node, address, text)` is called for each damaged copy on a peer.
        - `on_missing(address, holder)` is called for each copy that a holder should have but lacks.
        - `on_short()` is called when the sends of a chunk have ended with fewer copies than its target.
        - `space` knows the free space of the nodes. Without it, every node is assumed to have room.
        - `referenced(addresses)` returns for each chunk whether it is still in use, and `restored(address, size)`
          reports a new local copy. Both are called when a read has fetched a chunk that this node should hold.
        - `always_chains` uses chains even for small batches and for nodes on this machine.
        """
        self._context = context
        self.node = context.node
        self.peers = context.peers
        self.store = store
        self.fence = fence
        self.space = space or ReportedSpace(reports=dict, chunk_bytes=lambda: 0)  # `dict()`: no reports
        self.on_missing = on_missing
        self.on_short = on_short
        self.replications = 0  # calls of `replicate` in progress, which may outlast the acknowledgement of their upload
        self.pins = ChunkPins()  # protects the chunks of running uploads from deletion
        self.target_copies = TargetCopies(self.layout)
        self.patience = FencePatience(context.clock)  # repeats a request while its node carries out deletions
        self.arrivals = Arrivals(self.peers.alive)  # the chunks that are on their way to this node
        self.routes = ChainRoutes(context, always=always_chains)
        self.distance = self.routes.distance  # returns 0 for a nearby node, and more for a distant one
        self.lagging = LaggingHolders(self.reachable, self.distance)
        self.speeds = HolderSpeeds(self._nearby, self.routes.is_remote)
        has_room = partial(self.space.has_room, self.node)
        self.fetcher = ChunkFetcher(
            context,
            store=store,
            target_copies=self.target_copies,
            arrivals=self.arrivals,
            read_copies=ReadCopyWriter(
                store, self.arrivals, has_room=has_room, referenced=referenced, restored=restored
            ),
            distance=self.distance,
            on_damaged=on_damaged,
            on_missing=on_missing,
        )
        self._background = BackgroundTasks()

    def layout(self) -> Layout:
        return self._context.members.layout

    def reachable(self) -> frozenset[NodeId]:
        """Return the nodes that may receive and confirm copies. A node whose storage has failed counts as offline."""
        return self._context.usable_nodes()

    def _nearby(self) -> frozenset[NodeId]:
        return frozenset(node for node in self.reachable() if not self.distance(node))

    def slow_holders(self, size_bytes: int) -> frozenset[NodeId]:
        """Return the nodes that would delay the chain of a batch of this size. A small batch travels in no chain."""
        return self.speeds.slow_nodes() if self.routes.is_worthwhile(size_bytes) else frozenset()

    async def held_by(
        self,
        addresses: Sequence[Address],
        nodes: Iterable[NodeId],
        as_of: int,
        *,
        settle: bool = False,
        verify: bool = False,
    ) -> dict[NodeId, set[Address]]:
        """Query each of `nodes`, and return for each the subset of `addresses` of which it has a durable copy.

        A node is omitted if it does not respond, or if its deletions stall before the log index `as_of`. With `verify`,
        each node reads its copies, and a damaged copy is replaced instead of counted. `settle` affects only a node
        before 0.12.0, which then first flushes the chunks whose fsync it has deferred.
        """
        held: dict[NodeId, set[Address]] = {}

        async def query(node: NodeId) -> None:
            request = self._query_node(node, addresses, as_of, settle=settle, verify=verify)
            if node == self.node:
                request = self.unless_disk_hangs(request)
            with suppress(DfsError):
                held[node] = await request

        await asyncio.gather(*map(query, sorted(set(nodes))))
        return dict(sorted(held.items()))

    async def unless_disk_hangs(self, work: Coroutine[Any, Any, Item]) -> Item:
        """Return the result of `work` on the local chunk store. Raises StoreError if this node falls behind first."""
        task = self._background.add(asyncio.create_task(work))
        self.lagging.track(self.node, task, partial(self._urgency_of_response, needed=1))
        while True:
            done, _ = await asyncio.wait([task], timeout=SIGN_OF_LIFE_S)
            if done:
                return task.result()
            if self.lagging.is_behind(self.node):
                raise StoreError("this node's disk does not respond")

    async def held_by_prompt_nodes(
        self,
        addresses: Sequence[Address],
        nodes: Iterable[NodeId],
        as_of: int,
        *,
        needed: int,
        spare: int,
        verify: bool,
    ) -> dict[NodeId, set[Address]]:
        """Query nodes like `held_by` with `settle`, but do not wait for a node that is behind or falls behind.

        `spare` is the number of `nodes` that the upload can lose and still reach its write quorum.
        """
        nodes = set(nodes)
        is_behind = self.lagging.is_behind
        queries = {
            node: asyncio.create_task(self._query_node(node, addresses, as_of, settle=True, verify=verify))
            for node in sorted(nodes)
            if not is_behind(node)
        }

        def urgency() -> Urgency:
            ended = [query for query in queries.values() if query.done()]
            if len(nodes) - len(ended) <= spare:  # the upload can do without the remaining responses
                return Urgency.EXTRA
            return self._urgency_of_response(needed)

        for node, query in queries.items():
            self.lagging.track(node, query, urgency)
        with self.lagging.waiting():
            while awaited := [query for node, query in queries.items() if not query.done() and not is_behind(node)]:
                await asyncio.wait(awaited, timeout=SAMPLE_S)
        return {
            node: query.result()
            for node, query in queries.items()
            if query.done() and not isinstance(query.exception(), DfsError)
        }

    def _urgency_of_response(self, needed: int) -> Urgency:
        """Return how much the write quorum depends on one node's response: less if another node could replace it."""
        return Urgency.REPLACEABLE if len(self.reachable()) > needed else Urgency.REQUIRED

    async def _query_node(
        self, node: NodeId, addresses: Sequence[Address], as_of: int, *, settle: bool, verify: bool
    ) -> set[Address]:
        """Return which of `addresses` the node has. The query is repeated while the node catches up on deletions."""
        return await self.patience.request(node, partial(self._query_once, node, addresses, as_of, settle, verify))

    async def _query_once(
        self, node: NodeId, addresses: Sequence[Address], as_of: int, settle: bool, verify: bool
    ) -> set[Address]:
        held: set[Address] = set()
        if node == self.node:
            await self.fence.wait_for(as_of)
        for start in range(0, len(addresses), ASK_CHUNKS_MAX):
            part = addresses[start : start + ASK_CHUNKS_MAX]
            if node != self.node:
                response = await query_held(self.peers, node, part, as_of, settle=settle, verify=verify)
            elif verify:
                response = await which_intact(self.store, part)
            else:
                response = await self.store.which(part)
            held.update(address for address, has in zip(part, response, strict=False) if has)
        return held

    async def held_by_targets(
        self, addresses: Sequence[Address], needed: int, as_of: int, size_bytes: int, *, copies: int = 0
    ) -> dict[NodeId, set[Address]]:
        """Return, by node, which of these chunks are intact on the nodes that `replicate` would send them to.

        As a shortcut, the result is empty if this node is one of those nodes and has none of the chunks, since the
        others are then unlikely to have any. The shortcut is not taken if a needless transfer would be expensive, that
        is, if one of the nodes is distant and `size_bytes`, the total size of the chunks, is large.
        """
        plans = self.send_plans(addresses, needed, copies, self.slow_holders(size_bytes))
        targets = {node for order, count in plans.values() for node in order[:count]}
        fewest_targets = min(len(order[:count]) for order, count in plans.values())
        spare = fewest_targets - needed
        is_sending_cheap = size_bytes <= SKIP_QUERY_BYTES or not any(map(self.distance, targets))
        if self.node in targets and is_sending_cheap:
            local = await self.held_by_prompt_nodes(
                addresses, [self.node], as_of, needed=needed, spare=spare, verify=False
            )
            if local.get(self.node) == set():  # this node has responded, and has none of the chunks
                return {}
        self.peers.prepare(filter(self.distance, targets))  # lanes to distant nodes open during the query
        return await self.held_by_prompt_nodes(addresses, targets, as_of, needed=needed, spare=spare, verify=True)

    def prepare(self, count: int) -> None:
        """Open lanes to distant nodes early, while `count` chunks are still being encrypted.

        Does nothing if there are fewer chunks than storing nodes, because some nodes may then receive none.
        """
        nodes = [member.node for member in self.layout().storing()]
        if count >= len(nodes):
            self.peers.prepare(filter(self.distance, nodes))

    def send_plans(
        self, addresses: Iterable[Address], needed: int, copies: int = 0, slow: frozenset[NodeId] = frozenset()
    ) -> dict[Address, SendPlan]:
        """Return for each chunk to which nodes this node sends it.

        On a slow network link, copies beyond the quorum would take bandwidth from the copies that the upload waits for.
        So if such a copy belongs on a distant node, this node sends only to the `needed` nearest holders, and one of
        them forwards the chunk to the rest. The `slow` nodes that the quorum can spare are also left to the forwarder.
        """
        orders = self.candidates_by_chunk(addresses, copies)
        target_copies = max(needed, self.layout().target_copies(copies))
        candidates = {node for order in orders.values() for node in order}
        distances = {node: self.distance(node) for node in candidates}
        if not slow and not any(distances.values()):
            return {address: (order, target_copies) for address, order in orders.items()}
        plans = {}
        for address, order in orders.items():
            targets = order[:target_copies]
            substitutes = order[target_copies:]
            slow_targets = {node for node in targets if node in slow}
            if substitutes:
                # A holder that is also behind may hang. It stays in the plan, so that `_queue_next_nodes` replaces it.
                slow_targets = {node for node in slow_targets if not self.lagging.is_behind(node)}
            # The nearest holders come first. Among equally near ones, the slow ones come last, ordered by their speed.
            best_first = sorted(
                targets, key=lambda node: (distances[node], self.speeds.pace(node) if node in slow_targets else 0)
            )
            beyond_quorum = best_first[needed:]
            if any(distances[node] for node in beyond_quorum):  # send only the copies of the quorum
                plans[address] = [*best_first, *substitutes], needed
            elif left_out := slow_targets.intersection(beyond_quorum):  # send all copies but the slow ones
                plans[address] = [*best_first, *substitutes], len(targets) - len(left_out)
            else:
                plans[address] = order, target_copies
        return plans

    def candidates(self, address: Address) -> list[NodeId]:
        """Return the reachable nodes in the chunk's placement order, most preferred holder first."""
        return self.candidates_by_chunk([address])[address]

    def candidates_by_chunk(self, addresses: Iterable[Address], copies: int = 0) -> dict[Address, list[NodeId]]:
        """Return for each chunk the reachable nodes in its placement order, most preferred holder first."""
        reachable = self.reachable()
        layout = self.layout()
        return {
            address: [node for node in ranked(address.digest, layout, copies) if node in reachable]
            for address in addresses
        }

    def check_enough_nodes(self, copies: int) -> None:
        """Raise NotEnoughCopies if fewer than `copies` storing nodes are reachable."""
        # Simulate sending an arbitrary chunk, to get the error that a real upload would get.
        any_address = Address(bytes(Address.size))
        quorum = WriteQuorum(self.candidates(any_address), copies=copies, needed=copies)
        for node in quorum.take():
            quorum.succeed(node)
        if not quorum.is_reached:
            raise self.quorum_error(quorum, self.layout())

    async def replicate(
        self,
        outgoing: Sequence[OutgoingChunk],
        existing: Mapping[NodeId, set[Address]],
        needed: int,
        as_of: int,
        *,
        copies: int = 0,
        contiguous: memoryview | None = None,
    ) -> None:
        """Send distinct chunks to their holders, and return when the sends have ended or were given up.

        Chunks for the same holder share a message. A holder that fails or falls behind is replaced by the next node in
        placement order. Holders that end up without a copy are reported to `on_missing`. The chunks' data must not
        change afterwards, since sends to lagging holders may go on.

        Each chunk's `durable` future resolves as soon as `needed` copies are durable. It fails with NotEnoughCopies if
        all sends have ended without that and no unreachable node reconnects in time.

        `existing` lists the chunks that each node already has, as of the log index `as_of`; these are not sent.
        `contiguous` is the data of all chunks in order, if it is already in one buffer. This saves copying the data.
        """
        self.replications += 1
        try:
            await _Replication(self, outgoing, existing, needed, as_of, copies, contiguous).run()
        finally:
            self.replications -= 1

    async def replicate_one(
        self, address: Address, data: memoryview | bytes, needed: int, as_of: int, *, copies: int = 0
    ) -> ChunkPlacement:
        """Send one chunk to its holders without querying them first, and return where its copies are.

        Waits for all sends. Raises NotEnoughCopies if fewer than `needed` copies are durable.
        """
        chunk = OutgoingChunk(address, data, asyncio.get_running_loop().create_future())
        await self.replicate([chunk], {}, needed, as_of, copies=copies)
        return await chunk.durable

    def quorum_error(self, quorum: WriteQuorum, layout: Layout) -> NotEnoughCopies:
        """Build the NotEnoughCopies error for a missed write quorum, with the reason why each node has no copy."""
        failures = {node: _failure_reason(error) for node, error in quorum.failures.items()}
        for member in layout.storing():
            if member.node not in quorum.holding and member.node not in failures:
                failures[member.node] = self._context.why_unusable(member.node) or "it has only just connected"
        # Also name the offline nodes on which no chunks are placed any more, since being offline may be the cause.
        for node in sorted(layout.possible_holders - layout.storing_nodes - self.reachable()):
            failures.setdefault(node, self._context.why_unusable(node))
        reasons = {str(node): self._context.peers.without_address(node, why) for node, why in failures.items()}
        return NotEnoughCopies(quorum.needed, len(quorum.holding), reasons, layout.node_count)

    async def close(self) -> None:
        """Cancel the requests that continue in the background, and finish storing the chunks that reads fetched."""
        await self.fetcher.close()
        await self.lagging.close()
        await self._background.close()


class _ChainStep(NamedTuple):
    """How one node gets a chunk. Chunks with equal steps share a request."""

    node: NodeId
    source: NodeId | None  # the holder from which `node` copies the chunk, or None if this node sends it
    keep: bool  # another holder will copy the chunk from `node` in a moment
    pass_on: bool  # `node` is the forwarder


class _Replication:
    """The state of one `ChunkManager.replicate` call, which sends a set of chunks in one batch per holder.

    Each chunk has a `ChunkTransfer`, in which a holder passes through three stages: it waits for its turn in the chain
    (`queued`), is getting the chunk (`receiving_since`), and has stored it (`stored_in_s`).
    """

    def __init__(
        self,
        manager: ChunkManager,
        outgoing: Sequence[OutgoingChunk],
        existing: Mapping[NodeId, set[Address]],
        needed: int,
        as_of: int,
        copies: int,
        contiguous: memoryview | None,
    ) -> None:
        self._manager = manager
        self._existing = existing
        self._as_of = as_of
        self._contiguous = contiguous
        self._layout = manager.layout()
        self._requested_copies = copies  # 0 stands for the cluster's setting
        self._target_copies = self._layout.target_copies(copies)
        self._size_bytes = sum(len(chunk.data) for chunk in outgoing)
        self._is_chained = manager.routes.is_worthwhile(self._size_bytes)
        self._is_aborted = False
        self._sends_singly = False  # see `_retry_singly`
        self._refused_together: list[tuple[NodeId, ChunkTransfer]] = []  # the node had no room for the whole request
        self._transfers: list[ChunkTransfer] = []
        self._sends: Sends = {}  # the running requests, each with its node and its chunks
        # `SlowHolders` keeps both containers, and so sees what is added to them later.
        self._slow = SlowHolders(manager, self._size_bytes, self._transfers, self._sends)

        # Now and then a slow holder is treated like the others, to measure its speed again.
        probed_nodes = self._slow.claim_probes(existing)
        addresses = (chunk.address for chunk in outgoing)
        plans = manager.send_plans(addresses, needed, copies, self._slow.nodes - probed_nodes)
        full_nodes = manager.space.full_nodes() - {manager.node}  # trying the local chunk store costs nothing
        for chunk in outgoing:
            order, count = plans[chunk.address]
            quorum = WriteQuorum(order, copies=count, needed=needed)
            if full := [node for node in order if node in full_nodes]:
                self._skip_full_nodes(full, chunk, quorum, spare_nodes=len(order) - needed)
            self._transfers.append(ChunkTransfer(chunk, quorum, as_of))

    def _skip_full_nodes(
        self, full: Sequence[NodeId], chunk: OutgoingChunk, quorum: WriteQuorum, spare_nodes: int
    ) -> None:
        """Exclude the nodes that have reported no room for `chunk`, unless the write quorum needs them.

        They are tried in that case, because they may have freed space since their last report. `full` are the chunk's
        candidates whose disks are nearly full.
        """
        has_room = self._manager.space.has_room
        without_copy = (node for node in full if chunk.address not in self._existing.get(node, ()))
        without_room = [node for node in without_copy if not has_room(node, len(chunk.data))]
        if len(without_room) <= spare_nodes:
            for node in without_room:
                quorum.fail(node, StoreFull(f"{node.short} has reported no room for the chunk"))

    async def run(self) -> None:
        """Send the chunks, and report the result of each. After an error or a cancellation, stop all sends."""
        try:
            await self._send_until_done()
        except BaseException:
            self._is_aborted = True
            for task in self._sends:
                task.cancel()
            await finish_future(self._slow.wait_for_prompt_sends())
            raise
        self._slow.watch_remaining_sends()
        for transfer in self._transfers:
            self._finish(transfer)

    async def _send_until_done(self) -> None:
        """Send until no send is worth waiting for, and each chunk has its write quorum or no node left to try."""
        reconnect = ReconnectWait(self._manager.peers)
        while True:
            self._slow.update()
            self._start_due_sends()
            for transfer in self._transfers:
                transfer.count_copies()
            below_quorum = [transfer for transfer in self._transfers if not transfer.has_quorum]
            if self._slow.must_wait(below_quorum):
                await self._process_responses()
            elif not below_quorum:
                return
            elif self._refused_together:
                self._retry_singly()
            elif await reconnect.wait_for_any(self._retry_candidates(below_quorum)):
                self._retry(below_quorum)
            else:
                return

    def _retry_candidates(self, transfers: Sequence[ChunkTransfer]) -> frozenset[NodeId]:
        """Return the storing nodes that could still get one of these chunks, including nodes that are disconnected."""
        nodes = self._layout.storing_nodes
        return frozenset(node for transfer in transfers for node in nodes if _may_receive(transfer.quorum, node))

    def _retry(self, transfers: Sequence[ChunkTransfer]) -> None:
        """Offer these chunks again to the nodes that are reachable now."""
        for transfer in transfers:
            order = self._manager.candidates_by_chunk([transfer.address], self._requested_copies)[transfer.address]
            transfer.quorum.retry([node for node in order if _may_receive(transfer.quorum, node)])

    def _retry_singly(self) -> None:
        """Offer each chunk that lacks its quorum by itself to the nodes that had no room for it together with others.

        The chunks may belong to different files, and a small one may fit.
        """
        self._sends_singly = True
        for node, transfer in self._refused_together:
            if not transfer.has_quorum:
                transfer.quorum.retry([node])
        self._refused_together.clear()

    def _finish(self, transfer: ChunkTransfer) -> None:
        """Fail the chunk if it lacks its write quorum, and report the missing copies that are not on their way."""
        placement = transfer.placement
        placement.fully_replicated = len(placement.holders) >= self._target_copies
        if not placement.fully_replicated:
            self._manager.on_short()
        if not transfer.durable.done():
            transfer.durable.set_exception(self._manager.quorum_error(transfer.quorum, self._layout))
        if not placement.holders:  # repair would have no copy to start from
            return
        is_forwarded = transfer.forwarder in placement.holders  # the forwarder serves every holder except this node
        for node in holders(transfer.address.digest, self._layout, self._requested_copies):
            is_on_its_way = node in transfer.receiving_since or (is_forwarded and node != self._manager.node)
            if node not in placement.holders and not is_on_its_way:
                self._manager.on_missing(transfer.address, node)

    def _start_due_sends(self) -> None:
        """Start sending each chunk to the nodes that its `WriteQuorum` selects, as soon as it is their turn."""
        # Cached, because a batch may have hundreds of chunks for the same few nodes.
        position_in_chain = cache(self._position_in_chain)
        may_copy = cache(self._may_copy)
        by_step: dict[_ChainStep, list[ChunkTransfer]] = {}
        for transfer in self._transfers:
            self._queue_next_nodes(transfer)
            if self._is_chained:
                transfer.queued.sort(key=position_in_chain)
            for step in self._take_steps(transfer, may_copy):
                by_step.setdefault(step, []).append(transfer)
        for step, transfers in by_step.items():
            for batch in self._batches_for(step.node, transfers):
                self._start_send(step, batch)

    def _position_in_chain(self, node: NodeId) -> tuple[int, bool, bool, bool, float, int]:
        """Return the sort key that orders the holders of a chain. False sorts before True."""
        manager = self._manager
        return (
            manager.distance(node),  # nearby holders come first
            node in self._slow.nodes,  # slow holders come last
            manager.routes.can_follow(node),  # a holder that cannot copy from another one comes first
            manager.lagging.is_late(node),  # a holder whose last response was late comes last
            manager.speeds.finish_s(node, self._size_bytes),  # the holder that would finish soonest comes first
            manager.speeds.open_bytes(node),  # among holders that have not been measured, the least busy comes first
        )

    def _may_copy(self, source: NodeId, node: NodeId) -> bool:
        """Return whether `node` may copy the chunks from the holder `source`, instead of getting them from here."""
        if self._slow.would_delay(source, node):
            return False
        return self._is_chained and self._manager.routes.allows(source, node)

    def _queue_next_nodes(self, transfer: ChunkTransfer) -> None:
        """Queue the next nodes that should get the chunk, and replace the queued ones that are behind."""
        nodes: Sequence[NodeId] = [*transfer.queued, *transfer.quorum.take()]
        transfer.queued.clear()
        while nodes:
            for node in nodes:
                if transfer.address in self._existing.get(node, ()):
                    transfer.quorum.succeed(node)
                elif self._manager.lagging.is_behind(node):
                    transfer.replace(node)
                    transfer.postponed.add(node)  # `SlowHolders.update` offers it the chunk once it has caught up
                else:
                    transfer.queued.append(node)
            nodes = transfer.quorum.take()  # the replacements, if there are any

    def _take_steps(self, transfer: ChunkTransfer, may_copy: Callable[[NodeId, NodeId], bool]) -> list[_ChainStep]:
        """Take the holders whose turn it is out of the chunk's queue, and return how each gets the chunk.

        A holder stays in the queue while a holder that it could copy from is still getting the chunk, unless that
        holder takes much longer than the others.
        """
        lagging = self._manager.lagging
        now = asyncio.get_running_loop().time()
        receiving_since = transfer.receiving_since
        due_nodes = []
        for node in list(transfer.queued):
            future_sources = (other for other in receiving_since if may_copy(other, node))
            must_wait = any(not lagging.is_late(other, now - receiving_since[other]) for other in future_sources)
            if not must_wait:
                transfer.queued.remove(node)
                receiving_since[node] = now
                transfer.placement.sent_bytes += len(transfer.data)
                due_nodes.append(node)
        # If the plan has left holders out, the last node that gets the chunk forwards it to them.
        if due_nodes and not transfer.queued and transfer.quorum.copies < self._target_copies:
            transfer.forwarder = next(filter(self._can_forward, reversed(due_nodes)), None)
        steps = []
        for node in due_nodes:
            # The source is the holder that stored the chunk last, so that each holder serves only the next one.
            source = next((other for other in reversed(transfer.stored_in_s) if may_copy(other, node)), None)
            has_successor = any(may_copy(node, other) for other in transfer.queued)
            steps.append(_ChainStep(node, source, keep=has_successor, pass_on=node == transfer.forwarder))
        return steps

    def _start_send(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
        """Start the task for one request, and measure it to find the holders that are slow or behind."""

        def urgency() -> Urgency:
            return Urgency.EXTRA if self._is_aborted else max(transfer.urgency() for transfer in transfers)

        task = asyncio.create_task(self._manager.patience.request(step.node, partial(self._put, step, transfers)))
        self._sends[task] = step.node, transfers
        if self._is_chained:
            self._manager.speeds.track(step.node, task, sum(len(transfer.data) for transfer in transfers))
        self._manager.lagging.track(step.node, task, urgency)

    def _can_forward(self, node: NodeId) -> bool:
        return node != self._manager.node and self._manager.peers.supports(node, StoreChunk, "pass_on")

    def _batches_for(self, node: NodeId, transfers: Sequence[ChunkTransfer]) -> Iterable[Sequence[ChunkTransfer]]:
        """Split the chunks for `node` into batches, each of which is one message or one write to the local store."""
        if self._sends_singly:
            return [[transfer] for transfer in sorted(transfers, key=lambda transfer: len(transfer.data))]
        if node == self._manager.node:
            return [transfers]
        if not self._manager.peers.supports(node, StoreChunks):
            return [[transfer] for transfer in transfers]
        return message_batches(transfers, lambda transfer: len(transfer.data))

    async def _process_responses(self) -> None:
        """Wait briefly for sends to end, and count their results."""
        if not self._sends:
            await asyncio.sleep(SAMPLE_S)
            return
        done, _ = await asyncio.wait(self._sends, return_when=asyncio.FIRST_COMPLETED, timeout=SAMPLE_S)
        now = asyncio.get_running_loop().time()
        for task in done:
            node, transfers = self._sends.pop(task)
            error = task.exception()
            if error is not None and not isinstance(error, DfsError):
                raise error
            if isinstance(error, StoreFull) and len(transfers) > 1:
                self._refused_together += [(node, transfer) for transfer in transfers]
            for transfer in transfers:
                began = transfer.receiving_since.pop(node, None)
                if isinstance(error, DfsError):
                    transfer.quorum.fail(node, error)
                else:
                    transfer.quorum.succeed(node)
                    if began is not None:
                        transfer.stored_in_s[node] = now - began

    async def _put(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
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
                source = self._source_of_all(step.node, transfers)
                if source is None:
                    await self._send_directly(step, transfers)
                    return
        is_copied = await self._copy_from(source, step, transfers)
        if not is_copied:
            self._manager.routes.avoid(source, step.node)
            async with self._send_slot(step, transfers):
                await self._send_directly(step, transfers)

    def _send_slot(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> AbstractAsyncContextManager[None]:
        """Return the context for a direct send. If the send starts a chain, it limits the bytes in flight."""
        size_bytes = sum(len(transfer.data) for transfer in transfers)
        return self._manager.routes.first_step(step.node, size_bytes) if step.keep else nullcontext()

    def _source_of_all(self, node: NodeId, transfers: Sequence[ChunkTransfer]) -> NodeId | None:
        """Return a holder that has stored all these chunks and from which `node` may copy them, or None."""
        for source in transfers[0].stored_in_s:
            if self._may_copy(source, node) and all(source in transfer.stored_in_s for transfer in transfers):
                return source
        return None

    async def _put_here(self, transfers: Sequence[ChunkTransfer]) -> None:
        await self._manager.fence.wait_for(self._as_of)
        if len(transfers) == 1:  # no verification is needed, since the data was just hashed
            await self._manager.store.put(transfers[0].address, transfers[0].data, verify=False)
        else:
            batch = [(transfer.address, transfer.data) for transfer in transfers]
            await self._manager.store.put_many(batch, verify=False)

    async def _copy_from(self, source: NodeId, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> bool:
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

    async def _send_directly(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
        """Send the chunks from this node to the node of `step`, in one request."""
        addresses = b"".join(transfer.address.digest for transfer in transfers)
        copies = self._requested_copies
        request: StoreChunk | StoreChunks
        data: Buffer
        if len(transfers) == 1:
            data = transfers[0].data
            request = StoreChunk(addresses, len(data), self._as_of, pass_on=step.pass_on, copies=copies, keep=step.keep)
        else:
            if self._contiguous is not None and len(transfers) == len(self._transfers):
                data = self._contiguous
            else:
                data = await asyncio.to_thread(b"".join, [transfer.data for transfer in transfers])
            sizes = [len(transfer.data) for transfer in transfers]
            request = StoreChunks(addresses, sizes, len(data), self._as_of, step.pass_on, copies, step.keep)
        await self._manager.peers.send_bytes(step.node, request, data, timeout_s=SEND_TIMEOUT_S)
