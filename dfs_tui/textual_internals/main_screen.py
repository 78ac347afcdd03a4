"""The main screen, which can be laid out at once, and shows nothing before its widgets are filled."""

from __future__ import annotations

from collections.abc import Callable
from typing import cast

from textual import events
from textual.geometry import Size
from textual.reactive import Reactive
from textual.screen import Screen
from textual.widget import Widget

from dfs_tui.textual_internals.partial_repaint import HeldRepaints, PartialCompositor


class MainScreen(HeldRepaints, Screen[None]):
    """The screen behind all dialogs.

    When the focus changes, it repaints only the two widgets involved, whereas Textual's default screen repaints
    everything.
    """

    focused: Reactive[Widget | None] = Reactive(None, repaint=False)

    def __init__(self, main_list: Callable[[], Widget], draw: Callable[[], None]) -> None:
        """Create the screen. `main_list` returns the main table of the current view, and `draw` fills the widgets."""
        super().__init__(id="_default")
        self._compositor = PartialCompositor()
        self._main_list, self._draw = main_list, draw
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
        """Repaint the screen. Until the widgets are filled for the first time, the splash screen stays instead."""
        if self._filled_size is not None:
            super()._compositor_refresh()
