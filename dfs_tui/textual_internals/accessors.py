"""Read what Textual knows about a widget or a screen, but offers under no public name."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from textual.binding import Binding
from textual.screen import Screen
from textual.strip import Strip
from textual.widget import Widget

from dfs_tui.textual_internals.partial_repaint import PartialCompositor


def bindings_of(widget: Widget, key: str) -> Sequence[Binding]:
    """Return the widget's own bindings of `key`, including inherited ones."""
    return widget._bindings.key_to_bindings.get(key, ())


def painted_lines(screen: Screen[Any], lines: range) -> list[Iterable[Strip]]:
    """Return the pieces of these lines of `screen`, even if another screen covers it."""
    compositor = screen._compositor
    lines = range(lines.start, min(lines.stop, compositor.size.height))
    return compositor.whole_lines(lines) if isinstance(compositor, PartialCompositor) else []
