"""The queue of the missing copies that a node makes next.

The queue is small and only in memory, so a repair that waits writes nothing. No item needs to survive: the leader's
audit finds every missing copy again, and the node that lacks it requests it (`repair_requests.py`).
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import islice

from dfs_core.errors import ChunkNotFound, DfsError, PeerError
from dfs_core.limits import COPIES_MAX, RESYNC_BACKOFF_S_MAX, RESYNC_BACKOFF_S_MIN
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.log.node_context import NodeContext

_log = logging.getLogger(__name__)

Item = tuple[Address, NodeId]  # a chunk, and the holder that lacks its copy

ITEMS_MAX = 15_000

COPIES_UNKNOWN = 1  # treated like a chunk with a single copy

_DOUBLINGS_MAX = 16


def backoff_s(attempts: int) -> float:
    """Return the delay before the next attempt at a repair that had failed `attempts` times before the last one."""
    return min(RESYNC_BACKOFF_S_MIN * 2.0 ** min(attempts, _DOUBLINGS_MAX), RESYNC_BACKOFF_S_MAX)


@dataclass(slots=True)
class _Entry:
    copies: int
    added_at: float
    attempts: int = 0


class PendingCopies:
    """The missing copies that this node is about to make, those of the chunks with the fewest copies first.

    An item is due, or taken by a worker, or waiting after a failure. Arguments `least` and `most` select the items by
    the number of copies that exist of their chunks.
    """

    def __init__(self, context: NodeContext, length: Callable[[int], None]) -> None:
        """Create an empty queue. `length` is called with the number of missing copies after each change."""
        self._node, self._clock, self._length = context.node, context.clock, length
        self._entries: dict[Item, _Entry] = {}
        # Ordered sets, by number of copies.
        self._by_age: list[dict[Item, None]] = [{} for _ in range(COPIES_MAX + 1)]
        self._due: list[dict[Item, None]] = [{} for _ in range(COPIES_MAX + 1)]
        self._first: set[Item] = set()  # these go before the other due items with their number of copies
        self._waiting: dict[Item, float] = {}  # when each is due again
        self._own: Counter[int] = Counter()  # the items for this node, by number of copies
        self._backlog: Mapping[int, int] = {}
        self._sourceless: set[NodeId] = set()  # holders waiting for a chunk that no reachable node had
        self._is_postponed = False
        self._wakes: list[asyncio.Event] = []
        self.next_due_at = math.inf  # no waiting item is due before this time
        self.returns = 0  # counts peer returns, so that attempts which began before one are retried

    # -- events

    def add(self, address: Address, holder: NodeId, copies: int = COPIES_UNKNOWN, *, is_first: bool = False) -> None:
        """Queue a repair because `holder` lacks its copy of a chunk. `copies` is the number of other known copies.

        An item that is already queued keeps its backoff. In a full queue, the item replaces one that waits or is less
        urgent, or else is dropped. With `is_first`, it goes before the others that have as many copies.
        """
        item, copies = (address, holder), min(copies, COPIES_MAX)
        entry = self._entries.get(item)
        if entry is None:
            if len(self._entries) >= ITEMS_MAX and not self._evict(copies):
                return
            self._insert(item, _Entry(copies, self._clock.now()))
            self._due[copies][item] = None
        elif entry.copies != copies:
            if item in self._due[entry.copies]:
                del self._due[entry.copies][item]
                self._due[copies][item] = None
            self._detach(item)
            entry.copies = copies
            self._insert(item, entry)
        if is_first:
            self._first.add(item)
        self._changed()

    def set_backlog(self, backlog: Mapping[int, int]) -> None:
        """Record how many chunks this node lacks according to the leader, by their number of copies."""
        self._backlog = backlog
        self._changed()

    def peer_returned(self, peer: NodeId) -> None:
        """Retry the repairs that may succeed now that `peer` is reachable again.

        These are the repairs of copies that `peer` or this node lacks, and the repairs that failed because no reachable
        node had the chunk.
        """
        holders, self._sourceless = {peer, self._node, *self._sourceless}, set()
        self._retry([item for item in self._waiting if item[1] in holders])

    def retry_now(self) -> None:
        """Make all items due now, regardless of their backoff."""
        self._retry([*self._waiting])

    async def discard(self, addresses: Sequence[Address]) -> None:
        """Drop the items of chunks that garbage collection has deleted.

        Otherwise repair would fetch them back from a node that is slower to delete, or that has a deletion hold.
        """
        gone = frozenset(addresses)
        if items := [item for item in self._entries if item[0] in gone]:
            self.done(items)

    # -- for the workers

    def listen(self) -> asyncio.Event:
        """Return a new event for one worker, which is set whenever there may be new work."""
        event = asyncio.Event()
        self._wakes.append(event)
        return event

    def wake(self) -> None:
        """Wake the workers."""
        for event in self._wakes:
            event.set()

    def most_urgent(self, least: int, most: int) -> int | None:
        """Return the lowest number of copies among the due items, or None if no item is due."""
        if self.next_due_at <= (now := self._clock.now()):
            self._make_due([item for item, due_at in self._waiting.items() if due_at <= now])
        return next((copies for copies in range(least, most + 1) if self._due[copies]), None)

    def take(self, limit: int, least: int, most: int) -> list[Item]:
        """Take up to `limit` of the most urgent due items, those that have been due the longest first.

        The caller must hand each item back with `done`, `failed` or `requeue`.
        """
        copies = self.most_urgent(least, most)
        if copies is None:
            return []
        first = [item for item in self._due[copies] if item in self._first] if self._first else []
        items = [*islice(first or self._due[copies], limit)]
        for item in items:
            del self._due[copies][item]
        return items

    def done(self, items: Iterable[Item]) -> None:
        """Remove items from the queue, because the copies exist or are no longer needed."""
        for item in items:
            if item in self._entries:
                self._remove(item)
                self._is_postponed &= item[1] != self._node
        self._changed()

    def failed(self, item: Item, error: DfsError, returns: int, longest_s: float = RESYNC_BACKOFF_S_MAX) -> None:
        """Record that the repair `item` failed, and schedule a retry within `longest_s`.

        If no reachable node had the chunk, it is retried as soon as any peer reconnects. `returns` is the count of
        reconnections (`self.returns`) when the attempt began. If it has changed, the retry is immediate.
        """
        address, holder = item
        _log.debug("cannot copy chunk %s to %s, will retry: %s", address.short, holder.short, error)
        if isinstance(error, ChunkNotFound) or (isinstance(error, PeerError) and error.node != str(holder)):
            self._sourceless.add(holder)
        if returns != self.returns:
            self.requeue([item])
        elif item in self._entries:
            self._back_off(item, longest_s)

    def postpone(self, holder: NodeId, error: DfsError, returns: int) -> None:
        """Postpone the due repairs for `holder`, which is unreachable or full, so that they do not hold up others.

        `returns` is as for `failed`.
        """
        _log.debug("postponing the repair of missing copies on node %s: %s", holder.short, error)
        if returns == self.returns:
            self._is_postponed |= holder == self._node
            for item in [item for due in self._due for item in due if item[1] == holder]:
                self._back_off(item, RESYNC_BACKOFF_S_MAX)

    def requeue(self, items: Sequence[Item]) -> None:
        """Return taken items to the queue unprocessed. Items that are done or waiting are ignored."""
        for item in items:
            if (entry := self._entries.get(item)) is not None and item not in self._waiting:
                self._due[entry.copies][item] = None

    # -- figures

    @property
    def postponed(self) -> int:
        """The number of items for this node if it could take no chunk at the last attempt, or else 0."""
        return self._own.total() if self._is_postponed else 0

    def backlog(self, least: int, most: int) -> int:
        """Return how many chunks this node lacks according to the leader."""
        return sum(chunks for copies, chunks in self._backlog.items() if least <= copies <= most)

    def length(self, least: int = 0, most: int = COPIES_MAX) -> int:
        """Return how many copies this node still has to make, including those that it has not requested yet."""
        own = sum(self._own[copies] for copies in range(least, most + 1))
        return sum(map(len, self._by_age[least : most + 1])) + max(0, self.backlog(least, most) - own)

    def oldest_s(self, least: int, most: int) -> float:
        """Return the age of the oldest queued repair, or -1 if there is none."""
        firsts = [self._entries[next(iter(items))] for items in self._by_age[least : most + 1] if items]
        return max((self._clock.now() - entry.added_at for entry in firsts), default=-1.0)

    # -- bookkeeping

    def _insert(self, item: Item, entry: _Entry) -> None:
        self._entries[item] = entry
        self._by_age[entry.copies][item] = None
        self._own[entry.copies] += item[1] == self._node

    def _detach(self, item: Item) -> _Entry:
        entry = self._entries.pop(item)
        del self._by_age[entry.copies][item]
        self._own[entry.copies] -= item[1] == self._node
        return entry

    def _remove(self, item: Item) -> None:
        self._due[self._detach(item).copies].pop(item, None)
        self._waiting.pop(item, None)
        self._first.discard(item)

    def _evict(self, copies: int) -> bool:
        """Drop an item that waits, or one whose chunk has more than `copies`. Returns False if there is none."""
        for items in (self._waiting.keys(), *(due.keys() for due in reversed(self._due[copies + 1 :]))):
            if items:
                self._remove(next(reversed(items)))
                return True
        return False

    def _back_off(self, item: Item, longest_s: float) -> None:
        entry = self._entries[item]
        self._due[entry.copies].pop(item, None)
        due_at = self._waiting[item] = self._clock.now() + min(backoff_s(entry.attempts), longest_s)
        entry.attempts += 1
        if due_at < self.next_due_at:
            self.next_due_at = due_at
            self.wake()  # the other worker may be asleep without a time limit

    def _make_due(self, items: Sequence[Item]) -> None:
        for item in items:
            del self._waiting[item]
        self.requeue(items)
        self.next_due_at = min(self._waiting.values(), default=math.inf)

    def _retry(self, items: Sequence[Item]) -> None:
        self._make_due(items)
        self._is_postponed = False
        self.returns += 1
        self.wake()

    def _changed(self) -> None:
        self._length(len(self._entries) + max(0, sum(self._backlog.values()) - self._own.total()))
        self.wake()
