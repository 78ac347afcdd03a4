"""Read what Textual knows about a widget or a screen, but offers under no public name."""

from __future__ import annotations

from collections.abc import Sequence

from textual.binding import Binding
from textual.screen import Screen
from textual.strip import Strip
from textual.widget import Widget


def bindings_of(widget: Widget, key: str) -> Sequence[Binding]:
    """Return the widget's own bindings of `key`, including inherited ones."""
    return widget._bindings.key_to_bindings.get(key, ())


def painted_lines(screen: Screen[object]) -> list[Strip]:
    """Return the lines of `screen`, even if another screen covers it."""
    return screen._compositor.render_strips()
