"""With --read-only, no view in any state suggests a shortcut that is disabled."""

import re
from functools import cache

from dfs_tui.cluster.shared_value_types import ProcessState
from dfs_tui.keymap import ACTIONS, DEFAULT_KEY_TABLE, key_name
from dfs_tui.widgets.table import VirtualTable
from tests.unit.tui.app_driver import Drive, dashboard
from tests.unit.tui.states import states


def off(view: str) -> set[str]:
    """Keys, as they are written, that do nothing with --read-only in this view."""
    keys = {key for action in ACTIONS for key in action.keys}
    return {key_name(key) for key in keys if not DEFAULT_KEY_TABLE.action_for(key, view).reads}


@cache
def naming(view: str) -> re.Pattern[str]:
    """One of them: a key is a word of its own before what it does, or behind 'press'."""
    keys = "|".join(re.escape(key) for key in sorted(off(view), key=len, reverse=True))
    verbs = r"[a-z]{2,}s\b|again\b|\w+s it\b"
    return re.compile(rf"(?<![\w:/'.-])(?<!\d )({keys}) (?:{verbs})|press ({keys})(?!\w)|:up\b")


def named(text: str, view: str) -> list[str]:
    """The lines that name one of them."""
    return [line for line in text.splitlines() if naming(view).search(line)]


def test_the_test_finds_hints_that_name_a_disabled_key():
    assert named("  S starts the selected one", "nodes")
    assert named("Drop a file here, or press s.", "keys")
    assert named("del forgets it", "nodes")
    assert not named("12 s ago; r retrieves the selected file; h lists all 9; n2 stops", "keys")


async def test_no_hint_names_a_disabled_key_in_any_view_and_state():
    seen = 0

    async def look(name: str, drive: Drive) -> None:
        nonlocal seen
        seen += 1
        await drive.look()
        text = drive.text
        assert named(text, drive.app.view_name) == [], name
        assert "READ-ONLY" in text, name

    await states((120, 36), look, read_only=True)
    assert seen > 50


async def test_ended_nodes_and_banned_links_name_no_disabled_key():
    async with dashboard(keys=0) as drive:
        drive.app.read_only = True
        drive.cluster.nodes["n1"].bans[drive.cluster.nodes["n3"].node] = drive.cluster.now + 600.0
        drive.cluster.nodes["n2"].state = ProcessState.FAILED
        drive.cluster.kill("n4")
        await drive.pass_time(3.0)
        for view in ("cluster", "nodes", "peers", "keys", "transfers", "repair", "timeline"):
            drive.app.enter(view)
            table: VirtualTable = drive.app.pane.main_table()
            for row in tuple(table.ids)[:12]:
                table.select(row)
                drive.app.draw()
                await drive.look()
                assert named(drive.text, view) == [], f"{view} {row}"
