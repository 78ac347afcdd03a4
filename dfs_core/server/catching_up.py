"""Catch up with the log, so that a request does not act on a stale catalog."""

from __future__ import annotations

from typing import Protocol

from dfs_core.errors import DfsError


class LogProgress(Protocol):
    """The methods of `Consensus` that a reader needs in order to catch up with the log."""

    async def catch_up(self, *, patient: bool = ...) -> bool: ...
    def no_majority(self) -> DfsError: ...


async def catch_up_or_fail(log: LogProgress) -> None:
    """Catch up with the log before a write, waiting for a leader as long as the write would.

    Raises NoMajority if no leader confirms the commit index, in which case this node's catalog may be stale.
    """
    if not await log.catch_up(patient=True):
        raise log.no_majority()
