"""Repair: making missing copies, moving copies after layout changes, and deleting misplaced ones.

The leader's audit compares the inventories of all nodes with the catalog and tells each node which chunks it lacks. The
node fetches them itself, since it knows its free space and bandwidth. Stores and reads also report missing copies;
those of absent holders are sent when the holders return.

There are two workers and one queue on disk, sorted by the number of copies. `Resync` handles chunks with fewer copies
than wanted and does not rest. `Rebalance` handles complete chunks in the wrong place, then deletes misplaced copies.
Each can be paused and paced; both share the cluster's limit `repair_bytes_s`. Failed items wait for 1 s to 15 min, or
until a peer returns. Vaults do all of this, too, since it needs no secrets.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from dfs_core.encoding.peer_messages import (
    BAD,
    GOOD,
    MISSING,
    AskChunks,
    ChunksConfirmed,
    ChunksHeld,
    ConfirmChunks,
    StoreChunk,
    StoreChunks,
)
from dfs_core.encoding.space_messages import AskRelied
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, DfsError, PeerError, StaleLayout, StoreError
from dfs_core.limits import (
    CHUNK_BYTES_DEFAULT,
    CONFIRM_CHUNKS_MAX,
    COPIES_MAX,
    KIB,
    MIB,
    MOVED_WINDOW_BYTES,
    RESYNC_BACKOFF_S_MAX,
    RESYNC_BACKOFF_S_MIN,
)
from dfs_core.model.ids import Address, NodeId
from dfs_core.model.layout import Layout
from dfs_core.model.placement import holders
from dfs_core.replication.chunks.budget import Bandwidth, Budget
from dfs_core.replication.chunks.manager import ASK_TIMEOUT_S, CHUNKS_TOGETHER, SEND_TIMEOUT_S, ChunkManager
from dfs_core.replication.chunks.pins import LEAVE_S, ask_all
from dfs_core.replication.chunks.verify import AddressLocks
from dfs_core.replication.log.context import NodeContext
from dfs_core.replication.log.members import MemberList
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.store.base import ChunkStore, intact
from dfs_core.store.node_state import COPIES_UNKNOWN, Item, ResyncQueue

_log = logging.getLogger(__name__)


ARRIVED_MAX = 65_536  # items that are not on disk yet; the audit finds the others again

LOOK_S = 0.5  # between checks of a queue in which everything waits


class PendingCopies:
    """The queue of missing copies, and items that are not in it yet.

    Stores and reads add items without waiting; they are written to disk a moment later. The leader's audit is answered
    only after its items are on disk.
    """

    def __init__(self, context: NodeContext, queue: ResyncQueue, length: Callable[[int], None]) -> None:
        """`length` is called with the number of items after each change."""
        self._node, self._clock, self._queue, self._length = context.node, context.clock, queue, length
        self._arrived: dict[Item, int] = {}  # with the known copies; ordered for simulations
        self._returned: dict[NodeId | None, None] = {None: None}  # after a start, everything is tried once
        self._sourceless: dict[NodeId, None] = {}  # holders that wait for a chunk that nobody had
        self._wakes: list[asyncio.Event] = []
        self._flushing = asyncio.Lock()
        self.returns = 0  # how often a peer has returned, to repeat attempts that began before that

    # -- events

    def owe(self, address: Address, holder: NodeId, copies: int = COPIES_UNKNOWN) -> None:
        """Note that `holder` lacks its copy of this chunk, of which this many others are known.

        Written to disk later.
        """
        if len(self._arrived) < ARRIVED_MAX:
            self._arrived[address, holder] = copies
        self._wake()

    async def owe_here(self, addresses: Sequence[Address], copies: Sequence[int]) -> None:
        """This node lacks these chunks; the values are the known copies. Durable on return.

        StoreError, StoreFull: some are not written.
        """
        for number in sorted(set(copies)):
            items = [(address, self._node) for address, known in zip(addresses, copies, strict=True) if known == number]
            await asyncio.to_thread(self._queue.add_all, items, self._clock.wall(), min(number, COPIES_MAX))
        self._tell_length()
        self._wake()

    def returned(self, peer: NodeId) -> None:
        """A peer is back: its items, and those that need a source, are due now."""
        self._returned |= dict.fromkeys((peer, self._node, *self._sourceless))
        self._sourceless.clear()
        self.returns += 1
        self._wake()

    def hurry(self) -> None:
        """All items are due now."""
        self._returned[None] = None
        self.returns += 1
        self._wake()

    # -- for the workers

    def listen(self) -> asyncio.Event:
        """An event for one worker, which is set when there may be work."""
        event = asyncio.Event()
        self._wakes.append(event)
        return event

    async def wait(self, event: asyncio.Event) -> None:
        """Wait for this event, for a short time at most, since items become due by themselves."""
        with suppress(TimeoutError):
            async with asyncio.timeout(LOOK_S):
                await event.wait()

    async def flush(self) -> None:
        """Write new items to the queue. StoreError, StoreFull: they are kept and written later."""
        async with self._flushing:
            while self._returned:
                returned = next(iter(self._returned))
                await asyncio.to_thread(self._queue.hurry, returned, self._clock.wall())
                self._returned.pop(returned, None)
            for copies in sorted(set(self._arrived.values())):
                arrived = [item for item, known in self._arrived.items() if known == copies]
                await asyncio.to_thread(self._queue.add_all, arrived, self._clock.wall(), copies)
                for item in arrived:  # after writing, so that a full disk loses nothing
                    self._arrived.pop(item, None)
            self._tell_length()

    async def take(self, limit: int, least: int, most: int) -> list[Item]:
        """The next items of chunks with this many copies. Return each with `done`, `failed` or `give_back`."""
        if not self.length(least, most):  # mostly: an idle node should need no threads and no queries
            return []
        return await asyncio.to_thread(self._queue.take, self._clock.wall(), limit, least, most)

    async def done(self, items: Sequence[Item]) -> None:
        """These items are finished."""
        await asyncio.to_thread(self._queue.done, items)
        self._tell_length()

    async def failed(self, item: Item, error: str, returns: int, *, sourceless: bool = False) -> None:
        """The item failed. `returns`: the value of `self.returns` when it began.

        `sourceless`: no node had the chunk, so it is tried again when any peer returns.
        """
        address, holder = item
        if sourceless:
            self._sourceless[holder] = None
        _log.debug("chunk %s for %s waits: %s", address.short, holder.short, error)
        await asyncio.to_thread(self._queue.failed, address, holder, self._clock.wall(), error)
        if returns != self.returns:  # after the flush, which may have made other items due
            self._returned[holder] = None
            self._wake()

    async def postpone(self, holder: NodeId, error: str, returns: int) -> None:
        """This holder is away: all its items wait for it, and hold up no others. `returns`: as for `failed`."""
        _log.debug("what %s lacks waits: %s", holder.short, error)
        await asyncio.to_thread(self._queue.postpone, holder, self._clock.wall(), error)
        if returns != self.returns:
            self._returned[holder] = None
            self._wake()

    async def forget(self, addresses: Sequence[Address]) -> None:
        """These chunks are deleted everywhere. Otherwise a node that is slower, or holds them, would give them back."""
        gone = frozenset(addresses)
        for item in [item for item in self._arrived if item[0] in gone]:
            del self._arrived[item]
        if self.length():
            await asyncio.to_thread(self._queue.forget, addresses)
            self._tell_length()

    def give_back(self, items: Sequence[Item]) -> None:
        """Nobody works on these items any more. Finished ones are ignored."""
        self._queue.give_back(items)

    async def oldest_s(self, least: int, most: int) -> float:
        """The age of the oldest item of chunks with this many copies; -1: there is none."""
        if not self.length(least, most):
            return -1.0
        oldest = await asyncio.to_thread(self._queue.oldest, self._clock.wall(), least, most)
        return -1.0 if oldest is None else oldest

    def length(self, least: int = 0, most: int = COPIES_MAX) -> int:
        """The number of items of chunks with this many copies in the queue."""
        return self._queue.length(least, most)

    def _tell_length(self) -> None:
        self._length(self._queue.length())

    def _wake(self) -> None:
        for event in self._wakes:
            event.set()


class Mover:
    """Moves one chunk: fetches it for this node, or sends it to another one. Can be cancelled and repeated.

    All data is compared with its address and counts for the cluster's repair limit.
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
        """`restored` is called with each chunk that was fetched for this node, and its size.

        `referenced` returns which chunks the catalog refers to; all of them on nodes without a catalog.
        """
        self.node, self._peers, self._members = context.node, context.peers, context.members
        self._store, self._chunks, self._bandwidth = store, chunks, bandwidth
        self._restored, self._referenced = restored, referenced
        self._window = Budget(MOVED_WINDOW_BYTES)
        self._size_bytes = CHUNK_BYTES_DEFAULT  # of the last chunk, as an estimate for the next
        self._alone_until: dict[NodeId, float] = {}  # nodes that could not take many chunks together

    async def settle(self, address: Address, holder: NodeId) -> int:
        """Ensure that the holder has the chunk, if it should. Returns the number of bytes moved.

        DfsError: it is not possible now. Nothing is deleted; a damaged copy of this node is moved to quarantine first.
        """
        member = self._members.member(holder)
        if member is None or not member.placed:
            return 0
        guess = self._size_bytes
        await self._window.take(guess)
        try:
            return await (self._restore(address) if holder == self.node else self._hand_over(address, holder))
        except (ChunkNotFound, ChunkCorrupt, PeerError) as error:
            # A vault has no catalog. It forgets what no node has: if that is needed, the audit tells its holder.
            here = self._members.member(self.node)
            vault_forgets = isinstance(error, ChunkNotFound) and here is not None and here.role == "vault"
            if (await self._referenced([address]))[0] and not vault_forgets:
                raise
            return 0  # collected meanwhile
        finally:
            self._window.give_back(guess)

    async def restore_small(self, addresses: Sequence[Address]) -> dict[Address, int]:
        """Fetch small chunks that this node lacks, many with one message, and sync them together.

        Returns the sizes of those that are here now. `settle` does the same for the others, or tells what is wrong.
        """
        member = self._members.member(self.node)
        if not addresses or member is None or not member.placed or not self._takes_many(self.node):
            return {}
        room = self._room()
        await self._window.take(room)
        try:
            there = await self._store.which_here(addresses)
            absent = [address for address, is_there in zip(addresses, there, strict=True) if not is_there]
            await self._bandwidth.take(room)
            size = 0
            try:
                found = await self._chunks.fetch_small(absent, room)
                size = sum(map(len, found.values()))
            finally:
                self._bandwidth.give_back(room - size)
            await self._store.put_many(list(found.items()), verify=False)
        except StoreError:
            self._avoid(self.node)
            return {}
        finally:
            self._window.give_back(room)
        for address, data in found.items():
            self._restored(address, len(data))
        return {address: len(data) for address, data in found.items()}

    async def hand_over_small(self, items: Sequence[Item]) -> dict[Item, int]:
        """Give other nodes their copies: each is asked once which it lacks, and gets small chunks with one message.

        Returns the bytes sent for those that are there now. `settle` does the same for the others, or tells what is
        wrong.
        """
        owed: dict[NodeId, list[Address]] = {}
        for address, holder in items:
            member = self._members.member(holder)
            if holder != self.node and member is not None and member.placed:
                owed.setdefault(holder, []).append(address)
        settled: dict[Item, int] = {}
        for holder, addresses in owed.items():
            if self._chunks.distance(holder):
                del addresses[FAR_TOGETHER:]
            answer = await self._chunks.held_by(addresses, [holder], self._chunks.fence.newest)
            if holder in answer:
                settled |= {(address, holder): 0 for address in answer[holder]}
                lacking = [address for address in addresses if address not in answer[holder]]
                settled |= {(address, holder): size for address, size in (await self._send(holder, lacking)).items()}
        return settled

    async def _send(self, holder: NodeId, addresses: Sequence[Address]) -> dict[Address, int]:
        """Send those that are small, intact and here. Returns their sizes."""
        if self._peers.protocol(holder) < CHUNKS_TOGETHER or not self._takes_many(holder):
            return {}
        room = min(self._room(), FAR_TOGETHER_BYTES if self._chunks.distance(holder) else TOGETHER_BYTES)
        await self._window.take(room)
        try:
            found = await self._store.get_many(addresses, room)
            parts = await asyncio.to_thread(intact, addresses, found)
            sizes = {address: len(part) for address, part in zip(addresses, parts, strict=True) if part}
            size = sum(sizes.values())
            if sizes:
                await self._bandwidth.take(size)
                digests = b"".join(address.digest for address in sizes)
                request = StoreChunks(digests, list(sizes.values()), size, self._chunks.fence.newest)
                await self._peers.send_bytes(holder, request, b"".join(parts), timeout_s=SEND_TIMEOUT_S)
        except DfsError:
            self._avoid(holder)
            return {}
        finally:
            self._window.give_back(room)
        return sizes

    def is_away(self, node: NodeId) -> bool:
        """Whether this other node cannot be reached."""
        return node != self.node and node not in self._peers.alive()

    def _takes_many(self, node: NodeId) -> bool:
        return self._alone_until.get(node, 0.0) <= asyncio.get_running_loop().time()

    def _avoid(self, node: NodeId) -> None:
        """It is full, for example: for a while it gets chunks one by one, with a pause after each failure."""
        self._alone_until[node] = asyncio.get_running_loop().time() + ALONE_S

    def _room(self) -> int:
        """The bytes that may move together: at most what may move in a second."""
        return min(TOGETHER_BYTES, self._bandwidth.limit or TOGETHER_BYTES)

    def pace_in_words(self) -> str:
        """The reason for waiting, for users. Empty if there is none."""
        limit = self._bandwidth.limit
        return f"at most {limit:,} bytes a second" if limit else ""

    async def _restore(self, address: Address) -> int:
        """Replace this node's missing or damaged copy."""
        await self._store.settle([address])  # one that was never synced can be read, but does not count
        try:
            await self._store.get(address)
        except ChunkCorrupt:
            await self._store.quarantine(address)
        except ChunkNotFound:
            if await self._take_back(address):
                return 0
        else:
            return 0
        data = await self._fetch(address, elsewhere=True)
        await self._store.put(address, data, verify=False)
        self._restored(address, len(data))
        return len(data)

    async def _take_back(self, address: Address) -> bool:
        """Store a chunk again that this vault was ordered to delete and still holds. False: there is none."""
        try:
            held = await self._store.recall(address)
        except (ChunkNotFound, ChunkCorrupt):
            return False
        await self._store.put(address, held, verify=False)
        return True

    async def _hand_over(self, address: Address, holder: NodeId) -> int:
        reply = await self._peers.call(
            holder, AskChunks(address.digest, self._chunks.fence.newest), timeout_s=ASK_TIMEOUT_S
        )
        assert isinstance(reply, ChunksHeld)
        if reply.held == b"\x01":
            return 0
        data = await self._fetch(address, elsewhere=False)
        request = StoreChunk(address.digest, len(data), self._chunks.fence.newest)
        await self._peers.send_bytes(holder, request, data, timeout_s=SEND_TIMEOUT_S)
        return len(data)

    async def _fetch(self, address: Address, *, elsewhere: bool) -> bytes | bytearray:
        """The chunk, within the limit. Its size is known only afterwards."""
        guess = self._size_bytes
        await self._bandwidth.take(guess)
        size = 0
        try:
            data = await self._chunks.fetch(address, elsewhere=elsewhere)
            size = self._size_bytes = len(data)
        finally:
            self._bandwidth.give_back(guess - size)
        return data


AT_ONCE = 8  # chunks that each worker moves at the same time …

TOGETHER = 512  # … unless they are small: so many are asked for or offered with one message

TOGETHER_BYTES = 4 * MIB

FAR_TOGETHER, FAR_TOGETHER_BYTES = 64, 128 * KIB  # for far nodes: what somebody waits for needs the line, too

ALONE_S = 60.0


class Resync:
    """The worker that makes missing copies."""

    name = "resync"

    def __init__(self, *, owed: PendingCopies, mover: Mover, members: MemberList) -> None:
        self._owed, self._mover, self._members = owed, mover, members
        self.figures = WorkerStats()
        self._wake = owed.listen()

    def _copies(self) -> tuple[int, int]:
        """The smallest and the largest number of copies of the chunks that this worker handles."""
        return 0, self._members.layout.wanted_copies() - 1

    async def step(self) -> bool:
        """Write new items to the queue, then process the next few. As `Worker.step`."""
        self._wake.clear()
        await self._owed.flush()
        await self._count()
        items = await self._owed.take(TOGETHER, *self._copies())
        if items:
            await work_off(items, self._owed, self._mover, self.figures)
            await self._count()
        return bool(items)

    async def wait(self) -> None:
        """Wait for new items or for a peer that returns, for a short time at most."""
        await self._owed.wait(self._wake)

    async def _count(self) -> None:
        self.figures.waiting = self._owed.length(*self._copies())
        self.figures.oldest_s = await self._owed.oldest_s(*self._copies())
        self.figures.detail = self._mover.pace_in_words()


async def work_off(items: list[Item], owed: PendingCopies, mover: Mover, figures: WorkerStats) -> None:
    """Settle those of these items together that can be, and the next few others. Failed ones stay in the queue.

    StoreError, StoreFull: some results could not be written, so these items are repeated.
    """
    returns = owed.returns
    try:
        settled: dict[Item, int] = {}
        if len(items) > AT_ONCE:
            restored = await mover.restore_small([address for address, holder in items if holder == mover.node])
            settled = {(address, mover.node): size for address, size in restored.items()}
            settled |= await mover.hand_over_small(items)
        if settled:
            await owed.done(list(settled))
            figures.done += len(settled)
            figures.done_bytes += sum(settled.values())
        others = [item for item in items if item not in settled]
        owed.give_back(others[AT_ONCE:])
        others = others[:AT_ONCE]
        outcomes = await asyncio.gather(*(_settle(item, mover) for item in others))
        done = [item for item, outcome in zip(others, outcomes, strict=True) if isinstance(outcome, int)]
        if done:
            await owed.done(done)
        away: dict[NodeId, str] = {}
        for item, outcome in zip(others, outcomes, strict=True):
            if isinstance(outcome, int):
                figures.done += 1
                figures.done_bytes += outcome
            elif mover.is_away(item[1]):
                away[item[1]] = str(outcome)
            else:
                await owed.failed(item, str(outcome), returns, sourceless=_is_sourceless(outcome, item))
        for holder, error in away.items():
            await owed.postpone(holder, error, returns)
        owed.give_back([item for item in others if item[1] in away])
    except BaseException:
        owed.give_back(items)
        raise


def _is_sourceless(error: DfsError, item: Item) -> bool:
    """Whether no reachable node had the chunk, so that waiting for its holder is useless."""
    return isinstance(error, ChunkNotFound) or (isinstance(error, PeerError) and error.node != str(item[1]))


async def _settle(item: Item, mover: Mover) -> int | DfsError:
    try:
        return await mover.settle(*item)
    except DfsError as error:
        return error


KNOWN_MAX = 131_072  # the audit reports others again

CONFIRM_TIMEOUT_S = 30.0  # time to read that many chunks from a slow disk

PATIENCE_S = 3600.0  # with full nodes that do not answer

_DOUBLINGS_MAX = 16


def check_revision(asked: int, own: int) -> None:
    """StaleLayout: the two nodes have different layouts."""
    if asked != own:
        raise StaleLayout(f"the layout here is of revision {own}, not {asked}; try again soon")


@dataclass(slots=True)
class _Known:
    """A chunk that was reported as misplaced here. `copies`: how many it needs, 0 for the setting.

    `chosen`: folders have numbers of their own, so a store that wants more copies may count on this one.
    """

    as_of: int
    since: float
    due: float
    copies: int
    chosen: bool
    attempts: int = 0


class Surplus:
    """Deletes misplaced copies of this node, after all placed holders have confirmed theirs, except for nodes that come
    and go and are away.

    The audit reports misplaced copies (ReleaseChunks). Before one is deleted, each placed holder reads its own copy
    from disk and confirms it for the layout revision of this node. Then, holding the lock of the address, this node
    checks that its revision is still the same. Without this, two nodes with different revisions could each rely on the
    other one and both delete their copy.

    `as_of` is the log index of the node that reported the copy. Holders confirm only after they have deleted everything
    condemned up to it, so an older verdict cannot delete a confirmed copy afterwards. Holders without a copy get one
    first. Copies that cannot be confirmed are tried again after 1 s to 15 min. The list is in memory only, since the
    audit reports them again after a restart.

    **Folders with numbers of their own.** A report may be older than a larger number, and a store with a larger number
    may have counted this copy. So right before the deletion, all full nodes are asked whether the chunk still needs no
    more copies, and whether one of their stores counts on them (`chunks/pins.py`). If one objects, the report is
    forgotten: the audit knows better soon. A node that has not answered for an hour is not waited for.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        store: ChunkStore,
        locks: AddressLocks,
        newest: Callable[[], int],
        owe: Callable[[Address, NodeId, int], None],
        referenced: Callable[[Sequence[Address]], Awaitable[list[bool]]],
        chunks: ChunkManager,
    ) -> None:
        """`newest()`: the newest known verdict (`Fence.newest`). `owe` is called for each holder without its copy, with
        the number of copies.

        `referenced` returns which chunks the catalog refers to. Vaults have no catalog and treat all as referenced, as
        the leader reported.
        """
        self._node, self._peers, self._members = context.node, context.peers, context.members
        self._clock, self._store, self._locks = context.clock, store, locks
        self._newest, self._owe, self._referenced, self._chunks = newest, owe, referenced, chunks
        self._known: dict[Address, _Known] = {}

    def release(self, addresses: Sequence[Address], as_of: int, copies: bytes = b"") -> None:
        """These chunks were reported as misplaced here, as of the log index `as_of`. `copies`: as in ReleaseChunks."""
        now = self._clock.now()
        for address, wanted in zip(addresses, copies or bytes(len(addresses)), strict=True):
            known = self._known.get(address)
            if known is not None:
                known.as_of, known.copies, known.chosen = max(known.as_of, as_of), wanted, bool(copies)
            elif len(self._known) < KNOWN_MAX:
                self._known[address] = _Known(as_of, now, now, wanted, bool(copies))

    def hurry(self) -> None:
        """Try all waiting ones again now."""
        now = self._clock.now()
        for known in self._known.values():
            known.due = now

    @property
    def length(self) -> int:
        return len(self._known)

    @property
    def oldest_s(self) -> float:
        """The age of the oldest report; -1: there is none."""
        first = next(iter(self._known.values()), None)
        return -1.0 if first is None else self._clock.now() - first.since

    @property
    def is_due(self) -> bool:
        """Whether some can be tried now."""
        now = self._clock.now()
        return any(known.due <= now for known in self._known.values())

    async def step(self) -> list[Address]:
        """Try the next few. Returns the deleted ones. StoreError: the own store cannot be used."""
        now, layout = self._clock.now(), self._members.layout
        chosen = [address for address, known in self._known.items() if known.due <= now][:CONFIRM_CHUNKS_MAX]
        chosen = await self._still_surplus(chosen, layout)
        if not chosen:
            return []
        placed = {address: holders(address.digest, layout, self._known[address].copies) for address in chosen}
        found = await self._confirm(placed, layout.revision)
        safe = [address for address in chosen if self._is_safe(address, placed[address], found, layout)]
        until = self._clock.now() + LEAVE_S / 2
        unneeded = await self._unneeded(safe)
        deleted = []
        for address in chosen:
            if address in unneeded and await self._delete(address, layout, until):
                deleted.append(address)
                self._known.pop(address, None)
            else:
                self._wait(address)
        return deleted

    async def _unneeded(self, addresses: Sequence[Address]) -> set[Address]:
        """Those on which no store counts and that need no more copies, as all full nodes say."""
        asked = [address for address in addresses if self._known[address].chosen]
        unneeded = set(addresses).difference(asked)
        if not asked:
            return unneeded
        request = AskRelied(
            b"".join(address.digest for address in asked), bytes(self._known[address].copies for address in asked)
        )
        insists = self._clock.now() - min(self._known[address].since for address in asked) > PATIENCE_S
        try:
            agreed = await ask_all(self._chunks, request, insists=insists)
        except DfsError:
            return unneeded
        for address, is_agreed in zip(asked, agreed, strict=True):
            if is_agreed:
                unneeded.add(address)
            else:
                self._known.pop(address, None)
        return unneeded

    async def _still_surplus(self, addresses: Sequence[Address], layout: Layout) -> list[Address]:
        """The chunks that are still here and referenced, but not placed here. The others are dropped."""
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
        """The answers of all placed holders for each chunk, without those that do not answer."""
        asked: dict[NodeId, list[Address]] = {}
        for address, nodes in placed.items():
            for node in nodes:
                asked.setdefault(node, []).append(address)
        found: dict[tuple[NodeId, Address], int] = {}
        for node, addresses in sorted(asked.items()):
            known = [self._known[address] for address in addresses]
            as_of = max([self._newest(), *(each.as_of for each in known)])
            copies = bytes(each.copies for each in known) if any(each.copies for each in known) else b""
            request = ConfirmChunks(b"".join(address.digest for address in addresses), revision, as_of, copies)
            try:
                reply = await self._peers.call(node, request, timeout_s=CONFIRM_TIMEOUT_S)
            except DfsError:
                continue
            assert isinstance(reply, ChunksConfirmed)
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
        """Whether all holders have confirmed their copies. Missing ones are queued."""
        states = {
            node: found.get((node, address)) for node in placed if node not in layout.guests or (node, address) in found
        }
        verified = sum(state == GOOD for state in states.values())
        copies = layout.wanted_copies(self._known[address].copies)
        if verified < max(1, copies, len(states)):  # 1: the copy here may be the last one
            for node, state in states.items():
                if state in (MISSING, BAD):
                    self._owe(address, node, verified + 1)
            return False
        return True

    async def _delete(self, address: Address, layout: Layout, until: float) -> bool:
        """Delete the copy here. False: the layout has changed, or it is later than `until`, as long as others wait."""
        async with self._locks.hold(address):
            try:
                check_revision(layout.revision, self._members.revision)
            except StaleLayout:
                return False
            known = self._known.get(address)
            is_late = known is None or (known.chosen and self._clock.now() > until)
            return not is_late and await self._store.delete(address)

    def _wait(self, address: Address) -> None:
        known = self._known.get(address)
        if known is not None:
            wait_s = min(RESYNC_BACKOFF_S_MIN * 2 ** min(known.attempts, _DOUBLINGS_MAX), RESYNC_BACKOFF_S_MAX)
            known.attempts += 1
            known.due = self._clock.now() + wait_s


class Rebalance(Resync):
    """The worker that moves complete chunks to their new holders after a layout change."""

    name = "rebalance"

    def __init__(self, *, owed: PendingCopies, mover: Mover, surplus: Surplus, members: MemberList) -> None:
        super().__init__(owed=owed, mover=mover, members=members)
        self._surplus = surplus

    def _copies(self) -> tuple[int, int]:
        return self._members.layout.wanted_copies(), COPIES_MAX

    async def step(self) -> bool:
        """Move the next few chunks. If none is due, delete the next few misplaced copies. As `Worker.step`."""
        if await super().step():
            return True
        if not self._surplus.is_due:
            return False
        deleted = await self._surplus.step()
        self.figures.done += len(deleted)
        if deleted:
            _log.info("released %d copies that every placed holder has confirmed", len(deleted))
        await self._count()
        return True

    def wake(self) -> None:
        """There may be more copies to delete."""
        self._wake.set()

    async def _count(self) -> None:
        await super()._count()
        figures, surplus = self.figures, self._surplus
        figures.waiting += surplus.length
        figures.oldest_s = max(figures.oldest_s, surplus.oldest_s)
        if surplus.length:
            waits = f"{surplus.length:,} copies to release once their holders confirm theirs"
            figures.detail = "; ".join(filter(None, (figures.detail, waits)))
