"""Repainting only what has changed leaves the screen as Textual would paint it from nothing."""

import pyte
import pytest
from textual._styles_cache import StylesCache

from tests.unit.tui.app_driver import dashboard

SIZE = (160, 20)


@pytest.mark.parametrize("in_menu", [(), pytest.param(("a", "j"), marks=pytest.mark.slow)])
async def test_the_updates_of_cursor_keys_add_up_to_the_whole_screen(in_menu, monkeypatch):
    terminal = pyte.Screen(*SIZE)
    async with dashboard(size=SIZE, paints=True) as drive:
        app = drive.app

        def display(_screen, update):
            if update is not None:
                pyte.Stream(terminal).feed(update.render_segments(app.console))

        def cells():
            return [[terminal.buffer[y][x] for x in range(SIZE[0])] for y in range(SIZE[1])]

        monkeypatch.setattr(app, "_display", display)
        app.action_repaint()
        for key in ("4", "G", "k", "space", *in_menu):
            await drive.press(key)
            await drive.pass_time(0.5)
        drive.cluster.kill("n2")
        await drive.until(lambda: "nodes 4/5" in terminal.display[0])  # also behind a dialog
        await drive.pass_time(0.1)
        updated = cells()
        assert "1 marked" in "".join(terminal.display)
        for widget in app.screen.walk_children():
            monkeypatch.setattr(widget, "_styles_cache", StylesCache())
        terminal.reset()
        app.main_screen.refresh()
        app.action_repaint()
        await drive.pilot.pause()
        assert cells() == updated
