"""Copy text with the programs of the desktop and of tmux, because many terminals ignore the escape sequence OSC 52.

The text may be a secret. It reaches a program only through its standard input, and only if that program serves the
screen at which the user sits.
"""

from __future__ import annotations

import os
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence

TIMEOUT_S = 5.0
Alternatives = Sequence[Sequence[str]]  # commands that fill the same clipboard

_TMUX = (("tmux", "load-buffer", "-w", "-"), ("tmux", "load-buffer", "-"))  # -w needs tmux 3.2
_WAYLAND = (("wl-copy", "--type", "text/plain;charset=utf-8"),)
_X11 = (("xclip", "-selection", "clipboard"), ("xsel", "--clipboard", "--input"))


def copy_commands(variables: Mapping[str, str]) -> list[Alternatives]:
    """Return the commands for each clipboard of the user, given the environment `variables`."""
    is_remote = "SSH_CONNECTION" in variables
    display = variables.get("DISPLAY", "")
    desktop: list[Sequence[str]] = []
    if variables.get("WAYLAND_DISPLAY") and not is_remote:
        desktop += _WAYLAND
    if display and not (is_remote and display.startswith(":")):  # a display that SSH forwards names a host
        desktop += _X11
    if sys.platform == "darwin" and not is_remote:
        desktop.append(("pbcopy",))
    tmux = _TMUX if variables.get("TMUX") else ()
    return [commands for commands in (tmux, desktop) if commands]


class SystemClipboard:
    """Runs the programs in a thread, since they hang while a display does not answer. The newest text wins."""

    def __init__(self) -> None:
        self._running = threading.Lock()
        self._newest = b""

    def copy(self, text: str) -> None:
        if clipboards := copy_commands(os.environ):
            self._newest = text.encode()
            threading.Thread(target=self._fill, args=(clipboards, self._newest), name="copy", daemon=True).start()

    def _fill(self, clipboards: Sequence[Alternatives], data: bytes) -> None:
        with self._running:
            for commands in clipboards:
                for command in commands:
                    if data != self._newest or _succeeds(command, data):
                        break


def _succeeds(command: Sequence[str], data: bytes) -> bool:
    try:
        # The program stays in the background to serve the text, also after the terminal is closed.
        subprocess.run(
            command,
            input=data,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            start_new_session=True,
            timeout=TIMEOUT_S,
            check=True,
        )
    except (OSError, subprocess.SubprocessError):
        return False
    return True
