"""Smoothed rates of growing counters, such as bytes per second, and the remaining time that follows from them."""

from __future__ import annotations

import math

import msgspec
from msgspec.structs import replace

WINDOW_S = 5.0  # short enough to show a lost node, long enough to be readable
SETTLED_S = 2.0  # seconds of data before a remaining time is shown
STALLED_S = 3.0  # seconds without progress before a transfer counts as stalled
BATCH_STALLED_S = 15.0  # the same for many files, whose progress is known only when a batch has been committed
# Every file must be opened, recorded and flushed, which takes about as long as transferring this many bytes.
FILE_COST_BYTES = 64 << 10
STRETCH_S_MAX = 86_400.0  # a mean over a whole day includes the hours in which a worker may not run
TIME_LEFT_S_MAX = 365 * 86_400.0  # work that would take longer counts as stuck
_NEVER = -math.inf


class Rate(msgspec.Struct, frozen=True):
    """The rate of a counter, as an exponentially weighted mean over about WINDOW_S seconds.

    All times are monotonic. `Rate()` has no measurement yet and starts at its first `observe`.
    """

    begun_at: float = _NEVER
    at: float = _NEVER  # the time of the last measurement
    total: int = 0
    moved_at: float = _NEVER  # when the counter last grew
    per_s: float = 0.0
    first: int = 0  # the counter at `begun_at`
    gain: float = 0.0  # how much each unit of the last interval has added to `per_s`
    stalls_after_s: float = STALLED_S

    @classmethod
    def begin(cls, now: float, total: int = 0) -> Rate:
        return cls(begun_at=now, at=now, total=total, moved_at=now, first=total)

    def observe(self, now: float, total: int) -> Rate:
        """Record that the counter was `total` at time `now`, and return the updated rate.

        Measurements may come at any interval. If the counter went down, the rate starts over.
        """
        if self.at == _NEVER or total < self.total:
            return Rate.begin(now, total)
        moved_at, elapsed = now if total > self.total else self.moved_at, now - self.at
        if elapsed <= 0:  # the files of a batch are reported at the same time, and all belong to the last interval
            return replace(self, total=total, moved_at=moved_at, per_s=self.per_s + self.gain * (total - self.total))
        weight = self._weight(elapsed)
        per_s = self.per_s + weight * ((total - self.total) / elapsed - self.per_s)
        return replace(self, at=now, total=total, moved_at=moved_at, per_s=per_s, gain=weight / elapsed)

    def _weight(self, elapsed: float) -> float:
        """Return the weight of a new interval of `elapsed` seconds in the mean."""
        known = self.at - self.begun_at
        if elapsed >= WINDOW_S:  # the interval covers the whole window, so an idle counter shows exactly 0
            return 1.0
        if known < WINDOW_S:  # use the plain mean at first, because an exponential one rises slowly from zero
            return elapsed / (known + elapsed)
        return 1 - math.exp(-elapsed / WINDOW_S)

    def settled(self, now: float) -> bool:
        """Return whether there is enough data for an estimate."""
        return now - self.begun_at >= SETTLED_S

    def remaining_s(self, size: int, now: float) -> float | None:
        """Return the seconds until the counter reaches `size`, or None if that cannot be estimated."""
        if size < 0 or not self.settled(now) or self.per_s <= 0 or self.stalled_s(now) is not None:
            return None
        return max(size - self.total, 0) / self.per_s

    def stalled_s(self, now: float) -> float | None:
        """Return the seconds since the counter last grew, or None if that pause is too short to report as a stall."""
        still = now - self.moved_at
        return still if still >= self.stalls_after_s else None


class TimeLeft:
    """Estimates when work ends that may take weeks, and whose progress is reported in bursts.

    It uses the mean speed of the current stretch of time and the one before. Each stretch is as long as all earlier
    ones together, so the estimate comes within seconds and then grows steadier.
    """

    def __init__(self) -> None:
        self._left = self._done = 0
        self._begun_at = 0.0
        self._earlier = self._current = (0.0, 0)  # when each stretch began, and `_done` at that time

    def at(self, now: float, left: int) -> float:
        """Record the work that is `left`, and return the seconds for it, or -1 if unknown. With 0, it starts over."""
        if not self._left:
            self._begun_at = now
            self._earlier = self._current = now, self._done
        self._done += max(0, self._left - left)
        self._left = left
        stretch_s = min(max(WINDOW_S, self._current[0] - self._begun_at), STRETCH_S_MAX)
        if now - self._current[0] >= stretch_s:
            self._earlier, self._current = self._current, (now, self._done)
        since, done = self._earlier
        per_s = (self._done - done) / (now - since) if now > since else 0.0
        return left / per_s if 0 < left < per_s * TIME_LEFT_S_MAX else -1.0


def work(size_bytes: int, files: int) -> int:
    """Return the work of transferring `files` files of `size_bytes` in total, in bytes.

    Progress and remaining time are computed from the work. Bytes alone would predict days for a transfer that begins
    with thousands of small files.
    """
    return size_bytes + FILE_COST_BYTES * files


def work_rate(byte_rate: Rate, file_rate: Rate, *, many: bool = False) -> Rate:
    """Return the rate of a transfer's `work`, given the rates of its bytes and of its finished files.

    `many` says that the transfer has several files, even if none has finished yet.
    """
    return replace(
        byte_rate,
        total=work(byte_rate.total, file_rate.total),
        first=work(byte_rate.first, file_rate.first),
        moved_at=max(byte_rate.moved_at, file_rate.moved_at),
        per_s=byte_rate.per_s + FILE_COST_BYTES * file_rate.per_s,
        stalls_after_s=BATCH_STALLED_S if many or file_rate.total > 1 else STALLED_S,
    )


def format_file_rate(per_s: float) -> str:
    """Format a rate such as "190 files/s". Returns "" below one file per second, where bytes are the better measure."""
    return "" if per_s < 1 else "1 file/s" if round(per_s) == 1 else f"{per_s:,.0f} files/s"
