"""A terminal driver for Textual that blocks until a key is pressed.

Textual's own looks for a key ten times a second, which is a fifth of the processor time of an idle dashboard. Only
after a lone escape does the driver wait for a tenth of a second: it may be the first byte of a longer key.

The dashboard ends when its terminal is gone. Textual would continue without it, or block for ever once its output
buffer is full.
"""

from __future__ import annotations

import os
import selectors
import signal
import time
from codecs import getincrementaldecoder
from collections.abc import Callable
from functools import partial
from typing import IO, Any

from textual._xterm_parser import XTermParser
from textual.app import App
from textual.drivers.linux_driver import LinuxDriver

from dfs_tui.startup.shutdown import hang_up
from dfs_tui.startup.terminal_capabilities import Capabilities
from dfs_tui.widgets.screen_diff import ScreenDiff

LOOK_S = 0.1  # the longest pause within a key sequence
READ_BYTES = 4096
STOP_S = 0.05


class TerminalOutput:
    """The terminal's output. After the terminal is gone, writes are ignored and `hang_up` has been called."""

    def __init__(self, file: IO[str]) -> None:
        self._file = file
        self._gone = False

    def write(self, text: str) -> int:
        self._do(partial(self._file.write, text))
        return len(text)

    def flush(self) -> None:
        self._do(self._file.flush)

    def fileno(self) -> int:
        return self._file.fileno()

    def _do(self, action: Callable[[], object]) -> None:
        if self._gone:
            return
        try:
            action()
        except OSError:
            self._gone = True
            hang_up()


class BlockingDriver(LinuxDriver):
    """Ends as fast as Textual's own driver: `disable_input` wakes the input thread.

    `capabilities`: asks the terminal which pictures it can draw; None: it gets none.
    """

    capabilities: Capabilities | None = None

    def __init__(self, app: App[object], **options: Any) -> None:
        super().__init__(app, **options)
        self.painting = getattr(app, "painting", ScreenDiff())
        assert self._file is not None
        self._file = TerminalOutput(self._file)  # type: ignore[assignment]
        self._ended, self._end = os.pipe()  # becomes readable when the thread must end

    def _sigtstp_application(self, *_: object) -> None:
        """Stop the whole job, as a terminal does for ctrl+z: `make run` would otherwise keep the terminal.

        Textual sends SIGSTOP to this process alone. The kernel ignores SIGTSTP where no shell could continue the job.
        """
        if self._auto_restart:
            self.suspend_application_mode()
            self._must_signal_resume = True
        signal.signal(signal.SIGTSTP, signal.SIG_DFL)
        signal.signal(signal.SIGCONT, signal.SIG_DFL)
        try:
            os.kill(0, signal.SIGTSTP)
            time.sleep(STOP_S)  # another thread may take the signal
        finally:
            signal.signal(signal.SIGTSTP, self._sigtstp_application)
            signal.signal(signal.SIGCONT, self._sigcont_application)
        self._sigcont_application()

    def write(self, data: str) -> None:
        """Write to the terminal what it does not show yet, with pictures as it understands them."""
        data = self.painting.sent(data)
        if self.capabilities is not None and self.capabilities.known is not None:
            data = self.capabilities.known.drawn(data)
        super().write(data)

    def start_application_mode(self) -> None:
        super().start_application_mode()  # type: ignore[no-untyped-call]
        if self.capabilities is not None:
            self.capabilities.write = self.write

    def stop_application_mode(self) -> None:
        if self.capabilities is not None:
            self.capabilities.write = None
            if self.capabilities.known is not None:
                self.write(self.capabilities.known.cleared())
        super().stop_application_mode()

    def disable_input(self) -> None:
        os.write(self._end, b"\0")
        try:
            super().disable_input()
        finally:
            os.read(self._ended, 1)

    def run_input_thread(self) -> None:
        """Pass on keys, pastes and clicks until the input is disabled or the terminal is gone."""
        parser = XTermParser(self._debug)
        decode = getincrementaldecoder("utf-8")("replace").decode  # a terminal may send Latin-1
        answers = self.capabilities or Capabilities("blocks", {})

        def feed(text: str) -> None:
            if text:  # empty within a character; the parser would take it for the end
                for event in parser.feed(text):
                    self.process_message(event)

        with selectors.DefaultSelector() as selector:
            selector.register(self.fileno, selectors.EVENT_READ)
            selector.register(self._ended, selectors.EVENT_READ)
            while not self.exit_event.is_set():
                ready = selector.select(None if parser._timeout_time is None and not answers.holds else LOOK_S)
                if any(key.fd == self.fileno for key, _ in ready):
                    try:
                        data = os.read(self.fileno, READ_BYTES)
                    except OSError:
                        data = b""
                    if not data:
                        hang_up()
                        return
                    feed(answers.heard(decode(data)) if answers.listens else decode(data))
                elif answers.holds:
                    feed(answers.release())
                for event in parser.tick():
                    self.process_message(event)
