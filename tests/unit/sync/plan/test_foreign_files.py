"""A backup asks before it removes what others have stored."""

import errno
import os
import shutil
from unittest.mock import patch

import pytest

from dfs_core.client import Client
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.errors import Unconfirmed
from dfs_core.sync.record.recorder import Recorder
from dfs_core.sync.state import state_file
from dfs_core.sync.sync import Synchroniser
from tests.soak.sync_model.commands import run_command
from tests.support.lost_cluster import LostCluster
from tests.unit.client.conftest import Watcher, fill, on_disk, refusing, write
from tests.unit.sync.test_folder_sync import UP, in_store, put, sync_options, synchronise, synchronise_key

OWN = [".ssh/key", *(f"{name}/{number}" for name in ("Documents", "Pictures") for number in range(8))]
TAKEN_NS = 1_500_000_000 * 10**9


@pytest.fixture
def night(world, folder):
    fill(folder, *OWN)

    async def night(home=folder, **options):
        return await synchronise(world, home, delete=True, **options)

    return night


@pytest.mark.parametrize(("photos", "max_delete"), [(1, None), (1, 100), (80, None)])
async def test_foreign_files_wait_while_the_own_changes_go_on(world, folder, night, photos, max_delete):
    await night()
    foreign = {f"phone {number % 2}/{number}": b"photo" for number in range(photos)}
    for name, content in foreign.items():
        await put(world, name, content)
    for day in range(2):
        write(folder / ".ssh/key", f"day {day}")
        (folder / f"Documents/{day}").unlink()
        with pytest.raises(Unconfirmed, match=r"phone 0/0.*did not come from this directory.*once with --yes") as asked:
            await night(max_delete=max_delete)
        assert await in_store(world) == on_disk(folder) | foreign
    await night(confirmed=asked.value.count)
    assert await in_store(world) == on_disk(folder)


LOOKALIKES = {
    "a copy under another name": ("phone/1", lambda home: write(home / "copy", "photo", when_ns=TAKEN_NS)),
    "a file in the place of its folder": ("phone/1", lambda home: write(home / "phone")),
    "a deleted file that it had replaced": ("Documents/0", lambda home: (home / "Documents/0").unlink()),
}


@pytest.mark.parametrize("case", LOOKALIKES)
async def test_no_local_change_explains_away_a_foreign_file(world, folder, night, case):
    name, change = LOOKALIKES[case]
    await night()
    await put(world, name, b"photo", mtime_ns=TAKEN_NS, mode=(folder / OWN[0]).stat().st_mode & 0o777)
    change(folder)
    with pytest.raises(Unconfirmed, match=name):
        await night()
    assert (await in_store(world))[name] == b"photo"


async def test_a_question_about_own_files_names_the_foreign_ones_too(world, folder, night):
    await night()
    await put(world, "phone/1", b"photo")
    for name in ("Documents", "Pictures"):
        shutil.rmtree(folder / name)
    with pytest.raises(Unconfirmed, match=r"lacks 17 files.*1 file \(phone/1\) in .* did not come"):
        await night()


async def test_the_empty_folder_of_a_device_stays_without_a_question(world, folder, night):
    (folder / "own").mkdir()
    await night()
    await put(world, folder_key("phone"), b"")
    (folder / "own").rmdir()
    await night()
    listed = {entry.key for entry in (await world.client.page_keys(world.key("k/"), folders=True)).entries}
    assert [folder_key(world.key(f"k/{name}")) in listed for name in ("phone", "own")] == [True, False]


async def test_a_new_account_replaces_nothing_while_it_waits_and_continues_after_the_restore(world, folder, night):
    await night()
    new = folder.with_name("new")
    write(new / ".ssh/key", "fresh")
    for day in (b"monday", b"tuesday"):
        write(new / "diary", day)
        with pytest.raises(Unconfirmed, match=r"lacks 16 files .*upload of 1 file \(\.ssh/key\) waits"):
            await night(new)
        assert await in_store(world) == on_disk(folder) | {"diary": day}
    await run_command(world.client, "retrieve --replace", new, world.key("k"))
    assert (await night(new)).acts == []
    (new / "Documents/0").unlink()
    done = await night(new)
    assert (done.acts, done.notes) == (["remove Documents/0"], [])


async def test_a_continuous_backup_replaces_no_foreign_file_while_it_waits(world, folder, night):
    await night()
    for name in ("phone/1", "list"):
        await put(world, name, b"foreign")
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(delete=True), Watcher())
    for only in ([], [world.key("k/list")]):
        with pytest.raises(Unconfirmed):
            await sync.run(only)
        write(folder / "list")
    assert (await in_store(world))["list"] == b"foreign"


@pytest.mark.parametrize("command", ["sync", "put -r", "put"])
async def test_a_file_stored_by_hand_from_this_directory_is_not_foreign(world, folder, night, command, monkeypatch):
    monkeypatch.setitem(world.variables, "DFS_HOME", os.environ["DFS_HOME"])
    await night()
    photo = write(folder / "Pictures/new")
    elsewhere = write(folder.with_name("Pictures") / "other")
    for path in (photo, elsewhere):
        source = path if command == "put" else path.parent
        key = world.key(f"k/Pictures/{path.name}" if command == "put" else "k/Pictures")
        words = (str(source), key) if command == "sync" else (str(source), "--key", key)
        assert (await world.run(*command.split(), *words))[0] == 0
    photo.unlink()
    with pytest.raises(Unconfirmed, match=r": 1 file \(Pictures/other\)"):
        await night()
    assert "Pictures/new" not in await in_store(world)


async def test_a_restored_file_is_foreign_only_if_it_was_before(world, folder, night):
    await night()
    await put(world, "phone/1", b"photo")
    with pytest.raises(Unconfirmed, match="did not come"):
        await night()
    (folder / "Documents/0").unlink()
    await night(confirmed=2)
    (folder / "Documents/1").unlink()
    await night()
    for name in ("phone/1", "Documents/1"):
        await world.client.restore(world.key(f"k/{name}"))
    with pytest.raises(Unconfirmed, match=r": 1 file \(phone/1\)"):
        await night()


async def test_a_backup_repeats_the_removals_that_a_disaster_has_undone(tmp_path, folder):
    async def night():
        async with Client.connect(str(cluster.full.ready_line["control"])) as client:
            return await synchronise_key(client, folder, UP, "k", delete=True)

    fill(folder, *OWN)
    async with LostCluster(tmp_path) as cluster:
        await night()
        await cluster.take_snapshot()
        write(folder / "Documents/0", "edited")
        await night()
        (folder / "Documents/0").unlink()
        (folder / "Documents/1").rename(folder / "renamed")
        await night()
        await cluster.come_back()
        assert (await night()).acts == ["remove Documents/0", "rename renamed"]


async def test_the_uploads_of_a_killed_backup_are_its_own(folder, night):
    await night()
    fill(folder, "download.part")
    with patch.object(Recorder, "save"):
        await night()
    (folder / "download.part").unlink()
    assert (await night()).acts == ["remove download.part"]


async def test_a_backup_whose_state_is_on_a_full_disk_removes_nothing(world, folder, night, monkeypatch):
    await night()
    await put(world, "phone/1", b"photo")
    write(folder / ".ssh/key", "changed")
    monkeypatch.setattr(state_file.sqlite3, "connect", refusing(errno.ENOSPC))
    done = await night()
    assert done.acts == ["store .ssh/key"]
    assert "cannot read the sync state" in done.notes[0]
