"""The base class of the dashboard's app."""

from __future__ import annotations

from rich.segment import Segments
from textual.app import App
from textual.filter import LineFilter


class BaseApp(App[None]):
    """An app that takes further line filters, and prints no secrets when it crashes."""

    def add_line_filter(self, line_filter: LineFilter) -> None:
        """Pass every line through `line_filter` before it is written to the terminal."""
        self._filters.append(line_filter)

    def _fatal_error(self) -> None:
        """Print the traceback without local variables, which Textual would show and which may hold secrets or data."""
        from rich.traceback import Traceback

        self.bell()
        trace = Traceback(show_locals=False, width=None)
        self._exit_renderables.append(Segments(self.console.render(trace, self.console.options)))
        self._close_messages_no_wait()
