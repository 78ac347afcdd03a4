"""Run the same work on many files at once, and tell the errors of one file from those that end all the work."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import TypeVar

from dfs_core.errors import FileUnusable, IntegrityError, InvalidInput, NotFound, Refused
from dfs_core.limits import FILES_IN_FLIGHT

Item = TypeVar("Item")
PER_FILE_ERRORS = (FileUnusable, IntegrityError, InvalidInput, NotFound, Refused)


async def as_async(items: Iterable[Item]) -> AsyncIterator[Item]:
    """Yield the items of an ordinary iterable asynchronously."""
    for item in items:
        yield item


async def run_concurrently(
    items: AsyncIterator[Item], work: Callable[[Item], Awaitable[None]], concurrency: int = FILES_IN_FLIGHT
) -> None:
    """Run `work` on each item, at most `concurrency` at a time. The first error cancels the rest and is raised."""
    slots = asyncio.Semaphore(concurrency)

    async def run(item: Item) -> None:
        try:
            await work(item)
        finally:
            slots.release()

    async def run_all() -> None:
        async with asyncio.TaskGroup() as group:
            async for item in items:
                await slots.acquire()
                group.create_task(run(item))

    caller = asyncio.current_task()
    assert caller is not None
    cancelled = caller.cancelling()
    try:
        # Run the TaskGroup in a separate task, because a failing group cancels the task that contains it. If the caller
        # were cancelled at the same time, one of the two cancellations would be lost or left pending.
        await asyncio.create_task(run_all())
    except BaseExceptionGroup as failed:
        if caller.cancelling() > cancelled:
            raise asyncio.CancelledError from None
        raise _first_error(failed) from None


def _first_error(failed: BaseExceptionGroup[BaseException]) -> BaseException:
    error: BaseException = failed
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
