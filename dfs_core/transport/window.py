"""A limit on the bytes in flight that follows the speed of the link."""

from __future__ import annotations

from collections import deque


class Window:
    """Allows `smallest` bytes, plus what was delivered in the last `recent_s` seconds, up to `largest`.

    A window that limits its transfer doubles with each round trip. A slow transfer keeps a small one, and all windows
    of a process together grow by no more than it handles in `recent_s`. So they need no common budget.
    """

    def __init__(self, smallest: int, largest: int, recent_s: float) -> None:
        self.smallest = smallest
        self.size = smallest
        self._largest = largest
        self._recent_s = recent_s
        self._recent: deque[tuple[float, int]] = deque()
        self._recent_bytes = 0

    def delivered(self, count: int, now: float) -> None:
        """Record that `count` bytes have left the window, and adjust `size`."""
        self._recent.append((now, count))
        self._recent_bytes += count
        while self._recent and self._recent[0][0] <= now - self._recent_s:
            self._recent_bytes -= self._recent.popleft()[1]
        self.size = min(self.smallest + self._recent_bytes, max(self.smallest, self._largest))
