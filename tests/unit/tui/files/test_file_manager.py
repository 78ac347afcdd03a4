"""The Files view follows the conventions of common file managers."""

import pytest
import pytest_asyncio

from dfs_core.client.filename_key_mapping import FOLDER_PART
from dfs_core.encoding.control_messages import TransferReported
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.files.state import KeyIndex, PastListing
from dfs_tui.files.version_list_and_diff import version_cells
from dfs_tui.keymap import VIEWS
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.table import VirtualTable
from tests.unit.tui.app_driver import Drive, dashboard
from tests.unit.tui.worlds import PinnedClock, RealSource
from tests.world import World


async def opened(drive: Drive, *keys: str) -> None:
    """Keys with these files, and the cursor in the first folder."""
    for key in keys:
        drive.cluster.hold(key, 9, "")
    await drive.press("4")
    await drive.until(lambda: all(key in drive.app.bridge.keys.entries for key in keys))
    drive.app.folders.open(keys[0].rpartition("/")[0] + "/")


async def test_a_filter_stays_in_the_open_folder_until_the_search_is_widened():
    async with dashboard(folders=True, keys=0) as drive:
        await opened(drive, "raw/a.jpg", "raw/b.txt", "raw/raw.jpg", "raw/raw too/c.jpg", "wedding/d.jpg", "e.jpg")
        table = drive.app.keys.pane.table
        for text, rows in (
            ("raw", ["raw/raw too/", "raw/raw.jpg"]),
            ("!raw", ["raw/a.jpg", "raw/b.txt"]),
            ("size>1", ["raw/a.jpg", "raw/b.txt", "raw/raw.jpg"]),
            ("*.jpg", ["raw/a.jpg", "raw/raw.jpg"]),
        ):
            drive.app.lists.filter_by(text)
            assert list(table.ids) == rows, text
        await drive.press("ctrl+a", "delete")
        await drive.sees("Delete 2 files")
        await drive.press("escape", "escape", "slash")
        assert "in this folder" in drive.text and "tab All folders" in drive.text
        await drive.press("tab", "enter")
        assert len(table.ids) == 5
        assert "Files ▸ all folders" in drive.text
        await drive.press("e")
        assert "2 of 4 · /*.jpg · e searches all folders" in drive.text
        await drive.press("h")
        assert list(table.ids) == ["raw/", "wedding/", "e.jpg"], "the filter ends with its folder"


@pytest.mark.parametrize("drop", ["ask", "instant"])
async def test_a_dropped_file_goes_into_the_folder_that_is_open(drop, tmp_path):
    (tmp_path / "list.txt").write_text("bread")
    async with dashboard(folders=True, keys=0) as drive:
        drive.app.preferences.change(drop=drop)
        await opened(drive, "trips/rome/map.txt", "list.txt")
        await drive.paste(str(tmp_path / "list.txt"))
        if drop == "ask":
            await drive.sees("enter Store")
            await drive.press("enter")
        await drive.until(lambda: "trips/rome/list.txt" in drive.cluster.keys)
        assert len(drive.cluster.past.of("list.txt")) == 1, "the file of this name at the top is as it was"


async def test_deleted_files_and_folders_are_brought_back_from_the_trash_which_shows_the_open_folder():
    async with dashboard(folders=True, keys=0) as drive:
        await opened(drive, "trips/rome/map.txt", "trips/rome/bill.txt", "trips/oslo.txt", "stays.txt")
        drive.app.keys.pane.table.select("trips/rome/map.txt")
        await drive.press("delete", "y")
        await drive.until(lambda: len(drive.cluster.keys) == 3)
        await drive.press("d")
        await drive.sees("map.txt")
        assert drive.app.folders.current == "trips/rome/"
        await drive.press("escape")
        await drive.sees("bill.txt")
        assert drive.app.folders.current == "trips/rome/"
        drive.app.folders.open("")
        drive.app.keys.pane.table.select("trips/")
        await drive.press("delete", "y")
        await drive.until(lambda: list(drive.cluster.keys) == ["stays.txt"])
        await drive.press("d")
        await drive.sees("Files ▸ deleted")
        assert "U Restore" in drive.text
        await drive.until(lambda: len(drive.app.bridge.listed.entries) == 3)
        assert "stays.txt" not in drive.text
        drive.app.folders.open("trips/")
        drive.app.keys.pane.table.select("trips/oslo.txt")
        await drive.press("U")
        await drive.until(lambda: "trips/oslo.txt" in drive.cluster.keys)
        await drive.until(lambda: "trips/oslo.txt" not in drive.app.bridge.listed.entries)
        await drive.press("g", "j", "U")
        await drive.until(lambda: len(drive.cluster.keys) == 4)
        await drive.sees("There are no deleted files")
        await drive.press("d")
        await drive.sees("stays.txt")
        await drive.press("z")
        await drive.sees("Undo this change?")
        await drive.press("y")
        await drive.until(lambda: len(drive.cluster.keys) == 2)


async def test_a_folder_is_restored_to_a_point_in_time():
    async with dashboard(folders=True, keys=0) as drive:
        await opened(drive, "trips/map.txt", "trips/bill.txt")
        moment = drive.clock.wall()
        await drive.pass_time(60.0)
        drive.cluster.hold("trips/map.txt", 5, "")
        drive.cluster.remove("trips/bill.txt")
        await drive.pass_time(1.0)
        drive.app.folders.open("")
        drive.app.folders.show_as_of(moment)
        await drive.until(lambda: "trips/bill.txt" in drive.app.bridge.listed.entries)
        await drive.press("U")
        await drive.sees("Replace this file?")
        assert "trips/map.txt" in drive.text
        await drive.press("y")
        await drive.sees("z undoes it")
        sizes = {key: kept.entry.size for key, kept in drive.cluster.keys.items()}
        assert sizes == {"trips/map.txt": 9, "trips/bill.txt": 9}


async def test_tab_reaches_every_list_of_a_view():
    async with dashboard(folders=True) as drive:
        for _, key, _ in VIEWS:
            await drive.press(key)
            left = {table for table in drive.app.pane.query(VirtualTable) if table.display}
            for _ in range(5):
                await drive.press("tab")
                left.discard(drive.app.focused)
            assert not left


@pytest_asyncio.fixture(loop_scope="module")
async def bridge(world: World) -> Bridge:
    return Bridge(RealSource(world.client), PinnedClock())


@pytest.mark.parametrize("size", [1, 2, 5_000, 900_000, 3_000_000])
async def test_a_preview_or_comparison_is_not_shown_as_a_transfer(size, bridge, world):
    await world.put("picture.png", data=b"\x89PNG\r\n\x1a\n".ljust(size, b"x")[:size])
    entry = (await world.client.stat(world.key("picture.png"))).entry
    watcher = world.node.events.subscribe()
    assert not isinstance(await bridge.files.preview(entry, 80, 20, 1 << 14), str)
    assert (await bridge.files.compare(entry.key, entry, entry)).same
    await world.put("whole")
    await world.client.retrieve(world.key("whole"))
    while not isinstance(event := await watcher.next(), TransferReported) or event.transfer.direction != "retrieve":
        pass
    assert event.transfer.key == world.key("whole"), "nodes tell of no earlier one"


async def test_a_renamed_file_is_not_in_the_trash_and_keeps_its_history(bridge, world):
    old, new = world.key("draft"), world.key("final")
    for data in (b"first", b"second"):
        await world.client.store(old, data)
    await world.client.move(old, new)
    past = PastListing(0.0, KeyIndex(), deleted=True)
    assert await bridge.files.load_past(past) == "" and old not in past.keys.entries
    renamed, _, first = await bridge.files.history(new)
    assert (f"renamed from {old}", "dim") in version_cells(new, renamed, UNICODE, current=False)["what"]
    assert (await bridge.files.compare(new, first, renamed)).text[-2:] == ("-first", "+second")
    assert await bridge.files.restore(new, first.version) and await world.client.retrieve(new) == b"first"


async def test_the_trash_shows_the_latest_deletion_first():
    async with dashboard(folders=True, keys=0) as drive:
        await opened(drive, "trips/a", "trips/b", "trips/c", "trips/stays")
        for name in "bac":
            drive.cluster.remove(f"trips/{name}")
            await drive.pass_time(1.0)
        await drive.press("d")
        await drive.until(lambda: len(drive.app.bridge.listed.entries) == 3)
        assert drive.app.bridge.folders.rows(drive.app.bridge.listed)[1:] == ["trips/c", "trips/a", "trips/b"]


async def test_a_deleted_folder_comes_back_with_its_permissions(bridge, world):
    folder, note = world.key("trip/"), world.key(f"trip/{FOLDER_PART}")
    for data in (b"old", b"new"):
        await world.put("trip/map", data=data)
    await world.client.store(note, b"", mode=0o40700)
    await world.client.remove([world.key("trip/map"), note])
    past = PastListing(0.0, KeyIndex(), deleted=True)
    assert await bridge.files.load_past(past) == ""
    assert past.keys.entries[world.key("trip/map")].size == 3
    await bridge.files.restore_from([world.key("trip/map")], [folder], past)
    assert await world.client.retrieve(world.key("trip/map")) == b"new"
    back = (await world.client.page_keys(folder, folders=True)).entries
    assert {entry.key: entry.mode for entry in back if entry.key == note} == {note: 0o40700}
    await bridge.steps.undo()
    assert not (await world.client.page_keys(folder, folders=True)).entries


async def test_i_on_a_folder_shows_the_settings_that_do_not_fit_beside_the_list():
    async with dashboard(folders=True) as drive:
        await drive.press("4")
        await drive.pass_time(1.0)
        drive.app.bridge.folder_settings = [("expiry", f"rule {number}") for number in range(40)]
        drive.app.draw()
        await drive.sees("i shows all settings")
        await drive.press("i", "G")
        assert "rule 39" in drive.text
