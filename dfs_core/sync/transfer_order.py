"""Order the transfers of a folder under `--limit-rate`: the smallest first, and large ones one after the other.

Side by side, all files would share the limit and arrive only at the end, and an interruption would leave none. A file
that waits has sent no request yet, so it holds no memory on the node and cannot time out there. Without a limit,
nothing is reordered and nothing waits.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager
from itertools import count
from typing import TypeVar

from dfs_core.client.transfers import rate_limit

Item = TypeVar("Item")
_DEFERRED_MAX = 10_000  # limits the memory for a folder with very many large files
_PASSING_FACTOR = 4
_OVERLAP_S = 0.5  # the next file begins this long before the end of a transfer, so that the line does not fall idle


def may_pass(size: int, running: Iterable[int]) -> bool:
    """Return whether a file of `size` bytes may be transferred beside files of the sizes `running`."""
    return all(size * _PASSING_FACTOR <= other for other in running)


def smallest_first(batches: AsyncIterator[list[Item]], size: Callable[[Item], int]) -> AsyncIterator[list[Item]]:
    """Return `batches`. Under a limit, the large files, which are batches of one, come last and in order of size."""

    async def reordered() -> AsyncIterator[list[Item]]:
        deferred: list[tuple[int, int, list[Item]]] = []
        positions = count()
        async for batch in batches:
            if size(batch[0]) <= rate_limit.batch_bytes_max():
                yield batch
                continue
            heapq.heappush(deferred, (size(batch[0]), next(positions), batch))
            if len(deferred) > _DEFERRED_MAX:
                yield heapq.heappop(deferred)[2]
        while deferred:
            yield heapq.heappop(deferred)[2]

    return reordered() if rate_limit.is_limited() else batches


class LargeFileTurns:
    """Under a limit, lets one large file at a time be transferred, and beside it only those that `may_pass` it."""

    def __init__(self) -> None:
        self._waiting: list[int] = []  # sizes
        self._running: list[int] = []
        self._changed = asyncio.Event()

    @asynccontextmanager
    async def turn(self, size: int, moved: Callable[[int], None]) -> AsyncIterator[Callable[[int], None]]:
        """Wait for the turn of a file. Yield the function that the transfer must call in place of `moved`."""
        if not rate_limit.is_limited() or size <= rate_limit.batch_bytes_max():
            yield moved
            return
        await self._begin(size)
        until_overlap, is_running = size - rate_limit.bytes_within(_OVERLAP_S, size), True

        def end() -> None:
            nonlocal is_running
            if is_running:
                is_running = False
                self._remove(self._running, size)

        def counted(moved_bytes: int) -> None:
            nonlocal until_overlap
            moved(moved_bytes)
            until_overlap -= moved_bytes
            if until_overlap <= 0:
                end()

        try:
            yield counted
        finally:
            end()

    async def _begin(self, size: int) -> None:
        self._waiting.append(size)
        try:
            while size > min(self._waiting) or not may_pass(size, self._running):
                await self._changed.wait()
            self._running.append(size)
        finally:
            self._remove(self._waiting, size)

    def _remove(self, sizes: list[int], size: int) -> None:
        sizes.remove(size)
        self._changed.set()
        self._changed = asyncio.Event()
