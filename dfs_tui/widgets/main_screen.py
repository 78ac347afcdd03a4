"""The main screen and its compositor, both tuned to repaint as little as possible."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import cast

from textual import events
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
        self._filled_size: Size | None = None  # the size for which the widgets were filled; None before the first frame

    def on_screen_resume(self, event: events.ScreenResume) -> None:
        if self._filled_size is None:
            event.refresh_styles = False  # they have only just been computed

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
        with self.app.batch_update():  # delays painting until the caller has filled the widgets
            self._refresh_layout()

    def on_resize(self, event: events.Resize) -> None:
        """Fill the widgets for the new size, once Textual's handler has set the classes for that size."""
        if event.size != self.app.size:
            event.prevent_default()  # a layout for an outdated size posts this event again, and may do so forever
        elif self.app._dom_ready and event.size != self._filled_size:
            self.call_next(self._fill, event.size)

    def _fill(self, size: Size) -> None:
        self.lay_out()
        self._draw()
        self._filled_size = size
        self.refresh()

    def _screen_resized(self, size: Size) -> None:
        """Repaint the whole screen after a resize.

        If the window shrinks and quickly grows back, Textual alone would not redraw the part that was cut off.
        """
        super()._screen_resized(size)
        if self.app._dom_ready:
            self.refresh(size.region)

    def _compositor_refresh(self) -> None:
        """Repaint the screen, treating every visible widget as changed.

        This picks up changes that widgets have not reported yet, which would otherwise cause a second repaint. Until
        the widgets are filled for the first time, the splash screen stays instead.
        """
        if self._filled_size is not None:
            self._compositor.update_widgets(set(self._compositor.visible_widgets))
            super()._compositor_refresh()
