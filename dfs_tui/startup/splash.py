"""The splash screen, which is drawn before Textual is imported.

Importing Textual takes several times as long as drawing two lines. So the command draws the headline and the tabs
itself, where the dashboard will draw them a moment later, and turns off the terminal's echo. Keys pressed in the
meantime wait in the terminal and reach the dashboard. Textual's driver is given the original terminal settings, so that
it restores those on exit, and it redraws the splash screen after clearing the screen.
"""

from __future__ import annotations

import contextlib
import os
import sys
import termios
from collections.abc import Mapping
from typing import TYPE_CHECKING, Any

from dfs_tui.keymap import VIEWS
from dfs_tui.widgets.cells import Glyphs, clip_cell
from dfs_tui.widgets.tab_layout import lay_out

if TYPE_CHECKING:
    from textual.driver import Driver

    from dfs_tui.startup.terminal_background import Background
    from dfs_tui.startup.terminal_capabilities import Capabilities

ENTER, LEAVE = "\x1b[?1049h\x1b[?25l", "\x1b[?1049l\x1b[?25h"
# Resets the modes that Textual's driver sets: bracketed paste, line wrap, resize reports, mouse, keyboard, focus.
UNDO = "\x1b[?2004l\x1b[?7h\x1b[?2048l\x1b[?1016l\x1b[?1006l\x1b[?1015l\x1b[?1003l\x1b[?1000l\x1b[<u\x1b[?1004l"
ACCENT, DIM, STRONG = "1;34", "2", "1"


def render_splash(width: int, height: int, label: str, glyphs: Glyphs, *, colour: bool) -> str:
    """Return the escape sequences that draw the splash screen: the headline, the tabs and "Opening", cut to `width`."""

    def drawn(text: str, style: str) -> str:
        return f"\x1b[{style}m{text}\x1b[0m" if colour else text

    head = f" dfs {glyphs.crumb} {label}"[:width]
    spans, _ = clip_cell(tuple(span for tab in lay_out(VIEWS, VIEWS[0][0], {}, width) for span in tab), width, "")
    tabs = "".join(drawn(text, ACCENT if tone == "accent" else DIM) for text, tone in spans if text)
    message = f"Opening {glyphs.ellipsis}"[:width]
    middle, start = max(height // 2, 3), max((width - len(message)) // 2 + 1, 1)
    return f"\x1b[H\x1b[2J{drawn(head, STRONG)}\x1b[2;1H{tabs}\x1b[{middle};{start}H{drawn(message, DIM)}"


class SplashScreen:
    """A context manager that shows the splash screen on entry and always restores the terminal on exit."""

    def __init__(self, label: str, glyphs: Glyphs, variables: Mapping[str, str]) -> None:
        self._label, self._glyphs = label, glyphs
        self._colour = not variables.get("NO_COLOR")
        self._file = sys.__stderr__  # Textual writes to the same file
        self._before: list[Any] | None = None
        self._frame = ""
        self._driven = False  # Textual's driver controls the terminal

    def __enter__(self) -> SplashScreen:
        if self._file is None or not self._file.isatty() or not sys.stdin.isatty():
            return self
        self._before = termios.tcgetattr(sys.stdin)
        quiet = termios.tcgetattr(sys.stdin)
        quiet[3] &= ~(termios.ECHO | termios.ICANON)
        termios.tcsetattr(sys.stdin, termios.TCSANOW, quiet)
        width, height = os.get_terminal_size(self._file.fileno())
        self._frame = render_splash(width, height, self._label, self._glyphs, colour=self._colour)
        self._write(ENTER + self._frame)
        return self

    def __exit__(self, *_: object) -> None:
        self.restore()

    def restore(self) -> None:
        """Restore the terminal, even if Textual has taken it over. Does nothing if it is already restored or gone."""
        before, self._before = self._before, None
        if before is None:
            return
        with contextlib.suppress(termios.error, OSError):
            termios.tcsetattr(sys.stdin, termios.TCSANOW, before)
            self._write(UNDO + LEAVE if self._driven else LEAVE)

    def driver(self, detector: Capabilities | None = None, colour: Background | None = None) -> type[Driver] | None:
        """Return a Textual driver class that takes over from the splash screen, or None to let Textual choose one.

        `detector` finds out which image protocol the terminal supports, and `colour` whether it is light.
        """
        if self._before is None or "TEXTUAL_DRIVER" in os.environ:
            return None
        from dfs_tui.startup.terminal_driver import BlockingDriver

        before, frame, splash = self._before, self._frame, self

        class SplashDriver(BlockingDriver):
            """A driver that starts from the original terminal settings and keeps the splash screen visible."""

            taken_over = False  # application mode starts again after every suspension
            capabilities, background = detector, colour

            def start_application_mode(self) -> None:
                if not self.taken_over:
                    termios.tcsetattr(self.fileno, termios.TCSANOW, before)
                splash._driven = True
                super().start_application_mode()
                if not self.taken_over:
                    self.write(frame)
                self.taken_over = True

            def stop_application_mode(self) -> None:
                super().stop_application_mode()
                splash._driven = False

        return SplashDriver

    def _write(self, text: str) -> None:
        """Write `text` to the terminal without buffering.

        A signal handler may interrupt this call and write to the terminal itself, which is not safe with a buffered
        file.
        """
        assert self._file is not None
        os.write(self._file.fileno(), text.encode())
