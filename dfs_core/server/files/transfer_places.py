"""Limit the number of transfers that a node runs for its clients, since each one needs some memory of its own.

A transfer that finds no free place takes that of the client that has stalled longest, if that one has stalled for
STALLED_AFTER_S. Otherwise it is refused. The loser gets NodeBusy in both cases, and its client tries again.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from dfs_core.errors import NodeBusy
from dfs_core.limits import STALLED_AFTER_S, TRANSFERS_MAX, TRANSFERS_WITHOUT_SPOOL_MAX
from dfs_core.replication.files.spool import has_room
from dfs_core.transport.exchange import Exchange

_THE_NODE = "the node"  # clients try again only after an error with this name


class TransferPlaces:
    """The places for the transfers that may wait for a client."""

    def __init__(self, spool_directory: Path | None) -> None:
        self._spool_directory = spool_directory
        self._taken: dict[Exchange, None] = {}  # ordered, so that simulations are reproducible

    @asynccontextmanager
    async def place_for(self, exchange: Exchange) -> AsyncIterator[None]:
        """Hold a place for the duration of the block. Raises NodeBusy if there is none."""
        places = await self._count_places()
        if len(self._taken) >= places:
            self._end_longest_stall()
        self._taken[exchange] = None
        try:
            yield
        finally:
            self._taken.pop(exchange, None)

    async def _count_places(self) -> int:
        if len(self._taken) < TRANSFERS_WITHOUT_SPOOL_MAX or await asyncio.to_thread(has_room, self._spool_directory):
            return TRANSFERS_MAX
        return TRANSFERS_WITHOUT_SPOOL_MAX

    def _end_longest_stall(self) -> None:
        stalled = max(self._taken, key=lambda exchange: exchange.stalled_s)
        if stalled.stalled_s < STALLED_AFTER_S:
            raise NodeBusy(_THE_NODE, f"it is busy with {len(self._taken)} other transfers; try again in a moment")
        del self._taken[stalled]
        stalled.fail(NodeBusy(_THE_NODE, "it was busy, and ended this transfer because it had stalled; try again"))
