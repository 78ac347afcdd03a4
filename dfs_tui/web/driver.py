"""A driver for Textual in a browser window that ends when the window is closed.

Standard input and output are pipes to the server. Textual's own driver continues or fails while drawing when they are
closed, and it takes over signals that nobody handles then.
"""

from __future__ import annotations

import asyncio
import os
import signal
from functools import partial
from typing import Any

from textual.app import App
from textual.drivers.web_driver import WebDriver

from dfs_tui.startup.shutdown import hang_up
from dfs_tui.widgets.screen_diff import ScreenDiff

TAKEN = (signal.SIGINT, signal.SIGTERM)  # signals that Textual takes over


class BrowserDriver(WebDriver):
    """Restores the signal handlers that were set before it started."""

    def __init__(self, app: App[object], **options: Any) -> None:
        super().__init__(app, **options)
        self._write = partial(self._send, self.fileno)
        self._gone = False
        self.painting = getattr(app, "painting", ScreenDiff())

    def write(self, data: str) -> None:
        """Write what the window does not show yet."""
        super().write(self.painting.sent(data))

    def start_application_mode(self) -> None:
        before = {number: signal.getsignal(number) for number in TAKEN}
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
