"""Files and folders are renamed, created, cut, pasted and found in the dashboard, on a real node."""

import asyncio
from contextlib import asynccontextmanager
from unittest import mock

import pytest
from rich.cells import cell_len

from dfs_core.client.filename_key_mapping import FOLDER_PART, folder_key
from dfs_core.model.s3.s3_versioning import CREATED, ENABLED, STATUS
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import connect
from dfs_tui.cluster.events import KeyRemoved, KeysListed, KeysRestarted, KeyStored
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files.detail import key_detail
from dfs_tui.files.folder_listing import FolderList
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.side_columns import ROWS_MAX, ShortListingCache, content_lines
from dfs_tui.widgets.cells import ASCII, text_of
from tests.unit.tui.app_driver import dashboard, screen_lines
from tests.unit.tui.values import entry_of
from tests.unit.tui.worlds import WALL_S, PinnedClock, RealSource, index_of, notes

on_the_loop_of_the_node = pytest.mark.asyncio(loop_scope="module")


@asynccontextmanager
async def files_view(world, *names):
    """Store the files `names`, and yield a dashboard that shows the folder of this test."""
    await world.put(*names)
    clock = SystemClock()
    source = connect.attached(clock, control=str(world.control))
    async with dashboard(source=source, clock=clock, folders=True) as drive:
        await drive.press("4")
        await drive.until(lambda: not drive.app.bridge.keys.loading)
        drive.app.folders.open(world.key())
        yield drive


async def arrives(drive, world, name):
    """Wait until the cursor is on the row `name`, and the change that made it has ended."""
    table, steps = drive.app.keys.pane.table, drive.app.bridge.steps
    await drive.until(lambda: table.cursor_id == world.key(name) and not steps.busy_message, what=name)


async def undo(drive, description):
    await drive.press("z")
    await drive.sees(f"Undid the {description}")


@on_the_loop_of_the_node
async def test_f2_renames_with_the_cursor_before_the_extension_and_asks_before_it_replaces(world):
    async with files_view(world, "a1.txt", "a10.txt", "a2.txt", "a3.txt/x") as drive:
        await drive.press("j", "f2", "backspace", "3", "enter")
        assert "There is a folder named a3.txt already" in drive.text
        await drive.press("backspace", "2", "enter")
        assert "Replace this file?" in drive.text
        await drive.press("n", "f2", "backspace", "9", "enter")
        await arrives(drive, world, "a9.txt")
        assert [*drive.app.keys.pane.table.ids][2:] == [world.key(f"a{number}.txt") for number in (2, 9, 10)]
        await undo(drive, "move")
        assert await world.names() == ["a1.txt", "a10.txt", "a2.txt", "a3.txt/x"]


@on_the_loop_of_the_node
async def test_a_new_folder_receives_cut_files_and_can_be_deleted_while_empty(world):
    async with files_view(world, "a", "b", "c", "d/e") as drive:
        await drive.press("space", "space", "space", "X", "f7")
        await drive.enter("new")
        await arrives(drive, world, "new/")
        await drive.press("enter", "p")
        await drive.sees(f"Moved 1 folder and 2 files to {world.key('new/')}")
        assert await world.names() == ["c", "new/a", "new/b", "new/d/e"] and not drive.app.bridge.cut
        await undo(drive, "move")
        await drive.press("left")
        await drive.sees("This folder is empty.")
        await drive.press("delete", "y")
        await drive.until(lambda: world.key("new/") not in drive.app.keys.pane.table.ids)
        await undo(drive, "deletion")
        assert not (await world.client.stat(folder_key(world.key("new")))).entry.removed
        await undo(drive, "creation")
        assert len((await world.client.page_keys(world.key(), folders=True)).entries) == 4


@on_the_loop_of_the_node
async def test_mv_puts_a_file_into_a_folder_and_finishes_interrupted_moves(world):
    await world.put("old/1", "old/2", "done/x")
    await world.client.prepare_folder_copy(world.key("gone"), world.key("done"), move=True, record=True)
    await world.client.prepare_folder_copy(world.key("old"), world.key("into/old"), move=True, record=True)
    await world.client.move(world.key("old/1"), world.key("into/old/1"))
    async with files_view(world, "a") as drive:
        for source, target in (("a", "done"), ("gone/", "done"), ("old", "into/")):
            await drive.command(f"mv {world.key(source)} to {world.key(target)}")
            await drive.sees(f"Moved {world.key(source)}")
    assert await world.names() == ["done/a", "done/x", "into/old/1", "into/old/2"]
    assert not (await world.client.status()).unfinished_moves


@on_the_loop_of_the_node
async def test_a_file_is_not_replaced_without_consent_nor_by_an_older_move(world):
    bridge = Bridge(RealSource(world.client), PinnedClock())
    await world.put("a/x")
    await world.client.prepare_folder_copy(world.key("a"), world.key("b"), move=True, record=True)
    source, target = world.key("a/x"), world.key("b/x")
    await world.client.store(target, b"newer")
    for moves in (True, False):
        await bridge.files.move_or_copy({target: (source, [source])}, moves=moves)
        assert "exists and was not replaced" in notes(bridge)[-1]
    await bridge.files.move_or_copy({world.key("b"): (world.key("a/"), [source])}, moves=True, replaces=[target])
    assert "was stored after the move began" in notes(bridge)[-1]
    assert await world.client.retrieve(target) == b"newer"
    await world.client.end_folder_move(world.key("a"), world.key("b"), give_up=True)


@on_the_loop_of_the_node
async def test_the_details_of_a_renamed_file_list_its_earlier_versions(world):
    bridge = Bridge(RealSource(world.client), PinnedClock())
    for data in (b"1", b"22"):
        await world.put("draft", data=data)
    await world.client.move(world.key("draft"), world.key("final"))
    bridge.key_detail = await bridge.files.inspect(world.key("final"))
    text = "\n".join(map(text_of, key_detail(KeyRow.of(bridge.key_detail.entry), bridge.view_model(ASCII), 80, 30)))
    assert f"renamed from {world.key('draft')}" in text and "1 B" in text.partition("HISTORY")[2]


async def test_a_search_result_leads_to_its_folder_which_is_shown_between_its_parent_and_a_preview():
    async with dashboard(size=(140, 36), folders=True, keys=0) as drive:
        for key in ("oslo/a.txt", "rome/day 1/b.txt", "rome/forum.jpg"):
            drive.cluster.hold(key, 9, "")
        await drive.press("4")
        await drive.sees("rome/")
        await drive.filter("*.jpg")
        await drive.press("e")
        await drive.press("a", "J")
        assert (drive.app.folders.current, drive.app.keys.pane.table.cursor_id) == ("rome/", "rome/forum.jpg")
        await drive.press("k")
        await drive.sees("b.txt")
        assert [column.split()[0] for column in screen_lines(drive.app)[3].split("│")[1::2]] == [
            "oslo/",
            "NAME",
            "b.txt",
        ]
        await drive.click("oslo/")
        assert drive.app.folders.current == "oslo/"
        drive.app.read_only = True
        for key in ("f2", "f7", "X", "p", "delete"):
            await drive.press(key)
            assert "is disabled by --read-only" in drive.message and len(drive.app.screen_stack) == 1


def test_empty_folders_follow_listings_and_changes():
    def entry(folder, version=1):
        return entry_of(f"{folder}/{FOLDER_PART}", version, 0, WALL_S)

    index = index_of(entry("a/b"), entry("gone"), entry("lost"))
    assert ([*FolderList().rows(index)], len(index.entries)) == (["a/", "gone/", "lost/"], 0)
    meanwhile = [KeyRemoved(entry("gone").key, 2), KeyStored(entry("new", 3))]
    index.apply([KeysRestarted(), *meanwhile, KeysListed((entry("a/b"), entry("gone")), complete=True)], WALL_S)
    assert [*FolderList().rows(index)] == ["a/", "new/"]


@pytest.mark.parametrize(("files", "last"), [(3, "2.txt"), (10, ".. 8 more"), (ROWS_MAX + 1, ".. and many more")])
def test_the_preview_of_a_folder_says_how_much_it_leaves_out(files, last):
    index = index_of(*(entry_of(f"a/{number}.txt", 1, 1, WALL_S) for number in range(files)))
    lines = content_lines(ShortListingCache().get(index, "a/"), index, 30, 3, ASCII)
    assert len(lines) == 3 and text_of(lines[-1]).startswith(last)


async def test_files_are_not_moved_to_where_other_selected_files_are():
    async with dashboard(folders=True, keys=0) as drive:
        for key in ("a/a/a/f", "d/x", "e/d/x"):
            drive.cluster.hold(key, 9, "")
        await drive.press("4")
        await drive.sees("3 files")
        for cut, refusal in ((["a/a/"], "a/a/ cannot be merged into a/"), (["d/x", "e/d/"], "d/x is selected")):
            drive.app.bridge.cut = frozenset(cut)
            await drive.press("p")
            assert refusal in drive.message


@on_the_loop_of_the_node
async def test_z_does_not_offer_to_undo_a_deletion_that_was_purged(world):
    async with files_view(world, "a", "b") as drive:
        for name in "ab":
            await drive.app.bridge.files.remove([world.key(name)])
        await world.client.remove(world.key("b"), purge=True)
        drive.app.bridge.begin(":free")  # after another action, z asks first
        await drive.press("z")
        await drive.until(lambda: "b cannot be undone" in drive.message)
        await drive.press("z")
        await drive.sees("Undo this change?")
        await drive.press("y")
        await drive.sees("Undid the deletion")
        assert await world.names() == ["a"]


@on_the_loop_of_the_node
async def test_a_merge_shows_its_progress_from_the_start_and_a_move_keeps_the_time_of_the_content(world):
    await world.client.store(world.key("a/old"), b"1", mtime_ns=1_000_000_000 * 10**9)
    async with files_view(world, "a/two", "b/a/three") as drive:
        drive.app.keys.pane.table.select(world.key("a/"))
        await drive.press("X")
        drive.app.folders.open(world.key("b/"))
        await drive.press("p")
        source, may_move = drive.app.bridge.source, asyncio.Event()

        async def held(*arguments, call=source.call, **options):
            await may_move.wait()
            return await call(*arguments, **options)

        with mock.patch.object(source, "call", held):
            await drive.press("y")
            assert "0 of 2 files moved" in drive.message
        may_move.set()
        await drive.sees("z undoes it")
        drive.app.folders.show(world.key("b/a/old"))
        await drive.sees("content from 2001-09-")


@on_the_loop_of_the_node
async def test_a_folder_shows_the_settings_of_its_bucket(world):
    await world.client.store(folder_key(world.folder), b"", attributes={CREATED: "1", STATUS: ENABLED})
    async with files_view(world, "sub/a") as drive:
        await drive.sees("versioning enabled")


@on_the_loop_of_the_node
async def test_a_mistake_in_a_destination_is_explained_in_the_dialog(world):
    async with files_view(world, "a") as drive:
        await drive.act("Move")
        for typed, message in (("../b", "cannot contain . or .."), ("b//c", "two slashes"), ("b" * 5000, "4096 bytes")):
            await drive.clear()
            await drive.type(typed)
            await drive.press("enter")
            assert message in drive.text and len(drive.app.screen_stack) > 1


@on_the_loop_of_the_node
async def test_the_only_deleted_file_of_a_folder_is_restored_without_moving_the_cursor(world):
    async with files_view(world, "gone", "kept") as drive:
        await world.client.remove(world.key("gone"))
        await drive.until(lambda: world.key("gone") not in drive.app.bridge.keys.entries)
        await drive.press("d")
        await drive.until(lambda: not drive.app.bridge.listed.loading)
        await drive.press("U")
        await drive.until(lambda: world.key("gone") in drive.app.bridge.keys.entries)


@pytest.mark.parametrize(("size", "cells"), [((80, 24), 52), ((120, 35), 56), ((160, 45), 66)])
@pytest.mark.parametrize("letter", ["x", "\u5bb6"])
async def test_a_long_name_is_shown_whole_with_its_size_and_copies(size, cells, letter):
    name = letter * ((cells - 4) // cell_len(letter)) + ".jpg"
    async with dashboard(size=size, keys=0, folders=True) as drive:
        drive.app.bridge.receive(KeyStored(entry_of(name, 1, 3000, WALL_S, 3)))
        await drive.press("4")
        await drive.until(lambda: any(name in line and "2.93 KiB" in line for line in screen_lines(drive.app)))
        assert "COPIES" in drive.text


async def test_the_size_of_the_marks_counts_each_existing_file_once():
    async with dashboard(keys=0, folders=True) as drive:
        for key, size in {"a/b/c": 1, "a/d": 20, "e": 300}.items():
            drive.app.bridge.receive(KeyStored(entry_of(key, 1, size, WALL_S, 3)))
        await drive.press("4")
        await drive.sees("3 files")
        drive.app.bridge.marks.marked = frozenset({"a/", "a/b/", "a/d", "e", "gone"})
        drive.app.draw_soon()
        await drive.sees("4 marked · 321 B")
        table = drive.app.keys.pane.table
        assert (table.step_to_file(1), table.step_to_file(-1), table.cursor_id) == ("e", "", "e")
