"""The main screen and its compositor, both tuned to repaint as little as possible."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import cast

from textual._compositor import Compositor
from textual.geometry import Region, Size
from textual.reactive import Reactive
from textual.screen import Screen
from textual.strip import Strip
from textual.widget import Widget


class VisibleCompositor(Compositor):
    """A compositor that skips widgets that are completely covered, and renders only the visible lines of the others.

    Textual's compositor renders every line of every widget, even if other widgets hide it.
    """

    def _get_renders(self, crop: Region | None = None) -> Iterable[tuple[Region, Region, list[Strip]]]:
        whole = self.size.region
        band = whole if crop is None else Region(0, crop.y, whole.width, crop.height).intersection(whole)
        covered = [0] * whole.height  # a bit mask of the covered cells per line; widgets come front to back
        for widget, (region, clip) in self.visible_widgets.items():
            seen = clip.intersection(band)
            shown = region.intersection(seen)
            if not shown:
                continue
            cells = ((1 << shown.width) - 1) << shown.x
            if all(covered[y] & cells == cells for y in shown.line_range):
                continue
            for y in shown.line_range:
                covered[y] |= cells
            yield region, seen, widget.render_lines(shown.translate(-region.offset))


class MainScreen(Screen[None]):
    """The screen behind all dialogs.

    When the focus changes, it repaints only the two widgets involved, whereas Textual's default screen repaints
    everything.
    """

    focused: Reactive[Widget | None] = Reactive(None, repaint=False)

    def __init__(self, main_list: Callable[[], Widget], draw: Callable[[], None]) -> None:
        """Create the screen. `main_list` returns the main table of the current view, and `draw` fills the widgets."""
        super().__init__(id="_default")
        self._main_list, self._draw = main_list, draw
        self._compositor = VisibleCompositor()

    def _reset_focus(self, widget: Widget, avoiding: list[Widget] | None = None) -> None:
        """Move the focus to the main list when the focused widget is hidden, as happens in a very small window.

        Textual's default could choose a list that is hidden too.
        """
        if self.focused is widget:
            self.set_focus(self._main_list(), scroll_visible=False)

    def lay_out(self) -> None:
        """Lay out all widgets immediately, so that the next redraw uses the correct widths."""
        for widget in self.walk_children(Widget):
            if widget._layout_required:  # Textual would drop the cached positions only once the widget is idle
                widget._clear_arrangement_cache()
                cast("Widget", widget.parent)._clear_arrangement_cache()
        self._refresh_layout()

    def on_resize(self) -> None:
        """Fill the widgets for the new size, once Textual's handler has set the classes for that size."""
        if self.app._dom_ready:
            self.call_next(self.lay_out)
            self.call_next(self._draw)

    def _screen_resized(self, size: Size) -> None:
        """Repaint the whole screen after a resize.

        If the window shrinks and quickly grows back, Textual alone would not redraw the part that was cut off.
        """
        super()._screen_resized(size)
        if self.app._dom_ready:
            self.refresh(size.region)

    def _compositor_refresh(self) -> None:
        """Repaint the screen, treating every visible widget as changed.

        This picks up changes that widgets have not reported yet, which would otherwise cause a second repaint.
        """
        self._compositor.update_widgets(set(self._compositor.visible_widgets))
        super()._compositor_refresh()
