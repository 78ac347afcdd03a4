"""Record how the attempts of a background task end, so that it cannot fail in silence.

A task that survives an error passes it to its `TaskRecord` instead of logging it. The record reads no clock and never
awaits. `server/problems/task_check.py` counts the time, and turns the records of a node into problems.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from dfs_core.errors import DfsError

_log = logging.getLogger(__name__)

FAILING_S = 600.0
OVERDUE_S = 2 * 86_400.0  # daily work gets a second chance
RETRY_S = 60.0


class TaskRecord:
    """The state of one background task. Use it only in the event loop."""

    def __init__(
        self, name: str, work: str, *, retry: Callable[[], None] | None = None, is_essential: bool = True
    ) -> None:
        """`name` is the subject of the task's problems. `work` continues "cannot …", and names no file.

        A task that runs only after a change passes `retry`, which wakes it `RETRY_S` after a failure. The failure of a
        task that is not essential is only a warning.
        """
        self.name = name
        self.work = work
        self.is_essential = is_essential
        self.error: Exception | None = None  # of the last attempt
        self.failing_s = 0.0
        self.keeps_failing = False
        self.obstacle = ""  # why due work is not done yet
        self.waiting_s = 0.0
        self._retry = retry
        self._timer: asyncio.TimerHandle | None = None

    @contextmanager
    def attempt(self, survived: type[Exception] = DfsError) -> Iterator[None]:
        """Record how the block ends, and suppress an error of the type `survived`."""
        try:
            yield
        except survived as error:
            self.failed(error)
        else:
            self.succeeded()

    def failed(self, error: Exception) -> None:
        """Record and log a failed attempt. Of a series of errors of one type, only the first is a warning."""
        level = logging.DEBUG if type(error) is type(self.error) else logging.WARNING
        _log.log(level, "cannot %s; will retry: %s", self.work, error)
        self.error = error.with_traceback(None)  # its frames may hold chunks
        # Only a failure decides this, because the attempt after a single one may be long and successful.
        self.keeps_failing = self.failing_s >= FAILING_S
        if self._retry is not None:
            if self._timer is not None:
                self._timer.cancel()
            self._timer = asyncio.get_running_loop().call_later(RETRY_S, self._retry)

    def succeeded(self) -> None:
        """Record that the work is done, or that the task no longer has it."""
        self.error = None
        self.failing_s = 0.0
        self.keeps_failing = False

    def waits(self, obstacle: str) -> None:
        """Record why due work is not done yet. An empty `obstacle` ends the wait."""
        self.obstacle = obstacle
        if not obstacle:
            self.waiting_s = 0.0

    @property
    def is_overdue(self) -> bool:
        return self.waiting_s >= OVERDUE_S


class TaskRecords:
    """The records of all background tasks of a node."""

    def __init__(self) -> None:
        self._records: list[TaskRecord] = []
        self._sources: list[Callable[[], Iterable[TaskRecord]]] = []

    def add(self, record: TaskRecord) -> TaskRecord:
        self._records.append(record)
        return record

    def add_source(self, source: Callable[[], Iterable[TaskRecord]]) -> None:
        """Add tasks that come and go, such as one for each disk. `source()` returns the current ones."""
        self._sources.append(source)

    def __iter__(self) -> Iterator[TaskRecord]:
        yield from self._records
        for source in self._sources:
            yield from source()
