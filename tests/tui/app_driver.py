"""Driving the real app without a terminal: a generated cluster, a clock turned by hand, keys, drops, and the screen."""

import asyncio
import time
from contextlib import asynccontextmanager, nullcontext
from dataclasses import dataclass
from unittest import mock

from rich.console import Console
from textual import events, screen
from textual.app import App
from textual.pilot import Pilot
from textual.widgets import Input

import dfs_tui.app.dashboard as app_module
import dfs_tui.cluster.controller as controller_module
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.widgets.cells import UNICODE
from tests.tui.generated.cluster import GeneratedCluster
from tests.tui.generated.source import GeneratedSource
from tests.tui.worlds import HandClock

PATIENCE_S = 40.0
STEP_MAX_S = 0.5  # of the clock that is turned by hand
NEVER_S = 86400.0
KEY_NAMES = {" ": "space", "/": "slash", ".": "full_stop", "-": "minus", "~": "tilde", "_": "underscore"}
KEY_NAMES |= {":": "colon", "\r": "enter"}


def screen_lines(app):
    """What is on screen, a line a row."""
    with mock.patch.object(Console, "export_svg", lambda console, **_: console.export_text()):
        return [line.rstrip() for line in App.export_screenshot(app).splitlines()]


class ClockOnTheWall(HandClock):
    """For real nodes: time that goes by itself, and is waited for."""

    def now(self):
        return time.monotonic()

    def wall(self):
        return time.time()

    async def sleep(self, seconds):
        await asyncio.sleep(seconds)

    async def advance(self, seconds):
        await asyncio.sleep(seconds)


@dataclass
class Drive:
    """One running dashboard."""

    app: DfsApp
    pilot: Pilot[None]
    clock: HandClock
    cluster: GeneratedCluster

    async def press(self, *keys):
        """Press keys as a person does: one after the other."""
        for key in keys:
            await self.pilot.press(key)
            self.app.call_later(self.app.drops.flush_keys)
            await self.pilot.pause()
            self.app.pump()
            await self.pilot.pause()  # what the key opened is made in the first, and painted in this one

    async def home(self):
        """Go to the first view, with no dialog, filter or mark, for another look at the same cluster."""
        await self.press("escape", "escape", "escape", "1", "g")

    async def type(self, text):
        """Type into the field that has the focus."""
        field = self.app.focused
        assert isinstance(field, Input)
        field.insert_text_at_cursor(text[:-3])  # the first letters at once: a key press takes a while
        for char in text[-3:]:
            await self.pilot.press(KEY_NAMES.get(char, char))
        await self.pilot.pause()

    async def enter(self, text, *, instead=False):
        """Type into the field that has the focus, and accept it. `instead`: of what it has."""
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
        """Click where the screen says this first."""
        y, line = next((y, line) for y, line in enumerate(screen_lines(self.app)) if text in line)
        await self.pilot.click(offset=(line.index(text), y))
        await self.look()

    async def paste(self, text):
        """What a terminal sends for a drop."""
        self.app.post_message(events.Paste(text))
        await self.pilot.pause()

    async def burst(self, text):
        """What a terminal sends for a drop that it does not mark as a paste."""
        for key in keys_of(text):
            self.app.post_message(key)
        await self.pilot.pause()

    async def pass_time(self, seconds):
        """Let time go by, and the screen catch up."""
        await self.clock.advance(seconds)
        await self.look()

    async def look(self):
        """Let everything that is under way reach the screen."""
        await self.pilot.pause()
        self.app.pump()
        await self.pilot.pause()

    @property
    def text(self):
        return "\n".join(screen_lines(self.app))

    @property
    def message(self):
        """The message line."""
        return screen_lines(self.app)[-2]

    def answer(self, **calls):
        """What the nodes answer from now on, by methods of the client."""
        source = self.app.bridge.source
        assert isinstance(source, GeneratedSource)
        make = source.client

        def client(link):
            made = make(link)
            vars(made).update(calls)
            return made

        source.client = client

    def offer(self, *, seed=3, nodes=2, keys=3):
        """A second cluster that the dashboard can show."""
        other = GeneratedCluster(seed=seed, nodes_wanted=nodes, keys_wanted=keys, busy=False, wall_s=self.clock.wall())
        first = self.app.bridge.source
        self.app.clusters.known = {"first": lambda: first, "second": lambda: GeneratedSource(other, self.clock)}
        return other

    async def until(self, condition, *, seconds=0.1, what="it"):
        """Let time go by until something is so; fails with the screen after a while."""
        try:
            async with asyncio.timeout(PATIENCE_S):
                while not condition():
                    await self.pass_time(seconds)
                    seconds = min(seconds * 1.2, STEP_MAX_S)
        except TimeoutError:
            raise AssertionError(f"{what} never came; the screen:\n{self.text}") from None

    async def sees(self, text):
        """Wait until `text` is on screen."""
        await self.until(lambda: text in self.text, what=repr(text))


def unpainted():
    """Inside, apps paint nothing, which takes a third of the time of small ones. `screen_lines` still shows them."""
    render = screen.Compositor.render_update

    def asked(compositor, *, full=False, **how):
        return render(compositor, full=True, **how) if full else None

    return mock.patch.object(screen.Compositor, "render_update", asked)


def keys_of(text):
    """The keys of a text that came at one moment."""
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
    """A dashboard of a generated cluster, its first picture on screen. `paints`: for tests of what is painted.
    `folders`: Keys shows one folder, as for a new user, instead of all keys in one list, which most tests look at.

    It takes in what happened when it is driven, and never by itself in between.
    """
    clock = clock or HandClock()
    cluster = GeneratedCluster(seed=7, nodes_wanted=nodes, keys_wanted=keys, busy=False, wall_s=clock.wall())
    app = DfsApp(Bridge(source or GeneratedSource(cluster, clock), clock), glyphs)
    app.bridge.folders.flat = not folders
    if state is not None:
        app.preferences.load(state)
    never = mock.patch.multiple(app_module, PUMP_S=NEVER_S)
    never_now = mock.patch.object(DfsApp, "refresh_now", lambda _: None)  # nothing is on screen by itself
    at_once = mock.patch.object(controller_module, "REACTION_S", 0.0)  # tests answer as soon as a question is there
    with never, never_now, at_once, nullcontext() if paints else unpainted():
        async with app.run_test(size=size) as pilot:
            drive = Drive(app, pilot, clock, cluster)
            await drive.pass_time(1.0 if not isinstance(clock, ClockOnTheWall) else 0.0)
            await drive.look()
            yield drive


def make_tree(folder):
    """A folder with two files, one below another."""
    (folder / "pics" / "sub").mkdir(parents=True)
    (folder / "pics" / "a b.raw").write_bytes(b"a" * 3000)
    (folder / "pics" / "sub" / "c.raw").write_bytes(b"c" * 5000)
    return folder / "pics"
