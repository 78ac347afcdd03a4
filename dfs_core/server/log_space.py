"""Keep a full node's log and catalog able to commit deletions, and measure how much they may still grow.

Both databases normally trade disk space for speed: the catalog's write-ahead log grows to 64 MiB, and the log to 128
MiB. That is more than the reserve. On a nearly full disk the write-ahead log is therefore checkpointed early, and the
log reuses the pages of its oldest entries.

A checkpoint needs disk space for the pages that exist only in the write-ahead log. They are copied within a second, so
that the reserve file is enough if another program fills the disk.
"""

from __future__ import annotations

import os
from pathlib import Path

from dfs_core.catalog.apply import Applier
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.limits import MIB
from dfs_core.model.fullness import log_room
from dfs_core.replication.log.compaction import LogCompactor
from dfs_core.store.base import reserve_bytes

SHORT_WAL_MARGIN_BYTES = 256 * MIB  # above the reserve: a long write-ahead log, its checkpoint and a second of uploads
FIXED_LOG_MARGIN_BYTES = 16 * MIB  # above the reserve; smaller, because a short log makes lagging nodes need snapshots
UNCOPIED_BYTES_MAX = 2 * MIB


class LogSpace:
    """Adapts the log and the catalog in `data_dir` to the free space of their disk."""

    def __init__(self, data_dir: Path, applier: Applier, compactor: LogCompactor) -> None:
        self._data_dir, self._applier, self._compactor = data_dir, applier, compactor

    def adjust(self, capacity_bytes: int) -> int:
        """Adapt to the free space, and return by how many bytes additions may grow the log and the catalog.

        `capacity_bytes` is the node's capacity. Does blocking I/O. Raises StoreError if the disk is unusable.
        """
        free_bytes, total_bytes = self._disk()
        reserve = reserve_bytes(min(capacity_bytes, total_bytes))
        self._applier.keeps_wal_short = free_bytes < reserve + SHORT_WAL_MARGIN_BYTES
        self._compactor.may_grow = free_bytes >= reserve + FIXED_LOG_MARGIN_BYTES
        pages = self._applier.page_usage()
        if UNCOPIED_BYTES_MAX < pages.uncopied_bytes < free_bytes:
            self._applier.checkpoint()
            pages = self._applier.page_usage()
        return log_room(self._disk()[0] - pages.uncopied_bytes, reserve, pages.used_bytes, pages.unused_bytes)

    def _disk(self) -> tuple[int, int]:
        """Return the free and the total bytes of the disk."""
        with translate_os_errors(self._data_dir):
            disk = os.statvfs(self._data_dir)
        return disk.f_bavail * disk.f_frsize, disk.f_blocks * disk.f_frsize
