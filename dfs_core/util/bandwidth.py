"""Limit a rate of bytes: that of a node's repair, and that of a client's transfers."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs_core.clock import Clock

BURST_S = 1.0  # unused bandwidth accumulates for at most this long

LIMIT_POLL_S = 0.5  # how often a waiting task rereads the limit


class Bandwidth:
    """A token bucket that limits the bytes per second that several tasks transfer together.

    `limit()` returns the rate, or 0 or less for no limit. It is polled while tasks wait, so a change takes effect right
    away. A request may cost more tokens than are available; the next one then waits longer, which keeps the average
    rate within the limit.
    """

    def __init__(self, clock: Clock, limit: Callable[[], int], burst_s: float = BURST_S) -> None:
        self._clock, self._limit, self._burst_s = clock, limit, burst_s
        self._tokens = 0.0
        self._refilled_at: float | None = None
        self._lock = asyncio.Lock()

    @property
    def limit(self) -> int:
        """The current limit in bytes per second, or 0 if there is none."""
        return max(0, self._limit())

    async def acquire(self, count: int) -> None:
        """Wait until `count` more bytes may be transferred. Requests are served in order; a cancelled one costs
        nothing.
        """
        async with self._lock:
            while (limit := self.limit) > 0:
                self._refill(limit)
                if self._tokens > 0:
                    self._tokens -= count
                    return
                await self._clock.sleep(min(-self._tokens / limit + 0.001, LIMIT_POLL_S))
            self._refilled_at, self._tokens = None, 0.0

    def refund(self, count: int) -> None:
        """Refund `count` bytes that were acquired but not transferred. A negative `count` charges for extra bytes."""
        if self._refilled_at is not None:
            self._tokens += count

    def _refill(self, limit: int) -> None:
        now = self._clock.now()
        if self._refilled_at is None:
            self._tokens = limit * self._burst_s
        else:
            self._tokens = min(self._tokens + (now - self._refilled_at) * limit, limit * self._burst_s)
        self._refilled_at = now
