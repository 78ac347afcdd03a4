"""Helpers that collect the events of a source."""

import asyncio
from contextlib import asynccontextmanager

from dfs_tui.cluster.events import SourceEvent

PATIENCE_S = 10.0


class Heard(list[SourceEvent]):
    """Events in the order in which they came."""

    async def until(self, condition):
        """Wait until something is so; fails with what was heard."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                while not condition():
                    await asyncio.sleep(0.01)
        except TimeoutError:
            raise AssertionError(f"it never happened; heard {list(self)}") from None

    async def has(self, kind, count=1):
        """Wait until `count` events of this kind were heard."""
        await self.until(lambda: len(self.of(kind)) >= count)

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
