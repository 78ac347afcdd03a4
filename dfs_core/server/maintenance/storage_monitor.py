"""Keep the state of this node's storage current: run its clock, probe suspect storage, and look for vanished chunks.

`model/storage_state.py` has the rules. Other nodes learn the state from this node's reports, and all parts of a node
read it through `NodeContext`.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from dfs_core.disk import presence
from dfs_core.disk.io_error_classification import translate_os_errors
from dfs_core.errors import ChunkCorrupt, ChunkNotFound, StoreError, StoreFull
from dfs_core.limits import KIB
from dfs_core.model.space.fullness import is_full, why_full
from dfs_core.model.storage_state import FAILED, FAILED_CHUNKS, SLOW, TICK_S
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.server.node_info import NodeInfo
from dfs_core.store.data_dir import MARKER_NAME
from dfs_core.store.watched_store import WatchedStore

CHECK_INTERVAL_S = 10.0  # between two searches for vanished chunks, while chunks are being read or written
IDLE_CHECK_INTERVAL_S = 60.0  # in object storage, whose local index would never show that the bucket was emptied
PROBE_BYTES = 4 * KIB


class StorageMonitor:
    """The task that drives this node's `StorageWatch`, and takes its chunk store out of service and back."""

    def __init__(
        self,
        context: NodeContext,
        *,
        info: NodeInfo,
        store: WatchedStore,
        is_crowded: Callable[[], bool],
        recount: Callable[[], Awaitable[None]],
        on_recovered: Callable[[], Awaitable[None]],
    ) -> None:
        """`recount` is `ReportingStore.recount_after_loss`. `on_recovered` is called when failed storage recovers."""
        self._context, self._clock, self._on_recovered = context, context.clock, on_recovered
        self._watch, self._store = context.storage, store
        self._recount, self._info, self._is_crowded = recount, info, is_crowded
        self._checked_at = -IDLE_CHECK_INTERVAL_S
        self._must_recount = False
        self._refused_bytes = 0  # the size of a write that was refused although the disk reported room for it
        self._work_due = asyncio.Event()

    async def run(self) -> None:
        """Run until cancelled. Raises StoreError if the data directory is gone."""
        async with asyncio.TaskGroup() as group:
            group.create_task(self._examine_when_due(), name="storage probes")
            await self._tick()

    async def _tick(self) -> None:
        """Update the state every second. This does no I/O, so it goes on while the disk hangs."""
        context, watch, failed = self._context, self._watch, False
        while True:
            began = self._clock.now()
            await context.next_beat(TICK_S)
            self._notice_refusal()
            watch.tick(
                self._clock.now() - began,
                why_full=self._why_full(),
                others_are_slow=self._others_are_slow(),
                only_log=self._info.has_added_disks,
            )
            was_failed, failed = failed, watch.current.state == FAILED
            self._store.is_in_service = not context.is_out_of_service
            if failed and not was_failed:
                context.events.record("error", f"the storage of this node has failed: {watch.current.reason}")
            elif was_failed and not failed:
                context.events.record("info", "the storage of this node works again")
                await self._on_recovered()
            if watch.is_probe_due or self._is_check_due():
                self._work_due.set()

    def _why_full(self) -> str:
        report, member = self._info.reports.own, self._context.members.member(self._context.node)
        if self._is_crowded():
            return "its disk or quota is full of other data"
        if report is None or member is None or not member.stores_chunks:
            return ""
        return why_full(report.chunk_bytes) if is_full(report.free, report.capacity, report.chunk_bytes) else ""

    def _notice_refusal(self) -> None:
        """Have a refused write repeated as a probe, unless the node is full. It may have hit a quota."""
        size, self._store.refused_bytes = self._store.refused_bytes, 0
        if size and not self._why_full():
            self._refused_bytes = size
            self._watch.suspect()

    def _others_are_slow(self) -> bool:
        context = self._context
        if self._watch.current.state != SLOW:
            return False
        others = context.peers.alive() & context.members.layout.storing_nodes
        return bool(others) and all(context.storage_of(node).state == SLOW for node in others)

    def _is_check_due(self) -> bool:
        if self._store.asks_for_check:
            return True
        waited_s = self._watch.now - self._checked_at
        if self._store.was_used:
            return waited_s >= CHECK_INTERVAL_S
        return bool(self._info.config.chunks) and waited_s >= IDLE_CHECK_INTERVAL_S

    async def _examine_when_due(self) -> None:
        while True:
            await self._work_due.wait()
            probes = self._watch.is_probe_due
            try:
                await self._look_for_vanished_chunks()
                if probes:
                    await self._probe()
                    self._watch.record_probe()
            except StoreError as error:
                await asyncio.to_thread(self._check_data_dir)
                self._watch.record_probe(str(error))
            except (ChunkCorrupt, ChunkNotFound):
                self._watch.record_probe("data that was just written cannot be read back")
            self._work_due.clear()

    async def _look_for_vanished_chunks(self) -> None:
        """Count the chunks again if some have vanished, so that the audit has them replaced."""
        self._checked_at, self._store.was_used = self._watch.now, False
        self._store.asks_for_check = False
        vanished = await self._store.count_vanished()
        if vanished >= FAILED_CHUNKS and not self._info.has_added_disks:  # the other disks may be sound
            self._watch.fail("chunks that it had stored have vanished")
        self._must_recount |= vanished > 0
        self._must_recount |= await self._store.take_loss()  # the sample may consist of packed chunks
        if self._must_recount:
            await self._recount()
            self._must_recount = False

    async def _probe(self) -> None:
        free_bytes = (await self._store.usage()).free_bytes
        size = max(PROBE_BYTES, self._refused_bytes if self._refused_bytes <= free_bytes else 0)
        try:
            await self._store.probe(self._context.token(size))  # random, so that it cannot be compressed
        except StoreFull:
            self._watch.out_of_space = size <= free_bytes
        else:
            self._watch.out_of_space = False
        if not self._watch.out_of_space:
            self._refused_bytes = 0

    def _check_data_dir(self) -> None:
        """Raise StoreError if the data directory is gone. The open log would then record votes that no start finds."""
        data_dir = self._info.config.data_dir
        with translate_os_errors(data_dir):
            if not presence.exists(data_dir / MARKER_NAME):
                raise StoreError(f"{data_dir} is gone: is its disk mounted? Mount it, then restart the node")
