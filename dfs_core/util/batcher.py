"""Questions that wait at the same time share one answer."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from typing import Generic, TypeVar

Asked = TypeVar("Asked")
Answer = TypeVar("Answer")


class Batcher(Generic[Asked, Answer]):
    """Calls `answer` with all questions that came during its last call.

    One question costs nearly as much as many: a message, a hand-over to a thread, a majority that confirms. Nobody
    waits for others to come. An answer that is an exception is raised for its question, and an exception of the call
    for all of them.
    """

    def __init__(
        self,
        answer: Callable[[Sequence[Asked]], Awaitable[Sequence[Answer | Exception]]],
        *,
        at_once: int = 1,
        questions_max: int = 1024,
    ) -> None:
        """`at_once`: calls that may run at the same time. `questions_max`: in one call."""
        self._answer, self._at_once, self._questions_max = answer, at_once, questions_max
        self._waiting: list[tuple[Asked, asyncio.Future[Answer]]] = []
        self._working: set[asyncio.Task[None]] = set()
        self._begins = False  # a task has not taken its questions yet

    async def ask(self, asked: Asked) -> Answer:
        """The answer to one question. Its call begins after this one."""
        future: asyncio.Future[Answer] = asyncio.get_running_loop().create_future()
        self._waiting.append((asked, future))
        if not self._begins and len(self._working) < self._at_once:
            self._begins = True
            task = asyncio.create_task(self._work(), name="questions")
            self._working.add(task)
            task.add_done_callback(self._ended)
        return await future

    def _ended(self, task: asyncio.Task[None]) -> None:
        self._working.discard(task)
        if task.cancelled() and not self._working:  # the program ends
            self._begins = False
            for _, future in self._waiting:
                future.cancel()
            self._waiting = []

    async def _work(self) -> None:
        while True:
            self._begins = False
            waiting = [one for one in self._waiting if not one[1].done()]
            batch, self._waiting = waiting[: self._questions_max], waiting[self._questions_max :]
            if not batch:  # those who got an answer may ask again before `_ended` is called
                self._working -= {asyncio.current_task()}
                return
            await self._answer_all(batch)

    async def _answer_all(self, batch: Sequence[tuple[Asked, asyncio.Future[Answer]]]) -> None:
        try:
            (found,) = await asyncio.gather(self._answer([asked for asked, _ in batch]), return_exceptions=True)
        except asyncio.CancelledError:
            for _, future in batch:
                future.cancel()
            raise
        answers = [found] * len(batch) if isinstance(found, BaseException) else found
        for (_, future), answer in zip(batch, answers, strict=True):
            if future.done():  # whoever asked waits no longer
                continue
            if isinstance(answer, asyncio.CancelledError):
                future.cancel()
            elif isinstance(answer, BaseException):
                future.set_exception(answer)
            else:
                future.set_result(answer)
