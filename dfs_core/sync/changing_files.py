"""Decide when a local file has stopped changing, so that a continuous sync does not upload a download in progress.

A file is at rest once it has been unchanged for its rest time. That time is short for an ordinary save, and longer for
a file that is large, is still open for writing, or has changed again and again. A file that never rests is synced
anyway. Its intervals double, so that the traffic for a growing file stays proportional to its size, but only up to a
limit that follows the cost of an upload: a small database stays fresh, and a large one does not keep the machine busy.

All times are multiples of one unit, the debounce delay. The comments give them for its default of 0.3 s.
"""

from __future__ import annotations

import os
from dataclasses import dataclass

from dfs_core.limits import MIB

BUSY_REST = 16  # 5 s: the rest time of a file that is open for writing or keeps changing
_GROWING_REST_MAX = 200  # 60 s
_GROWING_BYTES_PER_UNIT = MIB // 4  # a small file never waits long, since uploading it too early costs little
_BYTES_PER_UNIT = 8 * MIB  # a large file rests longer from the start, up to BUSY_REST
FIRST_DEADLINE = 100  # 30 s
SMALL_DEADLINE = 150  # 45 s; with the delays of noticing and uploading, the stored copy is under a minute old
_DEADLINE_BYTES_PER_UNIT = MIB // 50  # a minute for each 4 MiB
_DEADLINE_MAX = 12_000  # one hour
_DOUBLINGS_MAX = 16


@dataclass(slots=True)
class _History:
    """The recent changes of one file. Times are those of the event loop."""

    stamp: tuple[int, int, int]  # inode, size and mtime
    changed_s: float
    seen_s: float
    waits_since_s: float | None = None
    is_ongoing: bool = False  # more changes are likely: the last one made the same file longer, or it is a database
    changes: int = 0  # how often it was found changed in quick succession
    rests: int = 0  # how often it seemed to be at rest since then
    deadlines: int = 0  # how often it was synced without being at rest

    def rest_max(self) -> float:
        """Return the upper limit of `rest`, which is higher for a large file whose changes are ongoing."""
        growing = min(self.stamp[1] / _GROWING_BYTES_PER_UNIT, _GROWING_REST_MAX) if self.is_ongoing else 0
        return max(BUSY_REST, growing)

    def rest(self) -> float:
        """Return how long the file must stay unchanged to be at rest, in multiples of the debounce delay."""
        busy = min(_doubled(self.changes - 1) + self.stamp[1] // _BYTES_PER_UNIT, BUSY_REST)
        return min(busy * _doubled(self.rests if self.is_ongoing else 0), self.rest_max())

    def deadline(self) -> float:
        """Return how long the file may wait for its rest, in multiples of the debounce delay."""
        affordable = max(self.stamp[1] / _DEADLINE_BYTES_PER_UNIT, SMALL_DEADLINE)
        return min(FIRST_DEADLINE * _doubled(self.deadlines), affordable, _DEADLINE_MAX)


class ChangingFiles:
    """Tracks the recently changed files of one synced folder. It uses only the `stat` results that it is given."""

    def __init__(self, unit_s: float) -> None:
        self._unit_s = unit_s
        self._files: dict[str, _History] = {}

    def wait_s(
        self,
        key: str,
        facts: os.stat_result,
        now_s: float,
        age_s: float,
        *,
        is_open: bool = False,
        is_database: bool = False,
    ) -> float:
        """Return how long the changed file `key` must wait before it is examined again, or 0 if it may be synced now.

        `facts` were taken after `now_s`. `age_s` is the time from the file's mtime to `now_s`, by the wall clock.
        """
        stamp = facts.st_ino, facts.st_size, facts.st_mtime_ns
        history = self._observe(key, stamp, now_s, max(0.0, age_s), is_database)
        rested_s = history.changed_s + max(history.rest(), BUSY_REST * is_open) * self._unit_s
        if history.waits_since_s is None:
            history.waits_since_s = now_s
        deadline_s = history.waits_since_s + history.deadline() * self._unit_s
        if now_s < min(rested_s, deadline_s):
            return min(rested_s, deadline_s) - now_s
        history.waits_since_s = None
        if now_s >= rested_s:
            history.rests += 1
        else:
            history.deadlines += 1
        return 0.0

    def is_at_rest(self, key: str, size: int, age_s: float) -> bool:
        """Return whether `wait_s` would be 0 for a file that is not open, and that it has not been called for."""
        return key not in self._files and age_s >= _History((0, size, 0), 0.0, 0.0).rest() * self._unit_s

    def _observe(
        self, key: str, stamp: tuple[int, int, int], now_s: float, age_s: float, is_database: bool
    ) -> _History:
        history = self._files.get(key)
        if history is None:
            history = self._files[key] = _History(stamp, now_s - age_s, now_s)
        elif stamp != history.stamp:
            is_same_file = stamp[0] == history.stamp[0]
            # The mtime may be from another machine's clock. It cannot be right if it precedes the last comparison.
            changed_s = now_s if is_same_file and now_s - age_s < history.seen_s else now_s - age_s
            history.is_ongoing = is_same_file and (is_database or stamp[1] > history.stamp[1])
            history.stamp, history.changed_s, history.changes = stamp, changed_s, history.changes + 1
            if changed_s - history.seen_s > 2 * history.rest_max() * self._unit_s:
                history.changes = history.rests = history.deadlines = 0
        history.seen_s = now_s
        return history

    def forget_quiet(self, now_s: float) -> None:
        """Forget the files that have not been seen for so long that their next change counts as a first one."""
        oldest_s = now_s - 3 * _GROWING_REST_MAX * self._unit_s
        self._files = {key: one for key, one in self._files.items() if one.seen_s > oldest_s}


def _doubled(times: int) -> int:
    return 1 << min(max(times, 0), _DOUBLINGS_MAX)
