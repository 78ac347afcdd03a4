"""A limit to folders never makes a sync take a file for deleted.

`tests/soak/sync_model/limited.py` tries ordinary days.
"""

import shutil

import pytest
import pytest_asyncio

from dfs_core.errors import InvalidInput, NotAllowed, Unconfirmed
from dfs_core.sync.service.add import examine
from dfs_core.sync.service.config import NodeTarget, SyncedFolder
from dfs_core.sync.service.status_text import summary
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import on_disk, write
from tests.unit.sync.service.test_renamed_folder import (
    NEW,
    OLD,
    by_command,
    by_copy_and_deletion,
    file_by_file,
    follow,
    is_same,
    stored,
    synced,
    waits,
)

from .test_folder_sync import BOTH, DOWN, put, synchronise_key
from .test_given_up_files import content, remove_and_give_up


@pytest_asyncio.fixture(loop_scope="module")
async def laptop(world):
    return await world.operator(world.folder.replace(" ", ""), limited_to=[world.key("k"), world.key(OLD)])


@pytest.fixture
def reach(world, laptop):
    return NodeTarget(operator_dir=str(world.place / world.folder.replace(" ", "")))


@pytest.fixture
def machine(world, tmp_path):
    return Machine(world, tmp_path / "list")


async def test_a_folder_that_was_synced_before_the_limit_keeps_its_other_files(world, laptop, folder):
    write(folder / "old/own", "own")
    write(folder / "other/foreign", "foreign")
    await synchronise_key(world.client, folder, BOTH, world.key("work"), delete=True)
    with pytest.raises(NotAllowed, match="limited to"):
        await synchronise_key(laptop, folder, BOTH, world.key("work"), delete=True)
    assert len(on_disk(folder)) == len(await stored(world, "work")) == 2


@pytest.mark.parametrize(("rename", "count"), [(by_command, 1), (file_by_file, 4)])
async def test_a_folder_that_is_renamed_waits_until_it_may_follow(world, machine, reach, folder, rename, count):
    files = await synced(machine, folder, [str(number) for number in range(count)], reach=reach)
    async with machine.running(is_same):
        await rename(world, None)
        await advance_until(machine.state, waits)
        assert on_disk(folder) == files and "moved out of your folders" in machine.state().questions[0].text
        with pytest.raises(InvalidInput, match="ask the cluster's owner"):
            await follow(machine)

        await world.client.add_operator_folders(world.folder.replace(" ", ""), world.key(NEW))
        if count == 1:  # the user need not wait until the question has the new name
            await advance_until(machine.state, lambda state: world.key(NEW) in summary(state), pause_s=10)
        await follow(machine)
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == await stored(world, NEW) == files and not await stored(world, OLD)


async def test_a_folder_that_an_s3_client_renames_file_by_file_asks_too(world, machine, reach, folder):
    files = await synced(machine, folder, ["a", "b", "c"], reach=reach)
    async with machine.running(is_same):
        await by_copy_and_deletion(world, None)
        await advance_until(machine.state, waits)
    assert on_disk(folder) == files


async def test_a_folder_that_does_not_exist_yet_is_added_without_a_question(world, laptop, folder, tmp_path):
    write(folder / "homework")
    request = SyncedFolder("", str(folder), world.key("k"))
    assert not (await examine(laptop, request, tmp_path / "list")).warning


async def test_a_file_that_is_taken_out_does_not_come_back(world, laptop, folder):
    """The sync looks up its last uploads in the history, where the operator may no longer read them."""
    write(folder / "stays", "stays")
    await synchronise_key(laptop, folder, BOTH, world.key("k"), delete=True)
    write(folder / "leaves", "leaves")
    with pytest.MonkeyPatch.context() as patch:  # as if it had used another node
        patch.setattr(laptop, "sync_checkpoint", lambda *_, **__: advance(0))
        await synchronise_key(laptop, folder, BOTH, world.key("k"), delete=True)
    await world.client.move(world.key("k/leaves"), world.key("private/taken"))
    await synchronise_key(laptop, folder, BOTH, world.key("k"), delete=True)
    assert on_disk(folder) == await stored(world, "k") == {"stays": b"stays"}


async def test_the_last_copy_of_a_given_up_file_stays(world, laptop, folder):
    for name in ("lost", "stays"):
        write(folder / name, content(world, name))
    await synchronise_key(laptop, folder, BOTH, world.key("k"), delete=True)
    await remove_and_give_up(world, "lost", (await laptop.stat(world.key("k/lost"))).entry.version)
    await synchronise_key(laptop, folder, BOTH, world.key("k"), delete=True)
    assert on_disk(folder)["lost"] == content(world, "lost")


@pytest.mark.slow
@pytest.mark.parametrize("direction", [BOTH, DOWN])
async def test_files_that_are_taken_out_stay_only_if_their_own_content_is_lost(own_world, folder, direction):
    world = own_world
    laptop = await world.operator("laptop", limited_to=[world.key("k")])
    names = ("removed", "replaced", "lost", "lost and replaced", "lost after a chmod")
    for name in (*names, "stays"):
        await put(world, name, content(world, name))
    await synchronise_key(laptop, folder, direction, world.key("k"), delete=True)
    synced_version = (await laptop.stat(world.key("k/lost after a chmod"))).entry.version
    await put(world, "lost after a chmod", content(world, "lost after a chmod"), mode=0o100600)
    await world.client.forget(world.key("k/lost after a chmod"), synced_version)  # as if it had expired
    for name in names:
        (chunk,) = (await world.client.stat(world.key(f"k/{name}"), chunk_list=True)).chunks
        await world.client.move(world.key(f"k/{name}"), world.key(f"private/{name}"))
        if "replaced" in name:
            await put(world, name, b"new")
        if "lost" in name:
            world.lose(chunk.address, str(world.node.node_id))
            await world.client.verify(world.key(f"private/{name}"))
    await advance_until(laptop.health, lambda health: health.report.lost_chunks, pause_s=1)

    watcher = await synchronise_key(laptop, folder, direction, world.key("k"), delete=True)

    files = on_disk(folder)
    assert files["replaced"] == files["lost and replaced"] == b"new"
    assert set(files.values()) == {b"new", *(content(world, name) for name in (*names[2:], "stays"))}
    assert ["was not deleted" in problem.text for problem in watcher.problems] == [True, True]


async def test_an_old_copy_of_a_file_that_was_taken_out_is_not_stored_unasked(world, laptop, folder, tmp_path):
    """The operator may not know the file's hash, so it asks, but has no proof that would let it delete the copy."""
    for name in ("diary", "stays"):
        write(folder / name, name)
    await synchronise_key(laptop, folder, BOTH, world.key("k"), delete=True)
    restored = shutil.copytree(folder, tmp_path / "restored")
    await world.client.move(world.key("k/diary"), world.key("private/diary"))
    with pytest.raises(Unconfirmed) as question:
        await synchronise_key(laptop, restored, BOTH, world.key("k"), delete=True)
    assert question.value.returned
    watcher = await synchronise_key(laptop, restored, BOTH, world.key("k"), delete=True, returned="delete")
    assert "delete it yourself" in watcher.problems[0].text
    assert "diary" in on_disk(restored) and list(await stored(world, "k")) == ["stays"]


async def test_a_confirmed_deletion_needs_no_note_and_other_machines_then_ask(world, machine, reach, folder, tmp_path):
    desk = Machine(world, tmp_path / "list of desk")
    files = await synced(machine, folder, [str(number) for number in range(30)], reach=reach)
    await synced(desk, tmp_path / "desk", [])
    for name in files:
        (folder / name).unlink()
    async with machine.running(waits):
        machine.wish("remove")
        await advance_until(machine.state, is_same)
    assert not await stored(world, OLD)
    async with desk.running(waits):
        assert on_disk(tmp_path / "desk") == files


@pytest.mark.slow
async def test_deletions_wait_for_quiet_while_other_files_go_on(world, machine, reach, folder):
    files = await synced(machine, folder, [f"photos/{number}" for number in range(12)], reach=reach)
    async with machine.running(is_same):
        await world.client.remove(world.key(f"{OLD}/photos/0"))
        await advance(5)
        write(folder / "letter", "homework")
        await world.client.store(world.key(f"{OLD}/list"), b"milk")
        await world.client.move(world.key(f"{OLD}/photos/11"), world.key(f"{OLD}/best"))
        for number in range(1, 4):
            await world.client.remove(world.key(f"{OLD}/photos/{number}"))
            await advance(5)
        files |= {"letter": b"homework", "list": b"milk", "best": files.pop("photos/11")}
        assert on_disk(folder) == files and "letter" in await stored(world, OLD) and not is_same(machine.state())
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == await stored(world, OLD) and len(on_disk(folder)) == 10


@pytest.mark.slow
async def test_files_that_come_and_go_do_not_keep_a_deletion_waiting(world, machine, reach, folder):
    await synced(machine, folder, ["a", "b", "c"], reach=reach)
    async with machine.running(is_same):
        await world.client.remove(world.key(f"{OLD}/a"))
        for number in range(4):
            await advance(2)
            await world.client.store(world.key(f"{OLD}/{number}"), b"temporary")
            await advance(2)
            await world.client.remove(world.key(f"{OLD}/{number}"))
        assert "a" not in on_disk(folder)


@pytest.mark.slow
@pytest.mark.parametrize("is_limited", [True, False])
async def test_files_that_are_synced_during_a_rename_do_not_hide_it(world, machine, reach, folder, is_limited):
    """Those that this machine excludes leave unseen, and must not look like the end of the rename either."""
    options = {"excludes": ("*.tmp",)} | ({"reach": reach} if is_limited else {})
    files = await synced(machine, folder, ["a", "b", "c", "d"], **options)
    await world.put(*(f"{OLD}/{number}.tmp" for number in range(3)))
    new_files = {f"new {number}": b"new" for number in range(5)}
    async with machine.running(is_same):
        for name in ("a", "0.tmp", "1.tmp", "b", "2.tmp", "c", "d"):
            await world.client.move(world.key(f"{OLD}/{name}"), world.key(f"{NEW}/{name}"))
            await advance(2)
            for new in new_files if name == "a" else ():
                write(folder / new, "new")
            await advance(3)
        await advance_until(machine.state, waits)
        assert on_disk(folder) == files | new_files and await stored(world, OLD) == new_files
        if is_limited:
            await world.client.add_operator_folders(world.folder.replace(" ", ""), world.key(NEW))
        await follow(machine)
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == files | new_files


async def test_files_that_move_to_a_subfolder_of_a_foreign_folder_only_ask(world, machine, reach, folder):
    """Their paths suggest a rename to that foreign folder, which the operator may not list."""
    await world.client.add_operator_folders(world.folder.replace(" ", ""), world.key("archive/2020"))
    await synced(machine, folder, ["2020/a", "2020/b", "2020/c"], reach=reach)
    await by_command(world, None, f"{OLD}/2020", "archive/2020")
    async with machine.running(lambda state: waits(state) or state.problem) as state:
        assert not state.problem and state.questions[0].deletes


@pytest.mark.slow
@pytest.mark.parametrize("has_expired", [False, True])
async def test_files_that_are_taken_out_after_a_rename_do_not_hide_it(world, machine, reach, folder, has_expired):
    await world.client.add_operator_folders(world.folder.replace(" ", ""), world.key(NEW))
    await synced(machine, folder, ["a", "b", "c", "d"], reach=reach)
    await by_command(world, None)
    if has_expired:
        await world.client.free(("removed", "versions"))
        await advance(1)
    for name in ("c", "d"):
        await world.client.move(world.key(f"{NEW}/{name}"), world.key(f"private/{name}"))
    async with machine.running(waits) as state:
        assert state.questions[0].renamed_to == world.key(NEW)
