"""Locate the copies of chunks and send new ones: the write path. `chunk_fetcher.py` has the read path.

An upload (`files/chunk_batch.py`) makes two calls of `ChunkManager` for each batch of chunks:

1. `held_by_targets` finds out which of the chunks their holders already have.
2. `replicate` sends the rest. `send_plans` chooses the nodes, and `batch_replication.py` sends to them until each chunk
   has its write quorum. The chunk's future `OutgoingChunk.durable` resolves at that moment.

A large batch travels in a *chain*, so that it leaves this node only once: one holder gets it from this node, and each
further holder copies it from an earlier one (`chain_routes.py`).

An upload should run at the speed of its write quorum, and not of its worst holder. A holder can delay it in four ways:

- It is *distant* if it has high latency (`chain_routes.py`). It is left out if the write quorum can spare it, and
  another holder, the *forwarder*, sends it the chunk afterwards.
- It is *slow* if it has low throughput (`holder_speeds.py`). It is then left to the forwarder in the same way.
- It is *late* if one response takes much longer than those of the others (`lagging_holders.py`). It still gets its
  copy, but the chain does not wait for it.
- It is *behind* if it has kept uploads waiting for too long (also `lagging_holders.py`). Like an unreachable holder, it
  is replaced by the next node in the chunk's placement order. The more the write quorum depends on its response (the
  `Urgency`), the longer it may take.

Three parameters recur. `needed` is the write quorum. `copies` is the target number of copies, or 0 for the cluster's
setting. `as_of` is a log index: a node first carries out the deletions that garbage collection ordered up to that
index, so that it never confirms a copy that it is about to delete (`gc_fence.py`).

Cancelling a call of the local chunk store does not interrupt the disk. Such calls therefore run in tasks of their own,
which an upload can leave behind if the disk hangs.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, NamedTuple, TypeVar

from dfs_core.errors import NO_ROOM, DfsError, NotEnoughCopies, StoreError, StoreFull
from dfs_core.limits import ASK_CHUNKS_MAX, KIB
from dfs_core.model.copies.layout import Layout
from dfs_core.model.copies.placement import ranked
from dfs_core.model.copies.write_quorum import WriteQuorum
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.arrivals import Arrivals, ReadCopyWriter
from dfs_core.replication.chunks.batch_replication import BatchReplication
from dfs_core.replication.chunks.chain_routes import ChainRoutes
from dfs_core.replication.chunks.chunk_fetcher import ChunkFetcher
from dfs_core.replication.chunks.chunk_requests import SIGN_OF_LIFE_S, BackgroundTasks, DamagedCallback, query_held
from dfs_core.replication.chunks.gc_fence import FencePatience, GcFence
from dfs_core.replication.chunks.holder_speeds import HolderSpeeds
from dfs_core.replication.chunks.lagging_holders import SAMPLE_S, LaggingHolders, Urgency
from dfs_core.replication.chunks.local_copies import which_intact
from dfs_core.replication.chunks.outgoing_chunks import ChunkPlacement, OutgoingChunk
from dfs_core.replication.chunks.pins import ChunkPins
from dfs_core.replication.chunks.reported_space import ReportedSpace
from dfs_core.replication.chunks.target_copies import TargetCopies
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.base import ChunkStore

Item = TypeVar("Item")

# Up to this size, chunks that are new to this node are sent without first querying a high-latency holder, because the
# round trip costs more than sending the data twice.
SKIP_QUERY_BYTES = 64 * KIB


class SendPlan(NamedTuple):
    """To which nodes this node sends one chunk: to the first `send_count` of `candidates`, or to their substitutes."""

    candidates: list[NodeId]  # best first
    send_count: int

    @property
    def targets(self) -> list[NodeId]:
        return self.candidates[: self.send_count]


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
        verify: bool = False,
    ) -> dict[NodeId, set[Address]]:
        """Query each of `nodes`, and return for each the subset of `addresses` of which it has a durable copy.

        A node is omitted if it does not respond, or if its deletions stall before the log index `as_of`. With `verify`,
        each node reads its copies, and a damaged copy is replaced instead of counted.
        """
        held: dict[NodeId, set[Address]] = {}

        async def query(node: NodeId) -> None:
            request = self._query_node(node, addresses, as_of, verify=verify)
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

    async def held_by_nodes_not_behind(
        self,
        addresses: Sequence[Address],
        nodes: Iterable[NodeId],
        as_of: int,
        *,
        needed: int,
        spare: int,
        verify: bool,
    ) -> dict[NodeId, set[Address]]:
        """Query nodes like `held_by`, but do not wait for a node that is behind or falls behind.

        `spare` is the number of `nodes` that the upload can lose and still reach its write quorum.
        """
        nodes = set(nodes)
        is_behind = self.lagging.is_behind
        queries = {
            node: asyncio.create_task(self._query_node(node, addresses, as_of, verify=verify))
            for node in sorted(nodes)
            if not is_behind(node)
        }

        def urgency() -> Urgency:
            ended = [query for query in queries.values() if query.done()]
            missing_responses = len(nodes) - len(ended)
            if missing_responses <= spare:  # the upload can do without the remaining responses
                return Urgency.EXTRA
            return self._urgency_of_response(needed)

        for node, query in queries.items():
            self.lagging.track(node, query, urgency)
        with self.lagging.waiting():
            while True:
                awaited = [query for node, query in queries.items() if not query.done() and not is_behind(node)]
                if not awaited:
                    break
                await asyncio.wait(awaited, timeout=SAMPLE_S)
        held = {}
        for node, query in queries.items():
            if query.done() and not isinstance(query.exception(), DfsError):
                held[node] = query.result()
        return held

    def _urgency_of_response(self, needed: int) -> Urgency:
        """Return how much the write quorum depends on one node's response: less if another node could replace it."""
        return Urgency.REPLACEABLE if len(self.reachable()) > needed else Urgency.REQUIRED

    async def _query_node(
        self, node: NodeId, addresses: Sequence[Address], as_of: int, *, verify: bool
    ) -> set[Address]:
        """Return which of `addresses` the node has. The query is repeated while the node catches up on deletions."""
        return await self.patience.request(node, partial(self._query_once, node, addresses, as_of, verify))

    async def _query_once(self, node: NodeId, addresses: Sequence[Address], as_of: int, verify: bool) -> set[Address]:
        held: set[Address] = set()
        if node == self.node:
            await self.fence.wait_for(as_of)
        for start in range(0, len(addresses), ASK_CHUNKS_MAX):
            part = addresses[start : start + ASK_CHUNKS_MAX]
            if node != self.node:
                response = await query_held(self.peers, node, part, as_of, verify=verify)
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
        targets = {node for plan in plans.values() for node in plan.targets}
        fewest_targets = min(len(plan.targets) for plan in plans.values())
        spare = fewest_targets - needed
        is_sending_cheap = size_bytes <= SKIP_QUERY_BYTES or not any(map(self.distance, targets))
        if self.node in targets and is_sending_cheap:
            local = await self.held_by_nodes_not_behind(
                addresses, [self.node], as_of, needed=needed, spare=spare, verify=False
            )
            if local.get(self.node) == set():  # this node has responded, and has none of the chunks
                return {}
        self.peers.prepare(filter(self.distance, targets))  # their data connections open during the query
        return await self.held_by_nodes_not_behind(addresses, targets, as_of, needed=needed, spare=spare, verify=True)

    def prepare(self, count: int) -> None:
        """Open data connections (lanes) to distant nodes early, while `count` chunks are still being encrypted.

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
        if not slow and not any(distances.values()):  # the usual case
            return {address: SendPlan(order, target_copies) for address, order in orders.items()}
        return {
            address: self._send_plan(order, needed, target_copies, slow, distances) for address, order in orders.items()
        }

    def _send_plan(
        self,
        order: list[NodeId],
        needed: int,
        target_copies: int,
        slow: frozenset[NodeId],
        distances: Mapping[NodeId, int],
    ) -> SendPlan:
        """Return the plan for one chunk, whose reachable nodes are `order`, in placement order."""
        holders = order[:target_copies]
        substitutes = order[target_copies:]
        slow_holders = {node for node in holders if node in slow}
        if substitutes:
            # A holder that is also behind may hang. It stays in the plan, so that a substitute replaces it.
            slow_holders = {node for node in slow_holders if not self.lagging.is_behind(node)}

        def nearest_then_fastest(node: NodeId) -> tuple[int, float]:
            seconds_per_byte = self.speeds.pace(node) if node in slow_holders else 0  # the others count as equal
            return distances[node], seconds_per_byte

        best_first = sorted(holders, key=nearest_then_fastest)
        beyond_quorum = best_first[needed:]
        if any(distances[node] for node in beyond_quorum):  # send only the copies of the quorum
            return SendPlan([*best_first, *substitutes], needed)
        left_out = slow_holders.intersection(beyond_quorum)
        if left_out:  # send all copies but the slow ones
            return SendPlan([*best_first, *substitutes], len(holders) - len(left_out))
        return SendPlan(order, target_copies)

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

    def is_relieved(self, node: NodeId) -> bool:
        """Return whether `node` is a full vault while another has room. It then gets no chunk, even if one fits."""
        layout = self.layout()
        if node not in layout.vaults or node not in (full := self.space.full_nodes()):
            return False
        return bool(layout.sharing_vaults.intersection(self.reachable()) - full)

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
            await BatchReplication(self, outgoing, existing, needed, as_of, copies, contiguous).run()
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
