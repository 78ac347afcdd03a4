"""Measure the part of the space account (`model/space/space_account.py`) that a node knows without a catalog."""

from __future__ import annotations

import asyncio
from collections import Counter
from contextlib import suppress

from dfs_core.db.unused_space import UnusedBytes
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.encoding.space_messages import AskNodeSpace, NodeSpaceKnown
from dfs_core.errors import StoreError
from dfs_core.model.space.space_account import (
    DEAD,
    HELD,
    METADATA,
    OTHER,
    UNLISTED,
    UNUSED_PAGES,
    SpaceAccount,
    in_order,
)
from dfs_core.server.dispatch import answers
from dfs_core.server.maintenance.chunk_worker_setup import ChunkService
from dfs_core.server.node_info import NodeInfo
from dfs_core.server.space.log_space import LogSpace
from dfs_core.store.directory_usage import DirectoryWalk
from dfs_core.store.disks.node_disk import NodeDisk
from dfs_core.transport.exchange import Exchange


class NodeSpaceMeter:
    """Measures this node's data directory. Every node has one, including vaults and witnesses."""

    def __init__(
        self, info: NodeInfo, chunks: ChunkService, log_space: LogSpace | None, *, holds_deleted: bool
    ) -> None:
        self._info, self._chunks, self._log_space, self._holds_deleted = info, chunks, log_space, holds_deleted
        self._walking = asyncio.Lock()  # concurrent walks would only compete for the disk

    @answers(AskNodeSpace)
    async def _ask(self, exchange: Exchange, _: AskNodeSpace) -> None:
        await exchange.respond(await self.measure())

    async def measure(self) -> NodeSpaceKnown:
        """Return this node's account, with all stored chunks in the category `unlisted`."""
        info = self._info
        async with self._walking:
            walk = DirectoryWalk(info.config.data_dir)
            while await asyncio.to_thread(walk.step):
                pass
            for disk in info.disks.store.disks if info.disks else ():
                if disk.entry.id:
                    walk.used.update(await _used_on(disk))
        usage = self._chunks.usage_for_files(await self._chunks.store.usage())
        other = usage.header_bytes + usage.slack_bytes
        walk.used.update({UNLISTED: usage.stored_bytes, HELD: usage.held_bytes, DEAD: usage.dead_bytes, OTHER: other})
        unused = await asyncio.to_thread(self._log_space.unused) if self._log_space else UnusedBytes(0, 0)
        unused_bytes = min(unused.total_bytes, walk.used[METADATA])  # the file system may compress them
        walk.used.update({METADATA: -unused_bytes, UNUSED_PAGES: unused_bytes})
        account = SpaceAccount(
            str(info.node),
            used=in_order(walk.used),
            capacity=usage.capacity_bytes,
            free=usage.free_bytes,
            reserve=usage.reserve_bytes,
            reservations=info.reports.own.coming if info.reports.own else 0,
            complete=True,
            object_storage=bool(info.config.chunks),
        )
        return NodeSpaceKnown(
            account, holds_deleted=self._holds_deleted, releasable=min(unused.releasable_bytes, unused_bytes)
        )


async def _used_on(disk: NodeDisk) -> Counter[str]:
    walk = DirectoryWalk(disk.directory)
    with suppress(StoreError):  # the disk has failed
        while await disk.call(lambda _: asyncio.to_thread(walk.step)):
            pass
    return walk.used


def as_reported(node: str, report: NodeReport | None) -> NodeSpaceKnown:
    """Return as much of a node's account as its report contains. A vault is assumed to have a deletion hold."""
    if report is None:
        return NodeSpaceKnown(SpaceAccount(node), holds_deleted=False)
    account = SpaceAccount(
        node,
        used=in_order({UNLISTED: report.bytes, HELD: report.held, DEAD: report.dead, METADATA: report.metadata}),
        capacity=report.capacity,
        free=report.free,
        reserve=report.reserve or -1,
        reservations=report.coming,
    )
    return NodeSpaceKnown(account, holds_deleted=report.role == "vault")
