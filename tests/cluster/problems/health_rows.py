"""The rows for the reasons of the health state."""

import asyncio
from contextlib import contextmanager
from random import Random
from unittest.mock import patch

import pytest

from dfs_core.errors import NotEnoughCopies, StoreError, StoreFull
from dfs_core.limits import SNAPSHOTS_KEPT
from tests.cluster.problems.cluster_setup import join_voters, start_again, store_everywhere
from tests.cluster.problems.machine_setup import succeed
from tests.cluster.problems.table import Caused, row
from tests.support.virtual_time import advance, advance_until
from tests.support.waiting_nodes import join_with_autolock, switch_off, waiting_elsewhere
from tests.world import CHUNK


@contextmanager
def full_log_disk(node):
    log = node.full.log
    with patch.object(log, "save", wraps=log.save, side_effect=StoreFull("the disk is full")) as save:
        yield
        save.side_effect = None  # the waiting write keeps calling the mock


@row("data_lost")
async def chunk_deleted_on_all_disks(world, monkeypatch):
    other = await world.join("full")
    await store_everywhere(world)
    address, data = world.chunks[other.node_id].chunks.popitem()
    del world.chunks[world.node.node_id].chunks[address]
    await world.run("verify", "file")
    yield Caused(seen_on=other)
    former = world.place / "former/chunks"
    former.mkdir(parents=True)
    (former / str(address)).write_bytes(data)
    await succeed(world, "recovery", "import", former.parent)


@row("no_majority")
async def one_of_two_voters_off(world, monkeypatch):
    (other,) = await join_voters(world, "full")
    await world.end(other)
    yield Caused(about=other)
    await start_again(world, other)


@row("no_leader")
async def follower_that_cannot_write_its_log(world, monkeypatch):
    other, _ = await join_voters(world, "full", "full")
    with full_log_disk(other):
        await world.put("a")
        yield Caused(seen_on=other)


@row("data_unreachable")
async def only_copy_on_an_offline_vault(world, monkeypatch):
    vault = await world.join("vault")
    await world.client.change_setting("copies", 1)
    await world.client.store("file", Random(0).randbytes(20 * CHUNK))
    await world.end(vault)
    yield Caused()
    await start_again(world, vault)


@row("storage_failed")
async def read_only_disk(world, monkeypatch):
    vault = await world.join("vault")
    with patch.object(world.chunks[vault.node_id], "put", side_effect=StoreError("Read-only file system")):
        with pytest.raises(NotEnoughCopies):
            await store_everywhere(world, chunks=1)
        yield Caused(about=vault)


@row("disk_lost")
async def unmounted_disk(world, monkeypatch):
    world.on_disk.add("n2")
    vault = await world.join("vault")
    disk = world.place / "disk"
    await succeed(world, "disk", "add", disk, "--capacity", "50M", node=vault)
    unmounted = disk.rename(world.place / "unmounted")
    yield Caused(about=vault)
    unmounted.rename(disk)


@row("locked", marks=[pytest.mark.needs("sqlite3mc")])
async def node_with_autolock_in_another_network(world, monkeypatch):
    async def continue_start(_):
        await advance_until(waiting.done)
        await world.start("n2")

    other = await join_with_autolock(world)
    await world.join("full")  # without a majority, the alert would be about that
    await advance_until(lambda: len(world.node.voters) == 3)
    await switch_off(world, other)
    async with waiting_elsewhere(other) as waiting:
        yield Caused(about=other, after_remedy=continue_start)


@row("few_nodes")
async def three_copies_of_a_file_on_two_nodes(world, monkeypatch):
    other = await world.join("full")
    await world.put("a")
    yield Caused(seen_on=other)
    await world.join("vault")


@row("few_nodes_for_folder")
async def three_copies_of_a_folder_on_two_nodes(world, monkeypatch):
    other = await world.join("full")
    await store_everywhere(world, "Photos/a")
    await succeed(world, "copies", "Photos", 3)
    yield Caused(seen_on=other)
    await succeed(world, "copies", "Photos", 2)


@row("few_copies")
async def new_node_without_its_copies(world, monkeypatch):
    await store_everywhere(world)
    other = await world.join("full")
    await world.client.change_setting("copies", 2)
    yield Caused(seen_on=other)
    world.resume("resync")


@row("lagging")
async def follower_that_falls_behind(world, monkeypatch):
    other, third = await join_voters(world, "full", "full")
    with full_log_disk(other):
        await world.put("a")
        yield Caused(about=other, seen_on=third)


@row("snapshot_damaged")
async def chunk_of_a_snapshot_deleted_on_all_disks(world, monkeypatch):
    other = await world.join("full")
    await world.put("a")
    await succeed(world, "recovery", "snapshot")
    address = min(world.chunks[other.node_id].chunks)
    for node in (world.node, other):
        del world.chunks[node.node_id].chunks[address]
        await world.run("scrub", "--now", node=node)
    world.resume("snapshot")
    yield Caused(seen_on=other)
    for number in range(SNAPSHOTS_KEPT):
        await world.put(str(number))
        await succeed(world, "recovery", "snapshot")


@row("count_outdated")
async def paused_audit(world, monkeypatch):
    other = await world.join("full")
    await advance_until(lambda: other.health.state == "HEALTHY")
    await succeed(world, "workers", "pause", "audit")
    yield Caused(seen_on=other)
    await succeed(world, "workers", "resume", "audit")


@row("counting")
async def node_that_lists_its_chunks_after_a_start(world, monkeypatch):
    vault = await world.join("vault")
    await store_everywhere(world)
    await world.end(vault)
    with delayed(world.chunks[vault.node_id], "list", 20):
        await start_again(world, vault)
        await advance(5)
        yield Caused()


def delayed(store, name, seconds):
    operation = getattr(store, name)

    async def slowly(*arguments, **named):
        await asyncio.sleep(seconds)
        return await operation(*arguments, **named)

    return patch.object(store, name, slowly)


@row("storage_slow")
async def slow_disk(world, monkeypatch):
    vault = await world.join("vault")
    with delayed(world.chunks[vault.node_id], "put", 5):
        await store_everywhere(world, chunks=1)
        yield Caused(about=vault)


@row("vaults_full")
async def only_vault_is_full(world, monkeypatch):
    vault = await world.join("vault")
    await store_everywhere(world, chunks=16)
    await succeed(world, "layout", "set", vault.node_id, "--capacity", "1M")
    yield Caused()
    await world.join("vault")
