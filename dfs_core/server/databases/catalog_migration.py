"""Drive the migration of a full node's catalog (`catalog/head_migration.py`) between the node's other writes."""

from __future__ import annotations

import asyncio

from dfs_core.catalog.apply import Applier
from dfs_core.errors import StoreError
from dfs_core.replication.log.node_context import NodeContext
from dfs_core.util.task_record import TaskRecord

CHECK_INTERVAL_S = 1.0
STEP_PAUSE_S = 0.05  # leaves most of the time for applying the log
RETRY_S = 60.0


async def migrate_catalog(applier: Applier, context: NodeContext) -> None:
    """Migrate whenever the log or a snapshot has made it necessary. Runs until cancelled."""
    clock = context.clock
    watch = context.watch(CHECK_INTERVAL_S)
    task = context.tasks.add(TaskRecord("migration", "convert the catalog to its faster format"))
    while True:
        if applier.is_migrating:
            watch.check_soon()
        await watch.wait()
        with task.attempt(StoreError):
            while applier.is_migrating and not applier.keeps_wal_short:  # the last free space is for deletions
                await asyncio.to_thread(applier.migrate_some)
                task.succeeded()
                await clock.sleep(STEP_PAUSE_S)
        if task.error:
            await clock.sleep(RETRY_S)
