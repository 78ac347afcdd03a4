"""Confirmation dialogs and menus."""

import pytest

from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import UNICODE, MenuItem
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog, MenuDialog, ask_name
from tests.unit.tui.dialog_host import shown

KEEP = Answer("Keep running", list, harmless=True)
STOP = Answer("Stop them", list)


def question(text: str = "what now?") -> ConfirmDialog:
    return ConfirmDialog("Quit [b]?", [text, "", "and more"], [KEEP, STOP], UNICODE, danger=True)


@pytest.mark.parametrize(
    ("answers", "opened_by", "keys", "results"),
    [
        ([STOP], "z", "z s enter space", []),
        ([STOP], "z", "y", [STOP]),
        ([STOP], "z", "n", [None]),
        ([STOP], "y", "y y enter", []),
        ([STOP], "y", "right y", [STOP]),
        ([KEEP, STOP], "y", "enter", [KEEP]),
        ([KEEP, STOP], "q", "tab enter escape", [None]),
        ([KEEP, STOP], "q", "tab y", [STOP]),
        ([STOP], "y", "s", [STOP]),
        ([KEEP, STOP], "q", "s", [STOP]),
        ([KEEP, STOP], "q", "tab r", [KEEP]),
        ([KEEP, STOP], "s", "s k j", []),
        ([KEEP, STOP], "s", "t", [STOP]),
    ],
)
async def test_y_confirms_and_enter_or_the_opening_key_only_what_is_harmless(answers, opened_by, keys, results):
    def opened():
        made = ConfirmDialog("Quit [b]?", [], answers, UNICODE)
        made.opened_by = opened_by
        return made

    async with shown(opened) as dialog:
        assert "Quit [b]?" in dialog.text
        await dialog.press(*keys.split())
        assert dialog.app.answers == results


async def test_each_answer_keeps_its_key_while_the_selection_moves():
    answers = [Answer(label, list) for label in ("Delete here", "Delete everywhere", "Löschen")]
    async with shown(lambda: ConfirmDialog("Where?", [], answers, UNICODE)) as dialog:
        for _ in answers:
            assert "d Delete here    e Delete everywhere    s Löschen    esc Cancel" in dialog.text
            await dialog.press("tab")


async def test_long_text_is_wrapped_without_control_characters():
    text = "\x1b[2J" + "word " * 60
    async with shown(lambda: question(text)) as dialog:
        assert "\\x1b[2Jword" in dialog.text
        assert max(len(line) for line in dialog.text.splitlines()) <= 80


async def test_in_a_small_window_all_answers_are_in_sight():
    many = [Answer(label, list) for label in ("Kill all three of them", "Drain all three instead", "Neither")]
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
    MenuItem("start", "Start", "it", key="S"),
    MenuItem("kill", "Kill", "abruptly", key="K"),
    MenuItem("log", "Log", key="l"),
)


def dialog_of_menu(chosen: str = "") -> MenuDialog:
    return MenuDialog("What to do with n1", ITEMS, UNICODE, chosen=chosen)


async def test_an_entry_is_chosen_by_its_key_or_by_enter():
    async with shown(dialog_of_menu) as dialog:
        await dialog.press("K")
        assert dialog.app.answers == ["kill"]
    async with shown(lambda: dialog_of_menu("kill")) as dialog:
        await dialog.press("j", "enter")
        assert dialog.app.answers == ["log"]
