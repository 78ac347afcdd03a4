"""Watch the free space of a node's disk, and adapt the reserve file, the log and the catalog to it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from dfs_core.errors import StoreError
from dfs_core.model.disk_report import are_all_lost
from dfs_core.model.space.fullness import is_full
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.api.settings import SharedSettings
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.space.log_space import LogSpace
from dfs_core.store.base import ChunkStore, Usage
from dfs_core.store.durable_io import DiskReserve
from dfs_core.util.task_record import TaskRecord

CHECK_INTERVAL_S = 1.0


class DiskSpaceMonitor:
    """Monitor the free space for chunks, and report when the disk fills up or has space again.

    A full disk does not stop the node: new chunks go to other nodes, and the log uses the reserve
    (`model/space/fullness.py`). When space returns, missing copies are fetched without waiting for their backoff.
    """

    def __init__(
        self,
        context: NodeContext,
        *,
        info: NodeInfo,
        reserve: DiskReserve,
        store: ChunkStore,
        log_space: LogSpace | None,
        usage_for_files: Callable[[Usage], Usage],
        agreed: SharedSettings,
        on_space_freed: Callable[[], Awaitable[None]],
    ) -> None:
        """`on_space_freed` is called when a full disk has free space again. A vault has no `log_space`."""
        self._info, self._log_space = info, log_space
        self._usage_for_files = usage_for_files
        self.is_crowded = False  # as `NodeReport.crowded`
        self._events, self._context = context.events, context
        self._reserve, self._store, self._agreed, self._on_space_freed = reserve, store, agreed, on_space_freed
        self._recorded_full = False
        self._watch = context.watch(CHECK_INTERVAL_S)
        self.check_soon = self._watch.check_soon  # call it when the free space has changed
        self._task = context.tasks.add(TaskRecord("disk_space", "read the free disk space"))

    def _is_full(self, free_bytes: int, usage: Usage) -> bool:
        """Return whether this node is full with `free_bytes`. A node that is not meant to store chunks never is."""
        own = self._context.members.member(self._context.node)
        stores_chunks = own is None or own.stores_chunks
        return stores_chunks and is_full(free_bytes, usage.capacity_bytes, self._agreed.chunk_bytes)

    async def run(self) -> None:
        """Check the free space whenever it has changed, and every second while it is short, until cancelled."""
        while True:
            await self._watch.wait()
            await self.try_check()
            is_short = self._log_space is not None and self._log_space.is_short
            if is_short or self._recorded_full or self.is_crowded:
                self.check_soon()

    async def try_check(self) -> None:
        """Check the free space now, and record an error instead of raising it.

        Call this before the node's first report: it allocates the disk reserve, which peers would otherwise count as
        free space.
        """
        with self._task.attempt(StoreError):
            await self.check()
        if self._task.error:
            self.check_soon()

    async def check(self) -> None:
        """Adjust the disk reserve, check the free space, and record an event if the disk became full or has space
        again.

        Raises StoreError if the free space cannot be read.
        """
        self.is_crowded = not await asyncio.to_thread(self._reserve.adjust)
        usage = await self._store.usage()
        if self._log_space is not None:
            await self._log_space.adjust(usage.capacity_bytes)
            if not self.is_crowded:  # the other program would take the space
                self._log_space.release_if_short()
        usage = self._usage_for_files(usage)
        has_disk = not are_all_lost(self._info.added_disks())
        # Hysteresis: deleting a single chunk, which repair replaces at once, is not worth two events and an audit.
        full = self._is_full(usage.free_bytes * 2 // 3 if self._recorded_full else usage.free_bytes, usage)
        if not has_disk:
            self._recorded_full = True  # so that the missing chunks are fetched as soon as a disk returns
            return
        if full == self._recorded_full:
            return
        self._recorded_full = full
        if full:
            self._events.record("warning", "this node has no space left; new copies go to other nodes")
        else:
            self._events.record("info", "this node has free space again and is fetching missing copies")
            await self._on_space_freed()
