"""Measure the dashboard's latency from a key press to the screen update, with 100,000 keys in its list.

A key press is posted to the app as the terminal driver would post it, so it takes the normal path. The time ends when
the update has been rendered to text with escape sequences and written to the driver, and includes any waiting in
between. `bench.dashboard` runs this module as its last part.
"""

from __future__ import annotations

import argparse
import asyncio
import os
import statistics
import sys
import time
from collections.abc import AsyncIterator, Callable

from textual import events
from textual.drivers.headless_driver import HeadlessDriver
from textual.pilot import Pilot

from bench.dashboard_budgets import VIEW_SWITCH_MS
from bench.figure import Figure, resident_mib
from dfs_core.client import KeyEntry
from dfs_tui.app.dashboard import DfsApp
from dfs_tui.app.event_bridge import Bridge
from dfs_tui.cluster.events import KeysListed, KeyStored
from dfs_tui.cluster.source import SystemClock
from dfs_tui.files.state import COLUMNS, Order
from dfs_tui.keymap import VIEWS
from dfs_tui.widgets.cells import UNICODE
from dfs_tui.widgets.fields import FilterLine
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedSource
from tests.unit.tui.values import entry_of

KEYS = 100_000
EVENTS_PER_S = 5000
CHARACTERS = {"colon": ":", "slash": "/"}
TITLES = {name: (key, title) for name, key, title in VIEWS}
Time = tuple[float, float]  # wall time and CPU time in milliseconds


class Terminal(HeadlessDriver):
    """A driver that receives rendered output like a real terminal, and signals when an expected text is written."""

    wanted = written = ""
    arrived = asyncio.Event()

    @property
    def is_headless(self) -> bool:
        return False  # otherwise Textual does not render updates to text

    def write(self, data: str) -> None:
        self.written += data  # before diffing, so it includes cells that are already on screen
        app = self._app
        assert isinstance(app, DfsApp)
        app.screen_diff.diff(data)

    def flush(self) -> None:
        if self.wanted in self.written:
            self.arrived.set()

    async def time(self, act: Callable[[], object], wanted: str = "") -> Time:
        """Call `act`, and return the wall time and CPU time until `wanted` is written.

        On a shared machine, the CPU time is the more reliable figure.
        """
        self.wanted, self.written = wanted, ""
        self.arrived.clear()
        started, before = time.perf_counter(), time.process_time()
        act()
        async with asyncio.timeout(30):
            await self.arrived.wait()
        return 1000 * (time.perf_counter() - started), 1000 * (time.process_time() - before)


class Bench:
    """Press keys in a running dashboard and time its responses."""

    def __init__(self, app: DfsApp, pilot: Pilot[None], rounds: int) -> None:
        assert isinstance(app._driver, Terminal)
        self.app, self.terminal, self.pilot, self.rounds = app, app._driver, pilot, rounds

    def press(self, key: str) -> None:
        character = CHARACTERS.get(key, key if len(key) == 1 else None)
        self.app.post_message(events.Key(key, character))

    async def median(self, name: str, target: float, step: Callable[[int], object], wanted: str = "") -> Figure:
        times = []
        for number in range(self.rounds):
            await self.pilot.pause(0.1)
            times.append(await self.terminal.time(lambda n=number: step(n), wanted))  # type: ignore[misc]
        return _figure(name, times, target)

    async def views(self) -> AsyncIterator[Figure]:
        """Time the switch to each view. The first switch to a view is reported separately from the later ones."""
        first: list[Time] = []
        for view in TITLES:
            other = "logs" if view == "keys" else "keys"
            times: list[Time] = []
            for number in range(self.rounds + 1):
                for name in (other, view):
                    key, title = TITLES[name]
                    await self.pilot.pause(0.1)
                    if self.app.view_name != name:
                        took = await self.terminal.time(lambda key=key: self.press(key), f" {title}]")  # type: ignore[misc]
                (times if number else first).append(took)
            yield _figure(f"view switch, {other} to {view}", times, VIEW_SWITCH_MS)
        worst = max(first)
        yield Figure("view switch, the first time, slowest", worst[0], cpu_ms=worst[1])

    async def slowest_view(self) -> Figure:
        """Return the median CPU time of the switch that takes the most."""
        worst = max([each async for each in self.views() if each.target], key=lambda each: each.cpu_ms)
        return Figure(f"slowest {worst.name}: CPU", worst.cpu_ms, target=VIEW_SWITCH_MS)

    async def bar(self) -> list[Figure]:
        times = []
        for _ in range(self.rounds + 1):
            times.append(await self.terminal.time(lambda: self.press("colon"), "enter runs it"))
            await self.pilot.pause(0.1)
            self.press("escape")
            await self.pilot.pause(0.1)
        first, *again = times
        return [_figure("command bar", again, 30), Figure("command bar, the first time", first[0], cpu_ms=first[1])]

    async def filter(self) -> Figure:
        self.press("slash")
        await self.pilot.pause(0.1)
        times = []
        for number in range(self.rounds):
            self.app.main_widget(FilterLine, "#filter").value = "img-0"
            await self.pilot.pause(0.3)
            key = str(number % 10)
            times.append(await self.terminal.time(lambda key=key: self.press(key), f"/img-0{key}"))  # type: ignore[misc]
        await self.pilot.pause(0.1)
        self.press("escape")
        await self.pilot.pause(0.3)
        return _figure("filter keystroke on 100,000 keys", times, 30)

    async def under_load(self) -> list[Figure]:
        """Time key presses while 5,000 events arrive per second. Return the 95th percentile and the median."""
        going = True

        async def flood() -> None:
            number = 10_000_000
            while going:
                for _ in range(EVENTS_PER_S // 50):
                    number += 1
                    self.app.bridge.receive(KeyStored(_entry(number % KEYS, number)))
                await asyncio.sleep(0.02)

        task = asyncio.create_task(flood())
        times = []
        for _ in range(self.rounds * 20):
            times.append(await self.terminal.time(lambda: self.press("j"), UNICODE.cursor))
            await asyncio.sleep(0.02)
        going = False
        await task
        wall, cpu = ([each[kind] for each in times] for kind in (0, 1))
        worst = [statistics.quantiles(each, n=20)[18] for each in (wall, cpu)]
        return [
            Figure(f"key to painted, p95, {EVENTS_PER_S} events/s", worst[0], target=30, cpu_ms=worst[1]),
            _figure("  median", times, 0),
        ]


async def measure(rounds: int, *, only_slowest_view: bool) -> None:
    """Start the dashboard, load 100,000 keys, and print each figure as soon as it is measured."""
    os.environ.pop("NO_COLOR", "")
    os.environ |= {"TERM": "xterm-256color", "COLORTERM": "truecolor"}
    clock = SystemClock()
    app = DfsApp(Bridge(GeneratedSource(GeneratedCluster(keys_wanted=10, busy=False), clock), clock), UNICODE)
    app.driver_class = Terminal
    async with app.run_test(size=(120, 36), headless=False) as pilot:
        await pilot.pause(1.0)
        bench = Bench(app, pilot, rounds)
        loaded = loading(app.bridge)
        await pilot.pause(0.5)
        if only_slowest_view:
            show(await bench.slowest_view())
            return
        show(*loaded)
        async for figure in bench.views():
            show(figure)
        show(Figure("memory with 100,000 keys", resident_mib(), "MiB", 60))
        await bench.terminal.time(lambda: bench.press("4"))
        show(await bench.filter())
        # Call what the sort menu calls: the menu itself would swallow the key presses below.
        show(await bench.median("sort 100,000 keys", 0, lambda n: sort_keys(app, COLUMNS[1 + n % 2])))
        app.bridge.keys.set_order(Order(), 0.0)
        app.bridge.folders.flat = False
        app.draw()
        await pilot.pause(0.3)
        show(*await bench.under_load())
        show(*await bench.bar())
        show(Figure("memory at the end", resident_mib(), "MiB"))


def show(*figures: Figure) -> None:
    print(*figures, sep="\n", file=sys.__stdout__, flush=True)  # Textual captures sys.stdout while the app runs


def _entry(number: int, version: int) -> KeyEntry:
    return entry_of(f"photos/{number // 1000:03}/img-{number:06}.raw", version, number * 7, 0.0, 3)


def loading(bridge: Bridge) -> list[Figure]:
    """Time the loading of 100,000 keys in pages of 1,000, as a node lists them."""
    times = []
    for start in range(0, KEYS, 1000):
        page = tuple(_entry(number, number + 1) for number in range(start, start + 1000))
        started = time.perf_counter()
        bridge.receive(KeysListed(page, complete=False))
        bridge.pump()
        times.append(1000 * (time.perf_counter() - started))
    return [
        Figure("100,000 keys into the list", sum(times), target=150),
        Figure("  longest time that the screen was blocked", max(times), target=16),
    ]


def _figure(name: str, times: list[Time], target: float) -> Figure:
    wall, cpu = (statistics.median(each[kind] for each in times) for kind in (0, 1))
    return Figure(name, wall, target=target, cpu_ms=cpu)


def sort_keys(app: DfsApp, column: str) -> None:
    """Sort the flat list of all keys by `column`, and redraw."""
    app.bridge.folders.flat = True
    app.bridge.keys.set_order(Order(column), app.bridge.wall())
    app.draw()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("rounds", nargs="?", type=int, default=9)
    parser.add_argument("--slowest-view", action="store_true", help="measure only the slowest view switch")
    options = parser.parse_args()
    asyncio.run(measure(options.rounds, only_slowest_view=options.slowest_view))
