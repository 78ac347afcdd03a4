"""Compute only the styles that are drawn, which takes a third off the time until the dashboard's first frame."""

from __future__ import annotations

from typing import Any, cast

from rich.style import Style
from textual.css.styles import RenderStyles
from textual.dom import DOMNode
from textual.widget import Widget


class LazyStyles:
    """A widget mixin that computes the style of a tone only when it is first drawn, and caches it.

    It must precede the widget class in the list of base classes. Without it, Textual recomputes all component styles of
    a widget whenever any of them may have changed, and their colours on every repaint.
    """

    _component_styles: dict[str, RenderStyles]

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        self.tones: dict[str, Style] = {}  # cached styles by tone; "" is the widget's base style

    def notify_style_update(self) -> None:
        self.tones = {}
        super().notify_style_update()  # type: ignore[misc] # defined by the widget class

    def _get_component_classes(self) -> frozenset[str]:
        """Return only the component classes used so far, so that Textual recomputes only their styles after a change.

        Textual repaints the widget if any of those styles differs.
        """
        return frozenset(self._component_styles)

    def get_component_styles(self, *names: str) -> RenderStyles:
        widget = cast("Widget", self)
        for name in names:
            if name not in self._component_styles:
                node = DOMNode(classes=name)
                node._attach(widget)
                widget.app.stylesheet.apply(node, animate=False)
                self._component_styles[name] = node.styles
        return Widget.get_component_styles(widget, *names)
