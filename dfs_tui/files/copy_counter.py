"""Keep the number of copies of every listed file true, or unknown, at a cost that does not grow with the cluster.

Nodes count the copies of a file only on request, which takes minutes for a million files. So the counter uses three
sources:

- A small file is stored in the catalog, and has one copy on each reachable full node. Status reports name these nodes.
- While the leader's audit finds the cluster healthy, every other file has its target number of copies.
- Nodes count the rest in batches: first the files on screen, then the folders on screen, then all others.

When a node comes or goes, all counts are discarded in the same frame. An idle cluster costs no requests.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator, Sequence
from itertools import chain, takewhile
from operator import methodcaller
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import KeyEntry, NodeStatus
from dfs_tui.cluster.events import CopiesCounted, CopiesReset
from dfs_tui.cluster.shared_value_types import NOT_RUNNING
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.key_index import end_of
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

BATCH_KEYS = 1000  # keys per request of the sweep
SWEEP_PAUSE_FACTOR = 4  # times the duration of its last request: all nodes answer it, while they are busy with repair
GAP_KEYS = 32  # files on screen that are at most this far apart in the list share a request
SHOWN_S = 1.0  # minimum time between two counts of the same files on screen
AUDIT_S = 3.0  # after a node comes or goes, the leader's reports may describe the earlier state for this long
RETRY_S = 2.0
UNKNOWN, ANY = range(-1, 0), range(-1, 1 << 62)  # numbers of copies


class Span(NamedTuple):
    """The keys that follow the key `after`, up to the key `last`. The list has `keys` of them."""

    after: str
    last: str
    keys: int


def reachable_nodes(report: NodeStatus) -> frozenset[tuple[str, str]]:
    """Return the id and the role of each node whose copies count, as the reporting node sees them."""
    up = (peer for peer in report.peers if peer.liveness in ("self", "up"))
    return frozenset((peer.node, peer.role) for peer in up if peer.storage != "failed")


class CopyCounter:
    """Decides when counts of copies are out of date, and requests new ones. `Bridge` calls `observe` at every pump."""

    def __init__(self, bridge: Bridge) -> None:
        self._bridge = bridge
        self._wake = asyncio.Event()
        self._nodes: object = None  # the reachable nodes
        self._audited_from = float("-inf")  # the leader's reports are trusted if they were received after this time
        self._healthy = False
        self._basis: object = None  # the circumstances of the last reset
        self._resets = 0
        self._activity: object = None  # changes whenever a copy may have been made or deleted
        self._under_chunks = 0
        self._shown: Sequence[str] = ()
        self._shown_counted: set[tuple[str, int]] = set()  # the versions on screen that were counted
        self._shown_due_at = float("inf")  # when these counts expire
        self._folders_counted: dict[str, str] = {}  # the last key that was requested, by folder on screen
        self._sweep_after: str | None = None  # the last key that the running sweep has requested
        self._sweep_due_at = float("-inf")
        self._sweep_all = False  # the running sweep also counts files that had enough copies
        self._next_sweep: bool | None = None  # `_sweep_all` of the next sweep, or None if none is needed
        self._exact = False  # surplus copies matter, because the list is sorted or filtered by copies

    def show(self, rows: Sequence[str]) -> None:
        """Set the keys and folders that are on screen."""
        self._shown = rows if self._bridge.past is None else ()

    # -- what is out of date

    def observe(self, now: float) -> CopiesReset | None:
        """Look at the state after a batch of events. Returns the event to apply if all counts are out of date."""
        view, keys = self._bridge.view, self._bridge.keys
        link = view.reference_link
        if not view.is_up(link):
            return None
        self._wake.set()
        report, reachable = view.reports[link].report, reachable_nodes(view.reports[link].report)
        # The dashboard often notices the death of a local node before the other nodes do.
        silent = {found.report.node for name, found in view.reports.items() if not view.is_up(name)}
        silent |= {local.node for local in view.local.values() if local.state in NOT_RUNNING}
        nodes, disputed = (reachable, silent), any(node in silent for node, _ in reachable)
        if nodes != self._nodes:
            self._audited_from = now + AUDIT_S if self._nodes is not None else float("-inf")
            self._nodes = nodes
        audited = report.health_age_s >= 0 and view.reports[link].at - report.health_age_s >= self._audited_from
        self._healthy = audited and not disputed and report.health == "HEALTHY" and not report.under_chunks
        self._observe_activity(report, now)
        has_surplus = any(report.copies_found[report.copies + 1 :])
        basis = (nodes, self._healthy and (report.copies, view.copies_chosen, has_surplus, keys.listings))
        if basis == self._basis:
            return None
        self._basis = basis
        self._start_over()
        inline = -1 if disputed else sum(role == "full" for _, role in reachable)
        return CopiesReset(inline, report.copies, dict(view.copies_chosen)) if self._healthy else CopiesReset(inline)

    def _observe_activity(self, report: NodeStatus, now: float) -> None:
        keys = self._bridge.keys
        exact = keys.order.column == "copies" or keys.filter.tests_copies
        activity = (report.copies_found, [peer.chunks for peer in report.peers], keys.key_changes)
        if activity != self._activity:
            self._activity = activity
            self._shown_due_at = min(self._shown_due_at, now + SHOWN_S)
            self._folders_counted.clear()
            self._request_sweep(everything=report.under_chunks > self._under_chunks)
            self._under_chunks = report.under_chunks
        if exact and not self._exact:
            self._request_sweep(everything=True)
        self._exact = exact
        if now >= self._shown_due_at:
            self._shown_counted, self._shown_due_at = set(), float("inf")

    def _start_over(self) -> None:
        self._resets += 1
        self._shown_counted, self._folders_counted = set(), {}
        self._sweep_after, self._next_sweep = None, self._exact

    def _request_sweep(self, *, everything: bool) -> None:
        self._next_sweep = everything or bool(self._next_sweep)

    # -- counting

    async def run(self) -> None:
        """Request counts until cancelled. There is one round for each pump at most, which bounds the load."""
        while True:
            await self._wake.wait()
            resets = self._resets
            try:
                await self._count_round(self._bridge.view.reference_link)
            except SourceError:  # the connection reports the cause
                await self._bridge.clock.sleep(RETRY_S)
                self._shown_counted, self._folders_counted = set(), {}
                self._request_sweep(everything=self._sweep_all)
            if resets == self._resets:
                self._wake.clear()

    async def _count_round(self, link: str) -> None:
        await self._count(self._shown_spans(), link)
        if self._bridge.keys.loading and self._healthy:  # the listing ends with a reset
            return
        if (span := self._folder_span()) is not None:
            await self._count([span], link)
        else:
            await self._continue_sweep(link)

    async def _continue_sweep(self, link: str) -> None:
        began = self._bridge.clock.now()
        if began < self._sweep_due_at:
            return
        if (span := self._sweep_span()) is not None:
            await self._count([span], link)
            ended = self._bridge.clock.now()
            self._sweep_due_at = ended + SWEEP_PAUSE_FACTOR * (ended - began)

    async def _count(self, spans: Iterable[Span], link: str) -> None:
        """Request and report the copies in `spans`."""
        bridge, resets = self._bridge, self._resets
        counted: list[KeyEntry] = []
        for after, last, limit in spans:
            while after < last:  # a page may end early: it also holds folder entries, and only so many chunks
                page = await bridge.source.call(methodcaller("page_keys", after=after, limit=limit, copies=True), link)
                counted += page.entries
                after, limit = page.after or last, min(max(limit, GAP_KEYS), BATCH_KEYS)  # noqa: PLW2901
        if counted and resets == self._resets:  # otherwise a node has come or gone during the request
            bridge.receive(CopiesCounted(tuple(counted)))

    def _shown_spans(self) -> list[Span]:
        table = self._bridge.keys.entries
        shown = {(key, entry.version) for key in self._shown if (entry := table.get(key)) is not None and entry.chunks}
        due = sorted(table.position(key) for key, _ in shown - self._shown_counted)
        self._shown_counted = shown
        runs: list[range] = []
        for at in due:
            if runs and at - runs[-1].stop < GAP_KEYS:
                runs[-1] = range(runs[-1].start, at + 1)
            else:
                runs.append(range(at, at + 1))
        return [self._span(run) for run in runs]

    def _folder_span(self) -> Span | None:
        """Return the next batch of uncounted files in the folders on screen. Small folders come first."""
        table = self._bridge.keys.entries
        folders = {row: table.below(row) for row in self._shown if row.endswith("/")}
        for folder in sorted(folders, key=lambda row: len(folders[row])):
            rest = range(table.position_after(self._folders_counted.get(folder, folder)), folders[folder].stop)
            span = self._first_batch(table.with_copies(UNKNOWN, rest, skip_inline=True))
            self._folders_counted[folder] = span.last if span else end_of(folder)
            if span is not None:
                return span
        return None

    def _sweep_span(self) -> Span | None:
        """Return the next batch of the sweep over all files that may have too few copies, or None if there is none."""
        if self._sweep_after is None:
            if self._next_sweep is None:
                return None
            self._sweep_after, self._sweep_all, self._next_sweep = "", self._next_sweep, None
        view, table = self._bridge.view, self._bridge.keys.entries
        targets = TargetCopiesLookup(view.reference.copies if view.reference else 0, view.copies_chosen)
        rest = range(table.position_after(self._sweep_after), len(table))
        span = self._first_batch(
            chain.from_iterable(
                table.with_copies(ANY if self._sweep_all else range(-1, target), part, skip_inline=True)
                for part, target in targets.parts(table, rest, targets.borders(table))
            )
        )
        self._sweep_after = span.last if span else None
        return span

    def _first_batch(self, positions: Iterator[int]) -> Span | None:
        if (first := next(positions, None)) is None:
            return None
        last = max(takewhile(lambda at: at < first + BATCH_KEYS, positions), default=first)
        return self._span(range(first, last + 1))

    def _span(self, positions: range) -> Span:
        """Return the request for the keys at `positions`."""
        table = self._bridge.keys.entries
        return Span(table.name(positions[0] - 1) if positions[0] else "", table.name(positions[-1]), len(positions))
