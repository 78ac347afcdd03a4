"""Show one dialog in an otherwise empty app, and record its result."""

from contextlib import asynccontextmanager

from textual.app import App

from tests.support.virtual_time import advance_until
from tests.unit.tui.app_driver import KEY_NAMES, unpainted
from tests.unit.tui.widget_host import STYLES, Hosted


class DialogHost(App[None]):
    """An app that shows one dialog and appends its result to `answers`."""

    CSS_PATH = STYLES
    ENABLE_COMMAND_PALETTE = False

    def __init__(self, make):
        super().__init__()
        self._make = make
        self.answers = []

    def on_mount(self):
        self.push_screen(self._make(), self.answers.append)


class Shown(Hosted):
    """A dialog under test, with methods to type into it and to wait for text on screen."""

    async def sees(self, text):
        """Wait until `text` is on screen."""
        await advance_until(self._drawn_text, lambda drawn: text in drawn)

    async def _drawn_text(self):
        await self.pilot.pause()
        return self.text

    async def write(self, text):
        await self.press(*(KEY_NAMES.get(char, char) for char in text))


@asynccontextmanager
async def shown(make, size=(80, 24)):
    """Show the dialog that `make()` returns on a screen of `size`, and yield it as a `Shown`."""
    app = DialogHost(make)
    with unpainted():
        async with app.run_test(size=size) as pilot:
            await pilot.pause()
            yield Shown(app, pilot)
