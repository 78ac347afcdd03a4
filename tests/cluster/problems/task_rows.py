"""The rows for background work.

`tests/cluster/problems/test_failing_tasks.py` tests the rule by which it becomes a problem.
"""

import asyncio
from unittest.mock import AsyncMock, Mock, patch

from dfs_core.crypto.recovery import RecoverySheet
from dfs_core.problems import advice
from dfs_core.server.autolock import key_file_check
from dfs_core.server.recovery import restore_drill
from dfs_core.util import task_record
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, row
from tests.support.programs import require
from tests.support.virtual_time import advance, advance_until


@row("task_failing")
async def file_that_cannot_be_replaced(world, monkeypatch):
    monkeypatch.setattr(task_record, "FAILING_S", 5.0)
    other = await world.join("full")
    obstacle = other.data_dir / "node.stamp.new"
    obstacle.mkdir()
    await world.put("file")
    yield Caused(about=other)
    obstacle.rmdir()


@row("task_overdue")
async def scrub_whose_listing_never_ends(world, monkeypatch):
    monkeypatch.setattr(task_record, "OVERDUE_S", 5.0)
    other = await world.join("full")
    world.resume("scrub")
    answered = asyncio.Event()
    with patch.object(other.chunk_service.store, "recount", answered.wait):
        await other.chunk_service.scrub.start_now()
        yield Caused(about=other)
    answered.set()


@row("drill_impossible")
async def restore_test_that_cannot_dial_the_vault(world, monkeypatch):
    monkeypatch.setattr(restore_drill, "STARTUP_DELAY_S", 0.0)
    monkeypatch.setattr(restore_drill, "CHECK_INTERVAL_S", 1.0)
    monkeypatch.setattr(restore_drill, "RETRY_AFTER_S", 4.0)
    other = await world.join("full")
    await world.join("vault")
    world.resume()
    peers = world.node.context.peers
    refused = Mock(failure="refused")
    with patch.object(peers, "reach", AsyncMock(return_value=refused)):
        await world.put("file")
        await succeed(world, "recovery", "snapshot")
        world.node.chunk_service.worker_pool.run_now("drill")
        yield Caused(about=world.node, seen_on=other)


@row("secret_missing", advice.RESTORE_LOST_SECRET)
async def secret_that_no_node_supplies(world, monkeypatch):
    other = await world.join("full")
    await world.client.rotate_secret()
    await advance_until(lambda: other.full.replica.keyring.secrets.current == 2)
    await world.end(other)
    next(other.data_dir.glob("secrets/epoch-000002-*")).unlink()
    keyring = world.node.full.replica.keyring
    monkeypatch.setattr(keyring, "get", lambda *_: None)
    other = await world.start("n2")
    await advance(5)
    yield Caused(about=other)
    await world.end(other)
    await succeed(world, "recovery", "restore", RecoverySheet(world.node.cluster, keyring.secrets).code(), node=other)
    await world.start("n2")
    await advance(5)


@row("key_file_unusable", advice.RESTORE_KEY_FILE)
async def missing_key_file(world, monkeypatch):
    require(["sqlite3mc"])
    monkeypatch.setattr(key_file_check, "CHECK_INTERVAL_S", 2.0)
    key_file = world.place / "key"
    key_file.write_text("what the owner keeps on a share")
    other = await world.join("full", key_file=key_file)
    moved = key_file.rename(world.place / "moved")
    yield Caused(about=other)
    moved.rename(key_file)
