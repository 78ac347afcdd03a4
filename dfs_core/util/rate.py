"""How fast a number grows."""

from __future__ import annotations

RATE_HORIZON_S = 5.0  # a pause shows after about so long, and a burst is smoothed
_STEP_S = 0.25  # shorter intervals are too imprecise


class Rate:
    """The rate of a growing number per second, as an exponential average."""

    def __init__(self) -> None:
        self._at: float | None = None
        self._total, self._rate = 0, 0.0

    def at(self, now: float, total: int) -> float:
        """The rate when the number is `total`; 0 at the first call. May be called at any interval."""
        if self._at is None:
            self._at, self._total = now, total
            return 0.0
        passed = now - self._at
        if passed >= _STEP_S:
            weight = min(1.0, passed / RATE_HORIZON_S) if self._rate else 1.0
            self._rate += ((total - self._total) / passed - self._rate) * weight
            self._at, self._total = now, total
        return self._rate
