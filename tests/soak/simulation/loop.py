"""A deterministic event loop with virtual time: when nothing is ready, the clock jumps to the next timer.

A run depends only on its inputs, never on the machine: there are no sockets, no threads and no real clock. A call that
another loop would hand to a thread runs in the loop itself, after a delay from `disk_s`, so a crash can still come
before it. Tasks and futures hash by their creation order, so sets of them iterate in the same order in every run.

Each task has an *owner*, which the tasks that it creates inherit. `kill` ends all tasks of one owner like the death of
a process: none of their pending work reaches the disk. `suspend` holds back all its work, like a machine's sleep.
"""

import asyncio
import contextvars
import threading
from array import array
from collections import deque
from collections.abc import Callable
from contextvars import Context, ContextVar
from heapq import heapify, heappop, heappush
from random import Random
from selectors import SelectSelector
from typing import Any, NoReturn

from blake3 import blake3

OWNER: ContextVar[object] = ContextVar("owner", default=None)
_KILL_ROUNDS_MAX = 1000
TURNS_MAX = 50_000  # loop iterations without time advancing; a busy cluster needs a few hundred


class Deadlock(RuntimeError):
    """No callback is ready and no timer is pending, so the waiting tasks can never continue."""


class Livelock(RuntimeError):
    """Some callback is always ready, so virtual time never advances."""


class RealWorldRefused(RuntimeError):
    """Code requested a socket, process, signal or thread, which would make the run nondeterministic."""


class SimTask(asyncio.Task[Any]):
    """A task that has an owner and hashes by its sequence number."""

    def __new__(cls, *_: Any, loop, **__: Any):
        task = super().__new__(cls)
        task.number, task.owner = loop.next_number(), OWNER.get()
        return task

    def __hash__(self) -> int:
        return self.number


class SimFuture(asyncio.Future[Any]):
    """A future that hashes by its sequence number."""

    def __new__(cls, *, loop):
        future = super().__new__(cls)
        future.number = loop.next_number()
        return future

    def __hash__(self) -> int:
        return self.number


class _Call:
    """A lightweight `asyncio.TimerHandle`, returned by `call_soon` and `call_at`. A run creates about 100,000."""

    __slots__ = ("args", "at", "callback", "context")

    def __init__(self, at: float, callback: Callable[..., Any], args: Any, context: Context | None) -> None:
        self.at, self.callback, self.args = at, callback, args
        self.context = contextvars.copy_context() if context is None else context

    def cancel(self) -> None:
        self.callback = self.args = None

    def cancelled(self) -> bool:
        return self.callback is None

    def when(self) -> float:
        return self.at


class _Turns(SelectSelector):
    """A selector that runs one iteration of the virtual loop where asyncio would wait for sockets."""

    def __init__(self, turn: Callable[[bool], None]) -> None:
        super().__init__()
        self._turn = turn

    def select(self, timeout: float | None = None) -> list[Any]:
        self._turn(timeout == 0)
        return []


class VirtualLoop(asyncio.SelectorEventLoop):
    """An event loop with virtual time. Use it with `asyncio.Runner(loop_factory=...)`."""

    get_debug = bool  # always False; every new future calls it, and `bool` is faster than a Python function

    def __init__(self, random: Random | None = None, *, disk_s: Callable[[], float] | None = None) -> None:
        """`disk_s` returns the duration of the next blocking call. If it is None, blocking calls run immediately.

        If `random` is given, callbacks that are ready at the same time run in random order instead of first in, first
        out.
        """
        super().__init__(_Turns(self._turn))
        self._now = 0.0
        self._numbers = self._turns = 0
        self._random, self._disk_s = random, disk_s
        self._calls: deque[_Call] = deque()  # callbacks that are ready
        self._timers: list[tuple[float, int, _Call]] = []  # a heap, ordered by time and then by creation
        self._timers_max = 64  # above this size, cancelled timers are removed from the heap
        self._thread = threading.get_ident()
        self._tasks: dict[SimTask, None] = {}
        self._jobs: dict[SimFuture, tuple[object, _Call]] = {}
        self._dead: set[object] = set()
        self._suspended: dict[object, list[_Call]] = {}  # the callbacks that became ready meanwhile, by owner
        self._trace = blake3()
        self._untraced = array("d")

    def call_exception_handler(self, context):
        """Ignore errors of objects that are freed after the loop stops: a traceback then can break Python's parser."""
        if self.is_running():
            super().call_exception_handler(context)

    # -- time and order

    def time(self) -> float:
        return self._now

    def _turn(self, stops: bool) -> None:
        """Run one iteration. If no callback is ready, first advance the clock to exactly the time of the next timer."""
        ready, timers = self._calls, self._timers
        if ready or stops:
            self._turns += 1
            if self._turns > TURNS_MAX:
                self._report_livelock()
        else:
            self._jump()
        if self._random is not None and len(ready) > 1:
            draw = self._random.random
            if len(ready) == 2:  # the common case
                if draw() > draw():
                    ready.rotate()
            else:
                shuffled = sorted(ready, key=lambda _: draw())
                ready.clear()
                ready.extend(shuffled)
        now = self._now
        while timers and timers[0][0] <= now:
            ready.append(heappop(timers)[2])
        for _ in range(len(ready)):
            call = ready.popleft()
            if self._suspended and (held := self._suspended.get(call.context.get(OWNER))) is not None:
                held.append(call)
            elif call.callback is not None:
                try:
                    call.context.run(call.callback, *call.args)
                except (SystemExit, KeyboardInterrupt):
                    raise
                except BaseException as error:  # noqa: BLE001 - as in asyncio's own loops
                    self.call_exception_handler({"message": f"error in {call.callback}", "exception": error})

    def _jump(self) -> None:
        timers = self._timers
        if len(timers) > self._timers_max:
            timers[:] = [timer for timer in timers if timer[2].callback is not None]
            heapify(timers)
            self._timers_max = 2 * len(timers) + 64
        while timers and timers[0][2].callback is None:
            heappop(timers)
        if not timers:
            self._report_deadlock()
        if timers[0][0] > self._now:
            self._now, self._turns = timers[0][0], 0
        else:
            self._turns += 1

    def next_number(self) -> int:
        self._numbers += 1
        return self._numbers

    def note(self, text: str) -> None:
        """Add `text` and the current virtual time to the trace."""
        self._flush()
        self._trace.update(f"{self._now!r} {self._numbers} {text}\n".encode())

    def _flush(self) -> None:
        self._trace.update(self._untraced.tobytes())
        del self._untraced[:]

    @property
    def trace(self) -> str:
        """A digest of all timers, blocking calls and notes so far. Identical runs have identical traces."""
        self._flush()
        return str(self._trace.hexdigest())

    def call_at(self, when, callback, *args, context=None):
        if self.is_closed():
            raise RuntimeError("the loop is closed")
        self._numbers += 1
        self._untraced.extend((when, self._numbers))
        timer = _Call(when, callback, args, context)
        heappush(self._timers, (when, self._numbers, timer))
        return timer

    def call_later(self, delay, callback, *args, context=None):
        return self.call_at(self._now + delay, callback, *args, context=context)

    def call_soon(self, callback, *args, context=None):
        if self.is_closed():
            raise RuntimeError("the loop is closed")
        call = _Call(self._now, callback, args, context)
        self._calls.append(call)
        return call

    def _report_livelock(self) -> NoReturn:
        self._turns = 0  # so that the remaining tasks can be cleaned up
        works = [getattr(call.callback, "__self__", call.callback) for call in self._calls]
        busy = sorted({repr(work) for work in works})
        raise Livelock(f"at {self._now:.3f} s time does not advance; still running: {', '.join(busy[:20])}")

    def _report_deadlock(self) -> NoReturn:
        waiting = [f"{task.get_name()} of {task.owner}" for task in self._tasks if not task.done()]
        raise Deadlock(f"at {self._now:.3f} s nothing is scheduled; still waiting: {', '.join(waiting[:20])}")

    # -- tasks and futures

    def create_future(self) -> SimFuture:
        return SimFuture(loop=self)

    def create_task(self, coro, *, name=None, context=None, **_):
        if context is None:
            task = SimTask(coro, loop=self, name=name)
        else:
            task = context.run(lambda: SimTask(coro, loop=self, name=name, context=context))
        self._tasks[task] = None
        task.add_done_callback(self._forget, context=contextvars.Context())
        return task

    def _forget(self, task: asyncio.Task[Any]) -> None:
        self._tasks.pop(task, None)

    def tasks_of(self, owner: object) -> list[SimTask]:
        """Return the unfinished tasks of `owner` in creation order."""
        return [task for task in self._tasks if task.owner == owner and not task.done()]

    def suspend(self, owner: object) -> None:
        """Run no callback of `owner` until `resume`. Its timers expire meanwhile."""
        self._suspended[owner] = []

    def resume(self, owner: object) -> None:
        self._calls.extend(self._suspended.pop(owner))

    async def kill(self, owner: object) -> None:
        """Cancel all tasks of `owner`, and discard its blocking calls that have not run yet.

        On return, all of its tasks have ended, and no virtual time has passed. A killed owner cannot be reused.
        """
        self._dead.add(owner)
        for future, (whose, timer) in list(self._jobs.items()):
            if whose == owner:
                timer.cancel()
                del self._jobs[future]
                future.cancel()
        for _ in range(_KILL_ROUNDS_MAX):
            rest = self.tasks_of(owner)
            if not rest:
                return
            for task in rest:
                task.cancel()
            await asyncio.sleep(0)
        raise AssertionError(f"tasks of {owner} still run after it was killed: {rest}")

    # -- threads

    def run_in_executor(self, executor: Any, func, *args: Any) -> SimFuture:
        """Run `func` in the loop after a simulated delay. As with a thread, a cancelled call may or may not run."""
        if executor is not None:
            raise RealWorldRefused("a custom executor uses real threads; only the default executor is simulated")
        future, owner = self.create_future(), OWNER.get()
        if owner in self._dead:
            future.cancel()
        elif self._disk_s is None:
            _finish(future, func, args)
        else:
            timer = self.call_later(self._disk_s(), self._run_job, future, func, args)
            self._jobs[future] = (owner, timer)
        return future

    def _run_job(self, future: SimFuture, func: Callable[..., Any], args: tuple[Any, ...]) -> None:
        del self._jobs[future]
        if future.cancelled() and self._random is not None and self._random.random() < 0.5:
            return
        _finish(future, func, args)

    def call_soon_threadsafe(self, *args: Any, **kwargs: Any) -> _Call:
        """Schedule a callback like `call_soon`. Raises RealWorldRefused if called from another thread."""
        if threading.get_ident() != self._thread:
            raise RealWorldRefused("a thread called into the loop")
        return self.call_soon(*args, **kwargs)

    # -- operations that cannot be simulated

    def _refuse(self, *_: Any, **__: Any) -> NoReturn:
        raise RealWorldRefused("this loop has no sockets, processes, pipes or signals: pass in a fake instead")

    create_connection = create_server = create_datagram_endpoint = _refuse
    create_unix_connection = create_unix_server = sendfile = start_tls = _refuse
    connect_accepted_socket = connect_read_pipe = connect_write_pipe = _refuse
    subprocess_exec = subprocess_shell = getaddrinfo = getnameinfo = _refuse
    add_reader = add_writer = remove_reader = remove_writer = _refuse
    sock_recv = sock_recv_into = sock_sendall = sock_connect = sock_accept = _refuse
    add_signal_handler = remove_signal_handler = _refuse


def _finish(future: SimFuture, func: Callable[..., Any], args: tuple[Any, ...]) -> None:
    try:
        result = func(*args)
    except Exception as error:  # noqa: BLE001 - raised in the task that awaits the future, as with an executor
        if not future.cancelled():
            future.set_exception(error)
        return
    if not future.cancelled():
        future.set_result(result)
