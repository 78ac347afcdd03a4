"""The command line as a dialog."""

import pytest

from dfs_tui.app.command_parser import CompletionSources, completions
from dfs_tui.app.command_prompt import PromptDialog
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.input_events import RowChosen
from dfs_tui.widgets.path_completion import CommandCompletion
from dfs_tui.widgets.table import VirtualTable
from tests.unit.tui.dialog_host import shown

KNOWN = CompletionSources(nodes=("n1", "n2"))


def dialog_of():
    def found(text):
        extra = (
            [CommandCompletion("!kill", "K at once", "Kill", is_result=True)]
            if text and "kill".startswith(text)
            else []
        )
        return [*completions(text, KNOWN), *extra]

    return PromptDialog("Command", found, UNICODE)


async def test_an_incomplete_command_from_the_list_stays_in_the_field():
    async with shown(dialog_of) as dialog:
        await dialog.write("node s")
        await dialog.press("down", "down", "enter")
        assert dialog.app.answers == ["node stop"], "without a node it is the selected one"
    async with shown(dialog_of) as dialog:
        await dialog.write("sor")
        await dialog.press("down", "enter")
        assert dialog.app.answers == []
        assert "sort COLUMN" in dialog.text


async def test_a_click_runs_its_row_even_if_the_list_has_changed_since():
    async with shown(dialog_of) as dialog:
        await dialog.write("kil")
        table = dialog.app.screen.query_one(VirtualTable)
        click = RowChosen(table.table, "!kill")
        await dialog.write("zzz")
        table.post_message(click)
        await dialog.press("z")
        assert dialog.app.answers == ["!kill"]


@pytest.mark.parametrize(
    ("typed", "keys", "line"),
    [("node st", ["down", "down", "tab"], "node stop "), ("node s", ["tab"], "node st"), ("kil", ["tab"], "kil")],
    ids=["the selected command", "the common prefix", "not an action"],
)
async def test_tab_inserts(typed, keys, line):
    async with shown(dialog_of) as dialog:
        await dialog.write(typed)
        await dialog.press(*keys)
        assert dialog.app.focused.value == line
