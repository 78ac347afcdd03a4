"""Deletes the old entries of a node's log."""

from __future__ import annotations

import asyncio
import logging

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.errors import StoreError
from dfs_core.replication.log.context import FullContext
from dfs_core.replication.log.snapshots import SnapshotSource

_log = logging.getLogger(__name__)

PERIOD_S = 1.0

STEP_ENTRIES = 512  # in one transaction, so that it delays new entries as little as another save


class LogCompactor:
    """Truncates this node's log after the catalog has its entries durably, except for the newest ones.

    The log is truncated when it has twice the size of the part to keep. Nodes that were away for fewer entries continue
    with the log, others need a snapshot. The file is truncated in small steps, between which entries can be saved.
    """

    def __init__(
        self, context: FullContext, *, log: LogStore, applier: Applier, source: SnapshotSource, bytes_kept: int
    ) -> None:
        self._consensus, self._clock = context.consensus, context.clock
        self._log, self._applier, self._source, self._bytes_kept = log, applier, source, bytes_kept

    async def run(self) -> None:
        """Truncate the log when necessary, for ever."""
        while True:
            await self._clock.sleep(PERIOD_S)
            self._source.forget_idle()
            try:
                await self.step()
            except StoreError as error:  # most likely a full disk, which truncating would help
                _log.warning("the log could not be cut off: %s", error)

    async def step(self) -> bool:
        """Truncate the log if it is long enough and the catalog has the entries. False: nothing was deleted."""
        if self._log.size_bytes <= 2 * self._bytes_kept:
            return False
        durable = await asyncio.to_thread(self._applier.make_durable)
        start = await asyncio.to_thread(self._log.tail_start, self._bytes_kept)
        index = min(durable, start - 1)
        if index < self._log.first_index:
            return False
        self._consensus.compact(index)
        while self._log.first_index <= index:
            await asyncio.to_thread(self._log.cut, min(index, self._log.first_index + STEP_ENTRIES))
        _log.info("the log begins at %d now", index + 1)
        return True
