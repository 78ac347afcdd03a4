"""Every key that the footer offers does something, and enter alone destroys nothing."""

from contextlib import asynccontextmanager
from unittest import mock

import pytest

from dfs_tui.app.status_bars import Status
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.keymap import CLUSTERS, DISRUPTIVE, VIEW_NAMES, parse_key
from dfs_tui.widgets.fields import FilterLine
from tests.tui.app_driver import dashboard, screen_lines

VIEWS = [name for name in VIEW_NAMES if name != CLUSTERS]
# The number of files, and the nodes that are killed.
CLUSTER_STATES = {
    "empty": (0, ()),
    "healthy": (6, ()),
    "degraded": (6, ("n2",)),
    "no majority": (6, ("n1", "n2", "n3")),
}
HARMLESS = ("dfs-core local add", ":node start", ":workers pace", "dfs-core get")  # the pace is the current one

pytestmark = pytest.mark.slow


@asynccontextmanager
async def cluster_in(state):
    files, killed = CLUSTER_STATES[state]
    async with dashboard(size=(200, 24), keys=files, folders=True) as drive:  # wide enough for every hint
        for name in killed:
            drive.cluster.kill(name)
        await drive.until(lambda: len(drive.app.bridge.view.live) == len(drive.cluster.nodes) - len(killed))
        await drive.until(lambda: drive.app.bridge.view.can_store == (state != "no majority"))
        yield drive


def footer(drive):
    return screen_lines(drive.app)[-1].strip().split("  ")


async def close_all(drive):
    while len(drive.app.screen_stack) > 1 or isinstance(drive.app.focused, FilterLine):
        await drive.press("escape")


async def open_view(drive, view):
    drive.app.lists.clear_marks()
    drive.app.folders.return_to_now()
    if drive.app.local_pane.shown:
        drive.app.do("machine")
    drive.app.enter(view)
    drive.app.pane.main_table().action_edge(view == "keys")  # there, the last row is a file
    await drive.look()


@pytest.mark.parametrize("state", CLUSTER_STATES)
async def test_every_key_of_the_footer_does_something(state):
    async with cluster_in(state) as drive:
        for view in VIEWS:
            await open_view(drive, view)
            *hints, help_hint, quit_hint = footer(drive)
            assert (help_hint, quit_hint) == ("? Help", "q Quit")
            for hint in sorted(hints, key=lambda hint: hint == "S Start"):  # which ends the outage
                await open_view(drive, view)
                if hint not in footer(drive):  # an earlier key has changed that
                    continue
                before, actions = drive.text, len(drive.app.bridge.activity.entries)
                with mock.patch.object(Status, "show_message", autospec=True, side_effect=Status.show_message) as said:
                    await drive.press(parse_key(hint.split()[0]))
                    await drive.until(
                        lambda: drive.text != before or len(drive.app.bridge.activity.entries) > actions,  # noqa: B023
                        what=f"an effect of {hint} in {view}",
                    )
                warnings = [call.args[1] for call in said.call_args_list if Level.WARNING in call.args]
                assert not warnings, f"{hint} in {view}"
                await close_all(drive)
                if hint == "S Start":
                    await drive.pass_time(5.0)
                    for name in CLUSTER_STATES[state][1]:
                        drive.cluster.kill(name)
                    await drive.pass_time(10.0)


async def test_the_footer_follows_the_cluster_and_the_cursor():
    async with cluster_in("healthy") as drive:
        before = footer(drive)
        drive.cluster.kill("n2")
        await drive.until(lambda: footer(drive) == ["S Start", *before])
        await drive.press("4", "g")
        assert "i Preview" not in footer(drive), "a folder is selected"
        await drive.press("e")
        assert "i Preview" in footer(drive)


@pytest.mark.parametrize("state", ["healthy", "degraded"])
async def test_enter_alone_destroys_nothing(state):
    async with cluster_in(state) as drive:
        for view in VIEWS:
            for first in ("enter", "a", "question_mark"):
                await open_view(drive, view)
                await drive.press(first)
                assert not {item.id for item in drive.menu_items[:1]} & DISRUPTIVE, view
                await drive.press("enter", "enter", "enter")
                await close_all(drive)
        done = [entry.line for entry in drive.app.bridge.activity.entries.values()]
        assert [line for line in done if not line.startswith(HARMLESS)] == []
