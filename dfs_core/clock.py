"""Access to time. Code in `model/` gets `now` as an argument; all other code uses a `Clock`, which tests replace.

`Clock.now` is monotonic, with an arbitrary origin. `Clock.wall` may jump, and must never be used to order events.

Monotonic time keeps running while a process is stopped (Ctrl-Z). On resume every deadline has passed, although
responses may be waiting to be read. `awake_timeout` therefore counts only the time in which this process was running.

While the machine sleeps, monotonic time stands still on Linux, and may keep running on other systems. An interval may
therefore be longer by the length of a sleep, and code that must notice a sleep has to look at `Clock.wall`, too.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from types import TracebackType
from typing import Protocol

_SUSPENDED_S = 1.0  # a timer that fires later than this means that the process was suspended
_SLICE_S = 1.0


class Clock(Protocol):
    def now(self) -> float:
        """Return the monotonic time in seconds."""
        ...

    def wall(self) -> float:
        """Return the wall-clock time in seconds since 1970. It may jump in either direction."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Wait for at least `seconds`."""
        ...


class SystemClock:
    """The default clock. It uses the time of the running event loop, which may be virtual in tests."""

    def now(self) -> float:
        return asyncio.get_running_loop().time()

    def wall(self) -> float:
        return time.time()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class awake_timeout:  # noqa: N801 - named like `asyncio.timeout`
    """Like `asyncio.timeout(seconds)`, but time during which this process is suspended does not count."""

    __slots__ = ("_due", "_left_s", "_loop", "_scope", "_timer")

    def __init__(self, seconds: float) -> None:
        self._left_s = seconds
        self._scope = asyncio.timeout(None)

    async def __aenter__(self) -> None:
        self._loop = asyncio.get_running_loop()
        await self._scope.__aenter__()
        self._start_timer()

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._timer.cancel()
        await self._scope.__aexit__(kind, error, trace)

    def _start_timer(self) -> None:
        slice_s = min(self._left_s, _SLICE_S)
        self._left_s -= slice_s
        self._due = self._loop.time() + slice_s
        self._timer = self._loop.call_at(self._due, self._on_timer)

    def _on_timer(self) -> None:
        late_s = self._loop.time() - self._due
        if late_s > _SUSPENDED_S:
            self._left_s = max(self._left_s, _SUSPENDED_S)  # allow time to read responses that arrived
        else:
            self._left_s -= late_s
        if self._left_s > 0:
            self._start_timer()
        else:
            self._scope.reschedule(self._loop.time())


def real_duration_s(call: Callable[[], object]) -> float:
    """Run `call`, and return how long it took on this machine. No event of a simulation may depend on the result."""
    began = time.perf_counter()
    call()
    return time.perf_counter() - began
