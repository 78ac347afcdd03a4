"""The leader's audit (anti-entropy): compare every node's inventory with the catalog, and report missing copies.

For each partition, the expected summary says which checksum each node should have (`model/audit/expected_summary.py`),
and the node's inventory has the actual one. Only if they differ are the references read and the chunk lists compared
(`model/audit/partition_audit.py`). No list is requested from a node whose checksum still matches an earlier layout. A
partition is checked when its references, an inventory, the layout or the set of reachable nodes changes, and after a
leader change. Changes that the audit has advised are checked together (`advised_changes.py`). An idle cluster therefore
costs one small request per node and second, and an absence or an election costs one pass over the summaries.

The advice from a comparison is handed out later (`repair_backlog.py`), but only while all that it was derived from is
unchanged: the references, the nodes' chunks, and the `_Circumstances`. `_compare` must therefore read nothing else.

A partition that a reachable node is still counting is unknown, and has no result until that node reports it.

The audit is only advisory. Nodes fetch missing chunks themselves, and delete a misplaced copy only after all holders
have confirmed theirs. It is therefore safe for the audit to be wrong or late, or to run on two nodes. A changed
partition is checked only after `SETTLE_S`, so that the last copies of an ordinary upload do not count as missing.
During a long upload it may have changed again by then, and differ only because the catalog and the reports are of
different moments. It then settles again, until the new references explain the difference
(`model/audit/growing_partition.py`), since comparing its lists would cost more with every chunk that is stored. For the
same reason, the checks wait while this node is behind in applying the log: all new chunks would look like orphans, and
listing them would keep the applier from catching up.

The copies of a node count only while its storage works and it responds. A node that cannot list its chunks would
otherwise keep old results in force. The results are as old as the partition that has waited longest (`behind_s`).

The results are aggregated for `health`. The lists of individual chunks (`under_replicated`, `orphans`) are limited in
size; a partition that did not fit is checked again when there is space.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from itertools import islice, takewhile
from typing import NamedTuple

from dfs_core.encoding.control_messages import Repair
from dfs_core.encoding.peer_messages import AskRepairs, RepairsListed
from dfs_core.errors import DfsError, NotLeader
from dfs_core.limits import AUDITED_CHUNKS_MAX
from dfs_core.model.audit.count_basis import CountBasis
from dfs_core.model.audit.expected_summary import NOTHING_EXPECTED, ExpectedSummary, audit_summary
from dfs_core.model.audit.growing_partition import GrowingPartition
from dfs_core.model.audit.health import (
    NO_EXPECTED_COPIES,
    OUTDATED_S,
    ExpectedCopies,
    Finding,
    RepairAdvice,
    Totals,
    expected_copies,
)
from dfs_core.model.audit.partition_audit import audit_partition, keep_surplus
from dfs_core.model.audit.surplus_copies import GracePeriod, why_surplus_waits
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import (
    PARTITION_COUNT,
    Address,
    NodeId,
    PartitionSum,
    partition_bounds,
    partition_of,
    runs_of,
    sum_of,
)
from dfs_core.model.storage_state import Storage
from dfs_core.replication.chunks.expected_summaries import SummarySource
from dfs_core.replication.chunks.inventory_checksums import InventoryReports
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.snapshot_chunks import SnapshotChunks
from dfs_core.replication.workers.advised_changes import AdvisedChanges
from dfs_core.replication.workers.repair_backlog import RepairBacklog
from dfs_core.replication.workers.repair_requests import check_revision
from dfs_core.replication.workers.sole_copy_search import PartitionComparison, SoleCopySearch
from dfs_core.replication.workers.worker import WorkerStats
from dfs_core.util.format import escaped
from dfs_core.util.rate_estimator import Rate, TimeLeft

_ALL = frozenset(range(PARTITION_COUNT))


PULL_S = 1.0

IDLE_PULL_S = 15.0  # while nothing is left to audit, and the nodes' reports show no change in their chunks

SETTLE_S = 2.0  # the delay before a changed partition is checked: an upload's last copies may follow its commit

SETTLE_S_MAX = 6.0  # how long a partition may go on settling after its checksums first differed

LATE_S = OUTDATED_S / 3  # an audit that is so far behind stops throttling itself, before its counts are outdated

AWAIT_S = 10.0  # how long to wait for the inventory of a node that came up, before checking without it

COUNTING_S = 60.0  # the same for the next partition from a node that has begun to report

UNLISTED_S = 5.0  # a node whose listings have failed for this long counts as offline …

RELIST_S = 30.0  # … and is asked again this often

NEXT_BASES_MAX = 64  # one for each pull; an audit that is further behind is reported as outdated anyway

STEP_CHUNKS = 4096  # references checked in one step: about 50 ms in a thread

STEP_RUNS = 512  # catalog queries in one step; the partitions that a repair has filled are scattered

STEP_LISTS = 64  # partitions whose chunk lists are requested in one step

# The limit for each kind of chunk that is remembered by address: under-replicated, orphaned, and without any copy.
ITEMS_MAX = AUDITED_CHUNKS_MAX


class _ComparedSummaries(NamedTuple):
    """The `partitions` whose checksums were compared, the results of those that match, and the others' summaries.

    Those in `grown` match only apart from their newest chunks.
    """

    partitions: Sequence[int]
    findings: dict[int, Finding]
    differing: dict[int, ExpectedSummary | None]
    grown: dict[int, ExpectedSummary]


class _Circumstances(NamedTuple):
    """All that the advice for a partition depends on, besides its references and the nodes' chunks."""

    term: int
    layout: Layout
    counting: tuple[NodeId, ...]
    full: frozenset[NodeId]
    grace: GracePeriod
    has_failed_disks: bool
    has_folder_copies: bool

    def all_count(self, counting: Collection[NodeId]) -> bool:
        """Return whether all copies are counted. A failed disk may only be read-only, and then still has its own."""
        return len(counting) == len(self.layout.possible_holders) and not self.has_failed_disks


def _compare(
    expected: ExpectedCopies,
    counting: Sequence[NodeId],
    held: Mapping[NodeId, Mapping[bytes, int]],
    under: _Circumstances,
    while_offline: Layout,
    of_snapshots: Collection[bytes],
) -> tuple[Finding, RepairAdvice]:
    """Compare one partition chunk by chunk. `while_offline` is derived from the grace period and the layout."""
    finding, advice = audit_partition(
        expected,
        under.layout,
        counting,
        held,
        all_count=under.all_count(counting),
        without_space=under.full,
        of_snapshots=of_snapshots,
    )
    if under.grace.keepers:
        keep_surplus(finding, advice, under.grace, while_offline)
    return finding, advice


class Audit:
    """The worker that compares the nodes' inventories with the catalog. It has results only on the leader."""

    name = "audit"

    def __init__(
        self,
        context: FullContext,
        *,
        summaries: SummarySource,
        reports: InventoryReports,
        backlog: RepairBacklog,
        audited: Callable[[Audit], float],
        without_space: Callable[[], Collection[NodeId]] = tuple,
        grace: Callable[[], GracePeriod] = GracePeriod,
        has_failed_disks: Callable[[], bool] = bool,
        basis: Callable[[], CountBasis] = CountBasis,
    ) -> None:
        """`audited` is called after each step, and returns the time by which it needs the next one.

        `without_space()` returns the nodes that have no free space for chunks.

        `grace()` returns the grace period of surplus copies, and `has_failed_disks()` whether any disk has failed.
        `basis()` returns the circumstances that the results must include.
        """
        self._node, self._consensus, self._catalog = context.node, context.consensus, context.catalog
        self._members, self._peers, self._clock = context.members, context.peers, context.clock
        self._node_reports, self._failed_nodes = context.reports, context.failed_nodes
        self._log_writes = context.storage.log
        self._summaries, self._reports, self._backlog = summaries, reports, backlog
        self._audited, self._without_space = audited, without_space
        self._snapshot_chunks = SnapshotChunks(context.catalog)
        self._current_grace, self._grace = grace, grace()
        self._check_disks, self._has_failed_disks = has_failed_disks, False
        self._current_basis = basis
        self.stats = WorkerStats()
        self.on_orphans: Callable[[int], None] = lambda _: None  # gets each checked partition that has or had orphans
        self._checking = asyncio.Lock()
        self._watch = context.watch(PULL_S)
        self._step_by = 0.0
        self._awaited_index, self._awaited_since = 0, 0.0  # an entry that the catalog must get, and since when
        self._term = 0  # the Raft term that the results belong to; 0 if there are none
        self._reset()

    def _reset(self) -> None:
        self._findings: dict[int, Finding] = {}
        self._advised = AdvisedChanges(self._backlog)
        self._advised_under: dict[int, _Circumstances] = {}  # by partition, for those with work in the backlog
        self._touched: set[int] = set()  # partitions whose references have changed, and that are not scheduled yet
        self._due: dict[int, float] = {}
        self._settled_at: dict[int, float] = {}  # `SETTLE_S` after the last change of each partition
        self._postponed: dict[int, float] = {}  # when each postponed partition was first due
        self._growing: dict[int, GrowingPartition] = {}  # the postponed partitions that an upload may be changing
        self._failing_since: dict[NodeId, float] = {}  # the nodes whose last listing failed
        self._unlisted: dict[NodeId, tuple[int, float]] = {}  # those given up: a partition to ask for again, and when
        self._full: frozenset[NodeId] = frozenset()  # the nodes without space, as of the last pull
        self._unchecked = set(range(PARTITION_COUNT))
        self._uncounted: set[int] = set()  # those of them that wait for a node's count
        self._counted_at: dict[NodeId, float] = {}  # when each node last reported a partition
        self._differing: dict[int, ExpectedSummary | None] = {}  # due partitions whose lists must be compared
        self._summarized: set[int] = set()  # partitions whose under-replicated chunks are not listed by address
        self._listed: dict[int, PartitionComparison] = {}
        self._sole_copies = SoleCopySearch(
            self._clock, self._summaries, self._reports, self._read_references, self._listed
        )
        self._complete: dict[int, Layout] = {}  # the last layout under which each partition was complete
        self._truncated: set[int] = set()  # partitions whose chunk lists were truncated
        self._items = self._copyless = 0  # chunks listed by address, with and without any copy
        self._seen_at: dict[NodeId, float] = {}  # when each node became reachable
        self._counting: tuple[NodeId, ...] = ()  # the nodes whose copies count
        self._failed: Mapping[NodeId, Storage] = {}  # the nodes whose storage has failed, as of the last pull
        self._layout = self._members.layout  # as of the last pull; all results refer to it
        self._next_pull = 0.0
        self._idle_until = 0.0
        self._pulled_usage: Mapping[NodeId, tuple[int, ...]] = {}
        self._cursor = 0
        self._step_partitions = PARTITION_COUNT  # so many partitions have recently needed `STEP_LISTS` lists
        self._copies_in_use: Mapping[str, int] = {}
        # All results include this basis. Only a pull shows which nodes have counted their losses.
        self.basis = self._current_basis().without_losses_of(each.node for each in self._layout.members)
        # The bases of later pulls, each with the time by which all that its pull has scheduled is due.
        self._next_bases: deque[tuple[float, CountBasis]] = deque(maxlen=NEXT_BASES_MAX)
        self._reports.clear()
        self._backlog.clear()

    # -- the worker

    async def step(self) -> bool:
        """Pull new inventory reports and check the next few partitions. Return whether more are due immediately."""
        if not self._consensus.leads:
            self._term = 0
            self.stats.waiting, self.stats.detail = 0, "runs on the leader"
            return False
        async with self._checking:
            if self._term != self._consensus.term:
                self._term = self._consensus.term
                self._reset()
                self._summaries.take_touched()
            if self._clock.now() >= self._next_pull:
                self._next_pull = self._clock.now() + PULL_S
                await self._pull()
            before, self._grace = self._grace, self._current_grace()
            if before.keepers - self._grace.keepers or before.returned - self._grace.returned:
                self.recheck_all()
            if self._has_failed_disks != self._check_disks():
                self._has_failed_disks = not self._has_failed_disks
                self.recheck_all()
            worked = not self._is_catalog_behind() and await self._check_due()
            self._adopt_checked_bases()
        await self._backlog.announce(self._counting, self._term, self._layout.revision)
        now = self._clock.now()
        self.stats.waiting = sum(due <= now for due in self._due.values())
        self.stats.is_late = bool(self._unchecked) or now - self._first_due() >= LATE_S
        self.stats.detail = f"{len(self._unchecked):,} partitions of chunks not audited yet" if self._unchecked else ""
        if self._term == self._consensus.term:  # a report with the next leader's term would hide that leader's reports
            self._step_by = self._audited(self)
        return worked and self.stats.waiting > 0

    def recheck_all(self) -> None:
        """Schedule every partition to be checked again now."""
        self._differing, self._growing = {}, {}
        now = self._clock.now()
        self._due = dict.fromkeys(range(PARTITION_COUNT), now) | {
            each: at for each, at in self._due.items() if at < now
        }
        self._watch.check_soon()

    async def wait(self) -> None:
        """Sleep until it is time to pull the next inventory reports. That needs a change, once all is in order."""
        if not self._term:
            await self._watch.wait()
        elif self._due or self._unchecked or self._next_bases or self._unlisted or self._awaits_nodes():
            await self._clock.sleep(max(0.05, self._next_pull - self._clock.now()))
        else:
            await self._watch.wait(self._step_by)

    def _awaits_nodes(self) -> bool:
        """Return whether a node is counting or repairing its copies."""
        if self._reports.recounting(self._counting):
            return True
        return self._advised.has_uncompared or any(finding.missing_on for finding in self._findings.values())

    def _reachable_holders(self, layout: Layout) -> list[NodeId]:
        reachable = (self._peers.alive() | {self._node}).difference(self._failed_nodes())
        return [each.node for each in layout.members if each.listed and each.stores_chunks and each.node in reachable]

    async def _pull(self) -> None:
        layout, basis = self._members.layout, self._current_basis()
        self._failed = self._failed_nodes()
        asked = await self._without_unlisted(self._reachable_holders(layout))
        now = self._clock.now()
        self._seen_at = {node: self._seen_at.get(node, now) for node in asked}
        changed = await self._pull_changes(asked, now)
        counting = tuple(
            each.node for each in layout.members if each.node in changed and each.state in ("joined", "draining")
        )
        now = self._clock.now()
        self._counted_at |= {node: now for node, partitions in changed.items() if partitions}
        awaited = self._still_counting()
        for partition in [each for each in self._uncounted if all(self._reports.knows(node, each) for node in awaited)]:
            self._uncounted.remove(partition)
            self._schedule(partition, now)
        self._schedule_touched(now)
        full_before, self._full = self._full, frozenset(self._without_space())
        for partition, finding in self._findings.items() if self._full != full_before else ():
            if finding.missing_on:  # other nodes may have to stand in now, or may be able to
                self._schedule(partition, now)
        self._copies_in_use = await asyncio.to_thread(self._catalog.copies_in_use)
        # A folder's new number of copies reaches its chunks only with later log entries.
        if not (self._backlog.has_folder_copies() and await asyncio.to_thread(self._catalog.is_recounting)):
            self._add_basis(basis.without_losses_of(self._reports.recounting(counting)), now)
        if counting != self._counting or layout.revision != self._layout.revision or self._unchecked == _ALL:
            if self._unchecked and set(counting).difference(self._counting):
                self._forget_absent()
            self._counting, self._layout = counting, layout
            self.recheck_all()
            return
        if self._truncated and self._items < ITEMS_MAX and self._copyless < ITEMS_MAX:
            self._schedule(min(self._truncated), now)
        for node in counting:
            self._schedule_unadvised(node, changed[node], now)
        for partition in self._advised.due(now):
            self._schedule(partition, now)

    def _forget_absent(self) -> None:
        """Treat the partitions with chunks without a copy as not counted, because another node may have these.

        A new leader begins before all nodes have connected, and returns to its first partitions only after all others.
        """
        for partition in [each for each, finding in self._findings.items() if finding.absent]:
            self._store_finding(partition, Finding())
            self._unchecked.add(partition)

    def _schedule_touched(self, now: float) -> None:
        for partition in self._touched | self._summaries.take_touched():
            self._schedule_changed(partition, now)
        self._touched.clear()

    def _schedule_unadvised(self, node: NodeId, changed: Sequence[int], now: float) -> None:
        """Schedule the partitions that have changed on `node` in another way than the audit has advised."""
        report = self._reports.of(node)
        for partition in changed:
            reported = report.sum_of(partition) if report and report.knows(partition) else None
            if reported is None or not self._advised.explains(node, partition, reported, now):
                self._schedule_changed(partition, now)

    def _schedule_changed(self, partition: int, now: float) -> None:
        self._settled_at[partition] = now + SETTLE_S
        self._schedule(partition, now + SETTLE_S)

    def _add_basis(self, basis: CountBasis, now: float) -> None:
        """Remember the basis of a pull, and have all partitions checked again if it asks for more copies."""
        last = self._next_bases[-1][1] if self._next_bases else self.basis
        if last.copies < basis.copies:
            for partition in range(PARTITION_COUNT):
                self._schedule(partition, now + SETTLE_S)
        if basis != last:
            self._next_bases.append((now + SETTLE_S, basis))

    def _adopt_checked_bases(self) -> None:
        while self._next_bases and self._next_bases[0][0] < self._first_due():
            self.basis = self._next_bases.popleft()[1]

    def _first_due(self) -> float:
        """Return when the partition that has to be checked first is or was due."""
        return min([math.inf, *self._due.values(), *self._postponed.values()])

    async def _without_unlisted(self, nodes: list[NodeId]) -> list[NodeId]:
        """Return `nodes` without those that cannot list their chunks, after asking these again if that is due."""
        for node, (partition, due) in list(self._unlisted.items()):
            if node not in nodes or (due <= self._clock.now() and await self._list(partition, node) is not None):
                del self._unlisted[node]
        self._failing_since = {node: since for node, since in self._failing_since.items() if node in nodes}
        return [node for node in nodes if node not in self._unlisted]

    async def _pull_changes(self, nodes: Sequence[NodeId], now: float) -> dict[NodeId, Sequence[int]]:
        """Return the changed partitions of each node that responds. An idle cluster's peers are queried rarely."""
        usage = {
            node: (report.boot, report.chunks, report.bytes, report.disk_losses)
            for node in nodes
            if node != self._node and (report := self._node_reports.get(node)) is not None
        }
        busy = self._due or self._unchecked or not self._reports.all_counted(nodes) or self._reports.recounting(nodes)
        if not busy and now < self._idle_until and usage == self._pulled_usage:
            unchanged: dict[NodeId, Sequence[int]] = dict.fromkeys(usage, ())
            return unchanged | await self._reports.pull([node for node in nodes if node not in usage])
        changed = await self._reports.pull(nodes)
        self._pulled_usage = usage
        self._idle_until = now + IDLE_PULL_S if len(changed) == len(nodes) and not any(changed.values()) else now
        return changed

    def _schedule(self, partition: int, due: float) -> None:
        self._due[partition] = min(due, self._due.get(partition, due))

    # -- checking

    def _is_catalog_behind(self) -> bool:
        """Return whether a committed entry has waited for the applier longer than a partition settles.

        Only one entry is watched at a time, so a slow applier interrupts the checks but does not end them. A full disk
        does not count, because deleting orphans may be what frees it.
        """
        now = self._clock.now()
        if self._consensus.applied_index >= self._awaited_index or self._consensus.waits_for_space:
            self._awaited_index, self._awaited_since = self._consensus.commit_index, now
        return now - self._awaited_since > SETTLE_S

    async def _check_due(self) -> bool:
        now = self._clock.now()
        due = sorted(partition for partition, at in self._due.items() if at <= now)
        if not due:
            return False
        start = next((position for position, partition in enumerate(due) if partition >= self._cursor), 0)
        await self._check(due[start:] + due[:start], may_settle=True)
        return True

    async def _check(self, due: Sequence[int], *, may_settle: bool = False) -> dict[int, RepairAdvice]:
        """Check the first few partitions in `due`. Return the repair work in each one that could be checked."""
        self._schedule_touched(self._clock.now())  # this check includes these changes
        due, uncounted = self._without_uncounted(due)
        advice = dict.fromkeys(uncounted, RepairAdvice())
        self._backlog.record(advice)
        if differing := list(takewhile(self._differing.__contains__, due)):
            advice |= await self._check_lists(differing)
        elif due:
            advice |= await self._check_summaries(due, may_settle)
        return advice

    def _still_counting(self) -> list[NodeId]:
        """Return the reachable nodes that have not reported all partitions yet, except those that make no progress."""
        now = self._clock.now()
        return [
            node
            for node, seen_at in self._seen_at.items()
            if not self._reports.all_counted([node])
            and now < max(seen_at + AWAIT_S, self._counted_at.get(node, -COUNTING_S) + COUNTING_S)
        ]

    def _without_uncounted(self, due: Sequence[int]) -> tuple[Sequence[int], list[int]]:
        """Set aside the partitions in `due` that a node is still counting. Return the others, and these."""
        awaited = self._still_counting()
        uncounted = [each for each in due if not all(self._reports.knows(n, each) for n in awaited)] if awaited else []
        if not uncounted:
            return due, []
        aside = set(uncounted)
        self._finish(uncounted)
        self._unchecked.update(uncounted)
        self._uncounted.update(uncounted)
        for partition in self._findings.keys() & uncounted:
            if self._findings[partition].under_chunks:  # that node may have the missing copies
                self._store_finding(partition, Finding())
        return [partition for partition in due if partition not in aside], uncounted

    def _finish(self, partitions: Sequence[int]) -> None:
        for pending in (self._due, self._postponed, self._growing, self._differing, self._advised_under):
            for partition in pending.keys() & partitions:
                del pending[partition]
        for waiting in (self._unchecked, self._uncounted):
            waiting.difference_update(partitions)
        self._advised.forget(partitions)

    def _circumstances(self) -> _Circumstances:
        return _Circumstances(
            self._consensus.term,
            self._layout,
            self._counting,
            self._full,
            self._current_grace(),
            self._has_failed_disks,
            self._backlog.has_folder_copies(),
        )

    async def _check_summaries(self, due: Sequence[int], may_settle: bool) -> dict[int, RepairAdvice]:
        """Compare the checksums of the first few partitions in `due`, and then the lists of some that differ."""
        now, growing = self._clock.now(), dict(self._growing) if may_settle else {}
        passed, findings, differing, grown = await asyncio.to_thread(
            self._compare_summaries, due, self._circumstances(), growing
        )
        done = [partition for partition in passed if partition not in differing]
        self._finish(done)
        self.stats.done += len(done)
        self._cursor = passed[-1] + 1
        for partition in findings.keys() | (self._findings.keys() & done):
            self._complete[partition] = self._layout
            self._listed.pop(partition, None)
            self._store_finding(partition, findings.get(partition) or Finding())
            if partition in findings and findings[partition].under_chunks:
                self._summarized.add(partition)
        for partition, summary in grown.items():  # their newest chunks are still unchecked
            self._postponed[partition], self._due[partition] = growing[partition].since + SETTLE_S, now + SETTLE_S
            self._note_reports(partition, summary, now)
        if may_settle:
            self._schedule_touched(self._clock.now())  # the summaries may have included these changes
            for partition in list(filter(self._postpone_if_unsettled, differing)):
                self._note_reports(partition, differing.pop(partition) or NOTHING_EXPECTED, now)
        self._differing |= differing
        advice = dict.fromkeys(done, RepairAdvice())
        self._backlog.record(advice)
        return advice | (await self._check_lists([*differing]) if differing else {})

    def _postpone_if_unsettled(self, partition: int) -> bool:
        """Postpone a due partition that has just changed again, unless it has waited long. Return whether it was."""
        settled_at = self._settled_at.get(partition, -math.inf)
        # Not counted from when it was due: an audit that is late would list all partitions, and so stay late.
        since = self._growing[partition].since if partition in self._growing else self._clock.now()
        if partition in self._unchecked or not self._clock.now() < settled_at <= since + SETTLE_S_MAX:
            return False
        self._postponed.setdefault(partition, self._due[partition])
        self._due[partition] = settled_at
        return True

    def _note_reports(self, partition: int, summary: ExpectedSummary, now: float) -> None:
        """Remember the checksums of a postponed partition, since the references that follow may explain them."""
        growing = self._growing.setdefault(partition, GrowingPartition(now, summary.total))
        growing.note(self._reports.sums_in(partition, self._counting))

    def _compare_summaries(
        self, due: Sequence[int], under: _Circumstances, growing: Mapping[int, GrowingPartition]
    ) -> _ComparedSummaries:
        """Compare the checksums of the first few partitions in `due`."""
        page, nonempty = self._summaries.page(due, self._layout), self._reports.nonempty(self._counting)
        compared = _ComparedSummaries(page.partitions, {}, {}, {})
        for partition in [each for each in page.partitions if each in page.summaries or each in nonempty]:
            summary = page.summaries.get(partition, NOTHING_EXPECTED)
            reported = self._reports.sums_in(partition, self._counting)
            finding = self._finding_if_matched(summary, reported, under)
            if finding is None and summary is not None and partition in growing:
                completed = growing[partition].completed(reported, summary, self._summaries.newest(partition))
                if (finding := self._finding_if_matched(summary, completed, under)) is not None:
                    compared.grown[partition] = summary
            if finding is None:
                compared.differing[partition] = summary
            else:
                compared.findings[partition] = finding
        return compared

    def _finding_if_matched(
        self, summary: ExpectedSummary | None, reported: Sequence[tuple[NodeId, PartitionSum]], under: _Circumstances
    ) -> Finding | None:
        if summary is None or len((match := summary.match(reported)).exact) < len(reported):
            return None
        all_count = under.all_count(match.exact)
        return audit_summary(summary, match, self._layout, all_count=all_count, without_space=self._full)

    async def _check_lists(self, due: Sequence[int]) -> dict[int, RepairAdvice]:
        """Check the first few partitions in `due` chunk by chunk."""
        under = self._circumstances()
        batch, expected = await asyncio.to_thread(self._read_references, due[: self._step_partitions], under.layout)
        of_snapshots = await asyncio.to_thread(self._snapshot_chunks.of_newest) if under.layout.vaults else ()
        held, later = await self._lists(batch, expected)
        done = [partition for partition in batch if partition not in later] if later else batch
        advice = dict.fromkeys(done, RepairAdvice())
        summaries = {partition: self._differing.get(partition) for partition in done}
        self._finish(done)
        self._postponed = {partition: self._due.get(partition, at) for partition, at in later.items()} | self._postponed
        self._due |= later
        self.stats.done += len(done)
        while_offline = under.grace.while_offline(under.layout) if under.grace.keepers else under.layout
        for partition, summary in summaries.items():
            counting, lists = self._counting_in(partition), held.get(partition, {})
            each = expected.get(partition, NO_EXPECTED_COPIES)
            if summary is None and not each.chunks and not lists and partition not in self._findings:
                continue
            if summary is not None and any(summary.sum_of(node) != each.sum_of(node) for node in counting):
                self._summaries.distrust(partition)
            finding, advice[partition] = _compare(each, counting, lists, under, while_offline, of_snapshots)
            sums = {node: sum_of(lists[node]) if node in lists else each.sum_of(node) for node in counting}
            total = sum_of(address for address, _ in each.chunks)
            self._listed[partition] = PartitionComparison(total, sums, min(finding.by_copies, default=0))
            self._store_finding(partition, finding, of_snapshots)
        self._record(advice, under)
        return advice

    def _record(self, advice: Mapping[int, RepairAdvice], under: _Circumstances) -> None:
        """Put the advice from a comparison into the backlog, and remember what it was derived from."""
        self._backlog.record(advice)
        for partition, each in advice.items():
            if each.nodes:
                self._advised_under[partition] = under
                self._advised.expect(partition, each, self._listed[partition].sums)

    # -- handing out

    async def repairs_for(self, node: NodeId, request: AskRepairs) -> RepairsListed:
        """Return the next batch of repair work for `node`.

        Raises NotLeader if this node does not lead, and StaleLayout if `node` has another layout than the audit.
        """
        self._check_authority(request)
        listed = await self._backlog.hand_out(node, request, self)
        self._check_authority(request)
        if listed.addresses:
            self._advised.note_busy(node, self._clock.now())
        return listed

    def _check_authority(self, request: AskRepairs) -> None:
        if not self._consensus.leads or self._term != self._consensus.term:
            raise NotLeader(str(self._consensus.leader or ""))
        check_revision(request.revision, self._layout.revision)
        check_revision(request.revision, self._members.revision)

    def unchanged(self, partitions: Iterable[int]) -> set[int]:
        """Return those of `partitions` whose last advice was found from facts that all still hold."""
        self._touched |= self._summaries.take_touched()  # a check that is running would remove them from `_due`
        circumstances = self._circumstances()
        quiet = [each for each in partitions if each not in self._due and each not in self._touched]
        return {each for each in quiet if self._advised_under.get(each) == circumstances}

    def proven(self, partitions: Iterable[int]) -> set[int]:
        """Return those of `partitions` that are unchanged, and in which all that the nodes have done is proven."""
        return set(filter(self._advised.is_exact, self.unchanged(partitions)))

    async def examine(self, partitions: Sequence[int]) -> dict[int, RepairAdvice]:
        """Check the first few of `partitions` now, ahead of the others that are due."""
        async with self._checking:
            cursor = self._cursor
            advice = await self._check(partitions)
            self._cursor = cursor
            return advice

    def _read_references(self, due: Sequence[int], layout: Layout) -> tuple[list[int], dict[int, ExpectedCopies]]:
        """Read the references of the first few partitions in `due`.

        Returns the partitions that were read, and the expected copies for those that are not empty. Reads at most
        `STEP_CHUNKS` references, unless a single partition has more.
        """
        batch: list[int] = []
        gathered: dict[int, ExpectedCopies] = {}
        budget = STEP_CHUNKS
        for run in islice(runs_of(due), STEP_RUNS):
            rows = self._catalog.referenced(partition_bounds(run[0])[0], partition_bounds(run[-1])[1], budget + 1)
            end = run.stop
            if len(rows) > budget:  # the last partition may be incomplete, so it is checked later
                end = partition_of(rows[-1][0])
                rows = [row for row in rows if partition_of(row[0]) < end]
            batch += range(run.start, end)
            gathered.update(self._expected(rows, layout))
            budget -= len(rows)
            if end != run.stop:
                break
        if not batch:
            batch = [due[0]]
            gathered = self._expected(self._catalog.referenced(*partition_bounds(due[0]), -1), layout)
        return batch, gathered

    def _expected(self, rows: Sequence[tuple[bytes, int]], layout: Layout) -> dict[int, ExpectedCopies]:
        """Group the references in `rows` by partition, and compute which nodes should hold each chunk."""
        copies = (
            self._catalog.chunk_copies(rows[0][0], rows[-1][0]) if rows and self._backlog.has_folder_copies() else {}
        )
        by_partition: dict[int, list[tuple[bytes, int]]] = {}
        for row in rows:
            by_partition.setdefault(partition_of(row[0]), []).append(row)
        return {partition: expected_copies(rows, layout, copies) for partition, rows in by_partition.items()}

    async def _lists(
        self, batch: list[int], expected: dict[int, ExpectedCopies]
    ) -> tuple[dict[int, dict[NodeId, dict[bytes, int]]], dict[int, float]]:
        """Get the chunk lists of the nodes whose checksums differ from the expected ones.

        Returns the lists by partition and node, and the partitions that must be postponed, with their new due times.
        Moves the cursor to the partition with which the next step must begin.
        """
        now = self._clock.now()
        later: dict[int, float] = {}
        not_empty = expected.keys() | self._reports.nonempty(self._counting)
        differing: dict[int, list[NodeId]] = {}
        for partition in [partition for partition in batch if partition in not_empty]:
            each = expected.get(partition, NO_EXPECTED_COPIES)
            if nodes := [node for node in self._counting_in(partition) if self._differs(node, partition, each)]:
                differing[partition] = nodes
            else:
                self._complete[partition] = self._layout
        held = await asyncio.to_thread(self._held_as_before, differing, expected)
        asked = [partition for partition, nodes in differing.items() if len(held[partition]) < len(nodes)]
        later |= dict.fromkeys(asked[STEP_LISTS:], now)
        # The references of a postponed partition were read in vain, so the next step reads no more than it can list.
        self._step_partitions = len(batch) * STEP_LISTS // len(asked) if asked else PARTITION_COUNT
        # Otherwise, under load, the first partitions would be due again before the last ones ever got their turn.
        self._cursor = asked[STEP_LISTS] if len(asked) > STEP_LISTS else batch[-1] + 1
        pairs = [
            (partition, node)
            for partition in asked[:STEP_LISTS]
            for node in differing[partition]
            if node not in held[partition]
        ]
        lists = await asyncio.gather(*(self._list(partition, node) for partition, node in pairs))
        for (partition, node), listed in zip(pairs, lists, strict=True):
            if listed is None:
                later[partition] = now + PULL_S
            else:
                held[partition][node] = listed
        return held, later

    def _held_as_before(
        self, differing: Mapping[int, Sequence[NodeId]], expected: Mapping[int, ExpectedCopies]
    ) -> dict[int, dict[NodeId, dict[bytes, int]]]:
        """Infer the chunk lists of the nodes in `differing` from an earlier layout, where possible, to save requests.

        If a node's checksum still matches the last layout under which the partition was complete, the node holds
        exactly the chunks of that layout. After a layout change this is true of most partitions.
        """
        held: dict[int, dict[NodeId, dict[bytes, int]]] = {}
        for partition, nodes in differing.items():
            held[partition] = {}
            layout = self._complete.get(partition)
            if layout is None or layout is self._layout or partition not in expected:
                continue
            before = expected_copies(expected[partition].chunks, layout, expected[partition].copies)
            lists = held[partition] = {node: {} for node in nodes if not self._differs(node, partition, before)}
            for (address, size), placed in zip(before.chunks, before.placed, strict=True):
                for node in lists.keys() & placed:
                    lists[node][address] = size
        return held

    def _counting_in(self, partition: int) -> Sequence[NodeId]:
        """Return the nodes whose copies in `partition` are counted. Nodes that have not reported it yet are left
        out.
        """
        if self._reports.all_counted(self._counting):
            return self._counting
        return [node for node in self._counting if self._reports.knows(node, partition)]

    def _differs(self, node: NodeId, partition: int, expected: ExpectedCopies) -> bool:
        report = self._reports.of(node)
        return report is not None and report.sum_of(partition) != expected.sum_of(node)

    async def _list(self, partition: int, node: NodeId) -> dict[bytes, int] | None:
        began = self._clock.now()
        try:
            listed = await self._reports.list_partition(node, partition)
        except DfsError:
            if began - self._failing_since.setdefault(node, began) >= UNLISTED_S:
                self._unlisted[node] = partition, self._clock.now() + RELIST_S
            return None
        self._failing_since.pop(node, None)
        return listed

    def _store_finding(self, partition: int, finding: Finding, of_snapshots: Collection[bytes] = ()) -> None:
        """Replace the stored result for `partition` with `finding`."""
        before = self._findings.pop(partition, None)
        if finding.orphans or (before is not None and before.orphans):
            self.on_orphans(partition)
        if before is not None:
            self._count_items(before, -1)
        self._truncated.discard(partition)
        self._summarized.discard(partition)
        if finding.is_empty:
            return
        if self._truncate_lists(finding, of_snapshots):
            self._truncated.add(partition)
        self._count_items(finding, 1)
        self._findings[partition] = finding

    def _count_items(self, finding: Finding, sign: int) -> None:
        copyless = sum(not copies for copies in finding.under_replicated.values())
        self._copyless += sign * copyless
        self._items += sign * (len(finding.under_replicated) - copyless + len(finding.orphans))

    def _truncate_lists(self, finding: Finding, of_snapshots: Collection[bytes]) -> bool:
        """Truncate the chunk lists of `finding` to fit the memory limits. Return whether anything was dropped.

        Chunks without any copy have a separate limit, because they matter most when all chunks are under-replicated.
        Those in `of_snapshots` are exempt from it, because a damaged snapshot is replaced only if they are listed.
        """
        copyless = [address for address, copies in finding.under_replicated.items() if not copies]
        short = {address: copies for address, copies in finding.under_replicated.items() if copies}
        before = len(copyless) + len(short) + len(finding.orphans)
        room = max(0, ITEMS_MAX - self._copyless)
        copyless[room:] = [address for address in copyless[room:] if address in of_snapshots]
        for items in (short, finding.orphans):
            while items and self._items + len(short) + len(finding.orphans) > 2 * ITEMS_MAX:
                items.popitem()
        finding.under_replicated = dict.fromkeys(copyless, 0) | short
        return len(finding.under_replicated) + len(finding.orphans) < before

    # -- results

    @property
    def has_results(self) -> bool:
        """Whether this node is the leader, and has checked every partition since it was elected."""
        return self._consensus.leads and self._term == self._consensus.term and not self._unchecked

    def totals(self) -> Totals:
        """Return the results of all partitions added up."""
        now = self._clock.now()
        totals = Totals(
            uncounted_partitions=len(self._unchecked),
            # While the log hangs, the catalog lacks the references that the other voters have committed.
            behind_s=max(0.0, now - self._first_due(), self._log_writes.stalled_s),
            failed=self._failed,
            has_failed_disks=self._has_failed_disks,
            stored="" in self._copies_in_use,
            folder_copies={escaped(path): copies for path, copies in self._copies_in_use.items() if path},
        )
        for finding in self._findings.values():
            totals.add(finding)
            # The progress of repair is shown beside the numbers of copies, so both come from the same check.
            for node, lack in finding.missing_on.items():
                totals.left_on[node] = totals.left_on.get(node, 0) + lack.chunk_bytes
                totals.left += lack.copies
                totals.left_bytes += lack.chunk_bytes
        return totals

    def why_surplus_waits(self, totals: Totals) -> str:
        """Return why the surplus copies in `totals` still exist, or "" if there are none."""
        if not totals.surplus:
            return ""
        return why_surplus_waits(
            self._layout,
            self._peers.alive() | {self._node},
            self._grace,
            kept=totals.surplus_kept if self._grace.returned else 0,
            unconfirmed=totals.surplus_unconfirmed,
            has_folder_copies=self._backlog.has_folder_copies(),
            absence=self._peers.absence,
        )

    def counted_nodes(self) -> tuple[NodeId, ...]:
        """Return the nodes whose copies count: the joined or draining ones that have reported their inventory."""
        return self._counting

    async def under_replicated(self) -> dict[bytes, int]:
        """Return the number of copies of each under-replicated chunk, by address, for at most 3 × ITEMS_MAX chunks.

        The addresses in partitions that match their summaries are read now, beginning with the fewest copies.
        """
        async with self._checking:
            due = sorted(self._summarized, key=lambda partition: (min(self._findings[partition].by_copies), partition))
            cursor = self._cursor
            while due := [each for each in due if each in self._summarized and self._has_room_for(each)]:
                checked = await self._check_lists(due)
                due = [partition for partition in due if partition not in checked] if checked else []
            self._cursor = cursor
        return {
            address: copies
            for finding in self._findings.values()
            for address, copies in finding.under_replicated.items()
        }

    def _has_room_for(self, partition: int) -> bool:
        return (self._copyless if self._findings[partition].absent else self._items) < ITEMS_MAX

    def lost(self) -> frozenset[bytes]:
        """Return the addresses of the lost chunks: no reachable node has a copy, and no unreachable node could have
        one.
        """
        lost = [finding.under_replicated for finding in self._findings.values() if finding.lost]
        return frozenset(address for short in lost for address, copies in short.items() if not copies)

    def orphans_in(self, partition: int) -> Mapping[bytes, int]:
        """Return the sizes of the orphans in `partition`, by address."""
        return self._findings[partition].orphans if partition in self._findings else {}

    def orphans(self, limit: int, after: Address | None = None) -> list[tuple[Address, int]]:
        """Return up to `limit` orphans (chunks that a node holds but nothing references), with their sizes.

        They are in address order, starting after `after`, and include the chunks of uploads in progress.
        """
        found: list[tuple[Address, int]] = []
        first, passed = (after.partition, after.digest) if after else (0, b"")
        for partition in sorted(partition for partition in self._findings if partition >= first):
            for address, size_bytes in sorted(self._findings[partition].orphans.items()):
                if address <= passed:
                    continue
                found.append((Address(address), size_bytes))
                if len(found) == limit:
                    return found
        return found

    def held_by(self, node: NodeId) -> int:
        """Return the number of referenced chunks that `node` holds, or -1 if it is not known yet."""
        report = self._reports.of(node)
        if report is None or not report.counted or self._unchecked:
            return -1
        return report.chunks - sum(finding.orphans_on.get(node, 0) for finding in self._findings.values())

    async def only_on(self, nodes: Collection[NodeId], limit: int) -> list[Address]:
        """Return up to `limit` referenced chunks that have no reachable copy without `nodes` (`SoleCopySearch`)."""
        layout = self._members.layout
        others = [node for node in self._reachable_holders(layout) if node not in nodes]
        return await self._sole_copies.find(nodes, others, layout, limit)


class RepairProgress:
    """Tracks the progress of a repair: the copies still missing, the transfer rate and the estimated time left."""

    def __init__(self) -> None:
        self._done = self._left = self._left_bytes = self._done_bytes = 0
        self._rate, self._time_left = Rate(), TimeLeft()

    def at(self, now: float, left: int, left_bytes: int, *, fits: bool = True, stalled: bool = False) -> Repair:
        """Record that `left` copies are still missing, and return the progress. It resets once nothing is missing.

        There is no time left unless the nodes have room for all of them (`fits`), and no rate if they have room for
        none (`stalled`).
        """
        self._done += max(0, self._left - left)
        self._done_bytes += max(0, self._left_bytes - left_bytes)
        self._left, self._left_bytes = left, left_bytes
        eta_s = self._time_left.at(now, left_bytes if fits else 0)
        if not left:
            self._done, self._rate = 0, Rate()
            return Repair()
        self._rate = Rate() if stalled else self._rate.observe(now, self._done_bytes)
        return Repair(self._done + left, left, left_bytes, self._rate.per_s, eta_s)
