"""Drive the real dashboard in tests, without a terminal.

`dashboard` starts the app on a generated cluster. Its `Drive` sends keys, clicks and drops, lets time pass, and reads
the screen as text. Keys and frames take no time.
"""

import asyncio
import re
import time
from contextlib import asynccontextmanager, contextmanager, nullcontext
from dataclasses import dataclass
from unittest import mock

from textual import events, screen
from textual.app import App
from textual.pilot import Pilot
from textual.widgets import Input

import dfs_tui.app.dashboard as app_module
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.live_source import LiveSource
from dfs_tui.cluster.source import Clock
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.home import machine_check
from dfs_tui.widgets.answers import Question
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from tests.support.virtual_time import WITHIN_S
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.worlds import HandClock, PinnedClock

STEP_MAX_S = 0.5  # the largest step by which `Drive.until` advances the clock
NEVER_S = 86400.0
KEY_NAMES = {" ": "space", "/": "slash", ".": "full_stop", "-": "minus", "~": "tilde", "_": "underscore"}
KEY_NAMES |= {":": "colon", "\r": "enter"}


def screen_lines(app):
    """Return the text on screen, one string per row."""
    with app._context():
        update = app.screen._compositor.render_update(full=True, screen_stack=app._background_screens)
        return ["".join(strip.text for strip in line).rstrip() for line in update.strips]


def shown_key(text, label):
    """Return the key that the screen `text` shows for the answer `label`."""
    keys = re.findall(rf"(?:  |enter/)(\w) {re.escape(label)}(?=  | *[│|]|$)", text, re.M)
    assert keys, f"no answer {label!r} on the screen:\n{text}"
    return keys[-1]


@dataclass
class Drive:
    """A running dashboard, with methods that act as its user and read its screen."""

    app: DfsApp
    pilot: Pilot[None]
    clock: Clock
    cluster: GeneratedCluster

    async def press(self, *keys):
        """Press keys one after another, letting the screen update after each."""
        for key in keys:
            await self.pilot.press(key)
            self.app.call_later(self.app.drops.flush_keys)
            await self.look()

    @property
    def menu_items(self):
        """The items of the open menu, if there is one."""
        return list(self.app.screen._items.values()) if isinstance(self.app.screen, MenuDialog) else []

    async def choose(self, label):
        """Choose the item `label` in the open menu, or press the key that a question shows for this answer."""
        menu = self.app.screen
        if isinstance(menu, Question):
            await self.press(shown_key(self.text, label))
            return
        assert isinstance(menu, MenuDialog), self.text
        menu.table.select({item.label: item.id for item in self.menu_items}[label])
        await self.press("enter")

    async def act(self, label):
        """Open the menu of actions, and choose the item `label`."""
        await self.press("a")
        await self.choose(label)

    async def home(self):
        """Close dialogs, clear filters and marks, and go to the first row of the first view."""
        await self.press("escape", "escape", "escape", "1", "g")

    async def type(self, text):
        """Type into the field that has the focus."""
        field = self.app.focused
        assert isinstance(field, Input)
        field.insert_text_at_cursor(text[:-3])  # simulated key presses are slow, so only the last three are real
        for char in text[-3:]:
            await self.pilot.press(KEY_NAMES.get(char, char))
        await self.pilot.pause()

    async def enter(self, text, *, instead=False):
        """Type into the focused field and press enter. If `instead` is set, clear the field first."""
        if instead:
            await self.clear()
        await self.type(text)
        await self.press("enter")

    async def command(self, line):
        await self.press("colon")
        await self.enter(line)

    async def filter(self, text):
        await self.press("slash")
        await self.enter(text)

    async def clear(self):
        """Empty the field that has the focus."""
        await self.pilot.press("end", "ctrl+u")
        await self.pilot.pause()

    async def click(self, text):
        """Click on the first occurrence of `text` on screen."""
        y, line = next((y, line) for y, line in enumerate(screen_lines(self.app)) if text in line)
        await self.pilot.click(offset=(line.index(text), y))
        await self.look()

    async def paste(self, text):
        """Send `text` as a bracketed paste, which is how most terminals deliver a dropped file."""
        self.app.post_message(events.Paste(text))
        await self.pilot.pause()

    async def burst(self, text):
        """Send `text` as a burst of key presses, which is how a terminal without bracketed paste delivers a drop."""
        for key in keys_of(text):
            self.app.post_message(key)
        await self.pilot.pause()

    async def pass_time(self, seconds):
        """Advance the clock by `seconds`, and update the screen."""
        await (self.clock.advance if isinstance(self.clock, HandClock) else asyncio.sleep)(seconds)
        await self.look()

    async def look(self):
        """Process pending messages and events, and update the screen."""
        await self.pilot.pause()
        self.app.pump()
        await self.pilot.pause()

    @property
    def text(self):
        return "\n".join(screen_lines(self.app))

    @property
    def message(self):
        """The message line, or the joined lines of a long message."""
        height = max(self.app.main_screen.query_one("#message-row").size.height, 1)
        first, *others = screen_lines(self.app)[-1 - height : -1]
        return " ".join([first, *map(str.strip, others)])

    def answer(self, **calls):
        """Replace methods of the generated client from now on. Each keyword is the name of a `Client` method."""
        source = self.app.bridge.source
        assert isinstance(source, GeneratedSource)
        make = source.client

        def client(link):
            made = make(link)
            vars(made).update(calls)
            return made

        source.client = client

    def offer(self, *, seed=3, nodes=2, keys=3):
        """Add a second generated cluster to those that the dashboard can switch to, and return it."""
        other = GeneratedCluster(seed=seed, nodes_wanted=nodes, keys_wanted=keys, busy=False, wall_s=self.clock.wall())
        first = self.app.bridge.source
        self.app.clusters.known = {"first": lambda: first, "second": lambda: GeneratedSource(other, self.clock)}
        return other

    async def until(self, condition, *, seconds=0.1, what="the condition"):
        """Advance the clock until `condition` is true. Raises AssertionError with the screen's text after a timeout."""
        end = self.clock.now() + WITHIN_S
        while not condition():
            assert self.clock.now() < end, f"timed out waiting for {what}; the screen:\n{self.text}"
            await self.pass_time(seconds)
            seconds = min(seconds * 1.5, STEP_MAX_S)
        if (reaction_s := self.app.ignore_keys_until - time.monotonic()) > 0:  # a dialog has opened by itself
            await asyncio.sleep(reaction_s)
            self.app.ignore_keys_until = 0.0  # uvloop rounds to milliseconds, and may wake too early

    async def sees(self, text):
        """Wait until `text` is on screen."""
        await self.until(lambda: text in self.text, what=repr(text))


@contextmanager
def unpainted():
    """Within the block, apps skip painting and the conversion of colours, which are a third of their run time.

    `screen_lines` still works inside it.
    """
    render = screen.Compositor.render_update

    def render_if_full(compositor, *, full=False, **how):
        return render(compositor, full=True, **how) if full else None

    with (
        mock.patch.object(screen.Compositor, "render_update", render_if_full),
        mock.patch.object(App, "get_line_filters", lambda _: ()),
    ):
        yield


def keys_of(text):
    """Return the key events for `text`, as in a burst."""
    return [events.Key(KEY_NAMES.get(char, char), char) for char in text]


@asynccontextmanager
async def dashboard(
    *,
    size=(120, 36),
    nodes=5,
    keys=40,
    glyphs=UNICODE,
    source=None,
    clock=None,
    state=None,
    paints=False,
    folders=False,
):
    """Run a dashboard on a generated cluster, and yield its `Drive` once the first screen is drawn.

    Set `paints` in tests that check the output to the terminal. With `folders`, the Files view shows one folder at a
    time, as it does for a new user; by default it shows the flat list of all keys, which most tests check.

    The app processes cluster events only when the test drives it, never on its own timer, which would draw frames that
    no test reads.
    """
    clock = clock or PinnedClock()
    cluster = GeneratedCluster(seed=7, nodes_wanted=nodes, keys_wanted=keys, busy=False, wall_s=clock.wall())
    app = DfsApp(Bridge(source or GeneratedSource(cluster, clock), clock), glyphs)
    app.bridge.folders.flat = not folders
    if state is not None:
        app.preferences.load(state)
    no_timer = mock.patch.multiple(app_module, PUMP_S=NEVER_S)
    no_check = mock.patch.object(machine_check, "FIRST_S", NEVER_S)  # the machine may have problems, such as a tmpfs
    no_refresh = mock.patch.object(DfsApp, "refresh_now", lambda _: None)  # no redraws that the test did not trigger
    with no_timer, no_check, no_refresh, nullcontext() if paints else unpainted():
        async with app.run_test(size=size) as pilot:
            drive = Drive(app, pilot, clock, cluster)
            await pilot.pause()
            if isinstance(source, LiveSource):  # a real node may list its keys first, and uploads need its report
                await drive.until(
                    lambda: app.bridge.view.freshest or app.bridge.view.connection is ConnectionState.LOCKED,
                    seconds=0.01,
                    what="the first report",
                )
            else:
                await drive.pass_time(1.0)
            yield drive


def make_tree(folder):
    """Create and return the directory "pics" in `folder`, with the files "a b.raw" and "sub/c.raw"."""
    (folder / "pics" / "sub").mkdir(parents=True)
    (folder / "pics" / "a b.raw").write_bytes(b"a" * 3000)
    (folder / "pics" / "sub" / "c.raw").write_bytes(b"c" * 5000)
    return folder / "pics"
