"""The main screen and a compositor that paint only what changed."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from textual._compositor import Compositor
from textual.geometry import Region, Size
from textual.reactive import Reactive
from textual.screen import Screen
from textual.strip import Strip
from textual.widget import Widget


class VisibleCompositor(Compositor):
    """A compositor that renders only the visible lines of widgets.

    Textual's own renders all lines of every widget, also of those that others cover completely.
    """

    def _get_renders(self, crop: Region | None = None) -> Iterable[tuple[Region, Region, list[Strip]]]:
        whole = self.size.region
        band = whole if crop is None else Region(0, crop.y, whole.width, crop.height).intersection(whole)
        covered = [0] * whole.height  # covered cells of each line, as bits; widgets come from front to back
        for widget, (place, clip) in self.visible_widgets.items():
            seen = clip.intersection(band)
            shown = place.intersection(seen)
            if not shown:
                continue
            cells = ((1 << shown.width) - 1) << shown.x
            if all(covered[y] & cells == cells for y in shown.line_range):
                continue
            for y in shown.line_range:
                covered[y] |= cells
            yield place, seen, widget.render_lines(shown.translate(-place.offset))


class MainScreen(Screen[None]):
    """The screen below all dialogs. After a change of focus, Textual's own screen repaints everything; this one, two
    widgets.
    """

    focused: Reactive[Widget | None] = Reactive(None, repaint=False)

    def __init__(self, main_list: Callable[[], Widget]) -> None:
        """`main_list`: finds the list of the view on screen."""
        super().__init__(id="_default")
        self._main_list = main_list
        self._compositor = VisibleCompositor()

    def _reset_focus(self, widget: Widget, avoiding: list[Widget] | None = None) -> None:
        """Called when the focused widget is hidden, as in a very small window. Textual may choose a hidden list."""
        if self.focused is widget:
            self.set_focus(self._main_list(), scroll_visible=False)

    def lay_out(self) -> None:
        """Lay out all widgets now, so that the next drawing has the right widths."""
        self._refresh_layout()

    def _screen_resized(self, size: Size) -> None:
        """Paint everything: if a window is smaller for a moment only, Textual leaves out what the terminal lost."""
        super()._screen_resized(size)
        if self.app._dom_ready:
            self.refresh(size.region)

    def _compositor_refresh(self) -> None:
        """Also paint changes that widgets have not announced yet, so that there is one painting instead of two."""
        self._compositor.update_widgets(set(self._compositor.visible_widgets))
        super()._compositor_refresh()
