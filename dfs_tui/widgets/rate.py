"""How fast something moves."""

from __future__ import annotations

import math

import msgspec
from msgspec.structs import replace

WINDOW_S = 5.0
SETTLED_S = 2.0  # seconds of data before a remaining time is shown
STALLED_S = 3.0  # seconds without a byte before a transfer counts as stalled


class Rate(msgspec.Struct, frozen=True):
    """The rate of a growing number, as an exponentially weighted mean over about five seconds.

    That is short enough to show a lost node, and long enough to be readable. `now` is monotonic. `total` never
    decreases; a restart begins again.
    """

    begun_at: float
    at: float
    total: int
    moved_at: float
    per_s: float = 0.0
    first: int = 0  # the initial number

    @classmethod
    def begin(cls, now: float, total: int = 0) -> Rate:
        return cls(begun_at=now, at=now, total=total, moved_at=now, first=total)

    def observe(self, now: float, total: int) -> Rate:
        """The rate after `total` was measured at `now`."""
        if total < self.total:
            return Rate.begin(now, total)
        elapsed = now - self.at
        if elapsed <= 0:
            return replace(self, total=total, moved_at=now if total > self.total else self.moved_at)
        current = (total - self.total) / elapsed
        # Use the plain mean until there is enough data, because an exponential one rises slowly from zero.
        known = self.at - self.begun_at
        weight = elapsed / (known + elapsed) if known < WINDOW_S else 1 - math.exp(-elapsed / WINDOW_S)
        return Rate(
            begun_at=self.begun_at,
            at=now,
            total=total,
            moved_at=now if total > self.total else self.moved_at,
            per_s=self.per_s + weight * (current - self.per_s),
            first=self.first,
        )

    def settled(self, now: float) -> bool:
        """Is there enough data for an estimate?"""
        return now - self.begun_at >= SETTLED_S

    def remaining_s(self, size: int, now: float) -> float | None:
        """Seconds until `size` is reached; None if that cannot be estimated."""
        if size < 0 or not self.settled(now) or self.per_s <= 0 or self.stalled_s(now) is not None:
            return None
        return max(size - self.total, 0) / self.per_s

    def stalled_s(self, now: float) -> float | None:
        """How long nothing has moved; None if that is too short to mention."""
        still = now - self.moved_at
        return still if still >= STALLED_S else None
