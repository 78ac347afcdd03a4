"""Measure how fast the holders of uploads store chunks, and find the nearby ones that are slower than the rest.

A holder's *pace* is the time for which it had chunks to store, divided by the bytes that it has stored. A holder
becomes *slow* when both its pace and its response time are well above the median. Either alone misleads: the response
time grows with the requests that wait for their turn, and the pace looks worse if fewer of them overlap.

A slow holder would set the speed of every chain that it is in. Uploads therefore leave it out unless their write quorum
needs it, and another holder forwards its copies. Now and then it still gets a batch, the *probe*, to measure it again.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable
from dataclasses import dataclass, field
from statistics import median_low
from typing import Any

from dfs_core.limits import PEER_WINDOW_BYTES
from dfs_core.model.ids import NodeId

SLOW_FACTOR = 1.5  # of the median
JITTER_S = 0.1  # a response may be this much later still
PROBE_S = 1.0  # between two probes of one holder, at least
KEPT_SHARE = 0.9  # of the earlier measurements, with each new one
IDLE_HALF_LIFE_S = 1.0  # they also lose weight while the holder has nothing to store


@dataclass(slots=True)
class _SpeedMeter:
    busy_s: float = 0.0
    stored_bytes: float = 0.0
    open_bytes: int = 0  # of the requests that have not ended
    began: dict[asyncio.Task[Any], float] = field(default_factory=dict)  # of these requests, oldest first
    response_s: float = math.inf  # of the last request that succeeded
    counted_until: float = 0.0
    probed_at: float = -math.inf
    is_slow: bool = False

    @property
    def pace(self) -> float:
        return self.busy_s / self.stored_bytes if self.stored_bytes else math.inf

    def exceeds(self, pace: float, response_s: float, now: float) -> bool:
        """Return whether the open requests would exceed both limits even if all that can be under way ended now."""
        if not self.began or now - next(iter(self.began.values())) <= response_s:
            return False
        busy_s = self.busy_s + now - self.counted_until
        return busy_s / (self.stored_bytes + min(self.open_bytes, PEER_WINDOW_BYTES)) > pace

    def begin(self, request: asyncio.Task[Any], size_bytes: int, now: float) -> None:
        if not self.open_bytes:
            idle_s = min(now - self.counted_until, 20 * IDLE_HALF_LIFE_S)  # a weight of 0 would erase the pace
            self._fade(0.5 ** (idle_s / IDLE_HALF_LIFE_S))
            self.counted_until = now
        self.open_bytes += size_bytes
        self.began[request] = now

    def end(self, request: asyncio.Task[Any], size_bytes: int, now: float) -> None:
        began = self.began.pop(request)
        if has_succeeded(request):
            self.response_s = now - began
            self._fade(KEPT_SHARE)
            self.busy_s += now - self.counted_until
            self.stored_bytes += size_bytes
        self.open_bytes -= size_bytes
        self.counted_until = now

    def _fade(self, share: float) -> None:
        self.busy_s *= share
        self.stored_bytes *= share


class HolderSpeeds:
    """Knows the pace at which each node, including this one, stores the chunks of this node's uploads."""

    def __init__(self, nearby: Callable[[], frozenset[NodeId]], is_remote: Callable[[NodeId], bool]) -> None:
        """`nearby()` returns the nodes to compare. Only one for which `is_remote` is true can count as slow."""
        self._nearby, self._is_remote = nearby, is_remote
        self._speeds: dict[NodeId, _SpeedMeter] = {}

    def track(self, node: NodeId, request: asyncio.Task[Any], size_bytes: int) -> None:
        """Measure a request to `node` to store this many bytes."""
        loop = asyncio.get_running_loop()
        speed = self._speeds.setdefault(node, _SpeedMeter())
        speed.begin(request, size_bytes, loop.time())
        request.add_done_callback(lambda _: speed.end(request, size_bytes, loop.time()))

    def pace(self, node: NodeId) -> float:
        """Return the seconds that `node` needs for a byte, or infinity if it has stored nothing yet."""
        return self._speeds.get(node, _SpeedMeter()).pace

    def open_bytes(self, node: NodeId) -> int:
        """Return the bytes that `node` still has to store, including copies that no write quorum waits for."""
        return self._speeds.get(node, _SpeedMeter()).open_bytes

    def finish_s(self, node: NodeId, size_bytes: int) -> float:
        """Return the seconds that `node` would need for its open requests and this many bytes more."""
        return (self.open_bytes(node) + size_bytes) * self.pace(node)

    def slow_nodes(self) -> frozenset[NodeId]:
        """Return the nearby nodes that are slow."""
        speeds = {node: self._speeds[node] for node in self._nearby() if node in self._speeds}
        if len(speeds) < 3:  # a slow holder needs another one that forwards its copies
            return frozenset()
        now = asyncio.get_running_loop().time()
        pace = SLOW_FACTOR * median_low(speed.pace for speed in speeds.values())
        response_s = JITTER_S + SLOW_FACTOR * median_low(speed.response_s for speed in speeds.values())
        for speed in speeds.values():
            # A probe waits behind no other request, so only the pace shows that a slow holder has recovered.
            speed.is_slow = speed.exceeds(pace, response_s, now) or (speed.is_slow and speed.pace > pace)
        return frozenset(node for node, speed in speeds.items() if speed.is_slow and self._is_remote(node))

    def claim_probe(self, node: NodeId) -> bool:
        """Return whether the slow `node` is due for a probe. If so, the caller should send it the next batch."""
        speed = self._speeds[node]
        now = asyncio.get_running_loop().time()
        if speed.open_bytes or now < speed.probed_at + PROBE_S:
            return False
        speed.probed_at = now
        return True


def has_succeeded(request: asyncio.Task[Any]) -> bool:
    """Return whether a request that has ended was neither cancelled nor has failed."""
    return not request.cancelled() and request.exception() is None
