"""Compare how soon the dashboard and lazygit show their help, a menu and a dialog.

Both run in pseudo-terminals of 120 x 36, and take turns, so that a busy machine slows both alike. A time ends with the
output that puts the dialog's text on screen. `python -m bench.dashboard --lazygit` runs only this part.
"""

from __future__ import annotations

import os
import re
import shutil
import statistics
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pexpect
import pyte

from bench.figure import Figure

RATIO_MAX = 2.0
WAIT_S = 30.0
QUIET_S = 0.3  # a program has finished drawing once it has been silent for this long
# The key that opens it and a text that it shows: in the dashboard, and in lazygit.
OPENED = {
    "help": (("?", "enter runs it"), ("?", "─Keybindings")),
    "menu": (("a", "enter chooses"), ("S", "Stash options")),
    "dialog": (("\x0b", "esc Cancel"), ("q", "Are you sure")),
}
LAZYGIT_SETTINGS = "disableStartupPopups: true\nconfirmOnQuit: true\nupdate: {method: never}\ngit: {autoFetch: false}\n"
_PRIVATE = re.compile(rb"\x1b\[[?>=<][\d;]*\$?[a-zA-Z]")  # they draw nothing, and pyte fails on some


class Program:
    """A program in a pseudo-terminal, and the text on its screen."""

    def __init__(self, child: pexpect.spawn[bytes]) -> None:
        self._child = child
        self._screen = pyte.Screen(120, 36)
        self._stream = pyte.ByteStream(self._screen)
        child.delaybeforesend = None  # by default pexpect waits 50 ms before it sends a key

    def _burst(self) -> list[tuple[float, bytes]]:
        """Wait for output, and return its pieces with their times until the program is silent."""
        pieces: list[tuple[float, bytes]] = []
        while True:
            try:
                data = self._child.read_nonblocking(65536, timeout=QUIET_S if pieces else WAIT_S)
            except pexpect.TIMEOUT:
                if not pieces:
                    raise
                return pieces
            pieces.append((time.perf_counter(), data))

    def until(self, text: str, *, shown: bool = True) -> float:
        """Wait until `text` is on screen, or gone, and return since when. Output is parsed only after it has ended."""
        since, end = 0.0, time.monotonic() + WAIT_S
        while not since:
            if time.monotonic() > end:
                raise TimeoutError("\n".join([f"waited for {text!r}, shown={shown}:", *self._screen.display]))
            for at, data in self._burst():
                self._stream.feed(_PRIVATE.sub(b"", data))
                if not since and any(text in line for line in self._screen.display) == shown:
                    since = at
        return since

    def _cpu_ms(self) -> float:
        threads = Path(f"/proc/{self._child.pid}/task").glob("*/schedstat")
        return sum(int(path.read_text().split()[0]) for path in threads) / 1e6

    def time_opening(self, key: str, text: str) -> tuple[float, float]:
        """Press `key`, and then escape. Returns the milliseconds until `text` shows, and of CPU time until silence."""
        cpu_before, started = self._cpu_ms(), time.perf_counter()
        self._child.send(key)
        took_ms = 1000 * (self.until(text) - started)
        cpu_ms = self._cpu_ms() - cpu_before
        self._child.send("\x1b")
        self.until(text, shown=False)
        return took_ms, cpu_ms

    def close(self) -> None:
        self._child.close(force=True)


def start_lazygit(folder: Path) -> Program:
    """Start lazygit in a new repository in `folder`, with one untracked file."""
    subprocess.run(["git", "init", "--quiet", str(folder / "work")], check=True)
    (folder / "work" / "a.txt").write_text("a\n")
    (folder / "config.yml").write_text(LAZYGIT_SETTINGS)
    environment = {**os.environ, "TERM": "xterm-256color", "CONFIG_DIR": str(folder), "XDG_STATE_HOME": str(folder)}
    return Program(pexpect.spawn("lazygit", cwd=folder / "work", dimensions=(36, 120), env=environment))


def compare(dashboard: pexpect.spawn[bytes], rounds: int) -> Iterator[Figure | str]:
    """Time the `dashboard`, which has just been started on local nodes, and lazygit. Closes the dashboard."""
    with closing(Program(dashboard)) as ours, tempfile.TemporaryDirectory() as folder:
        if shutil.which("lazygit") is None:
            yield "lazygit is not in PATH, so it is not compared"
            return
        with closing(start_lazygit(Path(folder))) as theirs:
            ours.until("HEALTHY")
            theirs.until("a.txt")
            for name, (in_ours, in_theirs) in OPENED.items():
                times = [(*ours.time_opening(*in_ours), *theirs.time_opening(*in_theirs)) for _ in range(rounds)]
                our_ms, our_cpu_ms, their_ms, their_cpu_ms = map(statistics.median, zip(*times, strict=True))
                yield Figure(f"{name} opens", our_ms, cpu_ms=our_cpu_ms)
                yield Figure("  in lazygit", their_ms, cpu_ms=their_cpu_ms)
                yield Figure("  ratio", our_ms / their_ms, "times", RATIO_MAX)
