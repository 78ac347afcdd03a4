"""The leader's record of the repair work that each node has left, from which nodes request a few partitions at a time.

The record has the work by node, partition and priority. A node is told its totals when they change. When it requests
work (`repair_requests.py`), it gets the addresses that the audit has found in the partitions with its most endangered
chunks. A repair that waits costs nothing. The *priority* of a missing chunk is its number of existing copies, so the
lowest is the most urgent. Copies to delete have the priority `SURPLUS`.

The addresses are a cache of limited size, and are handed out only while the audit vouches for them (`Examiner`).
Otherwise the audit examines the partition again, which also yields the addresses for all other nodes.

Work that was handed out is handed out again only if the node asks after a delay, which doubles while the partition does
not change. Work that was never handed out goes first, so chunks that no node can supply do not hold up the others.
"""

from __future__ import annotations

import asyncio
import math
import struct
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from dfs_core.encoding.peer_messages import (
    SURPLUS,
    AskRepairs,
    PriorityCount,
    RepairsDue,
    RepairsListed,
)
from dfs_core.errors import DfsError
from dfs_core.limits import COPIES_MAX, REPAIRS_LISTED_MAX, RESYNC_BACKOFF_S_MAX
from dfs_core.model.audit.health import RepairAdvice
from dfs_core.model.ids import Address, NodeId
from dfs_core.replication.log.node_context import NodeContext

AGAIN_S = 8.0  # the delay before work is first handed out again

BATCH_PARTITIONS = 64

# Addresses, of 33 bytes each; replacing a node of 1 TiB takes a quarter of them. Beyond this limit, one batch is kept
# for each node and priority, so that the work of a paused node does not displace that of the others.
KEPT_MAX = 2**20

ANNOUNCE_S = 0.5  # the shortest time between two announcements to one node

RETRY_S = 5.0  # the delay before a node that did not respond is told again

UNEXAMINED_S = 1.0  # the delay before a node repeats a request for partitions that could not be examined

TELL_TIMEOUT_S = 5.0


_Chunks = list[tuple[bytes, int]]  # each address with its number of copies

_CACHED_CHUNK = struct.Struct(f"{Address.size}sB")

_NOT_ANNOUNCED = (b"", 0)  # differs from every node's nonce and layout revision


class Examiner(Protocol):
    """The part of the audit that the backlog uses."""

    def unchanged(self, partitions: Iterable[int]) -> set[int]:
        """Return those of `partitions` whose last advice was found from facts that all still hold."""

    def proven(self, partitions: Iterable[int]) -> set[int]:
        """Return those of `partitions` that are unchanged, and in which all that the nodes have done is proven."""

    async def examine(self, partitions: Sequence[int]) -> Mapping[int, RepairAdvice]:
        """Check the first few of `partitions` now, record the advice in the backlog, and return it."""


@dataclass(slots=True)
class _Work:
    """The chunks of one priority that a node should fetch or delete in one partition."""

    chunk_count: int
    fingerprint: int  # a hash of the chunks, which shows whether the work has changed
    due_at: float
    wait_s: float = 0.0  # the last delay; 0 if the work was never handed out
    handed_out_count: int = 0  # the chunks that were handed out already, if there are too many for one batch
    cached_chunks: bytes = b""  # empty if there was no room for them


class _DueWork(NamedTuple):
    """A partition whose work may be handed out now. These sort in the order in which that is done."""

    is_repeat: bool
    priority: int
    due_at: float
    partition: int
    chunk_count: int


@dataclass(slots=True)
class _NodeBacklog:
    work: dict[int, dict[int, _Work]] = field(default_factory=dict)  # by priority and partition
    chunk_counts: Counter[int] = field(default_factory=Counter)  # by priority
    cached_counts: Counter[int] = field(default_factory=Counter)  # those of them whose addresses are cached
    has_news: bool = True
    announced_to: tuple[bytes, int] = _NOT_ANNOUNCED  # the node's nonce and the layout revision at that time
    silent_until: float = -math.inf

    def between(self, least: int, most: int) -> Iterator[tuple[int, int, _Work]]:
        """Yield the priority, partition and work for the priorities from `least` to `most`."""
        for priority, by_partition in self.work.items():
            if least <= priority <= most:
                yield from ((priority, partition, work) for partition, work in by_partition.items())

    def start_over(self, least: int, most: int, now: float) -> None:
        """Treat the work of the priorities from `least` to `most` as if it had never been handed out."""
        for _, _, work in self.between(least, most):
            work.due_at = min(work.due_at, now)
            work.wait_s = 0.0

    def seconds_until_due(self, least: int, most: int, now: float) -> float:
        """Return the time until work of the priorities from `least` to `most` is due, or -1 if there is none."""
        next_at = min((work.due_at for _, _, work in self.between(least, most)), default=None)
        if next_at is None:
            return -1.0
        return max(0.0, next_at - now)


def by_priority(advice: RepairAdvice, node: NodeId) -> dict[int, _Chunks]:
    """Return the work of `node` in `advice`. Copies to delete have the priority `SURPLUS`."""
    chunks: dict[int, _Chunks] = {}
    for address, copies in advice.to_fetch.get(node, ()):
        priority = min(copies, COPIES_MAX)
        chunks.setdefault(priority, []).append((address, priority))
    if surplus := advice.to_release.get(node):
        chunks[SURPLUS] = surplus
    return chunks


class RepairBacklog:
    """Keeps the work that the audit has found, announces its totals, and answers the nodes' requests."""

    def __init__(
        self,
        context: NodeContext,
        *,
        own: Callable[[NodeId, RepairsDue], None],
        nonce: Callable[[NodeId], bytes],
        condemned_at: Callable[[], int],
        has_folder_copies: Callable[[], bool] = bool,
    ) -> None:
        """Create an empty record.

        - `own` receives the announcements that are addressed to this node.
        - `nonce(node)` returns a value that changes when `node` restarts.
        - `condemned_at()` returns the log index of the newest garbage collection entry that this node has applied. A
          holder that has carried out the deletions of that entry has carried out all earlier ones.
        - `has_folder_copies()` returns whether any folder overrides the cluster's number of copies.
        """
        self._node = context.node
        self._peers = context.peers
        self._clock = context.clock
        self._announce_here = own
        self._nonce = nonce
        self._condemned_at = condemned_at
        self.has_folder_copies = has_folder_copies
        self._nodes: dict[NodeId, _NodeBacklog] = {}
        self._nodes_in: dict[int, frozenset[NodeId]] = {}  # the nodes that the last advice for a partition named
        self.kept = 0  # the number of addresses in memory

    def clear(self) -> None:
        """Forget all work. Call it when this node becomes the leader."""
        self._nodes.clear()
        self._nodes_in.clear()
        self.kept = 0

    # -- recording

    def record(self, advice: Mapping[int, RepairAdvice]) -> None:
        """Replace the work in these partitions with what the audit has just found there."""
        for partition, new_advice in advice.items():
            former_nodes = self._nodes_in.get(partition, frozenset())
            if not (new_advice.to_fetch or new_advice.to_release or former_nodes):  # true of most partitions
                continue
            self._nodes_in[partition] = new_advice.nodes
            for node in former_nodes | new_advice.nodes:
                if node not in self._nodes:
                    self._nodes[node] = _NodeBacklog()
                backlog = self._nodes[node]
                chunks = by_priority(new_advice, node)
                for priority in chunks.keys() | backlog.work.keys():
                    self._replace(backlog, priority, partition, chunks.get(priority, []))

    def remove(self, node: NodeId, partition: int, priorities: Iterable[int]) -> None:
        """Remove the work of these priorities in `partition`, because `node` has done it."""
        for priority in priorities:
            self._replace(self._nodes[node], priority, partition, [])

    def _replace(self, backlog: _NodeBacklog, priority: int, partition: int, chunks: _Chunks) -> None:
        """Replace the work of one priority in `partition`, and its cached addresses."""
        by_partition = backlog.work.setdefault(priority, {})
        old = by_partition.get(partition)
        if old is not None and old.cached_chunks:
            backlog.cached_counts[priority] -= old.chunk_count
            self.kept -= old.chunk_count
            old.cached_chunks = b""
        self._update(backlog, priority, partition, chunks)
        fits_cache = self.kept + len(chunks) <= KEPT_MAX
        fits_one_batch = backlog.cached_counts[priority] + len(chunks) <= REPAIRS_LISTED_MAX
        if chunks and (fits_cache or fits_one_batch):
            by_partition[partition].cached_chunks = b"".join(_CACHED_CHUNK.pack(*chunk) for chunk in chunks)
            backlog.cached_counts[priority] += len(chunks)
            self.kept += len(chunks)

    def _update(self, backlog: _NodeBacklog, priority: int, partition: int, chunks: _Chunks) -> None:
        """Schedule `chunks` as the work of one priority in `partition`. Unchanged work keeps its delay."""
        by_partition = backlog.work[priority]
        now = self._clock.now()
        old = by_partition.get(partition)
        new = _Work(len(chunks), hash(tuple(chunks)), due_at=now)
        if old is None and not chunks:
            return
        if old is not None:
            if old.fingerprint == new.fingerprint:
                return
            if new.chunk_count < old.chunk_count and not old.handed_out_count:  # the node is working on the rest
                new.due_at = min(old.due_at, now + AGAIN_S)
                new.wait_s = min(old.wait_s, AGAIN_S)
            else:
                new.due_at = min(old.due_at, now)
            backlog.chunk_counts[priority] -= old.chunk_count
        if chunks:
            by_partition[partition] = new
        else:
            del by_partition[partition]
        backlog.chunk_counts[priority] += new.chunk_count
        backlog.has_news = True

    # -- handing out

    async def hand_out(self, node: NodeId, request: AskRepairs, audit: Examiner) -> RepairsListed:
        """Return the next batch of work for `node`."""
        backlog = self._nodes.get(node, _NodeBacklog())
        if request.again:
            backlog.start_over(request.least, request.most, self._clock.now())
        priority, partitions = self._choose(backlog, request)
        chunks_in = await self._addresses(node, priority, partitions, audit)
        if priority == SURPLUS:  # from here on nothing else runs, so no advice to delete is stale when it is sent
            chunks_in = {partition: chunks_in[partition] for partition in audit.proven(chunks_in)}
        now = self._clock.now()
        batch: _Chunks = []
        for partition in partitions:
            work = backlog.work[priority].get(partition)
            if work is None:  # the examination has found that it is done
                continue
            if partition in chunks_in:
                batch += _take_chunks(work, chunks_in[partition], REPAIRS_LISTED_MAX - len(batch), now)
            elif not chunks_in:  # no partition was available, so an immediate request would be in vain too
                work.due_at = now + UNEXAMINED_S
        addresses = b"".join(address for address, _ in batch)
        copy_counts = b""
        if priority != SURPLUS or self.has_folder_copies():
            copy_counts = bytes(copies for _, copies in batch)
        again_s = backlog.seconds_until_due(request.least, request.most, now)
        return RepairsListed(addresses, copy_counts, self._condemned_at(), again_s)

    async def _addresses(
        self, node: NodeId, priority: int, partitions: Sequence[int], audit: Examiner
    ) -> dict[int, _Chunks]:
        """Return the work in as many of `partitions` as can be found with at most one examination."""
        if not partitions:
            return {}
        work = self._nodes[node].work[priority]
        cached = audit.unchanged(partition for partition in partitions if work[partition].cached_chunks)
        if cached:
            return {partition: list(_CACHED_CHUNK.iter_unpack(work[partition].cached_chunks)) for partition in cached}
        examined = await audit.examine(partitions)
        return {partition: by_priority(advice, node).get(priority, []) for partition, advice in examined.items()}

    def _choose(self, backlog: _NodeBacklog, request: AskRepairs) -> tuple[int, list[int]]:
        """Return the priority and the partitions of the next batch."""
        now = self._clock.now()
        due_work = []
        for priority, partition, work in backlog.between(request.least, request.most):
            is_repeat = work.wait_s > 0
            if work.due_at <= now and (request.is_idle or not is_repeat):
                due_work.append(_DueWork(is_repeat, priority, work.due_at, partition, work.chunk_count))
        if not due_work:
            return 0, []
        first, *others = sorted(due_work)[:BATCH_PARTITIONS]
        partitions = [first.partition]
        chunk_count = first.chunk_count
        for other in others:
            if other.is_repeat != first.is_repeat or other.priority != first.priority:
                break
            chunk_count += other.chunk_count
            if chunk_count > REPAIRS_LISTED_MAX:
                break
            partitions.append(other.partition)
        return first.priority, sorted(partitions)

    # -- announcing

    async def announce(self, nodes: Collection[NodeId], term: int, revision: int) -> None:
        """Tell each of `nodes` its totals, if they have changed or it may have lost them."""
        for node in self._nodes.keys() - nodes:
            self._nodes[node].announced_to = _NOT_ANNOUNCED
        await asyncio.gather(*(self._announce_to(node, term, revision) for node in nodes))

    async def _announce_to(self, node: NodeId, term: int, revision: int) -> None:
        backlog = self._nodes.setdefault(node, _NodeBacklog())
        now = self._clock.now()
        recipient = (self._nonce(node), revision)
        if backlog.announced_to != recipient:  # the node may have lost its totals and its queue
            backlog.announced_to = recipient
            backlog.has_news = True
            backlog.start_over(0, SURPLUS, now)
        if now < backlog.silent_until or not backlog.has_news:
            return
        backlog.has_news = False
        backlog.silent_until = now + ANNOUNCE_S
        try:
            await self._send_totals(node, term, backlog.chunk_counts)
        except DfsError:
            backlog.announced_to = _NOT_ANNOUNCED
            backlog.silent_until = self._clock.now() + RETRY_S

    async def _send_totals(self, node: NodeId, term: int, chunk_counts: Mapping[int, int]) -> None:
        totals = [PriorityCount(priority, count) for priority, count in sorted(chunk_counts.items()) if count > 0]
        announcement = RepairsDue(term, totals)
        if node == self._node:
            self._announce_here(node, announcement)
        else:
            await self._peers.call(node, announcement, timeout_s=TELL_TIMEOUT_S)


def _take_chunks(work: _Work, chunks: _Chunks, room: int, now: float) -> _Chunks:
    """Return the next `room` of the `chunks` of `work`. After the last one, double the delay of `work`."""
    remaining = chunks[work.handed_out_count :]
    if len(remaining) > room:
        work.handed_out_count += room
    else:
        work.handed_out_count = 0
        work.wait_s = min(max(AGAIN_S, 2 * work.wait_s), RESYNC_BACKOFF_S_MAX)
        work.due_at = now + work.wait_s
    return remaining[:room]
