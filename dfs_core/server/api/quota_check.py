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

from dfs_core.model.quotas import Quotas, enclosing
from dfs_core.quota_growth import Growth
from dfs_core.replication.files.client_memory import ByteSource
from dfs_core.replication.log.node_context import FullContext


class Arrival(NamedTuple):
    """A version that is about to become current. `moved_from` is the key that the same commit removes."""

    key: str
    size: int
    moved_from: str = ""


class QuotaCheck:
    def __init__(self, context: FullContext, quotas: Callable[[], Quotas]) -> None:
        """`quotas()` returns the quotas as of the last applied log entry."""
        self.quotas = quotas
        self._log = context.consensus
        self._catalog = context.catalog
        self._held: Counter[str] = Counter()  # bytes by folder
        self._released = asyncio.Event()

    def applies_to(self, key: str) -> bool:
        quotas = self.quotas()
        return bool(quotas and enclosing(quotas, key))

    async def check_file(self, key: str, size: int) -> None:
        """Raise QuotaExceeded if a file of `size` bytes does not fit under `key`."""
        arrivals = [Arrival(key, size)]
        if _growth(self.quotas(), arrivals).refusal():
            self._fitting_growth(await self._with_replaced(arrivals))

    async def hold(self, arrivals: Sequence[Arrival]) -> Mapping[str, int]:
        """Take room for all `arrivals`, and return it for `release`. Raises QuotaExceeded unless they fit together."""
        growth = _growth(self.quotas(), arrivals)
        if growth.refusal(self._held):
            growth = await self._exact_growth(arrivals)
        held = {folder: size for folder, size in growth.by_folder.items() if size > 0}
        for folder, size in held.items():
            self._held[folder] += size
        return held

    def release(self, held: Mapping[str, int]) -> None:
        for folder, size in held.items():
            self._held[folder] -= size
        self._released.set()

    async def _exact_growth(self, arrivals: Sequence[Arrival]) -> Growth:
        """Return the growth less the replaced files, once it fits beside the room that is held."""
        changes = await self._with_replaced(arrivals)
        while True:
            growth = self._fitting_growth(changes)
            if not growth.refusal(self._held):
                return growth
            # The commits under way may fail, replace a file, or be counted already.
            self._released.clear()
            await self._released.wait()

    def _fitting_growth(self, changes: Sequence[Arrival]) -> Growth:
        growth = _growth(self.quotas(), changes)
        if refusal := growth.refusal():
            raise refusal
        return growth

    async def _with_replaced(self, arrivals: Sequence[Arrival]) -> list[Arrival]:
        """Catch up with the leader. Return `arrivals`, and with negative sizes the files that they replace."""
        await self._log.catch_up()
        keys = dict.fromkeys(each.key for each in arrivals)
        versions = await asyncio.to_thread(lambda: [self._catalog.current(key) for key in keys])
        return [*arrivals, *(Arrival(version.key, -version.size) for version in versions if version)]


def _growth(quotas: Quotas, arrivals: Iterable[Arrival]) -> Growth:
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
