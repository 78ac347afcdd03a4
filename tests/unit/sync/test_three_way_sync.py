"""The three-way comparison of a sync: content by hash, attributes apart from it, and the bases that transfers leave."""

import contextlib
import errno
import os
import shutil
import sqlite3
from unittest.mock import patch

import msgspec
import pytest

from dfs_core.client import Client, retrieve_folder
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.disk import mounts
from dfs_core.encoding.commands import encode_batch
from dfs_core.encoding.control_messages import (
    FilesStored,
    FileStored,
    RetrieveFile,
    RetrieveFiles,
    StoreFile,
    StoreFiles,
    StoreFileWith,
)
from dfs_core.errors import OutcomeUnknown, Unconfirmed
from dfs_core.limits import CLIENT_BLOCK_BYTES
from dfs_core.model.s3.object_acl import ACL
from dfs_core.server import log_replica
from dfs_core.sync.content_comparison import with_hashes
from dfs_core.sync.delete_confirmation import DeleteConfirmation
from dfs_core.sync.execute import delete_propagation
from dfs_core.sync.record import sync_checkpoint, transfer_base
from dfs_core.sync.service.status_text import details
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.sync import Synchroniser
from tests.support.sync_machines import Machine
from tests.support.virtual_time import advance_until
from tests.unit.client.conftest import Watcher, damage, fill, on_disk, put_all, refusing, write

from .test_folder_sync import BOTH, DOWN, UP, in_store, put, sent, store_all, sync_options, synchronise, synchronise_key


@pytest.fixture
def other(folder):
    """The directory of a second machine."""
    folder.with_name("other").mkdir()
    return folder.with_name("other")


async def both(world, *folders, **options):
    """Sync each folder in turn, and return all actions."""
    watchers = [await synchronise(world, one, BOTH, delete=True, **options) for one in folders]
    assert [problem for watcher in watchers for problem in watcher.problems] == []
    return [act for watcher in watchers for act in watcher.acts]


async def purge(world, *names):
    await world.client.remove([world.key(f"k/{name}") for name in names], purge=True)


def modes(folder, *names):
    return [(folder / name).stat().st_mode & 0o777 for name in names]


@contextlib.contextmanager
def umask(mask):
    before = os.umask(mask)
    try:
        yield
    finally:
        os.umask(before)


def databases(own_record):
    return list(own_record.parent.rglob("agreed.sqlite"))


@pytest.mark.parametrize("direction", [BOTH, DOWN])
async def test_unchanged_files_follow_the_cluster_without_a_history(world, folder, direction):
    fill(folder, "deleted", "changed", "edited", "other")
    await both(world, folder)
    await purge(world, "deleted", "changed", "edited")
    await put(world, "changed", b"newer")
    write(folder / "edited", "EDITED")
    await synchronise(world, folder, direction, delete=True)
    assert on_disk(folder) == {"changed": b"newer", "edited": b"EDITED", "other": b"other"}


@pytest.mark.slow
@pytest.mark.parametrize("lookups_max", [0, 100], ids=["listed", "looked up"])
async def test_an_unnoticed_rollback_loses_no_file(own_world, folder, other, monkeypatch, lookups_max):
    monkeypatch.setattr(sync_checkpoint, "SINGLE_LOOKUPS_MAX", lookups_max)
    monkeypatch.setattr(log_replica, "number_skip_entry", lambda _: encode_batch(0, []))  # as after a disk image
    data_dir, key = own_world.place / "n1", own_world.key("k")

    async def sync():
        async with Client.connect(own_world.control) as client:
            assert (await synchronise_key(client, folder, BOTH, key, delete=True)).problems == []
            assert (await client.status()).versions_lost == []

    fill(folder, "edited", "purged", "same", "same too")
    await sync()
    async with own_world.stopped():
        shutil.copytree(data_dir, other / "image")
    write(folder / "edited", "EDITED")
    fill(folder, "only copy")
    await sync()
    async with own_world.stopped():
        shutil.rmtree(data_dir)
        shutil.copytree(other / "image", data_dir)
    async with Client.connect(own_world.control) as client:
        for _ in range(5):  # the lost numbers are assigned again, and leave no trace
            await client.store(f"{key}-temporary", b"x")
        await client.remove([f"{key}-temporary", f"{key}/purged"], purge=True)
        await client.store(f"{key}/edited", b"edited elsewhere")
        await sync()
        assert await client.retrieve(f"{key}/only copy") == b"only copy"
    assert set(on_disk(folder).values()) == {b"EDITED", b"edited elsewhere", b"only copy", b"same", b"same too"}


async def test_a_touch_or_chmod_neither_beats_an_edit_nor_undoes_a_deletion(world, folder, other):
    fill(folder, "1", "2", "3", "4", "5", "6")
    await both(world, folder, other)
    for toucher, editor, (edited, deleted) in ((folder, other, "12"), (other, folder, "34")):
        for name in (edited, deleted):
            os.utime(toucher / name)
            (toucher / name).chmod(0o700)
        write(editor / edited, "E")
        (editor / deleted).unlink()
    os.utime(other / "5", ns=(2 * 10**18, 2 * 10**18))
    (folder / "5").chmod(0o600)
    (folder / "6").chmod(0o755)
    (other / "6").chmod(0o640)
    await both(world, folder, other, folder)
    for one in (folder, other):
        assert on_disk(one) == {"1": b"E", "3": b"E", "5": b"5", "6": b"6"}
        assert modes(one, "1", "3", "5", "6") == [0o700, 0o700, 0o600, 0o740]
        assert (one / "5").stat().st_mtime_ns == 2 * 10**18
    assert await both(world, other, folder) == []


@pytest.mark.slow
async def test_permissions_that_no_user_changed_stay_on_their_machine(world, folder, other):
    fill(folder, "diary", "new/deep/page", "known/a")
    fill(other, "diary", "known/a")
    (other / "diary").chmod(0o600)
    (other / "known").chmod(0o777)
    await both(world, folder)
    with umask(0o077):
        await both(world, other, other)
    (other / "new").rename(other / "renamed")
    for editor in (folder, other):
        write(editor / "diary", editor.name)
        await both(world, editor, folder, other, folder)
    names = "diary", "renamed", "renamed/deep", "known"
    assert modes(folder, *names) == [0o644, 0o755, 0o755, 0o755]
    assert modes(other, *names) == [0o600, 0o700, 0o700, 0o777]
    (other / "renamed").chmod(0o750)
    (folder / "renamed/deep").chmod(0o775)
    await both(world, other, folder, other)
    assert modes(folder, *names[1:3]) == modes(other, *names[1:3]) == [0o750, 0o775]


async def test_a_disk_without_permissions_changes_none_in_the_cluster(world, folder, monkeypatch):
    device, table = folder.stat().st_dev, folder.with_name("mountinfo")
    table.write_text(f"32 1 {os.major(device)}:{os.minor(device)} / / rw - exfat /dev/sdb1 rw\n")
    monkeypatch.setattr(mounts, "TABLE", table)
    for name in ("edited", "old"):
        await put(world, name, name.encode(), mode=0o600)
    with patch.object(os, "chmod", refusing(errno.EPERM)):
        await both(world, folder)
    fill(folder, "d/new")
    write(folder / "edited", "again")
    (folder / "old").rename(folder / "renamed")
    for path in folder.rglob("*"):
        path.chmod(0o777)
    assert await both(world, folder, folder) == ["rename renamed", "store d/new", "store edited"]
    stored = (await world.client.page_keys(world.key("k/"), folders=True)).entries
    assert [entry.mode for entry in stored] == [0o644, 0o600, 0o600]


async def test_entries_of_an_earlier_release_get_their_hash_without_a_transfer(world, folder, own_record):
    fill(folder, "a", "edited", "other")
    await both(world, folder)
    with contextlib.closing(sqlite3.connect(*databases(own_record))) as database:
        database.execute("DROP TABLE stored")
    world.requests.clear()
    await put(world, "edited", b"edited", mtime_ns=5)
    write(folder / "edited", "changed here")
    assert await both(world, folder) == ["store edited"]
    assert sent(world, RetrieveFiles) == 0 and sent(world, StoreFile, StoreFiles) == 2
    await purge(world, "a")
    assert await both(world, folder) == ["delete a"]


@pytest.mark.parametrize("transfer", ["store", "retrieve"])
async def test_a_transfer_leaves_a_base_that_removes_nothing(world, folder, other, transfer):
    names = "d/here", "there", "deleted"
    fill(other if transfer == "retrieve" else folder, *names)
    await store_all(world.client, other if transfer == "retrieve" else folder, world.key("k"))
    if transfer == "retrieve":
        with umask(0o077):
            await retrieve_folder(world.client, world.key("k"), folder, Watcher(), leave_base=True)
    write(folder / "d/here", "edited here")
    await put(world, "there", b"edited there")
    (folder / "deleted").unlink()
    assert await both(world, folder) == ["retrieve deleted", "retrieve there", "store d/here"]
    assert len((await world.client.page_keys(world.key("k/"), folders=True)).entries) == 3, "the umask is not stored"
    write(folder / "there", "stored by hand")
    await store_all(world.client, folder, world.key("k"))
    (folder / "there").unlink()
    assert await both(world, folder) == ["remove there"], "it is still known to have been on both sides"


async def test_the_bases_of_transfers_are_bounded(world, folder, own_record, monkeypatch):
    monkeypatch.setattr(transfer_base, "UNUSED_BASES_MAX", 2)
    monkeypatch.setattr(transfer_base, "SPARE_ENTRIES_MAX", 1)
    fill(folder, "a", "b", "c")
    await store_all(world.client, folder, world.key("k"))
    await both(world, folder)
    for key in "1233":
        await store_all(world.client, folder, world.key(key))
    assert len(databases(own_record)) == 3
    (folder / "a").unlink()
    (folder / "b").unlink()
    counts = []
    for key in "3k":
        await store_all(world.client, folder, world.key(key))
        with contextlib.closing(SyncBase((await world.client.status()).cluster, folder, world.key(key))) as base:
            counts.append(base.entry_count())
    assert counts == [1, 3]


@pytest.mark.slow
@pytest.mark.parametrize(("copy", "answer"), [(shutil.copy2, "confirm"), (shutil.copy, "bring back")])
async def test_a_restored_folder_waits_for_an_answer(world, folder, other, copy, answer):
    fill(folder, "a", "b", "c", "d", "deleted/since")
    await both(world, folder)
    shutil.copytree(folder, other, dirs_exist_ok=True)
    for name in ("a", "b", "c", "new"):
        write(folder / name, name.upper())
    shutil.rmtree(folder / "deleted")
    await both(world, folder)
    newer = on_disk(folder)
    (folder / "new").unlink()
    shutil.copytree(other, folder, copy_function=copy, dirs_exist_ok=True)
    write(folder / "unrelated", "u")
    with pytest.raises(Unconfirmed, match=r"3 files \(a, b, c\) went back") as question:
        await both(world, folder)
    sync = Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), Watcher())
    for name in ("a", "new", "deleted"):
        with pytest.raises(Unconfirmed) as again:
            await sync.run([world.key(f"k/{name}")])
        assert again.value.about == question.value.about
    assert await in_store(world) == newer | {"unrelated": b"u"}
    confirmation = DeleteConfirmation([question.value.about])
    is_confirmed = answer == "confirm"
    await synchronise(world, folder, BOTH, delete=is_confirmed, confirmation=confirmation, brings_back=not is_confirmed)
    expected = (on_disk(other) if is_confirmed else newer) | {"unrelated": b"u"}
    assert await in_store(world) == on_disk(folder) == expected
    assert await both(world, folder) == []


@pytest.mark.needs("linux")
async def test_a_write_to_an_open_file_that_the_sync_has_renamed_is_noticed(world, folder, other):
    from dfs_core.sync.inotify import FolderEvents

    fill(folder, "old")
    await both(world, folder, other)
    with contextlib.closing(FolderEvents(other, lambda path: iter([path]))) as events:
        with (other / "old").open("a") as file:
            (folder / "old").rename(folder / "new")
            assert await both(world, folder, other) == ["rename new"] * 2
            events.read(everywhere=False)
            file.write("late")
        assert events.read(everywhere=False).paths == {other / "new"}


@pytest.mark.parametrize("name", ["index", "new"])
async def test_a_renamed_private_file_stays_private_if_its_key_cannot_be_moved(world, folder, name):
    await put(world, "index", b"public", mtime_ns=10**18)
    await put(world, "secret", b"private", mtime_ns=10**18, attributes={ACL: "private"})
    await both(world, folder)
    (folder / "secret").rename(folder / name)
    write(folder / "other", "another", when_ns=10**18)
    if name == "new":
        await put(world, "secret", b"overwritten")
    await both(world, folder)
    entries = (await world.client.page_keys(world.key("k/"), hashes=True)).entries
    acls = {entry.key.rpartition("/")[2]: entry.attributes.get(ACL) for entry in entries}
    assert (acls[name], acls["other"]) == ("private", None)


async def test_renaming_files_that_look_alike_takes_one_request_for_each_hash(world, folder, other):
    for number in range(20):
        write(folder / f"old/{number}", f"{number:02}", when_ns=10**18)
    await both(world, folder, other)
    (folder / "new").mkdir()
    for number in range(20):
        (folder / f"old/{number}").rename(folder / f"new/{number}.raw")
    world.requests.clear()
    assert {act.split()[0] for act in await both(world, folder, other)} == {"rename"}
    assert on_disk(folder) == on_disk(other)
    assert sent(world, RetrieveFile) <= 20


@pytest.mark.parametrize("command", ["sync", "retrieve"])
async def test_a_key_that_this_disk_refused_is_not_removed(world, folder, command):
    for name in ("a", "b", "c"):
        await put(world, name, b"content")
    await put(world, "link", b"/usr/bin/python3", mode=0o120777)
    await put(world, "large", bytes(2_000_000))
    damage(world)  # only the large file is downloaded on its own, and fails
    if command == "sync":
        await synchronise(world, folder, DOWN)
    else:
        await retrieve_folder(world.client, world.key("k"), folder, Watcher(), leave_base=True)
    (folder / "a").unlink()
    assert (await synchronise(world, folder, UP, delete=True, max_delete=9)).acts == ["remove a"]


async def test_the_sync_service_brings_back_the_newer_files_of_a_restored_folder(world, folder, tmp_path):
    for content in ("older", "newer", "older"):
        await both(world, folder)
        for name in "abc":
            write(folder / name, content)
    machine = Machine(world, tmp_path / "machine")
    added = machine.add(folder)
    async with machine.running():
        lines = list(details(added, await advance_until(machine.state, lambda state: state.questions)))
        assert [line.split()[1] for line in lines[1:]] == ["store", "get"]
        machine.wish("keep")
        await advance_until(machine.state, lambda state: state.state == "same")
    assert on_disk(folder) == dict.fromkeys("abc", b"newer")


@pytest.mark.parametrize("start", ["missing", "created by folder add", "has files"])
async def test_a_private_top_directory_is_private_on_the_other_machine(world, folder, other, start):
    fill(folder, "diary")
    folder.chmod(0o700)
    if start == "missing":
        other.rmdir()
    elif start == "has files":
        fill(other, "letter")
    await both(world, folder, other, folder)
    assert modes(folder, ".") == modes(other, ".") == [0o700]


async def test_a_directory_follows_later_changes_on_the_machine_that_stored_it(world, folder, other):
    fill(folder, "changed/a", "deleted/a", "same")
    for name in ("changed", "deleted"):
        (folder / name).chmod(0o700)
    await both(world, folder, other)
    for name in ("changed", "deleted"):
        (other / name).chmod(0o750)
    await both(world, other)
    shutil.rmtree(folder / "deleted")
    await both(world, folder, other)
    assert modes(folder, "changed") == [0o750]
    assert not (other / "deleted").exists()


async def test_one_run_deletes_all_hard_links_of_a_file(world, folder, other):
    fill(folder, "d/0", "same")
    for number in range(1, 9):
        (folder / f"d/{number}").hardlink_to(folder / "d/0")
    await both(world, folder, other)
    shutil.rmtree(other / "d")
    await both(world, other, folder)
    assert set(on_disk(folder)) == {"same"}


async def test_a_file_that_is_renamed_back_is_not_replaced_by_a_new_file_with_that_name(world, folder, other):
    fill(folder, "first", "same")
    await both(world, folder)
    (folder / "first").rename(folder / "second")
    await both(world, folder, other)
    (folder / "second").rename(folder / "first")
    write(other / "first", "new")
    await both(world, other, folder, other)
    assert sorted(on_disk(other).values()) == [b"first", b"new", b"same"]


@pytest.mark.slow
@pytest.mark.parametrize("excluded", [[], ["d/x.env"]], ids=["created again", "stays"])
async def test_a_new_directory_does_not_get_the_permissions_of_a_deleted_one(world, folder, other, excluded):
    fill(folder, "d/old", "same", *excluded)
    write(folder / ".dfsignore", "*.env")
    (folder / "d").chmod(0o750)
    await both(world, folder, other)
    shutil.rmtree(other / "d")
    await both(world, other)
    fill(other, "d/new")
    await both(world, other)
    with umask(0o077):
        await both(world, folder, folder)
    await both(world, other)
    assert modes(other, "d") == [0o755]
    assert modes(folder, "d") == [0o750 if excluded else 0o700]


@pytest.mark.parametrize("then", [b"ours", b"edited", None])
async def test_a_version_with_the_size_and_mtime_of_a_failed_upload_is_not_taken_for_it(world, folder, then):
    path = write(folder / "a", "ours", when_ns=10**18)
    world.refuse(StoreFileWith, OutcomeUnknown("ab"))
    with pytest.raises(OutcomeUnknown):
        await both(world, folder)
    world.calm()
    await put(world, "a", b"hers", mtime_ns=10**18)
    if then is None:
        path.unlink()
    elif then != b"ours":
        path.write_bytes(then)
    await both(world, folder)
    assert set((await in_store(world)).values()) == {b"hers", then} - {None}


@pytest.mark.parametrize(("count", "size"), [(3, 4), (1, CLIENT_BLOCK_BYTES + 1)], ids=["batch", "large"])
async def test_an_upload_with_an_unknown_outcome_is_recognized_after_an_edit(world, folder, count, size):
    paths = [write(folder / str(number), "x" * size) for number in range(count)]

    def lose(_):
        raise OutcomeUnknown("ab")

    world.changes[FileStored] = world.changes[FilesStored] = lose
    with pytest.raises(OutcomeUnknown):
        await both(world, folder)
    world.calm()
    assert len(await in_store(world)) == count
    for path in paths:
        path.write_text("edited")
    await both(world, folder)
    assert await in_store(world) == {path.name: b"edited" for path in paths}


async def test_an_upload_that_0_9_0_recorded_without_a_hash_replaces_no_version(world, folder, own_record):
    fill(folder, "deleted", "same")
    await both(world, folder)
    with contextlib.closing(sqlite3.connect(*databases(own_record))) as database, database:
        database.execute("DROP TABLE sent_hashes")
        database.execute("INSERT INTO sent VALUES (?, 4, ?, ?)", (world.key("k/a").encode(), 10**18, 0o100644))
    await put(world, "a", b"hers", mtime_ns=10**18)
    write(folder / "a", "edited")
    (folder / "deleted").unlink()
    await both(world, folder)
    stored = await in_store(world)
    assert "deleted" not in stored and {b"hers", b"edited"} < set(stored.values())


async def test_the_hashes_of_many_versions_come_from_a_few_listings(world):
    await put_all(world.client, {world.key(f"k/{number:03}"): b"%d" % number for number in range(300)})
    wanted = (await world.client.page_keys(world.key("k/"), hashes=True)).entries[::3]
    without_hashes = [msgspec.structs.replace(entry, hash="") for entry in wanted]
    world.requests.clear()
    assert await with_hashes(world.client, world.key("k/"), without_hashes) == wanted
    assert [request.limit for request in world.requests] == [125, 500]


async def test_a_hard_link_that_is_edited_while_its_other_name_is_deleted_is_uploaded(world, folder, monkeypatch):
    fill(folder, "first", "other")
    os.link(folder / "first", folder / "second")
    await both(world, folder)
    await world.client.remove([world.key("k/first"), world.key("k/second")])
    unlink_unchanged = delete_propagation.unlink_unchanged

    def unlink_and_edit(path, before):
        was_deleted = unlink_unchanged(path, before)
        write(folder / "second", "edited")
        return was_deleted

    monkeypatch.setattr(delete_propagation, "unlink_unchanged", unlink_and_edit)
    await both(world, folder, confirmed=2)
    assert await in_store(world) == on_disk(folder) == {"second": b"edited", "other": b"other"}


async def test_an_open_file_is_not_renamed_if_an_equal_file_may_be_the_renamed_one(world, folder):
    for name in ("first", "second"):
        write(folder / name, "equal", when_ns=10**18)
    await both(world, folder)
    for name in ("first", "second"):
        await world.client.move(world.key(f"k/{name}"), world.key(f"k/new {name}"))
    with (folder / "first").open("a") as log:
        await synchronise(world, folder, BOTH, delete=True)
        log.write(" and more")
    assert on_disk(folder) == {"first": b"equal and more", "new first": b"equal", "new second": b"equal"}


async def test_a_removed_directory_with_a_new_local_file_gets_its_permissions_stored_again(world, folder, other):
    fill(folder, "private/old", "other")
    (folder / "private").chmod(0o700)
    await both(world, folder, other)
    shutil.rmtree(other / "private")
    await both(world, other)
    fill(folder, "private/new")
    await both(world, folder, other)
    assert on_disk(other) == {"private/new": b"private/new", "other": b"other"}
    assert modes(other, "private") == [0o700]


async def test_a_directory_that_loses_its_folder_entry_does_not_upload_the_mode_of_the_umask(world, folder):
    await put(world, "shared/file", b"file")
    with umask(0o027):
        await both(world, folder)
        await put(world, f"shared/{FOLDER_PART}", b"", mode=0o755)  # as a gateway stores it
        await both(world, folder)
        await world.client.remove(world.key(f"k/shared/{FOLDER_PART}"))
        await both(world, folder, folder)
    stored = await world.client.page_keys(world.key("k/shared/"), folders=True)
    assert [entry.key for entry in stored.entries] == [world.key("k/shared/file")]
