"""All commands agree on whether a local file matches a stored version."""

import errno
import os
from functools import partial
from pathlib import Path
from unicodedata import normalize
from unittest.mock import MagicMock, patch

import pytest

from dfs_core.client import retrieve_folder, root_of, store_roots
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import upload_sources
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.encoding.admin_messages import GetHealth, HealthFound, HealthReport
from dfs_core.encoding.control_messages import GetStatus, ListKeys, ListLevel, StoreFile, StoreFiles
from dfs_core.sync.check import check_folder
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.state import stat_cache
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.unit.client.conftest import on_disk, write


async def store_r(client, folder, key):
    watcher = MagicMock()
    await store_roots(client, root_of(folder, key=key, recursive=True), watcher)
    return watcher


def sync(direction: Direction):
    async def run(client, folder, key):
        watcher = MagicMock()
        options = SyncOptions(sync_policy(direction, delete=True), merges=True)
        await Synchroniser(client, folder, key, options, watcher).run()
        return watcher

    return run


async def check(client, folder, key):
    watcher = MagicMock()
    await check_folder(client, root_of(folder, key=key, recursive=True), watcher)
    return watcher


STORING = {"store -r": store_r, "sync": sync(Direction.UP), "sync --both": sync(Direction.BOTH)}
each_storing = pytest.mark.parametrize("run", STORING.values(), ids=STORING)
each_name = pytest.mark.parametrize(
    ("name", "local"),
    [("a:b", substitute_name), ("cafe\u0301", partial(normalize, "NFC")), ("caf\xe9", partial(normalize, "NFD"))],
    ids=["refused", "decomposed", "composed"],
)


@each_storing
@each_name
async def test_files_with_another_name_on_disk_keep_their_keys(world, folder, run, name, local):
    """And new ones get into the same folder."""
    await world.put(f"k/{name}.txt", f"k/{name}/deep/old", data=b"old")
    for path in (local(f"{name}.txt"), f"{local(name)}/deep/old", f"{local(name)}/deep/new"):
        write(folder / path, b"old")
    names = [f"k/{name}.txt", f"k/{name}/deep/new", f"k/{name}/deep/old"]
    await run(world.client, folder, world.key("k"))
    assert sorted(await world.names("k/")) == names
    write(folder / local(name) / "deep/old", b"changed")
    await run(world.client, folder, world.key("k"))
    assert sorted(await world.names("k/")) == names
    assert await world.client.retrieve(world.key(names[2])) == b"changed"
    assert not (await check(world.client, folder, world.key("k"))).differs.called


@pytest.mark.parametrize("direction", [Direction.DOWN, Direction.BOTH])
@each_name
async def test_changes_in_the_store_reach_files_with_another_name_on_disk(world, folder, name, local, direction):
    """A changed file does not appear a second time, and a removed one does not come back."""
    for stored in (f"k/{name}.txt", f"k/{name}/old", f"k/{name}/removed", "k/other"):
        await world.put(stored, data=b"old")
    paths = [local(f"{name}.txt"), f"{local(name)}/old", f"{local(name)}/removed", "other"]
    for path in paths:
        write(folder / path, b"old")
    await sync(direction)(world.client, folder, world.key("k"))
    await world.put(f"k/{name}.txt", f"k/{name}/old", f"k/{name}/new", data=b"newer")
    await world.client.remove(world.key(f"k/{name}/removed"))
    for _ in range(2):
        await sync(direction)(world.client, folder, world.key("k"))
        assert on_disk(folder) == dict.fromkeys((*paths[:2], f"{local(name)}/new"), b"newer") | {"other": b"old"}
    assert sorted(await world.names("k/")) == sorted([f"k/{name}.txt", f"k/{name}/new", f"k/{name}/old", "k/other"])


@pytest.mark.parametrize(("form", "other"), [("NFC", "NFD"), ("NFD", "NFC")])
async def test_a_download_replaces_the_local_file_with_another_unicode_form(world, folder, form, other):
    """Only if the store has a file for either form, both are written."""
    names = ["caf\xe9.txt", "\xe4/caf\xe9/old", "\xe4/caf\xe9/new"]
    await world.put(*(f"k/{normalize(form, name)}" for name in names), data=b"newer")
    for name in names[:2]:
        write(folder / normalize(other, name), b"old")
    await retrieve_folder(world.client, world.key("k"), folder, MagicMock())
    assert on_disk(folder) == dict.fromkeys([normalize(other, name) for name in names], b"newer")
    await world.put(f"k/{normalize(other, names[0])}", data=b"another")
    (folder / normalize(other, names[0])).unlink()
    write(folder / normalize(form, names[0]), b"old")
    await retrieve_folder(world.client, world.key("k"), folder, MagicMock())
    assert [on_disk(folder)[normalize(each, names[0])] for each in (form, other)] == [b"newer", b"another"]


@each_storing
@pytest.mark.parametrize(
    ("stored", "typed", "found"),
    [
        ("Bu\u0308cher", "B\xfccher", "Bu\u0308cher"),
        ("Bu\u0308cher/Zo\xeb", "B\xfccher/Zo\xeb", "Bu\u0308cher/Zo\xeb"),
        ("Bu\u0308cher/alt", "B\xfccher/neu", "Bu\u0308cher/neu"),
        ("B\xfccher", "Bu\u0308cher/neu", "B\xfccher/neu"),
        ("andere", "B\xfccher/neu", "B\xfccher/neu"),
    ],
)
async def test_an_upload_uses_the_existing_prefix_with_another_unicode_form(world, folder, run, stored, typed, found):
    """A Mac stores decomposed names that nobody can type elsewhere. Two folders must not look the same."""
    await world.put(f"{stored}/old")
    write(folder / "old", b"x")
    write(folder / "new", b"new")
    await run(world.client, folder, world.key(typed))
    assert f"{found}/new" in await world.names()


@pytest.mark.parametrize("run", [sync(Direction.UP), sync(Direction.BOTH), check], ids=["sync", "sync --both", "check"])
@each_name
async def test_a_folder_that_cannot_be_read_is_not_missing_under_its_name_in_the_store(world, folder, name, local, run):
    names = [f"k/{name}/1", f"k/{name}/deep/2", "k/other"]
    await world.put(*names)
    for path in (f"{local(name)}/1", f"{local(name)}/deep/2", "other"):
        write(folder / path, b"x")
    await run(world.client, folder, world.key("k"))
    entries = disk.entries

    def failing(path: str) -> object:
        if Path(path).name == local(name):
            raise OSError(errno.EIO, "Input/output error", path)
        return entries(path)

    with patch.object(disk, "entries", failing):
        watcher = await run(world.client, folder, world.key("k"))
    assert len(watcher.failed.call_args_list) == 1
    assert not watcher.differs.called
    assert await world.names("k/") == names


@each_storing
@pytest.mark.parametrize("damaged", ["d", "d/a"])
async def test_a_damaged_inode_is_reported_and_does_not_count_as_deleted(world, folder, run, damaged):
    for name in ("d/a", "other"):
        write(folder / name, b"x")
    await run(world.client, folder, world.key("k"))

    def failing(call):
        def fail_for_damaged(path, **more):
            if Path(path) == folder / damaged:
                raise OSError(errno.EIO, "Input/output error", path)
            return call(path, **more)

        return fail_for_damaged

    with patch.multiple(disk, lstat=failing(disk.lstat), entries=failing(disk.entries)):
        watcher = await run(world.client, folder, world.key("k"))
    assert [call.args[0].text for call in watcher.failed.call_args_list] == [f"{folder / damaged}: Input/output error"]
    assert await world.names("k/") == ["k/d/a", "k/other"]


@pytest.mark.parametrize("run", [store_r, sync(Direction.BOTH)], ids=["store -r", "sync --both"])
async def test_both_unicode_forms_of_a_directory_map_to_one_stored_folder(world, folder, run):
    """Earlier releases retrieved new files into a second folder. No file gets a second key or copy because of that."""
    composed, decomposed = "caf\xe9", "cafe\u0301"
    await world.put(f"k/{decomposed}/old", f"k/{decomposed}/new", data=b"x")
    for name in (f"{composed}/old", f"{decomposed}/new"):
        write(folder / name, b"x")
    for _ in range(2):
        await run(world.client, folder, world.key("k"))
    await world.put(f"k/{decomposed}/old", f"k/{decomposed}/new", data=b"newer")
    await sync(Direction.DOWN)(world.client, folder, world.key("k"))
    assert on_disk(folder) == {f"{composed}/old": b"newer", f"{decomposed}/new": b"newer"}
    assert await world.names("k/") == [f"k/{decomposed}/new", f"k/{decomposed}/old"]


@each_storing
@pytest.mark.parametrize("is_stored", [True, False])
@pytest.mark.parametrize(
    ("key", "ours", "theirs"),
    [
        ("Zo\xeb/1", "Zo\xeb/1", "Zoe\u0308/1"),
        ("\xe9", "\xe9", "e\u0301"),
        ("Zo\xeb/\xe9", "Zoe\u0308/\xe9", "Zoe\u0308/e\u0301"),
    ],
)
async def test_two_names_that_only_look_alike_are_two_files(world, folder, run, key, ours, theirs, is_stored):
    if is_stored:
        await world.put(f"k/{key}", data=b"ours")
    write(folder / ours, b"ours")
    write(folder / theirs, b"theirs")
    for _ in range(2):
        await run(world.client, folder, world.key("k"))
        stored = {name: await world.client.retrieve(world.key(name)) for name in await world.names("k/")}
        assert sorted(stored.values()) == [b"ours", b"theirs"]
        assert not is_stored or stored[f"k/{key}"] == b"ours"
        assert sorted(on_disk(folder).values()) == [b"ours", b"theirs"]


@each_storing
async def test_other_forms_are_only_looked_for_where_there_may_be_some(world, folder, run):
    """Each new file would otherwise cost a listing of its folder, as soon as the key has an umlaut."""
    for name in ("a/old", "b/old"):
        write(folder / name, b"x")
    await run(world.client, folder, world.key("B\xfccher"))
    for name in ("a/new", "b/new", "c/new"):
        write(folder / name, b"x")
    await run(world.client, folder, world.key("B\xfccher"))
    assert not world.asked(ListLevel)


@each_storing
async def test_an_election_is_waited_for(world, folder, run):
    """A list of keys that no leader has confirmed does not prove that a file is stored, or that one is not."""
    write(folder / "a", b"content")
    await run(world.client, folder, world.key("k"))
    world.requests.clear()
    with world.without_leader() as is_confirmed:
        is_confirmed.side_effect = lambda patient=False: patient
        await run(world.client, folder, world.key("k"))
    assert not world.asked(StoreFiles) + world.asked(StoreFile)


@each_storing
async def test_content_that_no_node_can_read_any_more_fails_a_check_and_is_stored_again(world, folder, run):
    content = os.urandom(50_000)
    write(folder / "lost", content)
    write(folder / "kept", os.urandom(50_000))
    await run(world.client, folder, world.key("k"))
    (chunk,) = (await world.client.stat(world.key("k/lost"), chunk_list=True)).chunks
    world.lose(chunk.address, str(world.node.node_id))
    world.answers[GetHealth] = HealthFound(HealthReport(state="LOST", lost_chunks=1), "LOST", [], 0.5)
    checked = await check(world.client, folder, world.key("k"))
    assert [call.args[0].name for call in checked.failed.call_args_list] == [str(folder / "lost")]
    assert checked.same.call_count == 1
    kept = (await world.client.stat(world.key("k/kept"))).entry.version
    await run(world.client, folder, world.key("k"))
    assert await world.client.retrieve(world.key("k/lost")) == content
    assert (await world.client.stat(world.key("k/kept"))).entry.version == kept


@pytest.mark.parametrize("replaced", [True, False])
@pytest.mark.parametrize("direction", [Direction.DOWN, Direction.BOTH])
async def test_a_local_file_is_kept_if_its_stored_content_is_unreadable(world, folder, direction, replaced):
    """Its version is in the history of the key, but no node has its chunks any more."""
    content = os.urandom(50_000)
    await world.put("k/a", data=content)
    await world.put("k/b", data=b"b")
    await sync(direction)(world.client, folder, world.key("k"))
    (chunk,) = (await world.client.stat(world.key("k/a"), chunk_list=True)).chunks
    if replaced:
        await world.put("k/a", data=b"newer")
    else:
        await world.client.remove(world.key("k/a"))
    world.lose(chunk.address, str(world.node.node_id))
    world.answers[GetHealth] = HealthFound(HealthReport(state="LOST", lost_chunks=1), "LOST", [], 0.5)
    await sync(direction)(world.client, folder, world.key("k"))
    assert content in on_disk(folder).values()


@each_storing
async def test_a_file_with_date_and_size_of_another_version_is_read_at_most_twice(world, folder, run):
    write(folder / "a", b"red", when_ns=10**18)
    await run(world.client, folder, world.key("k"))
    write(folder / "a", b"tan", when_ns=10**18)
    with patch.object(os, "open", wraps=os.open) as opened:
        await run(world.client, folder, world.key("k"))
    assert await world.client.retrieve(world.key("k/a")) == b"tan"
    assert [Path(call.args[0]).name for call in opened.call_args_list].count("a") <= 2


@pytest.mark.parametrize(
    "run", [*STORING.values(), sync(Direction.DOWN), check], ids=[*STORING, "sync --down", "check"]
)
async def test_every_command_survives_a_lost_connection_during_the_listing(world, folder, run):
    """Whichever question is lost."""
    await world.put("k/caf\xe9/a", "k/b", data=b"x")
    write(folder / "cafe\u0301/a", b"x")
    write(folder / "b", b"x")
    for kind in (GetStatus, GetHealth, ListKeys, ListLevel):
        world.answers = {kind: world.lose_link}
        watcher = await run(world.client, folder, world.key("k"))
        assert not watcher.failed.called


async def test_small_files_share_log_entries_however_many_copies_are_wanted(world, folder):
    for number in range(200):
        write(folder / str(number), os.urandom(5000))
    root, before = root_of(folder, key=world.key("k"), recursive=True), (await world.client.status()).commit_index
    await store_roots(world.client, root, MagicMock(), min_copies=1)
    assert (await world.client.status()).commit_index - before < 30


async def test_check_says_which_side_is_newer_and_reads_unchanged_files_only_once(world, folder, tmp_path, monkeypatch):
    monkeypatch.setattr(stat_cache, "SETTLE_S", 0)
    await world.put("k/same", "k/newer", data=b"same")
    await world.client.store(world.key("k/older"), b"theirs", mtime_ns=2 * 10**18)
    for name, data, at_ns in (("same", b"same", 10**18), ("newer", b"diff", 4 * 10**18), ("older", b"mine", 10**18)):
        write(folder / name, data, when_ns=at_ns)
    root = root_of(folder, key=world.key("k"), recursive=True)
    for read in (["newer", "same"], ["newer"]):
        watcher, seen = MagicMock(), stat_cache.StatCache("c", tmp_path / "seen.sqlite")
        with patch.object(upload_sources, "open_file_blocking", wraps=upload_sources.open_file_blocking) as opened:
            await check_folder(world.client, root, watcher, stat_cache=seen)
        seen.close()
        assert sorted(call.args[0].name for call in opened.call_args_list) == read
        found = {call.args[0].key: call.args[0].newer for call in watcher.differs.call_args_list}
        assert found == {world.key("k/newer"): "folder", world.key("k/older"): "store"}
