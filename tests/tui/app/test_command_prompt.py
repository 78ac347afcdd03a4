"""The command line as a dialog."""

import pytest

from dfs_tui.app.action_search import found_actions
from dfs_tui.app.command_parser import CompletionSources, completions
from dfs_tui.app.command_prompt import PromptDialog
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.input_events import RowChosen
from dfs_tui.widgets.path_completion import CommandCompletion
from dfs_tui.widgets.table import VirtualTable
from tests.tui.dialog_host import shown

KNOWN = CompletionSources(nodes=("n1", "n2"))


def dialog_of():
    def found(text):
        extra = [CommandCompletion("!kill Kill", "K at once")] if text and "kill".startswith(text) else []
        return [*extra, *completions(text, KNOWN)]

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
        click = RowChosen(table.table, "!kill Kill")
        await dialog.write("zzz")
        table.post_message(click)
        await dialog.press("z")
        assert dialog.app.answers == ["!kill"]


@pytest.mark.slow
async def test_the_command_line_finds_the_actions_of_the_palette_and_still_prefers_a_command(drive):
    for word in ("disk", "autolock", "doctor", "drill", "S3", "remove node"):
        await drive.press("colon")
        await drive.type(word)
        found = [row.split()[0] for row in drive.app.screen.query_one(VirtualTable).ids if row.startswith("!")]
        assert found == [f"!{action.id}" for action in found_actions(drive.app, word)] != [], word
        await drive.press("escape")
    await drive.command("doctor")
    assert "dfs-core doctor" in drive.text
    await drive.press("escape")
    await drive.command("remove node")
    assert drive.app.view_name == "keys", "remove is the command for files"
