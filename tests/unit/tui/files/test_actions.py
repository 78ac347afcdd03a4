"""Actions of the Files view: versions, the detail box, key locations, folders, renaming and opening files."""

import asyncio
import tempfile
import time
from contextlib import nullcontext
from pathlib import Path

import msgspec
import pytest
from textual.events import AppBlur, AppFocus

from dfs_tui.__main__ import last_message
from dfs_tui.app.command_prompt import PromptDialog
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.cluster.events import KeysListed, KeysRestarted
from dfs_tui.cluster.state import ClusterView
from dfs_tui.files import inspector
from dfs_tui.files.inspector import REFRESH_S
from dfs_tui.files.preview_dialog import PreviewDialog
from dfs_tui.files.undo import RECENT_S
from dfs_tui.transfers import open_with
from dfs_tui.widgets import format as fmt
from tests.unit.tui.app_driver import Drive, dashboard
from tests.unit.tui.generated.cluster import content
from tests.unit.tui.generated.source import GeneratedClient
from tests.unit.tui.values import entry_of


def with_a_past(drive: Drive) -> str:
    return next(key for key, versions in sorted(drive.cluster.past.versions.items()) if len(versions) > 1)


async def test_undo_and_redo_include_versions_stored_while_the_delete_dialog_was_open(drive):
    await drive.press("4")
    key = drive.app.keys.pane.table.cursor_id
    await drive.press("delete")
    drive.cluster.remove(key)
    drive.cluster.hold(key, 7, "another computer")
    await drive.press("y")
    await drive.sees("z restores it")
    await drive.press("z")
    await drive.sees(f"Undid the deletion of {key}")
    assert drive.cluster.keys[key].entry.size == 7
    await drive.press("Z")
    assert "Delete this file?" in drive.text
    await drive.press("y")
    await drive.until(lambda: key not in drive.cluster.keys)


async def test_undo_waits_for_a_deletion_that_runs(monkeypatch, drive):
    go_on = asyncio.Event()
    remove = GeneratedClient.remove

    async def slow(client: GeneratedClient, keys: list[str]) -> object:
        await go_on.wait()
        return await remove(client, keys)

    first, second = sorted(drive.cluster.keys)[:2]
    await drive.app.bridge.files.remove([first])
    monkeypatch.setattr(GeneratedClient, "remove", slow)
    await drive.press("4")
    drive.app.keys.pane.table.select(second)
    await drive.press("delete", "y", "z")
    assert f"The deletion of {second} is still running" in drive.message
    await drive.pass_time(60.0)
    await drive.press("Z")
    assert f"The deletion of {second} is still running" in drive.message
    assert first not in drive.cluster.keys
    go_on.set()
    await drive.until(lambda: drive.app.bridge.steps.next_undo() == (second,))
    await drive.press("z")
    await drive.until(lambda: second in drive.cluster.keys)
    assert first not in drive.cluster.keys


async def test_a_key_may_be_deleted_while_a_command_is_typed(drive):
    await drive.press("4", "colon")
    await drive.until(lambda: isinstance(drive.app.screen, PromptDialog))
    gone, *left = sorted(drive.cluster.keys)
    drive.cluster.remove(gone)
    await drive.until(lambda: gone not in drive.app.bridge.keys.entries)
    await drive.type(f"rm {left[-1][:-1]}")
    await drive.sees(left[-1])


async def test_an_older_version_is_compared_retrieved_and_after_a_question_restored(tmp_path, drive):
    key = with_a_past(drive)
    old, before = drive.cluster.past.of(key)[1], drive.cluster.keys[key].entry.version
    await drive.press("4")
    drive.app.keys.pane.table.select(key)
    await drive.press("H")
    await drive.sees(f"History of {key[:12]}")
    await drive.press("space", "j", "enter")
    await drive.sees("The content differs")
    assert "@@" in drive.text
    await drive.press("escape")
    await drive.sees("History of")
    await drive.press("r")
    await drive.enter(f"{tmp_path}/", instead=True)
    await drive.sees("Retrieved")
    (written,) = tmp_path.iterdir()
    assert f".{old.version}." in written.name
    await drive.press("H")
    await drive.sees("History of")
    await drive.press("j", "U")
    assert "Restore this version?" in drive.text
    await drive.press("enter")
    assert drive.cluster.keys[key].entry.version == before, "enter is no answer"
    await drive.press("y")
    await drive.sees("Restored version")
    assert drive.cluster.keys[key].entry.version > before


async def test_changing_the_copies_of_a_folder_shows_the_cost_first():
    async with dashboard(folders=True) as drive:
        await drive.press("4")
        drive.app.keys.pane.table.select("photos/")
        await drive.act("Copies")
        await drive.sees("files survive the loss of one node")
        await drive.press("2")
        await drive.sees("Disk usage falls")
        assert not drive.cluster.copies_chosen
        await drive.press("y")
        await drive.sees("photos is now set to 2 copies")
        assert drive.cluster.copies_chosen == {"photos": 2}
        await drive.sees("target  2  set here")
        await drive.command("copies photos --default")
        await drive.sees("With 3 copies, files survive the loss")
        await drive.press("y")
        await drive.until(lambda: not drive.cluster.copies_chosen)


async def test_the_detail_follows_the_cursor_and_the_cluster(drive):
    await drive.press("4", "plus")
    first, second = sorted(drive.cluster.keys)[:2]
    await drive.sees(f"This stands for the demo's '{first[:12]}")
    await drive.press("j")
    await drive.sees(f"This stands for the demo's '{second[:12]}")
    await drive.sees("3 of 3 complete")
    drive.cluster.kill(min(drive.cluster.keys[second].holders))
    await drive.pass_time(REFRESH_S + 0.2)
    await drive.sees("2 of 3 complete")


async def test_on_a_narrow_screen_enter_opens_the_details_and_escape_closes_them():
    async with dashboard(size=(80, 24)) as drive:
        await drive.press("4")
        assert "complete" not in drive.text
        await drive.press("enter")
        await drive.sees("3 of 3 complete")
        await drive.press("escape")
        assert "complete" not in drive.text
        assert drive.app.view_name == "keys"


async def test_the_content_of_a_key_is_read_once_the_cursor_rests_on_it_and_again_after_a_failure(drive):
    answers, look = iter(["no answer within 30 s"]), drive.app.bridge.files.preview

    async def once(*what: object) -> object:
        return next(answers, None) or await look(*what)

    drive.app.bridge.files.preview = once
    await drive.press("4", "j", "j", "j")
    assert "asking the nodes" in drive.text
    assert drive.app.bridge.key_detail is None
    await drive.press("j")
    await drive.sees("no answer within 30 s")
    await drive.sees(text := content(drive.app.keys.pane.table.cursor_id, 0).splitlines()[0][:30])
    assert "3 of 3 complete" in drive.text
    await drive.press("j")
    drive.app.draw()
    assert text not in drive.text and "reading ..." in drive.text, "it is not shown under the next file's name"


async def test_a_file_is_previewed_and_the_arrows_switch_to_adjacent_files(drive):
    await drive.press("4")
    first, second, *_ = drive.app.keys.pane.table.ids
    await drive.press("i")
    await drive.sees(f"─ {first} ─")
    await drive.press("left", "right")
    await drive.sees(f"─ {second} ─")
    heading = f"This stands for the demo's {second!r}."
    await drive.sees(heading)
    await drive.sees("the first ")
    await drive.press("e")
    await drive.sees("the last ")
    await drive.press("e")
    await drive.sees("the first ")
    assert heading in drive.text
    await drive.pilot.resize_terminal(44, 20)
    await drive.until(lambda: heading[-8:] in drive.text and heading not in drive.text)
    await drive.press("escape")
    assert "esc closes" not in drive.text
    assert drive.app.keys.pane.table.cursor_id == second


async def test_a_filter_by_node_finds_a_file_that_is_stored_in_the_catalog(drive):
    key, small = next((key, found) for key, found in drive.cluster.keys.items() if "n3" not in found.holders)
    drive.cluster.past.add(msgspec.structs.replace(small.entry, chunks=0))
    await drive.press("4")
    drive.app.lists.filter_by("node:n3")
    await drive.until(lambda: not drive.app.bridge.keys.unlocated)
    await drive.pass_time(1)
    assert key in drive.app.bridge.keys.visible


async def test_a_filter_by_node_asks_which_keys_it_holds_and_counts_those_that_are_not_known(monkeypatch, drive):
    await drive.press("4")
    with monkeypatch.context() as patch:
        patch.setattr(inspector, "LOOKUPS_MAX", 0)
        drive.app.lists.filter_by("node:n9 photos")
        await drive.look()
    unknown = sum("photos" in key for key in drive.cluster.keys)
    assert "No file matches node:n9 photos." in drive.text
    assert f"The locations of {unknown} files are not known" in drive.text
    with monkeypatch.context() as patch:
        patch.setattr(inspector, "LOOKUPS_MAX", 10)
        drive.app.lists.filter_by("node:n3")
        await drive.until(lambda: drive.app.bridge.keys.visible)
        await drive.pass_time(1)
    assert f"of 40 · {len(drive.app.bridge.keys.unlocated)} files not checked · /node:n3" in drive.text
    wanted = {key for key, found in drive.cluster.keys.items() if "n3" in found.holders}
    assert 0 < len(wanted) < 40
    drive.app.lists.filter_by("node:n3")
    await drive.until(lambda: set(drive.app.bridge.keys.visible) == wanted)
    assert f"{len(wanted)} of 40 · /node:n3" in drive.text
    assert "not checked" not in drive.text
    await drive.press("escape")
    assert "40 files" in drive.text


async def test_folders_are_opened_and_left_and_the_flat_list_is_a_key_away():
    async with dashboard(folders=True) as drive:
        await drive.press("4")
        table = drive.app.keys.pane.table
        keys = {key: found.entry.size for key, found in drive.cluster.keys.items()}
        folder = table.cursor_id
        size_of = lambda start: sum(size for key, size in keys.items() if key.startswith(start))  # noqa: E731
        assert folder == min(f"{key.partition('/')[0]}/" for key in keys)
        assert fmt.size(size_of(folder)) in drive.text
        await drive.press("enter")
        assert f"Files ▸ {folder}" in drive.text
        assert table.cursor_id.startswith(folder)
        await drive.press("left")
        assert table.cursor_id == folder
        await drive.press("right", "escape")
        assert (drive.app.view_name, table.cursor_id) == ("keys", folder)
        await drive.press("enter", "g", "enter")
        assert table.cursor_id == folder, "the row above all others leads back"
        await drive.press("enter")
        key = table.cursor_id
        await drive.press("e")
        assert table.cursor_id == key
        assert list(table.ids) == sorted(keys)
        await drive.press("backspace")
        assert (drive.app.folders.current, table.cursor_id) == (folder, key)
        await drive.press("backspace", "backspace")
        assert "This is the top" in drive.message
        await drive.press("escape", "escape")
        assert drive.app.view_name == "keys", "in Home, ctrl+d removes a node"
        assert "press 1 for the Home view" in drive.message
        table.select(folder)
        await drive.press("l")
        assert f"Files ▸ {folder}" in drive.text
        await drive.press("g", "h")
        assert table.cursor_id == folder
        await drive.press("l", "g", "l")
        assert table.cursor_id == folder, "as in vi"
        await drive.press("H")
        assert "Only files have a history" in drive.message


async def test_folders_are_sorted_filtered_copied_retrieved_and_deleted_like_keys(tmp_path):
    async with dashboard(folders=True) as drive:
        await drive.press("4")
        table = drive.app.keys.pane.table
        assert list(table.ids) == sorted(table.ids)
        await drive.press("o")
        await drive.choose("Size")
        sizes = drive.app.bridge.folders.totals
        assert list(table.ids) == sorted(table.ids, key=lambda row: -sizes[row].size_bytes)
        await drive.press("o")
        await drive.choose("Name")
        await drive.press("O")
        assert list(table.ids) == sorted(table.ids, reverse=True)
        folder = "notes/"
        table.select(folder)
        below = sorted(key for key in drive.cluster.keys if key.startswith(folder))
        assert sorted(drive.app.keys.selected()) == below
        await drive.filter(below[0])
        await drive.press("e")
        assert table.cursor_id == below[0]
        await drive.press("escape")
        table.select(folder)
        await drive.press("y")
        assert f"dfs-core get -r {folder}" in drive.text
        await drive.press("escape", "r")
        assert f"Retrieve {folder}" in drive.text
        await drive.enter(f"{tmp_path}/", instead=True)
        await drive.sees("Retrieved")
        assert sorted(str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*.md")) == below
        await drive.press("delete")
        assert f"Delete {len(below)} files" in drive.text
        await drive.press("y")
        await drive.until(lambda: not any(key in drive.cluster.keys for key in below))
        await drive.press("z")
        await drive.until(lambda: all(key in drive.cluster.keys for key in below))


async def test_the_keys_of_an_earlier_point_in_time_are_listed_and_retrieved(tmp_path):
    async with dashboard(folders=True) as drive:
        past = drive.cluster.past
        key = with_a_past(drive)
        newest, old = past.of(key)[:2]
        moment = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(newest.stored_ms / 1000 - 1))
        await drive.press("4")
        await drive.act("As of")
        await drive.type("soon")
        assert "invalid time" in drive.text
        await drive.press("enter")
        await drive.clear()
        await drive.type("2d")
        assert "enter Show" in drive.text
        await drive.enter(moment, instead=True)
        await drive.sees(f"as of {moment[:16]}")
        drive.app.folders.show(key)
        assert drive.app.bridge.listed.entries[key].version == old.version
        await drive.press("delete")
        assert "Past and deleted files are read-only" in drive.message
        await drive.press("r")
        await drive.enter(f"{tmp_path}/", instead=True)
        await drive.sees("Retrieved")
        (written,) = tmp_path.iterdir()
        assert written.read_text() == content(key, old.version)
        await drive.press("1", "tab")
        assert drive.app.pane.main_table().select(str(newest.version))
        await drive.press("r")
        await drive.enter(f"{tmp_path}/now", instead=True)
        await drive.until((tmp_path / "now").exists)
        assert (tmp_path / "now").read_text() == content(key, newest.version), "Home lists the current version"
        await drive.press("4")
        while drive.app.bridge.past is not None:
            await drive.press("escape")
        assert "shows the current files again" in drive.message
        assert (drive.app.view_name, "as of" in drive.text) == ("keys", False)
        for line, said in (("at nonsense", "invalid time"), ("at 1999-01-01", "No files existed at that time")):
            await drive.command(line)
            await drive.sees(said)
        await drive.sees("may be missing: their versions have expired")


async def test_keys_and_folders_are_renamed_in_place():
    async with dashboard(folders=True) as drive:
        keys = drive.cluster.keys
        old = next(key for key in sorted(keys) if key.startswith("notes/"))
        await drive.press("4")
        drive.app.folders.show(old)
        await drive.act("Move")
        await drive.sees(f"to      {old}")
        await drive.press("end", "backspace", "x", "enter")
        await drive.until(lambda: old not in keys)
        assert f"{old[:-1]}x" in keys
        await drive.sees(f"Moved {old} to {old[:-1]}x")
        drive.app.folders.open("")
        drive.app.keys.pane.table.select("notes/")
        count = sum(key.startswith("notes/") for key in keys)
        await drive.act("Duplicate")
        await drive.sees("notes copy/")
        await drive.press(*["backspace"] * 5, "2", "enter")
        await drive.until(lambda: sum(key.startswith("notes2/") for key in keys) == count)
        assert sum(key.startswith("notes/") for key in keys) == count
        await drive.press("@")
        await drive.sees("dfs-core cp -r notes notes2")


@pytest.mark.parametrize("verb", ["Move", "Duplicate"])
async def test_a_rename_can_be_undone_and_replaces_a_file_only_after_a_question(verb, drive):
    for key in ("a/one", "a/two"):
        drive.cluster.hold(key, 1 + len(key) * (key == "a/two"), "")
    await drive.press("4")
    await drive.until(lambda: drive.app.keys.pane.table.select("a/one"))
    await drive.act(verb)
    await drive.enter("a/two", instead=True)
    await drive.sees("Replace this file?")
    await drive.press("escape")
    assert drive.cluster.past.of("a/two")[0].size == 6
    await drive.act(verb)
    await drive.enter("a/two", instead=True)
    await drive.sees("Replace this file?")
    await drive.press("y")
    await drive.sees("a/one to a/two; z undoes it")
    assert drive.cluster.past.of("a/two")[0].size == 1
    assert ("a/one" in drive.cluster.keys) == (verb == "Duplicate")
    await drive.press("z")
    await drive.sees("Z redoes it")
    assert [drive.cluster.past.of(key)[0].size for key in ("a/one", "a/two")] == [1, 6]
    await drive.press("Z")
    await drive.sees("Redid the ")
    assert drive.cluster.past.of("a/two")[0].size == 1


async def test_the_history_of_a_missing_file_shows_the_error(drive):
    await drive.press("4")
    drive.app.keys.show_history("never")
    await drive.sees("Cannot load the history: no such key: never")


async def test_keys_with_the_same_name_are_not_moved_over_each_other():
    async with dashboard(folders=True) as drive:
        for key in ("a/same", "b/same"):
            drive.cluster.hold(key, 1, "")
        await drive.press("4")
        await drive.until(lambda: "b/same" in drive.app.bridge.keys.entries)
        drive.app.bridge.marks.mark(["a/same", "b/same"])
        drive.app.organize.move_or_copy("c/", moves=True)
        assert "Some selected files have the same name" in drive.message
        drive.app.folders.open("a/")
        drive.app.bridge.marks.reset()
        drive.app.keys.pane.table.select("..")
        drive.app.perform("rename")
        assert "There is no file to move or copy" in drive.message


@pytest.fixture
def opened(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> list[Path]:
    """The files that were handed to the system's program. What is kept of them goes with the test's folder."""
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path))
    found: list[Path] = []

    async def open_file(path: str) -> None:
        found.append(Path(path))

    monkeypatch.setattr(open_with, "open_file", open_file)
    monkeypatch.setattr(open_with, "why_unavailable", lambda: "")
    return found


async def open_text(drive: Drive, opened: list[Path]) -> str:
    """Open a text. Returns its key."""
    key = next(key for key in sorted(drive.cluster.keys) if key.endswith(".md"))
    await drive.press("4")
    drive.app.keys.pane.table.select(key)
    await drive.press("l")
    await drive.until(lambda: bool(opened))
    return key


async def test_a_changed_file_is_offered_for_storing_once_its_cluster_is_shown_and_can_store(
    opened, monkeypatch, drive
):
    drive.offer()
    looks: list[None] = []
    key = await open_text(drive, opened)
    answers = property(lambda _: looks.append(None) or len(looks) > 3)
    with monkeypatch.context() as patch:
        patch.setattr(ClusterView, "can_store", answers)
        opened[0].write_text("a line more")
        await drive.sees("1 file")
        await drive.sees(f"file    {key}")
        await drive.press("enter")
        await drive.until(lambda: not drive.app.transfers.unstored)
    await drive.app.clusters.switch("second")
    opened[0].write_text("another line")
    await drive.pass_time(1.0)
    assert len(drive.app.screen_stack) == 1, "it belongs to the other cluster"
    await drive.app.clusters.switch("first")
    await drive.sees("1 file")


@pytest.mark.real_time
async def test_without_a_desktop_a_file_is_opened_in_the_users_editor(opened, tmp_path, monkeypatch, drive):
    editor = tmp_path / "editor"
    editor.write_text('#!/bin/sh\necho "$1: a line more" >> "$2"\n')
    editor.chmod(0o755)
    monkeypatch.setenv("EDITOR", f"{editor} -w")
    monkeypatch.delenv("VISUAL", raising=False)
    monkeypatch.setattr(open_with, "why_unavailable", lambda: "there is no desktop here")
    monkeypatch.setattr(DfsApp, "suspend", lambda _: nullcontext())
    key = next(key for key in sorted(drive.cluster.keys) if key.endswith(".md"))
    size = drive.cluster.keys[key].entry.size
    await drive.press("4")
    drive.app.keys.pane.table.select(key)
    await drive.press("l")
    await drive.sees("1 file exists")
    await drive.press("enter")
    await drive.until(lambda: drive.cluster.keys[key].entry.size != size)
    assert not opened


async def test_unstored_changes_of_an_opened_file_and_files_written_beside_it_survive_the_dashboard(opened):
    async with dashboard() as drive:
        await open_text(drive, opened)
        unstored = [opened[0], opened[0].with_name("letter.pdf")]
        opened[0].write_text("a line more")
        await drive.sees("1 file")
        for name in (".~lock.letter#", "letter.md~", "letter.pdf"):
            opened[0].with_name(name).write_text("exported")
        await drive.press("escape", "q")
        assert "Your changes to" in drive.text
        assert "lock" not in drive.text
        printed = last_message(drive.app, list_nodes=False)
        for path in unstored:
            assert path.name in drive.text
            assert f"copy this file before the machine restarts: {path}" in printed
    assert [path.read_text() for path in unstored] == ["a line more", "exported"]


async def test_the_list_has_the_focus_after_a_dialog_that_opened_behind_another_window(opened, drive):
    await open_text(drive, opened)
    table = drive.app.keys.pane.table
    await drive.press("slash")
    drive.app.post_message(AppBlur())
    await drive.look()
    opened[0].write_text("a line more")
    await drive.sees("1 file")
    drive.app.post_message(AppFocus())
    await drive.press("escape", "g")
    assert table.cursor_id == table.ids[0]
    await drive.press("j")
    assert table.cursor_id == table.ids[1]
    await drive.press("Z")
    assert "There is nothing to redo." in drive.message


async def test_a_folder_is_not_deleted_or_copied_until_the_listing_has_passed_it(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    async with dashboard(keys=0, folders=True) as drive:
        first, rest = (entry_of(key, 1, 5, 0.0, 3) for key in ("a/1", "b"))
        for event in (KeysRestarted(), KeysListed((first,), complete=False)):
            drive.app.bridge.receive(event)
        await drive.press("4", "delete")
        assert "Waiting until a/ is listed" in drive.message
        await drive.press("m")
        await drive.sees("This machine")
        await drive.press("tab", "Z", "c")
        assert "Waiting until a/ is listed" in drive.message
        await drive.press("Z", "delete")
        drive.app.bridge.receive(KeysListed((rest,), complete=False))
        await drive.sees("Delete 1 file")


@pytest.mark.parametrize("since", ["time", "action"])
async def test_undo_asks_first_if_the_change_is_old_or_another_action_has_followed(since, drive):
    key, bridge = min(drive.cluster.keys), drive.app.bridge
    await bridge.files.remove([key])
    if since == "time":
        await drive.pass_time(RECENT_S + 1)
    else:
        bridge.end(bridge.begin("dfs-core folder pause letters"), "paused")
    await drive.press("z")
    assert "Undo this change?" in drive.text and key not in drive.cluster.keys
    await drive.press("y")
    await drive.until(lambda: key in drive.cluster.keys)


async def test_without_a_desktop_a_picture_opens_in_the_preview(drive, monkeypatch):
    monkeypatch.setattr(open_with, "why_unavailable", lambda: "there is no desktop here")
    drive.cluster.hold("a.jpg", 10, "")
    await drive.press("4")
    await drive.until(lambda: drive.app.keys.pane.table.select("a.jpg"))
    await drive.press("l")
    await drive.until(lambda: isinstance(drive.app.screen, PreviewDialog))
