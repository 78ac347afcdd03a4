"""A repeated `store -r` notices every change on either side, whatever the client has recorded of earlier runs."""

import os
import shutil
import sqlite3
import stat
from contextlib import closing
from pathlib import Path
from unittest.mock import MagicMock, patch

import pytest
from blake3 import blake3

from dfs_core.client import root_of, store_roots
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.tree import STATE_DIR, SYNC_BASE_NAME
from dfs_core.encoding.control_messages import ListKeys, RetrieveFile
from dfs_core.encoding.sync_checkpoint_messages import GetSyncCheckpoint, SyncCheckpointFound
from dfs_core.sync.state import stat_cache
from dfs_core.sync.store import store_chosen
from tests.unit.client.conftest import write

WHEN_NS = 10**18
FILE_MODE, LINK_MODE = stat.S_IFREG | 0o644, stat.S_IFLNK | 0o777
FOLDER = folder_key("a")


def link(path, text):
    path.unlink(missing_ok=True)
    path.symlink_to(text)
    os.utime(path, ns=(WHEN_NS, WHEN_NS), follow_symlinks=False)


def rewrite(path, data, when_ns=WHEN_NS):
    """Write a file, so that it has a new ctime even if the clock of the file system is coarse."""
    before = path.lstat().st_ctime_ns if path.exists() else 0
    while write(path, data, when_ns=when_ns).lstat().st_ctime_ns == before:
        pass


def make_tree(folder):
    for name, data in (("a/file", b"red"), ("b/file", b"tan")):
        rewrite(folder / name, data)
        (folder / name).chmod(0o644)
    link(folder / "link", "red")
    for path, mode in ((folder, 0o755), (folder / "a", 0o775), (folder / "b", 0o775)):
        path.chmod(mode)


def link_becomes_file(folder):
    (folder / "link").unlink()
    rewrite(folder / "link", b"red")


def link_gets_other_target(folder):
    link(folder / "new", "tan")  # while the old one exists, so that it has another inode
    (folder / "new").replace(folder / "link")


def file_becomes_directory(folder):
    (folder / "a/file").unlink()
    (folder / "a/file").mkdir()


def swap_directories(folder):
    for old, new in ("ac", "ba", "cb"):
        (folder / old).rename(folder / new)


LOCAL_CHANGES = {
    "nothing": (lambda folder: None, []),
    "only the ctime": (lambda folder: rewrite(folder / "a/file", b"red"), []),
    "size": (lambda folder: rewrite(folder / "a/file", b"green"), ["a/file"]),
    "mtime": (lambda folder: rewrite(folder / "a/file", b"red", WHEN_NS + 1), ["a/file"]),
    "content and mtime": (lambda folder: rewrite(folder / "a/file", b"sky", WHEN_NS + 1), ["a/file"]),
    "only the content": (lambda folder: rewrite(folder / "a/file", b"sky"), ["a/file"]),
    "mode": (lambda folder: (rewrite(folder / "a/file", b"red"), (folder / "a/file").chmod(0o600)), ["a/file"]),
    "mode of a directory": (lambda folder: (folder / "a").chmod(0o755), [FOLDER]),
    "new file": (lambda folder: write(folder / "a/new"), ["a/new"]),
    "target of a symlink": (link_gets_other_target, ["link"]),
    "symlink to file": (link_becomes_file, ["link"]),
    "file to symlink": (lambda folder: link(folder / "a/file", "red"), ["a/file"]),
    "file to directory": (file_becomes_directory, [folder_key("a/file")]),
    "swapped directories": (swap_directories, ["a/file", "b/file"]),
}
# Another client stores (name, content, mtime, mode), or removes the name.
STORED_CHANGES = {
    "the same again": (("a/file", b"red", WHEN_NS, FILE_MODE), []),
    "only the content": (("a/file", b"sky", WHEN_NS, FILE_MODE), ["a/file"]),
    "mtime": (("a/file", b"red", WHEN_NS + 10**10, FILE_MODE), ["a/file"]),
    "mode": (("a/file", b"red", WHEN_NS, stat.S_IFREG | 0o600), ["a/file"]),
    "file to symlink": (("a/file", b"red", WHEN_NS, LINK_MODE), ["a/file"]),
    "target of a symlink": (("link", b"tan", WHEN_NS, LINK_MODE), ["link"]),
    "mode of a directory": ((FOLDER, b"", WHEN_NS, stat.S_IFDIR | 0o700), [FOLDER]),
    "removed file": (("a/file",), ["a/file"]),
    "removed folder entry": ((FOLDER,), [FOLDER]),
}


async def upload(world, folder):
    """Run `store -r`, and return the names that it has stored."""
    watcher = MagicMock()
    await store_chosen(
        world.client, root_of(folder, key=world.key("k"), recursive=True), watcher, None, keep_links=True
    )
    assert not watcher.failed.called
    for found, entry in (call.args for call in watcher.unchanged.call_args_list):
        assert entry.hash == blake3(await world.client.retrieve(found.key)).hexdigest()
    calls = watcher.stored.call_args_list + watcher.stored_folder.call_args_list
    return sorted(call.args[0].key.removeprefix(world.key("k/")) for call in calls)


@pytest.fixture(params=["old files", "new files", "no sync base", "no stat cache"])
def first_upload(request, world, folder, own_record, monkeypatch):
    """`await first_upload()` stores a tree, and leaves the client's records in one of their possible states."""
    if request.param != "new files":
        monkeypatch.setattr(stat_cache, "SETTLE_S", 0)

    async def run():
        make_tree(folder)
        assert await upload(world, folder) == sorted(["a/file", FOLDER, "b/file", folder_key("b"), "link"])
        if request.param == "no sync base":
            shutil.rmtree(own_record.with_name("sync"))
        if request.param == "no stat cache":
            own_record.unlink()

    return run


@pytest.mark.parametrize(("change", "stored"), LOCAL_CHANGES.values(), ids=LOCAL_CHANGES)
async def test_a_local_change_is_stored_once(world, folder, first_upload, change, stored):
    await first_upload()
    change(folder)
    assert await upload(world, folder) == stored
    assert await upload(world, folder) == []


@pytest.mark.parametrize(("change", "stored"), STORED_CHANGES.values(), ids=STORED_CHANGES)
async def test_a_change_by_another_client_is_replaced_once(world, folder, first_upload, change, stored):
    await first_upload()
    key = world.key(f"k/{change[0]}")
    if change[1:]:
        await world.client.store(key, change[1], mtime_ns=change[2], mode=change[3])
    else:
        await world.client.remove(key)
    assert await upload(world, folder) == stored
    assert await upload(world, folder) == []


async def test_swapped_files_that_differ_only_in_inode_and_content_are_stored(world, folder, first_upload):
    """Files that were written in one clock tick have the same ctime. Renaming their directories keeps it."""

    def in_one_tick(call):
        def with_same_ctime(*arguments, **named):
            real = call(*arguments, **named)
            fields = {name: getattr(real, name) for name in dir(real) if name.endswith(("_ns", "blocks", "blksize"))}
            return os.stat_result(real, fields | {"st_ctime_ns": WHEN_NS}) if real.st_mtime_ns == WHEN_NS else real

        return with_same_ctime

    with patch.multiple(os, stat=in_one_tick(os.stat), fstat=in_one_tick(os.fstat)):
        await first_upload()
        swap_directories(folder)
        assert await upload(world, folder) == ["a/file", "b/file"]


async def test_the_node_is_not_asked_for_hashes_that_the_client_has_recorded(world, folder):
    """It would have to decrypt the metadata of each file."""
    make_tree(folder)
    await upload(world, folder)
    world.requests.clear()
    await store_chosen(
        world.client, root_of(folder, key=world.key("k"), recursive=True), MagicMock(), None, keep_links=True
    )
    assert not [request for request in world.asked(ListKeys) if request.hashes] + world.asked(RetrieveFile)


@pytest.mark.parametrize("count", [2, 150], ids=["looked up", "listed"])
async def test_recorded_hashes_do_not_count_if_the_node_may_have_reused_their_version_numbers(world, folder, count):
    """A node whose disk was restored from an image has an earlier checkpoint, and other files under later numbers."""
    for number in range(count):
        rewrite(folder / str(number), b"red")
    stored = await upload(world, folder)
    for name in stored:
        rewrite(folder / name, b"tan")
    (base,) = (Path(os.environ["DFS_HOME"]) / STATE_DIR).glob(f"sync/*/{SYNC_BASE_NAME}")
    with closing(sqlite3.connect(base)) as database, database:
        database.execute("UPDATE stored SET hash = ?", [blake3(b"tan").hexdigest()])
    world.answers[GetSyncCheckpoint] = SyncCheckpointFound(0)
    assert await upload(world, folder) == stored
    assert await upload(world, folder) == []


async def test_the_watcher_of_store_roots_gets_the_attributes_of_an_unchanged_file(world, folder):
    (folder / "note").write_text("tea")
    facts = (folder / "note").stat()
    alike = {"mtime_ns": facts.st_mtime_ns, "mode": facts.st_mode & 0o777}
    await world.client.store(world.key("k/note"), b"tea", attributes={"colour": "green"}, **alike)
    root, watcher = root_of(folder, key=world.key("k"), recursive=True), MagicMock()
    await store_roots(world.client, root, MagicMock())
    await store_roots(world.client, root, watcher)
    _, entry = watcher.unchanged.call_args.args
    assert entry.attributes == {"colour": "green"}
