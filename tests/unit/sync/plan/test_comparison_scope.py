"""A sync of the keys that events name decides as a full comparison does, and leaves nothing for one."""

import os
import shutil
import sys
import unicodedata
from unittest.mock import MagicMock

import pytest

from dfs_core.client import Client
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.errors import Unconfirmed
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.watch import sync_continuously
from tests.unit.client.conftest import fill, on_disk, write
from tests.unit.sync.test_folder_sync import in_store, put
from tests.unit.sync.test_ignore_file_sync import Machine
from tests.unit.sync.test_watch import watching

if sys.platform == "linux":
    from inotify_simple import Event, INotify, flags

LONG = "ü" * 140 + ".txt"  # too long for the disk
SUBSTITUTE = substitute_name(LONG)
COMPOSED, DECOMPOSED = (unicodedata.normalize(form, "Bücher") for form in ("NFC", "NFD"))


@pytest.fixture
def a(world, folder):
    fill(folder, "other")
    return Machine(world, folder)


async def after_events(machine, *names):
    """Return the actions of a sync for these events, after checking that a full comparison finds nothing more."""
    watcher = await machine.sync(*names)
    full = await machine.sync()
    assert (watcher.problems, full.acts, full.problems) == ([], [], [])
    return watcher.acts


@pytest.mark.parametrize("below", ["", "/file"])
async def test_a_substitute_name_is_never_stored(world, a, below):
    await a.sync()
    real, local = f"d/{LONG}{below}", f"d/{SUBSTITUTE}{below}"
    await put(world, real, b"text")
    assert (await a.sync(real)).acts == [f"retrieve {real}"]
    assert (await a.sync(local)).acts == []
    await put(world, real, b"newer")
    a.restart()
    assert await after_events(a, real) == [f"retrieve {real}"]
    write(a / local, "edited")
    assert await after_events(a, local) == [f"store {real}"]
    (a / "d").rename(a / "e")
    assert await after_events(a, "d", "e") == [f"rename e/{LONG}{below}"]
    assert (await in_store(world)).keys() == {"other", f"e/{LONG}{below}"}
    (a / f"e/{SUBSTITUTE}{below}").unlink()
    assert await after_events(a, f"e/{SUBSTITUTE}{below}") == [f"remove e/{LONG}{below}"]


async def test_an_ignore_file_applies_in_a_directory_with_a_substitute_name(world, a):
    await put(world, f"{LONG}/a.log", b"log")
    await a.sync()
    write(a / SUBSTITUTE / ".dfsignore", "*.log\n")
    assert await after_events(a, f"{SUBSTITUTE}/.dfsignore") == [f"store {LONG}/.dfsignore"]


@pytest.mark.parametrize("event", [COMPOSED, DECOMPOSED], ids=["local", "remote"])
async def test_a_name_that_both_sides_create_in_different_unicode_forms_is_one_file(world, a, event):
    await a.sync()
    path = write(a / COMPOSED, "same")
    await put(world, DECOMPOSED, b"same", mtime_ns=path.stat().st_mtime_ns, mode=path.stat().st_mode & 0o777)
    assert await after_events(a, event) == []


async def test_a_file_that_became_a_directory_is_removed_with_the_first_file_in_it(world, a):
    fill(a.path, "x")
    await a.sync()
    (a / "x").unlink()
    write(a / "x/inside")
    assert await after_events(a, "x/inside") == ["remove x", "store x/inside"]
    shutil.rmtree(a / "x")
    write(a / "x", "a file again")
    assert await after_events(a, "x/inside") == ["remove x/inside", "store x"]


async def test_a_change_is_stored_under_all_names_of_a_file(world, a):
    fill(a.path, "d/report")
    (a / "alias").symlink_to("d/report")
    (a / "d/latest").symlink_to(a / "alias")
    await a.sync()
    os.link(a / "d/report", a / "hard")
    assert (await a.sync("hard")).acts == ["store hard"]
    for name in ("hard", "d/report"):
        write(a / name, f"written as {name}")
        assert await after_events(a, name) == ["store alias", "store d/latest", "store d/report", "store hard"]
    write(a / "hard", "written before this name was deleted")
    (a / "hard").unlink()
    assert await after_events(a, "hard") == ["remove hard", "store alias", "store d/latest", "store d/report"]
    assert await in_store(world) == on_disk(a.path)


async def test_a_rename_during_a_run_is_a_rename(world, a):
    fill(a.path, "old")
    await a.sync()
    (a / "old").rename(a / "new")
    a.synchroniser.scope.later_events = lambda: [world.key("k/new")]
    assert await after_events(a, "old") == ["rename new"]


async def test_a_mass_deletion_needs_confirmation_also_if_events_name_its_files(world, a):
    names = [str(number) for number in range(12)]
    fill(a.path, *names)
    await a.sync()
    for name in names:
        (a / name).unlink()
    with pytest.raises(Unconfirmed):
        await a.sync(*names)
    assert len(await in_store(world)) == 13


async def test_the_last_deletion_joins_a_waiting_question_as_in_a_full_comparison(world, a):
    names = [str(number) for number in range(12)]
    fill(a.path, *names)
    await a.sync()
    for gone in (names, ["other"]):
        await world.client.remove([world.key(f"k/{name}") for name in gone])
        with pytest.raises(Unconfirmed):
            await a.sync(*gone)
    assert len(on_disk(a.path)) == 13


async def test_an_ordinary_change_compares_nothing_else(world, a):
    fill(a.path, f"{COMPOSED}/a", f"{COMPOSED}/b")
    write(a / ".dfsignore", "*.log\n")
    await a.sync()
    fill(a.path, f"{COMPOSED}/a", f"{COMPOSED}/b", "other")
    assert (await a.sync(f"{COMPOSED}/a")).acts == [f"store {COMPOSED}/a"]


@pytest.mark.needs("linux")
async def test_directories_that_were_made_during_an_inotify_overflow_are_watched(world, folder, monkeypatch):
    read = INotify.read

    def overflow(self, timeout):
        monkeypatch.setattr(INotify, "read", read)
        read(self, timeout)
        return [Event(-1, flags.Q_OVERFLOW, 0, "")]

    fill(folder, "a")
    async with watching(world, folder, Direction.UP) as watcher:
        await watcher.until("store k/a")
        monkeypatch.setattr(INotify, "read", overflow)
        fill(folder, "new/first")
        await watcher.until("store k/new/first")
        fill(folder, "new/second")
        await watcher.until("store k/new/second")


@pytest.mark.parametrize("source", ["disk", "cluster"])
@pytest.mark.needs("linux")
async def test_an_unexpected_error_of_a_watcher_ends_the_sync(a, monkeypatch, source):
    owner, name = (INotify, "read") if source == "disk" else (Client, "watch")
    monkeypatch.setattr(owner, name, MagicMock(side_effect=ZeroDivisionError))
    with pytest.raises(ZeroDivisionError):
        await sync_continuously(a.synchroniser, lambda: fill(a.path, "other"))
