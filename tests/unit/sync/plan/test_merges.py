"""A first sync asks before it merges a directory with other files, and changes nothing until it has the answer."""

import contextlib
import os
import shutil

import pytest

from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.errors import Unconfirmed
from dfs_core.sync.observe import new_files
from dfs_core.sync.service.add import add, examine, new_synced_folder
from dfs_core.sync.service.config import NodeTarget
from dfs_core.sync.service.status_text import details
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import fill, on_disk, write
from tests.unit.sync import test_first_sync as states
from tests.unit.sync.test_first_sync import FILES
from tests.unit.sync.test_folder_sync import BOTH, in_store, put, synchronise


async def stored_beside_others(world, folder):
    await put(world, "of somebody else", b"other")
    await states.stored(world, folder)


async def held_beside_others(world, folder):
    await put(world, "of somebody else", b"other")
    with contextlib.suppress(Unconfirmed):
        await synchronise(world, folder, delete=True)


async def stopped_by_an_unclear_pattern(world, folder):
    await put(world, "of somebody else", b"other")
    write(folder / ".dfsignore", "priv[ate")
    assert (await synchronise(world, folder, BOTH, merges=False)).problems
    (folder / ".dfsignore").unlink()


async def synced_both_ways(world, folder):
    await synchronise(world, folder, BOTH)


async def synced_while_empty(world, folder):
    away = folder.rename(folder.with_name("away"))
    folder.mkdir()
    await synchronise(world, folder, BOTH)
    shutil.copytree(away, folder, dirs_exist_ok=True)


MERGES = dict.fromkeys([*states.STATES, stored_beside_others, held_beside_others, stopped_by_an_unclear_pattern], True)
MERGES |= dict.fromkeys([states.stored, states.retrieved, synced_both_ways, synced_while_empty], False)


async def asks_when_added(world, folder, **options):
    return bool((await examine(world.client, new_synced_folder(folder, world.key("k"), **options))).merge)


async def asks(world, folder):
    """Return whether a two-way sync asks about a merge. Adding the folder, also with --up, must do the same."""
    when_added = {await asks_when_added(world, folder, direction=direction) for direction in ("both", "up")}
    before = on_disk(folder), await in_store(world)
    try:
        await synchronise(world, folder, BOTH, delete=True, merges=False)
    except Unconfirmed as question:
        assert question.merges and when_added == {True}
        assert (on_disk(folder), await in_store(world)) == before
        return True
    assert when_added == {False}
    return False


@pytest.mark.parametrize("state", MERGES)
async def test_a_first_sync_is_a_merge_unless_a_sync_base_connects_both_sides(world, folder, state):
    fill(folder, *FILES)
    await state(world, folder)
    await put(world, "later", b"later")
    write(folder / "mine")
    assert await asks(world, folder) == MERGES[state]


COPIES = {
    "equal": (False, lambda folder: None),
    "a part": (False, lambda folder: shutil.rmtree(folder / "Music")),
    "with other times": (False, lambda folder: os.utime(folder / "Music/3", (0, 0))),
    "with an empty directory": (False, lambda folder: (folder / "empty").mkdir()),
    "with an edit of the same size": (True, lambda folder: write(folder / "Music/3", "Music/X")),
    "with a new file": (True, lambda folder: write(folder / "Music/new")),
}


@pytest.mark.parametrize("copy", COPIES)
async def test_a_copy_is_a_merge_unless_each_of_its_files_is_stored(world, folder, monkeypatch, copy):
    monkeypatch.setattr(new_files, "BATCH_FILES", 2)  # so that the files are packed, as many would be
    fill(folder, *FILES)
    await states.never_synced(world, folder)
    is_merge, change = COPIES[copy]
    change(folder)
    assert await asks(world, folder) == is_merge


async def test_there_is_no_merge_if_a_side_has_no_files_or_receives_nothing(world, folder):
    fill(folder, *FILES)
    await put(world, folder_key("empty"), b"")
    assert not await asks_when_added(world, folder)
    await put(world, "stored", b"stored")
    assert not await asks_when_added(world, folder, direction="down")
    assert not await asks_when_added(world, folder, excludes=("*",))
    assert not await asks_when_added(world, folder.with_name("new"))
    assert await asks(world, folder)


async def test_only_its_own_answer_ends_the_question(world, folder):
    fill(folder, "cv", "mine")
    await put(world, "cv", b"theirs")
    for options in ({}, {"max_delete": 9}, {"confirmed": 9}):
        with pytest.raises(Unconfirmed, match="--merge"):
            await synchronise(world, folder, BOTH, delete=True, merges=False, **options)
    await synchronise(world, folder, BOTH, delete=True, merges=True)
    await synchronise(world, folder, BOTH, delete=True, merges=False)
    assert sorted((await in_store(world)).values()) == [b"cv", b"mine", b"theirs"]


@pytest.mark.parametrize("direction", ["both", "up"])
async def test_a_folder_asks_if_other_files_are_stored_before_its_first_sync(world, folder, tmp_path, direction):
    machine, reach = Machine(world, tmp_path / "list"), NodeTarget(control=str(world.control))
    fill(folder, "cv")
    requested = new_synced_folder(folder, world.key("k"), direction=direction, reach=reach)
    add((await examine(world.client, requested, machine.place)).folder, machine.place)
    await put(world, "cv", b"theirs")
    async with machine.running(lambda state: state.state == "waits") as state:
        assert "folder remove" in list(details(requested, state))[-1]
        write(folder / "later")
        machine.wish("keep")
        await advance(5)
        write(folder / "still later")
        await advance(5)
        assert (await in_store(world), machine.state().state) == ({"cv": b"theirs"}, "waits")
        machine.wish("remove")
        await advance_until(machine.state, lambda state: state.state == "same")
    assert await in_store(world) == on_disk(folder)
