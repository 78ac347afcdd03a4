"""The first picture, drawn before Textual is imported.

Importing Textual takes several times as long as drawing two lines. So the command draws them itself, where the
dashboard will draw them a moment later, and turns off the terminal's echo. Keys pressed meanwhile wait in the terminal
and reach the dashboard. Textual's driver gets the original terminal settings, so that it restores those at the end, and
draws this picture again after clearing the screen.
"""

from __future__ import annotations

import contextlib
import os
import sys
import termios
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from dfs_tui.keymap import VIEWS
from dfs_tui.widgets.cells import Glyphs

if TYPE_CHECKING:
    from textual.driver import Driver

    from dfs_tui.startup.terminal_capabilities import Capabilities

ENTER, LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[?1049l\x1b[?25h"
# Undoes what Textual's driver has set: pastes, wrapping, sizes, mouse, keys, focus.
UNDO = "\x1b[?2004l\x1b[?7h\x1b[?2048l\x1b[?1016l\x1b[?1006l\x1b[?1015l\x1b[?1003l\x1b[?1000l\x1b[<u\x1b[?1004l"
ACCENT, DIM, STRONG = "1;34", "2", "1"


def first_picture(width: int, height: int, label: str, glyphs: Glyphs, *, colour: bool) -> str:
    """The headline, the tabs and a text in the middle, never wider than the screen."""

    def drawn(text: str, style: str) -> str:
        return f"\x1b[{style}m{text}\x1b[0m" if colour else text

    head = f" dfs {glyphs.crumb} {label}"[:width]
    tabs, used = "", 1
    for number, (_, key, title) in enumerate(VIEWS):
        text = f"[{key} {title}]" if not number else f" {key} {title} "
        if used + len(text) > width:
            break
        tabs += drawn(text, ACCENT if not number else DIM) + "  "
        used += len(text) + 2
    said = f"Opening {glyphs.ellipsis}"[:width]
    middle, start = max(height // 2, 3), max((width - len(said)) // 2 + 1, 1)
    return f"\x1b[H\x1b[2J{drawn(head, STRONG)}\x1b[2;1H {tabs}\x1b[{middle};{start}H{drawn(said, DIM)}"


class FirstPicture:
    """`with FirstPicture(...)`: shows the picture; afterwards the terminal is restored, whatever happened."""

    def __init__(self, label: str, glyphs: Glyphs, variables: Mapping[str, str]) -> None:
        self._label, self._glyphs = label, glyphs
        self._colour = not variables.get("NO_COLOR")
        self._file = sys.__stderr__  # Textual writes to the same file
        self._before: list[Any] | None = None
        self._picture = ""
        self._driven = False  # Textual's driver controls the terminal

    def __enter__(self) -> FirstPicture:
        if self._file is None or not self._file.isatty() or not sys.stdin.isatty():
            return self
        self._before = termios.tcgetattr(sys.stdin)
        quiet = termios.tcgetattr(sys.stdin)
        quiet[3] &= ~(termios.ECHO | termios.ICANON)
        termios.tcsetattr(sys.stdin, termios.TCSANOW, quiet)
        width, height = os.get_terminal_size(self._file.fileno())
        self._picture = first_picture(width, height, self._label, self._glyphs, colour=self._colour)
        self._write(ENTER + self._picture)
        return self

    def __exit__(self, *_: object) -> None:
        self.restore()

    def restore(self) -> None:
        """Restore the terminal, once, whoever controls it. Does nothing if the terminal is gone."""
        before, self._before = self._before, None
        if before is None:
            return
        with contextlib.suppress(termios.error, OSError):
            termios.tcsetattr(sys.stdin, termios.TCSANOW, before)
            self._write(UNDO + LEAVE if self._driven else LEAVE)

    def driver(self, asked: Capabilities | None = None) -> type[Driver] | None:
        """Textual's driver for this terminal, continuing from this picture; None: Textual chooses.

        `asked`: what finds out which pictures the terminal can draw.
        """
        if self._before is None or "TEXTUAL_DRIVER" in os.environ:
            return None
        from dfs_tui.startup.terminal_driver import BlockingDriver

        before, picture, opening = self._before, self._picture, self

        class Overtaking(BlockingDriver):
            """Starts with the original terminal settings and the picture that is already there."""

            taken_over = False  # it starts again after every suspension
            capabilities = asked

            def _get_terminal_size(self) -> tuple[int, int]:
                """Ask the terminal: Textual would prefer COLUMNS and LINES, which may be from elsewhere."""
                try:
                    width, height = os.get_terminal_size(self.fileno)
                except OSError:
                    width = height = 0
                return (width, height) if width and height else super()._get_terminal_size()

            def start_application_mode(self) -> None:
                if not self.taken_over:
                    termios.tcsetattr(self.fileno, termios.TCSANOW, before)
                opening._driven = True
                super().start_application_mode()
                if not self.taken_over:
                    self.write(picture)
                self.taken_over = True

            def stop_application_mode(self) -> None:
                super().stop_application_mode()
                opening._driven = False

        return Overtaking

    def _write(self, text: str) -> None:
        """Write without a buffer: a signal may come meanwhile, and restores the terminal from its handler."""
        assert self._file is not None
        os.write(self._file.fileno(), text.encode())
