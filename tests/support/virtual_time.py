"""Virtual time for in-process tests: the clock advances only while nothing can run.

Sockets and files are real. When no callback is ready, no descriptor is readable and no thread is working, the clock
jumps to the next timer. Computing therefore takes no time, a busy machine cannot make a timeout expire, and nodes run
with their default intervals.

    await settle()                       # everything that needs no time has happened
    await advance(5)                     # five seconds later
    await advance_until(lambda: ...)     # as much later as it takes

- `time.monotonic`, `time.time` and `time.sleep` follow the clock. `datetime.now` and the times of files do not.
- The product's blocking calls run in the event loop, in the order in which they were made.
- `await asyncio.to_thread(...)` in a function of a *test* stands for another program, such as a command, and gets a
  thread. Event loops and sleeps in threads share the clock. A thread that blocks in any other way stops the clock.
- Data lanes are off, because they block in threads. Chunks use the link instead.

A test that needs blocking threads, child processes, lanes, uvloop or the times of files is marked `real_time`.
"""

import asyncio
import inspect
import selectors
import socket
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from concurrent.futures.thread import _threads_queues as pool_threads
from contextlib import contextmanager
from functools import cache
from math import inf
from typing import Any
from unittest.mock import patch

import uvloop

from tests.support.programs import require

WITHIN_S = 60.0  # how long `advance_until` waits by default
_TURN_S = 1e-6  # each turn of a loop takes this long, so that no duration is zero
_POLL_S = 0.001  # the real time after which a waiting thread looks at the clock again

_monotonic, _time_ns, _sleep = time.monotonic, time.time_ns, time.sleep


class _Timeline:
    """The clock of this process, and the threads that it waits for."""

    def __init__(self) -> None:
        self.is_on = False
        self.now = _monotonic()
        self.skipped_s = 0.0  # the wall clock is this far ahead of the real one
        self.loops: set[object] = set()  # the open loops of this file of tests
        self.jobs: set[Future[Any]] = set()  # unfinished calls in thread pools
        self.bystanders: set[threading.Thread] = set()  # threads that ran before the test began
        self._waits: dict[threading.Thread, tuple[float, Callable[[], object]]] = {}
        self._lock = threading.Lock()

    def skip_to(self, when: float) -> None:
        if when > self.now:
            self.skipped_s += when - self.now
            self.now = when

    @contextmanager
    def waiting(self, until: float, has_input: Callable[[], object]) -> Iterator[None]:
        """Declare that this thread has nothing to do before `until`, unless `has_input()` is true."""
        with self._lock:
            self._waits[threading.current_thread()] = until, has_input
        try:
            yield
        finally:
            with self._lock:
                del self._waits[threading.current_thread()]

    def threads_idle_until(self) -> float | None:
        """Return the time at which another thread wakes up next, or None if one is working."""
        with self._lock:
            others = set(threading.enumerate()).difference(self.bystanders)
            working = len(self.jobs) + sum(thread not in pool_threads for thread in others)
            waits = [wait for thread, wait in self._waits.items() if thread in others or thread in pool_threads]
            if working > len(waits) or any(until <= self.now or has_input() for until, has_input in waits):
                return None
            return min((until for until, _ in waits), default=inf)

    def monotonic(self) -> float:
        return self.now if self.is_on else _monotonic()

    def time_ns(self) -> int:
        return _time_ns() + int(self.skipped_s * 1e9) if self.is_on else _time_ns()

    def time(self) -> float:
        return self.time_ns() / 1e9

    def sleep(self, seconds: float) -> None:
        until, thread = self.now + seconds, threading.current_thread()
        if self.is_on and thread is threading.main_thread():
            self.skip_to(until)
        elif self.is_on and (thread in pool_threads or thread not in self.bystanders):
            with self.waiting(until, bool):
                while self.now < until and self.is_on:
                    _sleep(_POLL_S)
        else:
            _sleep(seconds)


# These stay replaced, because modules keep references to them. Outside `virtual_time`, they use the real clock.
_timeline = _Timeline()
time.monotonic, time.sleep = _timeline.monotonic, _timeline.sleep
time.time, time.time_ns = _timeline.time, _timeline.time_ns


@cache
def _loopback() -> tuple[socket.socket, socket.socket]:
    with socket.create_server(("127.0.0.1", 0)) as server:
        near = socket.create_connection(server.getsockname())
        return near, server.accept()[0]


def _flush_loopback() -> None:
    """Wait for the packets that are on their way. Some kernels deliver them after `send` has returned, but in order."""
    near, far = _loopback()
    for sender, receiver in ((near, far), (far, near)):
        sender.send(b".")
        receiver.recv(1)


class _Selector(selectors.DefaultSelector):
    def __init__(self, wait: Callable[[float | None], list[Any]]) -> None:
        super().__init__()
        self.select, self.poll = wait, super().select


class VirtualTimeLoop(asyncio.SelectorEventLoop):
    """An event loop on the shared clock. Only the loop of the main thread moves the clock."""

    get_debug = bool  # always False; every new future calls it, and `bool` is faster than a Python function

    def __init__(self) -> None:
        selector = _Selector(self._wait)
        super().__init__(selector)
        self._poll = selector.poll
        self._blocking: deque[tuple[asyncio.Future[Any], Callable[..., Any], tuple[Any, ...]]] = deque()
        self._settling: list[asyncio.Future[None]] = []
        if not _timeline.loops:
            _timeline.skipped_s = 0.0
        _timeline.loops.add(self)

    def close(self) -> None:
        _timeline.loops.discard(self)
        super().close()

    def time(self) -> float:
        return _timeline.now

    def _wait(self, timeout: float | None) -> list[Any]:
        """Return the ready descriptors. If there are none, pass up to `timeout` seconds."""
        is_main = threading.current_thread() is threading.main_thread()
        if is_main:
            _timeline.now += _TURN_S
        if self._blocking:
            self._run_blocking_calls()
            timeout = 0
        if (ready := self._poll(0)) or timeout == 0:
            return ready
        until = inf if timeout is None else self._scheduled[0].when()
        if not is_main:
            with _timeline.waiting(until, lambda: self._poll(0)):
                while not (ready := self._poll(_POLL_S)) and _timeline.now < until:
                    pass
            return ready
        while True:
            _flush_loopback()
            others_until = _timeline.threads_idle_until()
            if ready := self._poll(0):  # after the look at the threads, which may have just sent something
                return ready
            if others_until is not None and self._settling:
                for settled in self._settling:
                    if not settled.done():
                        settled.set_result(None)
                self._settling.clear()
                return []
            if others_until is not None and min(until, others_until) < inf:
                _timeline.skip_to(min(until, others_until))
                return []
            if ready := self._poll(_POLL_S):
                return ready

    def run_in_executor(self, executor: Any, func: Callable[..., Any], *args: Any) -> asyncio.Future[Any]:
        if executor is None and not _is_called_by_test():
            self._blocking.append((future := self.create_future(), func, args))
            return future
        if executor is None:
            executor = self._default_executor = self._default_executor or ThreadPoolExecutor(64, "asyncio")
        job = executor.submit(func, *args)
        _timeline.jobs.add(job)
        future = asyncio.wrap_future(job, loop=self)
        job.add_done_callback(_timeline.jobs.discard)  # runs after the callback that wakes this loop
        return future

    def _run_blocking_calls(self) -> None:
        asyncio._set_running_loop(None)  # as in a thread
        try:
            while self._blocking:
                future, func, args = self._blocking.popleft()
                try:
                    finish, outcome = future.set_result, func(*args)
                except BaseException as error:  # noqa: BLE001 - raised in the task that awaits the future
                    finish, outcome = future.set_exception, error
                if not future.cancelled():
                    finish(outcome)
        finally:
            asyncio._set_running_loop(self)

    async def shutdown_default_executor(self, *_: object) -> None:
        """Do not wait for threads with a timeout, which would pass at once. `close` ends the idle ones."""

    async def _make_subprocess_transport(self, *_: Any, **__: Any) -> None:
        raise AssertionError("the clock cannot wait for a child process: mark this test `real_time`")

    def settled(self) -> asyncio.Future[None]:
        """Return a future that is done when nothing can run any more before the clock moves."""
        self._settling.append(future := self.create_future())
        return future


def _is_called_by_test() -> bool:
    caller = sys._getframe(2)
    if caller.f_code is asyncio.to_thread.__code__:
        caller = caller.f_back
    return caller.f_globals["__name__"].startswith("tests.")


def call_in_place(_threads: ThreadPoolExecutor, call: Callable[[], Any]) -> Future[Any]:
    """Replace `blocking_io.begin_call`, whose thread a busy machine could delay."""
    finished: Future[Any] = Future()
    loop = asyncio.get_running_loop()
    asyncio._set_running_loop(None)  # as in a thread
    try:
        finished.set_result(call())
    except Exception as error:  # noqa: BLE001 - raised in the caller
        finished.set_exception(error)
    finally:
        asyncio._set_running_loop(loop)
    return finished


@contextmanager
def virtual_time() -> Iterator[None]:
    """Within the block, make `time` and all new event loops follow the virtual clock."""
    _timeline.bystanders = set(threading.enumerate())
    with (
        patch.object(_timeline, "is_on", True),
        patch.object(asyncio, "new_event_loop", VirtualTimeLoop),
        patch.object(asyncio.events, "new_event_loop", VirtualTimeLoop),
        patch.object(uvloop, "new_event_loop", VirtualTimeLoop),
        patch("dfs_core.transport.data_lanes.LanePool._may_dial", lambda *_: False),
        patch("dfs_core.store.local.local_backend.own_threads", lambda _: None),
        patch.multiple("dfs_core.store.blocking_io", begin_call=call_in_place, measured=_timeline.monotonic),
    ):
        yield


def begin_file() -> None:
    """Set the wall clock to the real time, even if an earlier file of tests has left a loop open."""
    _timeline.skipped_s = 0.0
    _timeline.loops.clear()


def require_file_events() -> None:
    """Skip a test that watches files in virtual time, except on Linux: the thread of watchfiles stops the clock."""
    if isinstance(asyncio.get_running_loop(), VirtualTimeLoop):
        require(["linux"])


async def settle() -> None:
    """Run everything that can run without time passing. This needs virtual time."""
    await asyncio.get_running_loop().settled()


async def advance(seconds: float) -> None:
    """Let `seconds` pass, and then run everything that is due. This needs virtual time."""
    await asyncio.sleep(seconds)
    await settle()


async def advance_until(
    ask: Callable[[], Any], reached: Callable[[Any], object] = bool, within_s: float = WITHIN_S, pause_s: float = 0.001
):
    """Let time pass until the result of `ask()`, which may be awaitable, satisfies `reached`. Return that result.

    In virtual time, `ask` only sees settled states. In a `real_time` test this polls, so wait only for a state that
    lasts. Raises AssertionError after `within_s`.

    The pauses grow from `pause_s`. With the default, `ask` is called about 60 times in the first second, so raise it if
    `ask` is expensive.
    """
    loop = asyncio.get_running_loop()
    began = loop.time()
    while True:
        if isinstance(loop, VirtualTimeLoop):
            await settle()
        answer = ask()
        if inspect.isawaitable(answer):
            answer = await answer
        if reached(answer):
            return answer
        waited_s = loop.time() - began
        assert waited_s < within_s, f"not reached within {within_s:g} s; the last answer was {answer!r}"
        await asyncio.sleep(max(pause_s, waited_s / 10))
