"""Estimate the round-trip time of a link from its pings.

`usual_s` is a smoothed average, as in RFC 6298. `spread_s` is how much recent round trips exceeded it. It rises
immediately and halves every HALF_LIFE pings, because a busy link that delayed one heartbeat will soon delay another.

`shortest_s` is the peer's distance. Load is not distance, and only this module tells them apart: a ping that may have
waited behind chunks can shorten the distance but not lengthen it, and a new link is measured until it is certain.
"""

from __future__ import annotations

from collections import deque

from dfs_core.limits import SUSPECT_AFTER_S

FAR_S = 0.005  # threshold for high latency; a round trip within one building takes less
HALF_LIFE = 10  # pings, which are sent every one or two seconds
LOADED_PINGS = 3  # after the start of a transfer, this many pings may wait in the queues that it fills
_DECAY = 0.5 ** (1 / HALF_LIFE)


class RoundTrips:
    """The round-trip time statistics of one link."""

    def __init__(self) -> None:
        self.last_s: float | None = None
        self.usual_s = self.spread_s = 0.0
        self._last: deque[float] = deque(maxlen=HALF_LIFE)
        self._loaded_pings = 0

    @property
    def slow_s(self) -> float:
        """The duration of a slow round trip: the average plus the spread. 0.0 before the first measurement."""
        return self.usual_s + self.spread_s

    @property
    def shortest_s(self) -> float:
        """The shortest recent round trip, which reflects distance rather than load. 0.0 if none was measured."""
        return min(self._last, default=0.0)

    @property
    def needs_more(self) -> bool:
        """Whether the peer seems distant after so few round trips that it may only have been busy."""
        return len(self._last) < HALF_LIFE and self.shortest_s >= FAR_S

    def expect_load(self) -> None:
        """Record that a transfer begins, to this peer or another: all links of a node share its port."""
        self._loaded_pings = LOADED_PINGS

    def record(self, seconds: float) -> None:
        """Record a ping whose round trip took `seconds`."""
        if self.last_s is None:
            self.usual_s = seconds
        self.last_s = seconds
        if not self._loaded_pings or not self._last or self.needs_more or seconds < self.shortest_s:
            self._last.append(seconds)
        self._loaded_pings = max(0, self._loaded_pings - 1)
        self.spread_s = max(seconds - self.usual_s, self.spread_s * _DECAY)
        self.usual_s += (seconds - self.usual_s) / 8


TIMEOUT_FACTOR_MAX = 3.0
_ROUND_TRIPS = 3  # slow round trips that fit into SUSPECT_AFTER_S


def timeout_factor(slow_s: float) -> float:
    """Return the factor by which to extend the timeouts for a peer whose slow round trips take `slow_s`."""
    return min(max(1.0, _ROUND_TRIPS * slow_s / SUSPECT_AFTER_S), TIMEOUT_FACTOR_MAX)
