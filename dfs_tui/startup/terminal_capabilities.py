"""Detect which image protocol the terminal supports, when the first image is about to be shown.

Variables such as TERM_PROGRAM are unreliable: ssh drops them, and other terminals inherit them. So the terminal is
queried for its name and features. Its replies arrive mixed with the user's key presses and are filtered out of the
input.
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

# Query the terminal's name, its cell size and, last, its features (DA1), to which every terminal replies.
QUERY = "\x1b[>q\x1b[16t\x1b[c"
REPLY_S = 1.0
_REPLIES = re.compile(r"\x1bP>\|(?P<name>[^\x1b]*)\x1b\\|\x1b\[6;(?P<cell>\d+;\d+)t|\x1b\[\?(?P<features>[\d;]+)c")
_PARTIAL_REPLY = re.compile(r"\x1b(P(>[^\x1b]*\x1b?)?|\[(\?[\d;]*|6[\d;]*)?)?\Z")  # a reply may arrive in two parts
_SIXEL = "4"  # the code for Sixel in the list of features
_DEFAULT_CELL = (10, 20)
_PLACEHOLDERS_SINCE = (0, 28)  # the first kitty version with Unicode placeholders
_TMUX_QUERY = ("tmux", "display-message", "-p", "#{allow-passthrough} #{client_termtype}")


class Capabilities:
    """Detects the terminal's image protocol and cell size.

    `wanted` is the value of the `pictures` setting. The attribute `write` is a function that writes to the terminal, or
    None while the dashboard does not control the terminal.
    """

    def __init__(self, wanted: str, variables: Mapping[str, str]) -> None:
        self.known: Graphics | None = None
        self.write: Callable[[str], None] | None = None
        self._wanted = wanted
        self._in_tmux = bool(variables.get("TMUX"))
        # These terminals would print the query as text, or cannot draw images anyway.
        self._skip_query = variables.get("TERM_PROGRAM") == "Apple_Terminal" or variables.get("TERM") in (
            "linux",
            "dumb",
        )
        self._deciding = threading.Lock()  # the detail box and the preview dialog may call `graphics` concurrently
        self._queried, self._deadline = False, 0.0  # the deadline for the terminal's reply
        self._replied = threading.Event()
        self._name, self._features, self._cell = "", "", ""
        self._held = ""  # input that may be the start of a reply

    def graphics(self) -> Graphics | None:
        """Return the image renderer for this terminal, or None if it supports no images or has not replied yet.

        The first call queries the terminal and blocks for up to REPLY_S.
        """
        with self._deciding:
            if self._wanted == "blocks" or self._skip_query or self.write is None:
                return None
            if not self._queried:
                self._queried, self._deadline = True, time.monotonic() + REPLY_S
                self.write(QUERY)
            self._replied.wait(max(self._deadline - time.monotonic(), 0))
            if self.known is None and (protocol := self._protocol()) is not None:
                from dfs_tui.files.terminal_images import Graphics  # imported here, because few sessions show images

                self.known = Graphics(protocol, _DEFAULT_CELL, in_tmux=self._in_tmux)
            if self.known is not None:
                self.known.cell_size = self._cell_size()
            return self.known

    def clear(self) -> None:
        """Delete all images from the terminal. Each is sent again the next time it is painted."""
        if self.write is not None and self.known is not None:
            self.write(self.known.clear())

    def _protocol(self) -> Protocol | None:
        if self._wanted != "auto":
            return self._wanted  # type: ignore[return-value] # the settings accept nothing else
        name, passes = self._name, True
        if name.startswith("tmux"):  # tmux replies with its own name, not the outer terminal's
            passes, name = self._outside_of_tmux
        if name.startswith("ghostty") or (name.startswith("kitty") and _version(name) >= _PLACEHOLDERS_SINCE):
            return "kitty" if passes else None
        # When tmux redraws its screen, it drops the images of the other protocols.
        if self._in_tmux or self._name.startswith("tmux"):
            return None
        if name.startswith(("iTerm2", "WezTerm")):
            return "iterm2"
        return "sixel" if _SIXEL in self._features.split(";")[1:] else None

    @cached_property
    def _outside_of_tmux(self) -> tuple[bool, str]:
        """Whether tmux passes images through to the outer terminal, and that terminal's name, as a pair."""
        try:
            output = subprocess.run(_TMUX_QUERY, capture_output=True, text=True, timeout=REPLY_S, check=False).stdout
        except (OSError, subprocess.SubprocessError):
            return False, ""
        passes, _, name = output.strip().partition(" ")
        return passes in ("1", "on", "all"), name

    def _cell_size(self) -> tuple[int, int]:
        """Return the width and height of a character cell in pixels. They change with the font size."""
        try:
            window_size = fcntl.ioctl(sys.__stdin__.fileno(), termios.TIOCGWINSZ, b"\0" * 8)  # type: ignore[union-attr]
            rows, columns, width, height = struct.unpack("HHHH", window_size)
        except (AttributeError, OSError, ValueError):
            rows = columns = width = height = 0
        if rows and columns and width >= columns and height >= rows:
            return width // columns, height // rows
        high, _, wide = self._cell.partition(";")
        return (int(wide), int(high)) if int(wide or 0) and int(high) else _DEFAULT_CELL

    # -- replies

    @property
    def awaits_reply(self) -> bool:
        """True if the terminal was queried and its reply may still arrive in the input."""
        return self._queried and not self._replied.is_set()

    @property
    def may_hold_key(self) -> bool:
        """True if `filter_input` is holding back input that is short enough to be a key press, such as escape.

        Longer input is the start of the terminal's reply to a query.
        """
        return 0 < len(self._held) < 3

    def filter_input(self, text: str) -> str:
        """Remove the terminal's replies to our queries from the input `text`, record them, and return the rest.

        If the input ends in what may be an incomplete reply, that part is held back until the next call.
        """
        text, self._held = self._held + text, ""
        typed = _REPLIES.sub(self._record_reply, text)
        if self.awaits_reply and (partial_reply := _PARTIAL_REPLY.search(typed)):
            self._held = partial_reply[0]
            typed = typed[: partial_reply.start()]
        return typed

    def release(self) -> str:
        """Return the input that `filter_input` held back, and forget it. Call this if it was not a reply after all."""
        held, self._held = self._held, ""
        return held

    def _record_reply(self, reply: re.Match[str]) -> str:
        self._name = reply["name"] or self._name
        self._cell = reply["cell"] or self._cell
        if reply["features"]:
            self._features = reply["features"]
            self._replied.set()
        return ""


def _version(name: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", name)))
