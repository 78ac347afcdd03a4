"""Fetch chunks from the local chunk store or from other nodes: the read path.

`fetch` returns one chunk or raises. `_read_order` lists the nodes to try: this node, the holders from near to distant,
and then all others. `_hedged_requests` asks them in that order, and `_try_each_node` takes the first good copy. A node
whose copy was damaged or missing is told to check it. If this node should hold the chunk but lacks it, it stores the
copy that it has fetched (`arrivals.py`).

`fetch_many` and `fetch_small` get many small chunks with one request per holder. They leave out what they cannot get,
and the caller uses `fetch` for those chunks. The hedging of `fetch_many` is recursive: if a node is slow,
`_hedge_batch` calls `_fetch_from_peers` for the other nodes. Those requests are hedged in turn, until no node is left.

Reads are *hedged*: if a holder or the local disk is slow to respond, the next holder is asked as well, and the first
response wins. A node that has lost such a race is tried last for a while.

`copies` is a chunk's target number of copies, or 0 for the cluster's setting. It decides which nodes are its holders.

Cancelling a call of the local chunk store does not interrupt the disk. A read therefore never waits for a request that
it has cancelled, since the disk may hang.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import aclosing, suppress
from itertools import accumulate
from typing import Any

from dfs_core.encoding.peer_messages import (
    CheckChunk,
    FetchChunk,
    FetchChunks,
)
from dfs_core.errors import (
    ChunkCorrupt,
    ChunkNotFound,
    DfsError,
    PeerError,
    PeerTimeout,
    PeerUnreachable,
)
from dfs_core.limits import ASK_CHUNKS_MAX, SEALED_BYTES_MAX
from dfs_core.model.copies.placement import holders, ranked
from dfs_core.model.ids import Address, NodeId
from dfs_core.problems.advice import Explanation
from dfs_core.problems.text_parsers import without_subject
from dfs_core.replication.chunks.arrivals import Arrivals, Claim, ReadCopyWriter
from dfs_core.replication.chunks.chunk_requests import (
    CHECK_TIMEOUT_S,
    FETCH_TIMEOUT_S,
    BackgroundTasks,
    DamagedCallback,
    ReconnectWait,
    message_batches,
)
from dfs_core.replication.chunks.target_copies import TargetCopies
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.base import Buffer, ChunkStore, intact

# Hedged reads: how long to wait for a holder before requesting the chunk from the next holder as well.
HEDGE_NEAR_S = 1.0  # if both holders are nearby
HEDGE_NEAR_TO_FAR_S = 5.0  # if only the next holder is distant: a busy node nearby still beats a slow network link
HEDGE_FAR_S = 10.0  # if the first holder is distant: a slow network link should not carry a chunk twice

AVOID_SLOW_HOLDER_S = 60.0  # for this long, a holder that lost a hedged read is tried after the other holders

Batch = dict[Address, bytes | memoryview]


def _fetch_error(address: Address, corrupt: Sequence[NodeId], unreachable: Mapping[NodeId, str]) -> DfsError:
    """Return the error for a chunk that no node has delivered. `unreachable` has the reason for each such node."""
    if corrupt:
        names = ", ".join(node.short for node in corrupt)
        return ChunkCorrupt(str(address), f"every reachable node that holds it ({names})")
    if unreachable:
        # The reason of a node that is too old begins with its id.
        reasons = {node.short: without_subject(why, f"{node.short} ") for node, why in unreachable.items()}
        names = "; ".join(f"{node} {why}" for node, why in reasons.items())
        absent = f"is on no reachable node ({names})"
        reason = Explanation(f"chunk {address.short} {absent}", summary=f"some data {absent}")
        return PeerError(str(next(iter(unreachable))), reason)
    return ChunkNotFound(str(address))


class ChunkFetcher:
    """Reads any chunk of the cluster for one node."""

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        target_copies: TargetCopies,
        arrivals: Arrivals,
        read_copies: ReadCopyWriter,
        distance: Callable[[NodeId], int],
        on_damaged: DamagedCallback,
        on_missing: Callable[[Address, NodeId], None],
    ) -> None:
        """Create the fetcher of a node.

        - `arrivals` tracks the chunks that are on their way to this node. Each such transfer holds a *claim* on its
          chunk, so that the chunk is transferred only once.
        - `read_copies` stores the fetched chunks that this node should hold.
        - `distance(node)` returns 0 for a nearby node, and more for a *distant* one, which has high latency.
        - `on_damaged(node, address, text)` and `on_missing(address, node)` report the copies that need repair.
        """
        self._node = context.node
        self._peers = context.peers
        self._members = context.members
        self._usable_nodes = context.usable_nodes
        self._distance = distance
        self._store = store
        self._target_copies = target_copies
        self._arrivals = arrivals
        self._read_copies = read_copies
        self._on_damaged = on_damaged
        self._on_missing = on_missing
        self._background = BackgroundTasks()
        self._hanging_local_reads: set[asyncio.Task[Any]] = set()  # they lost a hedged read, and have not ended yet
        self._slow_until: dict[NodeId, float] = {}  # holders that lost a hedged read, and until when to avoid them

    async def fetch(self, address: Address, *, remote_only: bool = False, verify: bool = True) -> bytes | bytearray:
        """Return an encrypted chunk, from the local chunk store if possible and otherwise from another node.

        The chunk's holders are tried first, then all other nodes. Damaged copies are skipped, and holders with a
        damaged or missing copy are notified. Repair sets `remote_only`, which skips the local chunk store. If `verify`
        is false, this node does not check the data against its address (a remote holder still does). That is for
        callers that decrypt the chunk immediately, which detects any corruption.

        Raises ChunkNotFound if all nodes responded that they have no copy, PeerError if some did not respond so that
        the chunk may still exist, and ChunkCorrupt if only damaged copies were found.
        """
        reconnect = ReconnectWait(self._peers)
        while True:
            disconnected: set[NodeId] = set()
            try:
                return await self._try_each_node(address, disconnected, verify=verify, is_repair=remote_only)
            except (PeerError, ChunkCorrupt):  # a holder that is about to reconnect may have a good copy
                if not await reconnect.wait_for_any(frozenset(disconnected)):
                    raise

    async def fetch_many(self, sizes: Mapping[Address, int]) -> Batch:
        """Fetch many small chunks with one read from the local chunk store and one request per holder.

        `sizes` maps each address to the chunk's encrypted size. The data is not verified. Chunks that could not be
        fetched this way are left out of the result; call `fetch` for those, which tries all nodes and raises a specific
        error.
        """
        if self._avoids_own_disk() or self._node not in self._usable_nodes():
            return await self._fetch_from_peers(sizes)
        local_read = asyncio.create_task(self._read_local_batch(list(sizes)))
        from_peers = await self._hedge_batch(self._node, local_read, sizes)
        if from_peers is not None:  # the peers were faster than the local disk
            return from_peers
        found, absent = local_read.result()
        if not absent:
            return found
        return found | await self._fetch_absent(absent, sizes)

    async def _read_local_batch(self, addresses: Sequence[Address]) -> tuple[Batch, list[Address]]:
        """Return the small chunks that the local chunk store has, and the addresses of which it has no copy.

        A chunk is in neither result if the store has a copy but cannot read it as part of a batch.
        """
        try:
            local = await self._store.get_many(addresses)
            found: Batch = {address: data for address, data in zip(addresses, local, strict=True) if data is not None}
            rest = [address for address in addresses if address not in found]
            present = await self._store.which(rest) if rest else []
        except DfsError:  # a local disk error; `fetch` will try the other nodes
            return {}, []
        return found, [address for address, is_present in zip(rest, present, strict=True) if not is_present]

    async def _fetch_absent(self, absent: Sequence[Address], sizes: Mapping[Address, int]) -> Batch:
        """Fetch small chunks that the local chunk store lacks from peers, and store those that it should hold."""
        copies = await self._target_copies.for_chunks(absent)
        layout = self._members.layout
        # A chunk that is already on its way to this node is left to `fetch`, which waits for it.
        wanted = [address for address in absent if self._arrivals.get(address) is None]
        own = [address for address in wanted if self._node in holders(address.digest, layout, copies.get(address, 0))]
        with self._arrivals.claimed(own) as claims:
            fetched = await self._request_batches(self._group_by_nearest(wanted, copies), sizes)
            self._read_copies.keep(fetched, claims)
        return fetched

    async def _fetch_from_peers(
        self, sizes: Mapping[Address, int], slow_nodes: frozenset[NodeId] = frozenset()
    ) -> Batch:
        """Fetch small chunks from the nearest peers, except from `slow_nodes`, whose replies are overdue."""
        addresses = list(sizes)
        copies = await self._target_copies.for_chunks(addresses)
        by_holder = self._group_by_nearest(addresses, copies, slow_nodes)
        if slow_nodes and self._any_distant(by_holder):
            # The slow nodes have had HEDGE_NEAR_S so far. They get longer before a distant holder is asked.
            await asyncio.sleep(HEDGE_NEAR_TO_FAR_S - HEDGE_NEAR_S)
        return await self._request_batches(by_holder, sizes, slow_nodes)

    async def _request_batches(
        self,
        by_holder: Mapping[NodeId, Sequence[Address]],
        sizes: Mapping[Address, int],
        slow_nodes: frozenset[NodeId] = frozenset(),
    ) -> Batch:
        """Request its chunks from each holder in parallel, and hedge the requests to nearby holders."""

        async def request(node: NodeId, part: Mapping[Address, int]) -> Mapping[Address, bytes | memoryview]:
            response = self._get_many(node, list(part), sum(part.values()))
            if self._distance(node):  # a batch may take long on a slow network link, which should not carry it twice
                return await response
            task = asyncio.create_task(response)
            from_others = await self._hedge_batch(node, task, part, slow_nodes)
            return task.result() if from_others is None else from_others

        requests = [
            request(node, {address: sizes[address] for address in part})
            for node, addresses in by_holder.items()
            for part in message_batches(addresses, sizes.__getitem__)
        ]
        responses = await asyncio.gather(*requests)
        return {address: data for response in responses for address, data in response.items()}

    async def _hedge_batch(
        self,
        node: NodeId,
        request: asyncio.Task[Any],
        sizes: Mapping[Address, int],
        slow_nodes: frozenset[NodeId] = frozenset(),
    ) -> Batch | None:
        """Wait for a `request` for small chunks to the nearby `node`, and ask other holders too if `node` is slow.

        Returns the chunks from the other holders if they were faster. Returns None if `request` has won, in which
        case the caller uses `request.result()`. `slow_nodes` were asked earlier, and are not asked again.
        """
        tasks = [request]
        try:
            await asyncio.wait([request], timeout=HEDGE_NEAR_S)
            if request.done():
                return None
            slow_nodes = slow_nodes | {node}
            hedge = asyncio.create_task(self._fetch_from_peers(sizes, slow_nodes))
            tasks.append(hedge)
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            if not request.done() and len(hedge.result()) < len(sizes):
                # The other holders lack some chunks, and fetching those one by one would be slower than waiting.
                await asyncio.wait([request], timeout=HEDGE_NEAR_TO_FAR_S)
            if request.done():
                return None
            # The hedge does not say which holders have delivered, so assume that the nearest ones have.
            winners = self._group_by_nearest(list(hedge.result()), target_copies={}, excluded=slow_nodes)
            self._avoid(node, request, winners)
            return hedge.result()
        finally:
            self._cancel_without_waiting(tasks)

    async def fetch_small(self, addresses: Sequence[Address], size_max: int) -> dict[Address, Buffer]:
        """Fetch and verify small chunks of unknown size from other nodes, with one request per holder.

        The local chunk store is not read. Chunks that do not fit into a total of `size_max` bytes, or that could not be
        fetched, are left out of the result; call `fetch` for those, which tries all nodes and raises a specific error.
        """
        by_holder = self._group_by_nearest(addresses, await self._target_copies.for_chunks(addresses))
        responses = await asyncio.gather(
            *(
                self._get_many(node, part[:ASK_CHUNKS_MAX], min(size_max // len(by_holder), SEALED_BYTES_MAX))
                for node, part in by_holder.items()
            )
        )
        found = {address: data for response in responses for address, data in response.items()}
        verified = await asyncio.to_thread(intact, list(found), list(found.values()))
        return {address: data for address, data in zip(found, verified, strict=True) if data}

    def _group_by_nearest(
        self, addresses: Sequence[Address], target_copies: Mapping[Address, int], excluded: Collection[NodeId] = ()
    ) -> dict[NodeId, list[Address]]:
        """Group `addresses` by the nearest reachable peer, other than the `excluded`, that should have each chunk.

        A chunk is left out if no node is reachable.
        """
        alive = self._peers.alive().difference(excluded)
        by_holder: dict[NodeId, list[Address]] = {}
        for address in addresses:
            order = self._read_order(address, target_copies.get(address, 0))
            holder = next((node for node in order if node in alive), None)
            if holder is not None:
                by_holder.setdefault(holder, []).append(address)
        return by_holder

    async def _get_many(self, node: NodeId, addresses: Sequence[Address], size: int) -> dict[Address, memoryview]:
        """Request chunks of at most `size` bytes in total from a peer. The result is empty if the request fails."""
        request = FetchChunks(b"".join(address.digest for address in addresses), size)
        try:
            reply, data = await self._peers.fetch_bytes(node, request, size_max=size, timeout_s=FETCH_TIMEOUT_S)
        except DfsError as error:
            if isinstance(error, PeerTimeout):
                self._mark_slow(node)
            return {}
        # The chunks are concatenated in the order of the request. One that the peer did not send has the length 0.
        concatenated = memoryview(data)
        ends = accumulate(reply.sizes)
        return {
            address: concatenated[end - length : end]
            for address, length, end in zip(addresses, reply.sizes, ends, strict=False)
            if length
        }

    async def _fetch_own_missing_copy(
        self, address: Address, copies: int, disconnected: set[NodeId], *, verify: bool
    ) -> bytes | bytearray:
        """Return a chunk that this node should hold but lacks.

        If the chunk is already on its way to this node, wait for that transfer. Otherwise fetch the chunk and store it.
        """
        claim = self._arrivals.get(address)
        while claim is not None and await self._wait_for_arrival(address, copies, claim):
            data = claim.data
            if data is not None and (not verify or await asyncio.to_thread(Address.of, data) == address):
                return bytes(data)
            # That transfer has left no usable data in memory, but another one may have begun.
            next_claim = self._arrivals.get(address)
            claim = None if next_claim is claim else next_claim
        with self._arrivals.claimed([address]) as claims:
            with suppress(DfsError):  # the chunk may have been stored since the first attempt
                return await self._store.get(address, verify=verify)
            fetched = await self._try_each_node(address, disconnected, verify=verify, missing_here=True)
            # `claims` is empty if a stalled transfer still holds the claim. The chunk must be stored all the same, and
            # `keep` stores only claimed chunks, so it then gets a claim that `arrivals` does not know.
            self._read_copies.keep({address: fetched}, claims or {address: Claim(sender=None, since=0.0)})
            return fetched

    async def _wait_for_arrival(self, address: Address, copies: int, claim: Claim) -> bool:
        """Wait for the transfer of `claim` as long as a hedged read would, and return whether the wait has succeeded.

        If the transfer takes longer, its source is marked as slow.
        """
        alive = self._peers.alive()
        sources = [node for node in self._read_order(address, copies) if node in alive]
        if not sources:
            return claim.ready.is_set()
        source = claim.sender or sources[0]
        alternative = next((node for node in sources if node != source), source)
        if await self._arrivals.wait(claim, self._hedge_delay_s([source], alternative)):
            return True
        self._mark_slow(source)
        return False

    async def _try_each_node(
        self,
        address: Address,
        disconnected: set[NodeId],
        *,
        verify: bool,
        is_repair: bool = False,
        missing_here: bool = False,
    ) -> bytes | bytearray:
        """Try each reachable node once for the chunk, with the result and the errors of `fetch`.

        Nodes without a connection are added to `disconnected`, so that `fetch` can wait for them.

        If this node turns out to lack a copy that it should hold, `_fetch_own_missing_copy` takes over. It calls this
        method once more with `missing_here`, which skips the local chunk store, so that the recursion ends.
        """
        unreachable: dict[NodeId, str] = {}  # the nodes that gave no answer, with the reason
        lacking = [self._node] if missing_here else []  # the holders that have no copy
        corrupt: list[NodeId] = []  # the nodes whose copy is damaged
        copies = (await self._target_copies.for_chunks([address])).get(address, 0)
        order = self._read_order(address, copies)
        reachable = self._peers.alive() | {self._node}
        skips_own_store = is_repair or missing_here
        to_try = []
        for node in order:
            if node not in reachable:
                unreachable[node] = self._peers.why_down(node)
                disconnected.add(node)
            elif node != self._node or not skips_own_store:
                to_try.append(node)
        async with aclosing(self._hedged_requests(to_try, address, verify, is_repair=is_repair)) as responses:
            async for node, response in responses:
                try:
                    data = await response
                except ChunkNotFound:
                    if not is_repair and node in holders(address.digest, self._members.layout, copies):
                        if node == self._node:
                            return await self._fetch_own_missing_copy(address, copies, disconnected, verify=verify)
                        lacking.append(node)
                except ChunkCorrupt as error:
                    corrupt.append(node)
                    if node != self._node:  # the local store has reported its own copy
                        self._on_damaged(node, address, str(error))
                        self._request_checks([node], address)
                except DfsError as error:
                    unreachable[node] = error.reason if isinstance(error, PeerError) else str(error)
                    if isinstance(error, PeerUnreachable):
                        disconnected.add(node)
                else:
                    self._request_checks(lacking, address)
                    return data
        # A chunk that no node has was usually garbage collected. It is not queued for repair, because each failed
        # repair attempt would queue it again, forever.
        self._request_checks(lacking, address, report_missing=bool(corrupt or unreachable))
        raise _fetch_error(address, corrupt, unreachable)

    async def _hedged_requests(
        self, order: Sequence[NodeId], address: Address, verify: bool, *, is_repair: bool
    ) -> AsyncGenerator[tuple[NodeId, Awaitable[bytes | bytearray]], None]:
        """Request the chunk from the nodes in `order`, and yield each node with its request once the request has ended.

        The next node is asked when a request fails or is slow. Closing the generator cancels the remaining requests.
        """
        untried = deque(order)
        pending: dict[asyncio.Task[bytes | bytearray], NodeId] = {}  # oldest first
        has_timed_out = False
        try:
            while untried or pending:
                if untried and (len(pending) < 2 or has_timed_out):  # a third request starts only after a timeout
                    node = untried.popleft()
                    pending[asyncio.create_task(self._get(node, address, verify))] = node
                delay_s = self._next_request_delay_s(pending.values(), untried[0], is_repair) if untried else None
                done, _ = await asyncio.wait(pending, timeout=delay_s, return_when=asyncio.FIRST_COMPLETED)
                has_timed_out = not done
                ended = [request for request in pending if request in done]  # in the order in which they began
                for request in ended:
                    if request.exception() is None:
                        self._avoid_overtaken_nodes(pending, winner=request)
                    yield pending.pop(request), request
        finally:
            self._cancel_without_waiting(pending)

    def _next_request_delay_s(self, pending: Collection[NodeId], next_node: NodeId, is_repair: bool) -> float | None:
        """Return how long to wait for the `pending` nodes before asking `next_node` too, or None for no limit."""
        if not is_repair and len(pending) == 1:
            return self._hedge_delay_s(pending, next_node)
        # A further request rarely helps. Two disks seldom hang together, and the many requests of repair already use
        # all of this node's bandwidth. On a slow network link, it would only delay the others.
        if self._any_distant(pending):
            return None
        return HEDGE_FAR_S if is_repair else HEDGE_NEAR_TO_FAR_S

    def _hedge_delay_s(self, pending: Iterable[NodeId], next_node: NodeId) -> float:
        """Return the delay of a hedged read for the distances of the `pending` nodes and of `next_node`."""
        if self._any_distant(pending):
            return HEDGE_FAR_S
        return HEDGE_NEAR_TO_FAR_S if self._distance(next_node) else HEDGE_NEAR_S

    def _any_distant(self, nodes: Iterable[NodeId]) -> bool:
        return any(map(self._distance, nodes))

    def _avoid_overtaken_nodes(self, pending: Mapping[asyncio.Task[Any], NodeId], winner: asyncio.Task[Any]) -> None:
        """Avoid the nodes whose requests began before `winner` and are still pending."""
        for request, node in pending.items():
            if request is winner:
                return
            self._avoid(node, request, [pending[winner]])

    def _avoid(self, node: NodeId, request: asyncio.Task[Any], winners: Iterable[NodeId]) -> None:
        """Prefer other holders to `node` for a while, because the `winners` have overtaken its `request`."""
        if node == self._node:
            self._hanging_local_reads.add(request)
            request.add_done_callback(self._hanging_local_reads.discard)
            # The disk may only have been asleep. If the alternatives are distant, avoid it only until this read ends.
            if all(map(self._distance, winners)):
                return
        self._mark_slow(node)

    def _mark_slow(self, node: NodeId) -> None:
        self._slow_until[node] = asyncio.get_running_loop().time() + AVOID_SLOW_HOLDER_S

    def _avoids_own_disk(self) -> bool:
        if self._hanging_local_reads:
            return True
        return self._slow_until.get(self._node, 0.0) > asyncio.get_running_loop().time()

    def _cancel_without_waiting(self, requests: Iterable[asyncio.Task[Any]]) -> None:
        for request in requests:
            self._background.add(request)
            request.cancel()

    def _read_order(self, address: Address, copies: int) -> list[NodeId]:
        """Return the nodes from which to try reading a chunk, best first.

        1. This node. While its disk is slow, it comes after the holders instead.
        2. The chunk's holders: recently slow ones last, and otherwise nearest first. Among equally near holders, one
           that is uploading comes last, because its upload needs its bandwidth.
        3. The nodes that substitute for unreachable holders, in placement order.
        4. All other nodes that may have a copy.

        Nodes whose storage has failed move to the very end.
        """
        layout = self._members.layout
        now = asyncio.get_running_loop().time()
        placement_order = ranked(address.digest, layout, copies)
        holder_count = layout.target_copies(copies)

        def preference(node: NodeId) -> tuple[bool, int, bool]:
            is_slow = self._slow_until.get(node, now) > now
            return is_slow, self._distance(node), self._arrivals.is_uploading(node)

        best_holders = sorted(placement_order[:holder_count], key=preference)
        substitutes = placement_order[holder_count:]
        others = sorted(self._peers.alive() | layout.possible_holders)
        distinct = dict.fromkeys((*best_holders, *substitutes, *others))
        nodes = [node for node in distinct if node != self._node]
        own_position = holder_count if self._avoids_own_disk() else 0
        nodes.insert(own_position, self._node)
        failed = (self._peers.alive() | {self._node}) - self._usable_nodes()
        return sorted(nodes, key=failed.__contains__)  # the sort is stable, so only the failed nodes move

    async def _get(self, node: NodeId, address: Address, verify: bool) -> bytes | bytearray:
        if node == self._node:
            return await self._store.get(address, verify=verify)
        request = FetchChunk(address.digest)
        _, data = await self._peers.fetch_bytes(node, request, size_max=SEALED_BYTES_MAX, timeout_s=FETCH_TIMEOUT_S)
        if verify and await asyncio.to_thread(Address.of, data) != address:
            raise ChunkCorrupt(str(address), node.short)
        return data

    def _request_checks(self, nodes: Sequence[NodeId], address: Address, *, report_missing: bool = True) -> None:
        """Have `nodes` check their copies of the chunk in the background."""
        for node in nodes:
            if node != self._node:
                checking = self._request_check(node, address, report_missing)
                self._background.add(asyncio.create_task(checking, name=f"check-{str(address)[:8]}"))
            elif report_missing:
                self._on_missing(address, node)

    async def _request_check(self, node: NodeId, address: Address, report_missing: bool) -> None:
        try:
            response = await self._peers.call(node, CheckChunk(address.digest), timeout_s=CHECK_TIMEOUT_S)
        except DfsError:
            return
        if response.damaged:
            self._on_damaged(node, address, "a damaged copy was found and quarantined")
        if report_missing and not response.held:
            self._on_missing(address, node)

    async def close(self) -> None:
        """Finish storing the fetched chunks, and cancel the requests that continue in the background."""
        await self._read_copies.close()
        await self._background.close()
