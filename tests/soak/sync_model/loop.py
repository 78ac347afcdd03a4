"""An event loop with virtual time that still has real Unix sockets and inotify.

Both deliver their data before the system call that sends it returns. If no descriptor is readable, nothing can happen
before the next timer, so the clock jumps there. Blocking calls run in the loop instead of a thread, which makes a run
depend only on its seed.
"""

import asyncio
import contextlib
import os
import selectors
import stat
import time
from collections.abc import Callable, Iterator
from contextvars import ContextVar
from random import Random
from typing import Any, Protocol
from unittest.mock import patch

from dfs_core.sync import sync


class Host(Protocol):
    """The computer on which a task runs."""

    random: Random  # its own, so that the order in which the node sends an event to the computers does not matter

    def blocking_call(self) -> contextlib.AbstractContextManager[None]: ...


HOST: ContextVar[Host | None] = ContextVar("host", default=None)  # None for the node and the users
_TICK_S = 2**-20  # all times are multiples of this, so that rounding does not depend on when a seed began
_CALL_S = (0.0, 0.0, 0.001, 0.004)  # durations of a blocking call


def _is_socket(descriptor: int) -> bool:
    return stat.S_ISSOCK(os.fstat(descriptor).st_mode)


class _Selector(selectors.DefaultSelector):
    def __init__(self, jump: Callable[[], None]) -> None:
        super().__init__()
        self._jump, self._reported = jump, []

    def select(self, timeout: float | None = None) -> list[Any]:
        ready = super().select(0)
        # inotify stays readable until a blocking call reads it, which takes time.
        if timeout != 0 and all(one in self._reported and not _is_socket(one[0].fd) for one in ready):
            self._jump()
        self._reported = ready
        return ready


class SkippingLoop(asyncio.SelectorEventLoop):
    """An event loop that skips the time in which it would wait."""

    get_debug = bool  # always False, and faster than a Python function

    def __init__(self) -> None:
        super().__init__(_Selector(self._jump))
        self._now = 0.0
        self._countdown: tuple[int, asyncio.Future[None]] | None = None

    def time(self) -> float:
        return self._now

    def _jump(self) -> None:
        self._now = max(self._now, self._scheduled[0].when())

    def call_at(self, when, callback, *args, context=None):
        return super().call_at(-(-when // _TICK_S) * _TICK_S, callback, *args, context=context)

    def run_in_executor(self, executor, func, *args):
        future, host = self.create_future(), HOST.get()

        def run() -> None:
            try:
                with host.blocking_call() if host else contextlib.nullcontext():
                    result = func(*args)
            except Exception as error:  # noqa: BLE001 - raised in the task that awaits the future
                if not future.cancelled():
                    future.set_exception(error)
            else:
                if not future.cancelled():
                    future.set_result(result)

        if host and (delay_s := host.random.choice(_CALL_S)):
            self.call_later(delay_s, run)
        else:
            self.call_soon(run)
        if host and self._countdown:
            left, reached = self._countdown
            self._countdown = (left - 1, reached) if left else None
            if not left and not reached.done():
                reached.set_result(None)
        return future

    async def after_calls(self, count: int) -> None:
        """Wait until the machines have begun `count` more blocking calls, but at most for a second."""
        self._countdown = count, self.create_future()
        await asyncio.wait([self._countdown[1]], timeout=1)
        self._countdown = None

    @contextlib.contextmanager
    def as_system_clock(self) -> Iterator[None]:
        """Make the functions of `time` follow this loop. The wall clock is a day ahead of the kernel's file times."""
        origin, strftime = int(time.time()) + 86_400, time.strftime
        with (
            patch.multiple(
                time,
                time=lambda: origin + self._now,
                time_ns=lambda: origin * 10**9 + int(self._now * 1e9),
                monotonic=self.time,
                strftime=lambda text, at=None: strftime(text, at or time.gmtime(origin + self._now)),
            ),
            patch.object(sync, "monotonic", self.time),
        ):
            yield
