"""Measure the data directory for a node's reports, and notice when the free space of a disk changes.

No event announces that another program fills a disk, so each report measures the free space for chunks. Everything
else is measured only if that or the node's state has changed.
"""

from __future__ import annotations

import asyncio
import math
import shutil
from collections.abc import Callable
from pathlib import Path

from dfs_core.replication.log.node_context import NodeContext
from dfs_core.store.base import Usage
from dfs_core.store.directory_usage import metadata_bytes

DRIFT = 0.01  # of the free space; a smaller change matters only on a nearly full disk, which is checked anyway
AGE_S_MAX = 10.0  # a database may also shrink in the background


class DataDirMeter:
    def __init__(
        self,
        context: NodeContext,
        data_dir: Path,
        *,
        has_chunks: Callable[[], bool],
        on_space_changed: Callable[[], None],
    ) -> None:
        """`has_chunks()` returns whether all chunks are in `data_dir`, so that their usage describes its disk."""
        self._context = context
        self._data_dir = data_dir
        self._has_chunks = has_chunks
        self._on_space_changed = on_space_changed
        self._metadata_bytes = 0
        self._measured_at = -math.inf
        self._changes_seen = 0
        self._announced: dict[str, int] = {}

    async def metadata_bytes(self, usage: Usage) -> int:
        """Return the disk space of the log and the catalog. `usage` is that of the chunk store, just measured."""
        now = self._context.clock.now()
        changes = self._context.changes.count
        has_moved = [self._announce("chunks", usage.free_bytes), self._announce("chunk disk", usage.disk_free_bytes)]
        is_current = changes == self._changes_seen and now - self._measured_at < AGE_S_MAX
        if any(has_moved) or not is_current or not self._has_chunks():
            self._metadata_bytes, free_bytes = await asyncio.to_thread(self._measure)
            self._measured_at = now
            self._changes_seen = changes
            self._announce("data directory", free_bytes)
        return self._metadata_bytes

    def _measure(self) -> tuple[int, int]:
        try:
            free_bytes = shutil.disk_usage(self._data_dir).free
        except OSError:
            free_bytes = 0
        return metadata_bytes(self._data_dir), free_bytes

    def _announce(self, place: str, free_bytes: int) -> bool:
        """Call `on_space_changed` if the free space of `place` has changed by more than its drift, and return that."""
        before = self._announced.get(place)
        if before is not None and abs(free_bytes - before) <= DRIFT * before:
            return False
        self._announced[place] = free_bytes
        self._on_space_changed()
        return True
