"""Every upload of a directory stores the files that fit, and names the others. Only a quota lets removals go first."""

import os
from pathlib import Path

import pytest

from dfs_core.client import MemberChange, Root, store_roots
from dfs_core.encoding.control_messages import StoreFile, StoreFileWith
from dfs_core.errors import NotEnoughCopies, Unconfirmed
from dfs_core.limits import GIB, KIB, MIB
from dfs_core.sync.observe import new_files
from dfs_core.sync.sync import Synchroniser
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import Watcher, fill, on_disk, write

from .plan.test_repository_units import MAIN, NEW, OLD, collect, commit
from .test_folder_sync import BOTH, UP, in_store, sent, sync_options, synchronise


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


QUOTA_CASES = {  # with a quota of 10 MiB, in MiB: the deleted files, the new ones, and the names of those that wait
    "one file can never fit": ({"zip": 0.5, "video": 8}, {"letter": 4, "iso": 12}, ["iso"]),
    "a file fits in place of its predecessor": ({"draft": 6}, {"final": 6.5}, []),
    "only the nearest in size waits": ({"d/draft": 9.5, "zip": 0.2}, {"final": 10.1, "a": 0.4}, ["draft", "final"]),
    "photos replace each other": ({"1": 3, "2": 3, "3": 3}, {"4": 3.1, "5": 3.2, "6": 3.3, "7": 3.4}, ["7"]),
}


@pytest.mark.parametrize("direction", [UP, BOTH])
@pytest.mark.parametrize("case", QUOTA_CASES)
async def test_removals_go_first_in_a_full_folder(world, folder, case, direction):
    deleted, new, waiting = QUOTA_CASES[case]
    fill(folder, *"pqr")
    for name, size in deleted.items():
        write(folder / name, bytes(int(size * MIB)))
    await synchronise(world, folder, direction)
    await world.client.set_quota(world.key("k"), 10 * MIB)
    for name, size in new.items():
        write(folder / name, name[0] * int(size * MIB))
    for name in deleted:
        (folder / name).unlink()
    for _ in range(2):
        if waiting:
            assert await refused_names(world, folder, direction) == waiting
        else:
            await synchronise(world, folder, direction, delete=True)
        stored = {Path(name).name for name in await world.names("k/")}
        assert stored == {*"pqr", *new}.symmetric_difference(waiting)


GROWN = range(20_000, 26_000, 200)
SMALL_CASES = {  # in bytes: the quota, the deleted files, the new ones, and the names of those that wait
    "a tenth": (1, {"a": 90_000, "b": 179_999}, {"x": 100_000, "y": 200_000}, ["a", "x", "y"]),
    "4 KiB": (1, {"a": 4196, "b": 24_097}, {"x": 100, "y": 20_000}, ["a", "x", "y"]),
    "only the nearest": (1, {"a": 19_000, "d/b": 20_000, "c": 21_000}, {"x": 20_001}, ["b", "x"]),
    "no empty file or ignore file": (1, {"a": 0, "d/.dfsignore": 9}, {"x": 10}, ["x"]),
    "all removals together make room": (39_000, {"a": 21_000, "b": 21_001}, {"x": 19_400, "y": 19_401}, []),
    "they do so for all but one": (39_000, {"a": 21_000, "b": 21_001}, {"x": 19_400, "y": 19_401, "z": 50_000}, ["z"]),
    "another new file takes no predecessor": (20_100, {"a": 20_000}, {"x": 20_001, "y": 19_000}, ["y"]),
    "room for one of two": (40_150, {"a": 20_000, "b": 20_000}, {"a2": 20_100, "b2": 20_100}, ["b", "b2"]),
    "many files have grown": (
        1,
        {f"a{size}": size for size in GROWN},
        {f"x{size}": size + 200 for size in GROWN},
        [f"{name}{size}" for name in "ax" for size in GROWN],
    ),
}


@pytest.mark.parametrize("direction", [UP, BOTH])
async def test_a_small_refused_file_holds_one_removal_of_similar_size(world, tmp_path, monkeypatch, direction):
    monkeypatch.setattr(new_files, "BATCH_FILES", 3)
    for case, (quota, deleted, new, waiting) in SMALL_CASES.items():
        folder = tmp_path / case
        fill(folder, *"pqrstuvwPQRSTUVW")
        for name, size in deleted.items():
            write(folder / name, b"#" * size)
        await synchronise(world, folder, direction)
        await world.client.set_quota(world.key("k"), quota)
        for name, size in new.items():
            write(folder / name, os.urandom(size))
        for name in deleted:
            (folder / name).unlink()
        for _ in range(2):
            if waiting:
                assert await refused_names(world, folder, direction) == waiting, case
            else:
                await synchronise(world, folder, direction, delete=True)
            stored = {Path(name).name for name in await world.names("k/")}
            assert stored - {*"pqrstuvwPQRSTUVW"} == set(new).symmetric_difference(waiting), case
        await world.client.set_quota(world.key("k"), None)
        await synchronise(world, folder, direction, delete=True)
        assert await in_store(world) == on_disk(folder), case
        await world.empty()


async def test_a_synced_folder_keeps_the_old_name_of_a_letter_that_is_still_changing(world, folder, tmp_path):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    fill(folder, "one", "two", "letter")
    async with machine.running(lambda state: state.state == "same"):
        await world.client.set_quota(world.key("k"), 1)
        write(folder / "photo", os.urandom(100 * KIB))
        await advance_until(machine.state, lambda state: state.state == "trouble")
        with (folder / "letter").rename(folder / "final").open("a") as final:
            for _ in range(10):
                final.write("one more line")
                final.flush()
                await advance(0.5)
        await advance(40)
        assert (await in_store(world)).keys() == {"one", "two", "letter"}
        assert any("letter stays in the cluster" in problem for problem in machine.state().problems)
        await world.client.set_quota(world.key("k"), None)
        await advance_until(machine.state, lambda state: state.state == "same")
    assert await in_store(world) == on_disk(folder)


async def test_a_full_folder_does_not_overrule_the_guard_and_gets_advice_for_this_machine(world, folder):
    fill(folder, *"abcdefghijkl")
    await synchronise(world, folder)
    await world.client.set_quota(world.key("k"), 12)
    for path in list(folder.iterdir()):
        path.unlink()
    write(folder / "new", "12345")
    watcher = Watcher()
    with pytest.raises(Unconfirmed):
        await Synchroniser(world.client, folder, world.key("k"), sync_options(delete=True), watcher).run()
    assert len(await in_store(world)) == 12
    assert watcher.problems[0].error.advice.startswith(f"exclude this file, delete other files in {folder},")


async def test_a_repository_whose_pack_does_not_fit_stays_whole_and_is_named(world, folder):
    write(folder / ".git/HEAD", f"ref: {MAIN}\n")
    commit(folder, OLD)
    fill(folder, "letter")
    await synchronise(world, folder)
    before = await in_store(world)
    await world.client.set_quota(world.key("k"), 1)
    collect(folder)
    (folder / "letter").unlink()
    assert ".git" in await refused_names(world, folder, UP)
    assert (await in_store(world)).keys() == before.keys() - {"letter"}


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


@pytest.mark.parametrize("size", [MIB, 3 * MIB], ids=["in the pass", "in the background"])
@pytest.mark.parametrize("delay_s", [0, 10], ids=["renamed", "deleted later"])
async def test_a_synced_folder_names_what_waits_for_its_quota_and_catches_up(world, folder, tmp_path, size, delay_s):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    fill(folder, "one", "two")
    write(folder / "draft", os.urandom(size))
    write(folder / "photo", os.urandom(size // 2))
    async with machine.running(lambda state: state.state == "same"):
        await world.client.set_quota(world.key("k"), size)
        write(folder / "film", os.urandom(size + 1))
        if delay_s:
            await advance(delay_s)
        (folder / "draft").unlink()
        await advance(5)
        (folder / "photo").unlink()
        await advance(70)
        assert (await in_store(world)).keys() == {"draft", "one", "two"}
        refused, held = sorted(machine.state().problems)
        assert "of its quota of" in refused
        assert "draft stays in the cluster, because it may live on as" in held
        await world.client.set_quota(world.key("k"), size + 7)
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
