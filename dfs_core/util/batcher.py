"""Coalesce concurrent requests into one batched call."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

Request = TypeVar("Request")
Response = TypeVar("Response")


class Batcher(Generic[Request, Response]):
    """Collects the requests that arrive while `handler` is running, and passes them to its next call as one batch.

    This pays off where a batch costs little more than a single request: a message, a hand-off to a thread, a
    confirmation by a majority. A request is never delayed while no call is running.

    `handler` returns one response per request. A response that is an exception is raised for that request only. If
    `handler` itself raises, every request of the batch fails.
    """

    def __init__(
        self,
        handler: Callable[[Sequence[Request]], Awaitable[Sequence[Response | Exception]]],
        *,
        concurrency: int = 1,
        batch_size_max: int = 1024,
    ) -> None:
        """Allow up to `concurrency` concurrent calls of `handler`, each with at most `batch_size_max` requests."""
        self._handler, self._concurrency, self._batch_size_max = handler, concurrency, batch_size_max
        self._waiting: list[tuple[Request, asyncio.Future[Response]]] = []
        self._tasks: set[asyncio.Task[None]] = set()
        self._task_starting = False  # a new task has not taken its batch yet

    async def submit(self, request: Request) -> Response:
        """Submit one request and return its response.

        The request never joins a handler call that is already running, so the response is never older than the request.
        """
        future: asyncio.Future[Response] = asyncio.get_running_loop().create_future()
        self._waiting.append((request, future))
        self._start_task_if_due()
        return await future

    def _start_task_if_due(self) -> None:
        if self._task_starting or len(self._tasks) >= self._concurrency or self._postpone_batch():
            return
        self._task_starting = True
        task = asyncio.create_task(self._work(), name="questions")
        self._tasks.add(task)
        task.add_done_callback(self._on_task_done)

    def _postpone_batch(self) -> bool:
        """Return whether to hold the waiting requests back. A subclass that does must call `_start_task_if_due`."""
        return False

    def _on_task_done(self, task: asyncio.Task[None]) -> None:
        self._tasks.discard(task)
        if task.cancelled() and not self._tasks:  # the event loop is shutting down
            self._task_starting = False
            for _, future in self._waiting:
                future.cancel()
            self._waiting = []

    async def _work(self) -> None:
        while True:
            self._task_starting = False
            self._waiting = [one for one in self._waiting if not one[1].done()]
            if not self._waiting or self._postpone_batch():
                self._tasks -= {asyncio.current_task()}  # now: a caller may submit again before `_on_task_done` runs
                return
            batch, self._waiting = self._waiting[: self._batch_size_max], self._waiting[self._batch_size_max :]
            await self._run_batch(batch)

    async def _run_batch(self, batch: Sequence[tuple[Request, asyncio.Future[Response]]]) -> None:
        try:
            (found,) = await asyncio.gather(self._handler([request for request, _ in batch]), return_exceptions=True)
        except asyncio.CancelledError:
            for _, future in batch:
                future.cancel()
            raise
        responses = [found] * len(batch) if isinstance(found, BaseException) else found
        for (_, future), response in zip(batch, responses, strict=True):
            if future.done():  # the caller has stopped waiting
                continue
            if isinstance(response, asyncio.CancelledError):
                future.cancel()
            elif isinstance(response, BaseException):
                future.set_exception(response)
            else:
                future.set_result(response)
