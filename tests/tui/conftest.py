"""Tests of the dashboard wait for what they look for, never for a processor that has nothing else to do."""

import asyncio
import re
import time
from collections import defaultdict

import pytest
import pytest_asyncio
import textual.app
import textual.pilot
import uvloop
from textual.css import stylesheet
from textual.css.stylesheet import Stylesheet
from textual.pilot import Pilot, WaitForScreenTimeout
from textual.widget import Widget

from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")

TURNS = 40  # of the loop: a key goes from the driver to the app, from there to a widget, and a redraw follows
BREATH_S = 0.002
VARIABLE = re.compile(r"\$([\w-]+)")


def pytest_asyncio_loop_factories():
    """A tenth quicker than the plain loop, which the dashboard has in a terminal: tests/process starts it there."""
    return {"uvloop": uvloop.new_event_loop}


async def _give_way(min_sleep=0.0, max_sleep=0.0):
    """Let the app go on. The toolkit's own waits until the process is idle, which on a busy machine it never is."""
    for _ in range(TURNS):
        await asyncio.sleep(0)
    await asyncio.sleep(BREATH_S)


def _rests(pump):
    """Has it processed every message, and waits for the next?"""
    ready = pump._message_queue.ready_event
    return not pump.is_running or bool(ready._waiters and not ready.is_set())


async def _processed(pilot, timeout=30.0):
    """Wait until no widget has a message left.

    The toolkit's own sends one more message to every widget and waits for them all, which makes all tests here a third
    slower. So this one uses private names: nothing public tells whether a widget is still at work.
    """
    app, end, turns = pilot.app, time.monotonic() + timeout, 0
    while not all(map(_rests, (app, *app.screen.walk_children(with_self=True)))):
        if app.return_code:  # it failed
            return False
        if time.monotonic() > end:
            raise WaitForScreenTimeout("widgets still have messages to process")
        turns += 1
        await asyncio.sleep(0 if turns < TURNS else BREATH_S)
    return True


_parse, _parsed = stylesheet.parse, {}


def _parse_once(scope, css, read_from, variable_tokens, **named):
    """What was parsed for one dashboard is good for the next: nothing changes a rule."""
    used = ((name, tuple(variable_tokens.get(name, ()))) for name in set(VARIABLE.findall(css)))
    key = (scope, css, read_from, frozenset(used), *named.values())
    if key not in _parsed:
        _parsed[key] = list(_parse(scope, css, read_from, variable_tokens=variable_tokens, **named))
    return _parsed[key]


_apply = Stylesheet.apply
_sheets: dict[tuple[int, ...], int] = {}  # number by the rules, which _parsed keeps


class Known(dict):
    """The rules for one kind of node, whatever they are asked for by."""

    def get(self, *_):
        return next(iter(self.values()), None)


_applied = defaultdict(Known)


def _described(node):
    """All that a selector may ask about a node, except its place among its siblings."""
    if not isinstance(node, Widget):
        return type(node), node.id, node.classes
    return type(node), node.id, node.classes, node.mouse_hover, node.has_focus, node.is_disabled, node.can_focus


def _apply_once(sheet, node, *, animate=False, cache=None):
    """The next dashboard has the same widgets, and finding the rules for each took a fifth of the time."""
    rules, path = sheet.rules_map, node.css_path_nodes
    if vars(sheet).get("numbered") is not rules:  # it is made anew when a rule has changed
        sheet.numbered, sheet.number = rules, _sheets.setdefault(tuple(map(id, sheet.rules)), len(_sheets))
    key = (sheet.number, path[0].pseudo_classes, *map(_described, path))
    _apply(sheet, node, animate=animate, cache=_applied[key])


@pytest.fixture(autouse=True)
def _quick_dashboards(monkeypatch):
    monkeypatch.setattr(textual.app, "wait_for_idle", _give_way)
    monkeypatch.setattr(textual.pilot, "wait_for_idle", _give_way)
    monkeypatch.setattr(Pilot, "_wait_for_screen", _processed)
    monkeypatch.setattr(stylesheet, "parse", _parse_once)
    monkeypatch.setattr(Stylesheet, "apply", _apply_once)


@pytest_asyncio.fixture
async def drive():
    """A dashboard of a generated cluster as most tests need it."""
    from tests.tui.app_driver import dashboard  # it loads the whole dashboard

    async with dashboard() as found:
        yield found
