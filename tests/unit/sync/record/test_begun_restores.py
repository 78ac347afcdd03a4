"""A download brings back the lost files of a synced directory. What it leaves out is not deleted, the rest not new."""

import asyncio
import contextlib
import shutil
from unittest.mock import patch

import pytest

from dfs_core.client import Client
from dfs_core.errors import FileUnusable, Unconfirmed
from dfs_core.sync.state.sync_base import SyncBase
from tests.soak.sync_model.commands import run_command
from tests.unit.client.conftest import fill, on_disk, write
from tests.unit.sync.test_folder_sync import BOTH, DOWN, UP, in_store, synchronise

FILES = {f"{name}/{number}" for name in ("Letters", "Music") for number in range(4)}
each_direction = pytest.mark.parametrize("direction", [UP, BOTH], ids=["up", "both"])
each_depth = pytest.mark.parametrize("depth", range(4), ids=["all keys", "above it", "the folder", "inside it"])


@pytest.fixture
def synced(world, folder):
    """The synced directory. `folder` stands for the top of the cluster."""
    fill(folder / world.key("k"), *FILES)
    return folder / world.key("k")


async def lose_music(world, synced, direction):
    await synchronise(world, synced, direction, delete=True)
    shutil.rmtree(synced / "Music")


async def download(world, folder, depth):
    key = "/".join([world.folder, "k", "Music"][:depth])
    await run_command(world.client, "retrieve", folder / key, key)


@contextlib.contextmanager
def interrupted():
    with (
        patch("dfs_core.sync.retrieve.run_concurrently", side_effect=asyncio.CancelledError),
        pytest.raises(asyncio.CancelledError),
    ):
        yield


async def assert_sync_removes_nothing(world, synced, direction):
    with contextlib.suppress(Unconfirmed):
        await synchronise(world, synced, direction, delete=True)
    assert (await in_store(world)).keys() == FILES


@each_direction
@each_depth
async def test_what_an_interrupted_download_has_not_restored_is_no_deletion(world, folder, synced, direction, depth):
    await lose_music(world, synced, direction)
    with interrupted():
        await download(world, folder, depth)
    await assert_sync_removes_nothing(world, synced, direction)
    await download(world, folder, depth)
    (synced / "Letters/0").unlink()
    assert (await synchronise(world, synced, direction, delete=True)).acts == ["remove Letters/0"]


@each_direction
async def test_what_an_interrupted_sync_has_not_restored_is_no_deletion(world, synced, direction):
    await lose_music(world, synced, direction)
    with interrupted():
        await synchronise(world, synced, DOWN)
    await assert_sync_removes_nothing(world, synced, direction)


@pytest.mark.parametrize("names", [("k/Music/*",), ("k/Music/0", "k/Music/1", "k/Music/2", "k/Music/3")])
async def test_what_a_get_of_several_files_has_not_restored_is_no_deletion(world, synced, names):
    sync = ("sync", str(synced), world.key("k"), "--both", "--delete")
    assert (await world.run(*sync))[0] == 0
    for path in (synced / "Music").iterdir():
        path.unlink()
    with patch.object(Client, "retrieve_path", side_effect=FileUnusable("0", "the disk is full")):
        code, output = await world.run("get", *map(world.key, names), "-o", f"{synced}/Music/")
    assert code and "the disk is full" in output
    assert (await world.run(*sync))[0] == 0
    assert on_disk(synced).keys() == FILES


@each_depth
@pytest.mark.parametrize("is_killed", [False, True], ids=["finished", "killed after its last file"])
async def test_a_restored_file_follows_later_changes_in_the_cluster(world, folder, synced, depth, is_killed):
    await lose_music(world, synced, BOTH)
    with patch.object(SyncBase, "end_changes") if is_killed else contextlib.nullcontext():
        await download(world, folder, depth)
    await world.client.remove(world.key("k/Music/0"), purge=True)
    await world.client.remove(world.key("k/Music/1"))
    write(synced / "Music/2", "edited")
    acts = (await synchronise(world, synced, BOTH, delete=True)).acts
    assert sorted(acts) == ["delete Music/0", "delete Music/1", "store Music/2"]


@each_direction
@each_depth
async def test_a_restored_file_can_be_deleted_before_the_next_sync(world, folder, synced, direction, depth):
    await lose_music(world, synced, direction)
    await download(world, folder, depth)
    (synced / "Music/0").unlink()
    assert (await synchronise(world, synced, direction, delete=True)).acts == ["remove Music/0"]


@pytest.mark.parametrize("is_linked", [False, True], ids=["to another place", "beside a symlink to it"])
async def test_a_download_that_does_not_reach_the_directory_undoes_no_deletion(world, synced, tmp_path, is_linked):
    await synchronise(world, synced, BOTH, delete=True)
    (synced / "Letters/0").unlink()
    (target := tmp_path / "copy").mkdir()
    if is_linked:
        (target / "k").symlink_to(synced)
    with interrupted():
        await run_command(world.client, "retrieve", target, world.folder)
    assert (await synchronise(world, synced, BOTH, delete=True)).acts == ["remove Letters/0"]


@pytest.mark.parametrize(
    "name", ["x" * 300, f"{'x' * 300}/file", "cafe\u0301"], ids=["long", "long folder", "decomposed"]
)
async def test_a_download_undoes_no_purge_of_a_file_that_has_another_name_on_disk(world, folder, synced, name):
    key = world.key(f"k/{name}")
    await world.client.store(key, b"private")
    await synchronise(world, synced, BOTH, delete=True)
    await download(world, folder, 2)
    await world.client.remove(key, purge=True)
    await synchronise(world, synced, BOTH, delete=True)
    assert (await in_store(world)).keys() == on_disk(synced).keys() == FILES
