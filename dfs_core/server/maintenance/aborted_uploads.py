"""Pass the chunks of failed and cancelled uploads to the collector, and report how much space they use.

The collector (`replication/workers/gc.py`) keeps such chunks for a while, so that a retry need not send them again. It
deletes them as soon as another upload needs the space, so they count as free space in the meantime.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence

from dfs_core.catalog.apply_context import ApplyResult
from dfs_core.clock import Clock
from dfs_core.encoding.space_messages import LeftOver
from dfs_core.errors import NotEnoughCopies
from dfs_core.model.ids import Address, VersionId
from dfs_core.replication.chunks.chunk_manager import ChunkManager
from dfs_core.replication.workers.gc import GcWorker
from dfs_core.replication.workers.gc_candidates import Reason
from dfs_core.util.task_record import TaskRecord

RECOUNT_S, RECOUNT_CHUNKS = 1.0, 2000  # at most this many leftover chunks are looked up in the catalog in this time


class AbortedUploads:
    """The `Leftovers` of one full node."""

    def __init__(
        self, clock: Clock, chunks: ChunkManager, collector: GcWorker, start_round: Callable[[], None]
    ) -> None:
        """`start_round()` makes the collector abandon ended uploads and delete hurried chunks, even if it is paused."""
        self._clock, self._chunks, self._collector, self._start_round = clock, chunks, collector, start_round
        self._counted: tuple[int, list[LeftOver]] = 0, []  # valid as long as `Candidates.hints_dropped` is the same
        self._changed = asyncio.Event()
        self.task = TaskRecord("leftovers", "measure what failed uploads have left", retry=self._changed.set)

    def failed(self, chunks: Mapping[bytes, int], error: BaseException, recorded: VersionId | None = None) -> None:
        """Pass on the chunks of an upload that failed with `error`."""
        reachable = self._chunks.reachable()
        # If all nodes are reachable, a missed quorum probably means full disks, so the space is needed now.
        is_hurried = isinstance(error, NotEnoughCopies) and self._chunks.layout().storing_nodes <= reachable
        if recorded is None:
            self._collector.hint(chunks, Reason.ABORTED, is_hurried=is_hurried)
        else:
            self._collector.hint_upload(recorded.digest, chunks, is_hurried=is_hurried)
        self._start_round()
        self._changed.set()

    async def released(self, chunks: Mapping[bytes, int]) -> None:
        """Pass on the chunks of multipart parts that were purged."""
        await self._collector.release(chunks)
        self._changed.set()

    def left_over_bytes(self) -> int:
        """Return the bytes that this node's aborted uploads have left and that can be deleted, for one copy."""
        return sum(each.size for each in self._collector.left_over().values())

    def left_over_on(self) -> list[LeftOver]:
        """Return how much each node would gain by deleting the leftover chunks, as far as that has been counted."""
        dropped, counted = self._counted
        return counted if dropped == self._collector.candidates.hints_dropped and self._collector.left_over() else []

    def applied(self, results: Sequence[ApplyResult]) -> None:
        """Count again soon, because leftover chunks may have become part of a file."""
        self._changed.set()

    def reload_soon(self) -> None:
        """Count again soon, because a snapshot has replaced the catalog."""
        self._changed.set()

    async def run(self) -> None:
        """Keep the reported sizes true. Never returns."""
        while True:
            self._changed.clear()
            with self.task.attempt():
                await self._count()
            await self._changed.wait()
            await self._clock.sleep(RECOUNT_S * max(1, len(self._collector.left_over()) / RECOUNT_CHUNKS))

    async def _count(self) -> None:
        """Query which nodes hold the leftover chunks. The last chunks of an upload have reached few nodes or none."""
        await self._collector.in_use(self._collector.left_over())  # usually because the upload was repeated
        dropped = self._collector.candidates.hints_dropped
        if sizes := {Address(address): each.size for address, each in self._collector.left_over().items()}:
            held = await self._chunks.held_by(list(sizes), self._chunks.reachable(), 0)
            on_nodes = [LeftOver(node.digest, sum(sizes[each] for each in of)) for node, of in held.items() if of]
            self._counted = dropped, on_nodes
