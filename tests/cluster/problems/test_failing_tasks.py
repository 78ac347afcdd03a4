"""Background work that keeps failing or is overdue becomes a problem, unless another problem explains it."""

import asyncio
import re
from pathlib import Path
from unittest.mock import patch

import pytest

import dfs_core
from dfs_core.errors import PeerUnreachable, StoreError
from dfs_core.server.autolock import key_file_check
from dfs_core.util import task_record
from tests.support.virtual_time import advance, advance_until

KINDS = ("task_failing", "task_overdue", "secret_missing", "key_file_unusable")
BROKEN = StoreError("permission denied")


@pytest.fixture(autouse=True)
def short_limits(monkeypatch):
    monkeypatch.setattr(task_record, "FAILING_S", 10.0)
    monkeypatch.setattr(task_record, "OVERDUE_S", 20.0)
    monkeypatch.setattr(task_record, "RETRY_S", 2.0)
    monkeypatch.setattr(key_file_check, "CHECK_INTERVAL_S", 2.0)


async def shown(node):
    return {(each.kind, each.subject): each for each in (await node.status()).problems if each.kind in KINDS}


async def only_problem(node, kind, subject=""):
    found = await advance_until(lambda: shown(node))
    assert list(found) == [(kind, subject)]
    return found[kind, subject]


async def all_end(node):
    await advance_until(lambda: shown(node), lambda found: not found)


async def test_a_failing_worker_shows_on_another_node_until_it_is_paused(own_world):
    world = own_world
    second = await world.join("full")
    own_world.resume("snapshot")
    with patch.object(world.node.full.recovery.snapshot_worker.maker, "take", side_effect=BROKEN) as take:
        await world.put("a")
        await advance(20)
        await advance_until(lambda: take.call_count >= 2)
        assert not await shown(world.node)
        problem = await only_problem(second, "task_failing", "snapshot")
        assert problem.details.endswith("store a catalog snapshot keeps failing: permission denied")
        assert "denied" not in problem.summary
        await world.run("workers", "pause", "snapshot")
        await all_end(second)


async def test_a_task_that_runs_only_after_changes_is_retried_until_it_succeeds(own_world):
    vault = await own_world.join()
    with patch.object(vault.pointers, "save", side_effect=BROKEN):
        await own_world.run("recovery", "snapshot")
        (problem,) = (await advance_until(lambda: shown(own_world.node))).values()
        assert (problem.kind, problem.nodes) == ("task_failing", [vault.node_id.short])
    await all_end(own_world.node)


async def test_an_offline_node_explains_only_errors_of_the_cluster(own_world):
    world = own_world
    await world.end(await world.join())
    obstacle = world.node.data_dir / "node.stamp.new"
    obstacle.mkdir()
    own_world.resume("snapshot")
    with patch.object(world.node.full.recovery.snapshot_worker, "step", side_effect=PeerUnreachable("n2", "is off")):
        await world.put("a")
        await advance(25)
        await only_problem(world.node, "task_failing", "stamp")
        obstacle.rmdir()
        await all_end(world.node)
        await world.start("n2")
        await only_problem(world.node, "task_failing", "snapshot")
    await all_end(world.node)


async def test_a_step_that_hangs_is_overdue_but_a_sleep_does_not_count(own_world, monkeypatch):
    node = own_world.node
    released = asyncio.Event()
    own_world.resume("snapshot")
    with patch.object(node.full.recovery.snapshot_worker, "step", released.wait):
        await own_world.put("a")
        await advance(5)
        now = node.context.clock.now
        monkeypatch.setattr(node.context.clock, "now", lambda: now() + 3600)
        assert not await shown(node)
        await only_problem(node, "task_overdue", "snapshot")
    released.set()
    await all_end(node)


@pytest.mark.needs("sqlite3mc")
async def test_a_key_file_with_the_wrong_key_shows_until_another_is_set(own_world, tmp_path):
    world = own_world
    key_file = tmp_path / "key"
    key_file.write_text("what the owner keeps on a share")
    second = await world.join("full", key_file=key_file)
    await advance(6)
    assert not await shown(world.node)
    moved = key_file.rename(tmp_path / "moved")
    key_file.write_text("another key")
    assert "wrong key" in (await only_problem(world.node, "key_file_unusable")).details
    sheet = world.founded.recovery_sheet
    await world.run("autolock", "on", "--yes", "--key-file", str(moved), node=second, given=sheet)
    await advance(8)
    assert not await shown(world.node)


async def test_each_record_reaches_the_check_of_its_node(own_world):
    own_world.on_disk.add("n2")
    vault = await own_world.join()
    source = "".join(path.read_text() for path in Path(dfs_core.__file__).parent.rglob("*.py"))
    added_elsewhere = set(re.findall(r'= TaskRecord\(\s*"(\w+)"', source))
    checked = {task.name for node in (own_world.node, vault) for task in node.context.tasks}
    # These nodes have no router, and the reader's copies must never become a problem of a node.
    assert added_elsewhere - checked == {"router", "reader_copies"}
