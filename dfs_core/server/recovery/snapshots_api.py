"""Handle the requests to take and to list catalog snapshots."""

from __future__ import annotations

import asyncio

from dfs_core.encoding.admin_messages import (
    GetSnapshots,
    SnapshotEntry,
    SnapshotsListed,
    TakeSnapshot,
)
from dfs_core.errors import Refused
from dfs_core.replication.log.node_context import FullContext
from dfs_core.replication.workers.catalog_snapshots import SnapshotWorker
from dfs_core.server.dispatch import answers
from dfs_core.server.recovery.pointer_sharing import PointerSharing
from dfs_core.transport.exchange import Exchange

OPERATORS_PAUSE_S = 60.0  # between an operator's snapshots, because each one evicts an older snapshot pointer


class SnapshotsApi:
    """The handlers of a full node."""

    def __init__(self, context: FullContext, worker: SnapshotWorker, sharing: PointerSharing) -> None:
        self._context = context
        self._worker = worker
        self._sharing = sharing
        self._operator_took_at = -OPERATORS_PAUSE_S

    @answers(TakeSnapshot)
    async def _take_snapshot(self, exchange: Exchange, _: TakeSnapshot) -> None:
        await self._context.consensus.catch_up()
        is_operator = exchange.link.role == "operator"
        if is_operator and self._context.clock.now() < self._operator_took_at + OPERATORS_PAUSE_S:
            raise Refused("soon", "an operator took a snapshot less than a minute ago: try again in a minute")
        await self._worker.take()
        if is_operator:
            self._operator_took_at = self._context.clock.now()
        self._context.events.record("info", "a catalog snapshot was encrypted and stored")
        await exchange.respond(await self._listing())

    @answers(GetSnapshots)
    async def _list_snapshots(self, exchange: Exchange, _: GetSnapshots) -> None:
        await exchange.respond(await self._listing())

    async def _listing(self) -> SnapshotsListed:
        context = self._context
        stale = not await context.consensus.catch_up()
        snapshots = await asyncio.to_thread(context.catalog.snapshots)
        nodes = [member.node for member in context.members.layout.members if member.is_node]
        entries = []
        for snapshot in snapshots:
            now_s = context.clock.wall()
            taken_ms = await asyncio.to_thread(self._sharing.backup.taken_ms, snapshot)
            with_pointer = [node for node in nodes if self._sharing.newest_snapshot_on(node) >= snapshot.number]
            entry = SnapshotEntry(
                number=snapshot.number,
                taken_at=snapshot.taken_at,
                epoch=snapshot.epoch,
                size=snapshot.size,
                age_s=max(0.0, now_s - taken_ms / 1000),
                known=len(with_pointer),
            )
            entries.append(entry)
        return SnapshotsListed(entries, len(nodes), stale)
