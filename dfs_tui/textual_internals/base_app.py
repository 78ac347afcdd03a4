"""The base class of the dashboard's app."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from rich.segment import Segments
from textual.app import App
from textual.filter import LineFilter

from dfs_tui.textual_internals import error_guards

error_guards.install()


class BaseApp(App[None]):
    """An app that takes further line filters, survives errors, and prints no secrets if it cannot."""

    def add_line_filter(self, line_filter: LineFilter) -> None:
        """Pass every line through `line_filter` before it is written to the terminal."""
        self._filters.append(line_filter)

    def recover_from(self, error: Exception) -> bool:
        """Report an unexpected error, and return whether the app can continue."""
        raise NotImplementedError

    @contextmanager
    def containing_errors(self) -> Iterator[None]:
        """Report an error of the block, and continue after it."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - it is reported
            self._handle_exception(error)

    def _handle_exception(self, error: Exception) -> None:
        if not self.recover_from(error):
            super()._handle_exception(error)
        elif self._exception is None:
            self._exception = error  # `run_test` raises it at its end, so that a test still fails

    def _fatal_error(self) -> None:
        """Print the traceback without local variables, which Textual would show and which may hold secrets or data."""
        from rich.traceback import Traceback

        self.bell()
        trace = Traceback(show_locals=False, width=None)
        self._exit_renderables.append(Segments(self.console.render(trace, self.console.options)))
        self._close_messages_no_wait()
