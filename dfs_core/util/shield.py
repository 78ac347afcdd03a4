"""Wait for a future without cancelling it when the waiting task is cancelled.

From Python 3.14 on, `asyncio.shield` logs the future's error if its waiter was cancelled, even if another task handles
that error. A download that a user cancels would then leave a traceback in the node's log.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any, TypeVar

T = TypeVar("T")


def shield(work: Awaitable[T]) -> asyncio.Future[T]:
    """Return a future with the outcome of `work`. Cancelling it leaves `work` running, and ignores that outcome."""
    inner = asyncio.ensure_future(work)
    if inner.done():
        return inner
    outer: asyncio.Future[T] = inner.get_loop().create_future()

    def copy_outcome(_: object) -> None:
        error = None if inner.cancelled() else inner.exception()  # a retrieved error is not logged
        if outer.done():
            return
        if inner.cancelled():
            outer.cancel()
        elif error is not None:
            outer.set_exception(error)
        else:
            outer.set_result(inner.result())

    def forget(_: object) -> None:
        if not inner.done():  # a long-lived future would collect the callbacks of all its cancelled waiters
            inner.remove_done_callback(copy_outcome)

    inner.add_done_callback(copy_outcome)
    outer.add_done_callback(forget)
    return outer


async def finish_future(work: Awaitable[T]) -> T:
    """Return the result of `work`. If cancelled, keep waiting until it is done, then raise CancelledError."""
    running = asyncio.ensure_future(work)
    try:
        return await shield(running)
    except asyncio.CancelledError:
        await wait_despite_cancellation(running)
        raise


async def wait_despite_cancellation(running: asyncio.Future[Any]) -> None:
    """Wait until `running` is done. Ignores its outcome, and every cancellation of the current task."""
    while not running.done():
        with suppress(asyncio.CancelledError):
            await asyncio.wait([running])
    if not running.cancelled():
        running.exception()  # a retrieved error is not logged
