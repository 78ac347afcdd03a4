"""Runs blocking calls in threads, and short ones in the loop; locks chunks between threads.

A thread cannot be cancelled. If the caller continued, it could reuse its buffer while the thread still writes it to
disk, and a chunk would be stored with wrong content.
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

P = ParamSpec("P")
T = TypeVar("T")

SLOW_S = 0.02
REST = 25  # threads run the next calls for so many times as long as a slow one took …
WARY_S = 60.0  # … but at most for so long
measured = time.monotonic  # simulations replace it


class AddressLocks:
    """Lets one thread at a time change an address. `addresses` are locked now; read them while holding `change`."""

    def __init__(self, change: threading.Condition) -> None:
        """`change` also guards the other state of the store."""
        self._change = change
        self.addresses: set[Address] = set()

    def locked(self, address: Address, begin: Callable[[], None]) -> contextlib.AbstractContextManager[None]:
        """Lock an address. `begin` is called just before, holding `change`; if it raises, nothing is locked."""
        return self.all_locked({address}, begin)

    @contextlib.contextmanager
    def all_locked(self, addresses: Set[Address], begin: Callable[[], None]) -> Iterator[None]:
        """Lock several addresses at once, as `locked`."""
        with self._change:
            while not self.addresses.isdisjoint(addresses):
                self._change.wait()
            begin()
            self.addresses |= addresses
        try:
            yield
        finally:
            with self._change:
                self.addresses -= addresses
                self._change.notify_all()


async def finish_in_thread(call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """Run `call` in a thread. When cancelled, wait for its end, then raise CancelledError."""
    return await finish_in(None, call, *args, **kwargs)


async def finish_in(threads: Executor | None, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
    """As `finish_in_thread`, in one of these threads. None: those of the event loop."""
    return await finished(asyncio.get_running_loop().run_in_executor(threads, partial(call, *args, **kwargs)))


async def finished(running: asyncio.Future[T]) -> T:
    """Wait for a future, also when cancelled; then raise CancelledError."""
    try:
        return await asyncio.shield(running)
    except asyncio.CancelledError:
        while not running.done():
            try:
                await asyncio.wait([running])
            except asyncio.CancelledError:  # cancelled again: keep waiting
                continue
        if not running.cancelled():
            running.exception()  # mark the exception as retrieved, so that asyncio does not log it
        raise


class InlineRunner:
    """Runs calls that read or write a little, such as the look-up of a key, in the loop.

    Handing one to a thread costs more than the call, and each of its SQL statements then waits for the loop. But
    heartbeats must not wait for a slow disk again and again: after a call that took long, threads do them for a while.
    On a busy machine, many calls take longer than usual, so this while grows with the delay.
    """

    def __init__(self) -> None:
        self._wary_until = 0.0

    @property
    def may_run(self) -> bool:
        """Whether the last calls were quick."""
        return measured() >= self._wary_until

    def run_here(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Run `call`, and notice if it takes long."""
        began = measured()
        try:
            return call(*args, **kwargs)
        finally:
            ended = measured()
            if ended - began > SLOW_S:
                self._wary_until = ended + min(REST * (ended - began), WARY_S)

    async def run(self, call: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """The result of `call`."""
        if self.may_run:
            return self.run_here(call, *args, **kwargs)
        return await asyncio.to_thread(call, *args, **kwargs)
