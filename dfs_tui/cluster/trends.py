"""Track which counters changed recently, so that the dashboard can draw an up or down arrow next to them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from dfs_tui.cluster.state import ClusterView

# Identifies a counter: ("node", row id) counts a node's chunks, and ("copies", n) the chunks that have n copies.
CounterId = tuple[Literal["node", "copies"], str | int]


def copy_counts(view: ClusterView) -> dict[CounterId, int]:
    """Return the leader's latest count of chunks by number of copies. Surplus copies count as the target number."""
    report = view.reference
    if report is None or not report.copies_found:
        return {}
    found, wanted = report.copies_found, report.copies
    counts: dict[CounterId, int] = {("copies", number): sum(found[number : number + 1]) for number in range(wanted)}
    return counts | {("copies", wanted): sum(found[wanted:])}


SHOWN_S = 2.0


class CounterTrends:
    """Tracks when and in which direction counters last changed. A counter's first value does not count as a change."""

    def __init__(self) -> None:
        self._last: dict[CounterId, int] = {}
        self._last_change: dict[CounterId, tuple[int, float]] = {}

    def observe(self, counts: Mapping[CounterId, int], now: float) -> None:
        """Record the current values of the counters."""
        for name, count in counts.items():
            before = self._last.get(name, count)
            self._last[name] = count
            if count != before:
                self._last_change[name] = (1 if count > before else -1, now)

    def direction(self, name: CounterId, now: float) -> int:
        """Return 1 if the counter rose within the last SHOWN_S seconds, -1 if it fell, and 0 otherwise."""
        way, at = self._last_change.get(name, (0, now))
        return way if now - at < SHOWN_S else 0
