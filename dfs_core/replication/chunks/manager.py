"""Copies of chunks on their holders: finding, sending and fetching.

A store (`files/chunk_batch.py`) asks with `held_by_next` which chunks their holders have, and `spread` sends the
others: `plans` chooses the nodes, a `WriteQuorum` counts the copies of each chunk, and `OutgoingChunk.enough` tells the
store when they are enough.

Any copy is as good as any other and can be checked with its address, so no agreement is needed. An unreachable holder
is replaced by the next node in order. A reader that finds a damaged or missing copy asks the next holder, and tells the
first one to check. `fetch` returns correct data or raises.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from itertools import accumulate
from typing import NamedTuple, TypeVar

from dfs_core.encoding.message import Message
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
    PeerUnreachable,
    StoreFull,
)
from dfs_core.limits import ASK_CHUNKS_MAX, KIB, RETURN_S, SEALED_BYTES_MAX
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.layout import Layout
from dfs_core.model.placement import holders, ranked
from dfs_core.model.round_trips import FAR_S
from dfs_core.model.write_quorum import WriteQuorum
from dfs_core.replication.chunks.deferred_fsync import LateCopies, ask_held
from dfs_core.replication.chunks.gc_fence import Fence
from dfs_core.replication.chunks.pins import ChunkPins
from dfs_core.replication.chunks.target_copies import WantedCopies
from dfs_core.store.base import Buffer, ChunkStore, intact
from dfs_core.store.blocking_io import finished
from dfs_core.transport.mesh import Mesh

Item = TypeVar("Item")

CHUNKS_TOGETHER = 5  # the first protocol version with StoreChunks and FetchChunks

PASSED_ON = 6  # the first one in which holders pass chunks on

SENT_UNASKED_BYTES = 64 * KIB  # to a far node: the time to ask it is worth more than sending this twice

ASK_TIMEOUT_S = 2.0  # short, since a node that hangs must not delay a store

SEND_TIMEOUT_S = 60.0  # for the answer after sending: network buffers must drain, and the holder must sync

NEAR_PATIENCE_S = 1.0  # for a chunk, until another holder is asked as well …

FARTHER_PATIENCE_S = 5.0  # … which is far away: a busy machine nearby is still quicker than a slow line

FAR_PATIENCE_S = 10.0  # a slow line should not carry chunks twice

AVOIDED_S = 60.0

FETCH_TIMEOUT_S = 30.0  # for the answer; the link detects a silent node much earlier

CHECK_TIMEOUT_S = 10.0

SETTLE_AFTER_S = 2.0  # then another holder with an unsynced copy syncs it, too: slow disks need a second for a window

RETURN_LOOK_S = 0.2  # between checks whether a node has returned


Damaged = Callable[[NodeId, Address, str], None]


class ReconnectWait:
    """Waits for nodes that are expected to connect soon, at most `RETURN_S` for one chunk."""

    def __init__(self, peers: Mesh) -> None:
        self._peers, self._until = peers, 0.0

    async def pays(self, lost: frozenset[NodeId]) -> bool:
        """Wait until one of `lost` is back. False: none is expected."""
        now = asyncio.get_running_loop().time()
        self._until = self._until or now + RETURN_S
        while now < self._until and lost & (self._peers.returning() | self._peers.alive()):
            await asyncio.sleep(RETURN_LOOK_S)
            if lost & self._peers.alive():
                return True
            now = asyncio.get_running_loop().time()
        return False


def _may_take(tally: WriteQuorum, node: NodeId) -> bool:
    """Whether the node has no copy and has not refused one."""
    return node not in tally.holding and isinstance(tally.failures.get(node), PeerUnreachable | None)


@dataclass(slots=True)
class Placed:
    """The copies of a chunk during a store: its durable holders, and the bytes sent."""

    address: Address
    size: int
    holders: set[NodeId] = field(default_factory=set)
    sent: int = 0
    as_of: int = 0  # the log index with which the holders were asked
    late: frozenset[NodeId] = frozenset()  # nodes with an unsynced copy
    everywhere: bool = False  # all wanted copies exist


def _parts(items: Sequence[Item], size: Callable[[Item], int]) -> Iterator[Sequence[Item]]:
    """The items in groups that fit into one message with chunks."""
    start = filled = 0
    for at, item in enumerate(items):
        filled += size(item)
        if at > start and (filled > SEALED_BYTES_MAX or at - start == ASK_CHUNKS_MAX):
            yield items[start:at]
            start, filled = at, size(item)
    if start < len(items):
        yield items[start:]


class OutgoingChunk(NamedTuple):
    """A chunk to be sent to its holders. `enough`: see `ChunkManager.spread`."""

    address: Address
    data: memoryview | bytes
    enough: asyncio.Future[Placed]


class ChunkManager:
    """All chunks of the cluster as one node sees them: in its own store, and through `peers` on other nodes."""

    def __init__(
        self,
        *,
        node: NodeId,
        store: ChunkStore,
        peers: Mesh,
        layout: Callable[[], Layout],
        fence: Fence,
        damaged: Damaged,
        missed: Callable[[Address, NodeId], None],
    ) -> None:
        """`damaged(node, address, text)` is called for each damaged copy, `missed(address, holder)` for each missing
        one.
        """
        self.node, self.store, self.peers, self.fence = node, store, peers, fence
        self.layout, self.missed, self._damaged = layout, missed, damaged
        self.late, self.relied, self.wanted = LateCopies(peers, missed), ChunkPins(), WantedCopies(layout)
        self._checks: set[asyncio.Task[None]] = set()
        self._slow_until: dict[NodeId, float] = {}  # holders that others were quicker than

    def reachable(self) -> frozenset[NodeId]:
        return self.peers.alive() | {self.node}

    # -- storing

    async def held_by(
        self, addresses: Sequence[Address], nodes: Iterable[NodeId], as_of: int, *, settle: bool = False
    ) -> dict[NodeId, set[Address]]:
        """The chunks of which each of these nodes has a copy.

        Nodes that do not answer, or have not deleted everything condemned up to `as_of`, are omitted. With `settle`,
        copies that an interrupted store has left unsynced are synced and count, so that they are not sent again.
        """
        targets = sorted(set(nodes))
        answers = await asyncio.gather(*(self._ask(node, addresses, as_of, settle) for node in targets))
        return {node: answer for node, answer in zip(targets, answers, strict=True) if answer is not None}

    async def _ask(self, node: NodeId, addresses: Sequence[Address], as_of: int, settle: bool) -> set[Address] | None:
        held: set[Address] = set()
        try:
            if node == self.node:
                await self.fence.reach(as_of)
            for start in range(0, len(addresses), ASK_CHUNKS_MAX):
                part = addresses[start : start + ASK_CHUNKS_MAX]
                if node == self.node:
                    answer = await self.store.which(part)
                else:
                    answer = await ask_held(self.peers, node, part, as_of, settle=settle, timeout_s=ASK_TIMEOUT_S)
                held.update(address for address, has in zip(part, answer, strict=False) if has)
        except DfsError:
            return None
        return held

    async def held_by_next(
        self, addresses: Sequence[Address], needed: int, as_of: int, size_bytes: int, *, copies: int = 0
    ) -> dict[NodeId, set[Address]]:
        """Ask the nodes to which `spread` would send these chunks, of this size together, as `held_by`.

        If this node should have some and has none, the others have hardly any, either. They are then only asked if they
        are far away and much would be sent twice.
        """
        plans = self.plans(addresses, needed, copies)
        targets = {node for order, count in plans.values() for node in order[:count]}
        if self.node in targets and (size_bytes <= SENT_UNASKED_BYTES or not any(map(self.distance, targets))):
            here = await self._ask(self.node, addresses, as_of, settle=True)
            if here is not None and not here:
                return {}
        self.peers.prepare(filter(self.distance, targets))
        return await self.held_by(addresses, targets, as_of, settle=True)

    def prepare(self, count: int) -> None:
        """Announce that `count` chunks will be sent soon. If each node gets some, the lanes to far nodes are opened
        while the chunks are encrypted.
        """
        nodes = [member.node for member in self.layout().storing()]
        if count >= len(nodes):
            self.peers.prepare(filter(self.distance, nodes))

    def distance(self, node: NodeId) -> int:
        """0: this node, or one nearby. Others are about twice as far with each step."""
        return 0 if node == self.node else int(self.peers.distance_s(node) / FAR_S).bit_length()

    def plans(
        self, addresses: Iterable[Address], needed: int, copies: int = 0
    ) -> dict[Address, tuple[list[NodeId], int]]:
        """To which nodes this one sends each chunk, in which order, and how many copies.

        Copies that nobody waits for would take their share of a slow line from the needed ones. So if one of them is
        far away, only the nearest holders get the chunk from here, and one of them passes it on.
        """
        orders = self.orders(addresses, copies)
        copies = max(needed, self.layout().wanted_copies(copies))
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
        """The reachable nodes in the order in which they should hold the chunk."""
        return self.orders([address])[address]

    def orders(self, addresses: Iterable[Address], copies: int = 0) -> dict[Address, list[NodeId]]:
        """The `candidates` of each chunk, if it needs so many copies; 0: the setting."""
        reachable, layout = self.reachable(), self.layout()
        return {
            address: [node for node in ranked(address.digest, layout, copies) if node in reachable]
            for address in addresses
        }

    def check_room_for(self, copies: int) -> None:
        """NotEnoughCopies: fewer nodes than this are reachable."""
        tally = WriteQuorum(self.candidates(Address(bytes(Address.size))), copies=copies, needed=copies)
        for node in tally.take():
            tally.succeed(node)
        if not tally.is_enough:
            raise self.not_enough(tally, self.layout())

    async def spread(
        self,
        parcels: Sequence[OutgoingChunk],
        known: Mapping[NodeId, set[Address]],
        needed: int,
        as_of: int,
        *,
        copies: int = 0,
        whole: memoryview | None = None,
        hurry: bool = True,
    ) -> None:
        """Send different chunks to their holders in parallel, with one message to each for many of them. A holder that
        fails is replaced by the next node. `copies`: how many are to be made; 0: the setting.

        Each `OutgoingChunk.enough` gets its result as soon as `needed` copies are durable, or NotEnoughCopies if all
        sends have ended and no lost node returns. This returns when all sends have ended; the data must not change
        before. Holders without a copy are reported as missed. `known` and all sends belong to `as_of`. `whole`: the
        data of all, one after the other, if it is in one piece. Without `hurry`, copies beyond `needed` may be synced
        later: `Placed.late` names them, and the caller passes them to `late`.
        """
        await _Spreading(self, parcels, known, needed, as_of, copies, whole).run(hurry=hurry)

    async def spread_one(
        self, address: Address, data: memoryview | bytes, needed: int, as_of: int, *, copies: int = 0
    ) -> Placed:
        """`spread` for one chunk that no node is known to have. Returns when all sends have ended. NotEnoughCopies."""
        parcel = OutgoingChunk(address, data, asyncio.get_running_loop().create_future())
        await self.spread([parcel], {}, needed, as_of, copies=copies)
        return await parcel.enough

    def not_enough(self, tally: WriteQuorum, layout: Layout) -> NotEnoughCopies:
        """The error with the reason of each node without a copy."""
        failures = {
            str(node): NO_ROOM if isinstance(error, StoreFull) else getattr(error, "reason", "") or str(error)
            for node, error in tally.failures.items()
        }
        for member in layout.storing():
            if member.node not in tally.holding and str(member.node) not in failures:
                failures[str(member.node)] = self.peers.why_down(member.node)
        return NotEnoughCopies(tally.needed, len(tally.holding), failures)

    # -- retrieving

    async def fetch(self, address: Address, *, elsewhere: bool = False, verify: bool = True) -> bytes | bytearray:
        """An encrypted chunk, from this node if possible. Damaged copies are skipped.

        Without `verify`, only other holders compare it with its address: for callers that decrypt it at once, which
        detects any change. With `elsewhere`, this node's store is skipped. Placed holders are asked first, then all
        other nodes. Damaged and missing copies are reported to their holders. ChunkNotFound: all nodes answered that
        they have none. PeerError: some could not answer, so the chunk may exist. ChunkCorrupt: only damaged copies were
        found.
        """
        patience = ReconnectWait(self.peers)
        while True:
            lost: set[NodeId] = set()
            try:
                return await self._fetch(address, elsewhere, verify, lost)
            except (PeerError, ChunkCorrupt):  # a holder that is about to connect may have a good copy
                if not await patience.pays(frozenset(lost)):
                    raise

    async def fetch_many(self, wanted: Mapping[Address, int]) -> dict[Address, bytes | memoryview]:
        """Small chunks, given with their sizes, with one call for this node's store and one message to each holder.

        Their content is not checked. `fetch` finds those that are missing in the result, and tells why.
        """
        addresses = list(wanted)
        try:
            own = await self.store.get_many(addresses)
            found: dict[Address, bytes | memoryview] = {
                address: data for address, data in zip(addresses, own, strict=True) if data is not None
            }
            rest = [address for address in addresses if address not in found]
            here = await self.store.which(rest) if rest else []
        except DfsError:  # the disk: others may have them
            return {}
        asked = await self._by_nearest([address for address, is_here in zip(rest, here, strict=True) if not is_here])
        answers = await asyncio.gather(
            *(
                self._get_many(node, part, sum(map(wanted.__getitem__, part)))
                for node, addresses in asked.items()
                for part in _parts(addresses, wanted.__getitem__)
            )
        )
        for answer in answers:
            found.update(answer)
        return found

    async def fetch_small(self, addresses: Sequence[Address], size_max: int) -> dict[Address, Buffer]:
        """The small ones of these chunks, checked, with one message to each holder. This node's store is not asked.

        Their sizes need not be known; those that do not fit into `size_max` bytes are left out. `fetch` finds the
        others, and tells why.
        """
        asked = await self._by_nearest(addresses)
        answers = await asyncio.gather(
            *(
                self._get_many(node, part[:ASK_CHUNKS_MAX], min(size_max // len(asked), SEALED_BYTES_MAX))
                for node, part in asked.items()
            )
        )
        found = {address: data for answer in answers for address, data in answer.items()}
        parts = await asyncio.to_thread(intact, list(found), list(found.values()))
        return {address: part for address, part in zip(found, parts, strict=True) if part}

    async def _by_nearest(self, addresses: Sequence[Address]) -> dict[NodeId, list[Address]]:
        """The nearest reachable holder of each chunk, if it sends several with one message."""
        alive, wanted = self.peers.alive(), await self.wanted.of(addresses)
        asked: dict[NodeId, list[Address]] = {}
        for address in addresses:
            order = self._order(address, wanted.get(address, 0))
            holder = next((node for node in order if node in alive), None)
            if holder is not None and self.peers.protocol(holder) >= CHUNKS_TOGETHER:
                asked.setdefault(holder, []).append(address)
        return asked

    async def _get_many(self, node: NodeId, addresses: Sequence[Address], size: int) -> dict[Address, memoryview]:
        request = FetchChunks(b"".join(address.digest for address in addresses), size)
        try:
            reply, data = await self.peers.fetch_bytes(node, request, size_max=size, timeout_s=FETCH_TIMEOUT_S)
        except DfsError:
            return {}
        assert isinstance(reply, ChunksFollow)
        whole, ends = memoryview(data), accumulate(reply.sizes)
        return {
            address: whole[end - length : end]
            for address, length, end in zip(addresses, reply.sizes, ends, strict=False)
            if length
        }

    async def _fetch(self, address: Address, elsewhere: bool, verify: bool, lost: set[NodeId]) -> bytes | bytearray:
        """One attempt of `fetch`. Adds unreachable nodes to `lost`."""
        unreachable: dict[NodeId, str] = {}
        lacking: list[NodeId] = []
        corrupt: list[NodeId] = []
        copies = (await self.wanted.of([address])).get(address, 0)
        order, reachable = self._order(address, copies), self.reachable()
        for node in order:
            if node not in reachable:
                unreachable[node] = self.peers.why_down(node)
                lost.add(node)
        asked = [node for node in order if node in reachable and not (elsewhere and node == self.node)]
        async with aclosing(self._answers(asked, address, verify)) as answers:
            async for node, answer in answers:
                try:
                    data = await answer
                except ChunkNotFound:
                    if not elsewhere and node in holders(address.digest, self.layout(), copies):
                        lacking.append(node)
                except ChunkCorrupt as error:
                    corrupt.append(node)
                    self._damaged(node, address, str(error))
                    self._look_again([node], address)
                except DfsError as error:
                    unreachable[node] = error.reason if isinstance(error, PeerError) else str(error)
                    if isinstance(error, PeerUnreachable):
                        lost.add(node)
                else:
                    self._look_again(lacking, address)
                    return data
        # A chunk that nobody has was usually collected. Queuing it after each attempt would repeat this for ever.
        self._look_again(lacking, address, owed=bool(corrupt or unreachable))
        if corrupt:
            names = ", ".join(node.short for node in corrupt)
            raise ChunkCorrupt(str(address), f"every reachable node that holds it ({names})")
        if unreachable:
            names = "; ".join(f"{node.short} {why}" for node, why in unreachable.items())
            raise PeerError(str(next(iter(unreachable))), f"chunk {address.short} is on no reachable node ({names})")
        raise ChunkNotFound(str(address))

    async def _answers(
        self, order: Sequence[NodeId], address: Address, verify: bool
    ) -> AsyncGenerator[tuple[NodeId, Awaitable[bytes | bytearray]], None]:
        """Ask these nodes for the chunk, one after the other, and yield each with its answer.

        While one takes its time, the next one is asked, too. If that is quicker, the slow one is avoided for a while.
        """
        left, asked = deque(order), dict[asyncio.Future[bytes | bytearray], NodeId]()
        try:
            while left or asked:
                if not asked and left[0] == self.node:
                    yield self.node, self._get(left.popleft(), address, verify)
                    continue
                if left and len(asked) < 2:
                    node = left.popleft()
                    asked[asyncio.ensure_future(self._get(node, address, verify))] = node
                waits = self._patience_s(asked.values(), left[0]) if left and len(asked) < 2 else None
                done, _ = await asyncio.wait(asked, timeout=waits, return_when=asyncio.FIRST_COMPLETED)
                for answer in done:
                    node = asked.pop(answer)
                    if answer.exception() is None:
                        avoided_until = asyncio.get_running_loop().time() + AVOIDED_S
                        self._slow_until |= {asked[slow]: avoided_until for slow in asked.keys() - done}
                    yield node, answer
        finally:
            for answer in asked:
                answer.cancel()
            await asyncio.gather(*asked, return_exceptions=True)

    def _patience_s(self, asked: Iterable[NodeId], following: NodeId) -> float:
        """How long `asked` may take until `following` is asked, too."""
        if any(map(self.distance, asked)):
            return FAR_PATIENCE_S
        return FARTHER_PATIENCE_S if self.distance(following) else NEAR_PATIENCE_S

    def _order(self, address: Address, copies: int) -> list[NodeId]:
        """This node, the placed holders, nearest first and slow ones last, their replacements, then all others that may
        have a copy.
        """
        layout, now = self.layout(), asyncio.get_running_loop().time()
        order, count = ranked(address.digest, layout, copies), layout.wanted_copies(copies)
        near_first = sorted(
            order[:count], key=lambda node: (self._slow_until.get(node, now) > now, self.distance(node))
        )
        others = sorted(self.peers.alive() | layout.keeping)
        return list(dict.fromkeys((self.node, *near_first, *order[count:], *others)))

    async def _get(self, node: NodeId, address: Address, verify: bool) -> bytes | bytearray:
        if node == self.node:
            return await self.store.get(address, verify=verify)
        request = FetchChunk(address.digest)
        reply, data = await self.peers.fetch_bytes(node, request, size_max=SEALED_BYTES_MAX, timeout_s=FETCH_TIMEOUT_S)
        assert isinstance(reply, ChunkFollows)
        if verify and await asyncio.to_thread(Address.of, data) != address:
            raise ChunkCorrupt(str(address), node.short)
        return data

    def _look_again(self, nodes: Sequence[NodeId], address: Address, *, owed: bool = True) -> None:
        """Let holders check their copies in the background. `owed`: they should get one."""
        for node in nodes:
            if node != self.node:
                task = asyncio.create_task(self._ask_check(node, address, owed), name=f"check-{str(address)[:8]}")
                self._checks.add(task)
                task.add_done_callback(self._checks.discard)
            elif owed:
                self.missed(address, node)

    async def _ask_check(self, node: NodeId, address: Address, owed: bool) -> None:
        try:
            answer = await self.peers.call(node, CheckChunk(address.digest), timeout_s=CHECK_TIMEOUT_S)
        except DfsError:
            return
        assert isinstance(answer, ChunkChecked)
        if answer.damaged:
            self._damaged(node, address, "a damaged copy was found and set aside")
        if owed and not answer.held:
            self.missed(address, node)

    async def close(self) -> None:
        """Stop the background requests."""
        await self.late.close()
        for task in list(self._checks):
            task.cancel()
        await asyncio.gather(*self._checks, return_exceptions=True)


class _Sent:
    """One chunk while it is sent to its holders."""

    def __init__(self, parcel: OutgoingChunk, tally: WriteQuorum, as_of: int) -> None:
        self.address, self.data, self.enough = parcel
        self.tally = tally
        self.placed = Placed(self.address, len(self.data), as_of=as_of)
        self.unsynced: set[NodeId] = set()  # holders with an unsynced copy
        self.passer: NodeId | None = None  # the holder that sends it to the others

    @property
    def is_safe(self) -> bool:
        return self.tally.is_enough

    def count_copies(self) -> None:
        """Count the durable copies, and tell the store when they are enough."""
        self.placed.holders = set(self.tally.holding)
        if self.is_safe and not self.enough.done():
            self.enough.set_result(self.placed)


class _Spreading:
    """The sends of some chunks. Each holder gets its chunks together."""

    def __init__(
        self,
        chunks: ChunkManager,
        parcels: Sequence[OutgoingChunk],
        known: Mapping[NodeId, set[Address]],
        needed: int,
        as_of: int,
        copies: int,
        whole: memoryview | None,
    ) -> None:
        self._chunks, self._known, self._needed, self._as_of = chunks, known, needed, as_of
        self._whole, self._number = whole, copies
        self._layout = chunks.layout()
        self._copies = self._layout.wanted_copies(copies)
        self._all: list[_Sent] = []
        plans = chunks.plans((parcel.address for parcel in parcels), needed, copies)
        for parcel in parcels:
            order, copies = plans[parcel.address]
            self._all.append(_Sent(parcel, WriteQuorum(order, copies=copies, needed=needed), as_of))
        self._sends: dict[asyncio.Task[bool], tuple[NodeId, Sequence[_Sent]]] = {}

    async def run(self, *, hurry: bool) -> None:
        """As `ChunkManager.spread`."""
        chunks = self._chunks
        patience = ReconnectWait(chunks.peers)
        try:
            while True:
                self._send(hurry=hurry)
                hurry = True  # the next nodes replace failed ones
                for each in self._all:
                    each.count_copies()
                if self._sends:
                    await self._next_answers()
                elif not (unsafe := [each for each in self._all if not each.is_safe]):
                    break
                elif any(each.unsynced for each in unsafe):
                    self._settle(unsafe)
                elif await patience.pays(frozenset().union(*map(self._lost, unsafe))):
                    for each in unsafe:
                        order = chunks.orders([each.address], self._number)[each.address]
                        again = [node for node in order if _may_take(each.tally, node)]
                        each.tally.again(again)
                else:
                    break
        finally:
            for task in self._sends:
                task.cancel()
            await finished(asyncio.gather(*self._sends, return_exceptions=True))  # they use the data
        for each in self._all:
            self._finish(each)

    def _finish(self, one: _Sent) -> None:
        placed = one.placed
        placed.late = frozenset(one.unsynced)
        placed.everywhere = len(placed.holders) >= self._copies
        if not one.enough.done():
            one.enough.set_exception(self._chunks.not_enough(one.tally, self._layout))
        if placed.holders:
            passed = one.passer in placed.holders  # to all but this node
            for node in holders(one.address.digest, self._layout, self._number):
                if node not in placed.holders | placed.late and (not passed or node == self._chunks.node):
                    self._chunks.missed(one.address, node)

    def _send(self, *, hurry: bool) -> None:
        """Send each chunk to the nodes that should have it now. Without `hurry`, only this node and the best others
        sync it at once.
        """
        outgoing: dict[tuple[NodeId, bool, bool], list[_Sent]] = {}
        for each in self._all:
            taken = each.tally.take()
            if taken and each.tally.copies < self._copies:
                each.passer = next((node for node in reversed(taken) if self._may_pass(node, each)), None)
            later = () if hurry else sorted(taken, key=lambda node: node != self._chunks.node)[self._needed :]
            for node in taken:
                if each.address in self._known.get(node, ()):
                    each.tally.succeed(node)
                else:
                    each.placed.sent += len(each.data)
                    outgoing.setdefault((node, node in later, node == each.passer), []).append(each)
        for (node, is_later, passes), parcels in outgoing.items():
            for part in self._together(node, parcels, later=is_later):
                sending = asyncio.create_task(self._put(node, part, later=is_later, pass_on=passes))
                self._sends[sending] = node, part

    def _may_pass(self, node: NodeId, one: _Sent) -> bool:
        peers = self._chunks.peers
        here = node == self._chunks.node or one.address in self._known.get(node, ())
        return not here and peers.protocol(node) >= PASSED_ON

    def _together(self, node: NodeId, parcels: Sequence[_Sent], *, later: bool) -> Iterable[Sequence[_Sent]]:
        """The chunks that are sent to `node` with one message, or written here at once."""
        if node == self._chunks.node:
            return [parcels]
        if later or self._chunks.peers.protocol(node) < CHUNKS_TOGETHER:
            return [[parcel] for parcel in parcels]
        return _parts(parcels, lambda parcel: len(parcel.data))

    async def _next_answers(self) -> None:
        needs_more = [each for each in self._all if each.unsynced and not each.is_safe]
        done, _ = await asyncio.wait(
            self._sends, return_when=asyncio.FIRST_COMPLETED, timeout=SETTLE_AFTER_S if needs_more else None
        )
        if not done:
            self._settle(needs_more)
        for task in done:
            node, parcels = self._sends.pop(task)
            error = task.exception()
            if error is not None and not isinstance(error, DfsError):
                raise error
            for parcel in parcels:
                if isinstance(error, DfsError):
                    parcel.tally.fail(node, error)
                elif task.result():
                    parcel.tally.succeed(node)
                else:
                    parcel.unsynced.add(node)

    async def _put(self, node: NodeId, parcels: Sequence[_Sent], *, later: bool, pass_on: bool) -> bool:
        """Send chunks to `node` until they are durable. False: they will be synced later. PeerError, StoreError."""
        if node == self._chunks.node:
            await self._chunks.fence.reach(self._as_of)
            if len(parcels) == 1:  # never verified: the data was just hashed
                await self._chunks.store.put(parcels[0].address, parcels[0].data, verify=False)
            else:
                together = [(parcel.address, parcel.data) for parcel in parcels]
                await self._chunks.store.put_many(together, verify=False)
            return True
        request: Message
        data: Buffer
        if len(parcels) == 1:
            data = parcels[0].data
            request = StoreChunk(parcels[0].address.digest, len(data), self._as_of, later, pass_on, self._number)
        else:
            if self._whole is not None and len(parcels) == len(self._all):
                data = self._whole
            else:
                data = await asyncio.to_thread(b"".join, [parcel.data for parcel in parcels])
            addresses = b"".join(parcel.address.digest for parcel in parcels)
            sizes = [len(parcel.data) for parcel in parcels]
            request = StoreChunks(addresses, sizes, len(data), self._as_of, pass_on, self._number)
        reply = await self._chunks.peers.send_bytes(node, request, data, timeout_s=SEND_TIMEOUT_S)
        return not isinstance(reply, Stored) or reply.durable

    def _settle(self, parcels: Sequence[_Sent]) -> None:
        """Let holders sync their copies now, since they are needed."""

        async def settle(node: NodeId, parcel: _Sent) -> bool:
            if not await self._chunks.late.settle(node, parcel.address, self._as_of):
                raise ChunkNotFound(str(parcel.address), f"{node.short} has lost it")
            return True

        for parcel in parcels:
            for node in sorted(parcel.unsynced):
                self._sends[asyncio.create_task(settle(node, parcel))] = node, [parcel]
            parcel.unsynced.clear()

    def _lost(self, one: _Sent) -> frozenset[NodeId]:
        """Nodes that could take the chunk but are unreachable, or were lost while it was sent."""
        return frozenset(member.node for member in self._layout.storing() if _may_take(one.tally, member.node))
