"""Symlinks in synced folders: none makes a sync read or change anything outside, and projects with symlinks work."""

import errno
import os
import shutil
import stat
from pathlib import Path
from unicodedata import normalize

import pytest

from dfs_core.client import IfExists, Root, retrieve_folder, root_of, store_roots
from dfs_core.errors import FileUnusable
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.observe import observation
from dfs_core.sync.service.add import new_synced_folder
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from tests.unit.client.conftest import Watcher, fill, refusing, write

LINK = stat.S_IFLNK | 0o777
SECRET = b"only here"


@pytest.fixture
def outside(folder):
    """A directory beside the synced folder, which the test must leave unchanged."""
    diary = write(folder.with_name("outside") / "deep/diary", SECRET)
    before = [(path, path.stat().st_ctime_ns) for path in (diary, diary.parent, diary.parent.parent)]
    yield diary.parent.parent
    assert [(path, path.stat().st_ctime_ns) for path, _ in before] == before


def syncer(world, folder, direction=Direction.BOTH, *, dry_run=False, **policy):
    options = SyncOptions(sync_policy(direction, delete=True, **policy), dry_run=dry_run, confirmed=100)
    return Synchroniser(world.client, folder, world.key("k"), options, Watcher())


async def sync(world, folder, *more, **options):
    one = syncer(world, folder, *more, **options)
    await one.run()
    return one.watcher


async def put(world, name, data, mode=LINK, mtime_ns=5):
    await world.client.store(world.key(f"k/{name}"), os.fsencode(data), mode=mode, mtime_ns=mtime_ns)


async def stored(world):
    prefix = world.key("k/")
    return {
        one.key.removeprefix(prefix): await world.client.retrieve(one.key) async for one in world.client.keys(prefix)
    }


def links(folder):
    return {str(path.relative_to(folder)): str(path.readlink()) for path in folder.rglob("*") if path.is_symlink()}


async def store(world, path, key):
    await store_roots(world.client, root_of(path, key=world.key(key), recursive=True), watcher := Watcher())
    return watcher


UPLOADS_OF_A_LINK = {
    "put": lambda world, link: store(world, link, "k/é"),
    "put -r": lambda world, link: store(world, link.parent, "k"),
    "python": lambda world, link: world.client.store_path(link, world.key("k/é")),
    "sync": lambda world, link: sync(world, link.parent, Direction.UP),
}


@pytest.mark.parametrize("form", ["NFC", "NFD"])
@pytest.mark.parametrize("command", UPLOADS_OF_A_LINK)
async def test_no_upload_puts_the_target_in_the_place_of_a_stored_symlink(world, folder, outside, command, form):
    link = folder / normalize(form, "é")
    link.symlink_to(outside / "deep/diary")
    await put(world, "é", link.readlink())
    watcher = await UPLOADS_OF_A_LINK[command](world, link)
    assert await stored(world) == {"é": os.fsencode(link.readlink())}
    assert stat.S_ISLNK((await world.client.stat(world.key("k/é"))).entry.mode)
    if command == "put -r":
        assert (watcher.notes, watcher.problems) == ([], []), "it does not call the symlink a copy of its file"


@pytest.mark.parametrize("slash", ["", "/"])
async def test_no_upload_puts_a_directory_in_the_place_of_a_stored_symlink(world, folder, outside, slash):
    (folder / "link").symlink_to(outside)
    await put(world, "link", outside)
    (problem,) = (await store(world, f"{folder}/link{slash}", "k/link")).problems
    assert "is stored as a symlink" in problem.text
    options = SyncOptions(sync_policy(Direction.BOTH))
    with pytest.raises(FileUnusable, match="is stored as a symlink"):
        await Synchroniser(world.client, folder / "link", world.key("k/link"), options, Watcher()).run()
    assert set(await stored(world)) == {"link"}
    await store(world, f"{folder}/link{slash}", "k/other")
    assert set(await stored(world)) == {"link", "other/deep/diary"}


@pytest.mark.parametrize("keep_links", [False, True])
async def test_keys_below_a_link_to_a_directory_reach_nothing_there(world, folder, outside, keep_links):
    fill(folder, "a")
    (folder / "private").symlink_to(outside)
    one = syncer(world, folder, keep_links=keep_links)
    await one.run()
    await one.run([world.key("k/private/deep")])
    await put(world, "private/deep/diary", "other", mode=0o644)
    await one.run([world.key("k/private/deep/diary")])
    await world.client.remove(world.key("k/private/deep/diary"))
    await one.run([world.key("k/private/deep/diary")])
    assert SECRET not in (await stored(world)).values()
    assert str(outside) in links(folder).values()
    assert (await sync(world, folder, keep_links=keep_links)).acts == []


async def test_a_directory_that_becomes_a_link_during_a_sync_is_not_entered(world, folder, outside):
    fill(folder, "a", "deep/diary")
    await put(world, "deep/new", "new", mode=0o644)
    one = syncer(world, folder, keep_links=True)

    def swap(steps):
        if not (folder / "moved").exists():
            (folder / "deep").rename(folder / "moved")
            (folder / "deep").symlink_to(outside / "deep")

    one.on_plan = swap
    await one.run()
    assert SECRET not in (await stored(world)).values()


async def test_a_file_that_becomes_a_link_during_a_sync_is_not_followed(world, folder, outside):
    fill(folder, "a")
    one = syncer(world, folder, keep_links=True)
    one.on_plan = lambda steps: ((folder / "a").unlink(), (folder / "a").symlink_to(outside / "deep/diary"))
    await one.run()
    assert SECRET not in (await stored(world)).values()


@pytest.mark.parametrize("mtime_ns", [5, 2**62])
async def test_a_link_from_the_cluster_is_never_followed(world, folder, outside, mtime_ns):
    """Neither when its key is gone and the sync base is lost, nor through a link of the user, nor by `store -r`."""
    await put(world, "note", outside / "deep/diary", mtime_ns=mtime_ns)
    await sync(world, folder, outside_links=True)
    await put(world, "note", outside / "deep/diary", mtime_ns=mtime_ns + 10**10)
    assert (await sync(world, folder, outside_links=True)).acts == ["touch note"]
    (folder / "mine").symlink_to("note")
    await world.client.remove(world.key("k/note"), purge=True)
    moved = folder.rename(folder.with_name("without a base"))
    watcher = await sync(world, moved)
    assert ["came from the cluster" in problem.text for problem in watcher.problems] == [True]
    await store_roots(world.client, Root(str(moved), world.key("k"), folder=True), Watcher())
    assert await stored(world) == {"note": os.fsencode(outside / "deep/diary")}
    await put(world, "file", "new", mode=0o644)
    await world.client.retrieve_path(world.key("k/file"), moved / "note", if_exists=IfExists.REPLACE)


@pytest.mark.parametrize(("target", "typed"), [("deep/diary", "link"), ("deep", "link"), ("deep", "link/")])
async def test_a_link_from_the_cluster_is_not_followed_as_an_argument_of_store(world, folder, outside, target, typed):
    """The shell makes it one in `store -r *`."""
    await put(world, "link", outside / target)
    await sync(world, folder, outside_links=True)
    command = "store", "-r", f"{folder}/{typed}", "--prefix", world.key("k/again")
    code, output = await world.run(*command)
    assert (code, "is a symlink that came from the cluster" in output) == (5, True), output
    assert (await world.run(*command, "--links", "keep"))[0] == 0
    assert await stored(world) == dict.fromkeys(("link", "again/link"), os.fsencode(outside / target))


async def test_a_synced_link_without_a_mark_is_deleted_with_its_key(world, folder, outside):
    """As one that release 0.8.0 has created."""
    fill(folder, "a")
    (folder / "note").symlink_to(outside / "deep/diary")
    await sync(world, folder, keep_links=True)
    await world.client.remove(world.key("k/note"))
    assert (await sync(world, folder)).acts == ["delete note"]


async def test_links_that_may_lead_out_need_the_option_and_are_neither_failures_nor_deletions(world, folder):
    inside = {"bin/python": "python3", "lib64": "lib", "node_modules/.bin/tool": "../tool/run", ".#a": "me@host.1"}
    others = {"bin/python3": "/usr/bin/python3", "bin/up": "../../x", "note": "lib64/../x"}
    for name, text in (inside | others).items():
        await put(world, name, text)
    first = await sync(world, folder, keep_links=True)
    assert (links(folder), first.problems) == (inside, [])
    assert ["--outside-links" in note for note in first.notes] == [True]
    for direction, dry_run in ((Direction.BOTH, True), (Direction.BOTH, False), (Direction.UP, False)):
        again = await sync(world, folder, direction, keep_links=True, dry_run=dry_run)
        assert (again.acts, again.problems) == ([], [])
    await sync(world, folder, keep_links=True, outside_links=True)
    await retrieve_folder(world.client, world.key("k"), folder.with_name("copy"), Watcher(), outside_links=True)
    assert links(folder) == links(folder.with_name("copy")) == inside | others


async def test_the_first_backup_of_a_directory_removes_the_links_that_it_lacks(world, folder):
    """As after `get -r --at`, which leaves no sync base."""
    fill(folder, "a")
    for name in ("venv/bin/python", "python"):
        await put(world, name, "/usr/bin/python3")
    first = await sync(world, folder, Direction.UP, keep_links=True)
    assert (first.acts, first.notes) == (["remove python", "remove venv/bin/python", "store a"], [])


async def test_a_withheld_link_replaces_an_unchanged_file_and_spares_a_changed_one(world, folder):
    fill(folder, "same", "edited")
    await sync(world, folder, keep_links=True)
    write(folder / "edited", "my edit")
    for name in ("same", "edited"):
        await put(world, name, "/etc")
    assert not (await sync(world, folder, keep_links=True)).problems
    assert [path.read_text() for path in folder.iterdir()] == ["my edit"]
    assert (await sync(world, folder, keep_links=True)).acts == []
    assert sorted((await stored(world)).values()) == [b"/etc", b"/etc", b"my edit"]


async def test_a_disk_without_symlinks_is_no_failure(world, folder, monkeypatch):
    monkeypatch.setattr(os, "symlink", refusing(errno.EPERM))
    monkeypatch.setattr(observation, "devices_without_modes", lambda _: frozenset([folder.stat().st_dev]))
    await put(world, "link", "a")
    for direction in (Direction.BOTH, Direction.BOTH, Direction.UP):
        watcher = await sync(world, folder, direction, keep_links=True)
        assert (watcher.acts, watcher.problems) == ([], [])


async def test_an_upload_does_not_try_out_symlinks_in_its_source(world, folder):
    fill(folder, "a")
    await sync(world, folder, Direction.UP)
    await put(world, "link", "a")
    os.utime(folder, (0, 0))
    assert (await sync(world, folder, Direction.UP)).acts == ["remove link"]
    assert folder.stat().st_mtime == 0


async def test_the_lock_of_emacs_comes_and_goes_also_if_links_are_followed(world, folder):
    fill(folder, "a")
    (folder / ".#a").symlink_to("me@host.1")
    assert not (await sync(world, folder)).problems
    (folder / ".#a").unlink()
    assert (await sync(world, folder)).acts == ["remove .#a"]


async def test_an_ignore_file_that_is_a_link_from_the_cluster_applies(world, folder):
    await put(world, ".gitignore", ".env\n", mode=0o644)
    await put(world, ".dfsignore", ".gitignore")
    await sync(world, folder, keep_links=True)
    fill(folder, ".env", "a")
    assert (await sync(world, folder, keep_links=True)).acts == ["store a"]


def test_a_new_synced_folder_keeps_links():
    assert new_synced_folder(Path("Documents"), "").links == "keep"


async def test_a_link_that_is_not_created_follows_its_directory(world, folder):
    fill(folder, "renamed/a", "deleted/b", "kept/c", "kept/d")
    for name in ("renamed/bin/python", "deleted/python", "kept/bin/python"):
        await put(world, name, "/usr/bin/python3")
    await sync(world, folder)
    await put(world, "deleted/newer", "/usr/bin/python3")
    (folder / "renamed").rename(folder / "new")
    shutil.rmtree(folder / "deleted")
    (folder / "kept/d").unlink()
    assert (await sync(world, folder)).problems == []
    assert sorted(await stored(world)) == ["deleted/newer", "kept/bin/python", "kept/c", "new/a", "new/bin/python"]
