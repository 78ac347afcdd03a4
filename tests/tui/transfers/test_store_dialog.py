"""The upload dialog: choosing files, keys and exclude patterns."""

import asyncio
import threading

import pytest
from textual import events

from dfs_core.client.exclusions.excludes import Excluded
from dfs_tui.transfers import scan as scanning
from dfs_tui.transfers import store_dialog
from dfs_tui.transfers.state import UploadRequest
from dfs_tui.transfers.store_dialog import StoreDialog
from dfs_tui.transfers.upload_plan import Scan, ScannedFile, SkippedPath, plan
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.path_dialogs import BrowseDialog
from tests.support.virtual_time import settle
from tests.tui.dialog_host import shown
from tests.tui.values import entry_of

FOLDER = tuple(ScannedFile(f"/d/pics/{number:02}.raw", f"pics/{number:02}.raw", 1 << 20) for number in range(9))
WHY = "a key must be valid UTF-8: 'pics/invalid-name-that-is-rather-long.txt'"
SKIPPED = tuple(SkippedPath(f"/d/pics/lock{number}", WHY) for number in range(5))


async def scan(paths, excluded, progress):
    if paths == ("/slow",):
        return "the disk did not answer within 5 s"
    if "[" in excluded.patterns:
        return "not a valid pattern: ["
    files: list[ScannedFile] = []
    for path in paths:
        files += {"/d/pics": FOLDER, "/empty": ()}.get(path, [ScannedFile(path, path.rpartition("/")[2], 100)])
    kept = tuple(file for file in files if file.name.rpartition("/")[2] not in excluded.patterns)
    return Scan(tuple(paths), kept[excluded.caches :], SKIPPED if "/d/pics" in paths else ())


async def listed(folder):
    return ("pics/", "docs/") if folder.rstrip("/") == "/d" else ()


async def dropped(text):
    return (text,) if text.startswith("/") else ()


def dialog_of(*paths, room=lambda _: (3, 1 << 40), existing=(), scan=scan):
    cluster = {"free_space": room, "existing": existing}
    return StoreDialog(paths, scan=scan, list_folder=listed, dropped=dropped, glyphs=UNICODE, **cluster)


async def test_a_dropped_folder_is_summarised_with_omitted_files():
    async with shown(lambda: dialog_of("/d/pics"), (80, 30)) as dialog:
        await dialog.sees("9 files")
        for text in ("00.raw", "1.00 MiB", "3 more", "lock0  skipped: a key must be valid UTF-8", "and 2 more skipped"):
            assert text in dialog.text
        assert "9 files, 9.00 MiB x 3 copies = 27.0 MiB of 1.00 TiB free" in dialog.text
        await dialog.press("enter")
        (answer,) = dialog.app.answers
        assert (len(answer.plan.files), answer.origin) == (9, "/d/pics")


async def test_keys_that_are_pressed_during_the_scan_are_not_lost(tmp_path):
    for name in ("pics/a.raw", "pics/b.tmp", "pics/c.raw", "film.mp4"):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).write_text("abc")
    may_end = asyncio.Event()

    async def slow(*what):
        found = await scanning.scan(*what)
        await may_end.wait()
        return found

    paths, existing = (f"{tmp_path}/pics", f"{tmp_path}/film.mp4"), {"to/film.mp4": entry_of("to/film.mp4", 1, 5, 0.0)}
    async with shown(lambda: dialog_of(*paths, existing=existing, scan=slow)) as dialog:
        await dialog.sees("3 files, 9 B")
        assert "pics/" in dialog.text and "Existing files get a new version" in dialog.text
        await dialog.write("to")
        await dialog.press("ctrl+t", "ctrl+t", "ctrl+x", "b", "asterisk", "enter")
        await dialog.sees("2 files, 6 B")
        await dialog.press("enter")
        (pending,) = dialog.app.answers
        may_end.set()
        request = await pending.request
    assert pending.name == "pics/ and film.mp4"
    assert [file.key for file in request.plan.files] == ["to/pics/a.raw", "to/pics/c.raw", "to/film-2.mp4"]


async def test_keys_in_the_browser_wait_for_the_directory():
    may_end = asyncio.Event()

    async def slow(folder):
        await may_end.wait()
        return {"/d": ("docs/", "pics/"), "/d/pics": ("a", "b")}[folder]

    async with shown(lambda: BrowseDialog("/d", list_directory=slow, glyphs=UNICODE)) as dialog:
        await dialog.press("down", "enter", "down", "s")
        may_end.set()
        await settle()
        assert dialog.app.answers == [("/d/pics/b",)]


async def test_the_needed_space_follows_the_cluster_while_the_dialog_is_open():
    copies = 2
    async with shown(lambda: dialog_of("/d/pics", room=lambda _: (copies, 1 << 40)), (80, 30)) as dialog:
        await dialog.sees("9.00 MiB x 2 copies = 18.0 MiB of 1.00 TiB free")
        copies = 3
        await dialog.sees("9.00 MiB x 3 copies = 27.0 MiB of 1.00 TiB free")


async def test_an_unreadable_path_is_reported_and_can_be_replaced_by_typing_or_in_a_browser():
    async with shown(dialog_of) as dialog:
        await dialog.write("/slow")
        await dialog.press("enter")
        await dialog.sees("the disk did not answer")
        await dialog.press("ctrl+u")
        await dialog.write("/d/")
        await dialog.press("tab")
        await dialog.sees("docs/")
        assert "the disk did not answer" not in dialog.text
        await dialog.press("ctrl+u")
        await dialog.write("/empty")
        await dialog.press("enter")
        await dialog.sees("it is empty")
        await dialog.press("ctrl+u")
        await dialog.write("/d/")
        await dialog.press("ctrl+o")
        await dialog.sees("Choose what to store")
        await dialog.sees("pics/")
        await dialog.press("j", "s")
        await dialog.sees("9 files")
        await dialog.press("enter")
        assert isinstance(dialog.app.answers[0], UploadRequest)


async def test_ctrl_t_selects_what_happens_to_existing_keys():
    existing = {name: entry_of(name, 1, 5, 0.0) for name in ("pics/00.raw", "pics/00-2.raw", "pics/01.raw")}
    async with shown(lambda: dialog_of("/d/pics", existing=existing), (80, 34)) as dialog:
        await dialog.sees("2 files exist: new versions if changed")
        assert "ctrl+t [skip same] new version  rename" in dialog.text
        await dialog.press("ctrl+t", "ctrl+t")
        assert "2 files exist: renamed" in dialog.text
        await dialog.press("enter")
        (answer,) = dialog.app.answers
        assert [file.key for file in answer.plan.files[:3]] == ["pics/00-3.raw", "pics/01-2.raw", "pics/02.raw"]


async def test_tab_completes_the_folders_of_existing_keys():
    existing = {name: entry_of(name, 1, 5, 0.0) for name in ("photos/2024/a", "photos/2025/b", "plain")}
    async with shown(lambda: dialog_of("/d/pics", existing=existing), (80, 34)) as dialog:
        await dialog.sees("9 files")
        await dialog.write("ph")
        await dialog.press("tab")
        await dialog.sees("photos/pics/00.raw and 8 more")
        await dialog.press("tab")
        await dialog.sees("2024/                   2025/")
        await dialog.write("4/")
        await dialog.sees("photos/2024/pics/00.raw and 8 more")
        assert "2025/" not in dialog.text
        assert "tab complete" in dialog.text


async def test_files_can_be_excluded_and_included_again():
    async with shown(lambda: dialog_of("/d/pics"), (80, 34)) as dialog:
        await dialog.sees("9 files")
        await dialog.press("ctrl+l")
        await dialog.sees("Files to store")
        await dialog.press("asterisk", "escape")
        await dialog.sees("9 files, 9.00 MiB")
        await dialog.press("ctrl+l", "space", "enter")
        await dialog.sees("8 files, 8.00 MiB")
        await dialog.press("ctrl+l", "asterisk", "space", "enter")
        await dialog.sees("all files are excluded")
        await dialog.press("enter")
        assert dialog.app.answers == []


async def test_a_typed_name_is_kept_after_another_drop():
    async with shown(lambda: dialog_of("/d/pics")) as dialog:
        await dialog.sees("9 files")
        await dialog.write("mine")
        dialog.app.post_message(events.Paste("/x/more.raw"))
        await dialog.sees("mine/pics/00.raw and 9 more")
        dialog.app.post_message(events.Paste(" yours"))
        await dialog.sees("mine yours")


async def test_files_are_left_out_by_patterns():
    async with shown(lambda: dialog_of("/d/pics"), (80, 30)) as dialog:
        await dialog.sees("9 files")
        await dialog.press("ctrl+x")
        assert "*.tmp node_modules/ !keep.tmp" in dialog.text
        await dialog.write("[")
        await dialog.press("enter")
        await dialog.sees("not a valid pattern: [")
        await dialog.press("enter")
        assert dialog.app.answers == [], "nothing is stored that was to be left out"
        await dialog.press("ctrl+x", "backspace")
        await dialog.write("00.raw '01.raw'")
        await dialog.press("enter")
        await dialog.sees("7 files")
        assert "ctrl+g [with caches]" in dialog.text
        await dialog.press("ctrl+g")
        await dialog.sees("6 files")
        await dialog.press("enter")
        (answer,) = dialog.app.answers
        assert answer.excluded == Excluded(("00.raw", "01.raw"), caches=True)
        assert len(answer.plan.files) == 6


async def test_a_single_file_has_no_patterns_and_needs_a_valid_key():
    async with shown(lambda: dialog_of("/d/one.raw")) as dialog:
        await dialog.sees("1 file")
        await dialog.press("ctrl+x", "ctrl+g")
        assert "exclude " not in dialog.text
        await dialog.write("//y")
        assert "cannot be empty" in dialog.text
        await dialog.press("enter")
        assert dialog.app.answers == []


@pytest.mark.real_time
async def test_an_older_plan_for_many_files_does_not_replace_a_newer_choice(monkeypatch):
    begun, may_end = threading.Event(), threading.Event()

    def slow(scan, typed, *rest, **named):
        made = plan(scan, typed, *rest, **named)
        if typed and threading.current_thread() is not threading.main_thread():
            begun.set()
            may_end.wait(20)
        return made

    monkeypatch.setattr(store_dialog, "plan", slow)
    monkeypatch.setattr(store_dialog, "MANY", 5)
    existing = {name: entry_of(name, 1, 5, 0.0) for name in ("pics/00.raw", "a/pics/00.raw")}
    async with shown(lambda: dialog_of("/d/pics", existing=existing), (80, 34)) as dialog:
        await dialog.sees("9 files")
        await dialog.press("a")
        assert await asyncio.to_thread(begun.wait, 20)
        workers = list(dialog.app.workers)
        await dialog.press("ctrl+t", "ctrl+t")
        await dialog.sees("becomes 00-2.raw")
        may_end.set()
        await asyncio.gather(*(worker.wait() for worker in workers), return_exceptions=True)
        await dialog.pilot.pause()
        assert "becomes 00-2.raw" in dialog.text
