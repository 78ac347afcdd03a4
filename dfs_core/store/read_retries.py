"""Decide when a chunk store tries again to read the copies that it could not read, and which of them.

Each attempt may take a failing disk many seconds, so attempts are few, and become rare while none succeeds.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Iterable

from dfs_core.model.ids import Address

PAUSE_S = 5.0
PAUSE_S_MAX = 3600.0
_ROUND_CHUNKS = 256


class ReadRetries:
    """The schedule of the attempts of one chunk store. Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._due_s = 0.0
        self._pause_s = PAUSE_S
        self._failed: Address | None = None

    def is_due(self, now_s: float) -> bool:
        return now_s >= self._due_s

    def hurry(self) -> None:
        """Make the next round due at once, and the pauses short again."""
        self._due_s = 0.0
        self._pause_s = PAUSE_S

    def run_round(self, now_s: float, unreadable: Iterable[Address], retry: Callable[[Address], bool]) -> None:
        """Call `retry` for chunks until it returns False. The next round begins after that chunk."""
        self._due_s = now_s + self._pause_s
        self._pause_s = min(2 * self._pause_s, PAUSE_S_MAX)
        waiting = sorted(unreadable)
        first = bisect_right(waiting, self._failed) if self._failed else 0
        for address in (waiting[first:] + waiting[:first])[:_ROUND_CHUNKS]:
            if not retry(address):
                self._failed = address
                return
            self.hurry()
