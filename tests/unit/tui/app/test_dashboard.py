"""The app: when it redraws, how it handles key presses and failures, and that it repaints only what changed."""

import asyncio

import pytest
from msgspec.structs import replace
from textual.widgets import Static

from dfs_tui.app import frame_pacer
from dfs_tui.app.command_parser import NODE_ACTIONS
from dfs_tui.app.dashboard import PUMP_S, QUIET_S, DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster import events
from dfs_tui.cluster.events import LinkLost, LinkOpened
from dfs_tui.keymap import ACTIONS, VIEWS
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import ASCII, UNICODE
from dfs_tui.widgets.table import VirtualTable
from tests.support.virtual_time import advance
from tests.unit.tui.app_driver import Drive, dashboard, screen_lines
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.worlds import PinnedClock


async def test_every_action_of_the_key_table_and_on_a_node_can_be_carried_out(drive):
    carried_out = {name for part in drive.app.controllers for name in dir(part)}
    assert {f"do_{each.id}" for each in ACTIONS if not each.id.startswith("view_")} <= carried_out
    assert {f"do_{action}" for action in NODE_ACTIONS.values()} <= carried_out


async def test_no_attribute_is_mistaken_for_the_handler_of_a_key(drive):
    await drive.press("a", "at")
    assert drive.menu_items


async def test_a_window_that_is_too_small_shows_a_message_until_it_grows():
    async with dashboard(size=(50, 12)) as drive:
        assert "50 x 12" in drive.text
        assert "60 x 16" in drive.text
        await drive.pilot.resize_terminal(80, 24)
        await drive.look()
        assert "n1 ★" in drive.text


@pytest.mark.parametrize("opened", ["", "question_mark"])
async def test_the_list_on_screen_has_the_keys_after_the_window_was_very_small(drive, opened):
    await drive.press("4", *filter(None, [opened]))
    for size in ((50, 15), (80, 24)):
        await drive.pilot.resize_terminal(*size)
        await drive.look()
    await drive.press(*["escape"] * bool(opened), "space", "j")
    assert "1 marked" in drive.text
    assert drive.app.pane.main_table().cursor_id == drive.app.pane.main_table().ids[2]


async def test_ascii_mode_draws_only_ascii():
    async with dashboard(glyphs=ASCII, size=(80, 24)) as drive:
        for key in (*(key for _, key, _ in VIEWS), "1", "ctrl+k"):
            await drive.press(key)
            assert drive.text.isascii(), [line for line in screen_lines(drive.app) if not line.isascii()]


async def test_an_action_of_another_view_names_that_view(drive):
    await drive.press("3", "ctrl+k")
    assert "ctrl+k does nothing here; Kill works only in Home and Nodes." in drive.message
    await drive.press("i")
    assert "Preview works only in Files." in drive.message
    await drive.press("ctrl+p")
    await drive.type("halve repair limit")
    await drive.sees("in Home while a node is offline: halve the repair limit")
    await drive.press("enter")
    assert "Slower works only in Home while a node is offline." in drive.message
    await drive.press("r")
    assert "Choose a file" in drive.message
    assert drive.app.view_name == "keys"


async def test_only_an_unbound_letter_shows_a_hint(drive):
    await drive.press("Q")
    assert "Q does nothing here; ? lists the actions." in drive.message
    await drive.pass_time(60.0)
    await drive.press("j", "G", "f", "f", "slash", "d", "u", "enter", "escape")
    assert "does nothing" not in drive.message


async def test_a_click_on_a_tab_or_a_hint_equals_its_key(drive):
    await drive.click("5 Transfers")
    assert drive.app.view_name == "transfers"
    await drive.click("? Help")
    assert "─ Help: " in drive.text


async def test_the_first_report_and_a_killed_node_are_shown_immediately():
    """No time passes, so the redraw timer never fires."""
    clock = PinnedClock()
    cluster = GeneratedCluster(seed=7, keys_wanted=5, busy=False)
    app = DfsApp(Bridge(GeneratedSource(cluster, clock), clock), UNICODE)
    async with app.run_test(size=(80, 24)) as pilot:
        await pilot.pause()
        assert "n1 ★" in "\n".join(screen_lines(app))
        cluster.kill("n2")
        app.bridge.receive(cluster.local_nodes())
        await pilot.pause()
        assert "✖ killed" in "\n".join(screen_lines(app))


async def test_after_a_quiet_time_the_clock_advances_and_a_change_is_shown_immediately(monkeypatch):
    monkeypatch.setattr(frame_pacer, "CPU_SHARE", float("inf"))  # CPU time is real, but the clock is not
    clock = PinnedClock()
    app = DfsApp(Bridge(GeneratedSource(GeneratedCluster(seed=7, keys_wanted=5, busy=False), clock), clock), UNICODE)
    async with app.run_test(size=(120, 36)):
        await advance(0.5)
        assert "HEALTHY" in screen_lines(app)[0]
        for _ in range(QUIET_S * 3 // 2):
            await advance(1.0)
            assert fmt.clock(clock.wall()) in screen_lines(app)[0]
        newest = app.bridge.view.freshest
        app.bridge.receive(events.NodeReported("n1", replace(newest.report, health="DEGRADED")))
        await advance(PUMP_S + 0.05)
        assert "DEGRADED" in screen_lines(app)[0]


async def test_nodes_that_have_just_started_raise_no_alarm_and_their_health_is_shown_at_once(monkeypatch):
    monkeypatch.setattr(frame_pacer.FramePacer, "is_due", lambda *_: False)  # as after the expensive first frames
    clock = PinnedClock()
    app = DfsApp(Bridge(GeneratedSource(GeneratedCluster(seed=7, keys_wanted=5, busy=False), clock), clock), UNICODE)
    async with app.run_test(size=(120, 36)):
        await advance(4.0)
        reports = {link: replace(found.report, up_s=1.0) for link, found in app.bridge.view.reports.items()}

        def report(**changes):
            for link, healthy in reports.items():
                app.bridge.receive(events.NodeReported(link, replace(healthy, **changes)))

        report(health="AT RISK", leader="", health_age_s=-1.0)
        app.pump()
        await advance(0.05)
        assert "STARTING" in screen_lines(app)[0]
        report()
        await advance(PUMP_S + 0.05)
        assert "HEALTHY" in screen_lines(app)[0]


async def test_the_screen_is_dimmed_while_no_node_answers(drive):
    assert not drive.app.main_screen.has_class("-stale")
    for name in drive.cluster.nodes:
        drive.app.bridge.receive(LinkLost(name, "silent for 5 s", drive.clock.now() + 4.0))
    await drive.look()
    assert drive.app.main_screen.has_class("-stale")
    assert "(ctrl+r: now)" in drive.text
    drive.app.bridge.receive(LinkOpened("n1"))
    await drive.look()
    assert not drive.app.main_screen.has_class("-stale")


async def test_a_crash_report_has_no_local_variables(tmp_path, monkeypatch):
    def broken(_):
        passphrase = "-".join(["correct", "horse"])
        raise RuntimeError(len(passphrase))

    monkeypatch.setattr("tempfile.tempdir", str(tmp_path))
    monkeypatch.setattr(DfsApp, "on_mount", broken)
    with pytest.raises(RuntimeError):
        async with dashboard():
            pass
    (said,) = [path.read_text() for path in tmp_path.glob("dfs-error-*")]
    assert "RuntimeError" in said
    assert "correct-horse" not in said


async def test_a_timer_that_fires_while_the_widgets_are_removed_does_nothing():
    class Last(Static):
        async def on_unmount(self):
            while self.app.main_screen.query("#views"):
                await asyncio.sleep(0)
            self.app.pump()
            pumped.append(True)

    pumped = []
    async with dashboard() as drive:
        await drive.app.main_screen.mount(Last())
    assert pumped


async def test_only_the_focused_table_is_drawn_with_the_focus():
    async with dashboard(paints=True) as drive:
        await drive.press("4", "1", "tab", "4", "1")
        assert marked(drive) == [drive.app.focused]
        await drive.press("4")
        drive.app.theme = "nord"
        await drive.press("1")
        assert marked(drive) == [drive.app.focused]
        await drive.press("tab")
        assert marked(drive) == [drive.app.focused]


def marked(drive: Drive) -> list[VirtualTable]:
    """Return the tables on screen whose border differs from the most common one."""
    drive.app.main_screen.lay_out()
    tables = [table for table in drive.app.pane.query(VirtualTable) if table.size]
    accent = drive.app.theme_variables["accent"].casefold()
    return [table for table in tables if table.styles.border_top[1].hex.casefold() == accent]
