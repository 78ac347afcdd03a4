"""Keep the number of copies of every listed file true, or unknown, at a cost that does not grow with the cluster.

Nodes count the copies of a file only on request, which takes minutes for a million files. So the counter uses three
sources:

- A small file is stored in the catalog, and has one copy on each reachable full node. Status reports name these nodes.
- While the leader's audit finds the cluster healthy, every other file has its target number of copies.
- Nodes count the rest in batches: first the files on screen, then the folders on screen, then all others. This last
  pass through the whole list is called a *sweep*.

When a node comes or goes, all counts are discarded in the same frame; this is called a *reset*. An idle cluster costs
no requests.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Iterable, Iterator, Sequence
from enum import IntEnum
from itertools import takewhile
from operator import methodcaller
from typing import TYPE_CHECKING, NamedTuple

from dfs_core.client import KeyEntry, NodeStatus
from dfs_core.client.connections.read_scope import own_folders_only
from dfs_tui.cluster.events import CopiesCounted, CopiesReset
from dfs_tui.cluster.shared_value_types import NOT_RUNNING
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.key_index import end_of
from dfs_tui.files.target_copies_lookup import TargetCopiesLookup

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

BATCH_KEYS = 1000  # keys per request of the sweep
# A sweep pauses so many times as long as its last request took, because all nodes answer it while they repair.
SWEEP_PAUSE_FACTOR = 4
GAP_KEYS = 32  # files on screen that are at most this far apart in the list share a request
SHOWN_S = 1.0  # minimum time between two counts of the same files on screen
AUDIT_S = 3.0  # after a node comes or goes, the leader's reports may describe the earlier state for this long
RETRY_S = 2.0
# Numbers of copies to search the list for. A file whose copies are not counted has -1.
UNKNOWN = range(-1, 0)
ANY = range(-1, 1 << 62)
_SURROGATES = range(0xD800, 0xE000)  # no message can contain these characters


class Sweep(IntEnum):
    """The files that a sweep counts. Each value includes the ones before it."""

    NONE = 0
    LACKING = 1  # those that are not counted, or had too few copies
    ALL = 2


class Span(NamedTuple):
    """The keys that follow the key `after`, up to the key `last`. The list has `keys` of them."""

    after: str
    last: str
    keys: int


def reachable_nodes(report: NodeStatus) -> frozenset[tuple[str, str]]:
    """Return the id and the role of each node whose copies count, as the reporting node sees them."""
    up = (peer for peer in report.peers if peer.liveness in ("self", "up"))
    return frozenset((peer.node, peer.role) for peer in up if peer.storage != "failed")


def inline_holders(report: NodeStatus) -> list[str]:
    """Return the ids of the nodes that have a copy of each inline file, since its content is in their catalogs."""
    return sorted(node for node, role in reachable_nodes(report) if role == "full")


def _just_before(key: str) -> str:
    """Return a name that sorts before `key`, with hardly any possible key between them."""
    previous = ord(key[-1]) - 1
    return key[:-1] + chr(_SURROGATES.start - 1 if previous in _SURROGATES else previous) + chr(sys.maxunicode)


class CopyCounter:
    """Decides when counts of copies are out of date, and requests new ones.

    `Bridge` calls `observe` after each batch of events.
    """

    def __init__(self, bridge: Bridge) -> None:
        self._bridge = bridge
        self._wake = asyncio.Event()
        # The values of the type `object` are only compared with the next observation.
        self._nodes: object = None  # the reachable and the silent nodes
        self._basis: object = None  # all that the counts depend on; a change causes a reset
        self._activity: object = None  # changes whenever a copy may have been made or deleted
        self._audited_from = float("-inf")  # the leader's reports are trusted if they were received after this time
        self._healthy = False  # a current audit has found that every file has its target number of copies
        self._resets = 0  # counts the resets, so that a request can tell whether one happened while it waited
        self._under_chunks = 0  # the number of under-replicated chunks at the last activity
        self._needs_exact_counts = False  # surplus copies matter, because the list is sorted or filtered by copies

        self._shown: Sequence[str] = ()
        self._shown_counted: set[tuple[str, int]] = set()  # the key and version of the counted files on screen
        self._shown_due_at = float("inf")  # when these counts expire
        self._last_requested_in: dict[str, str] = {}  # the last key that was requested, by folder on screen

        self._sweep = Sweep.LACKING  # the running or the last one
        self._sweep_after: str | None = None  # the last key that it has requested, or None if no sweep is running
        self._sweep_due_at = float("-inf")
        self._next_sweep = Sweep.NONE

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
        report = view.reports[link].report
        reachable = reachable_nodes(report)
        silent = self._silent_nodes()
        nodes = (reachable, silent)
        if nodes != self._nodes:
            if self._nodes is not None:  # at the first observation, no node has come or gone
                self._audited_from = now + AUDIT_S
            self._nodes = nodes

        # The dashboard often notices the death of a local node before the other nodes do, and then disputes the report.
        is_disputed = any(node in silent for node, _ in reachable)
        audited_at = view.reports[link].at - report.health_age_s
        is_audited = report.health_age_s >= 0 and audited_at >= self._audited_from
        self._healthy = is_audited and not is_disputed and report.health == "HEALTHY" and not report.under_chunks
        self._observe_activity(report, now)

        basis: tuple[object, ...] = (nodes,)
        if self._healthy:  # the files are then assumed to have their targets, so a new target or listing resets too
            has_surplus = any(report.copies_found[report.copies + 1 :])
            basis += (report.copies, view.copies_chosen, has_surplus, keys.listings)
        if basis == self._basis:
            return None
        self._basis = basis
        self._start_over()

        inline_copies = -1 if is_disputed else len(inline_holders(report))
        if self._healthy:
            return CopiesReset(inline_copies, report.copies, dict(view.copies_chosen))
        return CopiesReset(inline_copies)

    def _silent_nodes(self) -> set[str]:
        """Return the ids of the nodes that no longer answer the dashboard, or whose local process is not running."""
        view = self._bridge.view
        disconnected = {received.report.node for link, received in view.reports.items() if not view.is_up(link)}
        not_running = {local.node for local in view.local.values() if local.state in NOT_RUNNING}
        return disconnected | not_running

    def _observe_activity(self, report: NodeStatus, now: float) -> None:
        """Schedule new counts if copies may have been made or deleted, or if the list now needs exact numbers."""
        keys = self._bridge.keys
        activity = (report.copies_found, [peer.chunks for peer in report.peers], keys.key_changes)
        if activity != self._activity:
            self._activity = activity
            self._shown_due_at = min(self._shown_due_at, now + SHOWN_S)
            self._last_requested_in.clear()
            has_lost_copies = report.under_chunks > self._under_chunks  # so a file that had enough may now lack some
            self._request_sweep(Sweep.ALL if has_lost_copies else Sweep.LACKING)
            self._under_chunks = report.under_chunks

        needs_exact_counts = keys.order.column == "copies" or keys.filter.tests_copies
        if needs_exact_counts and not self._needs_exact_counts:
            self._request_sweep(Sweep.ALL)
        self._needs_exact_counts = needs_exact_counts

        if now >= self._shown_due_at:
            self._shown_counted = set()
            self._shown_due_at = float("inf")

    def _start_over(self) -> None:
        self._resets += 1
        self._forget_counts_on_screen()
        self._sweep_after = None
        self._next_sweep = Sweep.ALL if self._needs_exact_counts else Sweep.LACKING

    def _forget_counts_on_screen(self) -> None:
        self._shown_counted = set()
        self._last_requested_in = {}

    def _request_sweep(self, sweep: Sweep) -> None:
        self._next_sweep = max(self._next_sweep, sweep)

    # -- counting

    async def run(self) -> None:
        """Request counts until cancelled. There is one round for each `observe` at most, which bounds the load."""
        while True:
            await self._wake.wait()
            resets_before = self._resets
            try:
                await self._count_round(self._bridge.view.reference_link)
            except SourceError:  # the connection reports the cause
                await self._bridge.clock.sleep(RETRY_S)
                self._forget_counts_on_screen()
                self._request_sweep(self._sweep)  # the failed batch may have been one of its own
            if resets_before == self._resets:  # after a reset, the next round starts at once
                self._wake.clear()

    async def _count_round(self, link: str) -> None:
        await self._count(self._take_shown_spans(), link)
        if self._bridge.keys.loading and self._healthy:  # the end of the listing causes a reset anyway
            return
        span = self._take_folder_span()
        if span is not None:
            await self._count([span], link)
        else:
            await self._continue_sweep(link)

    async def _continue_sweep(self, link: str) -> None:
        began = self._bridge.clock.now()
        if began < self._sweep_due_at:
            return
        span = self._take_sweep_span()
        if span is not None:
            await self._count([span], link)
            ended = self._bridge.clock.now()
            self._sweep_due_at = ended + SWEEP_PAUSE_FACTOR * (ended - began)

    async def _count(self, spans: Iterable[Span], link: str) -> None:
        """Request and report the copies in `spans`."""
        bridge = self._bridge
        resets_before = self._resets
        counted: list[KeyEntry] = []
        for span in spans:
            after = span.after
            limit = span.keys
            while after < span.last:  # a page may end early: it also holds folder entries, and only so many chunks
                fetch = methodcaller("page_keys", after=after, limit=limit, copies=True)
                with own_folders_only():
                    page = await bridge.source.call(fetch, link)
                counted += page.entries
                if not page.after:  # the end of all keys
                    break
                after = self._start_after(page.after)
                limit = min(max(limit, GAP_KEYS), BATCH_KEYS)  # a short span would otherwise need many tiny pages
        if counted and resets_before == self._resets:  # otherwise a node has come or gone during the request
            bridge.receive(CopiesCounted(tuple(counted)))

    # Each of the three `_take` methods records the files that it returns as requested.

    def _take_shown_spans(self) -> list[Span]:
        """Return the spans of the files on screen that have not been counted, or whose counts have expired."""
        table = self._bridge.keys.entries
        shown_versions = set()
        for key in self._shown:
            entry = table.get(key)
            if entry is not None and entry.chunks:  # otherwise it is a folder, or a file in the catalog
                shown_versions.add((key, entry.version))
        due_positions = sorted(table.position(key) for key, _ in shown_versions - self._shown_counted)
        self._shown_counted = shown_versions
        runs: list[range] = []
        for position in due_positions:
            if runs and position - runs[-1].stop < GAP_KEYS:
                runs[-1] = range(runs[-1].start, position + 1)
            else:
                runs.append(range(position, position + 1))
        return [self._span(run) for run in runs]

    def _take_folder_span(self) -> Span | None:
        """Return the next batch of uncounted files in the folders on screen. Small folders come first."""
        table = self._bridge.keys.entries
        positions_by_folder = {row: table.below(row) for row in self._shown if row.endswith("/")}
        for folder in sorted(positions_by_folder, key=lambda row: len(positions_by_folder[row])):
            last_requested = self._last_requested_in.get(folder, folder)
            rest = range(table.position_after(last_requested), positions_by_folder[folder].stop)
            span = self._first_batch(table.with_copies(UNKNOWN, rest, skip_inline=True))
            if span is not None:
                self._last_requested_in[folder] = span.last
                return span
            self._last_requested_in[folder] = end_of(folder)  # nothing in it is left to count
        return None

    def _take_sweep_span(self) -> Span | None:
        """Return the next batch of the running sweep, or start the next sweep. Returns None if no file is left."""
        if self._sweep_after is None:
            if self._next_sweep is Sweep.NONE:
                return None
            self._sweep = self._next_sweep
            self._next_sweep = Sweep.NONE
            self._sweep_after = ""
        span = self._first_batch(self._positions_to_sweep(self._sweep_after))
        self._sweep_after = None if span is None else span.last
        return span

    def _positions_to_sweep(self, after: str) -> Iterator[int]:
        """Yield the positions of the files behind the key `after` that the running sweep must count."""
        view, table = self._bridge.view, self._bridge.keys.entries
        targets = TargetCopiesLookup(view.reference.copies if view.reference else 0, view.copies_chosen)
        rest = range(table.position_after(after), len(table))
        for part, target in targets.parts(table, rest, targets.borders(table)):
            unknown_or_too_few = range(UNKNOWN.start, target)
            copies = ANY if self._sweep is Sweep.ALL else unknown_or_too_few
            yield from table.with_copies(copies, part, skip_inline=True)

    def _first_batch(self, positions: Iterator[int]) -> Span | None:
        """Return the span from the first of `positions` to the last one that fits into the same request."""
        first = next(positions, None)
        if first is None:
            return None
        within_batch = takewhile(lambda position: position < first + BATCH_KEYS, positions)
        last = max(within_batch, default=first)
        return self._span(range(first, last + 1))

    def _span(self, positions: range) -> Span:
        """Return the request for the keys at `positions`."""
        table = self._bridge.keys.entries
        after = table.name(positions[0] - 1) if positions[0] else ""
        return Span(self._start_after(after), table.name(positions[-1]), len(positions))

    def _start_after(self, key: str) -> str:
        """Return the cursor of a request for the listed files after `key`.

        While the list is loading, a million keys that it lacks may come first. They must not be counted.
        """
        keys = self._bridge.keys
        following = keys.entries.position_after(key)
        if not keys.loading or following == len(keys.entries):
            return key
        return max(key, _just_before(keys.entries.name(following)))
