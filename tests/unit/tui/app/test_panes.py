"""The pane of each view."""

import pytest
from msgspec.structs import replace

from dfs_core.client import Load, WatchedFolder
from dfs_tui.app import home_view
from dfs_tui.app.home_view import ClusterPane
from dfs_tui.app.nodes_view import NodesPane
from dfs_tui.cluster import events
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Direction, Level
from dfs_tui.cluster.state import reduce
from dfs_tui.widgets.cells import cell
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.widget_host import hosted
from tests.unit.tui.worlds import IDS, healthy, peers, picture_of, report, transfers_of


async def test_a_transfer_of_the_home_screen_is_selected_only_with_the_focus():
    moving = transfers_of(events.TransferQueued("own/1", Direction.STORE, "a.raw", 10, 1))
    pane = ClusterPane()
    async with hosted(pane, (120, 32)) as host:
        pane.show(picture_of(healthy(), transfers=moving))
        await host.pilot.pause()
        assert pane.selected_node() == "n1"
        assert pane.selected_transfer() == ""
        pane.transfers.focus()
        await host.pilot.pause()
        assert pane.selected_transfer() == "own/1"


@pytest.mark.parametrize(("size", "kind"), [((80, 22), "-narrow"), ((120, 34), "-high"), ((200, 58), "-high -tall")])
async def test_nodes_names_a_busy_disk_in_every_terminal_but_not_a_busy_cpu(size, kind):
    loads = {"n1": Load(processor=5, memory=30, disk=0), "n2": Load(processor=100, memory=30, disk=100)}
    seen = [replace(peer, load=loads.get(name, loads["n1"])) for name, peer in zip(IDS, peers("n1"), strict=True)]
    view = reduce(healthy(), events.NodeReported("n1", replace(report("n1"), peers=seen)), 1.0)
    pane = NodesPane()
    async with hosted(pane, size) as host:
        host.app.screen.add_class(*kind.split())
        for _ in range(2):
            pane.show(picture_of(view))
            await host.pilot.pause()
        assert "─ n2: disk busy 100 % ─" in host.text


async def test_a_resize_redraws_the_whole_layout_without_waiting_for_a_frame():
    async with dashboard(size=(80, 24), keys=3) as drive:
        await drive.pilot.resize_terminal(120, 36)
        assert "Storage" in drive.text


@pytest.mark.parametrize("size", [(60, 16), (80, 24), (200, 55)])
async def test_nodes_shows_its_boxes_at_once_and_tab_selects_each(size):
    async with dashboard(size=size, keys=3) as drive:
        await drive.press("2", "j")
        for text in ("Peers", "n2 → n1", "Repair", "Space"):
            assert text in drive.text
        assert "n1 → n2" not in drive.text
        for part, text in (
            ("peers", "10 of 10 connections up"),
            ("repair", "Workers"),
            ("space", "Files  "),
            ("space", "ON DISK"),
        ):
            await drive.press("tab")
            await drive.sees(text)
            assert (drive.app.view_name, drive.app.key_context) == ("nodes", part)
        await drive.press("tab")
        assert drive.app.key_context == "nodes"
        await drive.click("Repair")
        assert drive.app.key_context == "repair"
        await drive.press("escape")
        assert drive.app.key_context == "nodes"


async def test_the_log_has_events_incidents_and_actions_and_its_filters_combine(drive):
    await drive.press("j", "ctrl+k", "y", "6")
    event, incident, action = "demo: the nodes", "n2 was killed", ":node kill n2"
    await drive.sees(incident)
    for keys, expected in (
        ((), [event, incident, action]),
        (("right_square_bracket",), [incident]),
        (("right_square_bracket",), [action]),
        (("escape", "exclamation_mark"), [incident]),
    ):
        await drive.press(*keys)
        listed = drive.text.rpartition("╰")[0]
        assert [text for text in (event, incident, action) if text in listed] == expected


async def test_home_leaves_the_messages_about_connections_and_invitations_to_the_log():
    async with dashboard(size=(120, 36)) as drive:
        for text in (
            "a disk was added",
            "connected to n2 at 127.0.0.1:3002",
            "an invitation for a full node was created",
        ):
            drive.app.bridge.receive(Noted(Level.INFO, text, "n1"))
        await drive.sees("a disk was added")
        assert "connected to n2" not in drive.text
        assert "invitation" not in drive.text
        await drive.press("6")
        await drive.sees("connected to n2")


async def test_a_folder_that_another_program_syncs_has_a_row_only_if_it_has_a_problem(drive):
    folders = [WatchedFolder("/srv/scans", "scans", "up", problem="disk full"), WatchedFolder("/srv/calm", "calm")]
    status = drive.app.bridge.view.reports["n1"].report
    drive.app.bridge.receive(events.NodeReported("n1", replace(status, folders=folders)))
    for view in "15":
        await drive.press(view)
        assert "disk full" in drive.text
        assert "calm" not in drive.text
    await drive.press("enter")
    assert "/srv/scans" in drive.text


@pytest.mark.slow
@pytest.mark.parametrize(("host", "graphs"), [("127.0.0.1", "DISK BUSY  0 %"), ("192.0.2.1", "Load of all machines")])
async def test_a_large_window_shows_the_load_once(host, graphs):
    async with dashboard(size=(160, 45), nodes=3) as drive:
        for node in drive.cluster.nodes.values():
            node.listen = node.listen.replace("127.0.0.1", host)
        drive.app.bridge.receive(drive.cluster.local_nodes())
        await drive.press("2")
        await drive.sees(graphs)
        assert drive.text.count("CPU") == 1


@pytest.mark.slow
async def test_a_small_home_gives_the_room_of_idle_traffic_to_events_and_wraps_the_line_to_do(monkeypatch):
    monkeypatch.setattr(home_view, "to_do_text", lambda *_, **__: cell("word " * 20 + "the end"))
    async with dashboard(size=(80, 24)) as drive:
        assert "the end" in drive.text
        assert ("─ Events ─" in drive.text, "─ Traffic ─" in drive.text) == (True, False)
        drive.app.bridge.receive(events.TransferQueued("own/1", Direction.STORE, "a.raw", 10, 1))
        await drive.sees("─ Traffic ─")
