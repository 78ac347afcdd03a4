"""The dialog "To do"."""

from functools import partial

import pytest

from dfs_core.client import Client
from dfs_core.problems.cluster_kinds import UNREACHABLE
from dfs_core.problems.health_kinds import FEW_COPIES
from dfs_core.problems.node_kinds import GATEWAY_DOWN, SCRUB_OVERDUE
from dfs_core.util.format import short_id
from dfs_tui.cluster import events
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import SystemClock
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.values import replace


async def report(drive, *problems):
    view = drive.app.bridge.view
    drive.app.bridge.receive(events.NodeReported(view.reference_link, replace(view.reference, problems=problems)))
    await drive.look()


async def test_the_selected_problem_is_shown_whole_and_literally_while_the_list_changes():
    problem = GATEWAY_DOWN("[red]down\x1b[2J", "remedy " * 100, details="§" * 900)
    async with dashboard(size=(80, 24)) as drive:
        await report(drive, problem)
        await drive.press("C")
        await report(drive, SCRUB_OVERDUE("overdue"), problem)
        assert "overdue" in drive.text
        assert "[red]down" in drive.text
        assert "\x1b" not in drive.text
        pages = ""
        for number in (1, 2, 3):
            assert f"page {number} of 3" in drive.text
            pages += drive.text.partition("To do")[2]
            await drive.press("space")
        assert (pages.count("§"), pages.count("remedy")) == (900, 100)
        await report(drive)
        assert "There is nothing to do." in drive.text


@pytest.mark.real_time
async def test_delete_dismisses_a_suggestion_for_the_cluster_unless_read_only(own_world):
    clock = SystemClock()
    source = LiveSource(clock, "node", dial=partial(Client.connect, data_dir=own_world.node.data_dir))
    async with dashboard(source=source, clock=clock) as drive:
        await drive.sees("To do: 1 problem, 4 suggestions")
        await drive.sees("No vault")
        drive.app.read_only = True
        await drive.press("C", "G", "delete")
        assert "del dismisses" not in drive.text
        drive.app.read_only = False
        await drive.click("there is no vault")
        await drive.press("delete")
        await drive.until(lambda: "there is no vault" not in drive.text)
        assert await own_world.client.dismissed_suggestions() == ["no_vault"]
        await drive.press("escape")
        assert "No vault" not in drive.text


async def test_the_row_of_an_outage_has_the_texts_remedies_and_mutes_of_all_its_problems():
    async with dashboard(size=(120, 36)) as drive:
        offline = [
            UNREACHABLE(f"{name} is offline", nodes=[short_id(drive.cluster.nodes[name].node)]) for name in ("n2", "n3")
        ]
        await report(drive, *offline, FEW_COPIES("some files have too few copies"), SCRUB_OVERDUE("overdue"))
        assert "To do: 2 problems" in drive.text
        await drive.press("C")
        assert "error       n2 and n3 are offline" in drive.text
        assert "n2 is offline; n3 is offline; some files have too few copies" in drive.text
        await drive.press("enter")
        assert {"Remove n2", "Remove n3", "List the files"} <= {item.label for item in drive.menu_items}
        await drive.press("escape", "C", "m")
        await drive.choose("Mute few_copies")
        assert "Mute the alerts of few_copies" in drive.text
