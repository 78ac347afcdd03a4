"""Locate the copies of chunks and send new ones: the write path. `chunk_fetcher.py` has the read path.

An upload (`files/chunk_batch.py`) calls `held_by_targets` to find out which chunks their holders already have, and
then `replicate` to send the rest. `send_plans` chooses the nodes, a `WriteQuorum` counts the copies of each chunk, and
the future `OutgoingChunk.durable` resolves when the quorum is reached. A holder that is unreachable or has fallen
behind (`lagging_holders.py`) is replaced by the next node in the chunk's placement order. Holders that can get a
chunk from each other take turns (`chain_routes.py`), and a slow one gets its copies later (`slow_holders.py`).

A call of the local chunk store does not end when it is cancelled. An upload must not wait for one that it has given up.

Chunks are immutable and can be verified against their address. All copies are therefore equivalent, and neither path
needs consensus.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Mapping, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext, suppress
from functools import cache, partial
from typing import Any, NamedTuple, TypeVar

from dfs_core.encoding.message_base import Message
from dfs_core.encoding.peer_messages import ChunksCopied, CopyChunks, StoreChunk, StoreChunks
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

# Up to this size, chunks that are new to this node are sent without first querying a high-latency holder, because the
# round trip costs more than sending the data twice.
SKIP_QUERY_BYTES = 64 * KIB


def _may_receive(quorum: WriteQuorum, node: NodeId) -> bool:
    """Return whether it is worth sending the chunk to `node`.

    That is the case if the node has no copy, and either has not failed or was only unreachable.
    """
    return node not in quorum.holding and isinstance(quorum.failures.get(node), PeerUnreachable | None)


class ChunkManager:
    """Gives one node access to all chunks of the cluster, in its local chunk store and on its peers."""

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

        `on_damaged(node, address, text)` is called for each damaged copy on a peer, and `on_missing(address,
        holder)` for each copy that a holder should have but lacks. Without `space`, every node is assumed to have room.
        `referenced` and `restored` are as for `ChunkMover`, and apply to the chunks that are kept after a read.
        `on_short()` is called when the sends of a chunk have ended with fewer copies than its target.
        """
        self._context, self.node, self.peers = context, context.node, context.peers
        self.store, self.fence, self.space = store, fence, space or ReportedSpace(dict, int)
        self.on_missing, self.on_short = on_missing, on_short
        self.replications = 0  # calls of `replicate` in progress, which may outlast the acknowledgement of their upload
        self.pins, self.target_copies = ChunkPins(), TargetCopies(self.layout)
        self.patience = FencePatience(context.clock)
        self.arrivals = Arrivals(self.peers.alive)
        self.routes = ChainRoutes(context, always=always_chains)
        self.distance = self.routes.distance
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
        """Return the nodes that would hold up a batch of this size. A small batch has no chain to hold up."""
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

        A node is omitted if it does not respond, or if its GC fence stalls before the log index `as_of`. `settle` is
        as in AskChunks. With `verify`, each node reads its copies, and a damaged one is replaced instead of counted.
        """
        held: dict[NodeId, set[Address]] = {}

        async def query(node: NodeId) -> None:
            querying = self._query_node(node, addresses, as_of, settle, verify)
            with suppress(DfsError):
                held[node] = await (self.unless_disk_hangs(querying) if node == self.node else querying)

        await asyncio.gather(*map(query, sorted(set(nodes))))
        return dict(sorted(held.items()))

    async def unless_disk_hangs(self, work: Coroutine[Any, Any, Item]) -> Item:
        """Return the result of `work` on the local chunk store. Raises StoreError if this node falls behind first."""
        task = self._background.add(asyncio.create_task(work))
        self.lagging.track(self.node, task, partial(self._need_of_one, 1))
        while not (await asyncio.wait([task], timeout=SIGN_OF_LIFE_S))[0]:
            if self.lagging.is_behind(self.node):
                raise StoreError("this node's disk does not respond")
        return task.result()

    async def held_for_upload(
        self,
        addresses: Sequence[Address],
        nodes: Iterable[NodeId],
        as_of: int,
        *,
        needed: int,
        spare: int,
        verify: bool,
    ) -> dict[NodeId, set[Address]]:
        """Query nodes like `held_by` with `settle`, but omit those that are or fall behind.

        `needed` is the upload's write quorum, which it can reach without any `spare` of `nodes`.
        """
        nodes, is_behind = set(nodes), self.lagging.is_behind
        queries = {
            node: asyncio.create_task(self._query_node(node, addresses, as_of, True, verify))
            for node in sorted(nodes)
            if not is_behind(node)
        }

        def need() -> Urgency:
            is_extra = len(nodes) - sum(query.done() for query in queries.values()) <= spare
            return Urgency.EXTRA if is_extra else self._need_of_one(needed)

        for node, query in queries.items():
            self.lagging.track(node, query, need)
        with self.lagging.waiting():
            while awaited := [query for node, query in queries.items() if not query.done() and not is_behind(node)]:
                await asyncio.wait(awaited, timeout=SAMPLE_S)
        ended = ((node, query) for node, query in queries.items() if query.done())
        return {node: query.result() for node, query in ended if not isinstance(query.exception(), DfsError)}

    def _need_of_one(self, needed: int) -> Urgency:
        return Urgency.REPLACEABLE if len(self.reachable()) > needed else Urgency.REQUIRED

    async def _query_node(
        self, node: NodeId, addresses: Sequence[Address], as_of: int, settle: bool, verify: bool
    ) -> set[Address]:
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
        is, if one of the nodes has high latency and `size_bytes`, the total size of the chunks, is large.
        """
        plans = self.send_plans(addresses, needed, copies, self.slow_holders(size_bytes))
        targets = {node for order, count in plans.values() for node in order[:count]}
        spare = min(len(order[:count]) for order, count in plans.values()) - needed
        if self.node in targets and (size_bytes <= SKIP_QUERY_BYTES or not any(map(self.distance, targets))):
            local = await self.held_for_upload(addresses, [self.node], as_of, needed=needed, spare=spare, verify=False)
            if local.get(self.node) == set():
                return {}
        self.peers.prepare(filter(self.distance, targets))
        return await self.held_for_upload(addresses, targets, as_of, needed=needed, spare=spare, verify=True)

    def prepare(self, count: int) -> None:
        """Open extra data connections to high-latency nodes early, while `count` chunks are still being encrypted.

        Does nothing if there are fewer chunks than storing nodes, because some nodes may then receive none.
        """
        nodes = [member.node for member in self.layout().storing()]
        if count >= len(nodes):
            self.peers.prepare(filter(self.distance, nodes))

    def send_plans(
        self, addresses: Iterable[Address], needed: int, copies: int = 0, slow: frozenset[NodeId] = frozenset()
    ) -> dict[Address, tuple[list[NodeId], int]]:
        """Return for each chunk the candidate nodes in order of preference, and how many copies this node sends.

        `needed` is the write quorum, and `copies` the target number of copies (0 means the cluster's setting).

        On a slow network link, copies beyond the quorum would take bandwidth from the copies that the upload waits for.
        So if such a copy belongs on a high-latency node, this node sends only to the `needed` nearest holders, and one
        of them forwards the chunk to the rest. It does the same for `slow` nodes that the quorum can spare.
        """
        orders = self.candidates_by_chunk(addresses, copies)
        copies = max(needed, self.layout().target_copies(copies))
        distances = {node: self.distance(node) for node in {node for order in orders.values() for node in order}}
        if not slow and not any(distances.values()):
            return {address: (order, copies) for address, order in orders.items()}
        plans = {}
        for address, order in orders.items():
            targets, spares = order[:copies], order[copies:]
            # A holder that is behind may hang, so a spare node should take its place.
            deferred = {node for node in targets if node in slow and not (spares and self.lagging.is_behind(node))}
            best = sorted(
                targets, key=lambda node: (distances[node], self.speeds.pace(node) if node in deferred else 0)
            )
            if any(distances[node] for node in best[needed:]):
                plans[address] = [*best, *spares], needed
            elif left_out := deferred.intersection(best[needed:]):
                plans[address] = [*best, *spares], len(targets) - len(left_out)
            else:
                plans[address] = order, copies
        return plans

    def candidates(self, address: Address) -> list[NodeId]:
        """Return the reachable nodes in the chunk's placement order, most preferred holder first."""
        return self.candidates_by_chunk([address])[address]

    def candidates_by_chunk(self, addresses: Iterable[Address], copies: int = 0) -> dict[Address, list[NodeId]]:
        """Return for each chunk the reachable nodes in its placement order, most preferred holder first.

        `copies` is the target number of copies, or 0 for the cluster's setting.
        """
        reachable, layout = self.reachable(), self.layout()
        return {
            address: [node for node in ranked(address.digest, layout, copies) if node in reachable]
            for address in addresses
        }

    def check_enough_nodes(self, copies: int) -> None:
        """Raise NotEnoughCopies if fewer than `copies` storing nodes are reachable."""
        quorum = WriteQuorum(self.candidates(Address(bytes(Address.size))), copies=copies, needed=copies)
        for node in quorum.take():
            quorum.succeed(node)
        if not quorum.is_reached:
            raise self.quorum_error(quorum, self.layout())

    async def replicate(
        self,
        outgoing: Sequence[OutgoingChunk],
        known: Mapping[NodeId, set[Address]],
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

        - `known` lists the chunks that each node already has; these are not sent.
        - `as_of` is the log index with which `known` was queried. It is sent with each chunk (see `gc_fence.py`).
        - `copies` is the target number of copies, or 0 for the cluster's setting.
        - `contiguous` is the data of all chunks in order, if it is already in one buffer. This saves a copy.
        """
        self.replications += 1
        try:
            await _Replication(self, outgoing, known, needed, as_of, copies, contiguous).run()
        finally:
            self.replications -= 1

    async def replicate_one(
        self, address: Address, data: memoryview | bytes, needed: int, as_of: int, *, copies: int = 0
    ) -> ChunkPlacement:
        """Send one chunk to its holders without querying them first, and return its placement when all sends have
        ended.

        Raises NotEnoughCopies if fewer than `needed` copies are durable.
        """
        chunk = OutgoingChunk(address, data, asyncio.get_running_loop().create_future())
        await self.replicate([chunk], {}, needed, as_of, copies=copies)
        return await chunk.durable

    def quorum_error(self, quorum: WriteQuorum, layout: Layout) -> NotEnoughCopies:
        """Build the NotEnoughCopies error for a missed write quorum, with the reason why each node has no copy."""
        failures = {
            node: NO_ROOM if isinstance(error, StoreFull) else getattr(error, "reason", "") or str(error)
            for node, error in quorum.failures.items()
        }
        for member in layout.storing():
            if member.node not in quorum.holding and member.node not in failures:
                failures[member.node] = self._context.why_unusable(member.node) or "it has only just connected"
        for node in sorted(layout.possible_holders - layout.storing_nodes - self.reachable()):
            failures.setdefault(node, self._context.why_unusable(node))  # it may be marked out for being absent
        reasons = {str(node): self._context.peers.without_address(node, why) for node, why in failures.items()}
        return NotEnoughCopies(quorum.needed, len(quorum.holding), reasons, layout.node_count)

    async def close(self) -> None:
        """Cancel the requests that continue in the background, and finish writing kept chunks."""
        await self.fetcher.close()
        await self.lagging.close()
        await self._background.close()


class _ChainStep(NamedTuple):
    """How `node` gets a chunk: from the holder `source`, or from this node. The flags are as in StoreChunk."""

    node: NodeId
    source: NodeId | None
    keep: bool
    pass_on: bool


class _Replication:
    """The state of one `ChunkManager.replicate` call, which sends a set of chunks in one batch per holder."""

    def __init__(
        self,
        chunks: ChunkManager,
        outgoing: Sequence[OutgoingChunk],
        known: Mapping[NodeId, set[Address]],
        needed: int,
        as_of: int,
        copies: int,
        contiguous: memoryview | None,
    ) -> None:
        self._chunks, self._known, self._needed, self._as_of = chunks, known, needed, as_of
        self._contiguous, self._requested_copies = contiguous, copies
        self._layout = chunks.layout()
        self._copies = self._layout.target_copies(copies)
        self._transfers: list[ChunkTransfer] = []
        self._size_bytes = sum(len(chunk.data) for chunk in outgoing)
        self._is_chained = chunks.routes.is_worthwhile(self._size_bytes)
        self._sends: Sends = {}
        self._slow = SlowHolders(chunks, self._size_bytes, self._transfers, self._sends)
        probed = self._slow.claim_probes(known)
        plans = chunks.send_plans((chunk.address for chunk in outgoing), needed, copies, self._slow.nodes - probed)
        full_nodes = chunks.space.full_nodes() - {chunks.node}  # trying the local chunk store costs nothing
        for chunk in outgoing:
            order, copies = plans[chunk.address]
            quorum = WriteQuorum(order, copies=copies, needed=needed)
            if full := [node for node in order if node in full_nodes]:
                self._pass_over(full, chunk, quorum, spare_nodes=len(order) - needed)
            self._transfers.append(ChunkTransfer(chunk, quorum, as_of))
        self._has_ended = False

    def _pass_over(self, full: Sequence[NodeId], chunk: OutgoingChunk, quorum: WriteQuorum, spare_nodes: int) -> None:
        """Exclude those of the `full` nodes that have no room for `chunk`, unless the write quorum needs them.

        They are tried in that case, because they may have freed space since their last report.
        """
        lacking = [
            node
            for node in full
            if chunk.address not in self._known.get(node, ()) and not self._chunks.space.has_room(node, len(chunk.data))
        ]
        if len(lacking) <= spare_nodes:
            for node in lacking:
                quorum.fail(node, StoreFull(f"{node.short} has reported no room for the chunk"))

    async def run(self) -> None:
        """Send until each chunk has its write quorum or no node is left to try, and only lagging holders are busy."""
        chunks = self._chunks
        reconnect = ReconnectWait(chunks.peers)
        try:
            while True:
                self._slow.update()
                self._send()
                for each in self._transfers:
                    each.count_copies()
                below_quorum = [each for each in self._transfers if not each.has_quorum]
                if self._slow.must_wait(below_quorum):
                    await self._process_responses()
                elif not below_quorum:
                    break
                elif await reconnect.wait_for_any(frozenset().union(*map(self._retry_candidates, below_quorum))):
                    for each in below_quorum:
                        order = chunks.candidates_by_chunk([each.address], self._requested_copies)[each.address]
                        again = [node for node in order if _may_receive(each.quorum, node)]
                        each.quorum.retry(again)
                else:
                    break
        except BaseException:
            self._has_ended = True
            for task in self._sends:
                task.cancel()
            await finish_future(self._slow.wait_for_prompt_sends())
            raise
        self._slow.watch_remaining_sends()
        for each in self._transfers:
            self._finish(each)

    def _finish(self, transfer: ChunkTransfer) -> None:
        placed = transfer.placement
        placed.fully_replicated = len(placed.holders) >= self._copies
        if not placed.fully_replicated:
            self._chunks.on_short()
        if not transfer.durable.done():
            transfer.durable.set_exception(self._chunks.quorum_error(transfer.quorum, self._layout))
        if placed.holders:
            forwarded = transfer.forwarder in placed.holders  # it forwards the chunk to every holder except this node
            for node in holders(transfer.address.digest, self._layout, self._requested_copies):
                is_coming = node in transfer.began or (forwarded and node != self._chunks.node)
                if node not in placed.holders and not is_coming:
                    self._chunks.on_missing(transfer.address, node)

    def _send(self) -> None:
        """Start sending each chunk to the nodes that its `WriteQuorum` selects, as soon as it is their turn."""
        # Cached, because a batch may have hundreds of chunks for the same few nodes.
        position = cache(self._position_in_chain)
        allows = cache(self._allows_step)
        by_step: dict[_ChainStep, list[ChunkTransfer]] = {}
        for each in self._transfers:
            self._queue_prompt_nodes(each)
            if self._is_chained:
                each.queued.sort(key=position)
            for step in self._take_steps(each, allows):
                by_step.setdefault(step, []).append(each)
        for step, transfers in by_step.items():
            for part in self._batches_for(step.node, transfers):
                self._start(step.node, part, self._chunks.patience.request(step.node, partial(self._put, step, part)))

    def _position_in_chain(self, node: NodeId) -> tuple[int, bool, bool, bool, float, int]:
        """Return the sort key of a holder. One that cannot follow another comes first, and a slow or busy one last."""
        chunks = self._chunks
        return (
            chunks.distance(node),
            node in self._slow.nodes,
            chunks.routes.can_follow(node),
            chunks.lagging.is_late(node),
            chunks.speeds.finish_s(node, self._size_bytes),
            chunks.speeds.open_bytes(node),  # decides among holders that have not been measured yet
        )

    def _allows_step(self, source: NodeId, node: NodeId) -> bool:
        if self._slow.would_delay(source, node):
            return False
        return self._is_chained and self._chunks.routes.allows(source, node)

    def _queue_prompt_nodes(self, transfer: ChunkTransfer) -> None:
        """Queue the next nodes that should get the chunk, and replace the queued ones that are behind."""
        nodes: Sequence[NodeId] = [*transfer.queued, *transfer.quorum.take()]
        transfer.queued.clear()
        while nodes:
            for node in nodes:
                if transfer.address in self._known.get(node, ()):
                    transfer.quorum.succeed(node)
                elif self._chunks.lagging.is_behind(node):
                    transfer.replace(node)
                    transfer.postponed.add(node)
                else:
                    transfer.queued.append(node)
            nodes = transfer.quorum.take()

    def _take_steps(self, transfer: ChunkTransfer, allows: Callable[[NodeId, NodeId], bool]) -> list[_ChainStep]:
        """Take the holders whose turn it is out of the chunk's queue, and return how each gets the chunk.

        A holder waits as long as a possible source is getting the chunk and is not late.
        """
        lagging = self._chunks.lagging
        now = asyncio.get_running_loop().time()
        due = []
        for node in list(transfer.queued):
            ahead = (other for other in transfer.began if allows(other, node))
            if all(lagging.is_late(other, now - transfer.began[other]) for other in ahead):
                transfer.queued.remove(node)
                transfer.began[node] = now
                transfer.placement.sent_bytes += len(transfer.data)
                due.append(node)
        if due and not transfer.queued and transfer.quorum.copies < self._copies:
            transfer.forwarder = next(filter(self._can_forward, reversed(due)), None)
        steps = []
        for node in due:
            source = next((other for other in reversed(transfer.took_s) if allows(other, node)), None)
            keep = any(allows(node, other) for other in transfer.queued)
            steps.append(_ChainStep(node, source, keep, pass_on=node == transfer.forwarder))
        return steps

    def _start(self, node: NodeId, transfers: Sequence[ChunkTransfer], request: Coroutine[Any, Any, None]) -> None:
        task = asyncio.create_task(request)
        self._sends[task] = node, transfers
        if self._is_chained:
            self._chunks.speeds.track(node, task, sum(len(each.data) for each in transfers))
        self._chunks.lagging.track(
            node, task, lambda: Urgency.EXTRA if self._has_ended else max(each.need() for each in transfers)
        )

    def _can_forward(self, node: NodeId) -> bool:
        return node != self._chunks.node and self._chunks.peers.supports(node, StoreChunk, "pass_on")

    def _batches_for(self, node: NodeId, transfers: Sequence[ChunkTransfer]) -> Iterable[Sequence[ChunkTransfer]]:
        """Split the chunks for `node` into batches, each of which is one message or one write to the local chunk
        store.
        """
        if node == self._chunks.node:
            return [transfers]
        if not self._chunks.peers.supports(node, StoreChunks):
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
            for transfer in transfers:
                began = transfer.began.pop(node, None)
                if isinstance(error, DfsError):
                    transfer.quorum.fail(node, error)
                else:
                    transfer.quorum.succeed(node)
                    if began is not None:
                        transfer.took_s[node] = now - began

    async def _put(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
        """Store chunks durably on the node of `step`.

        Raises PeerError if the node cannot be reached, and StoreError if it cannot write the chunks.
        """
        if step.node == self._chunks.node:
            await self._put_here(transfers)
            return
        source = step.source
        if source is None:
            async with self._turn(step, transfers):
                source = self._overtaker(step.node, transfers)
                if source is None:
                    await self._send_directly(step, transfers)
                    return
        if not await self._copy_from(source, step, transfers):
            self._chunks.routes.avoid(source, step.node)
            async with self._turn(step, transfers):
                await self._send_directly(step, transfers)

    def _turn(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> AbstractAsyncContextManager[None]:
        """Return a context in which the chunks may be sent directly."""
        size_bytes = sum(len(each.data) for each in transfers)
        return self._chunks.routes.first_step(step.node, size_bytes) if step.keep else nullcontext()

    def _overtaker(self, node: NodeId, transfers: Sequence[ChunkTransfer]) -> NodeId | None:
        """Return a possible source that has stored all these chunks while `node` waited for its turn, or None."""
        sources = (other for other in transfers[0].took_s if self._allows_step(other, node))
        return next((other for other in sources if all(other in each.took_s for each in transfers)), None)

    async def _put_here(self, transfers: Sequence[ChunkTransfer]) -> None:
        await self._chunks.fence.wait_for(self._as_of)
        if len(transfers) == 1:  # no verification is needed, since the data was just hashed
            await self._chunks.store.put(transfers[0].address, transfers[0].data, verify=False)
        else:
            batch = [(transfer.address, transfer.data) for transfer in transfers]
            await self._chunks.store.put_many(batch, verify=False)

    async def _copy_from(self, source: NodeId, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> bool:
        """Request the node of `step` to copy the chunks from `source`. Returns False if it did not get them there."""
        sizes = [len(transfer.data) for transfer in transfers]
        timeout_s = step_timeout_s(max(transfer.took_s[source] for transfer in transfers))
        if all(transfer.has_quorum for transfer in transfers):
            timeout_s = max(timeout_s, FETCH_TIMEOUT_S)  # a direct send would take this port from awaited copies
        request = CopyChunks(
            addresses=b"".join(transfer.address.digest for transfer in transfers),
            sizes=sizes,
            size=sum(sizes),
            source=source.digest,
            timeout_ms=round(1000 * timeout_s),
            near_only=self._chunks.distance(source) > 0,  # equally distant nodes may be at different sites
            as_of=self._as_of,
            pass_on=step.pass_on,
            copies=self._requested_copies,
            keep=step.keep,
        )
        reply = await self._chunks.peers.call(step.node, request, timeout_s=timeout_s + SEND_TIMEOUT_S)
        assert isinstance(reply, ChunksCopied)
        return reply.durable

    async def _send_directly(self, step: _ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
        addresses = b"".join(transfer.address.digest for transfer in transfers)
        copies = self._requested_copies
        request: Message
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
        await self._chunks.peers.send_bytes(step.node, request, data, timeout_s=SEND_TIMEOUT_S)

    def _retry_candidates(self, transfer: ChunkTransfer) -> frozenset[NodeId]:
        """Return the storing nodes to which the chunk could still be sent, including those whose connection failed."""
        return frozenset(node for node in self._layout.storing_nodes if _may_receive(transfer.quorum, node))
