"""A clock that the test advances by hand."""

import asyncio
import heapq
import itertools


class ManualClock:
    """A `Clock` for tests: only `advance` makes time pass, and it wakes every sleeper that is due.

    A loop that sleeps again counts from the new time: to see three rounds, advance three times. `sleeping` waits
    until the tested tasks have reached their sleep.
    """

    def __init__(self, now: float = 0.0, wall: float = 1_700_000_000.0) -> None:
        self._now, self._wall = now, wall
        self._order = itertools.count()
        self._sleepers: list[tuple[float, int, asyncio.Future[None]]] = []
        self._more = asyncio.Condition()

    def now(self) -> float:
        return self._now

    def wall(self) -> float:
        return self._wall

    def set_wall(self, wall: float) -> None:
        self._wall = wall

    async def sleep(self, seconds: float) -> None:
        if seconds <= 0:
            await asyncio.sleep(0)
            return
        woken = asyncio.get_running_loop().create_future()
        heapq.heappush(self._sleepers, (self._now + seconds, next(self._order), woken))
        async with self._more:
            self._more.notify_all()
        await woken

    def advance(self, seconds: float) -> None:
        """Advance the time by `seconds`. Sleepers that are due run in time order when the caller next awaits."""
        if seconds < 0:
            raise ValueError(f"cannot advance by a negative time, got {seconds}")
        self._now += seconds
        self._wall += seconds
        while self._sleepers and self._sleepers[0][0] <= self._now:
            _, _, woken = heapq.heappop(self._sleepers)
            if not woken.done():  # a cancelled sleeper
                woken.set_result(None)

    async def sleeping(self, count: int = 1) -> None:
        """Wait until at least `count` tasks sleep on this clock."""
        async with self._more:
            await self._more.wait_for(lambda: sum(not woken.done() for _, _, woken in self._sleepers) >= count)
