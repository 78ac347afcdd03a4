"""The leader's audit: compares the inventories of all nodes with the catalog, and tells nodes which copies are missing.

For each bucket, the catalog and the layout say which chunks each node should hold, and its inventory has a sum of those
that it holds. If the sums differ, the lists are compared (`model/health.py`); a list is known without a request if the
sum is still that of an earlier layout. A bucket is checked when its references,
an inventory, the layout or the reachable nodes have changed, after a change of leadership, and some time after nodes
were told to act. An idle cluster therefore needs one small request to each node every second, and a dead node one pass
through all references, in steps of `STEP_CHUNKS`.

The audit only advises. Nodes fetch missing chunks themselves, and delete misplaced ones only after all holders have
confirmed theirs. It may therefore be wrong, late, or run on two nodes. Copies of a store in progress do not count as
missing, since a changed bucket is checked only after `SETTLE_S`.

The results are summed up for `health`. Lists of single chunks (`short`, `unknown`) are limited; buckets that did not
fit are checked again when there is space.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Mapping, Sequence
from itertools import islice
from typing import NamedTuple

from dfs_core.encoding.control_messages import Repair
from dfs_core.encoding.message import Message
from dfs_core.encoding.peer_messages import OweChunks, ReleaseChunks
from dfs_core.errors import DfsError, NotLeader
from dfs_core.limits import OWE_CHUNKS_MAX, UNSYNCED_S
from dfs_core.model.health import (
    NOTHING_WANTED,
    ExpectedCopies,
    Finding,
    RepairAdvice,
    Totals,
    audit_bucket,
    expected_copies,
    reachable_only_on,
)
from dfs_core.model.ids import BUCKET_COUNT, Address, NodeId, bucket_bounds, bucket_of
from dfs_core.model.layout import Layout
from dfs_core.replication.chunks.inventory import Reports
from dfs_core.replication.log.context import FullContext, NodeContext
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.util.format import escaped
from dfs_core.util.rate import Rate

AGAIN_S = 8.0  # until a notice is repeated; doubled each time

REPEAT_S = 60.0  # the longest time between repetitions

TOLD_MAX = 131_072  # about 30 MB

TELL_TIMEOUT_S = 5.0

_COPIES_MAX = 255


Own = Callable[[Message], Awaitable[None]]

_OWED = -1
_Told = tuple[NodeId, bytes, int]  # the node, the chunk, and the copies with which it is released there, or _OWED


class _Telling(NamedTuple):
    """When a notice was sent, to which start of the node, for which layout, and when to repeat it."""

    at: float
    nonce: bytes
    revision: int
    wait_s: float


class Notices:
    """Tells holders which chunks they should fetch, and which they may release.

    Holders store notices on disk, so one is usually enough. It is repeated after `AGAIN_S`, then less and less often,
    and at once after a restart of the node or a layout change, because a node with an older layout may bring a released
    copy back. The memory for sent notices is limited.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        own: Own,
        nonce: Callable[[NodeId], bytes],
        condemned_at: Callable[[], int],
        chooses_copies: Callable[[], bool] = bool,
    ) -> None:
        """`own` handles notices for this node. `nonce` changes with each start of a node.

        `condemned_at()`: the newest verdict that this node has applied. A holder that has carried it out has carried
        out all. `chooses_copies()`: whether any folder has a number of copies of its own.
        """
        self._node, self._peers, self._clock = context.node, context.peers, context.clock
        self._own, self._nonce, self._condemned_at = own, nonce, condemned_at
        self.chooses_copies = chooses_copies
        self._told: OrderedDict[_Told, _Telling] = OrderedDict()
        self._revision = 0

    def forget(self) -> None:
        """Forget all notices, as a new leader."""
        self._told.clear()

    async def tell(self, advice: Sequence[RepairAdvice], revision: int) -> frozenset[NodeId]:
        """Send all new notices. Returns the nodes that did not answer; the next check tries again."""
        owed: dict[NodeId, dict[bytes, int]] = {}
        released: dict[NodeId, list[tuple[bytes, int]]] = {}
        for each in advice:
            for node, chunks in each.owed.items():
                owed.setdefault(node, {}).update(chunks)
            for node, surplus in each.released.items():
                released.setdefault(node, []).extend(surplus)
        self._revision = revision
        told = await asyncio.gather(
            *(self._owe(node, owed[node]) for node in sorted(owed)),
            *(self._release(node, released[node]) for node in sorted(released)),
        )
        return frozenset(
            node for node, heard in zip((*sorted(owed), *sorted(released)), told, strict=True) if not heard
        )

    async def _owe(self, node: NodeId, chunks: dict[bytes, int]) -> bool:
        fresh = [address for address in chunks if self._is_new((node, address, _OWED))]
        fresh.sort(key=lambda address: (chunks[address], address))  # fewest copies first
        for start in range(0, len(fresh), OWE_CHUNKS_MAX):
            part = fresh[start : start + OWE_CHUNKS_MAX]
            copies = bytes(min(chunks[address], _COPIES_MAX) for address in part)
            if not await self._say(node, OweChunks(b"".join(part), copies, self._revision)):
                return False
            self._note((node, address, _OWED) for address in part)
        return True

    async def _release(self, node: NodeId, chunks: Sequence[tuple[bytes, int]]) -> bool:
        fresh = [chunk for chunk in chunks if self._is_new((node, *chunk))]
        for start in range(0, len(fresh), OWE_CHUNKS_MAX):
            part = fresh[start : start + OWE_CHUNKS_MAX]
            copies = bytes(each for _, each in part) if self.chooses_copies() else b""
            addresses = b"".join(address for address, _ in part)
            if not await self._say(node, ReleaseChunks(addresses, self._revision, self._condemned_at(), copies)):
                return False
            self._note((node, *chunk) for chunk in part)
        return True

    async def _say(self, node: NodeId, message: Message) -> bool:
        try:
            if node == self._node:
                await self._own(message)
                return True
            await self._peers.call(node, message, timeout_s=TELL_TIMEOUT_S)
        except DfsError:
            return False
        return True

    def _is_new(self, told: _Told) -> bool:
        known = self._told.get(told)
        if known is None or known[1:3] != (self._nonce(told[0]), self._revision):
            return True
        return self._clock.now() - known.at >= known.wait_s

    def again_s(self, advice: RepairAdvice) -> float:
        """The time until the first of these notices should be repeated."""
        told = [(node, address, _OWED) for node, chunks in advice.owed.items() for address, _ in chunks]
        told += [(node, *chunk) for node, chunks in advice.released.items() for chunk in chunks]
        known = [self._told[each] for each in told if each in self._told]
        return min((max(0.0, each.at + each.wait_s - self._clock.now()) for each in known), default=AGAIN_S)

    def _note(self, notices: Iterable[_Told]) -> None:
        now = self._clock.now()
        for told in notices:
            before, nonce = self._told.pop(told, None), self._nonce(told[0])
            wait_s = AGAIN_S
            if before is not None and before[1:3] == (nonce, self._revision) and now - before.at < 2 * before.wait_s:
                wait_s = min(2 * before.wait_s, REPEAT_S)
            self._told[told] = _Telling(now, nonce, self._revision, wait_s)
        while len(self._told) > TOLD_MAX:
            self._told.popitem(last=False)


_ALL = frozenset(range(BUCKET_COUNT))


PULL_S = 1.0

RETRY_S = 5.0  # until a node that did not answer is tried again

SETTLE_S = 2.0  # the last copies of a store may arrive after its commit

LATE_S = 2 * UNSYNCED_S  # holders begin to sync them within UNSYNCED_S

AWAIT_S = 10.0  # for the report of a node that came up; then buckets are checked without it

STEP_CHUNKS = 4096  # references checked in one step: about 50 ms in a thread

STEP_RUNS = 64  # catalog queries in one step

STEP_LISTS = 64  # buckets whose lists are requested in one step

ITEMS_MAX = (
    65_536  # chunks remembered by address: those with too few copies, as many unknown ones, and without any copy
)


class Audit:
    """The worker. Its results are empty unless this node leads."""

    name = "audit"

    def __init__(
        self,
        context: FullContext,
        *,
        touched: Callable[[], set[int]],
        reports: Reports,
        notices: Notices,
        audited: Callable[[Audit], None],
        without_space: Callable[[], Collection[NodeId]] = tuple,
        spares: Callable[[], frozenset[NodeId]] = frozenset,
    ) -> None:
        """`touched()`: buckets whose references have changed since the last call. `audited` is called after each step.

        `without_space()`: the nodes that have none for chunks. `spares()`: those that keep surplus copies for now.
        """
        self._node, self._consensus, self._catalog = context.node, context.consensus, context.catalog
        self._members, self._peers, self._clock = context.members, context.peers, context.clock
        self._touched, self._reports, self._notices = touched, reports, notices
        self._audited, self._without_space = audited, without_space
        self._spares, self._spared = spares, spares()
        self.figures = WorkerStats()
        self._term = 0  # the term of the results below; 0: none
        self._forget()

    def _forget(self) -> None:
        self._findings: dict[int, Finding] = {}
        self._reported_at: dict[tuple[int, NodeId], int] = {}  # reported chunks when copies were found missing
        self._due: dict[int, float] = {}
        self._stored_at: dict[int, float] = {}  # when the references of a bucket changed
        self._unlooked = set(range(BUCKET_COUNT))
        self._complete: dict[int, Layout] = {}  # the last layout with which each bucket was complete
        self._cut: set[int] = set()  # buckets whose lists did not fit
        self._items = self._bare = 0  # listed chunks; `_bare`: those without any copy
        self._seen_at: dict[NodeId, float] = {}  # when each node became reachable
        self._counting: tuple[NodeId, ...] = ()  # the nodes whose copies count
        self._layout = self._members.layout  # of the last pull, used for all results
        self._next_pull = 0.0
        self._cursor = 0
        self._stored = False  # whether there is a file; read only while there are fewer nodes than wanted copies
        self._single: Sequence[str] = ()  # folders that want one copy
        self._reports.forget()
        self._notices.forget()

    # -- the worker

    async def step(self) -> bool:
        """Request new reports, and check the next few buckets. False: none is due."""
        if not self._consensus.leads:
            self._term = 0
            self.figures.waiting, self.figures.detail = 0, "the leader audits"
            return False
        if self._term != self._consensus.term:
            self._term = self._consensus.term
            self._forget()
            self._touched()
        if self._clock.now() >= self._next_pull:
            self._next_pull = self._clock.now() + PULL_S
            await self._pull()
        before, self._spared = self._spared, self._spares()
        if before - self._spared:
            self.look_again()
        worked = await self._look()
        now = self._clock.now()
        self.figures.waiting = sum(due <= now for due in self._due.values())
        self.figures.detail = f"{len(self._unlooked):,} buckets not looked at yet" if self._unlooked else ""
        self._audited(self)
        return worked and self.figures.waiting > 0

    def look_again(self) -> None:
        """Check all buckets again."""
        self._due = dict.fromkeys(range(BUCKET_COUNT), self._clock.now())

    async def wait(self) -> None:
        """Wait for the next reports."""
        await self._clock.sleep(max(0.05, self._next_pull - self._clock.now()) if self._term else PULL_S)

    async def _pull(self) -> None:
        layout = self._members.layout
        reachable = self._peers.alive() | {self._node}
        asked = [each.node for each in layout.members if each.listed and each.stores_chunks and each.node in reachable]
        now = self._clock.now()
        self._seen_at = {node: self._seen_at.get(node, now) for node in asked}
        changed = await self._reports.pull(asked)
        counting = tuple(
            each.node for each in layout.members if each.node in changed and each.state in ("joined", "draining")
        )
        now = self._clock.now()
        for bucket in self._touched():
            self._stored_at[bucket] = now
            self._mark(bucket, now + SETTLE_S)
        if len(layout.storing()) < layout.copies:
            self._stored = await asyncio.to_thread(self._catalog.keeps_files)
        single = await asyncio.to_thread(self._catalog.with_one_copy) if self._notices.chooses_copies() else ()
        self._single = [*map(escaped, single)]
        if counting != self._counting or layout.revision != self._layout.revision or self._unlooked == _ALL:
            self._counting, self._layout = counting, layout
            self._stored_at.clear()  # what is missing since then is no late copy
            self.look_again()
            return
        if self._cut and self._items < ITEMS_MAX and self._bare < ITEMS_MAX:
            self._mark(min(self._cut), now)
        for node in counting:
            for bucket in changed[node]:
                self._mark(bucket, now if self._is_filled(bucket) else now + SETTLE_S)

    def _mark(self, bucket: int, due: float) -> None:
        self._due[bucket] = min(due, self._due.get(bucket, due))

    def _is_filled(self, bucket: int) -> bool:
        """Whether missing chunks have arrived since the last check, judging by their number."""
        finding = self._findings.get(bucket)
        return finding is not None and bool(finding.lacks) and not any(left for left, _ in self._left(bucket))

    # -- checking

    async def _look(self) -> bool:
        now = self._clock.now()
        due = sorted(bucket for bucket, at in self._due.items() if at <= now)
        if not due:
            return False
        layout = self._layout
        start = next((place for place, bucket in enumerate(due) if bucket >= self._cursor), 0)
        looked, wanted = await asyncio.to_thread(self._gather, due[start:] + due[:start], layout)
        held, later = await self._lists(looked, wanted)
        advice: dict[int, RepairAdvice] = {}
        storing = sum(each.listed and each.stores_chunks for each in layout.members)
        done = [bucket for bucket in looked if bucket not in later] if later else looked
        for bucket in done:
            del self._due[bucket]
        self._due |= later
        self._cursor = done[-1] + 1 if done else self._cursor
        self._unlooked.difference_update(done)
        self.figures.done += len(done)
        not_empty = wanted.keys() | held.keys() | self._findings.keys()  # all others are and were empty
        without_space = self._without_space()
        for bucket in [bucket for bucket in done if bucket in not_empty]:
            counting = self._counting_in(bucket)
            all_count = len(counting) == storing  # no absent node can have a copy
            each = wanted.get(bucket, NOTHING_WANTED)
            finding, advice[bucket] = audit_bucket(
                each, layout, counting, held.get(bucket, {}), all_count=all_count, without_space=without_space
            )
            for node in self._spared.intersection(advice[bucket].released):
                del advice[bucket].released[node]
            if self._awaits_copies(bucket, finding):
                self._mark(bucket, self._stored_at[bucket] + LATE_S)
            else:
                self._note(bucket, finding)
        await self._tell(advice, layout)
        return True

    def _awaits_copies(self, bucket: int, finding: Finding) -> bool:
        """Whether the missing copies are the last ones of a store: their holders may still be syncing them.

        Otherwise the cluster would be DEGRADED for some seconds after each large store.
        """
        stored_at = self._stored_at.get(bucket, -LATE_S)
        missing = sum((wanted - copies) * chunks for (copies, wanted), chunks in finding.few.items())
        return (
            self._clock.now() - stored_at < LATE_S
            and min(finding.short.values(), default=0) > 1
            and missing <= sum(lack.copies for lack in finding.lacks.values())  # the others are on absent nodes
        )

    async def _tell(self, advice: dict[int, RepairAdvice], layout: Layout) -> None:
        """Send notices, and schedule another check, since a node with an older layout may not have acted."""
        untold = await self._notices.tell(list(advice.values()), layout.revision)
        now = self._clock.now()
        for bucket, each in advice.items():
            if each.concerned:
                again_s = RETRY_S if each.concerned & untold else max(PULL_S, self._notices.again_s(each))
                self._mark(bucket, now + again_s)

    def _gather(self, due: Sequence[int], layout: Layout) -> tuple[list[int], dict[int, ExpectedCopies]]:
        """The next buckets, and the wanted chunks of those that are not empty: at most STEP_CHUNKS references, or one
        bucket with more.
        """
        looked: list[int] = []
        gathered: dict[int, ExpectedCopies] = {}
        room = STEP_CHUNKS
        for run in islice(_runs(due), STEP_RUNS):
            rows = self._catalog.referenced(bucket_bounds(run[0])[0], bucket_bounds(run[-1])[1], room + 1)
            end = run.stop
            if len(rows) > room:  # the last bucket may be incomplete, and is checked later
                end = bucket_of(rows[-1][0])
                rows = [row for row in rows if bucket_of(row[0]) < end]
            looked += range(run.start, end)
            gathered.update(self._wanted(rows, layout))
            room -= len(rows)
            if end != run.stop:
                break
        if not looked:
            looked = [due[0]]
            gathered = self._wanted(self._catalog.referenced(*bucket_bounds(due[0]), -1), layout)
        return looked, gathered

    def _wanted(self, rows: Sequence[tuple[bytes, int]], layout: Layout) -> dict[int, ExpectedCopies]:
        """The wanted chunks in each bucket of these references."""
        copies = self._catalog.chunk_copies(rows[0][0], rows[-1][0]) if rows and self._notices.chooses_copies() else {}
        by_bucket: dict[int, list[tuple[bytes, int]]] = {}
        for row in rows:
            by_bucket.setdefault(bucket_of(row[0]), []).append(row)
        return {bucket: expected_copies(rows, layout, copies) for bucket, rows in by_bucket.items()}

    async def _lists(
        self, looked: list[int], wanted: dict[int, ExpectedCopies]
    ) -> tuple[dict[int, dict[NodeId, dict[bytes, int]]], dict[int, float]]:
        """The chunks behind different sums, by bucket and node; and buckets to check later, with the time."""
        now = self._clock.now()
        later: dict[int, float] = {}
        awaited = [node for node, seen_at in self._seen_at.items() if now - seen_at < AWAIT_S]
        if awaited := [node for node in awaited if not self._reports.all_counted([node])]:
            known = (all(self._reports.knows(node, bucket) for node in awaited) for bucket in looked)
            later = {bucket: now + PULL_S for bucket, all_know in zip(looked, known, strict=True) if not all_know}
        not_empty = wanted.keys() | self._reports.filled(self._counting)
        differing: dict[int, list[NodeId]] = {}
        for bucket in [bucket for bucket in looked if bucket in not_empty and bucket not in later]:
            each = wanted.get(bucket, NOTHING_WANTED)
            if nodes := [node for node in self._counting_in(bucket) if self._differs(node, bucket, each)]:
                differing[bucket] = nodes
            else:
                self._complete[bucket] = self._layout
        held = await asyncio.to_thread(self._held_as_before, differing, wanted)
        asked = [bucket for bucket, nodes in differing.items() if len(held[bucket]) < len(nodes)]
        later |= dict.fromkeys(asked[STEP_LISTS:], now)
        pairs = [
            (bucket, node) for bucket in asked[:STEP_LISTS] for node in differing[bucket] if node not in held[bucket]
        ]
        lists = await asyncio.gather(*(self._list(bucket, node) for bucket, node in pairs))
        for (bucket, node), listed in zip(pairs, lists, strict=True):
            if listed is None:
                later[bucket] = now + PULL_S
            else:
                held[bucket][node] = listed
        return held, later

    def _held_as_before(
        self, differing: Mapping[int, Sequence[NodeId]], wanted: Mapping[int, ExpectedCopies]
    ) -> dict[int, dict[NodeId, dict[bytes, int]]]:
        """The chunks of those nodes whose sums are still as when the bucket was complete, with an earlier layout.

        After a layout change this holds for most buckets, so their lists need not be requested.
        """
        held: dict[int, dict[NodeId, dict[bytes, int]]] = {}
        for bucket, nodes in differing.items():
            held[bucket] = {}
            layout = self._complete.get(bucket)
            if layout is None or layout is self._layout or bucket not in wanted:
                continue
            before = expected_copies(wanted[bucket].chunks, layout, wanted[bucket].copies)
            for node in nodes:
                if not self._differs(node, bucket, before):
                    chunks = zip(before.chunks, before.placed, strict=True)
                    held[bucket][node] = {address: size for (address, size), placed in chunks if node in placed}
        return held

    def _counting_in(self, bucket: int) -> Sequence[NodeId]:
        """The nodes whose copies in this bucket count."""
        if self._reports.all_counted(self._counting):
            return self._counting
        return [node for node in self._counting if self._reports.knows(node, bucket)]

    def _differs(self, node: NodeId, bucket: int, wanted: ExpectedCopies) -> bool:
        report = self._reports.of(node)
        return report is not None and report.sum_of(bucket) != wanted.sum_of(node)

    async def _list(self, bucket: int, node: NodeId) -> dict[bytes, int] | None:
        try:
            return await self._reports.list_bucket(node, bucket)
        except DfsError:
            return None

    def _note(self, bucket: int, finding: Finding) -> None:
        """Replace the results of a bucket."""
        before = self._findings.pop(bucket, None)
        if before is not None:
            self._remember(before, -1)
            for node in before.lacks:
                self._reported_at.pop((bucket, node), None)
        self._cut.discard(bucket)
        if finding.is_trivial:
            return
        if self._cut_short(finding):
            self._cut.add(bucket)
        self._remember(finding, 1)
        self._findings[bucket] = finding
        for node in finding.lacks:
            report = self._reports.of(node)
            self._reported_at[bucket, node] = report.sum_of(bucket).chunks if report else 0

    def _remember(self, finding: Finding, sign: int) -> None:
        bare = sum(not copies for copies in finding.short.values())
        self._bare += sign * bare
        self._items += sign * (len(finding.short) - bare + len(finding.unknown))

    def _cut_short(self, finding: Finding) -> bool:
        """Drop lists for which there is no space. True: there were some.

        Chunks without any copy have a limit of their own, since they matter most if all chunks have too few copies.
        """
        bare = [address for address, copies in finding.short.items() if not copies]
        short = {address: copies for address, copies in finding.short.items() if copies}
        before = len(bare) + len(short) + len(finding.unknown)
        del bare[max(0, ITEMS_MAX - self._bare) :]
        for items in (short, finding.unknown):
            while items and self._items + len(short) + len(finding.unknown) > 2 * ITEMS_MAX:
                items.popitem()
        finding.short = dict.fromkeys(bare, 0) | short
        return len(finding.short) + len(finding.unknown) < before

    # -- results

    def totals(self) -> Totals:
        """The sum of all results."""
        totals = Totals(uncounted_buckets=len(self._unlooked), stored=self._stored, single=self._single)
        for bucket, finding in self._findings.items():
            totals.add(finding)
            for left, left_bytes in self._left(bucket):
                totals.left += left
                totals.left_bytes += left_bytes
        return totals

    def _left(self, bucket: int) -> Iterator[tuple[int, int]]:
        """Missing copies and bytes for each node, without those that have arrived since."""
        for node, lack in self._findings[bucket].lacks.items():
            report = self._reports.of(node)
            come = report.sum_of(bucket).chunks - self._reported_at[bucket, node] if report else 0
            left = min(lack.copies, max(0, lack.copies - come))
            yield left, lack.chunk_bytes * left // lack.copies

    def counting(self) -> tuple[NodeId, ...]:
        """The nodes whose copies count."""
        return self._counting

    def short(self) -> dict[bytes, int]:
        """Chunks with too few copies, and their number of copies; at most 3 × ITEMS_MAX."""
        return {address: copies for finding in self._findings.values() for address, copies in finding.short.items()}

    def lost(self) -> frozenset[bytes]:
        """Chunks without any copy, also on absent nodes."""
        lost = [finding.short for finding in self._findings.values() if finding.lost]
        return frozenset(address for short in lost for address, copies in short.items() if not copies)

    def unknown(self, limit: int, after: Address | None = None) -> list[tuple[Address, int]]:
        """Chunks that nodes hold but nothing refers to, with their sizes: the next `limit` after `after`, by address.

        Includes chunks of stores in progress.
        """
        found: list[tuple[Address, int]] = []
        first, passed = (after.bucket, after.digest) if after else (0, b"")
        for bucket in sorted(bucket for bucket in self._findings if bucket >= first):
            for address, size_bytes in sorted(self._findings[bucket].unknown.items()):
                if address <= passed:
                    continue
                found.append((Address(address), size_bytes))
                if len(found) == limit:
                    return found
        return found

    def held_by(self, node: NodeId) -> int:
        """The number of referenced chunks on the node; -1: unknown."""
        report = self._reports.of(node)
        if report is None or not report.counted or self._unlooked:
            return -1
        return report.chunks - sum(finding.unknown_on.get(node, 0) for finding in self._findings.values())

    async def only_on(self, nodes: Collection[NodeId], limit: int) -> list[Address]:
        """Referenced chunks that only these nodes hold: at most `limit`, in address order.

        Reads all references, which takes some seconds for a million. NotLeader: this node does not lead, or not long
        enough. PeerError: a node does not answer.
        """
        if not self._consensus.leads or self._term != self._consensus.term or not self._counting:
            raise NotLeader
        found: list[Address] = []
        due = list(range(BUCKET_COUNT))
        while due and len(found) < limit:
            looked, wanted = await asyncio.to_thread(self._gather, due, self._layout)
            due = due[len(looked) :]
            for bucket, each in wanted.items():
                counting = self._counting_in(bucket)
                differing = [node for node in counting if node not in nodes and self._differs(node, bucket, each)]
                held = {node: await self._reports.list_bucket(node, bucket) for node in differing}
                found += reachable_only_on(each, counting, held, nodes)
        return found[:limit]


def _runs(buckets: Sequence[int]) -> Iterator[range]:
    """Consecutive buckets as ranges."""
    start = 0
    while start < len(buckets):
        end = start + 1
        if buckets[-1] - buckets[start] == len(buckets) - 1 - start:
            end = len(buckets)  # usually all of them
        while end < len(buckets) and buckets[end] == buckets[end - 1] + 1:
            end += 1
        yield range(buckets[start], buckets[end - 1] + 1)
        start = end


_ETA_MAX_S = 30 * 86_400.0  # a repair that would take longer is stuck, and has no remaining time


class RepairProgress:
    """The progress of a repair: missing copies, rate and remaining time."""

    def __init__(self) -> None:
        self._done = self._left = self._left_bytes = self._done_bytes = 0
        self._rate = Rate()

    def at(self, now: float, left: int, left_bytes: int) -> Repair:
        """Update the number of missing copies. When nothing is missing, the next repair starts at 0."""
        self._done += max(0, self._left - left)
        self._done_bytes += max(0, self._left_bytes - left_bytes)
        self._left, self._left_bytes = left, left_bytes
        if not left:
            self._done, self._rate = 0, Rate()
            return Repair()
        self._rate = self._rate.observe(now, self._done_bytes)
        rate = self._rate.per_s
        eta_s = left_bytes / rate if left_bytes < rate * _ETA_MAX_S else -1.0
        return Repair(self._done + left, left, left_bytes, rate, eta_s)
