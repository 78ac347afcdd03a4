"""Files with the same size and times, as an archive leaves them, are told apart after any rename."""

import contextlib
import os
import shutil
import sqlite3
from unittest.mock import patch

import pytest

from dfs_core.client import IfExists
from dfs_core.client.local_files.atomic_file_swap import exchange
from dfs_core.client.tree import SYNC_BASE_NAME
from dfs_core.sync import batch_listing_and_hashing as hashing
from dfs_core.sync.change_detection import KnownFile
from dfs_core.sync.observe import observation
from dfs_core.sync.state import stat_cache
from dfs_core.sync.sync import Synchroniser
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance
from tests.unit.client.conftest import Watcher, on_disk, retrieve_all, store_all, write

from .test_change_detection import check
from .test_folder_sync import BOTH, DOWN, UP, in_store, sync_options, synchronise

NAMES = ["a/d/f", "b/d/f", "c/d/f"]
RENAMES = {
    "swapped files": [("a/d/f", "x"), ("b/d/f", "a/d/f"), ("x", "b/d/f")],
    "swapped directories": [("a/d", "x"), ("b/d", "a/d"), ("x", "b/d")],
    "rotated parents": [("a", "x"), ("b", "a"), ("c", "b"), ("x", "c")],
    "a file over another": [("a/d/f", "b/d/f")],
    "a directory in the place of another": [("b", "../away"), ("a", "b")],
}
each_rename = pytest.mark.parametrize("renames", RENAMES.values(), ids=RENAMES)


@pytest.fixture(autouse=True)
def lookalikes(folder, monkeypatch):
    """Files whose ctimes are trusted at once, and are equal unless the file system has too fine a clock."""
    monkeypatch.setattr(KnownFile, "known_at", lambda self, *_: self)
    monkeypatch.setattr(stat_cache, "SETTLE_S", 0)
    paths = [write(folder / name, name) for name in NAMES]
    for _ in range(100):
        for path in paths * 2:  # Linux gives the first change after a `stat` a finer time
            os.utime(path, ns=(10**18, 10**18))
        if len({path.stat().st_ctime_ns for path in paths}) == 1:
            return


def rename(folder, renames):
    for old, new in renames:
        (folder / old).rename(folder / new)


@each_rename
@pytest.mark.parametrize("direction", [None, UP, BOTH, DOWN], ids=["put -r", "up", "both", "down"])
async def test_a_rename_on_disk_is_noticed(world, folder, renames, direction):
    await store_all(world, folder)
    await synchronise(world, folder, BOTH)
    before = on_disk(folder)
    rename(folder, renames)
    wanted = before if direction is DOWN else on_disk(folder)
    differing = (await check(world.client, folder, world.key("k"))).differs.call_args_list
    assert world.key("k/b/d/f") in [call.args[0].key for call in differing]
    await (synchronise(world, folder, direction, delete=True) if direction else store_all(world, folder))
    assert wanted.items() <= (await in_store(world)).items()
    assert wanted.items() <= on_disk(folder).items()


@pytest.mark.parametrize("direction", [None, BOTH, DOWN], ids=["get -r", "both", "down"])
async def test_a_swap_in_the_cluster_is_noticed(world, folder, direction):
    await synchronise(world, folder, BOTH)
    for old, new in RENAMES["swapped files"]:
        await world.client.move(world.key(f"k/{old}"), world.key(f"k/{new}"))
    await (synchronise(world, folder, direction) if direction else retrieve_all(world, folder, IfExists.REPLACE))
    assert on_disk(folder) == await in_store(world)
    assert (folder / "a/d/f").read_text() == "b/d/f"


async def test_a_disk_without_ctimes_reads_the_files_of_swapped_directories(world, folder, monkeypatch):
    monkeypatch.setattr(observation, "devices_without_ctime", lambda _: {folder.stat().st_dev})
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(), Watcher())
    await sync.run()
    rename(folder, RENAMES["swapped directories"])
    events = [world.key("k/a/d"), world.key("k/b/d")]
    await sync.run(events, events)
    assert await in_store(world) == on_disk(folder)


async def test_a_swap_before_the_upgrade_is_made_up_for(world, folder, own_record):
    await synchronise(world, folder)
    rename(folder, RENAMES["swapped directories"])
    with contextlib.closing(sqlite3.connect(next(own_record.parent.rglob(SYNC_BASE_NAME)))) as base:
        base.execute("DROP TABLE inodes")
    assert (await synchronise(world, folder)).acts == ["store a/d/f", "store b/d/f"]


async def test_a_copied_tree_is_read_once_and_not_uploaded(world, folder):
    await synchronise(world, folder, BOTH)
    shutil.copytree(folder.rename(folder.with_name("old")), folder)
    for is_read in (True, False):
        with patch.object(hashing, "open_found_blocking", wraps=hashing.open_found_blocking) as opened:
            assert (await synchronise(world, folder, BOTH, delete=True)).acts == []
        assert opened.called == is_read


@pytest.mark.needs("linux")
async def test_the_service_follows_an_atomic_swap_and_keeps_watching(world, folder, tmp_path):
    machine = Machine(world, tmp_path / "list")
    machine.add(folder)
    async with machine.running(lambda state: state.state == "same"):
        assert exchange(folder / "a", folder / "b")
        await advance(5)
        assert await in_store(world) == on_disk(folder)
        for name in NAMES:
            write(folder / name, "edited")
        await advance(10)
        assert await in_store(world) == on_disk(folder)
