"""The base class of the dashboard's app."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from textual.app import App
from textual.filter import LineFilter
from textual.timer import Timer, TimerCallback

from dfs_tui.textual_internals import error_guards

error_guards.install()


class BaseApp(App[None]):
    """An app that takes further line filters, and survives errors. Textual would print them with local variables."""

    def add_line_filter(self, line_filter: LineFilter) -> None:
        """Pass every line through `line_filter` before it is written to the terminal."""
        self._filters.append(line_filter)

    def set_timer(
        self, delay: float, callback: TimerCallback | None = None, *, name: str | None = None, pause: bool = False
    ) -> Timer:
        """Call `callback` after `delay`. Textual drops a timer if the process is held up that long as it starts."""
        timer = super().set_timer(delay, callback, name=name, pause=pause)
        timer._skip = False
        return timer

    def report_error(self, error: Exception) -> None:
        """Report an unexpected error, after which the app continues."""
        raise NotImplementedError

    @contextmanager
    def containing_errors(self) -> Iterator[None]:
        """Report an error of the block, and continue after it."""
        try:
            yield
        except Exception as error:  # noqa: BLE001 - it is reported
            self._handle_exception(error)

    def _handle_exception(self, error: Exception) -> None:
        self.report_error(error)
        if self._exception is None:
            self._exception = error  # `run_test` raises it at its end, so that a test still fails
