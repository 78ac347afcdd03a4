"""Limit the share of the CPU that changes to a very large list of keys can take.

Every batch of changes makes the list compute its order, its filter and its totals again. With a million keys, that may
take longer than a frame. The changes then wait, so that the screen stays responsive and consistent, and the list says
that it is behind.
"""

from __future__ import annotations

from dfs_tui.cluster.events import CopiesCounted, FolderListed, KeyEvent
from dfs_tui.files.state import KeyIndex

KEYS_MIN = 5000  # changes to a shorter list never wait
WAIT_FACTOR = 30.0  # changes wait this many times as long as the last computation took
TOTALS_S_PER_KEY = 3e-8  # the cost of the totals, which the views compute while they draw
WAIT_S_MAX = 10.0
NOTICEABLE_S = 2.0
HURRY_S = 1.0  # the events of a change may arrive this long after the node has confirmed it


def is_awaited(event: object) -> bool:
    """Return whether `event` is the first or the last page of a folder that the screen or an action needs."""
    return isinstance(event, FolderListed) and not (event.after and event.last)


class KeyBacklog:
    """The events that have not been applied to `index` yet."""

    def __init__(self, index: KeyIndex) -> None:
        self._index = index
        self._events: list[KeyEvent] = []
        self._taken_at = float("-inf")
        self._oldest_at = 0.0
        self._hurried_until = float("-inf")

    def __bool__(self) -> bool:
        return bool(self._events)

    def hurry(self, now: float) -> None:
        """Let no events wait for a moment, because the user has changed files and expects to see the result."""
        self._taken_at, self._hurried_until = float("-inf"), now + HURRY_S

    def take_due(self, arrived: list[KeyEvent], now: float) -> list[KeyEvent]:
        """Add the events that have `arrived`, and return all events if it is time to apply them."""
        index, keys = self._index, len(self._index.entries)
        if not self._events:
            self._oldest_at = now
        self._events += arrived
        if any(map(is_awaited, arrived)):
            self._taken_at = float("-inf")
        wait_s = min(WAIT_FACTOR * (index.computing_s + TOTALS_S_PER_KEY * keys), WAIT_S_MAX) if keys > KEYS_MIN else 0
        if not self._events or self._hurried_until <= now < self._taken_at + wait_s:
            index.behind = bool(self._events) and now - self._oldest_at >= NOTICEABLE_S
            return []
        taken, self._events, self._taken_at = self._events, [], now
        index.behind, index.computing_s = False, 0.0
        return taken

    def discard_counts(self) -> None:
        """Drop the waiting counts of copies, because they are out of date."""
        self._events = [event for event in self._events if not isinstance(event, CopiesCounted)]
