"""Helpers that collect the events of a source."""

import asyncio
from contextlib import asynccontextmanager

from dfs_tui.cluster.events import SourceEvent
from tests.support.virtual_time import advance_until


class Heard(list[SourceEvent]):
    """Events in the order in which they came."""

    async def has(self, kind, count=1):
        """Wait until `count` events of this kind were heard."""
        await advance_until(lambda: self, lambda _: len(self.of(kind)) >= count)

    def of(self, kind):
        return [event for event in self if isinstance(event, kind)]


@asynccontextmanager
async def hearing(watch):
    """Collect the emitted events until the block exits."""
    heard = Heard()
    task = asyncio.create_task(watch(heard.append))
    try:
        yield heard
    finally:
        task.cancel()
        await asyncio.gather(task, return_exceptions=True)
