"""Show a text outside the dashboard's frames, so that the user can select it in one piece.

The dashboard positions each line itself, so a terminal copies a text of several lines with line breaks and frames. Only
a text that the terminal has wrapped is copied as one line.
"""

from __future__ import annotations

import asyncio
import os
import select
import signal
import sys
import threading
from contextlib import suppress
from typing import Any

from textual.app import App

from dfs_tui.widgets.format import printable

# The alternate screen keeps the text, which may be a secret, out of the terminal's scrollback.
_ENTER, _LEAVE = "\x1b[?1049h\x1b[H\x1b[2J\x1b[?7h", "\x1b[2J\x1b[?1049l"
_POLL_S = 0.05


async def show_plain_text(app: App[Any], text: str) -> None:
    """Suspend `app`, and show `text` until the user presses enter or ctrl+c."""
    ended = threading.Event()
    with app.batch_update(), app.suspend():
        before = signal.signal(signal.SIGINT, lambda *_: ended.set())
        try:
            _write(f"{_ENTER}{printable(text)}\n\nSelect and copy the text, then press enter to go back. ")
            await _read_line(ended)
        finally:
            signal.signal(signal.SIGINT, before)
            _write(_LEAVE)


async def _read_line(ended: threading.Event) -> None:
    """Wait for a line of input and discard it, unless `ended` is set first.

    The input is polled, because the event loop of macOS cannot wait for /dev/tty.
    """
    while not ended.is_set():
        if select.select([sys.stdin], [], [], 0)[0]:
            with suppress(OSError):
                os.read(sys.stdin.fileno(), 4096)
            return
        await asyncio.sleep(_POLL_S)


def _write(text: str) -> None:
    with suppress(OSError):  # the terminal is gone
        print(text, end="", file=sys.__stderr__, flush=True)
