"""A timeout for starting nodes, which may take any time on a slow machine as long as they get further."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from pathlib import Path


@asynccontextmanager
async def stall_timeout(seconds: float, progress: Callable[[], object]) -> AsyncIterator[None]:
    """Limit the block like `asyncio.timeout`, but grant `seconds` again whenever `progress()` has changed in them."""
    loop = asyncio.get_running_loop()
    timer: asyncio.TimerHandle

    def check(before: object) -> None:
        nonlocal timer
        now = progress()
        if now == before:
            scope.reschedule(loop.time())
        else:
            timer = loop.call_later(seconds, check, now)

    async with asyncio.timeout(None) as scope:
        timer = loop.call_later(seconds, check, progress())
        try:
            yield
        finally:
            timer.cancel()


def last_write_ns(directory: Path) -> int:
    """Return when an entry of `directory` was last modified, or 0 if it has none."""
    newest = 0
    with suppress(OSError):  # it does not exist yet, or a temporary file has just gone
        for path in directory.iterdir():
            newest = max(newest, path.lstat().st_mtime_ns)
    return newest
