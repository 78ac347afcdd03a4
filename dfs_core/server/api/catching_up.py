"""Catch up with the log, so that a request does not act on a stale catalog."""

from __future__ import annotations

import asyncio
import contextlib
from typing import Protocol

from dfs_core.errors import DfsError
from dfs_core.limits import COMMIT_TIMEOUT_S

_ATTEMPT_TIMEOUTS_S = (1.0, 1.0, 2.0, 4.0)  # one for each ReadIndex attempt; they add up to COMMIT_TIMEOUT_S


class LogProgress(Protocol):
    """The methods of `Consensus` that a reader needs in order to catch up with the log."""

    async def catch_up(self, *, leader_wait_s: float = ...) -> bool: ...
    def no_majority(self) -> DfsError: ...


async def catch_up_with_retries(log: LogProgress) -> bool:
    """Catch up with the log, waiting for a leader for up to the commit timeout. Returns False if none responds.

    A leader that has lost power or its network never responds, so the request is retried. The timeout grows with each
    attempt, because the leader may merely have a high latency.
    """
    with contextlib.suppress(TimeoutError):
        async with asyncio.timeout(COMMIT_TIMEOUT_S):
            for timeout_s in _ATTEMPT_TIMEOUTS_S:
                if await log.catch_up(leader_wait_s=timeout_s):
                    return True
    return False


async def catch_up_or_fail(log: LogProgress) -> None:
    """Catch up with the log before a write, waiting for a leader for up to the commit timeout.

    Raises NoMajority if no leader confirms the commit index, in which case this node's catalog may be stale.
    """
    if not await catch_up_with_retries(log):
        raise log.no_majority()
