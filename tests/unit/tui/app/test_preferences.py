"""The saved state, the themes and the first-minute guide."""

import asyncio
import json
import threading
from unittest import mock

import pytest
from textual.color import Color
from textual.drivers.headless_driver import HeadlessDriver

from dfs_tui.app import preference_files
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.app.preferences import THEME_ROUND, THEMES
from dfs_tui.app.saved_state_format import SavedState, state_to_json
from dfs_tui.files.state import Order
from dfs_tui.startup.terminal_background import Background
from dfs_tui.transfers import sample_files
from dfs_tui.widgets.cells import UNICODE
from tests.unit.tui.app_driver import Drive, dashboard
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.worlds import PinnedClock


async def test_view_order_theme_and_sizes_are_restored(tmp_path):
    path = tmp_path / "state.json"
    async with dashboard(state=path) as drive:
        await drive.press("4", "O", "plus", "T")
        drive.app.bridge.keys.set_order(Order("size", True), 0.0)
        drive.app.preferences.change(drop="instant")
        theme, room = drive.app.theme, drive.app.views.detail_size
        await drive.until(lambda: path.is_file() and json.loads(path.read_text())["sort"] == "size")
    async with dashboard(state=path) as drive:
        await drive.until(lambda: drive.app.view_name == "keys")
        assert drive.app.bridge.keys.order == Order("size", True)
        assert (drive.app.theme, drive.app.views.detail_size) == (theme, room)
        assert drive.app.preferences.saved_state.drop == "instant"
        assert theme != "dfs-dark"


@pytest.mark.real_time
async def test_a_slow_write_does_not_replace_a_newer_one(tmp_path, monkeypatch):
    path, write = tmp_path / "state.json", preference_files.write
    begun: list[str] = []
    ended: list[str] = []
    may_end = threading.Event()

    def slow_at_first(path, text):
        begun.append(text)
        assert len(begun) > 1 or may_end.wait(60)
        write(path, text)
        ended.append(text)

    monkeypatch.setattr(preference_files, "write", slow_at_first)
    async with dashboard(state=path) as drive:
        await drive.until(lambda: bool(begun))
        await drive.press("T")
        await asyncio.sleep(0.05)  # the second write could end here
        may_end.set()
        await drive.until(lambda: len(ended) == 2)
        assert json.loads(path.read_text())["theme"] == drive.app.theme != "dfs-dark"


async def test_a_view_requested_during_the_start_overrides_the_saved_one(tmp_path):
    path = tmp_path / "state.json"
    path.write_text(state_to_json(SavedState(view="keys")))
    clock = PinnedClock()
    app = DfsApp(Bridge(GeneratedSource(GeneratedCluster(seed=7, keys_wanted=5, busy=False), clock), clock), UNICODE)
    app.preferences.load(path)
    app.call_later(app.enter, "logs")  # a key that waited in the terminal
    async with app.run_test(size=(80, 24)) as pilot:
        await pilot.pause()
        assert app.view_name == app.views.wanted == "logs"


async def test_a_key_pressed_during_the_start_acts_on_the_saved_view(tmp_path):
    path = tmp_path / "state.json"
    path.write_text(state_to_json(SavedState(view="keys", flat=False)))
    clock = PinnedClock()
    app = DfsApp(Bridge(GeneratedSource(GeneratedCluster(seed=7, keys_wanted=5, busy=False), clock), clock), UNICODE)
    app.preferences.load(path)
    finish_start, app.preferences.apply = app.preferences.apply, lambda: None  # as if the first frame were slow
    async with app.run_test(size=(80, 24)) as pilot:
        drive = Drive(app, pilot, clock, None)
        await drive.press("e")
        finish_start()
        await drive.until(lambda: app.bridge.folders.flat)


@pytest.mark.parametrize(
    ("text", "said"),
    [("{", "Could not restore the last"), ('{"dfs_dashboard": 1, "view": "weather", "theme": "gone"}', "")],
)
async def test_damaged_or_unknown_settings_give_the_defaults(tmp_path, text, said):
    path = tmp_path / "state.json"
    path.write_text(text)
    async with dashboard(state=path) as drive:
        await drive.sees(said)
        assert (drive.app.view_name, drive.app.theme) == ("cluster", "dfs-dark")


async def test_an_unwritable_directory_is_reported_once(tmp_path):
    (tmp_path / "file").touch()
    async with dashboard(state=tmp_path / "file" / "below" / "state.json") as drive:
        await drive.press("4")
        await drive.press("6")
        await drive.sees("Could not save the dashboard's state")
        assert drive.app.is_running


@pytest.mark.parametrize(
    ("saved", "theme"),
    [
        ({"theme": "dfs-dark"}, "dfs-light"),
        ({"theme": "nord"}, "nord"),
        ({"theme": "dfs-dark", "theme_chosen": True}, "dfs-dark"),
    ],
)
async def test_a_light_terminal_is_followed_unless_the_user_has_chosen_a_theme(tmp_path, saved, theme):
    path = tmp_path / "state.json"
    path.write_text(json.dumps({"dfs_dashboard": 1, **saved}))
    async with dashboard(state=path) as drive:
        background = Background({}, drive.app.preferences.note_background)
        assert [*map(background.filter_input, ("a\x1b]11;rgb:fdfd/f6", "f6/e3e3\x1b\\b"))] == ["a", "b"]
        await drive.look()
        assert drive.app.theme == theme
        background.filter_input("\x1b]11;rgb:00/2b/36\x07")
        await drive.look()
        assert drive.app.theme == theme.replace("light", "dark")


async def test_themes_can_be_cycled(drive):
    assert set(THEME_ROUND) <= set(drive.app.available_themes)
    drive.app.theme = THEME_ROUND[-1]
    await drive.press("T")
    assert f"Theme: {THEME_ROUND[0]}" in drive.message


async def test_a_terminal_with_256_colours_gets_the_nearest_ones_of_a_theme(monkeypatch):
    monkeypatch.setenv("TERM", "xterm-256color")
    monkeypatch.delenv("COLORTERM", raising=False)
    monkeypatch.setattr(HeadlessDriver, "is_headless", False)  # else nothing is painted
    monkeypatch.setattr(HeadlessDriver, "write", lambda _, text: painted.append(text))
    painted: list[str] = []
    async with dashboard(paints=True) as drive:
        drive.app.theme = "nord"
        await drive.until(lambda: "48;5;237" in "".join(painted), what="its grey background, not a teal one")
    assert "8;2;" not in "".join(painted)


READABLE = 4.5  # the contrast that WCAG asks of text


def luminance(color):
    def linear(value):
        share = value / 255
        return share / 12.92 if share <= 0.03928 else ((share + 0.055) / 1.055) ** 2.4

    return 0.2126 * linear(color.r) + 0.7152 * linear(color.g) + 0.0722 * linear(color.b)


def contrast(first, second):
    bright, dark = sorted((luminance(Color.parse(first)), luminance(Color.parse(second))), reverse=True)
    return (bright + 0.05) / (dark + 0.05)


@pytest.mark.parametrize("theme", THEMES, ids=lambda theme: theme.name)
def test_each_state_has_its_own_colour_which_is_readable_on_both_backgrounds(theme):
    assert len({theme.accent, theme.success, theme.warning, theme.error, theme.foreground}) == 5
    for name in ("foreground", "accent", "success", "warning", "error"):
        for ground in (theme.background, theme.surface):
            assert contrast(getattr(theme, name), str(ground)) >= READABLE, (name, ground)


async def test_the_dashboard_survives_sample_pictures_that_cannot_be_written(tmp_path, monkeypatch):
    monkeypatch.setattr(sample_files, "make_pictures", mock.Mock(side_effect=OSError(28, "No space left on device")))
    async with dashboard(state=tmp_path / "state.json", keys=0, nodes=3) as drive:
        await drive.sees("First minute 1/4")
        await drive.press("s", "enter")
        await drive.sees("Cannot create the practice pictures: No space left on device")


async def test_sample_pictures_do_not_count_as_unstored_changes(tmp_path, monkeypatch):
    monkeypatch.setattr(sample_files, "PICTURES", 2)
    async with dashboard(state=tmp_path / "state.json", keys=0, nodes=3) as drive:
        await drive.press("s", "enter")
        await drive.sees("practice/evening-01.ppm and 1 more")
        await drive.press("enter")
        await drive.sees("Stored practice/ (2 files)")
        await drive.press("s", "enter")
        await drive.sees("2 files exist")
        await drive.press("escape", "q")
        assert "not stored" not in drive.text


async def test_the_first_minute_leads_new_users_through_a_lost_node(tmp_path):
    path = tmp_path / "state.json"
    async with dashboard(state=path, keys=0, nodes=3, size=(80, 24)) as drive:
        await drive.sees("First minute 1/4  Drop a file")
        assert "recovery sheet" not in drive.text  # it comes after the first minute
        await drive.press("s", "enter")
        await drive.sees("practice/evening-01.ppm and 11 more")
        await drive.press("enter")
        await drive.sees("First minute 2/4  Press ctrl+k, then x")
        await drive.press("4")
        await drive.sees("First minute 2/4  Press 1")
        await drive.press("1", "ctrl+k", "y")
        await drive.sees("First minute 3/4  The node is dead. Press r, then enter")
        drive.app.transfers.download_dir = f"{tmp_path}/"
        await drive.press("r", "enter")
        await drive.sees("First minute 4/4")
        await drive.press("S")
        await drive.sees("Nothing was lost")
        (tmp_path / "letter.txt").write_text("text")
        await drive.paste(str(tmp_path / "letter.txt"))
        await drive.sees("enter Store")
        await drive.press("escape")
        assert "First minute" not in drive.text
        await drive.until(lambda: path.is_file() and json.loads(path.read_text())["welcomed"])
    async with dashboard(state=path) as drive:
        await drive.look()
        assert "First minute" not in drive.text
        drive.app.preferences.begin_guide()
        await drive.sees("First minute 1/4")


async def test_two_dashboards_keep_what_each_has_changed(tmp_path):
    path = tmp_path / "state.json"

    def saved():
        return json.loads(path.read_text())

    async with dashboard(state=path) as first:
        await first.press("2")
        await first.until(lambda: path.is_file() and saved()["view"] == "nodes")
        async with dashboard(state=path) as second:
            await second.press("T", "colon")
            await second.type("drop instant")
            await second.press("enter")
            theme = second.app.theme
            await second.until(lambda: saved()["drop"] == "instant" and saved()["theme"] == theme)
        await first.press("2", "tab")
        await first.until(lambda: saved()["view"] == "peers")
    assert (saved()["theme"], saved()["drop"], saved()["commands"]) == (theme, "instant", ["drop instant"])
    assert theme != "dfs-dark"
