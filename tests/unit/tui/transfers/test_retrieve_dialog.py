"""The download dialog: choosing the destination and what happens to existing files."""

import pytest
from textual import events

from dfs_core.client import IfExists
from dfs_tui.transfers.retrieve_dialog import RetrieveDialog, flat_names, shared_folder
from dfs_tui.transfers.state import DownloadRequest
from dfs_tui.widgets.cells import UNICODE
from tests.unit.tui.dialog_host import shown
from tests.unit.tui.values import entry_of

ENTRY = entry_of("photos/\x1b[2Jbeach.raw", 1, 5 << 20, 0.0, 3)


async def listed(folder):
    return ("docs/", "downloads/") if folder == "/home/me/" else ()


def dialog_of():
    return RetrieveDialog([ENTRY], "/home/me/", listed, UNICODE)


async def test_a_target_can_be_pasted_or_completed_and_is_never_empty():
    async with shown(dialog_of) as dialog:
        dialog.app.post_message(events.Paste("sub/\n"))
        await dialog.sees("writes  /home/me/sub/")
        await dialog.press("ctrl+u", "enter")
        assert "a directory or a path" in dialog.text
        assert dialog.app.answers == []
        await dialog.write("/home/me/do")
        await dialog.press("tab")
        await dialog.sees("docs/")
        assert "downloads/" in dialog.text
        await dialog.write("w")
        await dialog.press("tab")
        await dialog.sees("writes  /home/me/downloads/")
        await dialog.press("enter")
        assert dialog.app.answers == [(DownloadRequest(ENTRY.key, ENTRY.size, "/home/me/downloads/"),)]


@pytest.mark.parametrize("text", ["/mnt/some disk/", "'/mnt/some disk/'", "/mnt/some\\ disk/"])
async def test_a_whole_path_replaces_the_proposed_folder(text):
    async with shown(dialog_of) as dialog:
        dialog.app.post_message(events.Paste(text))
        await dialog.sees("writes  /mnt/some disk/\\x1b")
        await dialog.press("ctrl+u")
        await dialog.write("/home/me//srv/a")
        await dialog.press("enter")
        assert dialog.app.answers == [(DownloadRequest(ENTRY.key, ENTRY.size, "/srv/a"),)]


MANY = [entry_of("photos/2024/a.raw", 1, 5 << 20, 0.0, 3), entry_of("photos/2025/x/b.raw", 2, 7 << 20, 0.0, 3)]


async def test_several_keys_are_written_below_one_folder_with_their_subfolders():
    async with shown(lambda: RetrieveDialog(MANY, "/home/me/", listed, UNICODE)) as dialog:
        for text in ("Retrieve 2 files", "12.0 MiB", "/home/me/, each under its own name, in subdirectories"):
            assert text in dialog.text
        await dialog.press("enter")
        (requests,) = dialog.app.answers
        assert [(request.key, request.place, request.base) for request in requests] == [
            ("photos/2024/a.raw", "/home/me/2024/", "/home/me/"),
            ("photos/2025/x/b.raw", "/home/me/2025/x/", "/home/me/"),
        ]


async def test_the_choices_for_existing_files_start_with_the_safe_one():
    async with shown(dialog_of) as dialog:
        assert "ctrl+t [number] skip  overwrite" in dialog.text and "the new one gets a number" in dialog.text
        await dialog.press("ctrl+t")
        assert "number [skip] overwrite" in dialog.text and "it stays and the new one is skipped" in dialog.text
        await dialog.press("ctrl+t")
        assert "skip [overwrite]" in dialog.text
        assert f"{UNICODE.attention} if a file exists, the new one replaces it" in dialog.text
        await dialog.press("ctrl+t")
        assert "[number]" in dialog.text
        assert "names only" not in dialog.text, "there is but one name"
        await dialog.press("ctrl+n", "ctrl+t", "enter")
        (requests,) = dialog.app.answers
        assert [(request.place, request.if_exists) for request in requests] == [("/home/me/", IfExists.SKIP)]


TWINS = [entry_of("a/x.raw", 1, 5, 0.0, 3), entry_of("b/x.raw", 1, 5, 0.0, 3), entry_of("b/y.raw", 1, 5, 0.0, 3)]


@pytest.mark.parametrize(
    ("keys", "names"),
    [
        (["ctrl+n"], ["x.raw", "x.raw", "y.raw"]),
        (["ctrl+n", "ctrl+t"], ["x.raw", "x-2.raw", "y.raw"]),
        (["ctrl+t", "ctrl+t", "ctrl+n"], ["x.raw", "x-2.raw", "y.raw"]),
    ],
)
async def test_keys_written_without_folders_get_unique_names(keys, names):
    async with shown(lambda: RetrieveDialog(TWINS, "/home/me/", listed, UNICODE)) as dialog:
        await dialog.press(*keys)
        assert "each under its own name, all in this directory" in dialog.text
        assert "ctrl+n  keep folders [names only]" in dialog.text
        await dialog.press("enter")
        (requests,) = dialog.app.answers
        assert [request.leaf for request in requests] == names
        assert {(request.place, request.base) for request in requests} == {("/home/me/", "/home/me/")}


def test_a_number_added_to_a_name_avoids_existing_names():
    assert flat_names(["a/x", "b/x", "c/x-2", "d/x"]) == ["x", "x-2", "x-2-2", "x-3"]


@pytest.mark.parametrize(
    ("keys", "shared"),
    [
        (["a/b/c", "a/b/d"], "a/b/"),
        (["a/b/c", "a/d"], "a/"),
        (["c", "a/d"], ""),
        (["a/b"], "a/"),
        (["ab/x", "ac/x"], ""),
    ],
)
def test_the_common_prefix_of_the_keys_is_omitted_below_the_target(keys, shared):
    assert shared_folder(keys) == shared


@pytest.mark.parametrize(
    ("key", "texts"),
    [
        ("photos/", ["~/photos-2/ with everything in it", "into ~/photos/, which exists"]),
        ("photos/a.jpg", ["~/a-2.jpg", "nothing: ~/a.jpg exists", "over ~/a.jpg"]),
    ],
)
async def test_the_dialog_names_the_path_that_is_written_if_the_name_is_taken(key, texts, tmp_path, monkeypatch):
    monkeypatch.setenv("HOME", str(tmp_path))
    (tmp_path / "photos").mkdir()
    (tmp_path / "a.jpg").touch()
    async with shown(lambda: RetrieveDialog([entry_of(key, 1, 5, 0.0, 3)], "~", listed, UNICODE)) as dialog:
        for text in texts:
            await dialog.sees(f"writes  {text}")
            await dialog.press("ctrl+t")
    assert sorted(path.name for path in tmp_path.iterdir()) == ["a.jpg", "photos"]
