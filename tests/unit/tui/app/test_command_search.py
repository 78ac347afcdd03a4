"""The one search, which finds actions and commands."""

import pytest

from dfs_tui.app.command_parser import COMMANDS
from dfs_tui.keymap import ACTIONS, key_name

pytestmark = pytest.mark.slow

# The row that enter runs in Home: "!" and an action, or a command.
FIRST = {
    "guide": "guide",
    "tutorial": "guide",
    "garbage": "collect",
    "drop": "drop",
    "drag": "!store",
    "stop all": "!stop",
    "s3": "!s3",
    "ctrl+k": "!kill",
    "F2": "!new_name",
    "K": "!unlock",
    "q": "quit",
    "sort": "!sort",
    "rename": "!new_name",
    "remove node": "!remove_node",
    "sync now": "!run_folder",
    "delete": "delete",
}


def rows(drive, text):
    return [offer.line for offer in drive.app.commands.offers(text)]


async def test_the_best_match_comes_first(drive):
    assert {text: rows(drive, text)[0] for text in FIRST} == FIRST


async def test_every_action_and_command_is_found_by_its_name_its_keys_and_the_empty_line(drive):
    for action in ACTIONS:
        for text in ("", action.label, *map(key_name, action.keys)):
            assert f"!{action.id}" in rows(drive, text), text
    for spec in COMMANDS:
        assert spec.name in rows(drive, "") and spec.name in rows(drive, spec.name)


async def test_all_keys_open_the_same_list(drive):
    screens = set()
    for keys in ("colon", "ctrl+p", "question_mark slash", "question_mark colon", "question_mark ctrl+p"):
        await drive.press(*keys.split())
        await drive.type("garbage")
        screens.add(drive.text)
        await drive.press("escape")
        assert len(drive.app.screen_stack) == 1
    assert len(screens) == 1
    assert "run garbage collection now" in screens.pop()


async def test_enter_runs_a_command_that_a_synonym_has_found(drive):
    await drive.command("monkey")
    await drive.sees("Chaos?")


async def test_an_action_of_another_view_opens_that_view_and_does_not_run(drive):
    await drive.press("ctrl+p")
    await drive.type("duplicate")
    assert "in Files: copy the selected" in drive.text
    await drive.press("enter")
    assert (drive.app.view_name, len(drive.app.screen_stack)) == ("keys", 1)
    assert "Duplicate works in this view: press a, and choose it." in drive.message


async def test_a_line_that_begins_like_the_row_of_an_action_is_only_text(drive):
    await drive.command("!fly")
    await drive.sees("There is no command '!fly'")
