"""Run one widget alone in an app, to test what it draws and which messages it posts."""

from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TypeVar

from textual.app import App
from textual.message import Message
from textual.pilot import Pilot
from textual.widget import Widget

import dfs_tui
from dfs_tui.app.preferences import THEMES
from tests.unit.tui.app_driver import screen_lines

M = TypeVar("M", bound=Message)

STYLES = Path(dfs_tui.__file__).parent / "styles" / "dashboard.tcss"


class Host(App[None]):
    """An app that shows one widget and collects the widget's messages in `said`."""

    CSS_PATH = STYLES
    ENABLE_COMMAND_PALETTE = False

    def __init__(self, make):
        super().__init__()
        self._make = make
        self.said: list[Message] = []
        for theme in THEMES:
            self.register_theme(theme)
        self.theme = THEMES[0].name

    def compose(self):
        yield self._make()

    def _keep(self, message):
        self.said.append(message)

    on_action_requested = on_row_chosen = on_cursor_moved = on_filter_typed = on_heading_clicked = _keep
    on_drop_input_text_pasted = on_path_input_choices_found = _keep


@dataclass
class Hosted:
    """A widget under test, with methods to read the screen, press keys and click."""

    app: Host
    pilot: Pilot[None]

    @property
    def lines(self):
        return screen_lines(self.app)

    @property
    def text(self):
        return "\n".join(self.lines)

    def said(self, kind):
        return [message for message in self.app.said if isinstance(message, kind)]

    async def click_heading(self, title):
        """Click on the column heading `title` of a table."""
        y, line = next((y, line) for y, line in enumerate(self.lines) if title in line)
        await self.pilot.click(offset=(line.index(title), y))
        await self.pilot.pause()

    async def press(self, *keys):
        await self.pilot.press(*keys)
        await self.pilot.pause()


@asynccontextmanager
async def hosted(widget, size=(60, 12)):
    """Show `widget` on a screen of `size`, and yield it as a `Hosted`.

    `widget` may be a function that creates it. Input fields need this, since they can only be created inside an app.
    """
    app = Host(widget if not isinstance(widget, Widget) else lambda: widget)
    async with app.run_test(size=size) as pilot:
        await pilot.pause()
        yield Hosted(app, pilot)
