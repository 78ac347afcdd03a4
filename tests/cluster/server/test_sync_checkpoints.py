"""A sync tells a purged file from a lost one through every node, and after a recovery. That costs few log entries."""

import asyncio
import time
from datetime import datetime
from pathlib import Path
from random import Random

import pytest

from dfs_core.catalog import apply_sync_checkpoints
from dfs_core.client import Client
from dfs_core.encoding.commands import AdvanceCheckpoints, decode_batch, decode_command
from dfs_core.encoding.control_messages import StoreFileWith
from dfs_core.encoding.sync_checkpoint_messages import GetSyncCheckpoint
from dfs_core.errors import Unconfirmed
from dfs_core.limits import MIB
from dfs_core.model import sync_checkpoint
from dfs_core.model.consensus.raft_types import COMMAND
from dfs_core.model.copies.layout import FEATURE_LEVEL, LEVEL_SYNC_CHECKPOINTS
from dfs_core.model.ids import Address
from dfs_core.server.api.sync_checkpoints import DEFERRED_S
from dfs_core.sync import batch_listing_and_hashing, folder_uploader
from dfs_core.sync.comparison_policy import Direction
from tests.cluster.problems.cluster_setup import back_up, join_voters, restore_backup, start_again
from tests.cluster.problems.machine_setup import configure, succeed
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import fill, folder, on_disk, own_record
from tests.unit.sync.test_folder_sync import synchronise_key
from tests.world import World

__all__ = ("folder", "own_record")


@pytest.fixture
async def world(tmp_path):
    async with World.running(tmp_path) as made:
        yield made


async def sync(client, folder, direction=Direction.BOTH):
    """Sync `folder` with the folder `k`, and return the actions."""
    watcher = await synchronise_key(client, folder, direction, "k", delete=True)
    assert watcher.problems == []
    return watcher.acts


async def store(client, *names):
    for name in names:
        await client.store(f"k/{name}", name.encode())


def checkpoint_entries(node) -> int:
    log = node.full.log
    batches = (decode_batch(one.data) for one in log.read(log.first_index, log.last_index, MIB) if one.kind == COMMAND)
    return sum(any(isinstance(decode_command(each), AdvanceCheckpoints) for each in one.commands) for one in batches)


async def test_a_purge_is_followed_through_another_node(world, tmp_path):
    second, third = await join_voters(world, "full", "full")
    await store(world.client, "purged", "stays", "stays too")
    machines = {"full": ("store", []), "limited": ("store", ["k"]), "reader": ("read", [])}
    for name, (can, folders) in machines.items():
        directory, laptop = tmp_path / f"{name} files", await world.operator(name, can, node=second, limited_to=folders)
        if can == "store":
            fill(directory, name)
        await sync(laptop, directory, Direction.BOTH if can == "store" else Direction.DOWN)
    await world.stop(second)
    await world.client.remove(["k/purged", "k/full", "k/limited"], purge=True)
    for name, (can, _) in machines.items():
        directory = tmp_path / f"{name} files"
        async with Client.connect_tls(world.place / name, str(third.ready_line["listen"])) as laptop:
            await sync(laptop, directory, Direction.BOTH if can == "store" else Direction.DOWN)
        assert on_disk(directory).keys() == {"stays", "stays too"}


async def test_the_checkpoints_of_a_lower_level_reach_the_other_nodes_without_a_sync(world, folder, monkeypatch):
    fill(folder, "purged", "purged early", "stays")
    with monkeypatch.context() as older:
        await world.found_at_level(LEVEL_SYNC_CHECKPOINTS - 1, older)
        other = await world.join("full")
        await sync(world.client, folder)
        await world.client.remove("k/purged early", purge=True)
        assert await sync(world.client, folder) == ["delete purged early"]
    await world.client.remove("k/purged", purge=True)
    await advance_until(other.full.catalog.level, lambda level: level == FEATURE_LEVEL)
    await advance(1)
    assert await sync(await world.client_of(other), folder) == ["delete purged"]


@pytest.mark.parametrize(("losses", "is_chosen"), [(200, False), (2, True)], ids=["scattered", "with --at"])
async def test_a_restore_keeps_a_purge_and_gets_every_lost_file_back(world, folder, monkeypatch, losses, is_chosen):
    monkeypatch.chdir(world.place)
    Path("sheet.txt").write_text(world.founded.recovery_sheet)
    world.resume("resync")
    vault = await world.join("vault")
    configure(vault, "listen", f'"{vault.ready_line["listen"]}"')
    await world.client.change_setting("copies", 2)
    await store(world.client, "purged")
    await world.client.take_snapshot()
    await advance_until(world.node.full.catalog.receipts)
    lost = [f"lost {number}" for number in range(losses)]
    for name in lost:
        await world.node.store(f"k/{name}", Random(name).randbytes(5000))
        await world.node.store("between", b"")
    await sync(world.client, folder)
    expected = {name: data for name, data in on_disk(folder).items() if name != "purged"}
    await world.client.remove("k/purged", purge=True)
    await advance(3)
    world.pause()
    catalog = world.node.full.catalog
    for name in lost:
        for address, _ in catalog.chunks_of(catalog.current(f"k/{name}").version_id):
            del world.chunks[vault.node_id].chunks[Address(address)]
    await world.client.take_snapshot()
    await advance(5)
    await world.stop(world.node)

    options = ["--at", f"{datetime.fromtimestamp(time.time()):%Y-%m-%d %H:%M:%S}"] if is_chosen else []
    places = "--from", vault.ready_line["listen"], "--listen", "127.0.0.1:0"
    await succeed(world, "recovery", "restore", "sheet.txt", *places, *options, folder="restored")
    client = await world.client_of(await world.start("restored"))
    await advance(5)
    assert (await client.page_keys("k/")).entries == []
    assert sorted(await sync(client, folder)) == sorted(["delete purged", *(f"store {name}" for name in lost)])
    assert on_disk(folder) == expected


async def test_a_forced_quorum_keeps_a_purge_and_gets_the_lost_file_back(world, folder):
    (other,) = await join_voters(world, "full")
    client = await world.client_of(other)
    fill(folder, "purged", "stays")
    await sync(client, folder)
    await advance(1)
    back_up(world.node)
    fill(folder, "lost")
    await sync(client, folder)
    await world.stop(world.node)
    await world.stop(other)
    restore_backup(world.node)
    await succeed(world, "recovery", "force-quorum", "--destroyed", str(other.node_id), "--last-voter")
    client = await world.client_of(await start_again(world, world.node))
    await client.remove("k/purged", purge=True)
    assert await sync(client, folder) == ["delete purged", "store lost"]


@pytest.mark.parametrize("is_same_member", [False, True], ids=["another member", "the laptop's member"])
async def test_containers_do_not_evict_the_checkpoint_of_a_laptop(world, folder, monkeypatch, is_same_member):
    monkeypatch.setattr(apply_sync_checkpoints, "CHECKPOINTS_MAX", 2)
    monkeypatch.setattr(sync_checkpoint, "LASTING_AFTER_MS", 2000)
    fill(folder, "purged", "stays")
    await sync(world.client, folder)
    await advance(3)
    await world.client.store("elsewhere", b"")  # log time passes
    if is_same_member:
        await sync(world.client, folder)
    containers = world.client if is_same_member else await world.operator("containers", "read")
    bases = [bytes([number]) * 16 for number in range(4)]
    for base in bases:
        await containers.sync_checkpoint(base, advance=True)
    assert [await containers.sync_checkpoint(base) > 0 for base in bases] == [False, False, True, True]
    await world.client.remove("k/purged", purge=True)
    assert await sync(world.client, folder) == ["delete purged"]


async def test_a_download_does_not_wait_for_a_checkpoint_that_cannot_be_committed(world, folder, monkeypatch):
    await store(world.client, "purged", "stays")
    consensus, can_commit = world.node.full.consensus, asyncio.Event()
    propose = consensus.propose

    async def stuck(command, **options):
        if isinstance(command, AdvanceCheckpoints):
            await can_commit.wait()
        return await propose(command, **options)

    monkeypatch.setattr(consensus, "propose", stuck)
    assert await sync(world.client, folder, Direction.DOWN) == ["retrieve purged", "retrieve stays"]
    await world.client.remove("k/purged", purge=True)
    assert await sync(world.client, folder, Direction.DOWN) == ["delete purged"]
    can_commit.set()
    await advance_until(lambda: checkpoint_entries(world.node))


async def test_an_idle_sync_writes_nothing_while_the_cluster_changes(world, folder):
    names = [str(number) for number in range(30)]
    fill(folder, *names)
    await sync(world.client, folder)
    entries = checkpoint_entries(world.node)
    await world.client.store("elsewhere", b"")
    assert await sync(world.client, folder) == []
    await world.client.remove([f"k/{name}" for name in names], purge=True)
    for _ in range(2):
        await world.client.store("elsewhere", b"")
        with pytest.raises(Unconfirmed):
            await sync(world.client, folder)
    await advance(2 * DEFERRED_S)
    assert checkpoint_entries(world.node) == entries


async def test_a_busy_sync_writes_few_entries(world, folder, monkeypatch):
    monkeypatch.setattr(folder_uploader, "FIRST_BATCH_FILES", 1)
    monkeypatch.setattr(batch_listing_and_hashing, "BATCH_FILES", 1)
    fill(folder, *map(str, range(12)))
    turn = asyncio.Lock()

    async def slowly(exchange, handler):
        if isinstance(exchange.request, StoreFileWith):
            async with turn:
                await asyncio.sleep(0.25)
        await handler(exchange)

    world.around = slowly
    await sync(world.client, folder)
    await advance(2 * DEFERRED_S)
    assert sum(request.advance for request in world.asked(GetSyncCheckpoint)) > 6
    assert checkpoint_entries(world.node) <= 3


async def test_a_checkpoint_alone_causes_no_snapshot(world, folder):
    await store(world.client, "file")
    for _ in range(2):  # a new cluster gets a second one in any case
        await world.client.take_snapshot()
    await world.client.change_setting("snapshot_ms", 60_000)
    await world.client.take_snapshot()
    snapshots = world.node.full.catalog.snapshots()
    world.resume("snapshot")
    await sync(world.client, folder, Direction.DOWN)
    await advance(150)
    assert checkpoint_entries(world.node) == 1 and world.node.full.catalog.snapshots() == snapshots
