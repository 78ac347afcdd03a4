"""The upload dialog: choosing files, keys and exclude patterns."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

import pytest
from textual import events

from dfs_core.client import Found, Root
from dfs_core.client.exclusions.excludes import Excluded
from dfs_tui.transfers import upload_preview
from dfs_tui.transfers.state import UploadRequest
from dfs_tui.transfers.store_dialog import StoreDialog
from dfs_tui.transfers.upload_plan import Conflict, SkippedPath
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.path_dialogs import BrowseDialog
from tests.support.virtual_time import advance, settle
from tests.unit.tui.dialog_host import shown
from tests.unit.tui.values import entry_of

WHY = "a key must be valid UTF-8: 'pics/invalid-name-that-is-rather-long.txt'"
SKIPPED = tuple(SkippedPath(f"/d/pics/lock{number}", WHY) for number in range(5))


@pytest.fixture(autouse=True)
def every_path_exists(monkeypatch):
    def local_roots(paths):
        return [Root(path, Path(path).name, folder="." not in path) for path in paths], []

    monkeypatch.setattr(upload_preview, "local_roots", local_roots)


async def scan(preview, existing):
    """Fill `preview` as if /d/pics had nine files."""
    excluded = preview.excluded
    if preview.choices.roots == ("/slow",):
        return "the disk did not answer within 5 s"
    if "[" in excluded.patterns:
        return "not a valid pattern: ["
    for root in await preview.begin():
        names = [f"/{number:02}.raw" for number in range(9)] if root.path == "/d/pics" else [""] * (not root.folder)
        for name in [name for name in names if name[1:] not in excluded.patterns][excluded.caches :]:
            facts = SimpleNamespace(st_size=1 << 20 if name else 100)
            preview.add(Found(root.path + name, root.key + name, facts), existing.get(root.key + name))
        preview.skipped += SKIPPED if root.path == "/d/pics" else ()
    await preview.end()
    return preview


async def listed(folder):
    return ("pics/", "docs/") if folder.rstrip("/") == "/d" else ()


async def dropped(text):
    return (text,) if text.startswith("/") else ()


def dialog_of(*paths, room=lambda: 1 << 40, existing=(), scan=scan):
    cluster = {"room": room, "existing": existing, "scan": lambda preview: scan(preview, dict(existing))}
    return StoreDialog(paths, list_folder=listed, dropped=dropped, glyphs=UNICODE, **cluster)


async def test_a_dropped_folder_is_summarised_with_omitted_files():
    async with shown(lambda: dialog_of("/d/pics"), (80, 30)) as dialog:
        await dialog.sees("9 files")
        for text in ("00.raw", "1.00 MiB", "3 more", "lock0  skipped: a key must be valid UTF-8", "and 2 more skipped"):
            assert text in dialog.text
        assert "9 files, 9.00 MiB of 1.00 TiB free for files" in dialog.text
        assert UNICODE.done not in dialog.text, "nothing is stored yet"
        await dialog.press("enter")
        (answer,) = dialog.app.answers
        assert (answer.plan.file_count, answer.origin) == (9, "/d/pics")


async def test_a_small_dialog_names_first_what_will_fail_and_long_names_keep_their_ends():
    async def scan_with_problems(preview, _):
        (root,) = await preview.begin()
        for name in ("sub/a.raw", f"{'long/' * 30}end.raw"):
            preview.add(Found(f"{root.path}/{name}", f"{root.key}/{name}", SimpleNamespace(st_size=1)), None)
        preview.skipped += [SkippedPath("/d/gone", "missing"), SkippedPath("/d/shut", "denied", unread=True)]
        await preview.end()
        return preview

    async with shown(lambda: dialog_of("/d/pics", scan=scan_with_problems), (80, 24)) as dialog:
        await dialog.sees("  sub/a.raw")
        assert dialog.text.index("shut  will fail: denied") < dialog.text.index("gone  skipped: missing")
        await dialog.press("ctrl+l")
        await dialog.sees("2 of 2 files")
        assert "/long/long/long/end.raw" in dialog.text


async def test_the_home_of_an_unknown_user_is_no_relative_path():
    async with shown(dialog_of, (80, 24)) as dialog:
        await dialog.press(*"~nouser/x", "enter")
        await dialog.sees("the home directory is unknown")


async def test_keys_that_are_pressed_during_the_scan_are_not_lost():
    may_end = asyncio.Event()

    async def slow(*what):
        found = await scan(*what)
        await may_end.wait()
        return found

    paths, existing = ("/d/pics", "/d/film.mp4"), {"to/film.mp4": entry_of("to/film.mp4", 1, 5, 0.0)}
    async with shown(lambda: dialog_of(*paths, existing=existing, scan=slow)) as dialog:
        await dialog.sees("9 files, 9.00 MiB")
        assert "pics/" in dialog.text and "Existing files get a new version" in dialog.text
        await dialog.write("to")
        await dialog.press("ctrl+t", "ctrl+t", "ctrl+x", *"00.raw", "enter")
        await dialog.sees("8 files, 8.00 MiB")
        await dialog.press("enter")
        (pending,) = dialog.app.answers
        may_end.set()
        request = await pending.request
    assert pending.name == "pics/ and film.mp4"
    assert (request.plan.keys, request.plan.file_count) == ({"to/pics/", "to/film.mp4"}, 9)
    assert request.plan.conflict is Conflict.RENAME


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


async def test_the_room_follows_the_cluster_while_the_dialog_is_open():
    room = 9 << 20
    async with shown(lambda: dialog_of("/d/pics", room=lambda: room), (80, 30)) as dialog:
        await dialog.sees("this barely fits")
        room -= 1
        await dialog.sees("this may not fit")
        room = -1
        await advance(1)
        assert "free" not in dialog.text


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
        await dialog.sees("it has nothing to store")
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
        assert (answer.plan.conflict, answer.plan.keeps_existing) == (Conflict.RENAME, True)


async def test_the_existing_keys_are_those_at_the_typed_destination():
    existing = {name: entry_of(name, 1, 5, 0.0) for name in ("one.raw2", "one-2.raw2")}
    async with shown(lambda: dialog_of("/d/one.raw", existing=existing)) as dialog:
        await dialog.sees("1 file, 100 B")
        await dialog.write("2")
        await dialog.sees("1 file exists: one.raw2 (new version if changed)")
        await dialog.press("ctrl+t", "ctrl+t")
        await dialog.sees("(becomes one-3.raw2)")
        await dialog.press("enter")
        assert dialog.app.answers[0].plan.single_key == "one-3.raw2"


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
        assert answer.plan.file_count == 6


async def test_a_single_file_has_no_patterns_and_needs_a_valid_key():
    async with shown(lambda: dialog_of("/d/one.raw")) as dialog:
        await dialog.sees("1 file")
        await dialog.press("ctrl+x", "ctrl+g")
        assert "exclude " not in dialog.text
        await dialog.write("//y")
        assert "cannot be empty" in dialog.text
        await dialog.press("enter")
        assert dialog.app.answers == []


async def test_two_files_of_one_name_are_refused_without_a_wrong_size():
    async with shown(lambda: dialog_of("/d/a.txt", "/e/a.txt"), (80, 30)) as dialog:
        await dialog.sees("two paths would be stored as a.txt")
        assert "0 B" not in dialog.text
