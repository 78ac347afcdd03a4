"""Limit how many peers a node dials at a time.

After a power cut, all nodes dial all others at once. On busy machines so many handshakes miss their deadline together,
and their repetitions keep the machines busy. Dials therefore wait for one of a few slots, in order. A dial that takes
long goes on without its slot, so that addresses that never respond cannot hold up the others.

That would lift the limit on busy machines, where every dial takes long. But there the slow dials succeed. After each
success, no dial loses its slot for twice as long as that success has taken.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import AsyncIterator, Awaitable
from contextlib import asynccontextmanager
from typing import TypeVar

SLOTS = 4
HOLD_S = 2.0  # the longest time for which one dial has a slot, unless slow dials succeed

Result = TypeVar("Result")


class DialSlots:
    """The slots for the dials of one node."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(SLOTS)
        self._slow_until = -math.inf

    @property
    def are_slow(self) -> bool:
        """Whether a recent success suggests that the other dials only need more time."""
        return asyncio.get_running_loop().time() < self._slow_until

    async def timed(self, dial: Awaitable[Result]) -> Result:
        """Return the result of `dial`, which must raise if it fails, and note how long it has taken."""
        now = asyncio.get_running_loop().time
        began = now()
        result = await dial
        self._slow_until = max(self._slow_until, now() + 2 * (now() - began))
        return result

    @asynccontextmanager
    async def slot(self) -> AsyncIterator[None]:
        """Wait for a slot, and hold it until the block ends or seems to hang."""
        await self._free.acquire()
        loop = asyncio.get_running_loop()
        is_held = True
        timer: asyncio.TimerHandle

        def release() -> None:
            nonlocal is_held
            if is_held:
                is_held = False
                self._free.release()

        def expire() -> None:
            nonlocal timer
            if self.are_slow:
                timer = loop.call_later(HOLD_S, expire)
            else:
                release()

        timer = loop.call_later(HOLD_S, expire)
        try:
            yield
        finally:
            timer.cancel()
            release()
