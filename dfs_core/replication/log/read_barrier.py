"""Hold a read until this node has applied every acknowledged write, and decide how long it waits for that.

This is the only rule for that wait; clients and gateways get it from their node. A read waits while the node can expect
an answer, because a busy leader, an election and a slow disk all pass. It ends after `SLOW_WAIT_S_MAX` in any case, so
that the client gets a response. If nothing was applied in all that time, the log is stuck rather than slow, and further
reads do not wait until it moves again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from dfs_core.errors import DfsError
from dfs_core.limits import COMMIT_TIMEOUT_S, SLOW_WAIT_S_MAX
from dfs_core.util.batcher import Batcher

CHECK_S = 0.25  # how often a waiting read checks whether it can still expect an answer
CONCURRENCY = 2  # batches of reads in flight; with one, two alternating clients would wait for each other
_RETRY_S = 0.02


class BarrierLog(Protocol):
    """The methods of `Consensus` that `ReadBarrier` uses. This is a protocol to avoid a circular import."""

    @property
    def applied_index(self) -> int: ...
    def can_catch_up(self) -> bool: ...
    async def fetch_read_index(self) -> int: ...
    async def wait_until_applied(self, index: int) -> None: ...


class ReadBarrier:
    """The reads of one node that wait for the leader's commit index, and then for the entries up to it."""

    def __init__(self, log: BarrierLog) -> None:
        self._log = log
        self._batcher: Batcher[None, int] = Batcher(self._fetch, concurrency=CONCURRENCY)
        self._in_flight: list[asyncio.Timeout] = []
        self._stuck_at: int | None = None  # the applied index at the start of a read that waited in vain

    def leader_changed(self) -> None:
        """Repeat the requests that are in flight, since a leader that has lost power never responds."""
        for request in self._in_flight:
            if not request.expired():
                request.reschedule(0.0)

    async def wait(self, *, patient: bool) -> bool:
        """Return whether this node has caught up. See `Consensus.catch_up`."""
        began_at_index = self._log.applied_index

        def goes_on(waited_s: float) -> bool:
            if waited_s >= SLOW_WAIT_S_MAX:
                self._stuck_at = began_at_index
                return False
            if patient and waited_s < COMMIT_TIMEOUT_S:
                return True
            return self._log.applied_index != self._stuck_at and self._log.can_catch_up()

        try:
            async with asyncio.timeout(None) as timeout:
                with _Watchdog(timeout, goes_on):
                    await self._log.wait_until_applied(await self._read_index())
        except TimeoutError:
            return False
        self._stuck_at = None
        return True

    async def _read_index(self) -> int:
        while True:
            try:
                return await self._batcher.submit(None)
            except (DfsError, TimeoutError):
                await asyncio.sleep(_RETRY_S)

    async def _fetch(self, reads: Sequence[None]) -> Sequence[int]:
        """Get one read index for a whole batch of reads, and return it once per read."""
        async with asyncio.timeout(None) as request:
            self._in_flight.append(request)
            try:
                return [await self._log.fetch_read_index()] * len(reads)
            finally:
                self._in_flight.remove(request)


class _Watchdog:
    """A block that lets `timeout` expire once `goes_on(seconds waited)` is false.

    It counts its checks instead of reading a clock, so a pause of this process does not use up the wait.
    """

    def __init__(self, timeout: asyncio.Timeout, goes_on: Callable[[float], bool]) -> None:
        self._timeout = timeout
        self._goes_on = goes_on

    def __enter__(self) -> None:
        self._schedule(CHECK_S)

    def __exit__(self, *_: object) -> None:
        self._timer.cancel()

    def _schedule(self, waited_s: float) -> None:
        self._timer = asyncio.get_running_loop().call_later(CHECK_S, self._check, waited_s)

    def _check(self, waited_s: float) -> None:
        if self._goes_on(waited_s):
            self._schedule(waited_s + CHECK_S)
        else:
            self._timeout.reschedule(0.0)
