"""Limit how many peers a node dials at a time.

After a power cut, all nodes dial all others at once. On busy machines so many handshakes miss their deadline together,
and their repetitions keep the machines busy. Dials therefore wait for one of a few slots, in order. A dial that takes
long goes on without its slot, so that addresses that never respond cannot hold up the others.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

SLOTS = 4
HOLD_S = 2.0  # the longest time for which one dial has a slot


class DialSlots:
    """The slots for the dials of one node."""

    def __init__(self) -> None:
        self._free = asyncio.Semaphore(SLOTS)

    @asynccontextmanager
    async def slot(self) -> AsyncIterator[None]:
        """Wait for a slot, and hold it until the block ends or HOLD_S have passed."""
        await self._free.acquire()
        is_held = True

        def release() -> None:
            nonlocal is_held
            if is_held:
                is_held = False
                self._free.release()

        timer = asyncio.get_running_loop().call_later(HOLD_S, release)
        try:
            yield
        finally:
            timer.cancel()
            release()
