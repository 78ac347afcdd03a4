"""Which numbers changed recently, for an arrow beside them."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Literal

from dfs_tui.cluster.state import ClusterView

# The name of a number: of the chunks of a "node", by the id of its row, and of chunks or keys with so many "copies".
Counted = tuple[Literal["node", "copies", "keys"], str | int]


def copy_counts(view: ClusterView) -> dict[Counted, int]:
    """Chunks by copies, as the leader counted them last. More copies than wanted count as the wanted number."""
    newest = view.freshest
    if newest is None or not newest.report.copies_found:
        return {}
    found, wanted = newest.report.copies_found, newest.report.copies
    counts: dict[Counted, int] = {("copies", number): sum(found[number : number + 1]) for number in range(wanted)}
    return counts | {("copies", wanted): sum(found[wanted:])}


def key_counts(by_copies: Mapping[int, int]) -> dict[Counted, int]:
    """Keys by copies."""
    return {("keys", number): by_copies.get(number, 0) for number in range(max(by_copies, default=-1) + 1)}


SHOWN_S = 2.0


class ChangedNumbers:
    """Remembers when numbers changed, for an arrow beside them. The first value of a number is not a change."""

    def __init__(self) -> None:
        self._last: dict[Counted, int] = {}
        self._moved: dict[Counted, tuple[int, float]] = {}

    def observe(self, counts: Mapping[Counted, int], now: float, *, quiet: bool = False) -> None:
        """Take in new values. `quiet`: they are only being read, so none has changed."""
        for name, count in counts.items():
            before = self._last.get(name, count)
            self._last[name] = count
            if count != before and not quiet:
                self._moved[name] = (1 if count > before else -1, now)

    def way(self, name: Counted, now: float) -> int:
        """1 if the number increased a moment ago, -1 if it decreased, else 0."""
        way, at = self._moved.get(name, (0, now))
        return way if now - at < SHOWN_S else 0
