"""Log compaction: delete old Raft entries once the catalog contains their effects durably."""

from __future__ import annotations

import asyncio
import logging
import sys

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.errors import StoreError
from dfs_core.limits import MIB
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.log.snapshots import SnapshotSource
from dfs_core.util.task_record import TaskRecord

_log = logging.getLogger(__name__)

PERIOD_S = 1.0

STEP_ENTRIES = 512  # deleted per transaction, so that new entries wait no longer than for an ordinary write

UNUSED_BYTES_MIN = 4 * MIB  # empty pages that a log keeps ready if its file must not grow
LARGE_CATALOG_BYTES = 512 * MIB  # beyond this size, the part of the log that is kept grows with the catalog
KEPT_BYTES_MIN = 2 * MIB  # entries that such a log keeps in any case, for nodes that lag briefly


class LogCompactor:
    """Compacts this node's log: deletes entries that the catalog has applied durably, except the newest `bytes_kept`.

    Compaction starts when the log has grown to twice that size. A node that lags by less than the retained part catches
    up from the log; any other needs a snapshot. Entries are deleted in small transactions, so that new entries can be
    written in between.

    A large catalog keeps more. Storing it whole takes longer, and if the entries that arrive meanwhile were deleted,
    the next snapshot would have to be whole again, and so would all others until an upload ends.

    While `may_grow` is false, it also deletes as many entries as new ones need, so that the file keeps its size.
    `bytes_kept_max` lowers `bytes_kept`.
    """

    def __init__(
        self, context: FullContext, *, log: LogStore, applier: Applier, source: SnapshotSource, bytes_kept: int
    ) -> None:
        self._consensus = context.consensus
        self._watch = context.watch(PERIOD_S)
        self.check_soon = self._watch.check_soon  # call it after lowering a limit
        self._log, self._applier, self._source, self._bytes_kept = log, applier, source, bytes_kept
        self.may_grow, self.bytes_kept_max = True, sys.maxsize
        self.catalog_bytes = 0
        self._task = context.tasks.add(TaskRecord("log_compaction", "compact the Raft log"))

    async def run(self) -> None:
        """Compact the log whenever it has grown too large. Runs until cancelled."""
        while True:
            await self._watch.wait(self._source.idle_at)
            with self._task.attempt(StoreError):  # most likely a full disk, so keep trying: compaction frees space
                await self._source.delete_if_idle()
                await self.step()
            if self._task.error:
                self.check_soon()

    async def step(self) -> bool:
        """Delete old log entries if the log is too large, and return whether any were deleted."""
        bytes_kept = await self._bytes_to_keep()
        if bytes_kept >= self._log.size_bytes:
            return False
        start = await asyncio.to_thread(self._log.tail_start, bytes_kept)
        return await self.compact(start - 1)

    async def compact(self, index: int) -> bool:
        """Delete the entries up to `index` whose effects the catalog has on disk. Return whether there were any."""
        index = min(index, await asyncio.to_thread(self._applier.make_durable))
        if index < self._log.first_index:
            return False
        self._consensus.compact(index)
        while self._log.first_index <= index:
            await asyncio.to_thread(self._log.cut, min(index, self._log.first_index + STEP_ENTRIES))
        _log.info("compacted the Raft log; it now starts at index %d", index + 1)
        return True

    async def _bytes_to_keep(self) -> int:
        size_bytes: int = self._log.size_bytes
        wanted_bytes = self._bytes_kept * max(self.catalog_bytes, LARGE_CATALOG_BYTES) // LARGE_CATALOG_BYTES
        if size_bytes > 2 * (bytes_kept := min(wanted_bytes, self.bytes_kept_max)):
            return bytes_kept
        if self.may_grow or size_bytes <= 2 * KEPT_BYTES_MIN:
            return size_bytes
        if await asyncio.to_thread(self._log.unused_bytes) >= UNUSED_BYTES_MIN:
            return size_bytes
        return max(KEPT_BYTES_MIN, size_bytes - 2 * UNUSED_BYTES_MIN)
