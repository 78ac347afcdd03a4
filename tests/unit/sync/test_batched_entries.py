"""Symlinks and directories travel in batches, and each of them still has a result of its own."""

import stat
from unittest.mock import MagicMock, patch

import pytest

from dfs_core.client import IfExists, retrieve_folder, root_of, store_roots
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.encoding.control_messages import (
    FilesRetrieved,
    RetrieveFile,
    RetrieveFiles,
    SmallContent,
    StoreFile,
    StoreFiles,
)
from dfs_core.errors import FileThere, InvalidInput, VersionChanged
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.util.traffic_meter import TrafficMeter
from tests.unit.client.conftest import Watcher, write

COUNT = 10


def make_tree(folder):
    for number in range(COUNT):
        write(folder / f"d{number}/file", b"abc")
        (folder / f"d{number}/link").symlink_to("file")
        (folder / f"d{number}/empty").mkdir()
        (folder / f"d{number}").chmod((0o775, 0o755, 0o700)[number % 3])


def described(folder):
    return {
        path.relative_to(folder): (path.lstat().st_mode, path.is_symlink() and path.readlink())
        for path in folder.rglob("*")
    }


async def put(world, folder):
    root = root_of(folder, key=world.key("k"), recursive=True)
    await store_roots(world.client, root, watcher := Watcher(), keep_links=True)
    return watcher


async def get(world, folder):
    await retrieve_folder(world.client, world.key("k"), folder, watcher := Watcher(), if_exists=IfExists.FAIL)
    return watcher


def sync(direction):
    async def run(world, folder):
        options = SyncOptions(sync_policy(direction, keep_links=True))
        await Synchroniser(world.client, folder, world.key("k"), options, watcher := Watcher()).run()
        return watcher

    return run


@pytest.mark.parametrize(
    ("up", "down"),
    [(put, get), (sync(Direction.UP), sync(Direction.DOWN)), (sync(Direction.BOTH), sync(Direction.BOTH))],
    ids=["put and get", "sync", "sync --both"],
)
async def test_a_tree_needs_no_request_for_a_single_entry(world, folder, tmp_path, up, down):
    make_tree(folder)
    sent = await up(world, folder)
    (tmp_path / "copy").mkdir()
    received = await down(world, tmp_path / "copy")
    assert described(tmp_path / "copy") == described(folder)
    assert sent.problems == received.problems == []
    assert len(sent.done) == len(received.done + received.came) == 2 * COUNT
    assert sent.bytes == COUNT * len("abc" + "file")
    assert not world.asked(StoreFile) + world.asked(RetrieveFile)
    assert len(world.asked(StoreFiles)) == 2
    assert len(world.asked(RetrieveFiles)) <= 4
    keys = [file.key for request in world.asked(StoreFiles) for file in request.files]
    assert folder_key(world.key("k/d1")) not in keys  # its files and its mode imply it


async def test_entries_that_another_client_stores_meanwhile_are_not_replaced_by_a_sync(world, folder):
    make_tree(folder)
    theirs = {world.key("k/d0/link"): (b"theirs", stat.S_IFLNK | 0o777), folder_key(world.key("k/d0")): (b"", 0o40750)}

    async def store_theirs():
        for key, (data, mode) in theirs.items():
            await world.client.store(key, data, mode=mode)

    world.meanwhile[StoreFiles] = store_theirs
    options, watcher = SyncOptions(sync_policy(Direction.BOTH, keep_links=True)), MagicMock()
    await Synchroniser(world.client, folder, world.key("k"), options, watcher).run()
    assert (await world.client.stat(folder_key(world.key("k/d0")))).entry.mode == 0o40750
    assert await world.client.retrieve(world.key("k/d0/link")) == b"theirs"
    assert all(isinstance(call.args[0].error, VersionChanged) for call in watcher.failed.call_args_list)
    assert await world.client.retrieve(world.key("k/d1/link")) == b"file"


async def test_an_entry_that_cannot_be_created_fails_alone(world, folder, tmp_path):
    make_tree(folder)
    await put(world, folder)
    await world.client.store(world.key("k/long"), b"x" * 5000, mode=stat.S_IFLNK | 0o777)
    copy = tmp_path / "copy"
    write(copy / "d0/empty")
    write(copy / "d1/link")
    (copy / "d2").symlink_to(tmp_path / "elsewhere")
    problems = {one.name.removeprefix(world.key("k/")): one.error for one in (await get(world, copy)).problems}
    assert sorted(problems) == ["d0/empty", "d1/link", "d2", "d2/empty", "d2/file", "d2/link", "long"]
    assert isinstance(problems["d0/empty"], FileThere)
    assert isinstance(problems["d2/link"], InvalidInput)
    assert described(copy / "d3") == described(folder / "d3")


async def test_a_symlink_that_its_batch_lacks_is_fetched_alone(world, folder, tmp_path):
    make_tree(folder)
    await put(world, folder)
    world.changes[FilesRetrieved] = lambda reply: FilesRetrieved([SmallContent()] * len(reply.contents))
    assert (await get(world, tmp_path / "copy")).problems == []
    assert described(tmp_path / "copy") == described(folder)


async def test_a_batch_that_ends_with_a_folder_entry_counts_as_traffic_of_its_last_file(world, folder):
    write(folder / "a")
    folder.chmod(0o775)
    with patch.object(TrafficMeter, "count", autospec=True) as count:
        await put(world, folder)
    assert {call.args[4] for call in count.call_args_list} == {world.key("k/a")}
