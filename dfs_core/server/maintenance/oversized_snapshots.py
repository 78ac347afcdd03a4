"""Replace the catalog snapshots on request, once so many files are deleted that a new one would be much smaller.

The log always keeps the newest `SNAPSHOTS_KEPT` snapshots, and a cluster without changes makes only one a day. To free
their space sooner, one new snapshot is recorded that many times, which stores its chunks only once. A vault's deletion
hold keeps the old snapshots.
"""

from __future__ import annotations

import asyncio

from dfs_core.limits import KIB, SNAPSHOTS_KEPT
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker, stored_size_max

WORTHWHILE_BYTES = 128 * KIB  # a snapshot is oversized if it exceeds one and a half times the catalog by this much
DROP_POLL_S, DROP_POLLS = 0.2, 50  # a snapshot is dropped once all nodes have reported a newer one


class OversizedSnapshots:
    """Finds and replaces catalog snapshots that are much larger than the catalog."""

    def __init__(self, context: FullContext, worker: SnapshotWorker) -> None:
        self._context, self._catalog, self._worker = context, context.catalog, worker
        self._replacing = asyncio.Lock()

    async def needed_bytes(self) -> int | None:
        """Return the most space that the snapshots use after `replace`, for one copy.

        Returns None if there is nothing to gain, or if an offline node keeps the old snapshots from being dropped.
        """
        context = self._context
        nodes = {each.node for each in context.members.layout.members if each.is_node and each.state != "out"}
        if nodes - context.peers.alive() - {context.node}:
            return None
        return await asyncio.to_thread(self._needed_bytes)

    def _needed_bytes(self) -> int | None:
        size = self._catalog.used_bytes()
        if all(each.size <= size * 3 // 2 + WORTHWHILE_BYTES for each in self._catalog.snapshots()):
            return None
        needed_bytes = 2 * stored_size_max(size)
        return needed_bytes if needed_bytes < sum(self._chunks().values()) else None

    async def replace(self) -> dict[bytes, int]:
        """Replace oversized snapshots if this node leads. Return the sizes of the chunks that they used, by address.

        Newer snapshots may share these chunks. Raises any error of `SnapshotWorker.take`.
        """
        async with self._replacing:
            if not self._context.consensus.leads or await self.needed_bytes() is None:
                return {}
            old = await asyncio.to_thread(self._chunks)
            await self._worker.take(times=SNAPSHOTS_KEPT)
            await self._drop_old()
            await self._worker.take()  # a catalog that is restored from it does not refer to the old snapshots
        return old

    async def _drop_old(self) -> None:
        for _ in range(DROP_POLLS):
            if len(kept := await asyncio.to_thread(self._catalog.snapshots)) <= SNAPSHOTS_KEPT:
                return
            if not await self._worker.drop_oldest(kept):
                await self._context.clock.sleep(DROP_POLL_S)

    def _chunks(self) -> dict[bytes, int]:
        return dict(chunk for each in self._catalog.snapshots() for chunk in self._catalog.chunks_of(each.snapshot_id))
