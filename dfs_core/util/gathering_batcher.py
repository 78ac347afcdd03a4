"""A batcher for expensive calls, in which concurrent callers wait briefly for each other.

Programs such as rclone send their next request as soon as they have a response. With a plain `Batcher`, the first of
them to return starts a call alone and the others follow in a second call, and from then on the two groups take turns.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import NamedTuple

from dfs_core.util.batcher import Batcher, Request, Response

WAIT_MAX_S = 0.02  # no request is postponed for longer
_CALLERS_MIN = 3  # two callers never wait for each other, because the faster one would only lose


class _Expectation(NamedTuple):
    """The callers of one batch, who will probably submit again, and the time until which they are waited for."""

    callers: int
    until: float


_NOBODY = _Expectation(0, 0.0)


class GatheringBatcher(Batcher[Request, Response]):
    """Postpones a batch while the previous one is running, and then until the callers of that one have returned.

    The second wait lasts no longer than the previous batch took, since sharing a call cannot save more. A batch that
    has run for WAIT_MAX_S no longer holds up the next, and nothing waits for the callers of a failed batch.
    """

    def __init__(
        self,
        handler: Callable[[Sequence[Request]], Awaitable[Sequence[Response | Exception]]],
        *,
        concurrency: int,
        batch_size_max: int,
    ) -> None:
        super().__init__(handler, concurrency=concurrency, batch_size_max=batch_size_max)
        self._running = _NOBODY  # the callers of the newest batch, while it runs
        self._returning = _NOBODY  # those of the batch that has just ended, and those that were waiting by then
        self._oldest_arrival = 0.0  # of the waiting requests
        self._timer: asyncio.TimerHandle | None = None

    async def submit(self, request: Request) -> Response:
        if not self._waiting:
            self._oldest_arrival = asyncio.get_running_loop().time()
        return await super().submit(request)

    def _postpone_batch(self) -> bool:
        if self._timer is not None:
            self._timer.cancel()
        loop = asyncio.get_running_loop()
        deadline = min(self._more_expected_until(), self._oldest_arrival + WAIT_MAX_S)
        if loop.time() >= deadline:
            return False
        self._timer = loop.call_at(deadline, self._stop_waiting)
        return True

    def _more_expected_until(self) -> float:
        """Return until when more requests may join the waiting ones, or 0 if none are expected."""
        waiting = len(self._waiting)
        if waiting >= self._batch_size_max:
            return 0.0
        until = 0.0
        if self._running.callers + waiting >= _CALLERS_MIN:
            until = self._running.until
        if self._returning.callers >= _CALLERS_MIN and waiting < self._returning.callers:
            until = max(until, self._returning.until)
        return until

    def _stop_waiting(self) -> None:
        self._running = self._returning = _NOBODY  # a timer may fire slightly before its time
        self._start_task_if_due()

    async def _run_batch(self, batch: Sequence[tuple[Request, asyncio.Future[Response]]]) -> None:
        now = asyncio.get_running_loop().time
        began = now()
        running = _Expectation(len(batch), began + WAIT_MAX_S)
        self._running = running
        self._returning = _NOBODY

        await super()._run_batch(batch)

        if self._running is running:
            self._running = _NOBODY
        if any(future.cancelled() or future.exception() for _, future in batch):
            self._returning = _NOBODY
            return
        ended = now()
        patience_s = min(ended - began, WAIT_MAX_S)
        self._returning = _Expectation(len(batch) + len(self._waiting), ended + patience_s)
