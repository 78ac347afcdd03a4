"""Cases that the model test (tests/soak/sync_model) has found, each in its smallest form."""

import contextlib
import os
import shutil
import sqlite3
from functools import partial
from unittest.mock import patch

import pytest

from dfs_core.client.api.client import Client
from dfs_core.client.filename_key_mapping import folder_key
from dfs_core.client.local_files.partial_files import Afterwards
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.encoding.control_messages import RetrieveFile
from dfs_core.encoding.sync_checkpoint_messages import GetSyncCheckpoint
from dfs_core.errors import FileUnusable, IntegrityError, Unconfirmed
from dfs_core.sync.sync import Synchroniser
from tests.support.case_insensitive import ignore_case
from tests.unit.client.conftest import Watcher, fill, on_disk, write

from .plan.test_comparison_scope import LONG, SUBSTITUTE, after_events
from .test_folder_sync import BOTH, in_store, put, sync_options, synchronise
from .test_ignore_file_sync import Machine
from .test_three_way_sync import both, modes, other  # noqa: F401 - a fixture


@contextlib.contextmanager
def full_after_opening():
    """Let SQLite open its files, and then fail to change their rows."""

    class Full(sqlite3.Connection):
        def executemany(self, *_):
            raise sqlite3.OperationalError("database or disk is full")

    with patch.object(sqlite3, "connect", partial(sqlite3.connect, factory=Full)):
        yield


async def test_a_sync_that_cannot_open_its_base_brings_no_deleted_file_back(world, folder):
    fill(folder, "deleted here", "deleted there", "other", "more")
    await both(world, folder)
    (folder / "deleted here").unlink()
    await world.client.remove(world.key("k/deleted there"))
    full = sqlite3.OperationalError("disk I/O error")
    with patch.object(sqlite3, "connect", side_effect=full), pytest.raises(FileUnusable, match="sync state"):
        await synchronise(world, folder, BOTH, delete=True)
    await both(world, folder)
    assert on_disk(folder) == await in_store(world) == {"other": b"other", "more": b"more"}


async def test_results_that_a_full_disk_refused_are_saved_later(world, folder):
    fill(folder, "other", "more")
    await both(world, folder)
    await put(world, "last", b"it fills the disk")
    with full_after_opening():
        await synchronise(world, folder, BOTH, delete=True)
    assert "last" in on_disk(folder)
    await world.client.remove(world.key("k/last"))
    assert await both(world, folder) == ["delete last"]


async def test_a_file_takes_the_name_of_a_directory_whose_content_was_moved(world, folder, other):  # noqa: F811
    fill(folder, "d/a", "other")
    await both(world, folder, other)
    (folder / "d/a").rename(folder / "a")
    (folder / "d").rmdir()
    write(folder / "d", "file")
    await both(world, folder, other, folder)
    assert on_disk(folder) == on_disk(other) == {"a": b"d/a", "d": b"file", "other": b"other"}


async def test_a_file_and_a_folder_with_one_name_keep_their_keys(world, folder):
    await put(world, "d", b"file")
    await both(world, folder)
    for name in ("d/a", "d/b"):
        await put(world, name, name.encode())
        await both(world, folder)
    assert await in_store(world) == {"d": b"file", "d/a": b"d/a", "d/b": b"d/b"}
    assert on_disk(folder) == {substitute_name("d"): b"file", "d/a": b"d/a", "d/b": b"d/b"}


@pytest.mark.parametrize(
    ("name", "local", "between"),
    [
        ("a", "a", "d/a"),
        ("\xe9", "e\u0301", "d/a"),
        ("e\u0301", "\xe9", "d/a"),
        ("d", substitute_name("d"), "a"),
        ("a", "a", "A"),
    ],
    ids=["ASCII", "decomposed", "composed", "substitute", "case"],
)
async def test_a_file_that_is_renamed_and_renamed_back_stays(world, folder, monkeypatch, name, local, between):
    for key in (name, "d/b", "other"):
        await put(world, key, key.encode())
    await both(world, folder)
    if name != "d":
        (folder / name).rename(folder / local)
    if between == "A":
        ignore_case(folder, monkeypatch)
    await both(world, folder)
    assert local in on_disk(folder)
    before = await in_store(world)
    for old, new in ((name, between), (between, name)):
        await world.client.move(world.key(f"k/{old}"), world.key(f"k/{new}"))
        await both(world, folder)
    assert await in_store(world) == before
    assert sorted(on_disk(folder).values()) == sorted(before.values())


async def test_a_file_stays_that_an_interrupted_sync_has_renamed(world, folder):
    fill(folder, "a", "other")
    await both(world, folder)
    await world.client.move(world.key("k/a"), world.key("k/b"))
    with patch.object(Afterwards, "named", side_effect=RuntimeError), pytest.raises(RuntimeError):
        await both(world, folder)
    await world.client.move(world.key("k/b"), world.key("k/a"))
    await both(world, folder)
    assert on_disk(folder)["a"] == (await in_store(world))["a"] == b"a"


async def touched_elsewhere(world, folder, other):  # noqa: F811
    fill(folder, "a", "other", "more")
    await both(world, folder, other)
    os.utime(other / "a", ns=(2 * 10**18, 2 * 10**18))
    await both(world, other)


async def test_an_edit_during_the_sync_does_not_conflict_with_a_touch(world, folder, other):  # noqa: F811
    async def edit():
        write(folder / "a", "edited")

    await touched_elsewhere(world, folder, other)
    world.meanwhile[GetSyncCheckpoint] = edit  # this request follows the comparison
    assert await both(world, folder) == ["store a"]
    assert (await in_store(world))["a"] == b"edited"


@pytest.mark.parametrize("act", ["store", "remove"])
async def test_a_hash_that_cannot_be_fetched_is_no_change_of_content(world, folder, other, act):  # noqa: F811
    await touched_elsewhere(world, folder, other)
    write(folder / "a", "edited") if act == "store" else (folder / "a").unlink()
    world.refuse(RetrieveFile, IntegrityError("damaged"))
    watcher = await synchronise(world, folder, BOTH, delete=True)
    assert (watcher.acts, len(watcher.problems)) == ([], 1)
    world.calm()
    assert await both(world, folder) == [f"{act} a"]


@pytest.mark.parametrize("name", ["d", "10:30"])
@pytest.mark.parametrize("removed", ["here", "there", "there, but for an excluded file"])
async def test_a_file_gets_its_real_name_when_the_directory_is_gone(world, folder, name, removed):
    fill(folder, f"{name}/a", "other")
    write(folder / ".dfsignore", "*.env\n")
    machine = Machine(world, folder)
    await machine.sync()
    await put(world, name, b"file")
    await machine.sync(name)
    assert (folder / substitute_name(name)).exists()
    if removed == "here":
        shutil.rmtree(folder / name)
    else:
        await world.client.remove(world.key(f"k/{name}/a"))
    if "excluded" in removed:
        write(folder / name / "x.env", "secret")
    await after_events(machine, f"{name}/a")
    assert await in_store(world) == {name: b"file", "other": b"other", ".dfsignore": b"*.env\n"}
    assert (folder / name).read_bytes() == b"file"
    assert not (folder / substitute_name(name)).exists()
    assert (b"secret" in on_disk(folder).values()) == ("excluded" in removed)


async def test_a_directory_that_outlives_its_removal_keeps_its_stored_permissions(world, folder):
    fill(folder, "d/a", "other")
    (folder / "d").chmod(0o700)
    machine, entry = Machine(world, folder), folder_key(world.key("k/d"))
    await machine.sync()
    await world.client.remove(entry)
    await machine.sync(folder_key("d"))
    assert [one.mode & 0o777 for one in (await world.client.page_keys(entry, folders=True)).entries] == [0o700]


async def test_a_folder_entry_is_removed_after_the_content_of_its_directory(world, folder):
    fill(folder, "d/写真/猫", "other")
    for name in ("d", "d/写真"):
        (folder / name).chmod(0o700)
    await both(world, folder)
    shutil.rmtree(folder / "d")
    with patch.object(Client, "mark_removed", autospec=True, side_effect=Client.mark_removed) as remove:
        await both(world, folder)
    order = ["d/写真/猫", folder_key("d/写真"), folder_key("d")]
    assert [call.args[1] for call in remove.call_args_list] == [world.key(f"k/{name}") for name in order]


async def test_new_attributes_for_one_name_do_not_change_its_hard_links(world, folder):
    fill(folder, "a")
    os.link(folder / "a", folder / "link")
    await both(world, folder)
    before = (folder / "link").stat()
    await put(world, "a", b"a", mtime_ns=before.st_mtime_ns + 10**10, mode=0o600)
    await both(world, folder)
    changed, link = (folder / "a").stat(), (folder / "link").stat()
    assert (changed.st_mtime_ns, changed.st_mode & 0o777) == (before.st_mtime_ns + 10**10, 0o600)
    assert (link.st_mtime_ns, link.st_mode) == (before.st_mtime_ns, before.st_mode)


async def test_a_deleted_directory_that_an_edit_brings_back_keeps_its_permissions(world, folder, other):  # noqa: F811
    fill(folder, "d/a", "other", "more")
    (folder / "d").chmod(0o700)
    await both(world, folder, other)
    shutil.rmtree(folder / "d")
    write(other / "d/a", "edited")
    await both(world, other, folder)
    assert modes(folder, "d") == [0o700]


@pytest.mark.parametrize("edited", [False, True])
async def test_a_directory_that_is_renamed_again_during_the_sync_keeps_its_real_names(world, folder, edited):
    fill(folder, "other", "more")
    await put(world, f"d/{LONG}", b"text")
    await both(world, folder)
    (folder / "d").rename(folder / "g")
    if edited:
        write(folder / "g" / SUBSTITUTE, "edited")
    watcher = Watcher()
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), watcher)
    sync.on_plan = lambda steps: (folder / "g").exists() and (folder / "g").rename(folder / "h")
    await sync.run()
    assert watcher.acts == ([f"remove d/{LONG}", f"store h/{LONG}"] if edited else [f"rename h/{LONG}"])


async def sync_while_asking(world, folder):
    with pytest.raises(Unconfirmed):
        await synchronise(world, folder, BOTH, delete=True)


@pytest.mark.parametrize("is_disk_back", [False, True])
async def test_files_that_are_synced_while_the_disk_may_be_another_one(world, folder, is_disk_back):
    """They follow a purge. But the first disk, which lacks them or has an older version, does not change them."""
    fill(folder, *"abcdefghijkl")
    await both(world, folder)
    disk = folder.rename(folder.with_name("disk"))
    for name in ("a", "new", "purged"):
        write(folder / name, f"{name} on the other disk")
    await put(world, "downloaded", b"purged too")
    await sync_while_asking(world, folder)
    await world.client.remove([world.key("k/purged"), world.key("k/downloaded")], purge=True)
    stored = await in_store(world)
    if is_disk_back:
        shutil.rmtree(folder)
        disk.rename(folder)
        await both(world, folder)
        assert on_disk(folder) == stored
    else:
        await sync_while_asking(world, folder)
        assert on_disk(folder).keys() == {"a", "new"}
    assert await in_store(world) == stored
