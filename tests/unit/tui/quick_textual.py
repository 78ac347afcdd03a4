"""Caches that make Textual faster where a process runs hundreds of apps. They do not change what an app does."""

import re
from functools import cache

from textual import _callback
from textual.cache import FIFOCache
from textual.css import stylesheet
from textual.css.stylesheet import Stylesheet
from textual.message_pump import MessagePump
from textual.strip import Strip
from textual.widget import Widget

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
_matched = {}  # the rules and `_FLAGS` of each kind of DOM node
_FLAGS = ("_has_hover_style", "_has_focus_within", "_has_order_style", "_has_odd_or_even")


def _selector_state(node):
    """Return everything about a DOM node that a selector can match, except its position among its siblings."""
    if not isinstance(node, Widget):
        return type(node), node.id, node.classes
    return type(node), node.id, node.classes, node.mouse_hover, node.has_focus, node.is_disabled, node.can_focus


def _apply_once(sheet, node, *, animate=False, cache=None):
    """Apply a stylesheet, matching its rules only once for each kind of node."""
    rules, path = sheet.rules_map, node.css_path_nodes
    if vars(sheet).get("numbered") is not rules:  # Textual rebuilds `rules_map` when a rule changes
        sheet.numbered, sheet.number = rules, _sheets.setdefault(tuple(map(id, sheet.rules)), len(_sheets))
    key = (sheet.number, frozenset(path[0].get_pseudo_classes()), *map(_selector_state, path))
    if key not in _matched:
        _apply(sheet, node, animate=animate, cache=(found := {}))
        if found:  # empty if the rules depend on more than the key
            _matched[key] = found.popitem()[1], {flag: getattr(node, flag) for flag in _FLAGS}
        return
    matched, flags = _matched[key]
    vars(node).update(flags)
    if node.styles.base._rules == matched:
        node.notify_style_update()
    else:
        sheet.replace_rules(node, matched, animate=animate)
    sheet._process_component_classes(node)


_dispatch_methods = MessagePump._get_dispatch_methods


@cache
def _handlers(receiver, name, message):
    """Return the classes and methods that handle a type of message, or None if one is marked with `@on`."""
    if any(kind in vars(base).get("_decorated_handlers", ()) for base in receiver.__mro__ for kind in message.__mro__):
        return None
    return [(base, each) for base in receiver.__mro__ for each in (f"_{name}", name) if each in vars(base)]


def _cached_dispatch_methods(pump, name, message):
    if (handlers := _handlers(type(pump), name, type(message))) is None:
        yield from _dispatch_methods(pump, name, message)
        return
    last = None
    for base, each in handlers:
        if message._no_default_action:
            return
        if base is not last and not getattr(method := vars(base)[each], "_textual_on", None):
            yield base, method.__get__(pump, base)
        last = base


def _strip_without_caches(strip, segments, cell_length=None):
    strip._segments, strip._cell_length = list(segments), cell_length
    strip._render_cache = strip._link_ids = strip._cell_count = None


def _cache_of_strip(strip, name):
    """Create one of the seven caches of a strip when it is first used."""
    if not name.endswith("_cache"):
        raise AttributeError(name)
    setattr(strip, name, made := FIFOCache(16))
    return made


_count_parameters = _callback._count_parameters
_counted = {}


def _count_once(function):
    """Count the parameters of a callback. Textual inspects the function of a `partial` at each call."""
    if not hasattr(function, "__code__") or hasattr(function, "__wrapped__"):
        return _count_parameters(function)
    key = (function.__code__, type(function))
    if key not in _counted:
        _counted[key] = _count_parameters(function)
    return _counted[key]


def install():
    """Make Textual use these caches for the rest of the process."""
    stylesheet.parse, Stylesheet.apply = _parse_once, _apply_once
    MessagePump._get_dispatch_methods = _cached_dispatch_methods
    Strip.__init__, Strip.__getattr__ = _strip_without_caches, _cache_of_strip
    _callback._count_parameters = _count_once
