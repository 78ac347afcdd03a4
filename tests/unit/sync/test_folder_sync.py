"""Syncing a directory with the cluster: the actions taken, the transfers avoided, and that no content is lost."""

import asyncio
import contextlib
import errno
import itertools
import os
import shutil
import sqlite3
import time
import tracemalloc
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock, patch

import msgspec
import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from dfs_core.client import Client, FileUnusable, KeyNotFound, NoMajority, tree
from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import safe_renames, upload_sources
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.client.tree import Walked, root_of
from dfs_core.disk import mounts
from dfs_core.disk.mounts import Mount
from dfs_core.encoding.admin_messages import MarkKeyRemoved
from dfs_core.encoding.control_messages import (
    CopyKey,
    ListKeys,
    NodeStatus,
    RetrieveFile,
    RetrieveFiles,
    StoreFile,
    StoreFiles,
)
from dfs_core.errors import Unconfirmed
from dfs_core.limits import MIB
from dfs_core.sync import folder_uploader, store
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.execute import delete_propagation as remove
from dfs_core.sync.execute import executor
from dfs_core.sync.execute.readonly_dirs import ReadOnlyDirs
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan import missing_disks, safe_replace
from dfs_core.sync.plan.decision import draft_steps
from dfs_core.sync.plan.planner import Planner
from dfs_core.sync.record.recorder import Recorder
from dfs_core.sync.state import stat_cache
from dfs_core.sync.state.stat_cache import StatCache
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.tree_diff import IgnoredKeys
from dfs_core.transport.link_state_machine import LinkStateMachine
from tests.support.case_insensitive import ignore_case
from tests.support.lost_cluster import LostCluster
from tests.support.memory_folder import memory_folder
from tests.support.virtual_time import virtual_time
from tests.unit.client.conftest import Watcher, fill, on_disk, write

UP, DOWN, BOTH = Direction.UP, Direction.DOWN, Direction.BOTH


def sync_options(direction=UP, *, delete=False, checksum=False, merges=True, **more):
    return SyncOptions(sync_policy(direction, delete=delete, checksum=checksum), merges=merges, **more)


async def synchronise(world, folder, direction=UP, **options):
    return await synchronise_key(world.client, folder, direction, world.key("k"), **options)


async def synchronise_key(client: Client, folder: Path, direction: Direction, key: str, **options: Any) -> Watcher:
    watcher = Watcher()
    await Synchroniser(client, folder, key, sync_options(direction, **options), watcher).run()
    return watcher


async def store_all(client: Client, folder: Path, key: str) -> Watcher:
    """`store -r`."""
    await store.store_roots(client, root_of(folder, key=key, recursive=True), MagicMock())
    return Watcher()


async def put(world, name, data, **facts):
    await world.client.store(world.key(f"k/{name}"), data, **facts)


async def in_store(world):
    names = [entry.key async for entry in world.client.keys(world.key("k/"))]
    return {name.removeprefix(world.key("k/")): await world.client.retrieve(name) for name in names}


def sent(world, *kinds):
    return sum(len(world.asked(kind)) for kind in kinds)


async def test_sync_up_copies_local_changes_to_the_cluster(world, folder):
    for name in ("a", "d/b", "empty"):
        write(folder / name, name * 5000 if name == "a" else "" if name == "empty" else name)
    await put(world, "old", b"old")
    assert (await synchronise(world, folder)).acts == ["store a", "store d/b", "store empty"]
    assert await in_store(world) == on_disk(folder) | {"old": b"old"}
    assert (await synchronise(world, folder)).acts == []
    write(folder / "a", "new")
    (folder / "d/b").unlink()
    assert (await synchronise(world, folder, delete=True, confirmed=2)).acts == ["remove d/b", "remove old", "store a"]
    assert await in_store(world) == on_disk(folder)
    assert (await synchronise(world, folder, delete=True)).acts == []


async def test_a_new_file_takes_little_memory_until_it_is_stored(world, folder, monkeypatch):
    for number in range(2000):
        (folder / f"{number:04}").touch()
    monkeypatch.chdir(folder)
    records = SyncBase("c", folder, "k"), StatCache("c")
    root = root_of(".", key=world.key("k"), recursive=True)
    seen = Observation(world.client, root, SyncOptions(), *records)
    tracemalloc.start()
    try:
        steps = await draft_steps(seen)
        count, with_plan = len(steps), tracemalloc.get_traced_memory()[0]
        # Count only what the plan keeps alive. Late imports and caches depend on which tests ran before.
        del steps, seen
        plan_bytes = with_plan - tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()
    assert count == 2000
    assert 100 < plan_bytes / count < 600, "a million files need this many megabytes"


async def test_sync_down_copies_stored_changes_to_the_folder(world, folder):
    for name in ("a", "d/b", "d/c"):
        await put(world, f"{name}", name.encode(), mtime_ns=5, mode=0o640)
    assert (await synchronise(world, folder, DOWN)).acts == ["retrieve a", "retrieve d/b", "retrieve d/c"]
    assert (await synchronise(world, folder, DOWN, delete=True)).acts == []
    await put(world, "a", b"newer", mtime_ns=6)
    await world.client.remove([world.key("k/d/b"), world.key("k/d/c")])
    assert (await synchronise(world, folder, DOWN, delete=True)).acts == ["delete d/b", "delete d/c", "retrieve a"]
    assert on_disk(folder) == {"a": b"newer"}
    assert not (folder / "d").exists(), "a folder goes with its last file"


@pytest.mark.parametrize("direction", Direction)
async def test_a_dry_run_lists_the_same_actions_and_changes_nothing(world, folder, direction):
    fill(folder, "new", "changed")
    for name in ("changed", "gone"):
        await put(world, name, b"stored")
    before = on_disk(folder), await in_store(world)
    planned = await synchronise(world, folder, direction, delete=True, dry_run=True)
    assert (on_disk(folder), await in_store(world)) == before
    done = await synchronise(world, folder, direction, delete=True, max_delete=1)
    conflicts = {f"store {Path(one.other).name}" for one in done.done if one.act == "conflict"}
    assert [act for act in done.acts if act not in conflicts] == planned.acts


async def test_a_renamed_file_moves_no_bytes(world, folder):
    write(folder / "large", os.urandom(100_000))
    write(folder / "small", "small")
    await synchronise(world, folder, BOTH, delete=True)
    other = folder.with_name("other")
    await synchronise(world, other, BOTH, delete=True)
    world.requests.clear()
    (folder / "d").mkdir()
    for name in ("large", "small"):
        (folder / name).rename(folder / "d" / name)
    assert (await synchronise(world, folder, BOTH, delete=True)).acts == ["rename d/large", "rename d/small"]
    assert (await synchronise(world, other, BOTH, delete=True)).acts == ["rename d/large", "rename d/small"]
    assert sent(world, StoreFile, StoreFiles, RetrieveFiles) == 0
    assert {(request.start, request.end) for request in world.asked(RetrieveFile)} <= {(0, 0)}, "only for their hashes"
    assert on_disk(other) == on_disk(folder) == await in_store(world)
    for path in (folder, other):
        assert (await synchronise(world, path, BOTH, delete=True)).acts == []


@pytest.mark.parametrize("act", ["replaced", "deleted"])
@pytest.mark.parametrize("moment", ["after the comparison", "before the last look", "after the last look"])
async def test_what_an_editor_saves_before_sync_replaces_or_deletes_is_kept(world, folder, monkeypatch, act, moment):
    """Until the last look, even with the size and date of the old file."""
    monkeypatch.setattr(SyncBaseEntry, "known_at", lambda self, *_: self)  # as if the last change were long ago
    for name in ("letter", "other"):
        write(folder / name, "old")
    await synchronise(world, folder, BOTH, delete=True)
    if act == "replaced":
        await put(world, "letter", b"theirs", mtime_ns=7)
    else:
        await world.client.remove(world.key("k/letter"))
    check, is_untouched = Planner.plan, safe_renames.is_untouched

    def save(path: Path) -> None:
        if path.read_bytes() == b"old":
            date_ns = 0 if moment == "after the last look" else path.stat().st_mtime_ns
            write(folder.with_name("saved"), "new", when_ns=date_ns).replace(path)

    def compared(planner: Planner, *arguments: Any) -> Any:
        if moment == "after the comparison":
            save(folder / "letter")
        return check(planner, *arguments)

    def looked(path: Path, before: os.stat_result) -> bool:
        answer = is_untouched(path, before)
        save(path)
        return answer if moment == "after the last look" else is_untouched(path, before)

    monkeypatch.setattr(Planner, "plan", compared)
    for module in (safe_renames, remove):
        monkeypatch.setattr(module, "is_untouched", looked)
    await synchronise(world, folder, BOTH, delete=True)
    assert b"new" in on_disk(folder).values()
    assert on_disk(folder) == await in_store(world)


@pytest.mark.parametrize("name", ["draft", "letter"])
async def test_a_renamed_file_and_what_another_computer_has_just_stored_under_either_name_are_kept(world, folder, name):
    write(folder / "draft", "mine")
    await synchronise(world, folder, BOTH, delete=True)
    (folder / "draft").rename(folder / "letter")
    world.meanwhile[CopyKey] = partial(put, world, name, b"theirs", mtime_ns=7)
    await synchronise(world, folder, BOTH, delete=True)
    assert sorted((await in_store(world)).values()) == [b"mine", b"theirs"]
    assert on_disk(folder) == await in_store(world)


@pytest.mark.parametrize("events", ["none", "together", "old names first", "new names first"])
async def test_names_that_change_only_in_case_are_followed_where_case_is_ignored(world, folder, monkeypatch, events):
    """The file in the way of the new name is the renamed one itself."""
    fill(folder, "IMG_1.JPG", "photos/a", "photos/b", "other")
    await synchronise(world, folder, BOTH, delete=True)
    renamed = {"IMG_1.JPG": "img_1.jpg", "photos/a": "Photos/a", "photos/b": "Photos/b"}
    for old, new in renamed.items():
        await world.client.move(world.key(f"k/{old}"), world.key(f"k/{new}"))
    with monkeypatch.context() as patched:
        ignore_case(folder, patched)
        world.requests.clear()
        watcher = Watcher()
        sync = Synchroniser(world.client, folder, world.key("k"), sync_options(BOTH, delete=True), watcher)
        old_keys, new_keys = ({world.key(f"k/{name}") for name in names} for names in (renamed, renamed.values()))
        runs: dict[str, list[set[str]]] = {"none": [set()], "together": [old_keys | new_keys]}
        ordered = [old_keys, new_keys] if events == "old names first" else [new_keys, old_keys]
        for only in runs.get(events, ordered):
            await sync.run(only)
        assert watcher.problems == []
        if events != "old names first":  # then they seem to be deleted, and are retrieved again
            assert watcher.acts == ["rename Photos/a", "rename Photos/b", "rename img_1.jpg"]
            assert sent(world, RetrieveFiles) == 0
        assert (await synchronise(world, folder, BOTH, delete=True)).acts == []
    assert on_disk(folder) == await in_store(world)
    assert on_disk(folder).keys() == {"img_1.jpg", "Photos/a", "Photos/b", "other"}


async def test_names_that_change_only_in_case_cost_no_listing_for_each_file(world, folder, monkeypatch):
    """A folder may have 100,000 photos."""
    listings = []
    for count in (2, 8):
        here, key = folder / str(count), world.key(f"k{count}")
        old, new = ({f"{key}/p/{number}.{end}" for number in range(count)} for end in ("JPG", "jpg"))
        for name in old:
            write(here / name.removeprefix(f"{key}/"), name)
        watcher = Watcher()
        sync = Synchroniser(world.client, here, key, sync_options(BOTH, delete=True), watcher)
        await sync.run()
        for name in old:
            await world.client.move(name, name.replace("JPG", "jpg"))
        with monkeypatch.context() as patched:
            ignore_case(here, patched)
            listdir, scandir = (MagicMock(wraps=call) for call in (os.listdir, os.scandir))
            patched.setattr(os, "listdir", listdir)
            patched.setattr(os, "scandir", scandir)
            await sync.run(old | new)
            await Synchroniser(world.client, here, key, sync_options(BOTH), watcher).run(new)
            listings.append(listdir.call_count + scandir.call_count)
        assert on_disk(here).keys() == {name.removeprefix(f"{key}/") for name in new}
    assert listings[0] == listings[1]


async def test_without_delete_a_renamed_file_is_copied_on_the_other_side(world, folder):
    write(folder / "a", os.urandom(100_000))
    await synchronise(world, folder)
    (folder / "a").rename(folder / "b")
    world.requests.clear()
    assert (await synchronise(world, folder)).acts == ["store b"]
    assert sent(world, StoreFile, StoreFiles) == 0
    (folder / "b").rename(folder / "c")
    assert (await synchronise(world, folder, DOWN)).acts == ["retrieve a", "retrieve b"]
    assert len(set(on_disk(folder).values())) == 1
    assert {(request.start, request.end) for request in world.asked(RetrieveFile)} <= {(0, 0)}


async def test_a_file_that_was_never_stored_becomes_a_conflict_copy(world, folder):
    """A stored older version is simply replaced."""
    await put(world, "known", b"first")
    await put(world, "known", b"second", mtime_ns=9)
    await put(world, "letter.txt", b"theirs")
    write(folder / "known", "first")
    write(folder / "letter.txt", "mine")
    watcher = await synchronise(world, folder, DOWN)
    assert watcher.acts == ["conflict letter.txt", "retrieve known", "retrieve letter.txt"]
    found = on_disk(folder)
    (copy,) = found.keys() - {"known", "letter.txt"}
    assert copy.startswith("letter.conflict-") and copy.endswith(".txt")
    assert found == {"known": b"second", "letter.txt": b"theirs", copy: b"mine"}


async def test_files_that_were_changed_on_both_sides_are_both_kept_everywhere(world, folder):
    other = folder.with_name("other")
    write(folder / "letter", "draft")
    for path in (folder, other):
        await synchronise(world, path, BOTH)
    write(folder / "letter", "mine")
    write(other / "letter", "yours")
    for path in (folder, other, folder):
        await synchronise(world, path, BOTH)
    assert sorted(on_disk(folder).values()) == [b"mine", b"yours"]
    assert on_disk(folder) == on_disk(other) == await in_store(world)
    assert on_disk(folder)["letter"] == b"mine"


async def test_an_unwritable_sync_base_causes_a_warning_that_files_come_back(world, folder, own_record):
    await put(world, "a", b"a")
    first = await synchronise(world, folder / "typo", BOTH)
    assert first.notes == [f"{folder / 'typo'} does not exist yet and will be created"]
    shutil.rmtree(own_record.parent, ignore_errors=True)
    own_record.parent.write_text("a file is in the way, as a full disk would be")
    (folder / "typo/a").unlink()
    came_back = await synchronise(world, folder / "typo", BOTH, delete=True)
    assert came_back.acts == ["retrieve a"]
    assert [str(own_record.parent) in note and "come back" in note for note in came_back.notes] == [True]


async def test_files_that_were_deleted_while_they_were_excluded_come_back(world, folder):
    """To save space here. In one direction, nothing can bring them back, so they are only kept in the store."""
    for direction in (UP, BOTH):
        fill(folder, "raw/1", "raw/2", "raw/3", "notes")
        await synchronise(world, folder, direction, delete=True)
        write(folder / ".dfsignore", "raw/\n")
        shutil.rmtree(folder / "raw")
        await synchronise(world, folder, direction, delete=True)
        (folder / ".dfsignore").unlink()
        watcher = await synchronise(world, folder, direction, delete=True)
        come_back = [] if direction is UP else ["retrieve raw/1", "retrieve raw/2", "retrieve raw/3"]
        assert watcher.acts == ["remove .dfsignore", *come_back]
        assert [problem.text.count("3 files") for problem in watcher.problems] == ([1] if direction is UP else [])
    assert on_disk(folder) == await in_store(world)
    assert len(on_disk(folder)) == 4
    (folder / "raw/1").unlink()
    assert (await synchronise(world, folder, BOTH, delete=True)).acts == ["remove raw/1"]


async def test_read_only_folders_are_updated_and_stay_so(world, folder, monkeypatch):
    """As in Go's module cache. Killed on the way, the next run does not take the open folder for a change."""
    access = disk.access
    allowed = lambda path, mode: access(path, mode) and Path(path).stat().st_mode & 0o200 != 0  # noqa: E731 - also for root
    monkeypatch.setattr(disk, "access", allowed)
    fill(folder, "mod/a", "mod/b", "c")
    (folder / "mod").chmod(0o555)
    other = folder.with_name("other")
    for path in (folder, other):
        await synchronise(world, path, BOTH, delete=True)
    await put(world, "mod/a", b"changed", mtime_ns=7)
    await world.client.remove(world.key("k/mod/b"))
    modes: list[int] = []
    remove = disk.unlink

    def unlink(path: Path) -> None:
        modes.append(path.parent.stat().st_mode & 0o777)
        remove(path)

    with patch.object(disk, "unlink", unlink), patch.object(ReadOnlyDirs, "restore"), patch.object(Recorder, "save"):
        await synchronise(world, other, BOTH, delete=True)
    assert modes[0] == 0o755
    for path in (other, folder, other):
        watcher = await synchronise(world, path, BOTH, delete=True)
        assert not watcher.problems
        assert (path / "mod").stat().st_mode & 0o777 == 0o555
    assert on_disk(other) == on_disk(folder) == {"mod/a": b"changed", "c": b"c"}


async def test_a_file_that_vanishes_or_moves_meanwhile_is_no_failure(world, folder, monkeypatch):
    fill(folder, "a", "b", "d/e", "z")
    look = tree.stat_path
    scan = disk.entries

    def vanishing(path: str, *more: Any) -> Any:
        if path.endswith("/b"):
            Path(path).unlink(missing_ok=True)
        return look(path, *more)

    def vanishing_folder(path: Any) -> Any:
        if str(path).endswith("/d"):
            shutil.rmtree(path, ignore_errors=True)
        return scan(path)

    read = upload_sources.open_file_blocking

    def moving(name: Path | str, _: object) -> Any:
        if (path := Path(name)).name == "z" and path.exists():
            path.rename(folder / "0")
        return read(path)

    monkeypatch.setattr(tree, "stat_path", vanishing)
    monkeypatch.setattr(disk, "entries", vanishing_folder)
    with (
        patch.object(upload_sources, "open_file_blocking", moving),
        patch.object(folder_uploader, "open_file_blocking", moving),
    ):
        watcher = await synchronise(world, folder, BOTH, delete=True)
    assert watcher.problems == []
    assert await in_store(world) == {"a": b"a", "0": b"z"}


async def test_a_folder_that_was_missing_catches_up_when_it_returns(world, folder, tmp_path):
    """An empty one has stood in for it, as a mount point does."""
    names, other = [str(number) for number in range(10)], tmp_path / "other"
    fill(folder, *names)
    for path in (folder, other):
        await synchronise(world, path, BOTH, delete=True)
    away = folder.rename(folder.with_name("away"))
    folder.mkdir()
    with pytest.raises(Unconfirmed):
        await synchronise(world, folder, BOTH, delete=True)
    fill(other, "new")
    write(other / "1", "edited there")
    await synchronise(world, other, BOTH, delete=True)
    write(folder / "here", "meanwhile")
    with pytest.raises(Unconfirmed):
        await synchronise(world, folder, BOTH, delete=True)
    assert on_disk(folder) == {"here": b"meanwhile", "new": b"new", "1": b"edited there"}
    shutil.rmtree(folder)
    away.rename(folder)
    for path in (folder, other):
        await synchronise(world, path, BOTH, delete=True)
    expected = {name: name.encode() for name in (*names, "new")} | {"1": b"edited there", "here": b"meanwhile"}
    assert await in_store(world) == on_disk(folder) == on_disk(other) == expected


@pytest.mark.parametrize("size", [10, 3 * MIB])
async def test_a_file_that_grows_while_it_is_stored_is_in_no_conflict_with_itself(world, folder, size):
    """As one that is being copied into the folder, or a log."""
    film, read = folder / "film", upload_sources.open_file_blocking

    def growing(path: Path, _: object) -> Any:
        with film.open("ab") as file:
            file.write(bytes(size))
        return read(path)

    film.write_bytes(b"it begins")
    for _ in range(3):
        with (
            patch.object(upload_sources, "open_file_blocking", growing),
            patch.object(folder_uploader, "open_file_blocking", growing),
        ):
            assert not (await synchronise(world, folder, BOTH)).problems
    await synchronise(world, folder, BOTH)
    assert await in_store(world) == on_disk(folder) == {"film": film.read_bytes()}


def before_keys_are_removed(monkeypatch, act):
    """Let something happen after the comparison, just before the last look at what is gone."""
    still_gone = remove.still_gone

    def then(run: Any, entries: Any) -> Any:
        act()
        return still_gone(run, entries)

    monkeypatch.setattr(remove, "still_gone", then)


async def test_a_file_that_appears_before_its_key_is_removed_keeps_it(world, folder, monkeypatch):
    """As when a disk is mounted during the comparison."""
    fill(folder, "a", "b", "c")
    await synchronise(world, folder, UP)
    away = (folder / "a").rename(folder.with_name("away"))
    before_keys_are_removed(monkeypatch, lambda: away.exists() and away.rename(folder / "a"))
    assert (await synchronise(world, folder, UP, delete=True)).acts == []
    assert await in_store(world) == on_disk(folder)


@pytest.mark.parametrize("replaced", [True, False])
async def test_a_folder_that_is_moved_during_a_run_removes_nothing(world, folder, monkeypatch, replaced):
    fill(folder, "a", "b", "d/c")
    await synchronise(world, folder, UP)
    (folder / "a").unlink()

    def move() -> None:
        folder.rename(folder.with_name("moved"))
        if replaced:
            folder.mkdir()

    before_keys_are_removed(monkeypatch, move)
    with pytest.raises(FileUnusable, match="was moved or replaced"):
        await synchronise(world, folder, UP, delete=True)
    assert (await in_store(world)).keys() == {"a", "b", "d/c"}


async def test_another_disk_at_the_same_place_does_not_remove_the_files_of_the_first(world, folder, monkeypatch):
    """Part of a disk's files may be deleted without a question."""
    monkeypatch.setattr(missing_disks, "mounts_of", lambda _: [Mount(Path("/"), ""), Mount(folder / "disk", "")])
    fill(folder, "disk/a", "disk/b", "c", "d")
    await synchronise(world, folder, BOTH, delete=True)
    (folder / "disk/a").unlink()
    assert (await synchronise(world, folder, BOTH, delete=True)).acts == ["remove disk/a"]
    (folder / "disk/b").unlink()
    write(folder / "disk/new", "new")
    for direction in (UP, BOTH):
        watcher = await synchronise(world, folder, direction, delete=True)
        assert ["a different disk" in problem.text for problem in watcher.problems] == [True]
        assert (await in_store(world)).keys() == {"disk/b", "c", "d"}
    await synchronise(world, folder, BOTH, delete=True, confirmed=1)
    assert (await in_store(world)).keys() == {"disk/new", "c", "d"}


@pytest.mark.parametrize("only", ["", "k/disk/a"])
async def test_remote_deletions_reach_a_disk_that_was_unmounted(world, folder, monkeypatch, only):
    """`only`: what is compared while it is away."""
    mounts = [Mount(Path("/"), ""), Mount(folder / "disk", "")]
    monkeypatch.setattr(missing_disks, "mounts_of", lambda _: mounts)
    fill(folder, "disk/a", "disk/b", "c", "d")
    await synchronise(world, folder, BOTH, delete=True)
    (folder / "disk").rename(folder.with_name("disk"))
    disk = mounts.pop()
    await world.client.remove([world.key("k/disk/a")])
    options = sync_options(BOTH, delete=True)
    await Synchroniser(world.client, folder, world.key("k"), options, Watcher()).run([world.key(only)] if only else [])
    folder.with_name("disk").rename(folder / "disk")
    mounts.append(disk)
    await synchronise(world, folder, BOTH, delete=True)
    assert await in_store(world) == on_disk(folder) == {"disk/b": b"disk/b", "c": b"c", "d": b"d"}


@pytest.mark.parametrize(
    ("direction", "act", "checksum"),
    [(UP, "store", False), (DOWN, "retrieve", False), (BOTH, "store", False), (BOTH, "store", True)],
)
async def test_equal_sizes_and_dates_hide_no_change(world, folder, direction, act, checksum):
    """Programs keep dates (containers of VeraCrypt), or set the same one for all files (reproducible builds)."""
    for name, data in (("a", "red"), ("b", "tan"), ("c", "one")):
        os.utime(write(folder / name, data), ns=(10**18, 10**18))
    await synchronise(world, folder, BOTH)
    for old, new in (("a", "t"), ("b", "a"), ("t", "b")):
        (folder / old).rename(folder / new)
    (folder / "c").write_bytes(b"two")
    os.utime(folder / "c", ns=(10**18 + 10**9, 10**18 + 10**9))  # as on a file system that rounds
    acts = (await synchronise(world, folder, direction, checksum=checksum)).acts
    assert [one for one in acts if "conflict" not in one] == [f"{act} {name}" for name in "abc"]
    assert (await synchronise(world, folder, direction, checksum=checksum)).acts == []


@pytest.mark.parametrize(("direction", "kept"), [(UP, {b"one"}), (DOWN, {b"one", b"two"}), (BOTH, {b"one", b"two"})])
async def test_equal_sizes_and_dates_prove_nothing_at_the_first_run(world, folder, direction, kept):
    await put(world, "a", b"two", mtime_ns=10**18)
    os.utime(write(folder / "a", "one"), ns=(10**18, 10**18))
    await synchronise(world, folder, direction)
    assert set(on_disk(folder).values()) == kept
    assert on_disk(folder)["a"] == (await in_store(world))["a"]


@pytest.fixture
def usb_stick(folder: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The folder's disk seems to have FAT, which stores no ctime: plugged in again, each file has its modification
    time instead. The last change seems to be long ago.
    """
    device = folder.stat().st_dev
    table = folder.with_name("mountinfo")
    table.write_text(f"32 1 {os.major(device)}:{os.minor(device)} / / rw - vfat /dev/sdb1 rw\n")
    monkeypatch.setattr(mounts, "TABLE", table)
    monkeypatch.setattr(SyncBaseEntry, "known_at", lambda self, *_: self)
    return folder


def change_unseen(path: Path, text: str, own_record: Path, key: str = "") -> None:
    """All attributes of the file are as they were, also its ctime."""
    date = path.stat().st_mtime_ns
    path.write_text(text)
    os.utime(path, ns=(date, date))
    with sqlite3.connect(next(own_record.parent.rglob("agreed.sqlite"))) as record:
        row = path.stat().st_ctime_ns, f"%/{key or path.name}"
        assert record.execute("UPDATE agreed SET ctime_ns = ? WHERE CAST(key AS TEXT) LIKE ?", row).rowcount == 1


@pytest.mark.parametrize("key", ["Zo\u00eb", "Zoe\u0308"], ids=["the same name", "another spelling"])
@pytest.mark.parametrize("removed", [False, True])
async def test_on_a_usb_stick_a_change_is_stored_that_kept_the_date(world, usb_stick, own_record, key, removed):
    photo = write(usb_stick / "Zo\u00eb", "one")
    write(usb_stick / "other", "other")
    await put(world, key, b"one")
    await synchronise(world, usb_stick, BOTH, delete=True)
    change_unseen(photo, "two", own_record, key)
    if removed:
        await world.client.remove(world.key(f"k/{key}"))
    await synchronise(world, usb_stick, BOTH, delete=True)
    assert on_disk(usb_stick) == {photo.name: b"two", "other": b"other"}
    assert await in_store(world) == {key: b"two", "other": b"other"}


async def test_on_a_usb_stick_only_files_that_may_have_changed_are_read_again(world, usb_stick, own_record):
    photo = write(usb_stick / "photo", "one")
    write(usb_stick / "other", "other")
    watcher = Watcher()
    sync = Synchroniser(world.client, usb_stick, world.key("k"), sync_options(BOTH, delete=True), watcher)
    await sync.run()
    with patch.object(upload_sources, "open_file_blocking", side_effect=AssertionError("is read")):
        await sync.run(changed=())
        await sync.run({world.key("k/photo")}, changed=())
    change_unseen(photo, "two", own_record)
    await sync.run(changed={world.key("k/PHOTO")})
    assert watcher.acts == ["store other", "store photo", "store photo"]
    assert await in_store(world) == on_disk(usb_stick)
    change_unseen(photo, "six", own_record)
    await world.client.remove(world.key("k/photo"))
    await sync.run(changed=())
    assert on_disk(usb_stick)["photo"] == b"six", "it is read before it is deleted"


async def test_files_that_store_r_knows_are_not_read_again(world, folder, monkeypatch):
    monkeypatch.setattr(stat_cache, "SETTLE_S", 0)
    write(folder / "a", "a")
    await store_all(world.client, folder, world.key("k"))
    world.requests.clear()
    is_read = {"side_effect": AssertionError("is read")}
    with (
        patch.object(upload_sources, "open_file_blocking", **is_read),
        patch.object(folder_uploader, "open_file_blocking", **is_read),
    ):
        await store_all(world.client, folder, world.key("k"))
        assert (await synchronise(world, folder)).acts == []
    assert sent(world, StoreFile, StoreFiles, RetrieveFile) == 0


async def test_a_file_is_read_once_and_then_known_by_its_ctime(world, folder, monkeypatch):
    """Whichever dates the store has: a file system may round them, or keep none."""
    monkeypatch.setattr(SyncBaseEntry, "known_at", lambda self, *_: self)  # as if the last change were long ago
    for name in ("a", "b"):
        await put(world, f"{name}", b"content", mtime_ns=5, mode=0o600)
    with patch.object(os, "utime"), patch.object(os, "chmod"):
        assert (await synchronise(world, folder, DOWN)).acts == ["retrieve a", "retrieve b"]
        await synchronise(world, folder, DOWN)
        with patch.object(upload_sources, "open_file_blocking", side_effect=AssertionError("is read")):
            for direction in (DOWN, UP, BOTH):
                assert (await synchronise(world, folder, direction)).acts == []


async def test_permissions_and_times_alone_move_no_bytes(world, folder):
    write(folder / "a", os.urandom(9000))
    await synchronise(world, folder)
    facts = (folder / "a").stat()
    write(folder / "a", (folder / "a").read_bytes()).chmod(0o600)
    world.requests.clear()
    assert (await synchronise(world, folder, DOWN)).acts == ["touch a"]
    assert sent(world, RetrieveFiles) == 0
    assert ((folder / "a").stat().st_mtime_ns, (folder / "a").stat().st_mode) == (facts.st_mtime_ns, facts.st_mode)


async def test_a_symlink_stays_until_the_stored_content_differs_and_its_target_never_changes(world, folder):
    outside = write(folder.with_name("outside"), "content")
    before = outside.stat()
    (folder / "a").symlink_to(outside)
    await put(world, "a", b"content", mtime_ns=5, mode=0o600)
    for _ in range(2):
        assert (await synchronise(world, folder, DOWN, delete=True)).acts == []
    assert (folder / "a").readlink() == outside
    await put(world, "a", b"changed", mtime_ns=7)
    watcher = await synchronise(world, folder, DOWN)
    assert ["symlink was replaced" in note for note in watcher.notes] == [True]
    assert (on_disk(folder), outside.read_text()) == ({"a": b"changed"}, "content")
    assert (outside.stat().st_mode, outside.stat().st_mtime_ns) == (before.st_mode, before.st_mtime_ns)


@pytest.mark.parametrize(("here", "there"), [(UP, DOWN), (BOTH, BOTH)])
async def test_folders_without_files_and_permissions_of_folders_follow_as_well(world, folder, here, there):
    """Also a renamed folder leaves no empty one, and a removed one does not come back."""
    other = folder.with_name("other")
    fill(folder, "a", "old/deep/b", "private/c")
    (folder / "empty").mkdir()
    (folder / "private").chmod(0o700)
    await synchronise(world, folder, here, delete=True)
    await synchronise(world, other, there, delete=True)
    assert (other / "empty").is_dir()
    assert (other / "private").stat().st_mode & 0o777 == 0o700
    (folder / "old").rename(folder / "new")
    (folder / "empty").rmdir()
    (folder / "private").chmod(0o750)
    for each, direction in ((folder, here), (other, there), (folder, here)):
        await synchronise(world, each, direction, delete=True)
    for each in (folder, other):
        assert {path.name for path in each.rglob("*")} == {"a", "new", "deep", "b", "private", "c"}
        assert (each / "private").stat().st_mode & 0o777 == 0o750


async def test_a_partial_sync_removes_all_directories_that_it_empties(world, folder):
    for name in ("a", "d/e/f/b"):
        await put(world, f"{name}", b"content", mtime_ns=5)
    await synchronise(world, folder, DOWN)
    await world.client.remove(world.key("k/d/e/f/b"))
    options = sync_options(DOWN, delete=True)
    await Synchroniser(world.client, folder, world.key("k"), options, Watcher()).run([world.key("k/d/e/f/b")])
    assert [path.name for path in folder.iterdir()] == ["a"]


async def test_a_file_and_a_folder_of_one_name_replace_each_other(world, folder):
    other = folder.with_name("other")
    write(folder / "x", "file")
    write(folder / "y/b", "in a folder")
    await synchronise(world, folder)
    await synchronise(world, other, DOWN)
    (folder / "x").unlink()
    write(folder / "x/c", "now a folder")
    shutil.rmtree(folder / "y")
    write(folder / "y", "now a file")
    for path, direction in ((folder, UP), (other, DOWN)):
        watcher = await synchronise(world, path, direction, delete=True)
        assert watcher.problems == []
        assert (await synchronise(world, path, direction, delete=True)).acts == []
    assert on_disk(other) == on_disk(folder)


@pytest.mark.parametrize("both_stored", [False, True])
async def test_a_locked_file_in_the_way_of_a_folder_does_not_stop_the_others(world, folder, monkeypatch, both_stored):
    """As one that is locked in the Finder, or by chattr +i."""
    fill(folder, "notes", "a")
    await synchronise(world, folder, BOTH, delete=True)
    if not both_stored:
        await world.client.remove(world.key("k/notes"))
    for key in ("notes/new", "b"):
        await put(world, key, b"new", mtime_ns=7)

    def refuses(call: Any) -> Any:
        def renaming(source: Any, *more: Any, **options: Any) -> Any:
            if Path(source) == folder / "notes":
                raise PermissionError(errno.EPERM, "Operation not permitted")
            return call(source, *more, **options)

        return renaming

    for name in ("link", "replace", "unlink"):
        monkeypatch.setattr(disk, name, refuses(getattr(disk, name)))
    monkeypatch.setattr("dfs_core.client.local_files.safe_renames.rename_if_free", lambda *_: False)
    write(folder / "c", "c")
    watcher = await synchronise(world, folder, BOTH, delete=True)
    assert {"retrieve b", "store c"} <= set(watcher.acts)
    assert {Path(problem.name).name for problem in watcher.problems} == {"notes", "new"}
    assert on_disk(folder) == {"a": b"a", "b": b"new", "c": b"c", "notes": b"notes"}


async def test_files_that_cannot_have_their_names_on_this_disk_are_synchronised(world, folder):
    """A Mac allows 255 characters, Linux 255 bytes. And a key may be a file and a folder."""
    long = "ж" * 200
    for name in ("b", "b/c", f"{long}/c"):
        await put(world, name, name.encode(), mtime_ns=5)
    await synchronise(world, folder, DOWN)
    assert sorted(on_disk(folder).values()) == [b"b", b"b/c", f"{long}/c".encode()]
    for direction in Direction:
        watcher = await synchronise(world, folder, direction, delete=True)
        assert (watcher.acts, watcher.problems) == ([], [])
    shutil.rmtree(folder)
    write(folder / "a", "a")
    watcher = await synchronise(world, folder, UP, delete=True, confirmed=9)
    assert watcher.acts == ["remove b", "remove b/c", f"remove {long}/c", "store a"]


async def test_folders_that_become_unreadable_keep_their_keys_and_do_not_stop_the_others(world, folder, monkeypatch):
    fill(folder, "a", "d/b", "e/c", "e/kept")
    await synchronise(world, folder)
    for name in ("d/b", "e/c"):
        (folder / name).unlink()
    entries = disk.entries

    def failing(path: Any) -> Any:
        if str(path) == str(folder / "d"):
            raise OSError(errno.EIO, "Input/output error")
        return entries(path)

    before_keys_are_removed(monkeypatch, lambda: monkeypatch.setattr(disk, "entries", failing))
    watcher = await synchronise(world, folder, delete=True)
    assert watcher.acts == ["remove e/c"]
    assert ["Input/output" in problem.text for problem in watcher.problems] == [True]


async def test_a_file_that_another_computer_edits_while_its_key_is_removed_stays(world, folder):
    fill(folder, "edited", "gone", "other")
    await synchronise(world, folder, BOTH, delete=True)
    for name in ("edited", "gone"):
        (folder / name).unlink()

    world.meanwhile[MarkKeyRemoved] = lambda: put(world, "edited", b"new", mtime_ns=7)
    watcher = await synchronise(world, folder, BOTH, delete=True)
    assert (watcher.acts, watcher.problems) == (["remove gone", "retrieve edited"], [])
    assert on_disk(folder) == await in_store(world) == {"edited": b"new", "other": b"other"}


async def test_nothing_is_decided_without_a_leader(world, folder):
    """Keys that were changed wait for it only once, however many they are."""
    await put(world, "a", b"a")
    await put(world, "c", b"replaced in the meantime")
    write(folder / "b", "b")
    write(folder / "c", "current")
    with world.without_leader():
        for direction in (UP, BOTH, DOWN):
            with pytest.raises(NoMajority):
                await synchronise(world, folder, direction, delete=True)
        assert on_disk(folder) == {"a": b"a", "b": b"b", "c": b"current"}
        world.requests.clear()
        keys = {world.key(f"k/{number}") for number in range(20)}
        with pytest.raises(NoMajority):
            await Synchroniser(world.client, folder, world.key("k"), sync_options(DOWN), Watcher()).run(keys)
        assert sum(request.patient for request in world.asked(ListKeys)) < len(keys)


async def test_a_version_number_that_an_older_cluster_reused_hides_no_change(world, folder, own_record):
    write(folder / "a", "here, and nowhere else")
    await synchronise(world, folder, BOTH)
    await world.client.remove(world.key("k/a"), purge=True)
    await put(world, "a", b"of the restored cluster")
    number = (await world.client.stat(world.key("k/a"))).entry.version
    with sqlite3.connect(next(own_record.parent.rglob("agreed.sqlite"))) as record:
        assert record.execute("UPDATE agreed SET version = ?", (number,)).rowcount == 1
    assert (await synchronise(world, folder, BOTH)).acts[0] == "conflict a"
    both = {b"here, and nowhere else", b"of the restored cluster"}
    assert {*on_disk(folder).values()} == {*(await in_store(world)).values()} == both


async def test_only_named_parts_are_compared(world, folder):
    fill(folder, "a", "d/b", "d/e/c", "d.txt", "x.o")
    write(folder / ".dfsignore", "*.o\n")
    await put(world, "d/gone", b"")
    watcher = Watcher()
    one = Synchroniser(world.client, folder, world.key("k"), sync_options(delete=True, max_delete=9), watcher)

    async def run(*names: str) -> set[str]:
        await one.run({world.key(f"k/{name}") for name in names})
        return {*await in_store(world)}

    await run("d", "d/b", "x.o")
    assert watcher.acts == ["remove d/gone", "store d/b", "store d/e/c"]
    assert await run("d.txt", "missing") == {"d/b", "d/e/c", "d.txt"}
    (folder / "d/b").unlink()
    shutil.rmtree(folder / "d/e")
    assert await run("d/b", "d/e") == {"d.txt"}
    assert await world.client.stat(world.key(f"k/d/{FOLDER_PART}")), "the folder is empty now"


# -- each safeguard is needed


async def while_another_computer_stores(client: Client, folder: Path, key: str, *, expects: bool) -> None:
    """Both have changed the file, and the other one stores it between this comparison and its steps."""
    write(folder / "a", "old")
    await synchronise_key(client, folder, BOTH, key)
    write(folder / "a", "mine")
    delete_files = executor.delete_files

    async def meanwhile(*arguments: Any) -> Any:
        with patch.object(executor, "delete_files", delete_files):
            await client.store(f"{key}/a", b"precious")
            return await delete_files(*arguments)

    policy = sync_policy(BOTH)._replace(conditional_writes=expects)
    with patch.object(executor, "delete_files", meanwhile):
        await Synchroniser(client, folder, key, SyncOptions(policy, merges=True), Watcher()).run()


async def of_a_file_that_was_never_stored(client: Client, folder: Path, key: str, *, looks: bool) -> None:
    write(folder / "a", "precious")
    await client.store(f"{key}/b", b"stored")
    always = patch.object(safe_replace, "is_dispensable", AsyncMock(return_value=True))
    with contextlib.nullcontext() if looks else always:
        await synchronise_key(client, folder, DOWN, key, delete=True)


async def of_a_file_that_was_only_copied(client: Client, folder: Path, key: str, *, tells: bool) -> None:
    """It was then deleted here to save space."""
    fill(folder, "precious", "b", "c")
    write_rows = SyncBase.write

    def all_shared(agreement: SyncBase, rows: dict[str, SyncBaseEntry], *forgotten: Any) -> None:
        write_rows(agreement, {name: row._replace(shared=True) for name, row in rows.items()}, *forgotten)

    with contextlib.nullcontext() if tells else patch.object(SyncBase, "write", all_shared):
        await synchronise_key(client, folder, UP, key)
    (folder / "precious").unlink()
    await synchronise_key(client, folder, BOTH, key, delete=True)


@pytest.mark.parametrize(
    ("live", "safeguard"),
    [
        (while_another_computer_stores, "expects"),
        (of_a_file_that_was_never_stored, "looks"),
        (of_a_file_that_was_only_copied, "tells"),
    ],
)
async def test_without_each_safeguard_sync_loses_what_nobody_deleted(world, folder, live, safeguard):
    for is_there in (True, False):
        key, here = world.key(f"{is_there}"), folder / f"{is_there}"
        here.mkdir()
        await live(world.client, here, key, **{safeguard: is_there})
        stored = [await world.client.retrieve(entry.key) async for entry in world.client.keys(f"{key}/")]
        assert (b"precious" in [*stored, *on_disk(here).values()]) == is_there


# -- nothing is lost, whatever happens in which order

NAMES = ("a", "b", "d", "d/a", "d/b", "d/e/a", "é", "f.txt")
SIDES = ("one", "two")
DISK = "d"  # may be a file system of its own
STEPS_NS = (1, 100, 10**7, 10**9, 2 * 10**9)  # ext4, NTFS, exFAT, HFS+, FAT
side, name = st.sampled_from(SIDES), st.sampled_from(NAMES)
edits = st.one_of(
    # size; whether the date of the old file is kept, or set back
    st.tuples(st.just("write"), side, name, st.sampled_from((0, 3, 5000)), st.sampled_from(("new", "kept", "old"))),
    st.tuples(st.just("remove"), side, name),
    st.tuples(st.just("rename"), side, name, name),
    st.tuples(st.just("make"), side, name),
    st.tuples(st.just("link"), side, name, st.sampled_from(("a", "f.txt"))),
    st.tuples(st.just("mount"), side),  # or unmount
    st.tuples(st.just("exclude"), side, st.sampled_from(("a", "d/", "*.txt"))),
    st.tuples(st.just("include"), side),
)
syncs = st.tuples(
    st.just("sync"),
    side,
    st.sampled_from((BOTH, BOTH, BOTH, UP, DOWN, None)),  # None: `store -r`
    st.booleans(),  # --delete
    st.one_of(st.none(), st.integers(1, 25)),  # interrupted after so many requests
)
Day = list[tuple[list[tuple[Any, ...]], tuple[Any, ...]]]  # changes, each followed by a `sync`
days = st.lists(st.tuples(st.lists(edits, max_size=6), syncs), max_size=2)


def written(side: str, size: int) -> Day:
    return [([("write", side, "a", size, "new")], ("sync", side, BOTH, True, None))]


# What the first side has written on the second day is lost in the cluster, while the second side goes on.
THREE_DAYS: list[Day] = [
    [*written("one", 3), ([], ("sync", "two", BOTH, True, None))],
    written("one", 6),
    [*written("two", 6), ([], ("sync", "one", BOTH, True, None)), *written("two", 6)],
]


class TwoFolders:
    """Two folders, and a key folder of a cluster."""

    def __init__(self, place: Path, cluster: LostCluster) -> None:
        self.cluster, self.key = cluster, place.name
        self.stored: dict[str, bytes] = {}  # now, by the name on disk
        self.history: set[bytes] = set()
        self._contents: dict[int, bytes] = {}  # by version
        self.folders = {name: place / name for name in SIDES}
        for folder in self.folders.values():
            folder.mkdir()
        self.disks: dict[str, bool] = {}  # whether the disk of a side is mounted, if it has one
        self.unwanted: set[bytes] = set()  # contents that a user has removed or replaced
        self._written = 0

    def on_disk(self) -> set[bytes]:
        hidden = (folder.with_name(f"{name}-disk") for name, folder in self.folders.items())
        return {data for folder in (*self.folders.values(), *hidden) for data in on_disk(folder).values()}

    def contents(self) -> set[bytes]:
        """What somebody still has, without searching the history."""
        return self.on_disk().union(self.stored.values()) - {b""}

    async def look(self) -> None:
        """Read what the store has."""
        node, below = self.cluster.full, f"{self.key}/"
        catalog = node.full.catalog
        versions = [one for one in catalog.stored_after(0, 10_000) if one.key.startswith(below) and one.version_id]
        for one in versions:
            if one.number not in self._contents:
                self._contents[one.number] = await node.retrieve(one.key, version=one.number)
        self.history = {self._contents[one.number] for one in versions}
        current = {key: version for key in catalog.names(below, "", 1000) if (version := catalog.current(key))}
        self.stored = {}
        for key, version in current.items():
            is_folder, name = any(other.startswith(f"{key}/") for other in current), key.removeprefix(below)
            if FOLDER_PART not in key:
                path = Path(name)
                if is_folder:  # one of the same name takes it from the file
                    path = path.with_name(substitute_name(path.name))
                self.stored[str(path)] = self._contents[version.number]

    async def live(self, day: Day) -> None:
        for changes, (_, *how) in day:
            for change in changes:
                self.edit(*change)
            await self.sync(*how)

    def clear(self, path: Path, folder: Path) -> None:
        """What a user does before he creates `path`."""
        for above in (path, *path.parents):
            if above == folder:
                return
            if above.is_file() or above.is_symlink():
                self.discard(above)

    def discard(self, path: Path) -> None:
        if path.is_dir() and not path.is_symlink():
            for inside in list(path.iterdir()):
                self.discard(inside)
            path.rmdir()
        elif os.path.lexists(path):
            if not path.is_symlink() and not self.is_excluded(path):
                self.unwanted.add(path.read_bytes())
            path.unlink()

    def is_excluded(self, path: Path) -> bool:
        """Such a file is only removed to save space, if the store has it."""
        folder = next(folder for folder in self.folders.values() if path.is_relative_to(folder))
        key = f"k/{path.relative_to(folder)}"
        outside = IgnoredKeys(root_of(folder, key="k", recursive=True), Walked())
        return outside.ignores(key) and path.read_bytes() in self.stored.values()

    def edit(self, act: str, side: str, *details: Any) -> None:
        folder = self.folders[side]
        if act == "mount":
            self.mount(side)
            return
        if act in ("exclude", "include"):
            for rules in (folder / ".dfsignore", *folder.glob(".dfsignore.kept-*")):
                self.discard(rules)
            if act == "exclude":
                self._written += 1
                write(folder / ".dfsignore", f"# {self._written}\n{details[0]}\n")
            return
        path, more = folder / details[0], details[1:]
        if side in self.disks and DISK in (details[0], *more):
            return  # it is busy
        if act == "rename":
            target = folder / more[0]
            if os.path.lexists(path) and not target.exists() and path not in (target, *target.parents):
                self.clear(target, folder)
                target.parent.mkdir(parents=True, exist_ok=True)
                path.rename(target)
            return
        date = path.stat().st_mtime_ns if path.is_file() else 10**18
        self.discard(path)
        if act == "remove":
            return
        self.clear(path, folder)
        if act == "make":
            path.mkdir(parents=True)
        elif act == "link":
            path.parent.mkdir(parents=True, exist_ok=True)
            path.symlink_to(folder / more[0])
        else:
            self._written += 1
            write(path, f"{self._written:03}".encode() * (more[0] // 3))
            if more[1] != "new":
                date = date if more[1] == "kept" else 10**18
                os.utime(path, ns=(date, date))

    def mount(self, side: str) -> None:
        """Put everything in `DISK` on a disk; later, unmount or mount that."""
        folder, away = self.folders[side] / DISK, self.folders[side].with_name(f"{side}-disk")
        if not folder.is_dir() or folder.is_symlink():
            return
        if not self.disks.get(side, False) and away.exists():
            if any(folder.iterdir()):  # a user finds these files where the disk should be
                folder.rename(self.folders[side] / f"found-{self._written}")
            else:
                folder.rmdir()
            away.rename(folder)
        elif side in self.disks:
            folder.rename(away)
            folder.mkdir()
        self.disks[side] = not self.disks.get(side, False)

    def mounts(self, folder: Path) -> list[Mount]:
        there = [folder / DISK] if self.disks.get(folder.name) else []
        return [Mount(path, "") for path in (Path("/"), *there)]

    async def sync(self, side, direction, delete, cut, **options):
        before, history = self.contents(), self.history | self.contents()
        killed = bool(cut) and cut % 2 == 1  # then the common state is not written, either
        refused = contextlib.suppress(FileUnusable, KeyNotFound, asyncio.CancelledError)
        watcher = Watcher()
        async with await Client.connect(str(self.cluster.full.ready_line["control"])) as client:
            task = asyncio.create_task(
                synchronise_key(client, self.folders[side], direction, self.key, delete=delete, **options)
                if direction
                else store_all(client, self.folders[side], self.key)
            )
            asked, send = itertools.count(1), LinkStateMachine.send_request

            def counted(connection, request, **how):
                if type(request).__module__ == CopyKey.__module__ and next(asked) == cut:  # no node asks such a thing
                    task.cancel()
                return send(connection, request, **how)

            unsaved = patch.object(SyncBase, "write") if killed else contextlib.nullcontext()
            with patch.object(LinkStateMachine, "send_request", counted), unsaved, refused:
                watcher = await task
        await self.look()
        assert history <= self.history | self.contents()
        if direction is BOTH:
            assert before - self.unwanted <= self.contents()
        else:  # the user wants one side to become as the other
            self.unwanted |= before - self.contents()
        return watcher


@contextlib.contextmanager
def two_folders(cluster, step_ns):
    """With file systems that round dates, and as if the last change were long ago."""
    utime = os.utime

    def rounding(path: Any, times: Any = None, *, ns: tuple[int, int] | None = None, **more: Any) -> None:
        utime(path, times, **({"ns": (ns[0], ns[1] // step_ns * step_ns)} if ns else {}), **more)

    with memory_folder() as place, patch.object(os, "utime", rounding):
        there = TwoFolders(place, cluster)
        settled = patch.object(SyncBaseEntry, "known_at", lambda self, *_: self)
        with patch.object(missing_disks, "mounts_of", there.mounts), settled:
            yield there


@pytest.mark.model
@pytest.mark.timeout(900)
def test_what_nobody_deleted_is_still_there_and_both_sides_become_the_same():
    """Also if the cluster is lost in each night from the second on, and restored to the state after the first day."""

    async def run(cluster: LostCluster, step_ns: int, is_chosen: bool, first: Day, *further: Day) -> None:
        with two_folders(cluster, step_ns) as there:
            await there.live(first)
            if len(further) > 1:
                await cluster.take_snapshot()
            for day in further:
                await there.live(day)
                if day is not further[-1]:
                    await cluster.come_back(at_ms=int(time.time() * 1000) if is_chosen else None)
                    await there.look()
            for _ in range(6):
                for side in SIDES:
                    there.edit("include", side)  # again, if the restored store had other rules
                    if there.disks.get(side) is False:
                        there.mount(side)
                last = [await there.sync(side, BOTH, True, None, confirmed=99) for side in SIDES]
                if not any(watcher.acts for watcher in last):
                    break
            assert [watcher.acts for watcher in last] == [[], []]
            if not any(watcher.problems for watcher in last):
                one, two = (on_disk(folder) for folder in there.folders.values())
                assert one == two == there.stored

    with virtual_time(), asyncio.Runner() as runner, contextlib.ExitStack() as stack:

        def found() -> LostCluster:
            """One for many examples, since it takes longer than most of them."""
            cluster = LostCluster(stack.enter_context(memory_folder()))
            stack.callback(lambda: runner.run(cluster.__aexit__()))
            return runner.run(cluster.__aenter__())

        clusters = [found()]

        @settings(max_examples=15, deadline=None, derandomize=True)
        @given(st.sampled_from(STEPS_NS), st.booleans(), st.lists(days, min_size=2, max_size=4))
        @example(1, False, THREE_DAYS)
        def all_of(step_ns: int, is_chosen: bool, life: list[Day]) -> None:
            try:
                runner.run(run(clusters[-1], step_ns, is_chosen, *life))
            except BaseException:
                clusters.append(found())  # this one may have lost its full node
                raise

        all_of()


async def test_a_file_that_a_restored_node_has_lost_is_stored_again_even_if_the_sync_began_before_the_election(
    own_world, tmp_path
):
    folder, data_dir = tmp_path / "laptop", own_world.place / "n1"
    folder.mkdir()
    (folder / "a").write_text("old")
    await synchronise(own_world, folder, BOTH, delete=True)
    async with own_world.stopped():
        shutil.copytree(data_dir, tmp_path / "backup")
    (folder / "a").write_text("the only copy")
    async with Client.connect(own_world.control) as client:
        await synchronise_key(client, folder, BOTH, own_world.key("k"), delete=True)
    async with own_world.stopped():
        shutil.rmtree(data_dir)
        shutil.copytree(tmp_path / "backup", data_dir)

    def before_the_election(status: NodeStatus) -> NodeStatus:
        del own_world.changes[NodeStatus]
        return msgspec.structs.replace(status, versions_lost=[])

    own_world.changes[NodeStatus] = before_the_election
    async with Client.connect(own_world.control) as client:
        await synchronise_key(client, folder, BOTH, own_world.key("k"), delete=True)
        assert await client.retrieve(own_world.key("k/a")) == b"the only copy"


@pytest.mark.parametrize("is_chosen", [False, True])
async def test_a_file_keeps_its_content_if_a_restore_has_taken_an_earlier_version(tmp_path, is_chosen):
    folder, newest = tmp_path / "laptop", b"the only copy" * 1000
    folder.mkdir()

    async def sync() -> None:
        async with Client.connect(str(cluster.full.ready_line["control"])) as client:
            await synchronise_key(client, folder, BOTH, "k", delete=True)

    async with LostCluster(tmp_path) as cluster:
        for data in (b"old", newest):
            before = set(cluster.vault_chunks)
            (folder / "a").write_bytes(data)
            await sync()
        of_the_newest = cluster.vault_chunks.keys() - before
        await cluster.take_snapshot()
        for address in of_the_newest:
            del cluster.vault_chunks[address]
        await cluster.come_back(at_ms=int(time.time() * 1000) if is_chosen else None)
        assert await cluster.full.retrieve("k/a") == b"old"
        await sync()
        assert set(on_disk(folder).values()) == ({b"old", newest} if is_chosen else {newest})


async def test_a_download_refills_an_emptied_file_without_a_conflict_copy(world, folder):
    await put(world, "letter", b"text")
    await synchronise(world, folder, DOWN)
    write(folder / "letter", "")
    await synchronise(world, folder, DOWN)
    assert on_disk(folder) == {"letter": b"text"}


async def test_new_permissions_of_one_hard_link_do_not_reach_the_other(world, folder):
    first = write(folder / "first", "text")
    first.chmod(0o644)
    os.link(first, folder / "second")
    await synchronise(world, folder, BOTH)
    await put(world, "first", b"text", mode=0o100600, mtime_ns=first.stat().st_mtime_ns)
    await synchronise(world, folder, BOTH)
    assert [(folder / name).stat().st_mode & 0o777 for name in ("first", "second")] == [0o600, 0o644]
