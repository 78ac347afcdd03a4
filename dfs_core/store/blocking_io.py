"""Run blocking calls in threads, and lock chunk addresses between threads.

A running node makes no disk call on the event loop, however short, because a slow disk would silence it.

A thread cannot be cancelled, so a cancelled caller must wait for it. Otherwise the caller could reuse its buffer while
the thread is still writing it to disk, and a chunk would be stored with the wrong content.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator, Set
from concurrent.futures import Executor, ThreadPoolExecutor
from functools import partial
from typing import BinaryIO, ParamSpec, TypeVar

from dfs_core.model.ids import Address
from dfs_core.util.shield import finish_future

P = ParamSpec("P")
T = TypeVar("T")
File = TypeVar("File", bound=BinaryIO)

SLOW_S = 0.02  # the event loop waits this long for one short call …
STANDSTILL_S_MAX = 0.1  # … and this long for many in a row
COOLDOWN_S = 0.5
begin_call = ThreadPoolExecutor.submit  # tests in virtual time replace it
measured = time.monotonic  # the clock that times calls; simulations replace it


class AddressLocks:
    """Per-address locks, so that only one thread at a time changes a chunk.

    `addresses` is the set of currently locked addresses. Read it only while holding the condition.
    """

    def __init__(self, condition: threading.Condition) -> None:
        """`condition` guards these locks as well as the other state of the chunk store."""
        self._condition = condition
        self.addresses: set[Address] = set()

    def locked(self, address: Address, begin: Callable[[], None]) -> contextlib.AbstractContextManager[None]:
        """Return a context manager that locks a chunk address against other threads.

        `begin` is called just before the address is locked, with the shared condition variable held. If `begin` raises,
        the address is not locked.
        """
        return self.all_locked({address}, begin)

    @contextlib.contextmanager
    def all_locked(self, addresses: Set[Address], begin: Callable[[], None]) -> Iterator[None]:
        """Lock several addresses atomically. `begin` is called as in `locked`."""
        with self._condition:
            while not self.addresses.isdisjoint(addresses):
                self._condition.wait()
            begin()
            self.addresses |= addresses
        try:
            yield
        finally:
            with self._condition:
                self.addresses -= addresses
                self._condition.notify_all()


async def finish_in_thread(call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `call` in a thread. If cancelled, wait for the call to finish, then raise CancelledError."""
    return await finish_in(None, call, *args, **kwargs)


async def finish_in(threads: Executor | None, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `call` like `finish_in_thread`, but in the executor `threads`. None selects the event loop's default."""
    return await finish_future(asyncio.get_running_loop().run_in_executor(threads, partial(call, *args, **kwargs)))


@contextlib.asynccontextmanager
async def opened_in_thread(open_file: Callable[P, File], /, *args: P.args, **kwargs: P.kwargs) -> AsyncIterator[File]:
    """Open a file in a thread, and close it in a thread after the block, because closing may write."""
    file = await asyncio.to_thread(open_file, *args, **kwargs)
    try:
        yield file
    finally:
        await finish_in_thread(file.close)


class InlineRunner:
    """Runs short blocking calls, such as the lookup of a key, in a thread while the event loop stands still.

    If the event loop went on, the thread would have to wait for Python's global lock after each SQL statement, which
    costs more than the call itself. But on a slow disk any call may take seconds, and the node must still answer its
    peers. The event loop therefore waits only briefly, and after a slow call not at all for a cooldown period.
    """

    def __init__(self) -> None:
        self._threads = ThreadPoolExecutor(thread_name_prefix="short call")
        self._cooldown_until = 0.0
        self._stood_s = 0.0  # how long the event loop has waited since it was last known to have run

    async def run(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `call` and return its result. Other tasks may run meanwhile, but usually do not."""
        if measured() < self._cooldown_until or self._stood_s >= STANDSTILL_S_MAX:
            try:
                return await asyncio.to_thread(call, *args, **kwargs)
            finally:
                self._stood_s = 0.0
        began = measured()
        running = begin_call(self._threads, partial(call, *args, **kwargs))
        with contextlib.suppress(TimeoutError):
            running.exception(timeout=SLOW_S)  # only waits
        ended = measured()
        self._stood_s += ended - began
        if ended - began >= SLOW_S:
            self._cooldown_until = ended + COOLDOWN_S
        return running.result() if running.done() else await asyncio.wrap_future(running)
