"""Send one batch of chunks to their holders, until each chunk has its write quorum or no node is left to try.

This module decides which holder gets which chunk, from where and when; `chunk_sender.py` makes the requests.
`chunk_manager.py` defines the terms *chain*, *forwarder*, *distant*, *slow*, *late* and *behind*.

Each chunk has a `ChunkTransfer`, in which a holder passes through three stages:

1. `queued`: it waits for its turn in the chain.
2. `receiving_since`: it is getting the chunk.
3. `stored_in_s`: it has stored the chunk, in so many seconds, and further holders can copy it from there.

`_send_until_done` is the loop: it starts the sends that are due, waits for responses, and counts the copies.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from functools import cache, partial
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.errors import DfsError, PeerUnreachable, StoreFull
from dfs_core.model.copies.placement import holders
from dfs_core.model.copies.write_quorum import WriteQuorum
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.chunks.chunk_requests import ReconnectWait, message_batches
from dfs_core.replication.chunks.chunk_sender import ChainStep, ChunkSender, MayCopy
from dfs_core.replication.chunks.lagging_holders import SAMPLE_S, Urgency
from dfs_core.replication.chunks.outgoing_chunks import ChunkTransfer, OutgoingChunk
from dfs_core.replication.chunks.slow_holders import Sends, SlowHolders
from dfs_core.util.shield import finish_future

if TYPE_CHECKING:
    from dfs_core.replication.chunks.chunk_manager import ChunkManager


def _may_receive(quorum: WriteQuorum, node: NodeId) -> bool:
    """Return whether it is worth sending the chunk to `node`.

    That is the case if the node has no copy, and either has not failed or was only unreachable.
    """
    if node in quorum.holding:
        return False
    failure = quorum.failures.get(node)
    return failure is None or isinstance(failure, PeerUnreachable)


class _ChainPosition(NamedTuple):
    """The sort key that orders the holders of a chain. Each field only breaks the ties of those before it."""

    distance: int  # nearby holders come first
    is_slow: bool  # slow holders come last
    can_follow: bool  # a holder that cannot copy from another one comes first
    is_late: bool  # a holder whose last response was late comes last
    finish_s: float  # the holder that would finish soonest comes first
    open_bytes: int  # among holders that have not been measured, the least busy comes first


def _step_for(node: NodeId, transfer: ChunkTransfer, may_copy: MayCopy) -> ChainStep:
    """Return how `node`, whose turn it is, gets the chunk."""
    # The source is the holder that stored the chunk last, so that each holder serves only the next one.
    possible_sources = (holder for holder in reversed(transfer.stored_in_s) if may_copy(holder, node))
    source = next(possible_sources, None)
    has_successor = any(may_copy(node, queued) for queued in transfer.queued)
    return ChainStep(node, source, keep=has_successor, pass_on=node == transfer.forwarder)


class BatchReplication:
    """The state of one call of `ChunkManager.replicate`, which describes the arguments."""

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
        self._layout = manager.layout()
        self._requested_copies = copies  # 0 stands for the cluster's setting
        self._target_copies = self._layout.target_copies(copies)
        self._size_bytes = sum(len(chunk.data) for chunk in outgoing)
        self._is_chained = manager.routes.is_worthwhile(self._size_bytes)
        self._is_aborted = False
        self._sends_singly = False  # see `_retry_singly`
        # The chunks of each request for several chunks that a node has refused for lack of room.
        self._refused_together: list[tuple[NodeId, ChunkTransfer]] = []
        self._transfers: list[ChunkTransfer] = []
        self._sends: Sends = {}  # the running requests, each with its node and its chunks
        # `SlowHolders` keeps both containers, and so sees what is added to them later.
        self._slow_holders = SlowHolders(manager, self._size_bytes, self._transfers, self._sends)
        self._sender = ChunkSender(
            manager, as_of=as_of, copies=copies, chunk_count=len(outgoing), contiguous=contiguous
        )

        # Now and then a slow holder is treated like the others, to measure its speed again.
        probed_nodes = self._slow_holders.claim_probes(existing)
        addresses = (chunk.address for chunk in outgoing)
        plans = manager.send_plans(addresses, needed, copies, self._slow_holders.nodes - probed_nodes)
        full_nodes = manager.space.full_nodes() - {manager.node}  # trying the local chunk store costs nothing
        for chunk in outgoing:
            plan = plans[chunk.address]
            quorum = WriteQuorum(plan.candidates, copies=plan.send_count, needed=needed)
            full_candidates = [node for node in plan.candidates if node in full_nodes]
            if full_candidates:
                self._skip_full_nodes(full_candidates, chunk, quorum, spare_nodes=len(plan.candidates) - needed)
            self._transfers.append(ChunkTransfer(chunk, quorum, as_of))

    def _skip_full_nodes(
        self, full: Sequence[NodeId], chunk: OutgoingChunk, quorum: WriteQuorum, spare_nodes: int
    ) -> None:
        """Exclude the nodes that have reported no room for `chunk`, unless the write quorum needs them.

        They are tried in that case, because they may have freed space since their last report. `full` are the chunk's
        candidates whose disks are nearly full.
        """
        has_room, is_relieved = self._manager.space.has_room, self._manager.is_relieved
        without_copy = (node for node in full if chunk.address not in self._existing.get(node, ()))
        without_room = [node for node in without_copy if not has_room(node, len(chunk.data)) or is_relieved(node)]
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
            await finish_future(self._slow_holders.wait_for_sends_not_behind())
            raise
        self._slow_holders.watch_remaining_sends()
        for transfer in self._transfers:
            self._finish(transfer)

    async def _send_until_done(self) -> None:
        """Send until no send is worth waiting for, and each chunk has its write quorum or no node left to try."""
        reconnect = ReconnectWait(self._manager.peers)
        while True:
            self._slow_holders.update()
            self._start_due_sends()
            for transfer in self._transfers:
                transfer.count_copies()
            below_quorum = [transfer for transfer in self._transfers if not transfer.has_quorum]
            if self._slow_holders.must_wait(below_quorum):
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
        forwarder_has_copy = transfer.forwarder in placement.holders
        for node in holders(transfer.address.digest, self._layout, self._requested_copies):
            if node in placement.holders or node in transfer.receiving_since:
                continue
            if forwarder_has_copy and node != self._manager.node:  # the forwarder serves every holder except this node
                continue
            self._manager.on_missing(transfer.address, node)

    def _start_due_sends(self) -> None:
        """Start sending each chunk to the nodes that its `WriteQuorum` selects, as soon as it is their turn."""
        # Cached, because a batch may have hundreds of chunks for the same few nodes.
        position_in_chain = cache(self._position_in_chain)
        may_copy = cache(self._may_copy)
        by_step: dict[ChainStep, list[ChunkTransfer]] = {}
        for transfer in self._transfers:
            self._queue_next_nodes(transfer)
            if self._is_chained:
                transfer.queued.sort(key=position_in_chain)
            for step in self._take_steps(transfer, may_copy):
                by_step.setdefault(step, []).append(transfer)
        for step, transfers in by_step.items():
            for group in self._split_into_requests(step.node, transfers):
                self._start_send(step, group)

    def _position_in_chain(self, node: NodeId) -> _ChainPosition:
        manager = self._manager
        return _ChainPosition(
            distance=manager.distance(node),
            is_slow=node in self._slow_holders.nodes,
            can_follow=manager.routes.can_follow(node),
            is_late=manager.lagging.is_late(node),
            finish_s=manager.speeds.finish_s(node, self._size_bytes),
            open_bytes=manager.speeds.open_bytes(node),
        )

    def _may_copy(self, source: NodeId, node: NodeId) -> bool:
        """Return whether `node` may copy the chunks from the holder `source`, instead of getting them from here."""
        if self._slow_holders.would_delay(source, node):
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

    def _take_steps(self, transfer: ChunkTransfer, may_copy: MayCopy) -> list[ChainStep]:
        """Take the holders whose turn it is out of the chunk's queue, and return how each gets the chunk."""
        now = asyncio.get_running_loop().time()
        due_nodes = []
        for node in list(transfer.queued):
            if not self._awaits_source(node, transfer, may_copy, now):
                transfer.queued.remove(node)
                transfer.receiving_since[node] = now  # the later nodes of the queue may now wait for this one
                transfer.placement.sent_bytes += len(transfer.data)
                due_nodes.append(node)
        # The plan may have left out distant or slow holders. The last holder of the chain then forwards to them.
        has_left_holders_out = transfer.quorum.copies < self._target_copies
        is_end_of_chain = bool(due_nodes) and not transfer.queued
        if has_left_holders_out and is_end_of_chain:
            transfer.forwarder = self._last_that_can_forward(due_nodes)
        return [_step_for(node, transfer, may_copy) for node in due_nodes]

    def _awaits_source(self, node: NodeId, transfer: ChunkTransfer, may_copy: MayCopy, now: float) -> bool:
        """Return whether a holder from which `node` could copy the chunk is still getting it, and is not late."""
        for source, since in transfer.receiving_since.items():
            if may_copy(source, node) and not self._manager.lagging.is_late(source, now - since):
                return True
        return False

    def _last_that_can_forward(self, nodes: Sequence[NodeId]) -> NodeId | None:
        for node in reversed(nodes):
            if node != self._manager.node and self._manager.peers.is_linked(node):
                return node
        return None

    def _start_send(self, step: ChainStep, transfers: Sequence[ChunkTransfer]) -> None:
        """Start the task for one request, and measure it to find the holders that are slow or behind."""

        def urgency() -> Urgency:
            if self._is_aborted:
                return Urgency.EXTRA
            return max(transfer.urgency() for transfer in transfers)

        put = partial(self._sender.put, step, transfers, self._may_copy)
        task = asyncio.create_task(self._manager.patience.request(step.node, put))
        self._sends[task] = step.node, transfers
        if self._is_chained:
            self._manager.speeds.track(step.node, task, sum(len(transfer.data) for transfer in transfers))
        self._manager.lagging.track(step.node, task, urgency)

    def _split_into_requests(
        self, node: NodeId, transfers: Sequence[ChunkTransfer]
    ) -> Iterable[Sequence[ChunkTransfer]]:
        """Split the chunks for `node` into groups, each of which is one message or one write to the local store."""
        if self._sends_singly:
            return [[transfer] for transfer in sorted(transfers, key=lambda transfer: len(transfer.data))]
        if node == self._manager.node:
            return [transfers]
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
