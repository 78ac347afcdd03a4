"""Locate, send and fetch the copies of chunks across the cluster.

Write path: an upload (`files/chunk_batch.py`) calls `held_by_targets` to find out which chunks their holders already
have, and then `replicate` to send the rest. `send_plans` chooses the nodes, a `WriteQuorum` counts the copies of each
chunk, and the future `OutgoingChunk.durable` resolves when the quorum is reached. A holder that is unreachable or has
fallen behind (`lagging_holders.py`) is replaced by the next node in the chunk's placement order.

Read path: `fetch` reads the local copy if there is one, and otherwise tries the holders, nearest first. If a copy is
damaged or missing, it moves on to the next holder and has the first one check its copy. It returns correct data or
raises. If a holder or the local disk is slow, the next holder is queried as well. A node that should hold the chunk
keeps what it has fetched (`arrivals.py`).

A call of the local chunk store does not end when it is cancelled. Neither path may wait for one that it has given up.

Chunks are immutable and can be verified against their address. All copies are therefore equivalent, and neither path
needs consensus.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import (
    AsyncGenerator,
    Awaitable,
    Callable,
    Collection,
    Coroutine,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from typing import Any, NamedTuple, TypeVar

from dfs_core.encoding.message_base import Message
from dfs_core.encoding.peer_messages import (
    CheckChunk,
    ChunkChecked,
    ChunkFollows,
    ChunksFollow,
    FetchChunk,
    FetchChunks,
    StoreChunk,
    StoreChunks,
    Stored,
)
from dfs_core.errors import (
    NO_ROOM,
    ChunkCorrupt,
    ChunkNotFound,
    DfsError,
    NotEnoughCopies,
    PeerError,
    PeerTimeout,
    PeerUnreachable,
    StoreError,
    StoreFull,
)
from dfs_core.limits import ASK_CHUNKS_MAX, KIB, RECONNECT_WAIT_S, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.layout import Layout
from dfs_core.model.placement import holders, ranked
from dfs_core.model.round_trips import FAR_S
from dfs_core.model.write_quorum import WriteQuorum
from dfs_core.replication.chunks.arrivals import Arrivals, Claim, ReadCopyWriter
from dfs_core.replication.chunks.deferred_fsync import DeferredCopyTracker, query_held
from dfs_core.replication.chunks.gc_fence import GcFence
from dfs_core.replication.chunks.lagging_holders import SAMPLE_S, LaggingHolders, Urgency
from dfs_core.replication.chunks.local_copies import which_intact
from dfs_core.replication.chunks.pins import ChunkPins
from dfs_core.replication.chunks.reported_space import ReportedSpace
from dfs_core.replication.chunks.target_copies import TargetCopies
from dfs_core.store.base import Buffer, ChunkStore, intact
from dfs_core.store.blocking_io import finish_future
from dfs_core.transport.mesh import Mesh

Item = TypeVar("Item")

# Up to this size, chunks that are new to this node are sent without first querying a high-latency holder, because the
# round trip costs more than sending the data twice.
SKIP_QUERY_BYTES = 64 * KIB

ASK_TIMEOUT_S = 2.0  # short, so that a hung node does not delay an upload

SEND_TIMEOUT_S = 60.0  # for the response after sending: network buffers must drain, and the holder must fsync

# Hedged reads: how long to wait for a holder before requesting the chunk from the next holder as well.
HEDGE_NEAR_S = 1.0  # if both have low latency

HEDGE_NEAR_TO_FAR_S = 5.0  # if only the next one has high latency: a busy node nearby still beats a slow network link

HEDGE_FAR_S = 10.0  # if the first one has high latency: a slow network link should not carry a chunk twice

AVOID_SLOW_HOLDER_S = 60.0  # for this long, a holder that lost a hedged read is tried after the other holders

FETCH_TIMEOUT_S = 30.0  # for the response; the link detects an unresponsive node much earlier

CHECK_TIMEOUT_S = 10.0

# If a chunk still lacks its write quorum and no send has finished for this long, holders that deferred its fsync are
# requested to flush it now. A slow disk needs about a second to write a full window.
FORCE_FSYNC_AFTER_S = 2.0

RECONNECT_POLL_S = 0.2  # between checks whether a node has reconnected


DamagedCallback = Callable[[NodeId, Address, str], None]
Batch = dict[Address, bytes | memoryview]


class ReconnectWait:
    """Waits for disconnected nodes that are expected back soon. All waits together end `RECONNECT_WAIT_S` after the
    first one began.
    """

    def __init__(self, peers: Mesh) -> None:
        self._peers, self._until = peers, 0.0

    async def wait_for_any(self, lost: frozenset[NodeId]) -> bool:
        """Wait until one of the nodes in `lost` is reachable again, and return True.

        Returns False if none of them is expected to reconnect, or if the time limit has passed.
        """
        now = asyncio.get_running_loop().time()
        self._until = self._until or now + RECONNECT_WAIT_S
        while now < self._until and lost & (self._peers.returning() | self._peers.alive()):
            await asyncio.sleep(RECONNECT_POLL_S)
            if lost & self._peers.alive():
                return True
            now = asyncio.get_running_loop().time()
        return False


def _may_receive(quorum: WriteQuorum, node: NodeId) -> bool:
    """Return whether it is worth sending the chunk to `node`.

    That is the case if the node has no copy, and either has not failed or was only unreachable.
    """
    return node not in quorum.holding and isinstance(quorum.failures.get(node), PeerUnreachable | None)


@dataclass(slots=True)
class ChunkPlacement:
    """The copies that exist so far of one chunk of an upload. `holders` are the nodes with a durable copy."""

    address: Address
    size: int
    holders: set[NodeId] = field(default_factory=set)
    sent_bytes: int = 0
    as_of: int = 0  # the log index as of which the holders confirmed their copies
    deferred: frozenset[NodeId] = frozenset()  # nodes that have a copy but deferred its fsync
    fully_replicated: bool = False  # whether the target number of copies is reached


def _message_batches(items: Sequence[Item], size: Callable[[Item], int]) -> Iterator[Sequence[Item]]:
    """Split `items` into batches that each fit into one chunk message, by total `size` and by count."""
    start = filled = 0
    for at, item in enumerate(items):
        filled += size(item)
        if at > start and (filled > SEALED_BYTES_MAX or at - start == ASK_CHUNKS_MAX):
            yield items[start:at]
            start, filled = at, size(item)
    if start < len(items):
        yield items[start:]


class OutgoingChunk(NamedTuple):
    """An encrypted chunk to send. `ChunkManager.replicate` resolves `durable` when it reaches its write quorum."""

    address: Address
    data: memoryview | bytes
    durable: asyncio.Future[ChunkPlacement]


class ChunkManager:
    """Gives one node access to all chunks of the cluster, in its local chunk store and on its peers."""

    def __init__(
        self,
        *,
        node: NodeId,
        store: ChunkStore,
        peers: Mesh,
        layout: Callable[[], Layout],
        fence: GcFence,
        on_damaged: DamagedCallback,
        on_missing: Callable[[Address, NodeId], None],
        space: ReportedSpace | None = None,
        referenced: Callable[[Sequence[Address]], Awaitable[list[bool]]] | None = None,
        restored: Callable[[Address, int], None] | None = None,
        usable: Callable[[], frozenset[NodeId]] | None = None,
        why_unusable: Callable[[NodeId], str] | None = None,
    ) -> None:
        """Create the chunk manager of `node`.

        `on_damaged(node, address, text)` is called for each damaged copy that is found, and `on_missing(address,
        holder)` for each copy that a holder should have but lacks. Without `space`, every node is assumed to have room.
        `referenced` and `restored` are as for `ChunkMover`, and apply to the chunks that are kept after a read.
        `usable` and `why_unusable` are those of `NodeContext`; without them, all storage is assumed to work.
        """
        self._usable, self._why_unusable = usable, why_unusable or peers.why_down
        self.space = space or ReportedSpace(dict, int)
        self.node, self.store, self.peers, self.fence = node, store, peers, fence
        self.layout, self.on_missing, self._on_damaged = layout, on_missing, on_damaged
        self.deferred, self.pins, self.target_copies = (
            DeferredCopyTracker(peers, on_missing),
            ChunkPins(),
            TargetCopies(layout),
        )
        self.arrivals = Arrivals(peers.alive)
        self._read_copies = ReadCopyWriter(
            store,
            self.arrivals,
            has_room=lambda size: self.space.has_room(node, size),
            referenced=referenced,
            restored=restored,
        )
        self.lagging = LaggingHolders(self.reachable, self.distance)
        self._background: set[asyncio.Task[Any]] = set()
        self._overtaken_reads: set[asyncio.Task[Any]] = set()  # of the local disk, which have still not ended
        self._slow_until: dict[NodeId, float] = {}  # holders that lost a hedged read, and until when to avoid them

    def reachable(self) -> frozenset[NodeId]:
        """Return the nodes that may receive and confirm copies. A node whose storage has failed counts as offline."""
        return self._usable() if self._usable else self.peers.alive() | {self.node}

    # -- write path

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

        A node is omitted if it does not respond, or if its GC fence has not reached the log index `as_of`. With
        `settle`, peers first flush copies that an interrupted upload left without fsync, so that these count and are
        not sent again. With `verify`, each node reads its copies, and a damaged one is replaced instead of counted.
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
        task = self._in_background(asyncio.create_task(work))
        self.lagging.track(self.node, task, partial(self._need_of_one, 1))
        while not (await asyncio.wait([task], timeout=ASK_TIMEOUT_S))[0]:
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
        held: set[Address] = set()
        timeout_s = FETCH_TIMEOUT_S if verify else ASK_TIMEOUT_S
        if node == self.node:
            await self.fence.wait_for(as_of)
        for start in range(0, len(addresses), ASK_CHUNKS_MAX):
            part = addresses[start : start + ASK_CHUNKS_MAX]
            if node != self.node:
                response = await query_held(
                    self.peers, node, part, as_of, settle=settle, verify=verify, timeout_s=timeout_s
                )
            elif verify:
                response = await which_intact(self.store, part, self._damaged_here)
            else:
                response = await self.store.which(part)
            held.update(address for address, has in zip(part, response, strict=False) if has)
        return held

    async def _damaged_here(self, address: Address, text: str) -> None:
        self._on_damaged(self.node, address, text)
        self.on_missing(address, self.node)
        await self.store.quarantine(address)

    async def held_by_targets(
        self, addresses: Sequence[Address], needed: int, as_of: int, size_bytes: int, *, copies: int = 0
    ) -> dict[NodeId, set[Address]]:
        """Return, by node, which of these chunks are intact on the nodes that `replicate` would send them to.

        As a shortcut, the result is empty if this node is one of those nodes and has none of the chunks, since the
        others are then unlikely to have any. The shortcut is not taken if a needless transfer would be expensive, that
        is, if one of the nodes has high latency and `size_bytes`, the total size of the chunks, is large.
        """
        plans = self.send_plans(addresses, needed, copies)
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

    def distance(self, node: NodeId) -> int:
        """Return the latency class of `node`: 0 for this node or a nearby one, plus 1 for each doubling of the
        latency.
        """
        return 0 if node == self.node else int(self.peers.distance_s(node) / FAR_S).bit_length()

    def send_plans(
        self, addresses: Iterable[Address], needed: int, copies: int = 0
    ) -> dict[Address, tuple[list[NodeId], int]]:
        """Return for each chunk the candidate nodes in order of preference, and how many copies this node sends.

        `needed` is the write quorum, and `copies` the target number of copies (0 means the cluster's setting).

        On a slow network link, copies beyond the quorum would take bandwidth from the copies that the upload waits for.
        So if such a copy belongs on a high-latency node, this node sends only to the `needed` nearest holders, and one
        of them forwards the chunk to the rest.
        """
        orders = self.candidates_by_chunk(addresses, copies)
        copies = max(needed, self.layout().target_copies(copies))
        distances = {node: self.distance(node) for node in {node for order in orders.values() for node in order}}
        if not any(distances.values()):
            return {address: (order, copies) for address, order in orders.items()}
        plans = {}
        for address, order in orders.items():
            nearest = sorted(order[:copies], key=distances.__getitem__)
            far = any(distances[node] for node in nearest[needed:])
            plans[address] = ([*nearest, *order[copies:]], needed) if far else (order, copies)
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
        fsync_all: bool = True,
        left_behind: Callable[[asyncio.Task[bool]], None] = lambda _: None,
    ) -> None:
        """Send distinct chunks to their holders in parallel, and return when the sends have ended or were given up.

        Chunks for the same holder share a message. A holder that fails or falls behind is replaced by the next node in
        placement order. Holders that end up without a copy are reported to `on_missing`. The chunks' data must not
        change until this returns, and until each send that it has passed to `left_behind` has ended.

        Each chunk's `durable` future resolves as soon as `needed` copies are durable. It fails with NotEnoughCopies if
        all sends have ended without that and no unreachable node reconnects in time.

        - `known` lists the chunks that each node already has; these are not sent.
        - `as_of` is the log index with which `known` was queried. It is sent with each chunk (see `gc_fence.py`).
        - `copies` is the target number of copies, or 0 for the cluster's setting.
        - `contiguous` is the data of all chunks in order, if it is already in one buffer. This saves a copy.
        - If `fsync_all` is false, holders may defer the fsync of copies beyond `needed`. `ChunkPlacement.deferred`
          names these holders, and the caller must pass them to `self.deferred.expect`.
        """
        await _Replication(self, outgoing, known, needed, as_of, copies, contiguous).run(fsync_all, left_behind)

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
            str(node): NO_ROOM if isinstance(error, StoreFull) else getattr(error, "reason", "") or str(error)
            for node, error in quorum.failures.items()
        }
        for member in layout.storing():
            if member.node not in quorum.holding and str(member.node) not in failures:
                failures[str(member.node)] = self._why_unusable(member.node)
        return NotEnoughCopies(quorum.needed, len(quorum.holding), failures)

    # -- read path

    async def fetch(self, address: Address, *, remote_only: bool = False, verify: bool = True) -> bytes | bytearray:
        """Return an encrypted chunk, from the local chunk store if possible and otherwise from another node.

        The chunk's holders are tried first, then all other nodes. Damaged copies are skipped, and holders with a
        damaged or missing copy are notified. With `remote_only`, the local chunk store is skipped. If `verify` is
        false, this node does not check the data against its address (a remote holder still does). That is for callers
        that decrypt the chunk immediately, which detects any corruption.

        Raises ChunkNotFound if all nodes responded that they have no copy, PeerError if some did not respond so that
        the chunk may still exist, and ChunkCorrupt if only damaged copies were found.
        """
        reconnect = ReconnectWait(self.peers)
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
        if self._avoids_own_disk() or self.node not in self.reachable():
            return await self._fetch_batches(sizes, frozenset())
        reading = asyncio.create_task(self._get_many_here(list(sizes)))
        if (from_others := await self._hedge_batch(self.node, reading, sizes, frozenset())) is not None:
            return from_others
        found, absent = reading.result()
        if not absent:
            return found
        copies, layout = await self.target_copies.for_chunks(absent), self.layout()
        absent = [address for address in absent if self.arrivals.get(address) is None]  # `fetch` waits for the others
        missing = [each for each in absent if self.node in holders(each.digest, layout, copies.get(each, 0))]
        with self.arrivals.claimed(missing) as claims:
            fetched = await self._request_batches(self._group_by_nearest(absent, copies), sizes, frozenset())
            self._read_copies.keep(fetched, claims)
        return found | fetched

    async def _get_many_here(self, addresses: Sequence[Address]) -> tuple[Batch, list[Address]]:
        """Return the small chunks that the local chunk store has, and the addresses of which it has no copy."""
        try:
            own = await self.store.get_many(addresses)
            found: Batch = {address: data for address, data in zip(addresses, own, strict=True) if data is not None}
            rest = [address for address in addresses if address not in found]
            here = await self.store.which(rest) if rest else []
        except DfsError:  # a local disk error; `fetch` will try the other nodes
            return {}, []
        return found, [address for address, is_here in zip(rest, here, strict=True) if not is_here]

    async def _fetch_batches(self, sizes: Mapping[Address, int], slow: frozenset[NodeId]) -> Batch:
        """Fetch small chunks from the nearest peers other than the `slow` ones, which are still being waited for."""
        addresses = list(sizes)
        by_holder = self._group_by_nearest(addresses, await self.target_copies.for_chunks(addresses), slow)
        if slow and any(map(self.distance, by_holder)):
            await asyncio.sleep(HEDGE_NEAR_TO_FAR_S - HEDGE_NEAR_S)
        return await self._request_batches(by_holder, sizes, slow)

    async def _request_batches(
        self, by_holder: Mapping[NodeId, Sequence[Address]], sizes: Mapping[Address, int], slow: frozenset[NodeId]
    ) -> Batch:
        async def request(node: NodeId, part: Mapping[Address, int]) -> Mapping[Address, bytes | memoryview]:
            fetching = self._get_many(node, list(part), sum(part.values()))
            if self.distance(node):  # a batch may take long on a slow network link, which should not carry it twice
                return await fetching
            from_others = await self._hedge_batch(node, task := asyncio.create_task(fetching), part, slow)
            return task.result() if from_others is None else from_others

        responses = await asyncio.gather(
            *(
                request(node, {address: sizes[address] for address in part})
                for node, addresses in by_holder.items()
                for part in _message_batches(addresses, sizes.__getitem__)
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
        by_holder = self._group_by_nearest(addresses, await self.target_copies.for_chunks(addresses))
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
        alive = self.peers.alive().difference(excluded)
        by_holder: dict[NodeId, list[Address]] = {}
        for address in addresses:
            order = self._read_order(address, target_copies.get(address, 0))
            holder = next((node for node in order if node in alive), None)
            if holder is not None and self.peers.supports(holder, FetchChunks):
                by_holder.setdefault(holder, []).append(address)
        return by_holder

    async def _get_many(self, node: NodeId, addresses: Sequence[Address], size: int) -> dict[Address, memoryview]:
        request = FetchChunks(b"".join(address.digest for address in addresses), size)
        try:
            reply, data = await self.peers.fetch_bytes(node, request, size_max=size, timeout_s=FETCH_TIMEOUT_S)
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
        while (claim := self.arrivals.get(address)) not in (None, waited_for):
            assert claim is not None
            waited_for = claim
            if not await self._wait_for_arrival(address, copies, claim):
                break
            data = claim.data
            if data is not None and (not verify or await asyncio.to_thread(Address.of, data) == address):
                return bytes(data)
        with self.arrivals.claimed([address]) as claims:
            with suppress(DfsError):  # it may have arrived since the first attempt
                return await self.store.get(address, verify=verify)
            fetched = await self._fetch(address, False, verify, lost, missing_here=True)
            self._read_copies.keep({address: fetched}, claims or {address: Claim(None, 0.0)})
            return fetched

    async def _wait_for_arrival(self, address: Address, copies: int, claim: Claim) -> bool:
        """Wait for a transfer as long as a hedged read would. If it takes longer, avoid its source and return False."""
        alive = self.peers.alive()
        sources = [node for node in self._read_order(address, copies) if node in alive]
        if not sources:
            return claim.ready.is_set()
        source = claim.sender or sources[0]
        other = next((node for node in sources if node != source), None)
        if await self.arrivals.wait(claim, self._hedge_delay_s([source], other or source)):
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
        lacking = [self.node] if missing_here else []
        corrupt: list[NodeId] = []
        copies = (await self.target_copies.for_chunks([address])).get(address, 0)
        order, reachable = self._read_order(address, copies), self.peers.alive() | {self.node}
        for node in order:
            if node not in reachable:
                unreachable[node] = self.peers.why_down(node)
                lost.add(node)
        to_try = [
            node for node in order if node in reachable and not ((remote_only or missing_here) and node == self.node)
        ]
        async with aclosing(self._hedged_requests(to_try, address, verify)) as responses:
            async for node, response in responses:
                try:
                    data = await response
                except ChunkNotFound:
                    if not remote_only and node in holders(address.digest, self.layout(), copies):
                        if node == self.node:
                            return await self._fetch_missing(address, copies, verify, lost)
                        lacking.append(node)
                except ChunkCorrupt as error:
                    corrupt.append(node)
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
            raise PeerError(str(next(iter(unreachable))), f"chunk {address.short} is on no reachable node ({names})")
        raise ChunkNotFound(str(address))

    async def _hedged_requests(
        self, order: Sequence[NodeId], address: Address, verify: bool
    ) -> AsyncGenerator[tuple[NodeId, Awaitable[bytes | bytearray]], None]:
        """Request the chunk from the nodes in `order`, one after another, and yield each node with its awaitable
        response.

        Requests are hedged: if a node is slow to respond, the next one is queried as well. If that one responds first,
        the slow node is avoided for a while.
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
                    delay_s = None if any(map(self.distance, pending.values())) else HEDGE_NEAR_TO_FAR_S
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
        if node == self.node:
            self._overtaken_reads.add(request)
            request.add_done_callback(self._overtaken_reads.discard)
            if all(map(self.distance, faster)):  # a disk that was only asleep should not cost a minute of traffic
                return
        self._mark_slow(node)

    def _mark_slow(self, node: NodeId) -> None:
        self._slow_until[node] = asyncio.get_running_loop().time() + AVOID_SLOW_HOLDER_S

    def _avoids_own_disk(self) -> bool:
        return bool(self._overtaken_reads) or self._slow_until.get(self.node, 0.0) > asyncio.get_running_loop().time()

    def _give_up(self, requests: Iterable[asyncio.Task[Any]]) -> None:
        for request in requests:
            self._in_background(request).cancel()

    def _in_background(self, task: asyncio.Task[Item]) -> asyncio.Task[Item]:
        """Let `task` outlive its caller until `close`. Its error is not logged."""

        def forget(_: object) -> None:
            self._background.discard(task)
            if not task.cancelled():
                task.exception()

        self._background.add(task)
        task.add_done_callback(forget)
        return task

    def _hedge_delay_s(self, pending: Iterable[NodeId], next_node: NodeId) -> float:
        """Return how many seconds to wait for the `pending` nodes before also requesting the chunk from `next_node`."""
        if any(map(self.distance, pending)):
            return HEDGE_FAR_S
        return HEDGE_NEAR_TO_FAR_S if self.distance(next_node) else HEDGE_NEAR_S

    def _read_order(self, address: Address, copies: int) -> list[NodeId]:
        """Return the nodes from which to try reading a chunk, best first.

        This node comes first, unless its disk is slow. Then come the chunk's holders, nearest first and recently slow
        ones last; the nodes that substitute for unreachable holders, in placement order; and all other nodes that may
        have a copy. A node whose storage has failed is tried last.
        """
        layout, now = self.layout(), asyncio.get_running_loop().time()
        order, count = ranked(address.digest, layout, copies), layout.target_copies(copies)
        near_first = sorted(
            order[:count], key=lambda node: (self._slow_until.get(node, now) > now, self.distance(node))
        )
        others = sorted(self.peers.alive() | layout.possible_holders)
        nodes = [node for node in dict.fromkeys((*near_first, *order[count:], *others)) if node != self.node]
        nodes.insert(count if self._avoids_own_disk() else 0, self.node)
        failed = (self.peers.alive() | {self.node}) - self.reachable()
        return sorted(nodes, key=failed.__contains__)

    async def _get(self, node: NodeId, address: Address, verify: bool) -> bytes | bytearray:
        if node == self.node:
            return await self.store.get(address, verify=verify)
        request = FetchChunk(address.digest)
        reply, data = await self.peers.fetch_bytes(node, request, size_max=SEALED_BYTES_MAX, timeout_s=FETCH_TIMEOUT_S)
        assert isinstance(reply, ChunkFollows)
        if verify and await asyncio.to_thread(Address.of, data) != address:
            raise ChunkCorrupt(str(address), node.short)
        return data

    def _request_checks(self, nodes: Sequence[NodeId], address: Address, *, repair: bool = True) -> None:
        """Have `nodes` check their copy of the chunk in the background. With `repair`, queue a repair for each that has
        none.
        """
        for node in nodes:
            if node != self.node:
                checking = self._request_check(node, address, repair)
                self._in_background(asyncio.create_task(checking, name=f"check-{str(address)[:8]}"))
            elif repair:
                self.on_missing(address, node)

    async def _request_check(self, node: NodeId, address: Address, repair: bool) -> None:
        try:
            response = await self.peers.call(node, CheckChunk(address.digest), timeout_s=CHECK_TIMEOUT_S)
        except DfsError:
            return
        assert isinstance(response, ChunkChecked)
        if response.damaged:
            self._on_damaged(node, address, "a damaged copy was found and quarantined")
        if repair and not response.held:
            self.on_missing(address, node)

    async def close(self) -> None:
        """Cancel the requests that continue in the background, and finish writing kept chunks."""
        await self._read_copies.close()
        await self.deferred.close()
        await self.lagging.close()
        for task in list(self._background):
            task.cancel()
        await asyncio.gather(*self._background, return_exceptions=True)


class _ChunkTransfer:
    """The state of one chunk while it is being sent to its holders."""

    def __init__(self, chunk: OutgoingChunk, quorum: WriteQuorum, as_of: int) -> None:
        self.address, self.data, self.durable = chunk
        self.quorum = quorum
        self.placement = ChunkPlacement(self.address, len(self.data), as_of=as_of)
        self.deferred: set[NodeId] = set()  # holders that deferred the fsync of their copy
        self.forwarder: NodeId | None = None  # the holder that forwards the chunk to the remaining holders
        self.postponed: set[NodeId] = set()  # holders that were not sent the chunk because they are behind
        self.lacks_a_holder = False  # one of its holders is or was behind

    @property
    def has_quorum(self) -> bool:
        return self.quorum.is_reached

    def need(self) -> Urgency:
        """Return how much the chunk needs one more durable copy."""
        if self.has_quorum:
            return Urgency.EXTRA
        if len(self.quorum.holding) + len(self.deferred) >= self.quorum.needed:
            return Urgency.COVERED
        return Urgency.REPLACEABLE if self.quorum.has_spare_node else Urgency.REQUIRED

    def replace(self, node: NodeId) -> None:
        """Let the next node take the place of a holder that is behind. Its copy counts if it still arrives."""
        self.quorum.fail(node, PeerUnreachable(str(node), "it has not completed its earlier writes"))
        self.lacks_a_holder = True

    def count_copies(self) -> None:
        """Update the set of durable holders, and resolve the chunk's future once the write quorum is reached."""
        self.placement.holders = set(self.quorum.holding)
        if self.has_quorum and not self.durable.done():
            self.durable.set_result(self.placement)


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
        self._transfers: list[_ChunkTransfer] = []
        plans = chunks.send_plans((chunk.address for chunk in outgoing), needed, copies)
        full_nodes = chunks.space.full_nodes() - {chunks.node}  # trying the local chunk store costs nothing
        for chunk in outgoing:
            order, copies = plans[chunk.address]
            quorum = WriteQuorum(order, copies=copies, needed=needed)
            if full := [node for node in order if node in full_nodes]:
                self._pass_over(full, chunk, quorum, spare_nodes=len(order) - needed)
            self._transfers.append(_ChunkTransfer(chunk, quorum, as_of))
        self._sends: dict[asyncio.Task[bool], tuple[NodeId, Sequence[_ChunkTransfer]]] = {}
        self._replaced: set[asyncio.Task[bool]] = set()  # the sends to holders that have fallen behind
        self._responded_at = asyncio.get_running_loop().time()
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

    async def run(self, fsync_all: bool, left_behind: Callable[[asyncio.Task[bool]], None]) -> None:
        """Send until each chunk has its write quorum or no node is left to try, and only lagging holders are busy."""
        chunks = self._chunks
        reconnect = ReconnectWait(chunks.peers)
        try:
            while True:
                self._replace_lagging_holders()
                self._send(fsync_all=fsync_all)
                fsync_all = True  # later sends replace failed ones, so they may be needed for the quorum
                for each in self._transfers:
                    each.count_copies()
                below_quorum = [each for each in self._transfers if not each.has_quorum]
                is_stalled = asyncio.get_running_loop().time() - self._responded_at >= FORCE_FSYNC_AFTER_S
                self._force_fsync(
                    [each for each in below_quorum if is_stalled or not self._sends or each.lacks_a_holder]
                )
                if self._sends.keys() - self._replaced or self._needs_lagging_holder(below_quorum):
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
            await finish_future(asyncio.ensure_future(self._wait_for_prompt_sends()))
            raise
        finally:
            for task in self._sends:
                left_behind(task)
        for each in self._transfers:
            self._finish(each)

    async def _wait_for_prompt_sends(self) -> None:
        is_behind = self._chunks.lagging.is_behind
        while awaited := [task for task, (node, _) in self._sends.items() if not task.done() and not is_behind(node)]:
            await asyncio.wait(awaited, timeout=SAMPLE_S)

    def _replace_lagging_holders(self) -> None:
        """Replace the holders that have fallen behind, and offer the chunks again to those that have caught up."""
        is_behind = self._chunks.lagging.is_behind
        for task, (node, transfers) in self._sends.items():
            if task not in self._replaced and is_behind(node):
                self._replaced.add(task)
                for each in transfers:
                    each.replace(node)
        for each in self._transfers:
            if each.postponed:
                caught_up = sorted(node for node in each.postponed if not is_behind(node))
                each.postponed.difference_update(caught_up)
                each.quorum.retry(caught_up)

    def _needs_lagging_holder(self, below_quorum: Sequence[_ChunkTransfer]) -> bool:
        """Return whether a holder that is behind may still complete the write quorum of one of these chunks."""
        if not below_quorum:
            return False
        chunks, reachable = self._chunks, self._chunks.reachable()
        return any(each.postponed & reachable for each in below_quorum) or any(
            (node != chunks.node or node in reachable)  # a write to a failed local disk has no timeout
            and not all(each.has_quorum for each in transfers)
            for node, transfers in self._sends.values()
        )

    def _finish(self, transfer: _ChunkTransfer) -> None:
        placed = transfer.placement
        placed.deferred = frozenset(transfer.deferred)
        placed.fully_replicated = len(placed.holders) >= self._copies
        if not transfer.durable.done():
            transfer.durable.set_exception(self._chunks.quorum_error(transfer.quorum, self._layout))
        if placed.holders:
            forwarded = transfer.forwarder in placed.holders  # it forwards the chunk to every holder except this node
            for node in holders(transfer.address.digest, self._layout, self._requested_copies):
                if node not in placed.holders | placed.deferred and (not forwarded or node == self._chunks.node):
                    self._chunks.on_missing(transfer.address, node)

    def _send(self, *, fsync_all: bool) -> None:
        """Start sending each chunk to the nodes that its `WriteQuorum` selects next.

        If `fsync_all` is false, only a write quorum of nodes, preferably including this one, must fsync immediately.
        """
        by_target: dict[tuple[NodeId, bool, bool], list[_ChunkTransfer]] = {}
        for each in self._transfers:
            taken = self._take_prompt_nodes(each)
            if taken and each.quorum.copies < self._copies:
                each.forwarder = next((node for node in reversed(taken) if self._can_forward(node, each)), None)
            later = () if fsync_all else sorted(taken, key=lambda node: node != self._chunks.node)[self._needed :]
            for node in taken:
                if each.address in self._known.get(node, ()):
                    each.quorum.succeed(node)
                else:
                    each.placement.sent_bytes += len(each.data)
                    by_target.setdefault((node, node in later, node == each.forwarder), []).append(each)
        for (node, is_later, forwards), transfers in by_target.items():
            for part in self._batches_for(node, transfers, later=is_later):
                self._start(node, part, self._put(node, part, later=is_later, pass_on=forwards))

    def _take_prompt_nodes(self, transfer: _ChunkTransfer) -> list[NodeId]:
        """Return the next nodes to send the chunk to, after replacing those that are behind."""
        prompt = []
        while taken := transfer.quorum.take():
            for node in taken:
                if self._chunks.lagging.is_behind(node) and transfer.address not in self._known.get(node, ()):
                    transfer.replace(node)
                    transfer.postponed.add(node)
                else:
                    prompt.append(node)
        return prompt

    def _start(self, node: NodeId, transfers: Sequence[_ChunkTransfer], request: Coroutine[Any, Any, bool]) -> None:
        task = asyncio.create_task(request)
        self._sends[task] = node, transfers
        self._chunks.lagging.track(
            node, task, lambda: Urgency.EXTRA if self._has_ended else max(each.need() for each in transfers)
        )

    def _can_forward(self, node: NodeId, transfer: _ChunkTransfer) -> bool:
        peers = self._chunks.peers
        has_chunk = node == self._chunks.node or transfer.address in self._known.get(node, ())
        return not has_chunk and peers.supports(node, StoreChunk, "pass_on")

    def _batches_for(
        self, node: NodeId, transfers: Sequence[_ChunkTransfer], *, later: bool
    ) -> Iterable[Sequence[_ChunkTransfer]]:
        """Split the chunks for `node` into batches, each of which is one message or one write to the local chunk
        store.
        """
        if node == self._chunks.node:
            return [transfers]
        if later or not self._chunks.peers.supports(node, StoreChunks):
            return [[transfer] for transfer in transfers]
        return _message_batches(transfers, lambda transfer: len(transfer.data))

    async def _process_responses(self) -> None:
        """Wait briefly for sends to end, and count their results."""
        if not self._sends:
            await asyncio.sleep(SAMPLE_S)
            return
        done, _ = await asyncio.wait(self._sends, return_when=asyncio.FIRST_COMPLETED, timeout=SAMPLE_S)
        for task in done:
            self._responded_at = asyncio.get_running_loop().time()
            node, transfers = self._sends.pop(task)
            error = task.exception()
            if error is not None and not isinstance(error, DfsError):
                raise error
            for transfer in transfers:
                if isinstance(error, DfsError):
                    transfer.quorum.fail(node, error)
                elif task.result():
                    transfer.quorum.succeed(node)
                else:
                    transfer.deferred.add(node)

    async def _put(self, node: NodeId, transfers: Sequence[_ChunkTransfer], *, later: bool, pass_on: bool) -> bool:
        """Store chunks on `node`. Return True if they are durable there, or False if the node deferred the fsync.

        Raises PeerError if the node cannot be reached, and StoreError if it cannot write the chunks.
        """
        if node == self._chunks.node:
            await self._chunks.fence.wait_for(self._as_of)
            if len(transfers) == 1:  # no verification is needed, since the data was just hashed
                await self._chunks.store.put(transfers[0].address, transfers[0].data, verify=False)
            else:
                batch = [(transfer.address, transfer.data) for transfer in transfers]
                await self._chunks.store.put_many(batch, verify=False)
            return True
        request: Message
        data: Buffer
        if len(transfers) == 1:
            data = transfers[0].data
            request = StoreChunk(
                transfers[0].address.digest, len(data), self._as_of, later, pass_on, self._requested_copies
            )
        else:
            if self._contiguous is not None and len(transfers) == len(self._transfers):
                data = self._contiguous
            else:
                data = await asyncio.to_thread(b"".join, [transfer.data for transfer in transfers])
            addresses = b"".join(transfer.address.digest for transfer in transfers)
            sizes = [len(transfer.data) for transfer in transfers]
            request = StoreChunks(addresses, sizes, len(data), self._as_of, pass_on, self._requested_copies)
        reply = await self._chunks.peers.send_bytes(node, request, data, timeout_s=SEND_TIMEOUT_S)
        return not isinstance(reply, Stored) or reply.durable

    def _force_fsync(self, transfers: Sequence[_ChunkTransfer]) -> None:
        """Ask the holders that deferred the fsync of these chunks to flush them now, to reach the write quorum."""

        async def settle(node: NodeId, transfer: _ChunkTransfer) -> bool:
            if not await self._chunks.deferred.settle(node, transfer.address, self._as_of):
                raise ChunkNotFound(str(transfer.address), f"{node.short} lost the chunk before flushing it to disk")
            return True

        for transfer in transfers:
            for node in sorted(transfer.deferred):
                self._start(node, [transfer], settle(node, transfer))
            transfer.deferred.clear()

    def _retry_candidates(self, transfer: _ChunkTransfer) -> frozenset[NodeId]:
        """Return the storing nodes to which the chunk could still be sent, including those whose connection failed."""
        return frozenset(member.node for member in self._layout.storing() if _may_receive(transfer.quorum, member.node))
