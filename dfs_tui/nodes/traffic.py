"""What only successive reports of nodes tell: rates, round trips, and the load of their machines over time."""

from __future__ import annotations

from collections import deque
from collections.abc import Sequence
from statistics import fmean

import msgspec
from msgspec.structs import replace

from dfs_core.client import Load
from dfs_core.util.rate import Rate
from dfs_tui.cluster.state import ClusterView, Reported

SAMPLE_S = 2.0  # as often as nodes measure their load
SHOWN_S = 600.0  # no screen shows more
ROUND_TRIPS_MAX = 120


class Moved(msgspec.Struct, frozen=True):
    """The bytes a second that a node receives and sends, and its round-trip time to the others (ms; -1 unknown)."""

    taken: Rate
    handed: Rate
    rtt_ms: float = -1.0


class LoadHistory:
    """The load of every node as it changed. A machine without news keeps its last value."""

    def __init__(self) -> None:
        self._changes: dict[str, deque[tuple[float, Load]]] = {}

    def note(self, node: str, at: float, load: Load) -> None:
        """Take in what was reported at this moment."""
        changes = self._changes.setdefault(node, deque())
        if not changes or (changes[-1][1] != load and changes[-1][0] <= at):
            changes.append((at, load))
            while len(changes) > 1 and changes[1][0] < at - SHOWN_S:
                changes.popleft()

    def samples(self, node: str, now: float, count: int) -> list[Load]:
        """The last `count` samples of a node, the newest last; fewer if less is known."""
        changes = self._changes.get(node, ())
        found: list[Load] = []
        at = now // SAMPLE_S * SAMPLE_S + SAMPLE_S  # at whole samples, so that a graph moves only with a new one
        for begun, load in reversed(changes):
            while at >= begun and len(found) < count:
                found.append(load)
                at -= SAMPLE_S
        return found[::-1]


class Traffic:
    """Round trips and rates from successive reports. A node reports its last round trip and its bytes since it started;
    `observe` keeps their history. A node without reports has no values, not zeros.
    """

    def __init__(self) -> None:
        self._last: dict[str, Reported] = {}
        self._round_trips: dict[tuple[str, str], deque[float]] = {}
        self._moved: dict[str, Moved] = {}
        self.load = LoadHistory()

    def observe(self, view: ClusterView) -> None:
        """Take in new reports of a view. Links without a new one cost nothing."""
        for link, told in view.reports.items():
            if self._last.get(link) is not told:
                self._last[link] = told
                self._take(told)

    def _take(self, told: Reported) -> None:
        report = told.report
        for peer in report.peers:
            if peer.liveness == "self" or peer.node not in self._moved:  # others heard it later than the node itself
                self.load.note(peer.node, told.at, peer.load)
            if peer.rtt_ms >= 0 and peer.liveness == "up":
                kept = self._round_trips.setdefault((report.node, peer.node), deque(maxlen=ROUND_TRIPS_MAX))
                kept.append(peer.rtt_ms)
        before = self._moved.get(report.node)
        if before is None:
            taken = Rate.begin(told.at, report.stored_bytes)
            self._moved[report.node] = Moved(taken, Rate.begin(told.at, report.served_bytes))
        else:
            taken = before.taken.observe(told.at, report.stored_bytes)
            self._moved[report.node] = Moved(taken, before.handed.observe(told.at, report.served_bytes))

    def round_trips(self, node: str, peer: str) -> Sequence[float]:
        """Round trips in milliseconds between `node` and `peer` (ids), as `node` reported them, newest last."""
        return self._round_trips.get((node, peer), ())

    def moved(self, node: str) -> Moved | None:
        """The rates of a node (id); None: not known yet."""
        found = self._moved.get(node)
        last = [kept[-1] for (_, peer), kept in self._round_trips.items() if peer == node]
        return replace(found, rtt_ms=fmean(last)) if found is not None and last else found
