"""Finds out which pictures the terminal can draw, when the first one is to be shown.

Variables such as TERM_PROGRAM are lost on the way through ssh, and are inherited by other terminals. So the terminal is
asked for its name and its features. Its answers arrive among the keys that the user presses, and are taken out there.
"""

from __future__ import annotations

import fcntl
import re
import struct
import subprocess
import sys
import termios
import threading
import time
from collections.abc import Callable, Mapping
from functools import cached_property
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dfs_tui.files.terminal_images import Graphics, Protocol

# Its name, the size of a cell, and last what every terminal answers: its features.
QUESTION = "\x1b[>q\x1b[16t\x1b[c"
ANSWER_S = 1.0
_ANSWERS = re.compile(r"\x1bP>\|(?P<name>[^\x1b]*)\x1b\\|\x1b\[6;(?P<cell>\d+;\d+)t|\x1b\[\?(?P<features>[\d;]+)c")
_BEGUN = re.compile(r"\x1b(P(>[^\x1b]*\x1b?)?|\[(\?[\d;]*|6[\d;]*)?)?\Z")  # an answer may arrive in two parts
_SIXEL = "4"  # among the features
_USUAL_CELL = (10, 20)
_PLACEHOLDERS_SINCE = (0, 28)  # of kitty
_ASK_TMUX = ("tmux", "display-message", "-p", "#{allow-passthrough} #{client_termtype}")


class Capabilities:
    """`wanted`: what the user's settings say. `write` exists while the dashboard has the terminal."""

    def __init__(self, wanted: str, variables: Mapping[str, str]) -> None:
        self.known: Graphics | None = None
        self.write: Callable[[str], None] | None = None
        self._wanted = wanted
        self._in_tmux = bool(variables.get("TMUX"))
        # These two would print the question, or cannot draw anyway.
        self._mute = variables.get("TERM_PROGRAM") == "Apple_Terminal" or variables.get("TERM") in ("linux", "dumb")
        self._deciding = threading.Lock()  # the detail and the dialog may need it at the same time
        self._asked, self._patience = False, 0.0  # when the answer is no longer waited for
        self._answered = threading.Event()
        self._name, self._features, self._cell = "", "", ""
        self._held = ""  # of an answer that has begun

    def graphics(self) -> Graphics | None:
        """What draws pictures in this terminal; None: nothing does, or it has not answered yet. Blocks."""
        with self._deciding:
            if self._wanted == "blocks" or self._mute or self.write is None:
                return None
            if not self._asked:
                self._asked, self._patience = True, time.monotonic() + ANSWER_S
                self.write(QUESTION)
            self._answered.wait(max(self._patience - time.monotonic(), 0))
            if self.known is None and (protocol := self._protocol()) is not None:
                from dfs_tui.files.terminal_images import Graphics  # imported here: few dashboards show pictures

                self.known = Graphics(protocol, _USUAL_CELL, in_tmux=self._in_tmux)
            if self.known is not None:
                self.known.cell_size = self._cell_size()
            return self.known

    def clear(self) -> None:
        """Delete all pictures from the terminal. Each is sent again when it is painted next."""
        if self.write is not None and self.known is not None:
            self.write(self.known.cleared())

    def _protocol(self) -> Protocol | None:
        if self._wanted != "auto":
            return self._wanted  # type: ignore[return-value] # the settings accept nothing else
        name, passes = self._name, True
        if name.startswith("tmux"):  # it answers for itself
            passes, name = self._outside_of_tmux
        if name.startswith("ghostty") or (name.startswith("kitty") and _version(name) >= _PLACEHOLDERS_SINCE):
            return "kitty" if passes else None
        if self._in_tmux or self._name.startswith(
            "tmux"
        ):  # it redraws its screen without the pictures of the other protocols
            return None
        if name.startswith(("iTerm2", "WezTerm")):
            return "iterm2"
        return "sixel" if _SIXEL in self._features.split(";")[1:] else None

    @cached_property
    def _outside_of_tmux(self) -> tuple[bool, str]:
        """Does tmux let pictures through, and to which terminal?"""
        try:
            said = subprocess.run(_ASK_TMUX, capture_output=True, text=True, timeout=ANSWER_S, check=False).stdout
        except (OSError, subprocess.SubprocessError):
            return False, ""
        passes, _, name = said.strip().partition(" ")
        return passes in ("1", "on", "all"), name

    def _cell_size(self) -> tuple[int, int]:
        """The pixels of a cell, which change with the size of the letters."""
        try:
            asked = fcntl.ioctl(sys.__stdin__.fileno(), termios.TIOCGWINSZ, b"\0" * 8)  # type: ignore[union-attr]
            rows, columns, width, height = struct.unpack("HHHH", asked)
        except (AttributeError, OSError, ValueError):
            rows = columns = width = height = 0
        if rows and columns and width >= columns and height >= rows:
            return width // columns, height // rows
        high, _, wide = self._cell.partition(";")
        return (int(wide), int(high)) if int(wide or 0) and int(high) else _USUAL_CELL

    # -- answers

    @property
    def listens(self) -> bool:
        """May an answer be among the keys?"""
        return self._asked and not self._answered.is_set()

    @property
    def holds(self) -> bool:
        """Is there a beginning that may also be a key?"""
        return 0 < len(self._held) < 3

    def heard(self, text: str) -> str:
        """What the user typed, without the terminal's answers."""
        text, self._held = self._held + text, ""
        typed = _ANSWERS.sub(self._take, text)
        if self.listens and (begun := _BEGUN.search(typed)):
            self._held = begun[0]
            typed = typed[: begun.start()]
        return typed

    def release(self) -> str:
        """The beginning that was none."""
        held, self._held = self._held, ""
        return held

    def _take(self, answer: re.Match[str]) -> str:
        self._name = answer["name"] or self._name
        self._cell = answer["cell"] or self._cell
        if answer["features"]:
            self._features = answer["features"]
            self._answered.set()
        return ""


def _version(name: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", name)))
