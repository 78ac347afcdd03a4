"""The help, which is the list of actions."""

import re

import pytest

from dfs_tui.app.help import sections_for
from dfs_tui.keymap import MOVES, VIEWS
from dfs_tui.widgets.format import sentence
from tests.unit.tui.app_driver import dashboard

pytestmark = pytest.mark.slow


def selected(drive):
    return next(line for line in drive.text.splitlines() if "│▸ " in line)


async def test_this_view_comes_first_with_only_what_works_and_enter_runs_it(drive):
    sections = sections_for(drive.app)
    first, *_, last = sections
    assert (first, last) == ("In this view", "Emergencies")
    assert "Purged files" not in [entry.label for entry in sections[last]], "there is no vault"
    await drive.press("question_mark")
    assert "s       Store " in selected(drive)
    assert "A       Add node " in drive.text, "as in the footer"
    assert "S       Start " not in drive.text, "all nodes run"
    await drive.press("k", "enter")
    await drive.sees("Type the path of a file or directory")


async def test_the_first_page_is_the_whole_map_and_shows_that_more_follows():
    async with dashboard(size=(80, 24), keys=3) as drive:
        for _, key, title in VIEWS:
            await drive.press(key)
            in_footer = drive.text.splitlines()[-1].strip().split("  ")[:-2]
            await drive.press("question_mark")
            assert "1-7 Views   j k Move   esc Back   : Search   ctrl+q Quit" in drive.text.splitlines()[1]
            page = " ".join(drive.text.split())
            assert [hint for hint in in_footer if hint not in page] == [], title
            assert "Report theft" not in page
            assert drive.app.screen.table.vertical_scrollbar.region.width == 1
            total = re.search(r" 1 of (\d+) ", page)[1]
            await drive.press("pagedown")
            assert f" 1 of {total} " not in drive.text
            await drive.press("pageup", "pageup")
            assert f" 1 of {total} " in drive.text
            await drive.press("G")
            assert f" {total} of {total} " in drive.text
            await drive.press("escape")


async def test_the_cursor_reaches_every_entry_and_no_sentence_is_cut_in_a_small_window():
    async with dashboard(size=(60, 16), keys=3) as drive:
        entries = [entry for section in sections_for(drive.app).values() for entry in section]
        assert {sentence(text) for _, text in MOVES} < {entry.text for entry in entries}
        await drive.press("question_mark")
        for entry in entries:
            assert entry.text in " ".join(" ".join(line[1:-2].split()) for line in drive.text.splitlines())
            drive.app.screen.table.action_move(1)
            await drive.pilot.pause()


@pytest.mark.parametrize("key", ["question_mark", "q", "escape"])
async def test_the_keys_that_close_it_do_nothing_else(drive, key):
    await drive.press("2", "question_mark", key)
    assert (drive.app.view_name, len(drive.app.screen_stack), drive.app.return_code) == ("nodes", 1, None)


async def test_a_listed_key_works_inside_it(drive):
    await drive.press("question_mark", "i")
    assert "─ Help: " in drive.text, "Home's help does not list i"
    await drive.press("4", "question_mark", "delete")
    assert (drive.app.view_name, len(drive.app.screen_stack)) == ("keys", 2)
    assert "─ Delete " in drive.text


async def test_the_row_of_enter_in_files_opens_the_folder():
    async with dashboard(folders=True) as drive:
        await drive.press("4")
        folder = drive.app.pane.main_table().cursor_id
        await drive.press("question_mark")
        assert "▸ enter " in drive.text
        await drive.press("enter")
        assert drive.app.pane.main_table().ids[-1].startswith(folder)
