"""Repainting only what has changed leaves the screen as Textual would paint it from nothing."""

import pyte
from textual._styles_cache import StylesCache

from tests.tui.app_driver import dashboard

SIZE = (160, 20)


async def test_the_updates_of_cursor_keys_add_up_to_the_whole_screen(monkeypatch):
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
        for key in ("4", "G", "k", "space"):
            await drive.press(key)
            await drive.pass_time(0.5)
        await drive.pass_time(0.5)
        updated = cells()
        assert "1 marked" in "".join(terminal.display)
        for widget in app.screen.walk_children():
            monkeypatch.setattr(widget, "_styles_cache", StylesCache())
        terminal.reset()
        app.action_repaint()
        await drive.pass_time(0.1)
        assert cells() == updated
