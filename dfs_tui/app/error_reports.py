"""Report a bug of the dashboard in one line, and save its traceback."""

from __future__ import annotations

import os
import tempfile
import traceback

from dfs_core import __version__
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level


class ErrorReports(Controller):
    """The controller for unexpected exceptions. Their text may hold secrets, so only a private file gets it."""

    def prepare(self) -> None:
        self.lines: dict[str, str] = {}  # the message for each error, by its origin
        self._shown_after: dict[str, float] = {}  # by origin, the time of the last key before the message was shown

    def report(self, error: Exception) -> None:
        """Tell the user about `error`. One that recurs in each frame is saved once, and shown once for each key."""
        origin = origin_of(error)
        if self._shown_after.get(origin) == self.app.last_key_at:
            return
        self._shown_after[origin] = self.app.last_key_at
        if origin not in self.lines:
            self.lines[origin] = _save(error)
            # Not through the bridge's events, because applying those may be what fails.
            self.bridge.log.add([Noted(Level.ERROR, self.lines[origin])], self.bridge.wall())
        self.app.call_later(self._show, self.lines[origin])

    def _show(self, line: str) -> None:
        if self.app.is_drawn:
            self.app.status.notices.show(Noted(Level.ERROR, line), self.bridge.now())
            self.app.status.draw_message()


def origin_of(error: BaseException) -> str:
    """Return the type of `error` and the last lines that led to it, which tell one bug from another."""
    places = [f"{frame.f_code.co_filename}:{line}" for frame, line in traceback.walk_tb(error.__traceback__)]
    return " ".join([type(error).__name__, *places[-2:]])


def _save(error: Exception) -> str:
    """Write the traceback to a new file, and return the message for the user."""
    try:
        number, path = tempfile.mkstemp(prefix="dfs-error-", suffix=".txt")
        with os.fdopen(number, "w", encoding="utf-8", errors="backslashreplace") as file:
            print(f"dfs-tui {__version__}", file=file)
            traceback.print_exception(error, file=file)
    except OSError as failure:
        return f"Internal error ({type(error).__name__}); its traceback could not be saved: {failure.strerror}"
    return f"Internal error; please report the traceback in {path}"
