"""Dropped files, however the terminal delivers them, and instant uploads of small ones."""

import asyncio
import time
from collections.abc import Callable
from types import SimpleNamespace

import pytest
from textual import events, timer
from textual.widgets import Input

from dfs_tui.app.command_prompt import PromptDialog
from dfs_tui.transfers.store_dialog import StoreDialog
from dfs_tui.transfers.upload_plan import PlannedFile
from dfs_tui.transfers.upload_preview import INSTANT_BYTES_MAX
from tests.support.virtual_time import advance
from tests.unit.tui.app_driver import keys_of, make_tree


@pytest.mark.slow
async def test_pastes_are_one_drop_and_a_later_one_is_added_unless_another_dialog_is_open(tmp_path, drive):
    folder = make_tree(tmp_path)
    await drive.paste(f"{folder}/a b.raw ")
    await drive.paste(f"{folder}/sub/c.raw ")
    await drive.sees("2 files")
    await drive.press("escape")
    await drive.paste(f"{folder}/a b.raw\n")
    await drive.sees("1 file")
    await drive.pass_time(2.0)
    assert not drive.app.bridge.transfers, "a line break at the end is not enter"
    await drive.paste(f"{folder}/sub/c.raw")
    await drive.sees("2 files")
    await drive.press("escape", "ctrl+k")
    await drive.paste(str(folder))
    await drive.sees("Close this dialog first")
    assert "Kill n1?" in drive.text


@pytest.mark.slow
async def test_a_drop_on_home_goes_to_the_folder_that_is_open_in_files(tmp_path, drive):
    drive.cluster.hold("album/old.raw", 1, "n1")
    await drive.until(lambda: "album/old.raw" in drive.app.bridge.keys.entries)
    await drive.press("4")
    drive.app.bridge.folders.flat = False
    drive.app.bridge.folders.path = "album/"
    await drive.press("1")
    await drive.paste(f"{make_tree(tmp_path)}/sub/c.raw")
    await drive.sees("file    album/c.raw")


@pytest.mark.slow
async def test_a_pasted_word_or_an_early_letter_answers_no_question(drive):
    early = events.Key("x", "x")
    await advance(0.1)
    await drive.press("ctrl+k")
    drive.app.post_message(early)
    await drive.pass_time(1.0)
    await drive.paste("x")
    for word in ("xz", "copy", "a longer text, with x and y"):
        await drive.burst(word)
        await advance(1.0)
        await drive.press("left", "right")
    assert "Kill n1?" in drive.text
    await drive.choose("Drain it instead")
    await drive.sees("Drain n1?")


@pytest.mark.slow
async def test_a_key_is_not_lost_if_the_process_is_held_up_while_its_timer_starts(drive, monkeypatch):
    def get_time():
        time.sleep(0.02)
        return time.monotonic()

    await drive.press("ctrl+k")
    monkeypatch.setattr(timer, "_time", SimpleNamespace(get_time=get_time))
    drive.app.post_message(events.Key("n", "n"))
    await drive.until(lambda: "Kill n1?" not in drive.text)


async def test_a_path_typed_by_the_terminal_is_one_drop_and_no_command_even_if_the_program_is_busy(tmp_path, drive):
    folder = tmp_path / "quit delete Kill stop all"
    folder.mkdir()
    (folder / "t.raw").write_bytes(b"x")
    for number, key in enumerate(keys_of(f"'{folder}/t.raw' ")):  # all came at the same moment
        time.sleep(0.012 * (number < 20))  # noqa: ASYNC251 - the event loop is busy
        await drive.app.on_event(key)
    await drive.until(lambda: isinstance(drive.app.screen, StoreDialog))
    await drive.sees("1 file")
    assert drive.app.view_name == "cluster"
    assert len(drive.app.screen_stack) == 2


@pytest.mark.slow
async def test_a_text_that_arrives_as_a_burst_and_names_no_file_does_nothing(drive):
    for text in ("'/qKtaSsr/4/5/6'", "/qKtaSsr/4\r/5/6"):
        await drive.burst(text)
        await drive.sees(f"Not a file on this machine: {text[:10]}")
        assert drive.app.view_name == "cluster"
        assert len(drive.app.screen_stack) == 1
    await drive.home()
    await drive.paste("hello [bold]world\x1b[2J")
    await drive.sees("Not a file on this machine: hello [bold]world\\x1b[2J")
    await drive.home()
    await drive.press("2")
    await drive.burst("awk is gone")  # a opens the dialog of a new node
    await drive.sees("Not a file on this machine: awk is gone")
    assert len(drive.app.screen_stack) == 1
    await drive.home()
    await drive.press("2", "j")
    await drive.act("Stop")
    await drive.sees("Stop n2?")
    await drive.burst("stty sane")
    await drive.sees("Not a file on this machine: stty sane")
    assert "Stop n2?" in drive.text
    await drive.home()
    await drive.press("ctrl+k")
    await drive.burst("/photoky")
    await drive.sees("Not a file on this machine: /photoky")
    assert "Kill n1?" in drive.text


@pytest.mark.slow
async def test_a_quickly_typed_command_or_filter_triggers_no_other_key(drive):
    await drive.burst(":nodes\r")
    await drive.until(lambda: drive.app.view_name == "nodes")
    await drive.burst(":keys notes/ and more\r")
    await drive.until(lambda: drive.app.view_name == "keys")
    assert drive.app.bridge.keys.filter.text == "notes/ and more"
    for end, stays_open in (("", True), ("\r", False)):
        await drive.home()
        await drive.press("4")
        await drive.burst(f"/photoKs{end}")
        await drive.until(lambda: drive.app.bridge.keys.filter.text == "photoKs")
        await drive.until(lambda wanted=stays_open: isinstance(drive.app.focused, Input) == wanted)
        assert len(drive.app.screen_stack) == 1
    await drive.home()
    await drive.press("question_mark")
    await drive.burst("/halve limit")
    await drive.sees("halve the repair limit")
    assert "the files as they were" not in drive.text


async def test_keys_for_views_and_the_command_line_are_not_delayed(drive):
    await drive.app.on_event(events.Key("4", "4"))
    await drive.pilot.pause()
    assert drive.app.view_name == "keys"
    await drive.app.on_event(events.Key("colon", ":"))
    assert isinstance(drive.app.screen, PromptDialog)
    assert len(drive.app.screen_stack) == 2


@pytest.mark.slow
async def test_a_small_dropped_file_is_stored_immediately_unless_its_key_exists_and_can_be_undone(tmp_path, drive):
    path = tmp_path / "note.md"
    path.write_text("x" * 100)
    for line, said in (
        ("drop perhaps", "Unknown drop mode 'perhaps'"),
        ("drop", "stored only after you confirm it"),
        ("drop instant", "stored as soon as it is dropped; z undoes it"),
    ):
        await drive.command(line)
        await drive.sees(said)
    await drive.paste(str(path))
    await drive.sees("Storing note.md now")
    await drive.sees("note.md is stored; z undoes it")
    await drive.until(lambda: "note.md" in drive.app.bridge.keys.entries)
    await drive.paste(str(path))
    await drive.sees("1 file exists")
    await drive.press("escape", "z")
    await drive.sees("Undoing it deletes 1 file")
    await drive.press("z", "enter")
    assert "note.md" in drive.cluster.keys
    await drive.press("y")
    await drive.sees("Undid the upload of note.md; Z redoes it")
    assert "note.md" not in drive.cluster.keys


async def test_undo_during_an_instant_upload_cancels_it(tmp_path, drive):
    with (tmp_path / "big.raw").open("wb") as file:
        file.truncate(INSTANT_BYTES_MAX - 1)
    await drive.command("drop instant")
    await drive.paste(str(tmp_path / "big.raw"))
    await drive.sees("Storing big.raw now")
    await drive.until(lambda: bool(drive.cluster.transfers))
    await drive.press("z")
    await drive.sees("cancelled before the file was stored")
    await drive.pass_time(5.0)
    assert "big.raw" not in drive.cluster.keys
    await drive.press("z")
    await drive.sees("There is nothing to undo")


@pytest.mark.slow
@pytest.mark.parametrize("held", [False, True], ids=["picture moves", "picture is held"])
async def test_undo_after_all_bytes_were_sent_waits_for_the_upload(held, tmp_path, monkeypatch, drive):
    (tmp_path / "note.md").write_text("x" * 100)
    confirmed = asyncio.Event()
    store = drive.app.bridge.source.store_one

    async def slow(item: PlannedFile, moved: Callable[[int], None], *more: object) -> None:
        moved(item.size_bytes)
        await confirmed.wait()
        await store(item, moved, *more)

    monkeypatch.setattr(drive.app.bridge.source, "store_one", slow)
    await drive.command("drop instant")
    await drive.paste(str(tmp_path / "note.md"))
    await drive.sees("Storing note.md now")
    await drive.until(lambda: any(t.done_bytes == 100 for t in drive.app.bridge.transfers.values()))
    if held:
        drive.app.bridge.freeze()
    await drive.press("z")
    await drive.sees("removed as soon as it is stored")
    confirmed.set()
    await drive.sees("Undid the upload of note.md")
    assert "note.md" not in drive.cluster.keys


async def test_keys_that_arrive_while_the_dashboard_ends_do_no_harm(drive):
    drive.app.exit()
    for key in ("j", "colon", "x"):
        drive.app.post_message(events.Key(key, None))
    await advance(0.05)
    drive.app.post_message(events.Key("j", "j"))
