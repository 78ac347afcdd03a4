"""Fetch chunks from the local chunk store or from other nodes: the read path.

`fetch` reads the local copy if there is one, and otherwise tries the holders, nearest first. If a copy is damaged or
missing, it moves on to the next holder and has the first one check its copy. It returns correct data or raises. If a
holder or the local disk is slow, the next holder is queried as well. A node that should hold the chunk keeps what it
has fetched (`arrivals.py`).

A call of the local chunk store does not end when it is cancelled. A read must not wait for one that it has given up.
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
    ChunkChecked,
    ChunkFollows,
    ChunksFollow,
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
HEDGE_NEAR_S = 1.0  # if both have low latency

HEDGE_NEAR_TO_FAR_S = 5.0  # if only the next one has high latency: a busy node nearby still beats a slow network link

HEDGE_FAR_S = 10.0  # if the first one has high latency: a slow network link should not carry a chunk twice

AVOID_SLOW_HOLDER_S = 60.0  # for this long, a holder that lost a hedged read is tried after the other holders

Batch = dict[Address, bytes | memoryview]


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
        """`distance` is that of `ChunkManager`, which also describes the callbacks."""
        self._node, self._peers, self._members = context.node, context.peers, context.members
        self._usable, self._distance = context.usable_nodes, distance
        self._store, self._target_copies = store, target_copies
        self._arrivals, self._read_copies = arrivals, read_copies
        self._on_damaged, self._on_missing = on_damaged, on_missing
        self._background = BackgroundTasks()
        self._overtaken_reads: set[asyncio.Task[Any]] = set()  # of the local disk, which have still not ended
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
            lost: set[NodeId] = set()
            try:
                return await self._fetch(address, remote_only, verify, lost)
            except (PeerError, ChunkCorrupt):  # a holder that is about to reconnect may have a good copy
                if not await reconnect.wait_for_any(frozenset(lost)):
                    raise

    async def fetch_many(self, sizes: Mapping[Address, int]) -> Batch:
        """Fetch many small chunks with one read from the local chunk store and one request per holder.

        `sizes` maps each address to the chunk's encrypted size. The data is not verified. Chunks that could not be
        fetched this way are left out of the result; call `fetch` for those, which tries all nodes and raises a specific
        error.
        """
        if self._avoids_own_disk() or self._node not in self._usable():
            return await self._fetch_batches(sizes, frozenset())
        reading = asyncio.create_task(self._get_many_here(list(sizes)))
        if (from_others := await self._hedge_batch(self._node, reading, sizes, frozenset())) is not None:
            return from_others
        found, absent = reading.result()
        if not absent:
            return found
        copies, layout = await self._target_copies.for_chunks(absent), self._members.layout
        absent = [address for address in absent if self._arrivals.get(address) is None]  # `fetch` waits for the others
        missing = [each for each in absent if self._node in holders(each.digest, layout, copies.get(each, 0))]
        with self._arrivals.claimed(missing) as claims:
            fetched = await self._request_batches(self._group_by_nearest(absent, copies), sizes, frozenset())
            self._read_copies.keep(fetched, claims)
        return found | fetched

    async def _get_many_here(self, addresses: Sequence[Address]) -> tuple[Batch, list[Address]]:
        """Return the small chunks that the local chunk store has, and the addresses of which it has no copy."""
        try:
            own = await self._store.get_many(addresses)
            found: Batch = {address: data for address, data in zip(addresses, own, strict=True) if data is not None}
            rest = [address for address in addresses if address not in found]
            here = await self._store.which(rest) if rest else []
        except DfsError:  # a local disk error; `fetch` will try the other nodes
            return {}, []
        return found, [address for address, is_here in zip(rest, here, strict=True) if not is_here]

    async def _fetch_batches(self, sizes: Mapping[Address, int], slow: frozenset[NodeId]) -> Batch:
        """Fetch small chunks from the nearest peers other than the `slow` ones, which are still being waited for."""
        addresses = list(sizes)
        by_holder = self._group_by_nearest(addresses, await self._target_copies.for_chunks(addresses), slow)
        if slow and any(map(self._distance, by_holder)):
            await asyncio.sleep(HEDGE_NEAR_TO_FAR_S - HEDGE_NEAR_S)
        return await self._request_batches(by_holder, sizes, slow)

    async def _request_batches(
        self, by_holder: Mapping[NodeId, Sequence[Address]], sizes: Mapping[Address, int], slow: frozenset[NodeId]
    ) -> Batch:
        async def request(node: NodeId, part: Mapping[Address, int]) -> Mapping[Address, bytes | memoryview]:
            fetching = self._get_many(node, list(part), sum(part.values()))
            if self._distance(node):  # a batch may take long on a slow network link, which should not carry it twice
                return await fetching
            from_others = await self._hedge_batch(node, task := asyncio.create_task(fetching), part, slow)
            return task.result() if from_others is None else from_others

        responses = await asyncio.gather(
            *(
                request(node, {address: sizes[address] for address in part})
                for node, addresses in by_holder.items()
                for part in message_batches(addresses, sizes.__getitem__)
            )
        )
        return {address: data for response in responses for address, data in response.items()}

    async def _hedge_batch(
        self, node: NodeId, request: asyncio.Task[Any], sizes: Mapping[Address, int], slow: frozenset[NodeId]
    ) -> Batch | None:
        """Wait for a `request` for small chunks to the nearby `node`, and query other holders too if it is slow.

        Returns None if the request has ended, and otherwise the chunks that the other holders have delivered.
        """
        hedge = None
        try:
            await asyncio.wait([request], timeout=HEDGE_NEAR_S)
            if not request.done():
                hedge = asyncio.create_task(self._fetch_batches(sizes, slow | {node}))
                await asyncio.wait([request, hedge], return_when=asyncio.FIRST_COMPLETED)
                if not request.done() and len(hedge.result()) < len(sizes):  # single requests would be slower still
                    await asyncio.wait([request], timeout=HEDGE_NEAR_TO_FAR_S)
                if not request.done():
                    winners = self._group_by_nearest(list(hedge.result()), {}, slow | {node})
                    self._avoid(node, request, winners)
                    return hedge.result()
            return None
        finally:
            self._give_up([request, hedge] if hedge else [request])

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
        parts = await asyncio.to_thread(intact, list(found), list(found.values()))
        return {address: part for address, part in zip(found, parts, strict=True) if part}

    def _group_by_nearest(
        self, addresses: Sequence[Address], target_copies: Mapping[Address, int], excluded: Collection[NodeId] = ()
    ) -> dict[NodeId, list[Address]]:
        """Group `addresses` by the nearest reachable peer, other than the `excluded`, that should have each chunk.

        A chunk is left out if no node is reachable, or if its node runs a release without batch requests.
        """
        alive = self._peers.alive().difference(excluded)
        by_holder: dict[NodeId, list[Address]] = {}
        for address in addresses:
            order = self._read_order(address, target_copies.get(address, 0))
            holder = next((node for node in order if node in alive), None)
            if holder is not None and self._peers.supports(holder, FetchChunks):
                by_holder.setdefault(holder, []).append(address)
        return by_holder

    async def _get_many(self, node: NodeId, addresses: Sequence[Address], size: int) -> dict[Address, memoryview]:
        request = FetchChunks(b"".join(address.digest for address in addresses), size)
        try:
            reply, data = await self._peers.fetch_bytes(node, request, size_max=size, timeout_s=FETCH_TIMEOUT_S)
        except DfsError as error:
            if isinstance(error, PeerTimeout):
                self._mark_slow(node)
            return {}
        assert isinstance(reply, ChunksFollow)
        whole, ends = memoryview(data), accumulate(reply.sizes)
        return {
            address: whole[end - length : end]
            for address, length, end in zip(addresses, reply.sizes, ends, strict=False)
            if length
        }

    async def _fetch_missing(self, address: Address, copies: int, verify: bool, lost: set[NodeId]) -> bytes | bytearray:
        """Return a chunk that this node should hold but lacks, from a transfer in progress or from a new one.

        The chunk of a new transfer is kept.
        """
        waited_for = None
        while (claim := self._arrivals.get(address)) not in (None, waited_for):
            assert claim is not None
            waited_for = claim
            if not await self._wait_for_arrival(address, copies, claim):
                break
            data = claim.data
            if data is not None and (not verify or await asyncio.to_thread(Address.of, data) == address):
                return bytes(data)
        with self._arrivals.claimed([address]) as claims:
            with suppress(DfsError):  # it may have arrived since the first attempt
                return await self._store.get(address, verify=verify)
            fetched = await self._fetch(address, False, verify, lost, missing_here=True)
            self._read_copies.keep({address: fetched}, claims or {address: Claim(None, 0.0)})
            return fetched

    async def _wait_for_arrival(self, address: Address, copies: int, claim: Claim) -> bool:
        """Wait for a transfer as long as a hedged read would. If it takes longer, avoid its source and return False."""
        alive = self._peers.alive()
        sources = [node for node in self._read_order(address, copies) if node in alive]
        if not sources:
            return claim.ready.is_set()
        source = claim.sender or sources[0]
        other = next((node for node in sources if node != source), None)
        if await self._arrivals.wait(claim, self._hedge_delay_s([source], other or source)):
            return True
        self._mark_slow(source)
        return False

    async def _fetch(
        self, address: Address, remote_only: bool, verify: bool, lost: set[NodeId], *, missing_here: bool = False
    ) -> bytes | bytearray:
        """Try each reachable node once for the chunk, on behalf of `fetch`. Adds the unreachable nodes to `lost`.

        `missing_here` means that this node is already known to lack its copy.
        """
        unreachable: dict[NodeId, str] = {}
        lacking = [self._node] if missing_here else []
        corrupt: list[NodeId] = []
        copies = (await self._target_copies.for_chunks([address])).get(address, 0)
        order, reachable = self._read_order(address, copies), self._peers.alive() | {self._node}
        for node in order:
            if node not in reachable:
                unreachable[node] = self._peers.why_down(node)
                lost.add(node)
        to_try = [
            node for node in order if node in reachable and not ((remote_only or missing_here) and node == self._node)
        ]
        async with aclosing(self._hedged_requests(to_try, address, verify, is_patient=remote_only)) as responses:
            async for node, response in responses:
                try:
                    data = await response
                except ChunkNotFound:
                    if not remote_only and node in holders(address.digest, self._members.layout, copies):
                        if node == self._node:
                            return await self._fetch_missing(address, copies, verify, lost)
                        lacking.append(node)
                except ChunkCorrupt as error:
                    corrupt.append(node)
                    if node != self._node:  # the local store has reported its own copy
                        self._on_damaged(node, address, str(error))
                        self._request_checks([node], address)
                except DfsError as error:
                    unreachable[node] = error.reason if isinstance(error, PeerError) else str(error)
                    if isinstance(error, PeerUnreachable):
                        lost.add(node)
                else:
                    self._request_checks(lacking, address)
                    return data
        # A chunk that no node has was usually garbage collected. It is not queued for repair, because each failed
        # repair attempt would queue it again, forever.
        self._request_checks(lacking, address, repair=bool(corrupt or unreachable))
        if corrupt:
            names = ", ".join(node.short for node in corrupt)
            raise ChunkCorrupt(str(address), f"every reachable node that holds it ({names})")
        if unreachable:
            names = "; ".join(f"{node.short} {why}" for node, why in unreachable.items())
            absent = f"is on no reachable node ({names})"
            reason = Explanation(f"chunk {address.short} {absent}", summary=f"some data {absent}")
            raise PeerError(str(next(iter(unreachable))), reason)
        raise ChunkNotFound(str(address))

    async def _hedged_requests(
        self, order: Sequence[NodeId], address: Address, verify: bool, *, is_patient: bool
    ) -> AsyncGenerator[tuple[NodeId, Awaitable[bytes | bytearray]], None]:
        """Request the chunk from the nodes in `order`, one after another, and yield each node with its awaitable
        response.

        Requests are hedged: if a node is slow to respond, the next one is queried as well. If that one responds first,
        the slow node is avoided for a while. Repair `is_patient`: its requests wait for each other at this node's own
        port, where a second one would only add to the delay. On a slow link, they may take any time.
        """
        left, pending = deque(order), dict[asyncio.Task[bytes | bytearray], NodeId]()
        is_overdue = False
        try:
            while left or pending:
                if left and (len(pending) < 2 or is_overdue):
                    node = left.popleft()
                    pending[asyncio.create_task(self._get(node, address, verify))] = node
                delay_s = self._hedge_delay_s(pending.values(), left[0]) if left else None
                if left and len(pending) > 1:  # two disks rarely hang together, and a slow link gains nothing
                    delay_s = None if any(map(self._distance, pending.values())) else HEDGE_NEAR_TO_FAR_S
                if is_patient and delay_s is not None:
                    delay_s = None if any(map(self._distance, pending.values())) else HEDGE_FAR_S
                done, _ = await asyncio.wait(pending, timeout=delay_s, return_when=asyncio.FIRST_COMPLETED)
                is_overdue = not done
                for response in [each for each in pending if each in done]:
                    if response.exception() is None:
                        for earlier in list(pending)[: list(pending).index(response)]:
                            self._avoid(pending[earlier], earlier, [pending[response]])
                    yield pending.pop(response), response
        finally:
            self._give_up(pending)

    def _avoid(self, node: NodeId, request: asyncio.Task[Any], faster: Iterable[NodeId]) -> None:
        """Prefer other holders to `node` for a while, because the `faster` ones have overtaken its `request`."""
        if node == self._node:
            self._overtaken_reads.add(request)
            request.add_done_callback(self._overtaken_reads.discard)
            if all(map(self._distance, faster)):  # a disk that was only asleep should not cost a minute of traffic
                return
        self._mark_slow(node)

    def _mark_slow(self, node: NodeId) -> None:
        self._slow_until[node] = asyncio.get_running_loop().time() + AVOID_SLOW_HOLDER_S

    def _avoids_own_disk(self) -> bool:
        return bool(self._overtaken_reads) or self._slow_until.get(self._node, 0.0) > asyncio.get_running_loop().time()

    def _give_up(self, requests: Iterable[asyncio.Task[Any]]) -> None:
        for request in requests:
            self._background.add(request).cancel()

    def _hedge_delay_s(self, pending: Iterable[NodeId], next_node: NodeId) -> float:
        """Return how many seconds to wait for the `pending` nodes before also requesting the chunk from `next_node`."""
        if any(map(self._distance, pending)):
            return HEDGE_FAR_S
        return HEDGE_NEAR_TO_FAR_S if self._distance(next_node) else HEDGE_NEAR_S

    def _read_order(self, address: Address, copies: int) -> list[NodeId]:
        """Return the nodes from which to try reading a chunk, best first.

        This node comes first, unless its disk is slow. Then come the chunk's holders, nearest first and recently slow
        ones last; the nodes that substitute for unreachable holders, in placement order; and all other nodes that may
        have a copy. A node whose storage has failed is tried last. Of equally near holders, one that is uploading comes
        last, because its port limits the upload.
        """
        layout, now = self._members.layout, asyncio.get_running_loop().time()
        order, count = ranked(address.digest, layout, copies), layout.target_copies(copies)
        idle_first = sorted(order[:count], key=self._arrivals.is_uploading)
        near_first = sorted(idle_first, key=lambda node: (self._slow_until.get(node, now) > now, self._distance(node)))
        others = sorted(self._peers.alive() | layout.possible_holders)
        nodes = [node for node in dict.fromkeys((*near_first, *order[count:], *others)) if node != self._node]
        nodes.insert(count if self._avoids_own_disk() else 0, self._node)
        failed = (self._peers.alive() | {self._node}) - self._usable()
        return sorted(nodes, key=failed.__contains__)

    async def _get(self, node: NodeId, address: Address, verify: bool) -> bytes | bytearray:
        if node == self._node:
            return await self._store.get(address, verify=verify)
        request = FetchChunk(address.digest)
        reply, data = await self._peers.fetch_bytes(node, request, size_max=SEALED_BYTES_MAX, timeout_s=FETCH_TIMEOUT_S)
        assert isinstance(reply, ChunkFollows)
        if verify and await asyncio.to_thread(Address.of, data) != address:
            raise ChunkCorrupt(str(address), node.short)
        return data

    def _request_checks(self, nodes: Sequence[NodeId], address: Address, *, repair: bool = True) -> None:
        """Have `nodes` check their copy of the chunk in the background. With `repair`, queue a repair for each that has
        none.
        """
        for node in nodes:
            if node != self._node:
                checking = self._request_check(node, address, repair)
                self._background.add(asyncio.create_task(checking, name=f"check-{str(address)[:8]}"))
            elif repair:
                self._on_missing(address, node)

    async def _request_check(self, node: NodeId, address: Address, repair: bool) -> None:
        try:
            response = await self._peers.call(node, CheckChunk(address.digest), timeout_s=CHECK_TIMEOUT_S)
        except DfsError:
            return
        assert isinstance(response, ChunkChecked)
        if response.damaged:
            self._on_damaged(node, address, "a damaged copy was found and quarantined")
        if repair and not response.held:
            self._on_missing(address, node)

    async def close(self) -> None:
        """Finish writing kept chunks, and cancel the requests that continue in the background."""
        await self._read_copies.close()
        await self._background.close()
