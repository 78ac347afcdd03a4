"""Keep Home's list of the newest changes current.

The list is fetched again after each change, and not built from events: the node decides what counts as one change, and
a purge or an expiry can take any entry away.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from dfs_core.client import Client, KeyEntry
from dfs_tui.cluster import events
from dfs_tui.cluster.key_listing import NEWEST_MAX
from dfs_tui.cluster.source import Clock, Emit, SourceError

PAUSE_S = 1.0  # between two requests, while files keep changing
PAGES_MAX = 5  # a page is short if the node has skipped many rows, such as the parts of uploads

Changes = tuple[KeyEntry, ...]


class NewestFeed:
    def __init__(
        self, call: Callable[[Callable[[Client], Awaitable[Changes]]], Awaitable[Changes]], clock: Clock
    ) -> None:
        """`call` sends requests to the node whose changes the dashboard follows."""
        self._call, self._clock = call, clock
        self._is_due = asyncio.Event()

    def fetch_again(self) -> None:
        self._is_due.set()

    async def run(self, emit: Emit) -> None:
        """Emit the list whenever it has changed, until cancelled."""
        shown: Changes | str | None = None
        while True:
            await self._is_due.wait()
            self._is_due.clear()
            found: Changes | str
            try:
                found = await self._call(_fetch)
            except SourceError as error:
                found = shown if isinstance(shown, tuple) else str(error)  # the screen marks an old list as such
            if found != shown:
                shown = found
                emit(events.NewestChangesListed(found))
            await self._clock.sleep(PAUSE_S)


async def _fetch(client: Client) -> Changes:
    changes: list[KeyEntry] = []
    before = 0
    for _ in range(PAGES_MAX):
        page = await client.page_newest(before, NEWEST_MAX - len(changes))
        changes += page.entries
        before = page.before
        if not before or len(changes) == NEWEST_MAX:
            break
    return tuple(changes)
