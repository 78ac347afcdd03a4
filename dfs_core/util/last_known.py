"""A measurement that falls back on its last result, so that a broken disk cannot silence a node's reports."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any, Generic, TypeVar

from dfs_core.errors import StoreError

T = TypeVar("T")

WAIT_S = 2.0
FIRST_WAIT_S = 30.0  # the initial value is no measurement: it would make a disk that is only busy look full


class LastKnown(Generic[T]):
    """Calls `measure`, and returns its last result if it fails or is late. No call is added to one that hangs."""

    def __init__(self, measure: Callable[[], Coroutine[Any, Any, T]], initial: T) -> None:
        self._measure, self._value = measure, initial
        self._running: set[asyncio.Task[None]] = set()
        self._is_late = False
        self._wait_s = FIRST_WAIT_S

    async def get(self) -> T:
        if not self._is_late:
            task = asyncio.create_task(self._update(), name="measurement")
            self._running.add(task)
            task.add_done_callback(self._ended)
            await asyncio.wait([task], timeout=self._wait_s)
            if task.done():
                task.result()
            else:
                self._is_late = True
        return self._value

    async def _update(self) -> None:
        with suppress(StoreError):
            self._value = await self._measure()

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._running.discard(task)
        self._is_late = False
        self._wait_s = WAIT_S

    async def close(self) -> None:
        """Wait for the calls in progress."""
        await asyncio.gather(*self._running, return_exceptions=True)
