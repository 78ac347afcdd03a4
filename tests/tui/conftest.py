"""Fixtures for the dashboard's tests, and patches that make Textual faster under test.

Stylesheets are parsed and matched once per process instead of once per app.
"""

import re
from collections import defaultdict
from contextlib import nullcontext

import pytest
import pytest_asyncio
from textual.css import stylesheet
from textual.css.stylesheet import Stylesheet
from textual.widget import Widget

from tests.tui.virtual_pilot import virtual_pilot
from tests.world import own_world, world, world_of_file

__all__ = ("own_world", "world", "world_of_file")

VARIABLE = re.compile(r"\$([\w-]+)")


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
def _quick_dashboards(request, monkeypatch):
    monkeypatch.setattr(stylesheet, "parse", _parse_once)
    monkeypatch.setattr(Stylesheet, "apply", _apply_once)
    with nullcontext() if request.node.get_closest_marker("real_time") else virtual_pilot():
        yield


@pytest_asyncio.fixture
async def drive():
    """Yield a dashboard on a generated cluster, with the default settings that most tests use."""
    from tests.tui.app_driver import dashboard  # imported late, since it loads the whole dashboard

    async with dashboard() as found:
        yield found
