"""The base class of the dashboard's dialogs."""

from __future__ import annotations

from typing import Any, TypeVar

from textual import events, on
from textual.geometry import Region, Size
from textual.screen import ModalScreen

from dfs_tui.textual_internals.partial_repaint import HeldRepaints, PartialCompositor

Result = TypeVar("Result")


class BaseModalScreen(HeldRepaints, ModalScreen[Result]):
    """A modal screen that is laid out and painted only once when it opens."""

    def __init__(self) -> None:
        super().__init__()
        self._compositor = PartialCompositor()
        self._was_sized = False
        self.holds_repaints = True  # until it has been painted

    def refresh(self, *regions: Region, **options: bool) -> Any:
        """A new layout repaints the widgets that have moved, and need not repaint all that lies behind them."""
        if options.get("layout"):
            options["repaint"] = False
        return super().refresh(*regions, **options)

    def on_screen_resume(self, event: events.ScreenResume) -> None:
        """When it opens, its styles have just been computed, and Textual's handler lays out and paints all of it."""
        if self.holds_repaints:
            event.refresh_styles = False
            self.call_next(setattr, self, "holds_repaints", False)

    @on(events.Resize)
    def skip_first_resize(self, event: events.Resize) -> None:
        """Ignore the event of the first layout, for which Textual would lay out the screens behind it again."""
        if not self._was_sized:
            self._was_sized = True
            if event.size == self.app.size:
                event.stop()
                event.prevent_default()

    def _screen_resized(self, size: Size) -> None:
        if self._compositor.size != size:
            super()._screen_resized(size)
