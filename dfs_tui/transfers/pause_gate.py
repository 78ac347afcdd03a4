"""Pause the dashboard's transfers."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar

R = TypeVar("R")


class PauseGate:
    """Pauses a transfer by cancelling its running task, and restarts the task on `resume`.

    The upload or download of a file cannot be suspended halfway, only cancelled. Cancelling is cheap: chunks that have
    arrived are not sent again, and a partial download is resumed.
    """

    def __init__(self) -> None:
        self._open = asyncio.Event()
        self._open.set()
        self._tasks: set[asyncio.Task[Any]] = set()
        self._interrupted: set[asyncio.Task[Any]] = set()  # cancelled by `pause`, and not ended yet

    @property
    def paused(self) -> bool:
        return not self._open.is_set()

    def pause(self) -> None:
        """Cancel the running tasks, and start no new ones until `resume` is called."""
        self._open.clear()
        for task in self._tasks:
            task.cancel()
            self._interrupted.add(task)

    def resume(self) -> None:
        """Let the tasks that `pause` cancelled start again."""
        self._open.set()

    async def run_unpaused(
        self, operation: Callable[[], Coroutine[Any, Any, R]], on_pause: Callable[[], Awaitable[None]] | None = None
    ) -> R:
        """Run `operation` and return its result. If a pause interrupts it, run it again after the resume.

        `on_pause` is awaited after each interruption.
        Exceptions from `operation` propagate, and so does cancellation of the calling task.
        """
        own = asyncio.current_task()
        assert own is not None
        while True:
            await self._open.wait()
            task = asyncio.create_task(operation())
            self._tasks.add(task)
            try:
                return await task
            except asyncio.CancelledError:
                if own.cancelling() or task not in self._interrupted:  # not cancelled by `pause`
                    raise
            finally:
                self._tasks.discard(task)
                self._interrupted.discard(task)
            if on_pause is not None:
                await on_pause()
