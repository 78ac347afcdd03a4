"""Textual's drivers and its parser of key sequences, with public names for the parts that the dashboard replaces."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Callable
from functools import partial
from typing import IO

from textual._xterm_parser import XTermParser
from textual.drivers.linux_driver import LinuxDriver
from textual.drivers.web_driver import WebDriver

STOP_S = 0.05


class KeyParser(XTermParser):
    """The parser that turns a terminal's input into events."""

    @property
    def is_within_sequence(self) -> bool:
        """Whether the last input may be the start of a longer sequence, so that `tick` must be called soon."""
        return self._timeout_time is not None


class TerminalDriver(LinuxDriver):
    """A driver for terminals that suspends the process group on ctrl+z, and takes its size from the terminal."""

    @property
    def output(self) -> IO[str]:
        """The file through which the driver writes to the terminal."""
        assert self._file is not None
        return self._file

    @output.setter
    def output(self, file: IO[str]) -> None:
        self._file = file  # type: ignore[assignment]

    def call_in_loop(self, call: Callable[..., object], *arguments: object) -> None:
        """Schedule a call in the app's event loop, from any thread."""
        self._loop.call_soon_threadsafe(call, *arguments)

    def start_application_mode(self) -> None:
        """Set up the terminal, and move Textual's handler for resizes from the signal into the event loop.

        A second signal can interrupt that handler after it has read the size. The older size would then arrive last.
        """
        before = signal.getsignal(signal.SIGWINCH)
        super().start_application_mode()  # type: ignore[no-untyped-call]
        send_size = signal.getsignal(signal.SIGWINCH)
        if send_size is not before and callable(send_size):  # Textual installs none in a background job
            signal.signal(signal.SIGWINCH, partial(self.call_in_loop, send_size))

    def _get_terminal_size(self) -> tuple[int, int]:
        """Query the terminal for its size. Textual would prefer COLUMNS and LINES, which may be out of date."""
        try:
            width, height = os.get_terminal_size(self.fileno)
        except OSError:
            width = height = 0
        return (width, height) if width and height else super()._get_terminal_size()

    def _sigtstp_application(self, *_: object) -> None:
        """Suspend the whole process group, as a terminal does on ctrl+z.

        Textual sends SIGSTOP to this process only, so a parent such as `make run` would keep the terminal. SIGTSTP is
        also safer: the kernel ignores it if there is no shell that could resume the job.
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


class PipeDriver(WebDriver):
    """A driver for the web server's pipes whose way of writing can be replaced."""

    def write_with(self, write: Callable[[bytes], int]) -> None:
        self._write = write  # type: ignore[assignment]
