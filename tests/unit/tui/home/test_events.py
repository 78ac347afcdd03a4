"""Home's box "Events" has one sentence for each thing that has happened."""

import pytest

from dfs_core.local import LocalCluster
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SystemClock
from dfs_tui.home.events import latest_events
from dfs_tui.home.health import current_problems
from tests.support.cli import draw_base_port
from tests.support.fork_server import forked_clusters
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.worlds import notes

VERDICT = "the cluster is DEGRADED (before: HEALTHY); copies are being counted"


def events_of(drive):
    """Return the sentences of the box, the oldest first."""
    bridge = drive.app.bridge
    return [line.news for line in reversed(latest_events(bridge.log, bridge.timeline))]


async def test_a_verdict_stays_in_the_log_and_a_change_has_one_line_whoever_has_made_it():
    async with dashboard() as drive:
        bridge, before = drive.app.bridge, events_of(drive)
        await drive.pass_time(5.0)
        with bridge.track_action(":set copies 2", "") as action:
            bridge.receive(Noted(Level.INFO, "the cluster setting copies was set to 2", "n1", bridge.wall()))
            bridge.receive(Noted(Level.ERROR, "the disk /mnt cannot be used", "n2", bridge.wall()))
            action.message, action.advice = "Set copies to 2", "z undoes it"
        await drive.pass_time(0.5)
        await drive.pass_time(5.0)
        bridge.receive(Noted(Level.WARNING, VERDICT, "n1", bridge.wall()))
        bridge.receive(Noted(Level.INFO, "the cluster setting copies was set to 3", "n1", bridge.wall()))
        await drive.sees("n1: the cluster setting copies was set to 3")
        assert events_of(drive)[len(before) :] == [
            "n2: the disk /mnt cannot be used",
            "Set copies to 2",
            "n1: the cluster setting copies was set to 3",
        ]
        assert {VERDICT, "Set copies to 2; z undoes it"} <= set(notes(bridge))


async def test_an_action_hides_no_warning_and_no_outage_but_the_one_that_it_has_caused():
    async with dashboard() as drive:
        bridge, before = drive.app.bridge, events_of(drive)
        await drive.command("node kill n2")
        await drive.press("x")
        drive.cluster.kill("n3")
        bridge.receive(Noted(Level.WARNING, "this node has no space left", "n1", bridge.wall()))
        await drive.pass_time(0.5)
        assert sorted(events_of(drive)[len(before) :]) == [
            "Killed n2",
            "n1: this node has no space left",
            "n3 went offline",
        ]


async def test_an_outage_before_the_dashboard_was_opened_has_its_beginning_and_its_end():
    recorded = {
        140: "lost the link to n2: it is silent",
        133: "connected to n2 at 127.0.0.1:3001",
        100: "lost the link to n2: it is silent",
        99: "lost the link to n2: it is silent",
        95: VERDICT,
        82: "the cluster is HEALTHY (before: DEGRADED)",
    }
    async with dashboard() as drive:
        bridge, before = drive.app.bridge, events_of(drive)
        now_s = bridge.wall()
        for age_s, text in recorded.items():
            bridge.receive(Noted(Level.WARNING, text, "n1", now_s - age_s))
        await drive.look()
        added = [line for line in events_of(drive) if line not in before]
        assert added == ["n2 went offline", "n2 went offline", "The cluster is healthy again."]


@pytest.mark.integration
@pytest.mark.real_time
async def test_two_dead_nodes_are_one_row_of_to_do_and_events_tells_what_has_happened(tmp_path, monkeypatch):
    """Takes several seconds, because it starts four nodes and waits for their reports."""
    monkeypatch.setenv("DFS_HOME", str(tmp_path))
    monkeypatch.setenv("DFS_MDNS", "off")
    cluster, clock = LocalCluster(tmp_path / "local"), SystemClock()
    with forked_clusters():
        try:
            await cluster.up(3, base_port=draw_base_port())
            async with dashboard(source=LiveSource(clock, "local", cluster=cluster), clock=clock) as drive:
                await drive.until(lambda: len(drive.app.bridge.view.live) == 3)
                await drive.until(lambda: len(drive.app.bridge.view.reference.voters) == 3)
                await drive.sees("Ready. Nothing is stored yet.")
                await drive.app.bridge.source.call(lambda client: client.confirm_recovery())
                await drive.sees("n1: the recovery sheet was confirmed")
                before = events_of(drive)
                await cluster.kill("n2")
                await cluster.kill("n3")
                await drive.until(lambda: len(current_problems(drive.app.view_model())) >= 3)
                await drive.sees("To store files again: S starts n2 and n3")
                assert "To do: 1 problem" in drive.text
                await drive.press("C", "enter")
                await drive.choose("Start n2 and n3")
                await drive.sees("The cluster is healthy again")
                await drive.press("A", "enter")
                await drive.sees("Added n4")
                await drive.until(lambda: "HEALTHY  nodes 4/4" in drive.text)
                assert sorted(line.partition(" after ")[0] for line in events_of(drive) if line not in before) == [
                    "Added n4",
                    "Started n2",
                    "Started n3",
                    "The cluster is healthy again",
                    "n2 went offline",
                    "n3 went offline",
                ]
        finally:
            await cluster.down()
