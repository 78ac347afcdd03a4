"""Keep the logical and physical size of all versions for the status, which must stay fast with a large catalog."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from dfs_core.catalog.query import CatalogReader, Counts
from dfs_core.clock import Clock
from dfs_core.encoding.space_messages import DataSize
from dfs_core.errors import DfsError

AT_ONCE_VERSIONS_MAX = 5000  # this many are read in a few milliseconds
FIRST_WAIT_S = 0.5
PAUSE_FACTOR = 30  # a measurement is followed by a pause that is this many times as long


class DataSizeCache:
    """Measures a small catalog on each request, and a large one in the background after it has changed."""

    def __init__(self, catalog: CatalogReader, clock: Clock) -> None:
        self._catalog, self._clock = catalog, clock
        self._size, self._due = DataSize(), 0.0
        self._measured: Counts | None = None
        self._task: asyncio.Task[None] | None = None

    async def get(self, counts: Counts) -> DataSize:
        """Return the newest measurement. `counts` are the catalog's current totals."""
        if counts == self._measured:
            return self._size
        if counts.versions <= AT_ONCE_VERSIONS_MAX:
            await self._measure(counts)
        elif (self._task is None or self._task.done()) and self._clock.now() >= self._due:
            self._task = asyncio.create_task(self._measure(counts), name="data size")
            if self._measured is None:
                await asyncio.wait([self._task], timeout=FIRST_WAIT_S)
        return self._size

    async def _measure(self, counts: Counts) -> None:
        started = self._clock.now()
        with suppress(DfsError):  # the catalog's own checks report a damaged catalog
            logical, physical = await asyncio.to_thread(self._catalog.data_size)
            self._size, self._measured = DataSize(logical, physical, max(0, logical - physical)), counts
        self._due = self._clock.now() + PAUSE_FACTOR * (self._clock.now() - started)
