"""Continuous sync (`sync --watch`): which keys are compared after each kind of event."""

import asyncio
import contextlib
import errno
import fcntl
import os
import shutil
import unicodedata
from types import SimpleNamespace
from unittest.mock import Mock, patch

import psutil
import pytest

from dfs_core.client import FileUnusable, KeyNotFound
from dfs_core.client.tree import Root
from dfs_core.disk import mounts
from dfs_core.sync import watch as watching_module
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.pending_changes import PendingChanges
from dfs_core.sync.sync import Synchroniser
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.watch import sync_continuously
from tests.support.virtual_time import advance_until, require_file_events
from tests.unit.client.conftest import Watcher, fill, refusing, write

from .test_folder_sync import sync_options


async def test_changes_are_debounced_and_too_many_cause_a_full_comparison():
    changes = PendingChanges()
    assert await changes.next(0) == set(), "after the time without a change, everything is compared"
    changes.add("k/a")
    changes.add("k/b")
    assert await changes.next(9) == changes.changed_keys == {"k/a", "k/b"}
    for number in range(10_000):
        changes.add(f"k/{number}")
    assert await changes.next(9) == set()
    assert len(changes.changed_keys) == 10_000, "on some disks, these files must be read"
    changes.add("k/a")
    changes.add_all()
    assert await changes.next(9) == set()
    assert changes.changed_keys is None
    changes.add_all(FileUnusable("/folder", "is gone"))
    with pytest.raises(FileUnusable):
        await changes.next(9)


async def test_a_long_transfer_delays_no_later_comparison(world, tmp_path, monkeypatch):
    """How often folders are compared that cannot be watched depends on how long that takes."""
    (tmp_path / "a").write_text("a")
    clock = [0.0]
    monkeypatch.setattr("dfs_core.sync.sync.monotonic", lambda: clock[-1])
    sync = Synchroniser(world.client, tmp_path, world.key("k"), sync_options(Direction.BOTH), Watcher())
    sync.on_plan = lambda steps: clock.append(clock[-1] + 86400)
    await sync.run()
    assert (len(clock), sync.took_s) == (2, 0.0)


class Waiting(Watcher):
    """Lets a test wait for an act."""

    sync: Synchroniser

    def __init__(self) -> None:
        super().__init__()
        self._new: asyncio.Queue[str] = asyncio.Queue()

    def synced(self, done, sent):
        self._new.put_nowait(f"{done.act} {done.key.partition('/')[2]}")

    async def until(self, act: str) -> None:
        async with asyncio.timeout(60):
            while await self._new.get() != act:
                pass


@contextlib.asynccontextmanager
async def watching(world, folder, direction, key="k", **options):
    """Run `sync --watch` within the block, and yield its watcher."""
    require_file_events()
    watcher = Waiting()
    sync = Synchroniser(world.client, folder, world.key(key), sync_options(direction, delete=True, **options), watcher)
    watcher.sync = sync
    task = asyncio.create_task(sync_continuously(sync, lambda: None))
    try:
        yield watcher
    finally:
        task.cancel()
        with contextlib.suppress(asyncio.CancelledError):
            await task


async def test_changes_on_disk_are_stored_while_the_node_restarts(world, folder):
    write(folder / "a")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/a")
        write(folder / "d/b")
        await watcher.until("store k/d/b")
        with world.without_leader():
            write(folder / "c")
            await advance_until(lambda: bool(watcher.notes))
        assert "no majority" in watcher.notes[0]
        await watcher.until("store k/c")
        (folder / "a").unlink()
        await watcher.until("remove k/a")
    assert len(watcher.notes) == 1


@pytest.mark.slow
@pytest.mark.parametrize("above", ["", "k/"], ids=["the key itself", "a folder below it"])
async def test_changes_are_stored_under_the_prefix_as_the_cluster_spells_it(world, folder, above):
    """Typed and on this disk composed, and in the store decomposed, as from a folder that came from a Mac."""
    typed, stored = (unicodedata.normalize(form, "Bücher") for form in ("NFC", "NFD"))
    books = folder / typed
    for name in ("a", "b", "d/c"):
        write(books / name, name)
        await world.put(f"{above}{stored}/{name}", data=b"old")
    folder, key = (folder, "k") if above else (books, typed)
    async with watching(world, folder, Direction.UP, key) as watcher:
        await watcher.until(f"store {above}{stored}/d/c")
        write(books / "a", "changed")
        await watcher.until(f"store {above}{stored}/a")
        (books / "b").unlink()
        await watcher.until(f"remove {above}{stored}/b")
        shutil.rmtree(books / "d")
        await watcher.until(f"remove {above}{stored}/d/c")
    assert await world.names() == [f"{above}{stored}/a"]


async def test_comparisons_that_take_long_leave_the_machine_half_of_its_time(monkeypatch):
    """One saved file may need a comparison of everything. Only the first one must read what no event has named."""
    changes, runs = PendingChanges(), []

    class SlowFolder:
        options = SyncOptions()
        took_s = 20.0
        watcher = transfer = None
        client = Mock()
        root = Root("/", "k", folder=True)

        async def run(self, only: set[str], changed: set[str] | None) -> None:
            runs.append((only, changed))
            await asyncio.sleep(20)

    monkeypatch.setattr(watching_module, "watch_changes", lambda _: contextlib.nullcontext(changes))
    task = asyncio.create_task(sync_continuously(SlowFolder(), lambda: None))
    for _ in range(1000):
        await asyncio.sleep(1)
        changes.add("k/a")
    task.cancel()
    first, *others = runs
    assert first == (set(), None)
    assert others == [({"k/a"}, {"k/a"})] * len(others)
    assert 20 <= len(others) <= 25


async def test_an_error_of_the_first_comparison_ends_the_command(world, tmp_path):
    sync = Synchroniser(world.client, tmp_path / "new", world.key("k"), sync_options(Direction.DOWN), Watcher())
    with pytest.raises(KeyNotFound):
        await sync_continuously(sync, lambda: None)


@pytest.mark.needs("linux")
async def test_folders_that_cannot_be_watched_are_named_once_and_compared_often(world, folder, monkeypatch):
    from inotify_simple import INotify

    monkeypatch.setattr(INotify, "add_watch", refusing(errno.ENOSPC))
    write(folder / "a")
    async with watching(world, folder, Direction.BOTH) as watcher:
        await watcher.until("store k/a")
        for name in ("d/b", "d/c"):
            write(folder / name)
            await watcher.until(f"store k/{name}")
    assert ["max_user_watches" in note for note in watcher.notes] == [True]


@pytest.fixture
def fsevents(monkeypatch):
    """Selects the watcher of macOS. Its library, watchfiles, also runs on Linux."""
    from dfs_core.sync import fsevents

    monkeypatch.setattr(watching_module, "HAS_INOTIFY", False)
    return fsevents


@pytest.mark.real_time
async def test_watchfiles_follows_a_folder_that_the_disk_spells_differently(world, folder, fsevents, monkeypatch):
    """A symlink provides the second spelling."""
    monkeypatch.setattr(watching_module, "POLL_UNWATCHED_S", 86400)  # stopping must not wait for the next poll
    spelled = folder.with_name("Spelled")
    spelled.symlink_to(folder)
    control = fcntl.fcntl
    monkeypatch.setattr(fcntl, "F_GETPATH", 50, raising=False)
    answer = os.fsencode(spelled).ljust(1024, b"\0")
    monkeypatch.setattr(fcntl, "fcntl", lambda file, what, *more: answer if what == 50 else control(file, what, *more))
    write(folder / "a")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/a")
        with patch.object(PendingChanges, "add_all", side_effect=AssertionError("the path fits")):
            write(folder / "b")
            await watcher.until("store k/b")
    assert not watcher.notes


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["foreign path", "error", "share"])
async def test_a_change_that_watchfiles_does_not_name_is_found(world, folder, fsevents, monkeypatch, fault):
    written = asyncio.Event()

    async def awatch(*_, **__):
        await written.wait()
        written.clear()
        if fault == "error":
            raise ExceptionGroup("", [RuntimeError("error in underlying watcher")])
        while True:
            yield {(1, "/elsewhere/b")} if fault == "foreign path" else set()
            await (written.wait() if fault == "foreign path" else asyncio.sleep(1))

    monkeypatch.setattr(fsevents, "awatch", awatch)
    if fault == "share":
        share = SimpleNamespace(mountpoint=str(folder.parent), device="//nas/home", fstype="smbfs", opts="rw")
        monkeypatch.setattr(mounts, "TABLE", folder / "missing")
        monkeypatch.setattr(psutil, "disk_partitions", lambda **_: [share])
    write(folder / "a")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/a")
        write(folder / "b")
        written.set()
        await watcher.until("store k/b")
    expected = {"foreign path": [], "error": ["underlying watcher"], "share": ["other machines"]}[fault]
    assert all(text in note for text, note in zip(expected, watcher.notes, strict=True))


@pytest.mark.real_time
async def test_watchfiles_follows_a_folder_that_is_replaced(world, folder, fsevents, monkeypatch):
    monkeypatch.setattr(watching_module, "POLL_UNWATCHED_S", 0.05)
    write(folder / "a")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/a")
        shutil.copytree(folder, folder.with_name("new"))
        folder.rename(folder.with_name("old"))
        folder.with_name("new").rename(folder)
        for name in "bc":
            write(folder / name)
            await watcher.until(f"store k/{name}")


async def test_patterns_that_change_concern_their_whole_folder(world, folder):
    write(folder / "d/a.raw")
    write(folder / "d/.dfsignore", "*.raw\n")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/d/.dfsignore")
        write(folder / "d/.dfsignore", "")
        await watcher.until("store k/d/a.raw")


async def test_what_was_confirmed_counts_for_the_first_run_only(world, folder):
    write(folder / "a")
    await world.put("k/old")
    async with watching(world, folder, Direction.UP, confirmed=9) as watcher:
        await watcher.until("remove k/old")
        (folder / "a").unlink()
        await advance_until(lambda: bool(watcher.notes))
    assert "not mounted" in watcher.notes[0]
    assert await world.names() == ["k/a"]


async def test_a_folder_that_is_renamed_with_its_parent_is_not_a_deleted_one(world, tmp_path):
    """Its watches follow it, so changes there are still noticed, under the old path."""
    folder, moved = tmp_path / "above/tree", tmp_path / "renamed/tree"
    fill(folder, "a", "b", "d/c")
    async with watching(world, folder, Direction.BOTH) as watcher:
        await watcher.until("store k/d/c")
        folder.parent.rename(moved.parent)
        write(moved / "a", "changed")
        await advance_until(lambda: bool(watcher.notes))
        assert "was moved or replaced" in watcher.notes[0]
        assert await world.names() == ["k/a", "k/b", "k/d/c"]
        assert not folder.exists()
        moved.parent.rename(folder.parent)
        await watcher.until("store k/a")
