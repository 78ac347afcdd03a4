"""Fixtures for the dashboard's tests, and patches that make Textual faster under test.

Tests wait for a condition, never for the CPU to become idle, which may not happen on a busy machine. Stylesheets are
parsed and matched once per process instead of once per app.
"""

import asyncio
import re
import time
from collections import defaultdict

import pytest
import pytest_asyncio
import textual.app
import textual.pilot
from textual.css import stylesheet
from textual.css.stylesheet import Stylesheet
from textual.pilot import Pilot, WaitForScreenTimeout
from textual.widget import Widget

from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")

TURNS = 40  # event loop iterations: enough for a key to pass from the driver to the app to a widget, and for the redraw
PAUSE_S = 0.002
VARIABLE = re.compile(r"\$([\w-]+)")


async def _run_briefly(min_sleep=0.0, max_sleep=0.0):
    """Let the app run briefly. Replaces Textual's `wait_for_idle`, which waits for an idle process."""
    for _ in range(TURNS):
        await asyncio.sleep(0)
    await asyncio.sleep(PAUSE_S)


def _is_idle(pump):
    """Return whether a Textual message pump has stopped, or has processed all its messages and waits for the next."""
    ready = pump._message_queue.ready_event
    return not pump.is_running or bool(ready._waiters and not ready.is_set())


def _all_idle(app):
    return all(map(_is_idle, (app, *app.screen.walk_children(with_self=True))))


async def _processed(pilot, timeout=30.0):
    """Wait until no widget has messages left to process. Returns False if the app has failed.

    This replaces `Pilot._wait_for_screen`, which sends an extra message to every widget and so makes these tests a
    third slower. It uses private attributes because Textual has no public way to check whether a widget is busy.
    """
    app, end, turns = pilot.app, time.monotonic() + timeout, 0
    while not _all_idle(app):
        if app.return_code:  # the app has crashed
            return False
        if time.monotonic() > end:
            raise WaitForScreenTimeout("widgets still have messages to process")
        turns += 1
        await asyncio.sleep(0 if turns < TURNS else PAUSE_S)
    return True


_pause = Pilot.pause


async def _pause_until_laid_out(pilot, delay=None):
    """Pause like `Pilot.pause`, but do not return between a change of a widget and the layout that follows it.

    A node's reply can arrive at the very end of a pause. A test would then read the new text at the old size of its
    widget, cut off.
    """
    await _pause(pilot, delay)
    while not _all_idle(pilot.app) and await _processed(pilot):
        pilot.app.screen._on_timer_update()


_parse, _parsed = stylesheet.parse, {}


def _parse_once(scope, css, read_from, variable_tokens, **named):
    """Parse a stylesheet, with a cache that all apps share. This is safe because parsed rules are never modified."""
    used = ((name, tuple(variable_tokens.get(name, ()))) for name in set(VARIABLE.findall(css)))
    key = (scope, css, read_from, frozenset(used), *named.values())
    if key not in _parsed:
        _parsed[key] = list(_parse(scope, css, read_from, variable_tokens=variable_tokens, **named))
    return _parsed[key]


_apply = Stylesheet.apply
_sheets: dict[tuple[int, ...], int] = {}  # numbers each set of rules, by their ids; `_parsed` keeps the rules alive


class RuleCache(dict):
    """Textual's style cache for one kind of DOM node. `get` returns the cached rules whatever the key."""

    def get(self, *_):
        return next(iter(self.values()), None)


_applied = defaultdict(RuleCache)


def _selector_state(node):
    """Return everything about a DOM node that a selector can match, except its position among its siblings."""
    if not isinstance(node, Widget):
        return type(node), node.id, node.classes
    return type(node), node.id, node.classes, node.mouse_hover, node.has_focus, node.is_disabled, node.can_focus


def _apply_once(sheet, node, *, animate=False, cache=None):
    """Apply a stylesheet with a cache that all apps share. Matching rules to widgets took a fifth of the tests'
    time.
    """
    rules, path = sheet.rules_map, node.css_path_nodes
    if vars(sheet).get("numbered") is not rules:  # Textual rebuilds `rules_map` when a rule changes
        sheet.numbered, sheet.number = rules, _sheets.setdefault(tuple(map(id, sheet.rules)), len(_sheets))
    key = (sheet.number, path[0].pseudo_classes, *map(_selector_state, path))
    _apply(sheet, node, animate=animate, cache=_applied[key])


@pytest.fixture(autouse=True)
def _quick_dashboards(monkeypatch):
    monkeypatch.setattr(textual.app, "wait_for_idle", _run_briefly)
    monkeypatch.setattr(textual.pilot, "wait_for_idle", _run_briefly)
    monkeypatch.setattr(Pilot, "_wait_for_screen", _processed)
    monkeypatch.setattr(Pilot, "pause", _pause_until_laid_out)
    monkeypatch.setattr(stylesheet, "parse", _parse_once)
    monkeypatch.setattr(Stylesheet, "apply", _apply_once)


@pytest_asyncio.fixture
async def drive():
    """Yield a dashboard on a generated cluster, with the default settings that most tests use."""
    from tests.tui.app_driver import dashboard  # imported late, since it loads the whole dashboard

    async with dashboard() as found:
        yield found
