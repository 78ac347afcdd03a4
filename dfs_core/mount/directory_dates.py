"""The modification times of a mount's directories, by which programs such as Python's importer notice new files.

The cluster has no dates of folders, so a directory has the time at which the mount learned of its last change. A date
may advance without a change, but never stays or goes back after one.
"""

from __future__ import annotations

import time

_DATES_MAX = 20_000


class DirectoryDates:
    """The dates of the directories that have changed, by key prefix. All others share one date."""

    def __init__(self) -> None:
        self._dates: dict[str, int] = {}  # the least recently changed first
        self._others_ns = time.time_ns()

    def of(self, prefix: str) -> int:
        return min(time.time_ns(), max(self._others_ns, self._dates.get(prefix, 0)))

    def advance(self, prefix: str, delay_s: float = 0.0) -> None:
        """Record a change. The date keeps advancing for `delay_s`, the time for which listings may still lack it."""
        self._dates[prefix] = max(self._dates.pop(prefix, 0), time.time_ns() + int(delay_s * 1e9))
        if len(self._dates) > _DATES_MAX:
            self._others_ns = max(self._others_ns, self._dates.pop(next(iter(self._dates))))

    def advance_all(self, delay_s: float) -> None:
        self._others_ns = time.time_ns() + int(delay_s * 1e9)
