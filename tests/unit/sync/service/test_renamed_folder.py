"""A synced folder whose folder in the cluster is renamed: it stops, names the new folder, and follows it."""

import asyncio
import shlex

import pytest

from dfs_core.errors import InvalidInput
from dfs_core.local import folder_service
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.service import renamed_folder
from dfs_core.sync.service.config import default_config_dir, load_folders
from dfs_core.sync.service.status_text import details, new_name, summary
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance, advance_until
from tests.unit.client.conftest import on_disk, write
from tests.unit.sync.test_folder_sync import synchronise_key

pytestmark = pytest.mark.slow

OLD, NEW = "work/old", "work/né w"
NAMES = [f"{'jobs' if number % 2 else 'admin'}/{number}" for number in range(12)]


@pytest.fixture
def machine(world, tmp_path):
    return Machine(world, tmp_path / "list")


def is_same(state):
    return state.state == "same"


def waits(state):
    return state.state == "waits"


async def synced(machine, folder, names=NAMES, **options):
    """Add the folder, and sync it once. Return the files."""
    for name in names:
        write(folder / name, f"{machine.world.folder} {name}")
    files = on_disk(folder)
    if options.get("direction") == "down":
        await synchronise_key(machine.world.client, folder, Direction.UP, machine.world.key(OLD))
    machine.add(folder, OLD, **options)
    async with machine.running(is_same):
        return files


async def stored(world, name):
    prefix = world.key(f"{name}/")
    keys = [entry.key async for entry in world.client.keys(prefix)]
    return {key.removeprefix(prefix): await world.client.retrieve(key) for key in keys}


async def follow(machine):
    await renamed_folder.follow(load_folders(machine.place)[0], new_name(machine.state().questions), machine.place)
    machine.change(lambda folders: None)


async def by_command(world, _, old=OLD, new=NEW):
    assert (await world.run("mv", "-r", world.key(old), world.key(new)))[0] == 0


async def with_parent(world, place):
    await by_command(world, place, "work", "other")
    await by_command(world, place, "other/old", NEW)


async def file_by_file(world, _):
    for name in await stored(world, OLD):
        await world.client.move(world.key(f"{OLD}/{name}"), world.key(f"{NEW}/{name}"))
        await advance(2)


async def by_copy_and_deletion(world, _):
    for name, content in (await stored(world, OLD)).items():
        await world.client.store(world.key(f"{NEW}/{name}"), content)
        await world.client.remove(world.key(f"{OLD}/{name}"))
        await advance(2)


async def by_sync_of_parent(world, place):
    await synchronise_key(world.client, place, Direction.BOTH, world.key("work"), delete=True)
    (place / "old").rename(place / NEW.partition("/")[2])
    await synchronise_key(world.client, place, Direction.BOTH, world.key("work"), delete=True)


WAYS = [by_command, with_parent, file_by_file, by_copy_and_deletion, by_sync_of_parent]


@pytest.mark.parametrize("rename", WAYS)
async def test_the_changes_of_both_sides_survive_a_rename(machine, world, folder, tmp_path, rename):
    files = await synced(machine, folder)
    await world.client.store(world.key(f"{OLD}/admin/0"), b"before the rename")
    await world.client.remove(world.key(f"{OLD}/admin/2"))
    await rename(world, tmp_path / "desk")
    await world.client.store(world.key(f"{NEW}/admin/4"), b"after the rename")
    await world.client.remove(world.key(f"{NEW}/admin/6"))
    write(folder / "jobs/1", "while it was off")
    (folder / "jobs/3").unlink()
    (folder / "jobs/5").rename(folder / "five")
    async with machine.running(waits) as state:
        assert summary(state) == f"renamed to {world.key(NEW)}/"
        assert "--accept" in list(details(load_folders(machine.place)[0], state))[1]
        write(folder / "new", "while it waits")
        await advance(100)
        assert waits(machine.state()) and not await stored(world, OLD)
        await follow(machine)
        await advance_until(machine.state, is_same)
    files |= {"admin/0": b"before the rename", "admin/4": b"after the rename", "five": files["jobs/5"]}
    files |= {"jobs/1": b"while it was off", "new": b"while it waits"}
    expected = {name: files[name] for name in files.keys() - {"admin/2", "admin/6", "jobs/3", "jobs/5"}}
    assert on_disk(folder) == await stored(world, NEW) == expected
    assert not await stored(world, OLD)


@pytest.mark.parametrize(
    ("rename", "count", "options"),
    [
        *((way, 6, {}) for way in WAYS),
        (by_command, 1, {}),
        (by_copy_and_deletion, 3, {}),
        (by_command, 12, {"direction": "up"}),
        (file_by_file, 4, {"direction": "up"}),
        (by_command, 12, {"direction": "down"}),
        (by_copy_and_deletion, 4, {"delete": False}),
    ],
)
async def test_a_running_sync_changes_nothing_until_it_follows(
    machine, world, folder, tmp_path, rename, count, options
):
    files = await synced(machine, folder, NAMES[:count], **options)
    async with machine.running(is_same):
        await rename(world, tmp_path / "desk")
        await advance_until(machine.state, lambda state: new_name(state.questions) == world.key(NEW))
        assert on_disk(folder) == files and not await stored(world, OLD)
        if options.get("direction") == "down":
            await world.client.store(world.key(f"{NEW}/admin/0"), b"edited")
        else:
            write(folder / "admin/0", "edited")
        await follow(machine)
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == await stored(world, NEW) == files | {"admin/0": b"edited"}


@pytest.mark.parametrize("rename", [file_by_file, by_copy_and_deletion])
async def test_a_move_into_a_folder_with_other_files_is_no_rename(machine, world, folder, rename):
    await synced(machine, folder)
    await world.client.store(world.key(f"{NEW}/private"), b"private")
    await rename(world, None)
    async with machine.running(waits) as state:
        assert not new_name(state.questions) and state.questions[0].deletes


async def test_a_file_that_is_stored_while_all_others_leave_does_not_spare_the_question(machine, world, folder):
    files = await synced(machine, folder, ["a", "b", "c"])
    await world.client.store(world.key(f"{NEW}/private"), b"private")
    async with machine.running(is_same):
        moving = asyncio.create_task(by_copy_and_deletion(world, None))
        await advance(0.5)
        write(folder / "letter", "homework")
        await moving
        assert (await advance_until(machine.state, waits)).questions[0].deletes
        assert on_disk(folder).keys() == {*files, "letter"} and list(await stored(world, OLD)) == ["letter"]
        machine.wish("remove")
        await advance_until(lambda: list(on_disk(folder)) == ["letter"])


@pytest.mark.parametrize("count", [2, 12])
async def test_a_folder_that_was_archived_and_then_emptied_on_purpose_is_emptied(
    machine, world, folder, tmp_path, count
):
    files = await synced(machine, folder, NAMES[:count])
    (other := tmp_path / "other").mkdir()
    await synchronise_key(world.client, other, Direction.BOTH, world.key(OLD), delete=True)
    assert (await world.run("cp", "-r", world.key(OLD), world.key(NEW)))[0] == 0
    for name in files:
        (other / name).unlink()
    await synchronise_key(world.client, other, Direction.BOTH, world.key(OLD), delete=True, confirmed=count)
    async with machine.running(lambda state: is_same(state) and not state.files):
        assert not on_disk(folder) and await stored(world, NEW) == files


async def test_an_interrupted_move_stops_the_sync_until_it_is_finished(machine, world, folder):
    files = await synced(machine, folder)
    await world.client.prepare_folder_copy(world.key(OLD), world.key(NEW), move=True, record=True)
    await world.client.move(world.key(f"{OLD}/jobs/1"), world.key(f"{NEW}/jobs/1"))
    write(folder / "jobs/1", "edited")
    async with machine.running(lambda state: world.key(NEW) in state.problem):
        await by_command(world, None)
        await advance_until(machine.state, waits)
        await follow(machine)
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == await stored(world, NEW) == files | {"jobs/1": b"edited"}


async def test_files_that_the_move_has_left_behind_are_not_taken_for_deleted(machine, world, folder):
    files = await synced(machine, folder)
    for name in NAMES[1:]:
        await world.client.move(world.key(f"{OLD}/{name}"), world.key(f"{NEW}/{name}"))
    await world.client.store(world.key(f"{OLD}/stray"), b"of another machine")
    async with machine.running(waits):
        await follow(machine)
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == await stored(world, NEW) == files


async def test_a_file_that_was_synced_between_the_copy_and_the_deletion_is_kept(machine, world, folder):
    files = await synced(machine, folder)
    for name, content in files.items():
        await world.client.store(world.key(f"{NEW}/{name}"), content)
    write(folder / "late", "late")
    async with machine.running(is_same):
        await world.client.remove(world.key(f"{OLD}/"), prefix=True)
        await advance_until(machine.state, waits)
        await follow(machine)
        await advance_until(machine.state, is_same)
    assert on_disk(folder) == await stored(world, NEW) == files | {"late": b"late"}


@pytest.mark.parametrize("answer", ["keep", "remove", "rename back"])
async def test_a_folder_can_keep_its_name(machine, world, folder, answer):
    files = await synced(machine, folder)
    await by_command(world, None)
    async with machine.running(waits):
        if answer == "rename back":
            await by_command(world, None, NEW, OLD)
        else:
            machine.wish(answer)
        await advance(70)
        await advance_until(machine.state, is_same)
        assert on_disk(folder) == await stored(world, OLD) == ({} if answer == "remove" else files)
        if answer == "keep":
            await world.client.remove(world.key(f"{NEW}/"), prefix=True)
            await by_command(world, None)
            await advance_until(machine.state, lambda state: new_name(state.questions))


async def test_a_folder_that_is_emptied_into_another_again_and_again_asks_once(machine, world, folder):
    await synced(machine, folder, ["a"], direction="down", delete=False)
    await by_command(world, None)
    async with machine.running(waits):
        machine.wish("keep")
        await advance_until(machine.state, is_same)
        for name in "bc":
            await world.client.store(world.key(f"{OLD}/{name}"), name.encode())
            await advance_until((folder / name).exists)
            await by_command(world, None)
    assert sorted(on_disk(folder)) == ["a", "b", "c"]


async def test_a_subfolder_that_moves_out_and_a_deletion_are_no_renames(machine, world, folder):
    await synced(machine, folder, [*(f"jobs/{number}" for number in range(12)), "a", "b", "c"])
    async with machine.running(is_same):
        await by_command(world, None, f"{OLD}/jobs", f"{NEW}/jobs")
        await advance_until(lambda: len(on_disk(folder)) == 3)
        for name in "abc":
            await world.client.store(world.key(f"{NEW}/{name}"), b"another content")
        await world.client.remove(world.key(f"{OLD}/"), prefix=True)
        assert not new_name((await advance_until(machine.state, waits)).questions)


async def test_the_command_that_adding_the_folder_again_advises_follows(world, folder, monkeypatch):
    monkeypatch.setattr(folder_service, "ensure_running", lambda: "")  # it would change the services of the tester
    monkeypatch.setenv("DFS_HOME", str(world.place / "home"))  # that of `World.run`
    machine = Machine(world, default_config_dir())
    await synced(machine, folder)
    await by_command(world, None)
    async with machine.running(waits):
        code, said = await world.run("folder", "add", str(folder), world.key(NEW))
        assert code == 2
        assert (await world.run(*shlex.split(said.partition("run: dfs-core ")[2])))[0] == 0
    assert load_folders()[0].key == world.key(NEW)


async def test_a_folder_does_not_follow_into_another_synced_folder(machine, world, folder, tmp_path):
    await synced(machine, folder)
    machine.add(tmp_path / "all", "all")
    await by_command(world, None, OLD, "all/old")
    async with machine.running(waits):
        with pytest.raises(InvalidInput, match="cannot follow"):
            await follow(machine)
    assert load_folders(machine.place)[0].key == world.key(OLD)
