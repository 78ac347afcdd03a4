"""Suspend the dashboard, so that a command or a plain text can use the terminal."""

from __future__ import annotations

import asyncio
import os
import select
import signal
import sys
import termios
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from typing import Any

from textual.app import App

_POLL_S = 0.05
_ENTER_ALTERNATE_SCREEN = "\x1b[?1049h\x1b[H\x1b[2J\x1b[?7h"
_LEAVE_ALTERNATE_SCREEN = "\x1b[2J\x1b[?1049l"


class LentTerminal:
    """The terminal while the dashboard is suspended."""

    def __init__(self) -> None:
        self.is_interrupted = False

    def interrupt(self, *_: object) -> None:
        self.is_interrupted = True

    def write(self, text: str) -> None:
        with suppress(OSError):  # the terminal is gone
            print(text, end="", file=sys.__stderr__, flush=True)

    def discard_input(self) -> None:
        """Drop what a command has left unread. The rest of a pasted secret must not become keys of the dashboard."""
        self.is_interrupted = False
        with suppress(termios.error, OSError):
            termios.tcflush(sys.stdin, termios.TCIFLUSH)

    async def wait_for_enter(self) -> None:
        """Wait for ctrl+c or a line of input, which is discarded.

        The input is polled, because the event loop of macOS cannot wait for /dev/tty.
        """
        while not self.is_interrupted:
            if select.select([sys.stdin], [], [], 0)[0]:
                with suppress(OSError):
                    os.read(sys.stdin.fileno(), 4096)
                return
            await asyncio.sleep(_POLL_S)


@contextmanager
def lent_terminal(app: App[Any], *, has_secrets: bool = False) -> Iterator[LentTerminal]:
    """Suspend `app` for the `with` block. Meanwhile, ctrl+c does not end it.

    With `has_secrets`, the block uses the alternate screen, so that nothing stays in the scrollback.
    """
    terminal = LentTerminal()
    suspension = ExitStack()
    try:
        suspension.enter_context(app.batch_update())
        suspension.enter_context(app.suspend())
        before = signal.signal(signal.SIGINT, terminal.interrupt)  # not SIG_IGN, which a program would inherit
        suspension.callback(signal.signal, signal.SIGINT, before)
        if has_secrets:
            terminal.write(_ENTER_ALTERNATE_SCREEN)
            suspension.callback(terminal.write, _LEAVE_ALTERNATE_SCREEN)
        yield terminal
    finally:
        suspension.close()  # Textual would not resume if it saw an exception
