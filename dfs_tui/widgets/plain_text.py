"""Show a text outside the dashboard's frames, so that the user can select it in one piece.

The dashboard positions each line itself, so a terminal copies a text of several lines with line breaks and frames. Only
a text that the terminal has wrapped is copied as one line.
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from contextlib import suppress
from typing import Any

from textual.app import App

from dfs_tui.widgets.format import printable

# The alternate screen keeps the text, which may be a secret, out of the terminal's scrollback.
_ENTER, _LEAVE = "\x1b[?1049h\x1b[H\x1b[2J\x1b[?7h", "\x1b[2J\x1b[?1049l"


async def show_plain_text(app: App[Any], text: str) -> None:
    """Suspend `app`, and show `text` until the user presses enter or ctrl+c."""
    loop, ended = asyncio.get_running_loop(), asyncio.Event()

    def read_line() -> None:
        with suppress(OSError):
            os.read(sys.stdin.fileno(), 4096)
        ended.set()

    with app.batch_update(), app.suspend():
        before = signal.signal(signal.SIGINT, lambda *_: loop.call_soon_threadsafe(ended.set))
        loop.add_reader(sys.stdin, read_line)
        try:
            _write(f"{_ENTER}{printable(text)}\n\nSelect and copy the text, then press enter to go back. ")
            await ended.wait()
        finally:
            loop.remove_reader(sys.stdin)
            signal.signal(signal.SIGINT, before)
            _write(_LEAVE)


def _write(text: str) -> None:
    with suppress(OSError):  # the terminal is gone
        print(text, end="", file=sys.__stderr__, flush=True)
