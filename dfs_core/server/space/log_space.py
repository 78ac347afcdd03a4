"""Keep a full node's log and catalog able to commit deletions, and measure how much they may still grow.

Both databases normally trade disk space for speed: the catalog's write-ahead log grows to 64 MiB, and the log to 128
MiB or more. That exceeds the reserve. On a nearly full disk the write-ahead log is therefore checkpointed early, and
the log reuses the pages of its oldest entries.

A checkpoint needs disk space for the pages that exist only in the write-ahead log. They are copied within a second, so
that the reserve file is enough if another program fills the disk. Such a program may also take every byte that
the reserve file releases, so on a nearly full disk both databases keep spare pages.

All other unused space is returned to the file system: on request, and unasked while the disk is nearly full.
"""

from __future__ import annotations

import asyncio
import os
import sys
from collections import deque
from collections.abc import Callable
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.catalog.log import LogStore
from dfs_core.db.unused_space import UnusedBytes
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import StoreError
from dfs_core.limits import KIB, MIB
from dfs_core.model.space.fullness import log_room
from dfs_core.replication.log.compaction import KEPT_BYTES_MIN, LogCompactor
from dfs_core.store.base import reserve_bytes
from dfs_core.util.task_record import TaskRecord

SHORT_WAL_MARGIN_BYTES = 256 * MIB  # above the reserve: a long write-ahead log, its checkpoint and a second of uploads
FIXED_LOG_MARGIN_BYTES = 16 * MIB  # above the reserve; smaller, because a short log makes lagging nodes need snapshots
UNCOPIED_BYTES_MAX = 2 * MIB
CATALOG_SPARE_BYTES, LOG_SPARE_BYTES = 2 * MIB, MIB  # for the removal of several thousand files
LAST_KEPT_BYTES = 256 * KIB  # of log entries on a disk without free space, so that new ones fit in the spare pages
QUIET_CHECKS, QUIET_BYTES = (
    4,
    16 * KIB,
)  # a log is quiet if it has changed less than this during these calls of `adjust`


class LogSpace:
    """Adapts the log and the catalog in `data_dir` to the free space of their disk."""

    def __init__(
        self, data_dir: Path, log: LogStore, applier: Applier, compactor: LogCompactor, is_stalled: Callable[[], bool]
    ) -> None:
        """`is_stalled()` returns whether the node is already waiting for space, in order to follow the log."""
        self._is_stalled = is_stalled
        self._data_dir, self._applier, self._compactor = data_dir, applier, compactor
        self._databases = {applier.unused_space: CATALOG_SPARE_BYTES, log.unused_space: LOG_SPARE_BYTES}
        self._log, self.is_short = log, False
        self.catalog_bytes = 0  # in use at the last `adjust`
        self.room = -1  # as `NodeReport.log_room`, at the last `adjust`
        self._log_sizes: deque[int] = deque(maxlen=QUIET_CHECKS)
        self._wanted, self._released = asyncio.Event(), asyncio.Event()
        self.task = TaskRecord("shrink", "shrink the log and the catalog", retry=self._wanted.set)

    def unused(self) -> UnusedBytes:
        """Return the unused space of both databases. Does blocking I/O."""
        return UnusedBytes(*map(sum, zip(*(database.measure() for database in self._databases), strict=True)))

    async def release(self) -> None:
        """Return the unused space to the file system. The work continues if the caller is cancelled."""
        self._released.clear()
        self._wanted.set()
        await self._released.wait()

    def release_if_short(self) -> None:
        """Start compacting the log and returning the unused space, if the last `adjust` found the disk nearly full."""
        if self.is_short:
            self._wanted.set()
            self._compactor.check_soon()

    async def run(self) -> None:
        """Release unused space when it is wanted, in steps between which the node can write. Runs until cancelled."""
        while True:
            await self._wanted.wait()
            self._wanted.clear()
            with self.task.attempt(StoreError):
                for database in self._databases:
                    while await asyncio.to_thread(database.release_some):
                        pass
            if not self._wanted.is_set():
                self._released.set()

    async def adjust(self, capacity_bytes: int) -> None:
        """Adapt to the free space, and measure `room`: by how many bytes additions may grow the log and the catalog.

        `capacity_bytes` is the node's capacity. Raises StoreError if the disk is unusable.
        """
        room = await asyncio.to_thread(self._adjust, capacity_bytes)
        # A quota, or a snapshot that the node needs first, may not show in the free space.
        self.room = 0 if self._is_stalled() else room

    def _adjust(self, capacity_bytes: int) -> int:
        free_bytes, total_bytes = self._disk()
        reserve = reserve_bytes(min(capacity_bytes, total_bytes))
        self.is_short = self._applier.keeps_wal_short = free_bytes < reserve + SHORT_WAL_MARGIN_BYTES
        self._log.keep_wal_short(self.is_short)
        self._log_sizes.append(self._log.size_bytes)
        self._compactor.may_grow = free_bytes >= reserve + FIXED_LOG_MARGIN_BYTES
        for database, spare_bytes in self._databases.items():
            database.spare_bytes = spare_bytes if self.is_short else 0
            database.keep_spare()
        pages = self._applier.page_usage()
        self._compactor.bytes_kept_max = self._log_bytes_max(free_bytes, pages.used_bytes)
        if UNCOPIED_BYTES_MAX < pages.uncopied_bytes < free_bytes:
            self._applier.checkpoint()
            pages = self._applier.page_usage()
        self.catalog_bytes = self._compactor.catalog_bytes = pages.used_bytes
        return log_room(self._disk()[0] - pages.uncopied_bytes, reserve, pages.used_bytes, pages.unused_bytes)

    def _log_bytes_max(self, free_bytes: int, catalog_bytes: int) -> int:
        """Return how much of the log is worth keeping. Beyond the size of the catalog, a snapshot is cheaper."""
        if free_bytes < LOG_SPARE_BYTES:
            return LAST_KEPT_BYTES
        if not self.is_short:
            return sys.maxsize
        sizes = self._log_sizes
        if len(sizes) == QUIET_CHECKS and max(sizes) - min(sizes) < QUIET_BYTES:  # connected nodes have caught up
            return max(LAST_KEPT_BYTES, catalog_bytes // 2)  # it is compacted at twice this size
        return max(KEPT_BYTES_MIN, catalog_bytes)

    def _disk(self) -> tuple[int, int]:
        """Return the free and the total bytes of the disk."""
        with translate_os_errors(self._data_dir):
            disk = os.statvfs(self._data_dir)
        return disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
