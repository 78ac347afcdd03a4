"""A Textual driver for a dashboard in a browser window, which ends the dashboard when the window is closed.

Standard input and output are pipes to the web server. When they are closed, Textual's own driver keeps running or fails
while drawing. It also takes over signals and then leaves them unhandled.
"""

from __future__ import annotations

import asyncio
import os
import signal
from functools import partial
from typing import Any

from textual.app import App

from dfs_tui.startup.shutdown import hang_up
from dfs_tui.textual_internals.drivers import PipeDriver
from dfs_tui.widgets.screen_diff import ScreenDiff

REPLACED_SIGNALS = (signal.SIGINT, signal.SIGTERM)  # signals whose handlers Textual replaces


class BrowserDriver(PipeDriver):
    """A Textual web driver that shuts the dashboard down when a pipe to the web server closes.

    Unlike Textual's own driver, it leaves the dashboard's signal handlers in place.
    """

    def __init__(self, app: App[object], **options: Any) -> None:
        super().__init__(app, **options)
        self.write_with(partial(self._send, self.fileno))
        self._gone = False
        self.screen_diff = getattr(app, "screen_diff", ScreenDiff())

    def write(self, data: str) -> None:
        """Send `data` to the browser window, leaving out the cells that are already on the screen."""
        super().write(self.screen_diff.diff(data))

    def start_application_mode(self) -> None:
        before = {number: signal.getsignal(number) for number in REPLACED_SIGNALS}
        super().start_application_mode()
        for number, handler in before.items():
            asyncio.get_running_loop().remove_signal_handler(number)
            signal.signal(number, handler)

    def run_input_thread(self) -> None:
        super().run_input_thread()
        if not self.exit_event.is_set():
            hang_up()

    def _send(self, file: int, data: bytes) -> int:
        rest = memoryview(data)
        while rest and not self._gone:
            try:
                rest = rest[os.write(file, rest) :]
            except OSError:
                self._gone = True
                hang_up()
        return len(data)
