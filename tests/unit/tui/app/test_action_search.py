"""The palette finds actions by the words of other programs."""

import pytest

from dfs_tui.app.action_search import SYNONYMS, search
from dfs_tui.app.command_parser import parse_command
from dfs_tui.keymap import ACTIONS, DEFAULT_KEY_TABLE, in_view

FIRST = {
    "upload": "Store",
    "download": "Retrieve",
    "downl": "Retrieve",
    "rename": "Rename",
    "mkdir": "New folder",
    "share": "Share",
    "link": "Share",
    "edit": "Open",
    "preview": "Preview",
    "search": "Filter",
    "delete": "Delete",
    "trash": "Deleted",
    "versions": "History",
    "conflicts": "Sync",
}


@pytest.mark.parametrize(("word", "label"), FIRST.items())
def test_a_common_word_finds_its_action_first(word, label):
    assert next(action.label for action in search(ACTIONS, word) if in_view(action, "keys")) == label


@pytest.mark.parametrize(
    ("words", "action"),
    [("add server", "add"), ("add machine", "add"), ("password", "add_access"), ("disk full", "view_space")],
)
def test_words_for_an_action_of_another_view_find_it_first(words, action):
    assert search(ACTIONS, words)[0].id == action


def test_synonyms_belong_to_existing_actions():
    assert SYNONYMS.keys() <= DEFAULT_KEY_TABLE.by_id.keys()


async def test_the_palette_runs_the_action_that_a_synonym_names(drive):
    await drive.press("4", "ctrl+p")
    await drive.enter("download")
    await drive.sees("─ Retrieve")


async def test_the_palette_prefers_a_name_in_another_view_to_a_description_in_this_one(drive):
    await drive.press("ctrl+p")
    await drive.type("move")
    await drive.until(lambda: -1 < drive.text.find("move or rename the") < drive.text.find("undo the last"))


@pytest.mark.parametrize(
    ("new", "released"), [("files /a", "keys /a"), ("sync", "folders"), ("sharing", "gateways"), ("upload", "store")]
)
def test_commands_have_the_new_names_and_the_released_ones(new, released):
    assert parse_command(new) == parse_command(released)
