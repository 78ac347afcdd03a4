"""The leader's record of the repair work that each node has left, from which nodes request a few partitions at a time.

The record has the work by node, partition and priority. A node is told its totals when they change. When it requests
work (`repair_requests.py`), it gets the addresses that the audit has found in the partitions with its most endangered
chunks. A repair that waits costs nothing.

The addresses are a cache of limited size, and are handed out only while the audit vouches for them (`Examiner`).
Otherwise the audit examines the partition again, which also yields the addresses for all other nodes.

Work that was handed out is handed out again only if the node asks after a delay, which doubles while the partition does
not change. Work that was never handed out goes first, so chunks that no node can supply do not hold up the others.

A node of release 0.10 or older requests nothing, so the leader sends it the same batches as notices.
"""

from __future__ import annotations

import asyncio
import math
import struct
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Protocol

from dfs_core.encoding.peer_messages import (
    SURPLUS,
    AskRepairs,
    OweChunks,
    PriorityCount,
    ReleaseChunks,
    RepairsDue,
    RepairsListed,
)
from dfs_core.errors import DfsError
from dfs_core.limits import COPIES_MAX, OWE_CHUNKS_MAX, REPAIRS_LISTED_MAX, RESYNC_BACKOFF_S_MAX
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

NOTICE_BATCHES = 16  # sent to a node of an older release in one step of the audit

_Chunks = list[tuple[bytes, int]]

_KEPT = struct.Struct(f"{Address.size}sB")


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

    chunks: int
    fingerprint: int
    due_at: float
    wait_s: float = 0.0  # the last delay; 0 if the work was never handed out
    skip: int = 0  # the chunks that were handed out already, if there are too many for one batch
    kept: bytes = b""  # the chunks, unless there was no room for them


@dataclass(slots=True)
class _NodeBacklog:
    work: dict[int, dict[int, _Work]] = field(default_factory=dict)  # by priority and partition
    chunks: Counter[int] = field(default_factory=Counter)  # by priority
    kept: Counter[int] = field(default_factory=Counter)  # those of them whose addresses are kept
    has_news: bool = True
    known_as: tuple[bytes, int] = (b"", 0)  # the node's nonce and the layout revision at the last announcement
    silent_until: float = -math.inf

    def between(self, least: int, most: int) -> Iterator[tuple[int, int, _Work]]:
        """Yield the priority, partition and work for the priorities from `least` to `most`."""
        for priority, by_partition in self.work.items():
            if least <= priority <= most:
                yield from ((priority, partition, work) for partition, work in by_partition.items())

    def start_over(self, least: int, most: int, now: float) -> None:
        for _, _, work in self.between(least, most):
            work.due_at, work.wait_s = min(work.due_at, now), 0.0


def by_priority(advice: RepairAdvice, node: NodeId) -> dict[int, _Chunks]:
    """Return the work of `node` in `advice`. Copies to delete have the priority `SURPLUS`."""
    found: dict[int, _Chunks] = {}
    for address, priority in advice.to_fetch.get(node, ()):
        priority = min(priority, COPIES_MAX)  # noqa: PLW2901
        found.setdefault(priority, []).append((address, priority))
    if surplus := advice.to_release.get(node):
        found[SURPLUS] = surplus
    return found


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
        self._node, self._peers, self._clock = context.node, context.peers, context.clock
        self._own, self._nonce, self._condemned_at = own, nonce, condemned_at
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
        for partition, each in advice.items():
            if not (each.to_fetch or each.to_release or self._nodes_in.get(partition)):  # true of most partitions
                continue
            before, self._nodes_in[partition] = self._nodes_in.get(partition, frozenset()), each.nodes
            for node in before | each.nodes:
                if node not in self._nodes:
                    self._nodes[node] = _NodeBacklog()
                backlog, found = self._nodes[node], by_priority(each, node)
                for priority in found.keys() | backlog.work.keys():
                    self._replace(backlog, priority, partition, found.get(priority, []))

    def remove(self, node: NodeId, partition: int, priorities: Iterable[int]) -> None:
        """Remove the work of these priorities in `partition`, because `node` has done it."""
        for priority in priorities:
            self._replace(self._nodes[node], priority, partition, [])

    def _replace(self, backlog: _NodeBacklog, priority: int, partition: int, chunks: _Chunks) -> None:
        by_partition = backlog.work.setdefault(priority, {})
        if (before := by_partition.get(partition)) is not None and before.kept:
            backlog.kept[priority] -= before.chunks
            self.kept -= before.chunks
            before.kept = b""
        self._update(backlog, priority, partition, chunks)
        has_room = self.kept + len(chunks) <= KEPT_MAX or backlog.kept[priority] + len(chunks) <= REPAIRS_LISTED_MAX
        if chunks and has_room:
            by_partition[partition].kept = b"".join(_KEPT.pack(*chunk) for chunk in chunks)
            backlog.kept[priority] += len(chunks)
            self.kept += len(chunks)

    def _update(self, backlog: _NodeBacklog, priority: int, partition: int, chunks: _Chunks) -> None:
        by_partition, now = backlog.work[priority], self._clock.now()
        before, work = by_partition.get(partition), _Work(len(chunks), hash(tuple(chunks)), now)
        if before.fingerprint == work.fingerprint if before else not chunks:
            return
        if before is not None and work.chunks < before.chunks and not before.skip:  # the node is working on the rest
            work.due_at, work.wait_s = min(before.due_at, now + AGAIN_S), min(before.wait_s, AGAIN_S)
        elif before is not None:
            work.due_at = min(before.due_at, now)
        by_partition[partition] = work
        if not chunks:
            del by_partition[partition]
        backlog.chunks[priority] += work.chunks - (before.chunks if before else 0)
        backlog.has_news = True

    # -- handing out

    async def hand_out(self, node: NodeId, request: AskRepairs, audit: Examiner) -> RepairsListed:
        """Return the next batch of work for `node`."""
        backlog = self._nodes.get(node, _NodeBacklog())
        if request.again:
            backlog.start_over(request.least, request.most, self._clock.now())
        priority, partitions = self._choose(backlog, request)
        found = await self._addresses(node, priority, partitions, audit)
        if priority == SURPLUS:  # from here on nothing else runs, so no advice to delete is stale when it is sent
            found = {partition: found[partition] for partition in audit.proven(found)}
        now = self._clock.now()
        chunks: _Chunks = []
        for partition in partitions:
            work = backlog.work[priority].get(partition)
            if work is None:
                continue
            if partition not in found:
                work.due_at = work.due_at if found else now + UNEXAMINED_S
                continue
            rest = found[partition][work.skip :]
            room = REPAIRS_LISTED_MAX - len(chunks)
            chunks += rest[:room]
            if len(rest) > room:
                work.skip += room
            else:
                work.skip, work.wait_s = 0, min(max(AGAIN_S, 2 * work.wait_s), RESYNC_BACKOFF_S_MAX)
                work.due_at = now + work.wait_s
        next_at = min((work.due_at for _, _, work in backlog.between(request.least, request.most)), default=None)
        return RepairsListed(
            b"".join(address for address, _ in chunks),
            bytes(copies for _, copies in chunks) if priority != SURPLUS or self.has_folder_copies() else b"",
            self._condemned_at(),
            -1.0 if next_at is None else max(0.0, next_at - now),
        )

    async def _addresses(
        self, node: NodeId, priority: int, partitions: Sequence[int], audit: Examiner
    ) -> dict[int, _Chunks]:
        """Return the work in as many of `partitions` as can be found with at most one examination."""
        work = self._nodes[node].work[priority] if partitions else {}
        kept = audit.unchanged(each for each in partitions if work[each].kept)
        if kept:
            return {each: list(_KEPT.iter_unpack(work[each].kept)) for each in kept}
        examined = await audit.examine(partitions) if partitions else {}
        return {each: by_priority(advice, node).get(priority, []) for each, advice in examined.items()}

    def _choose(self, backlog: _NodeBacklog, request: AskRepairs) -> tuple[int, list[int]]:
        """Return the priority and the partitions of the next batch."""
        now = self._clock.now()
        due = sorted(
            (bool(work.wait_s), priority, work.due_at, partition, work.chunks)
            for priority, partition, work in backlog.between(request.least, request.most)
            if work.due_at <= now and (request.is_idle or not work.wait_s)
        )[:BATCH_PARTITIONS]
        partitions, total = list[int](), 0
        for is_repeat, priority, _, partition, chunks in due:
            total += chunks
            if partitions and ((is_repeat, priority) != due[0][:2] or total > REPAIRS_LISTED_MAX):
                break
            partitions.append(partition)
        return due[0][1] if due else 0, sorted(partitions)

    # -- announcing

    async def announce(self, nodes: Collection[NodeId], term: int, revision: int, audit: Examiner) -> None:
        """Tell each of `nodes` its totals, if they have changed or it may have lost them."""
        for node in self._nodes.keys() - nodes:
            self._nodes[node].known_as = (b"", 0)
        await asyncio.gather(*(self._announce_to(node, term, revision, audit) for node in nodes))

    async def _announce_to(self, node: NodeId, term: int, revision: int, audit: Examiner) -> None:
        backlog, now = self._nodes.setdefault(node, _NodeBacklog()), self._clock.now()
        if backlog.known_as != (known_as := (self._nonce(node), revision)):
            backlog.known_as, backlog.has_news = known_as, True
            backlog.start_over(0, SURPLUS, now)
        if now < backlog.silent_until:
            return
        try:
            if node != self._node and not self._peers.supports(node, RepairsDue):
                await self._send_notices(node, revision, audit)
            elif backlog.has_news:
                backlog.has_news, backlog.silent_until = False, now + ANNOUNCE_S
                due = RepairsDue(term, [PriorityCount(*each) for each in sorted((+backlog.chunks).items())])
                if node == self._node:
                    self._own(node, due)
                else:
                    await self._peers.call(node, due, timeout_s=TELL_TIMEOUT_S)
        except DfsError:
            backlog.known_as, backlog.silent_until = (b"", 0), self._clock.now() + RETRY_S

    async def _send_notices(self, node: NodeId, revision: int, audit: Examiner) -> None:
        for least, most in ((0, COPIES_MAX), (SURPLUS, SURPLUS)):
            for _ in range(NOTICE_BATCHES):
                listed = await self.hand_out(node, AskRepairs(revision, least, most, is_idle=True), audit)
                for notice in _notices(listed, revision, is_surplus=least == SURPLUS):
                    await self._peers.call(node, notice, timeout_s=TELL_TIMEOUT_S)
                if listed.again_s:
                    break


def _notices(listed: RepairsListed, revision: int, *, is_surplus: bool) -> Iterator[OweChunks | ReleaseChunks]:
    for start in range(0, len(listed.addresses) // Address.size, OWE_CHUNKS_MAX):
        addresses = listed.addresses[start * Address.size : (start + OWE_CHUNKS_MAX) * Address.size]
        copies = listed.copies[start : start + OWE_CHUNKS_MAX]
        yield (
            ReleaseChunks(addresses, revision, listed.as_of, copies)
            if is_surplus
            else OweChunks(addresses, copies, revision)
        )
