"""Keys and pastes that arrive in one read act as if they were typed one by one."""

import asyncio

import pytest
from textual import events
from textual.widgets import Input

from dfs_tui.cluster.local_fs import list_directory
from dfs_tui.cluster.shared_value_types import NewNode, NodeProposal
from dfs_tui.nodes.add_dialog import AddNodeDialog
from dfs_tui.widgets.cells import UNICODE
from tests.unit.tui.app_driver import keys_of, make_tree


async def test_a_key_after_enter_goes_to_the_view_and_not_into_the_destination(tmp_path, drive):
    drive.app.transfers.open_store([str(make_tree(tmp_path))])
    await drive.look()
    await drive.burst("in/\r5")
    await drive.until(lambda: drive.app.view_name == "transfers" and drive.app.bridge.activity.entries)
    (entry,) = drive.app.bridge.activity.entries.values()
    assert entry.line.rstrip("/").endswith("in")


async def test_keys_follow_the_focus_through_several_dialogs(drive):
    await drive.press("4")
    await drive.burst("aX2")  # the menu, its item Cut, and a view
    await drive.until(lambda: drive.app.view_name == "nodes")
    assert drive.app.bridge.cut
    await drive.press("colon")
    await drive.burst("drop instant\r3")
    await drive.until(lambda: drive.app.view_name == "folders")
    assert drive.app.preferences.saved_state.drop == "instant"


async def test_a_key_after_enter_waits_for_a_dialog_that_checks_its_fields_first(drive):
    answers, checked = [], asyncio.Event()

    async def propose(new):
        await checked.wait()
        return NodeProposal(new, {}, 1 << 30)

    dialog = AddNodeDialog(NewNode(), propose=propose, list_directory=list_directory, glyphs=UNICODE)
    drive.app.nodes.ask(dialog, answers.append)
    await drive.look()
    await drive.burst("nas\r5")
    await drive.until(lambda: dialog.is_confirming)
    checked.set()
    await drive.until(lambda: drive.app.view_name == "transfers")
    assert [answer.new.name for answer in answers] == ["nas"]


@pytest.mark.parametrize("opener", ["s", "r", "/", ":"])
async def test_a_paste_keeps_its_place_among_the_keys(drive, opener):
    await drive.press("4")
    await drive.burst(opener)
    await drive.until(lambda: isinstance(drive.app.focused, Input))
    for event in (*keys_of("old"), events.Key("ctrl+u", None), *keys_of("a"), events.Paste("bc"), *keys_of("z")):
        drive.app.post_message(event)
    await drive.until(lambda: drive.app.focused.value == "abcz")


async def test_a_paste_goes_into_the_field_that_the_key_before_it_opens(drive):
    await drive.press("4")
    for event in (*keys_of("/"), events.Paste("holiday")):
        drive.app.post_message(event)
    await drive.until(lambda: isinstance(drive.app.focused, Input) and drive.app.focused.value == "holiday")
