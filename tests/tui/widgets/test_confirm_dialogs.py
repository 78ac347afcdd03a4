"""Confirmation dialogs and menus."""

import pytest

from dfs_tui.widgets.cells import UNICODE, MenuItem
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog, MenuDialog, ask_name
from tests.tui.dialog_host import shown

CHOICES = [("k", "Keep running"), ("s", "Stop them")]


def question(text: str = "what now?") -> ConfirmDialog:
    return ConfirmDialog("Quit [b]?", [text, "", "and more"], CHOICES, UNICODE, danger=True)


async def test_a_question_is_answered_by_its_letter_and_not_by_enter():
    async with shown(question) as dialog:
        assert "Quit [b]?" in dialog.text
        assert "k Keep running" in dialog.text
        assert "esc Cancel" in dialog.text
        await dialog.press("enter", "space", "x")
        assert dialog.app.answers == []
        await dialog.press("s")
        assert dialog.app.answers == ["s"]


@pytest.mark.parametrize(
    ("key", "accepts_yes", "answers"), [("y", True, ["k"]), ("n", True, [None]), ("y", False, []), ("n", False, [])]
)
async def test_y_and_n_answer_an_ordinary_question(key, accepts_yes, answers):
    async with shown(lambda: ConfirmDialog("Quit?", [], CHOICES, UNICODE, accepts_yes=accepts_yes)) as dialog:
        assert ("y/k Keep running" in dialog.text) == accepts_yes
        await dialog.press(key)
        assert dialog.app.answers == answers


async def test_long_text_is_wrapped_without_control_characters():
    text = "\x1b[2J" + "word " * 60
    async with shown(lambda: question(text)) as dialog:
        assert "\\x1b[2Jword" in dialog.text
        assert max(len(line) for line in dialog.text.splitlines()) <= 80


async def test_in_a_small_window_all_answers_are_in_sight():
    many = [("k", "Kill all three of them"), ("D", "Drain all three instead"), ("x", "Neither")]
    async with shown(lambda: ConfirmDialog("Kill them?", ["They end."], many, UNICODE), size=(60, 20)) as dialog:
        await dialog.press("enter")
        assert "Enter does not confirm" in dialog.text
        assert "Cancel" in dialog.text
        assert "…" not in dialog.text


async def test_in_a_small_window_text_scrolls_and_its_answer_stays_in_sight():
    text = [f"This is what happens to the chunks of n{number} as soon as you say so." for number in range(9)]
    async with shown(lambda: ask_name("n3", text, UNICODE)) as dialog:
        await dialog.pilot.resize_terminal(60, 20)
        await dialog.write("n3")
        assert "name    n3" in dialog.text
        assert "enter Remove it" in dialog.text
        assert "…" not in dialog.text
        assert "down: 10 more lines" in dialog.text
        await dialog.press(*["down"] * 20)
        assert "chunks of n8" in dialog.text
        assert "more lines" not in dialog.text


async def test_only_the_name_itself_confirms():
    async with shown(lambda: ask_name("n3", ["It is deleted permanently."], UNICODE)) as dialog:
        assert "Remove n3?" in dialog.text
        await dialog.press("enter")
        await dialog.write("n2")
        await dialog.press("enter")
        assert dialog.app.answers == []
        assert "What you typed is not n3: nothing was changed." in dialog.text
        await dialog.press("backspace")
        assert "nothing was changed" not in dialog.text
        await dialog.write("3")
        assert "enter Remove it" in dialog.text
        await dialog.press("enter")
        assert dialog.app.answers == ["n3"]


ITEMS = (
    MenuItem("start", "S", "Start", "it", "already running"),
    MenuItem("kill", "K", "Kill", "abruptly"),
    MenuItem("log", "l", "Log"),
)


def dialog_of_menu(chosen: str = "") -> MenuDialog:
    return MenuDialog("What to do with n1", ITEMS, UNICODE, chosen=chosen)


async def test_an_entry_is_chosen_by_its_key_or_by_enter_unless_it_is_disabled():
    async with shown(dialog_of_menu) as dialog:
        assert "already running" in dialog.text
        await dialog.press("S", "enter")
        assert dialog.app.answers == []
        await dialog.press("K")
        assert dialog.app.answers == ["kill"]
    async with shown(lambda: dialog_of_menu("kill")) as dialog:
        await dialog.press("j", "enter")
        assert dialog.app.answers == ["log"]
