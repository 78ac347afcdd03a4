"""Report the problems of a gateway to its node, which lists them (`server/problems/gateway_watch.py`).

A gateway reports only what it has seen since it started. The node keeps the history, and counts the time.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import NoReturn

from dfs_core.client.api.client import Client
from dfs_core.client.api.gateway_sync_registration import COALESCE_S, RETRY_DELAY_S
from dfs_core.encoding.gateway_messages import ReportGateway, TaskOutcome
from dfs_core.encoding.message_base import Failed
from dfs_core.errors import DfsError
from dfs_core.problems.problem import Problem

_LAST_REPORT_S = 1.0  # a node that has stopped must not delay the gateway's exit


class GatewayTask:
    """The attempts of one background task of a gateway. The arguments are the first fields of `TaskOutcome`."""

    def __init__(self, name: str, work: str, *, is_essential: bool = True, target: str = "") -> None:
        self._name, self._work, self._is_essential, self._target = name, work, is_essential, target
        self._has_succeeded = False
        self._error: DfsError | None = None  # not reported yet
        self._last_text = ""
        self.on_change: Callable[[], None] = lambda: None

    def succeeded(self) -> None:
        """Record that the work is done, or that there is none."""
        if self._error is not None or not self._has_succeeded:
            self.on_change()
        self._has_succeeded, self._error, self._last_text = True, None, ""

    def failed(self, error: Exception) -> bool:
        """Record a failed attempt, whose message must contain no secret. Returns whether that message is new."""
        self._error = error if isinstance(error, DfsError) else DfsError(str(error))
        self.on_change()
        is_new, self._last_text = str(error) != self._last_text, str(error)
        return is_new

    def take_outcome(self) -> TaskOutcome:
        """Return the outcome for a report. A success is repeated in later ones, but a failure counts only once."""
        error, has_succeeded = self._error, self._has_succeeded
        failure = None
        if error is not None:
            failure = Failed(error.code, str(error), error.facts())
            self._has_succeeded, self._error = False, None
        return TaskOutcome(self._name, self._work, self._is_essential, self._target, has_succeeded, failure)


class GatewayReporter:
    """The problems and the tasks of one service, "s3" or "drive". `by_node` is true if the node runs it."""

    def __init__(self, service: str = "s3", *, by_node: bool = False) -> None:
        self._service, self._by_node = service, by_node
        self._tasks: list[GatewayTask] = []
        self._problems: list[Problem] = []
        self._is_refused = False
        self._changed = asyncio.Event()

    def add(self, task: GatewayTask) -> None:
        """Report on `task`. The node forgets a task that the first report lacks, so call this before `run`."""
        task.on_change = self._changed.set
        self._tasks.append(task)

    def set_problems(self, problems: list[Problem], *, is_refused: bool = False) -> None:
        """Replace the current problems. The node puts the name of the gateway before their texts.

        `is_refused` is true if devices at the shared address refuse the gateway's certificate.
        """
        if (problems, is_refused) != (self._problems, self._is_refused):
            self._problems, self._is_refused = problems, is_refused
            self._changed.set()

    async def run(self, client: Client, address: str) -> NoReturn:
        """Keep the node informed about the gateway that listens at `address`, until cancelled."""
        try:
            while True:
                await self._report_until_changed(client, address)
                await asyncio.sleep(COALESCE_S)
        finally:
            with contextlib.suppress(DfsError, TimeoutError):
                async with asyncio.timeout(_LAST_REPORT_S):
                    await client._call(self._report(address, has_stopped=True))

    async def _report_until_changed(self, client: Client, address: str) -> None:
        async def keep_reported() -> NoReturn:
            while True:
                with contextlib.suppress(DfsError):  # the node is restarting
                    await client._announce(self._report(address))
                await asyncio.sleep(RETRY_DELAY_S)

        self._changed.clear()
        reporting = asyncio.create_task(keep_reported())
        try:
            await self._changed.wait()
        finally:
            reporting.cancel()
            await asyncio.gather(reporting, return_exceptions=True)

    def _report(self, address: str, *, has_stopped: bool = False) -> ReportGateway:
        outcomes = [task.take_outcome() for task in self._tasks]
        return ReportGateway(
            self._service, address, self._by_node, os.getpid(), self._problems, outcomes, has_stopped, self._is_refused
        )
