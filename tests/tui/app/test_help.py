"""The help, which is the list of actions."""

import pytest

from dfs_tui.app.help import HelpDialog, sections_for
from dfs_tui.keymap import ACTIONS, MOVES
from dfs_tui.widgets.format import sentence
from tests.tui.app_driver import dashboard

pytestmark = pytest.mark.slow


def selected(drive):
    return next(line for line in drive.text.splitlines() if "│▸ " in line)


async def test_this_view_comes_first_with_only_what_works_and_enter_runs_it(drive):
    headings = list(sections_for(drive.app, ""))
    assert (headings[0], headings[-2:]) == ("In this view", ["Moving", "Symbols"])
    await drive.press("question_mark")
    assert "s       Store " in selected(drive)
    assert "A       Add node " in drive.text, "as in the footer"
    assert "S       Start " not in drive.text, "all nodes run"
    await drive.press("k", "enter")
    await drive.sees("Type the path of a file or directory")


async def test_the_cursor_reaches_every_entry_and_no_sentence_is_cut_in_a_small_window():
    async with dashboard(size=(60, 16), keys=3) as drive:
        entries = [entry for section in sections_for(drive.app, "").values() for entry in section]
        assert {sentence(text) for _, text in MOVES} < {entry.text for entry in entries}
        await drive.press("question_mark")
        for entry in entries:
            assert entry.text in " ".join(" ".join(line[1:-2].split()) for line in drive.text.splitlines())
            drive.app.screen.table.action_move(1)
            await drive.pilot.pause()


async def test_a_search_finds_every_action_and_the_symbols(drive):
    for action in ACTIONS:
        assert action.id in [entry.action for entry in sections_for(drive.app, action.label)[""]]
    await drive.press("question_mark", "slash")
    await drive.type("leads")
    assert "This node leads" in selected(drive) and "In this view" not in drive.text


@pytest.mark.parametrize("key", ["question_mark", "q", "escape"])
async def test_the_keys_that_close_it_are_text_after_ctrl_p_except_escape(drive, key):
    await drive.press("question_mark", key)
    assert len(drive.app.screen_stack) == 1
    await drive.press("ctrl+p", key)
    assert isinstance(drive.app.screen, HelpDialog) == (key != "escape")


async def test_an_action_of_another_view_opens_that_view_and_does_not_run(drive):
    await drive.press("ctrl+p")
    await drive.type("duplicate")
    assert "(in Files)" in selected(drive)
    await drive.press("enter")
    assert (drive.app.view_name, len(drive.app.screen_stack)) == ("keys", 1)
    assert "Duplicate works in this view: press a, and choose it." in drive.message
