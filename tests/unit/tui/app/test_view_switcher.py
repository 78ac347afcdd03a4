"""Switching between views."""

from dfs_tui.app import event_bridge
from dfs_tui.cluster.events import Noted, TransferAdvanced, TransferQueued
from dfs_tui.cluster.shared_value_types import Direction, Level, ProcessState
from tests.unit.tui.app_driver import dashboard


async def test_keys_go_back_and_forward_from_pane_to_pane_and_to_a_shell(drive):
    await drive.press("4", "6")
    await drive.press("ctrl+o")
    assert drive.app.view_name == "keys"
    await drive.press("ctrl+o", "ctrl+o")
    assert drive.app.view_name == "cluster"
    assert "There is no earlier view" in drive.message
    drive.app.perform("go_forward")
    await drive.look()
    assert drive.app.view_name == "keys"
    await drive.press("minus")
    assert drive.app.view_name == "cluster"
    drive.app.perform("go_forward")
    await drive.look()
    assert "There is no later view" in drive.message
    await drive.home()
    first = drive.app.focused
    await drive.press("right")
    assert drive.app.focused is not first
    await drive.press("left")
    assert drive.app.focused is first
    await drive.press("ctrl+r")
    assert "Reloading all data" in drive.message
    suspended: list[bool] = []
    drive.app.action_suspend_process = lambda: suspended.append(True)
    await drive.press("ctrl+z")
    assert suspended == [True]


async def test_a_frozen_screen_stays_unchanged_and_loses_no_event(drive):
    drive.app.bridge.receive(TransferQueued("own/1", Direction.STORE, "beach.raw", 2048, 1))
    drive.app.bridge.receive(TransferAdvanced("own/1", 1024, 0))
    await drive.press("2", "f")
    assert "FROZEN" in drive.text
    seen = drive.text.splitlines()[:-2]
    drive.cluster.kill("n2")
    await drive.pass_time(20.0)
    drive.app.draw()
    assert drive.text.splitlines()[:-2] == seen, "neither its clock nor the age of a transfer goes on"
    drive.app.bridge.note(Level.WARNING, "said meanwhile")
    await drive.look()
    assert "said meanwhile" in drive.message
    await drive.press("f")
    await drive.sees("killed")
    assert "FROZEN" not in drive.text


async def test_too_many_delayed_events_unfreeze_the_screen(monkeypatch):
    monkeypatch.setattr(event_bridge, "FROZEN_MAX", 100)
    async with dashboard() as drive:
        await drive.press("f")
        for _ in range(101):
            drive.app.bridge.receive(Noted(Level.INFO, "x", "n1"))
        await drive.sees("no longer frozen")
        assert not drive.app.bridge.frozen


async def test_the_selected_node_is_selected_in_the_next_view(drive):
    pane = lambda: drive.app.pane  # noqa: E731
    selected = lambda: pane().nodes_of(pane().main_table().cursor_id)  # noqa: E731
    await drive.press("j", "j", "2")
    assert pane().selected_node() == "n3"
    for part in ("peers", "repair"):
        await drive.press("tab")
        assert "n3" in selected(), part
    drive.app.bridge.receive(Noted(Level.INFO, "pears", "n2"))
    drive.app.bridge.receive(Noted(Level.INFO, "apples", "n3"))
    await drive.press("6", "n")
    assert "only n3" in drive.text
    await drive.press("escape", "4", "2")
    assert pane().selected_node() == "n3", "a view without nodes changes nothing"
    await drive.press("2", "tab", "g", "1")
    assert pane().selected_node() == "n2", "a link selects the node at its other end"


async def test_a_dead_node_is_started_from_any_view(drive):
    drive.cluster.kill("n3")
    await drive.sees("killed")
    await drive.press("4", "S")
    await drive.until(lambda: drive.cluster.nodes["n3"].state is ProcessState.RUNNING)
    for name in ("n3", "n4"):
        drive.cluster.kill(name)
    await drive.pass_time(0.5)
    await drive.press("1", "j", "j", "j", "5", "S")
    await drive.until(lambda: drive.cluster.nodes["n4"].state is ProcessState.RUNNING)
    assert drive.cluster.nodes["n3"].state is ProcessState.KILLED, "only the selected one starts"
    drive.cluster.kill("n2")
    await drive.pass_time(0.5)
    await drive.press("S")
    await drive.until(lambda: all(node.state is ProcessState.RUNNING for node in drive.cluster.nodes.values()))
