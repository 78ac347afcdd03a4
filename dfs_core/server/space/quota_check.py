"""Refuse the versions for which a quota has no room (`quota_growth.py` has the rule).

The quotas and their use are in memory, so a version that fits costs no query and no message. A refusal is confirmed
with the leader first: a deletion or a higher quota helps at once, whichever node has taken it.

An admitted version holds its room until its commit has ended, so the uploads through one node never exceed a quota
together. Nodes do not know each other's admissions.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import NamedTuple

from dfs_core.model.space.quotas import Quotas, RecentSizes, enclosing
from dfs_core.quota_growth import RECENT_S, Ceiling, Growth
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.space.quota_history import QuotaHistory


class Arrival(NamedTuple):
    """A version that is about to become current. `moved_from` is the key that the same commit removes."""

    key: str
    size: int
    moved_from: str = ""


class QuotaCheck:
    def __init__(
        self, context: FullContext, quotas: Callable[[], Quotas], ceiling: Ceiling, history: QuotaHistory
    ) -> None:
        """`quotas()` returns the quotas as of the last applied log entry."""
        self.quotas = quotas
        self._ceiling = ceiling
        self.history = history
        self._clock = context.clock
        self._log = context.consensus
        self._catalog = context.catalog
        self._held: Counter[str] = Counter()  # bytes by folder
        self._released = asyncio.Event()

    def applies_to(self, key: str) -> bool:
        quotas = self.quotas()
        return bool(quotas and enclosing(quotas, key))

    async def check_file(self, key: str, size: int) -> None:
        """Raise QuotaExceeded if a file of `size` bytes may not be uploaded to `key`."""
        arrivals = [Arrival(key, size)]
        if _growth(self.quotas(), arrivals).refusal():
            await self._exact_growth(arrivals, {})
        await self.history.check(key, size)

    async def hold(self, arrivals: Sequence[Arrival]) -> Mapping[str, int]:
        """Take room for all `arrivals`, and return it for `release`. Raises QuotaExceeded unless they fit together."""
        growth = _growth(self.quotas(), arrivals)
        if growth.refusal(self._held):
            growth = await self._exact_growth(arrivals, self._held)
        held = {folder: size for folder, size in growth.by_folder.items() if size > 0}
        for folder, size in held.items():
            self._held[folder] += size
        return held

    def release(self, held: Mapping[str, int]) -> None:
        for folder, size in held.items():
            self._held[folder] -= size
        self._released.set()
        self._released = asyncio.Event()

    def growth_of(self, arrivals: Iterable[Arrival]) -> Growth:
        """Return the growth by `arrivals`, with the replaced files and the allowance. Does blocking I/O."""
        growth = Growth(self.quotas(), self._ceiling)
        for arrival in arrivals:
            (recent,) = self._recent_sizes([arrival])
            growth.add_version(arrival.key, arrival.size, recent, arrival.moved_from)
        return growth

    async def _exact_growth(self, arrivals: Sequence[Arrival], held: Mapping[str, int]) -> Growth:
        """Catch up with the leader, and return the growth by `arrivals` once it fits beside the room that is `held`."""
        await self._log.catch_up()
        last = list({each.key: each for each in arrivals}.values())
        while True:
            released = self._released
            sizes = await asyncio.to_thread(self._recent_sizes, last)
            growth = Growth(self.quotas(), self._ceiling)
            for arrival, recent in zip(last, sizes, strict=True):
                growth.add_version(arrival.key, arrival.size, recent, arrival.moved_from)
            if refusal := growth.refusal():
                raise refusal
            if not growth.refusal(held):
                return growth
            await released.wait()  # the commits under way may fail, replace a file, or be counted already

    def _recent_sizes(self, arrivals: Sequence[Arrival]) -> list[RecentSizes]:
        since_ms = int((self._clock.wall() - RECENT_S) * 1000)
        return self._catalog.recent_sizes([each.key for each in arrivals], since_ms)


def _growth(quotas: Quotas, arrivals: Iterable[Arrival]) -> Growth:
    """Return the most that `arrivals` can add."""
    growth = Growth(quotas)
    for arrival in arrivals:
        growth.add(*arrival)
    return growth


class QuotaLimitedSource:
    """Wraps a stream of unknown size, and raises QuotaExceeded as soon as it has delivered more than fits."""

    def __init__(self, check: QuotaCheck, key: str, source: ByteSource) -> None:
        self._check = check
        self._key = key
        self._source = source
        self._size = 0

    async def read_into(self, buffer: memoryview) -> int:
        count = await self._source.read_into(buffer)
        self._size += count
        await self._check.check_file(self._key, self._size)
        return count
