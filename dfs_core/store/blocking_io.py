"""Run blocking calls in threads (or short ones on the event loop), and lock chunk addresses between threads.

A thread cannot be cancelled, so a cancelled caller must wait for it. Otherwise the caller could reuse its buffer while
the thread is still writing it to disk, and a chunk would be stored with the wrong content.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterator, Set
from concurrent.futures import Executor
from functools import partial
from typing import ParamSpec, TypeVar

from dfs_core.model.ids import Address
from dfs_core.util.shield import finish_future

P = ParamSpec("P")
T = TypeVar("T")

SLOW_S = 0.02
COOLDOWN_FACTOR = 25  # after a slow call, use threads for this multiple of its duration …
COOLDOWN_MAX_S = 60.0  # … but for no longer than this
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


class InlineRunner:
    """Runs short blocking calls, such as the lookup of a key, directly on the event loop while they stay fast.

    A thread would cost more than the call itself, and after each SQL statement it would have to wait for the event
    loop's thread. But on a slow disk, calls on the event loop would delay heartbeats again and again. After a slow
    call, the following calls therefore run in threads for a cooldown period. The cooldown is proportional to the delay,
    because on a busy machine many calls are slightly slow.
    """

    def __init__(self) -> None:
        self._cooldown_until = 0.0

    @property
    def may_run_inline(self) -> bool:
        """Whether calls may run on the event loop, which is the case unless a recent call was slow."""
        return measured() >= self._cooldown_until

    def run_inline(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `call` on the event loop, and start a cooldown if it is slow."""
        began = measured()
        try:
            return call(*args, **kwargs)
        finally:
            ended = measured()
            if ended - began > SLOW_S:
                self._cooldown_until = ended + min(COOLDOWN_FACTOR * (ended - began), COOLDOWN_MAX_S)

    async def run(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `call` on the event loop, or in a thread during a cooldown, and return its result."""
        if self.may_run_inline:
            return self.run_inline(call, *args, **kwargs)
        return await asyncio.to_thread(call, *args, **kwargs)
