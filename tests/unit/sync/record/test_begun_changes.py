"""Killed syncs, in cases that `tests/soak/sync_model/interruptions.py` does not have."""

import asyncio
from pathlib import Path
from unittest.mock import patch

import pytest

from dfs_core.disk.mounts import Mount
from dfs_core.sync.execute import executor
from dfs_core.sync.plan import missing_disks
from dfs_core.sync.record.recorder import Recorder
from tests.support.case_insensitive import ignore_case
from tests.unit.client.conftest import fill, on_disk, write
from tests.unit.sync.test_folder_sync import BOTH, DOWN, in_store, put, synchronise
from tests.unit.sync.test_three_way_sync import both


async def killed(world, folder, direction=BOTH):
    """Run a sync that is killed a second after its last step."""

    async def kill(*_):
        await asyncio.sleep(1)
        raise InterruptedError

    with (
        patch.object(executor, "restore_real_names", kill),
        patch.object(Recorder, "save"),
        pytest.raises(InterruptedError),
    ):
        await synchronise(world, folder, direction, delete=True)


async def synced(world, folder):
    fill(folder, "a", "other", "more")
    await both(world, folder)


@pytest.mark.parametrize("change", ["upload", "rename", "download", "one-way download"])
async def test_a_file_that_is_purged_after_a_kill_is_deleted(world, folder, change):
    await synced(world, folder)
    if change == "upload":
        write(folder / "new", "private")
    elif change == "rename":
        (folder / "a").rename(folder / "new")
    else:
        await put(world, "new", b"private")
    direction = DOWN if change == "one-way download" else BOTH
    await killed(world, folder, direction)
    await world.client.remove(world.key("k/new"), purge=True)
    assert (await synchronise(world, folder, direction, delete=True)).acts == ["delete new"]


async def test_a_record_does_not_count_for_another_content_of_the_same_size(world, folder):
    await synced(world, folder)
    await put(world, "new", b"theirs")
    await killed(world, folder)
    write(folder / "new", "my own")
    await world.client.remove(world.key("k/new"), purge=True)
    assert await both(world, folder) == ["store new"]


async def test_a_file_that_is_put_back_is_not_taken_for_its_earlier_version(world, folder):
    await synced(world, folder)
    (folder / "a").rename(folder.with_name("trash"))
    await both(world, folder)
    folder.with_name("trash").rename(folder / "a")
    record = Recorder.uploads_commit

    def record_and_stop(*arguments):
        record(*arguments)
        raise RuntimeError

    with patch.object(Recorder, "uploads_commit", record_and_stop), pytest.raises(RuntimeError):
        await both(world, folder)
    assert await both(world, folder) == ["store a"]


async def test_a_change_of_case_can_be_undone_after_a_kill(world, folder, monkeypatch):
    await synced(world, folder)
    ignore_case(folder, monkeypatch)
    await world.client.move(world.key("k/a"), world.key("k/A"))
    await killed(world, folder)
    await world.client.move(world.key("k/A"), world.key("k/a"))
    await both(world, folder)
    assert on_disk(folder) == await in_store(world) == {"a": b"a", "other": b"other", "more": b"more"}


async def test_the_records_of_an_unmounted_disk_wait_for_it(world, folder, monkeypatch):
    mounts = [Mount(Path("/"), ""), Mount(folder / "disk", "")]
    monkeypatch.setattr(missing_disks, "mounts_of", lambda _: mounts)
    fill(folder, "disk/a", "other", "more")
    await both(world, folder)
    await put(world, "disk/new", b"private")
    await killed(world, folder)
    await world.client.remove(world.key("k/disk/new"))
    (folder / "disk").rename(folder.with_name("disk"))
    disk = mounts.pop()
    await synchronise(world, folder, BOTH, delete=True)
    folder.with_name("disk").rename(folder / "disk")
    mounts.append(disk)
    assert await both(world, folder) == ["delete disk/new"]
