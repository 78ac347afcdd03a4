"""The dialogs that prompt for a path, and the file browser."""

from dfs_tui.widgets.cells import UNICODE, text_of
from dfs_tui.widgets.path_dialogs import BrowseDialog, ask_file, choice_lines
from tests.unit.tui.dialog_host import shown


def test_a_long_list_of_choices_is_shortened_with_a_hint():
    lines = [text_of(line) for line in choice_lines(tuple(f"name{number}/" for number in range(40)), 70, UNICODE)]
    assert len(lines) == 5
    assert "32 more" in lines[-1]


FOLDERS = {
    "/": ("data/", "etc/"),
    "/data": ("ann/",),
    "/data/ann": ("b.raw", ".secret", "pics/", "A [bold]\x1b[2J.txt", "empty/", "only/"),
    "/data/ann/pics": ("1.raw", "2.raw", "3.raw"),
    "/data/ann/empty": (),
    "/data/ann/only": (".one",),
    "/tmp/": ("notes/", "news.txt"),
}


async def listed(folder):
    return FOLDERS.get(folder, ())


def dialog_of(folder="/data/ann"):
    return BrowseDialog(folder, list_directory=listed, glyphs=UNICODE)


async def test_directories_come_first_and_enter_selects_a_file():
    async with shown(dialog_of) as dialog:
        await dialog.sees("b.raw")
        order = [dialog.text.index(name) for name in ("empty/", "only/", "pics/", "A [bold]\\x1b[2J.txt", "b.raw")]
        assert order == sorted(order)
        await dialog.press("G", "enter")
        assert dialog.app.answers == [("/data/ann/b.raw",)]


async def test_a_path_in_the_home_directory_is_shown_relative_to_it(monkeypatch):
    monkeypatch.setenv("HOME", "/data/ann")
    async with shown(lambda: dialog_of("/data/ann/pics")) as dialog:
        await dialog.sees("1.raw")
        assert "~/pics" in dialog.text
        assert "/data/ann" not in dialog.text


async def test_leaving_a_directory_returns_to_its_row():
    async with shown(dialog_of) as dialog:
        await dialog.sees("pics/")
        await dialog.press("j", "j", "enter")
        await dialog.sees("2.raw")
        await dialog.press("left")
        await dialog.sees("only/")
        await dialog.press("right")
        await dialog.sees("3.raw")
        await dialog.press("h", "h", "h", "h", "h")
        await dialog.sees("etc/")
        await dialog.press("escape")
        assert dialog.app.answers == [None]


async def test_files_in_several_directories_can_be_marked_and_selected_together():
    async with shown(lambda: dialog_of("/data/ann/pics")) as dialog:
        await dialog.sees("1.raw")
        await dialog.press("space", "space", "space", "k", "k", "space", "left")
        await dialog.sees("b.raw")
        await dialog.press("g", "space", "s")
        assert dialog.app.answers == [("/data/ann/pics/2.raw", "/data/ann/pics/3.raw", "/data/ann/empty")]


async def test_a_whole_directory_can_be_selected_and_hidden_names_shown():
    async with shown(dialog_of) as dialog:
        await dialog.sees("b.raw")
        assert ".secret" not in dialog.text
        await dialog.press("full_stop")
        await dialog.sees(".secret")
        await dialog.press("g", "j", "j", "s")
        assert dialog.app.answers == [("/data/ann/pics",)]


async def test_an_empty_directory_says_so_and_selects_nothing():
    async with shown(lambda: dialog_of("/data/ann/empty")) as dialog:
        await dialog.sees("This directory is empty or unreadable")
        await dialog.press("s", "space", "enter")
        assert dialog.app.answers == []
    async with shown(lambda: dialog_of("/data/ann/only")) as dialog:
        await dialog.sees("only 1 hidden name")


async def test_the_target_file_is_shown_and_completed():
    async with shown(lambda: ask_file(12, "/tmp/", "log.txt", listed, UNICODE)) as dialog:
        assert "Write 12 lines of the log" in dialog.text
        assert "writes  /tmp/log.txt" in dialog.text
        await dialog.press("n", "tab")
        await dialog.sees("news.txt")
        await dialog.press("ctrl+u", "enter")
        assert dialog.app.answers == [], "an empty place is none"
        assert "type a directory or a path" in dialog.text
        await dialog.write("/tmp/mine.txt")
        assert "writes  /tmp/mine.txt" in dialog.text
        await dialog.press("enter")
        assert dialog.app.answers == ["/tmp/mine.txt"]
