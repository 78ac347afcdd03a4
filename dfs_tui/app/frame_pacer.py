"""Lower the frame rate while frames are expensive, so that a busy cluster does not keep a core busy too.

A stream of new files shifts every row of a list, and painting those takes several times as long as a usual frame.
"""

from __future__ import annotations

CPU_SHARE = 0.04  # of one core
INTERVAL_S_MAX = 2.0


class FramePacer:
    """Decides whether the next frame is due, from the CPU time that was used since the last one began."""

    def __init__(self) -> None:
        self._last_at, self._last_cpu_s = float("-inf"), 0.0

    def is_due(self, now: float, cpu_s: float) -> bool:
        """Return whether a frame may be drawn. `cpu_s` is the CPU time of the process so far."""
        return now - self._last_at >= min((cpu_s - self._last_cpu_s) / CPU_SHARE, INTERVAL_S_MAX)

    def begin_frame(self, now: float, cpu_s: float) -> None:
        self._last_at, self._last_cpu_s = now, cpu_s
