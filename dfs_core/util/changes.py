"""Let a background check sleep until the state that it reads has changed, or until its next deadline.

A check that polls keeps an idle node awake. One that runs after every change would run after each log entry of a busy
node. A `Watch` therefore also keeps a minimum interval: a busy node checks periodically, and an idle one not at all.
"""

from __future__ import annotations

import asyncio
import math

from dfs_core.clock import Clock


async def sleep_until(clock: Clock, due_at: float, woken: asyncio.Event) -> None:
    """Sleep until the time `due_at`, which may be infinite, or until `woken` is set."""
    if due_at == math.inf or woken.is_set():
        await woken.wait()
        return
    waits = [asyncio.ensure_future(each) for each in (woken.wait(), clock.sleep(max(0.0, due_at - clock.now())))]
    try:
        await asyncio.wait(waits, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for each in waits:
            each.cancel()


class Watch:
    """The wait between two runs of one check. The first run is due without a change."""

    def __init__(self, clock: Clock, interval_s: float) -> None:
        self._clock = clock
        self._interval_s = interval_s
        self._is_due = asyncio.Event()
        self._is_urgent = asyncio.Event()
        self._is_due.set()

    def check_soon(self) -> None:
        """End the current or the next wait after the interval. A check calls this itself if it has not finished."""
        self._is_due.set()

    def check_now(self) -> None:
        """End the current or the next wait at once."""
        self._is_due.set()
        self._is_urgent.set()

    async def wait(self, due_at: float = math.inf) -> None:
        """Wait for a change or until the time `due_at`, and at least for the interval.

        A change during the check ends the next wait, and a cancelled wait loses none.
        """
        earliest = self._clock.now() + self._interval_s
        await sleep_until(self._clock, due_at, self._is_due)
        if self._clock.now() < earliest:
            await sleep_until(self._clock, earliest, self._is_urgent)
        self._is_due.clear()
        self._is_urgent.clear()


class Changes:
    """Announces changes of some state to the checks that read it."""

    def __init__(self) -> None:
        self.count = 0  # of the changes so far
        self._watches: list[Watch] = []

    def notify(self) -> None:
        """Announce a change. Call it in the event loop."""
        self.count += 1
        for watch in self._watches:
            watch.check_soon()

    def watch(self, clock: Clock, interval_s: float) -> Watch:
        """Return a new watch, whose waits end after each change, but last at least `interval_s`."""
        watch = Watch(clock, interval_s)
        self._watches.append(watch)
        return watch
