"""Every upload of a directory stores the files that fit, names the others, and removes nothing meanwhile."""

import os
from pathlib import Path

import pytest

from dfs_core.client import MemberChange, Root, store_roots
from dfs_core.client.folders.sync import Synchroniser
from dfs_core.encoding.control_messages import StoreFile, StoreFileWith
from dfs_core.errors import NotEnoughCopies
from dfs_core.limits import GIB, KIB, MIB
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until

from .conftest import Watcher, fill, on_disk, write
from .test_folder_sync import BOTH, UP, in_store, sent, sync_options, synchronise
from .test_repository_units import MAIN, NEW, OLD, collect, commit


@pytest.fixture
def world(own_world):
    return own_world


async def set_capacity(world, capacity):
    await world.client.change_layout(MemberChange(str(world.node.node_id), capacity=capacity))
    await advance(3)


async def refused_names(world, folder, direction=None):
    """Run `sync --delete`, or without a direction `put -r`, which must fail. Return the files that it names."""
    watcher, key = Watcher(), world.key("k")
    if direction is None:
        upload = store_roots(world.client, Root(str(folder), key, folder=True), watcher)
    else:
        upload = Synchroniser(world.client, folder, key, sync_options(direction, delete=True), watcher).run()
    with pytest.raises(NotEnoughCopies):
        await upload
    return sorted(Path(problem.name).name for problem in watcher.problems)


@pytest.mark.parametrize("direction", [None, UP, BOTH])
async def test_one_large_file_keeps_no_other_out(world, folder, direction):
    fill(folder, "old name", "letter")
    write(folder / ".git/HEAD", f"ref: {MAIN}\n")
    commit(folder, OLD)
    await synchronise(world, folder, BOTH)
    await set_capacity(world, 2 * MIB)
    (folder / "old name").unlink()
    write(folder / "photo", os.urandom(100 * KIB))
    commit(folder, NEW)
    collect(folder)
    fitting = on_disk(folder)
    write(folder / "film", os.urandom(3 * MIB))
    assert await refused_names(world, folder, direction) == ["film"]
    assert await in_store(world) == fitting | {"old name": b"old name"}


async def test_a_cluster_that_fills_up_is_not_asked_about_each_file(world, folder):
    await set_capacity(world, MIB)
    for number in range(400):
        write(folder / f"photo {number}", os.urandom(10 * KIB))
    fill(folder, "photo 200.txt", "shopping list")
    named, stored = await refused_names(world, folder), await in_store(world)
    assert sorted([*named, *stored]) == sorted(on_disk(folder))
    assert {"photo 200.txt", "shopping list"} < stored.keys()
    assert sent(world, StoreFile, StoreFileWith) < len(named)


@pytest.mark.parametrize("size", [MIB, 3 * MIB], ids=["in the pass", "in the background"])
async def test_a_synced_folder_goes_on_and_catches_up_when_there_is_room(world, folder, tmp_path, size):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    fill(folder, "one", "two")
    write(folder / "draft", os.urandom(size))
    async with machine.running(lambda state: state.state == "same"):
        await set_capacity(world, size + MIB)
        (folder / "draft").unlink()
        write(folder / "film", os.urandom(size + MIB // 2))
        state = await advance_until(machine.state, lambda state: state.state == "trouble")
        assert "film: the cluster has no room" in state.problems[0]
        fill(folder, "three")
        (folder / "one").unlink()
        await advance(10)
        assert (await in_store(world)).keys() == {"draft", "two", "three"}
        await set_capacity(world, GIB)
        await advance_until(machine.state, lambda state: state.state == "same")
    assert await in_store(world) == on_disk(folder)


async def test_deletions_in_a_full_folder_wait_until_they_make_room_for_all(world, folder):
    write(folder / "a", b"a" * 10)
    write(folder / "b", b"b" * 10)
    await synchronise(world, folder, BOTH)
    await world.client.set_quota(world.key("k"), 20)
    (folder / "a").unlink()
    write(folder / "edited", b"a" * 11)
    assert await refused_names(world, folder, BOTH) == ["edited"]
    assert (await in_store(world)).keys() == {"a", "b"}
    (folder / "b").unlink()
    await Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), Watcher()).run()
    assert await in_store(world) == on_disk(folder)


async def test_a_sync_renames_in_a_folder_above_its_quota_and_takes_a_quota_along(world, folder):
    fill(folder, "a", "old/b", "old/c")
    await synchronise(world, folder, BOTH)
    for name in ("k", "k/old"):
        await world.client.set_quota(world.key(name), 1)
    (folder / "a").rename(folder / "z")
    (folder / "old").rename(folder / "new")
    await Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), Watcher()).run()
    assert await in_store(world) == on_disk(folder)
    assert [each.path for each in await world.client.quotas()] == [world.key("k"), world.key("k/new")]


@pytest.mark.parametrize("size", [KIB, 2 * MIB], ids=["in the pass", "in the background"])
async def test_a_synced_folder_reports_its_quota_passes_deletions_on_and_catches_up(world, folder, tmp_path, size):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    for name in ("draft", "photo"):
        write(folder / name, os.urandom(size))
    async with machine.running(lambda state: state.state == "same"):
        await world.client.set_quota(world.key("k"), 2 * size)
        (folder / "draft").unlink()
        write(folder / "film", os.urandom(2 * size + 1))
        state = await advance_until(machine.state, lambda state: state.state == "trouble")
        assert "of its quota of" in state.problems[0]
        (folder / "photo").unlink()
        await advance(40)
        assert (await in_store(world)).keys() == {"draft"}
        await world.client.set_quota(world.key("k"), 2 * size + 1)
        await advance_until(machine.state, lambda state: state.state == "same")
    assert await in_store(world) == on_disk(folder)


@pytest.mark.parametrize("then", ["stays", "is renamed", "is deleted"])
async def test_the_old_name_of_a_refused_move_stays_until_the_move_has_ended(world, folder, tmp_path, then):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    fill(folder, "full/a")
    write(folder / "film", os.urandom(2 * MIB))
    async with machine.running(lambda state: state.state == "same"):
        await world.client.set_quota(world.key("k/full"), MIB)
        moved = (folder / "film").rename(folder / "full/film")
        await advance_until(machine.state, lambda state: state.state == "trouble")
        if then == "is renamed":
            moved.rename(folder / "full/other")
        await advance(100)
        assert "film" in await in_store(world)
        if then == "is deleted":
            moved.unlink()
        else:
            await world.client.set_quota(world.key("k/full"), None)
        await advance_until(machine.state, lambda state: state.state == "same")
        assert (await in_store(world)).keys() == on_disk(folder).keys()
