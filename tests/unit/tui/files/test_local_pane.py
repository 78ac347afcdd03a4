"""The local pane, which shows local files next to the cluster's as in Midnight Commander."""

import asyncio
import os
import threading
from contextlib import asynccontextmanager

import pytest

from dfs_core.client.filename_key_mapping import folder_key
from dfs_tui.cluster.connect import attached
from dfs_tui.cluster.read_only_source import ReadOnlySource
from dfs_tui.cluster.source import ClusterSource, SystemClock
from dfs_tui.local_pane import tasks
from dfs_tui.local_pane.state import Comparison
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.worlds import hang_until

OLD_NS, NEW_NS = 10**18, 10**18 + 5 * 10**9


@pytest.fixture
def here(tmp_path, monkeypatch):
    """The folder in which the dashboard is started."""
    folder = tmp_path / "trip"
    folder.mkdir()
    monkeypatch.chdir(folder)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("DFS_HOME", str(tmp_path / "dfs"))
    return folder


def write(path, text, at_ns=OLD_NS):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    os.utime(path, ns=(at_ns, at_ns))


@asynccontextmanager
async def beside(world, *, read_only=False):
    """Keys shows the folder of this test, and `m` was pressed."""
    source: ClusterSource = attached(SystemClock(), control=str(world.control))
    source = ReadOnlySource(source) if read_only else source
    async with dashboard(source=source, clock=SystemClock(), folders=True) as drive:
        drive.app.read_only = read_only
        names = [world.key(name) for name in await world.names()]
        await drive.press("4")
        await drive.until(lambda: all(name in drive.app.bridge.keys.entries for name in names))
        drive.app.folders.open(world.key())
        await drive.press("m")
        await drive.until(lambda: len(drive.app.local_pane.folder.path) > 0)
        yield drive


async def told(drive, text):
    """Wait for this message, but not for its turn on screen, which takes a second of real time."""
    await drive.until(lambda: text in drive.app.bridge.log.text)


def rows(drive, side):
    """Return the names in one pane (0: local, 1: cluster), each with its comparison result."""
    lines = [line.split("││")[side] for line in drive.text.splitlines() if line.count("││") == 1]
    words = [line.strip("│▸ ✔").split() for line in lines]
    return {found[0]: found[1] for found in words[1:] if len(found) > 1}


async def test_both_folders_are_compared(world, here):
    for name, mine, theirs in (("same", "a", "a"), ("newer", "mine", "old"), ("older", "old", "theirs")):
        write(here / "deep" / name, mine, NEW_NS if name == "newer" else OLD_NS)
        date_ns = NEW_NS if name == "older" else OLD_NS
        await world.client.store(world.key(f"deep/{name}"), theirs.encode(), mtime_ns=date_ns)
    write(here / "mine", "x")
    write(here / "both" / "1", "x")
    await world.put("theirs", "both/1")
    async with beside(world) as drive:
        await drive.press("equals_sign")
        await told(drive, "2 same, 1 newer here, 1 newer in the cluster, 1 only here, 1 only in the cluster")
        assert rows(drive, 0) == {"both/": "same", "deep/": "differs", "mine": "only"}
        assert rows(drive, 1) == {"both/": "same", "deep/": "differs", "theirs": "only"}
        await drive.press("g", "j", "j", "enter")
        await drive.until(lambda: rows(drive, 0) == {"same": "same", "newer": "newer", "older": "older"})
        assert rows(drive, 1) == {"same": "same", "newer": "older", "older": "newer"}, "both sides open a folder"
        await drive.press("tab", "backspace")
        await drive.until(lambda: "mine" in rows(drive, 0) and "theirs" in rows(drive, 1))


async def test_files_and_folders_are_copied_to_the_other_side(world, here):
    write(here / "a.txt", "new")
    write(here / "pics" / "1.jpg", "one")
    await world.put("a.txt", data=b"old")
    await world.put("music/song", data=b"la")
    async with beside(world) as drive:
        await drive.press("g", "j", "space", "space", "c")
        await drive.sees("Replace this file in the cluster?")
        await drive.press("y")
        await drive.until(lambda: world.key("pics/1.jpg") in drive.app.bridge.keys.entries)
        await told(drive, "z undoes it")
        assert await world.client.retrieve(world.key("a.txt")) == b"new"
        await drive.press("z")
        await drive.sees("Undo this change?")
        await drive.press("y")
        await told(drive, "Undid the upload")
        assert await world.client.retrieve(world.key("a.txt")) == b"old"
        assert await world.names() == ["a.txt", "music/song"]
        await drive.press("tab", "g", "j", "space", "space", "f5")
        await drive.sees("Replace this file here?")
        await drive.press("enter", "tab", "enter")
        await drive.until(lambda: (here / "music" / "song").exists())
        assert (here / "a.txt").read_text() == "new"
        await drive.sees("music/ ")


async def test_both_folders_are_synced_after_a_preview(world, here):
    write(here / "mine", "x")
    write(here / "ours", "y")
    await world.put("theirs")
    async with beside(world) as drive:
        await drive.press("ctrl+s")
        await drive.sees("The sync will store 2 files")
        await drive.press("tab", "tab")
        await drive.sees("The sync will store 2 files, retrieve 1 file")
        await drive.press("y")
        await drive.sees("Merge these folders?")
        assert await world.names() == ["theirs"] and not (here / "theirs").exists()
        await drive.press("tab", "y")
        await drive.until(lambda: (here / "theirs").exists())
        await told(drive, "stored 2 files, retrieved 1 file")
        assert await world.names() == ["mine", "ours", "theirs"]
        for path in here.iterdir():
            path.unlink()
        await drive.press("ctrl+s", "x")
        await drive.sees("is empty; perhaps")
        await drive.press("y")
        await drive.sees("Continue the sync?")
        assert await world.names() == ["mine", "ours", "theirs"]
        await drive.press("tab", "y")
        await told(drive, "removed 3 files from the cluster")
        assert await world.names() == []


async def test_a_first_sync_asks_before_it_removes_a_file(world, here):
    write(here / "mine", "x")
    await world.put("theirs")
    async with beside(world) as drive:
        await drive.press("ctrl+s", "x")
        await drive.sees("The sync will store 1 file, remove 1 file")
        assert "lacks" in drive.text  # the rest of the warning wraps by the length of the path
        await drive.press("y")
        await drive.sees("Continue the sync?")
        assert await world.names() == ["mine", "theirs"]
        assert [row.job.state for row in drive.app.bridge.transfers.values() if row.job.syncs] == ["failed"]
        await drive.press("tab", "y")
        await told(drive, "removed 1 file from the cluster")
        assert [row.job.state for row in drive.app.bridge.transfers.values() if row.job.syncs] == ["done"]
        assert await world.names() == ["mine"]


@pytest.mark.parametrize(
    ("tabs", "left"), [(1, ["letter", "passport"]), (2, ["letter"])], ids=["upload", "delete here"]
)
async def test_a_first_two_way_sync_asks_about_a_deleted_file(world, here, tabs, left):
    write(here / "passport", "scan")
    await world.put("letter")
    await world.put("passport", data=b"scan")
    await world.client.remove(world.key("passport"))
    async with beside(world) as drive:
        await drive.press("ctrl+s", "tab", "tab")
        await drive.sees("The sync will store 1 file, retrieve 1 file")
        await drive.press("y")
        await drive.sees("Merge these folders?")
        await drive.press("tab", "y")
        await drive.sees("Upload these files again?")
        await drive.press(*["tab"] * tabs, "y")
        await told(drive, "stored 1 file" if "passport" in left else "deleted 1 file")
        assert await world.names() == sorted(path.name for path in here.iterdir()) == left


async def test_the_sync_preview_shows_which_newer_files_are_replaced_and_which_stay(world, here):
    write(here / "a.txt", "old")
    await world.client.store(world.key("a.txt"), b"newer", mtime_ns=NEW_NS)
    async with beside(world) as drive:
        await drive.press("ctrl+s")
        await drive.sees("replaces a newer one: a.txt")
        await drive.press("escape")
        write(here / "a.txt", "newer", NEW_NS)
        write(here / "b.txt", "b")
        await drive.press("ctrl+s", "tab")
        await drive.sees("Nothing to do. 1 file exists only here.")
        await drive.press("x")
        await drive.sees("Nothing to do.  ")
        assert "was not deleted" in drive.text


async def test_a_hung_disk_does_not_block_the_dashboard(here, monkeypatch):
    answers, scandir = threading.Event(), os.scandir

    def scan(path):
        if str(path).endswith("/dead"):
            hang_until(answers)
        return scandir(path)

    monkeypatch.setattr(os, "scandir", scan)
    write(here / "dead" / "file", "x")
    write(here / "lives" / "file", "x")
    async with dashboard(folders=True) as drive:
        await drive.press("4", "m")
        await drive.sees("dead/")
        await drive.press("g", "j", "enter", "j")
        assert "▸   lives/" in drive.text
        await drive.press("enter")
        await drive.sees("This machine ▸ ~/trip/lives")
        answers.set()


async def test_the_last_folder_is_open_again_the_next_time(here, tmp_path):
    write(here / "pics" / "1.txt", "x")
    for expected in ("~/trip", "~/trip/pics"):
        async with dashboard(folders=True, state=tmp_path / "state.json") as drive:
            await drive.press("4", "m")
            await drive.until(lambda: drive.app.local_pane.folder.path)  # the title names it before it is read
            await drive.sees(f"This machine ▸ {expected} ")
            await drive.press("G", "enter")
            await drive.sees("This machine ▸ ~/trip/pics ")
            await drive.until(lambda: "pics" in (tmp_path / "state.json").read_text())


async def test_shortcuts_for_cluster_files_do_nothing_in_the_local_pane(here):
    write(here / "a", "x")
    (here / "empty").mkdir()
    async with dashboard(folders=True, size=(80, 24)) as drive:
        await drive.press("4", "m")
        await drive.sees("This machine")
        await drive.press("delete")
        assert "Delete works only on files in the cluster: press tab to go there." in drive.text
        await drive.press("g", "j", "c")
        await drive.sees("There is no file to copy.")
        assert len(drive.app.screen_stack) == 1
        await drive.press("tab", "e", "tab", "c")
        assert "The cluster pane lists all files" in drive.text
        await drive.press("tab", "e", "tab", "escape", "delete")
        await drive.sees("Delete")
        assert len(drive.app.screen_stack) == 2
        await drive.press("escape", "m")
        assert "This machine" not in drive.text


async def test_local_files_are_sorted_filtered_and_previewed(here):
    for name, text in (("a.txt", "one line"), ("b.txt", "a much longer line"), ("c.raw", "x")):
        write(here / name, text)
    async with dashboard(folders=True) as drive:
        await drive.press("4", "m")
        await drive.sees("c.raw")
        await drive.press("o")
        await drive.choose("Size")
        await drive.until(lambda: list(drive.app.local_pane.folder.rows[1:]) == ["b.txt", "a.txt", "c.raw"])
        await drive.filter("txt")
        await drive.press("g", "i")
        await drive.sees("a much longer line")
        await drive.press("right")
        await drive.sees("one line")
        assert "c.raw" not in drive.text


async def test_with_read_only_files_are_compared_and_copied_only_to_this_machine(world, here):
    write(here / "mine", "x")
    await world.put("theirs")
    async with beside(world, read_only=True) as drive:
        await drive.press("c")
        assert "Nothing can be stored" in drive.message
        await drive.press("equals_sign")
        await told(drive, "1 only here, 1 only in the cluster")
        await drive.press("tab", "G", "c")
        await drive.until(lambda: (here / "theirs").exists())
        await drive.press("ctrl+s")
        assert "Sync is disabled by --read-only" in drive.message


async def test_the_details_of_a_file_take_the_place_of_the_local_pane(here):
    async with dashboard(folders=True, keys=0) as drive:
        drive.cluster.hold("a.txt", 9, "")
        await drive.press("4")
        await drive.sees("a.txt")
        await drive.press("m")
        await drive.sees("This machine")
        await drive.press("tab", "enter")
        assert "This machine" not in drive.text
        assert "Detail" in drive.text
        await drive.press("enter")
        assert "This machine" in drive.text


@pytest.mark.parametrize(
    ("path", "key", "folder", "other"),
    [
        ("/home/ada/pics", "pics/", "/home/ada/pics/2024/may", "pics/2024/may/"),
        ("/home/ada/pics", "pics/", "/home/ada", ""),
        ("/home/ada/pics", "old/pics/", "/home/ada", "old/"),
        ("/home/ada/pics", "old/", "/home/ada", None),
        ("/home/ada/pics", "pics/", "/home/ada/pictures", None),
        ("/", "backup/", "/etc", "backup/etc/"),
    ],
)
def test_the_panes_follow_each_other_during_a_comparison(path, key, folder, other):
    found = Comparison(path, key)
    assert found.key_for(folder) == other
    assert other is None or found.path_for(other) == folder


@pytest.mark.parametrize("replaces", ["", "a newer one", "the local file"])
async def test_enter_during_the_sync_preview_starts_the_sync_unless_it_needs_a_review(
    world, here, monkeypatch, replaces
):
    write(here / "a.txt", "old")
    await world.put("theirs")
    if replaces:
        await world.client.store(world.key("a.txt"), b"newer", mtime_ns=NEW_NS)
    may_end, nearest = asyncio.Event(), tasks.nearest_directory

    async def slow(path):
        await may_end.wait()
        return await nearest(path)

    async with beside(world) as drive:
        monkeypatch.setattr(tasks, "nearest_directory", slow)
        await drive.until(lambda: not drive.app.transfers.why_not_store())
        await drive.press(*["tab"] * (replaces == "the local file"), "ctrl+s")
        await drive.sees("comparing ...")
        await drive.press("enter")
        await drive.sees("The sync starts afterwards")
        may_end.set()
        await (drive.sees("Not started: check the marked changes") if replaces else told(drive, "stored 1 file"))
        assert (f"replaces {replaces}: a.txt" in drive.text) == bool(replaces)
    assert (here / "a.txt").read_text() == "old"


@pytest.mark.parametrize("side", ["local", "cluster"])
async def test_a_copy_asks_again_if_it_would_replace_a_file_that_the_question_did_not_name(world, here, side):
    write(here / "pics" / "named", "mine")
    await world.put("pics/named")
    if side == "local":
        await world.put("pics/other")
    else:
        write(here / "pics" / "other", "mine")
    async with beside(world) as drive:
        await drive.press("tab", "G", "c")
        await drive.sees("Replace this file here?")
        if side == "local":
            write(here / "pics" / "other", "mine")
        else:
            await world.put("pics/other")
            await drive.until(lambda: world.key("pics/other") in drive.app.bridge.keys.entries)
        await drive.press("y")
        await drive.until(lambda: "Replace 2 files here?" in drive.text or "Retrieved" in drive.app.bridge.log.text)
        assert (here / "pics" / "other").read_text() == "mine"
        await drive.press("tab", "y")
        await told(drive, "Retrieved")
        assert [path.read_text() for path in (here / "pics").iterdir()] == ["x", "x"]


@pytest.mark.parametrize("key", ["pics/sub/a", folder_key("pics/sub")])
async def test_a_copy_names_the_local_file_that_a_folder_would_replace(world, here, key):
    write(here / "pics" / "named", "mine")
    write(here / "pics" / "sub", "mine")
    await world.put(key, "pics/named", data=b"")
    async with beside(world) as drive:
        await drive.press("tab", "G", "c")
        await drive.sees("Only files that differ are replaced")
        assert "~/trip/pics/sub" in drive.text
        await drive.press("y")
        await told(drive, "Retrieved")
    assert (here / "pics" / "sub").is_dir()
