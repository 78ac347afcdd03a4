"""Run a program in a pseudo-terminal and read its screen."""

import os
import sys
import time
from collections.abc import Callable

import pexpect
import pyte

from tests.support.waiting import DEADLINE_S

COLUMNS, ROWS = 120, 36
KEYS_IGNORED_S = 0.6  # twice the time for which a dialog ignores keys
RECHECK_S = 0.3  # recheck a condition even without new output: it may not depend on the screen
# These variables may describe another terminal; only the size of this one counts.
TERMINAL_VARIABLES = {"TERM": "xterm-256color", "LANG": "C.UTF-8", "LC_ALL": "C.UTF-8", "COLUMNS": "80", "LINES": "24"}
PASTE_BEGIN, PASTE_END = "\x1b[200~", "\x1b[201~"


class Terminal:
    """A terminal with one program in it."""

    def __init__(self, arguments, environment, *, program="", module="dfs_tui", size=(COLUMNS, ROWS)):
        """Run `python -m module` with `arguments`, or `program` if it is given."""
        self.screen = pyte.Screen(*size)
        self._stream = pyte.ByteStream(self.screen)
        self.child = pexpect.spawn(
            program or sys.executable,
            arguments if program else ["-m", module, *arguments],
            env={**os.environ, **TERMINAL_VARIABLES, **environment},
            dimensions=size[::-1],
            timeout=DEADLINE_S,
        )
        self.child.ptyproc.delayafterterminate = 1.0  # on a busy machine, even a killed process needs time to end
        self.child.delaybeforesend = None  # pexpect would wait before each key
        self.raw = bytearray()

    @property
    def text(self) -> str:
        cells, columns = self.screen.buffer, range(self.screen.columns)  # `display` measures each letter, which is slow
        return "\n".join("".join(cells[y][x].data for x in columns).rstrip() for y in range(self.screen.lines))

    def read(self, seconds: float = 0.05) -> bool:
        """Read the program's output for up to `seconds`. Return False if the program has exited."""
        try:
            data = self.child.read_nonblocking(65536, timeout=seconds)
        except pexpect.TIMEOUT:
            return True
        except pexpect.EOF:
            return False
        self.raw += data
        self.feed(data)
        return True

    def feed(self, data: bytes) -> None:
        self._stream.feed(data)

    def until(self, condition: Callable[[], bool], what: str) -> None:
        """Read output until `condition` is true. On timeout or exit, fail and show the screen."""
        end = time.monotonic() + DEADLINE_S
        while not condition():
            before, pause_end = len(self.raw), time.monotonic() + RECHECK_S
            while len(self.raw) == before and time.monotonic() < pause_end:  # checking is slower than reading
                assert self.read() and time.monotonic() < end, f"{what} never appeared; screen:\n{self.text}"

    def sees(self, text: str) -> None:
        self.until(lambda: text in self.text, repr(text))

    def press(self, keys: str) -> None:
        """Press the keys one by one, and give the program time to process each."""
        for key in keys:
            self.child.send(key)
            self.read(0.1)

    def wait_for_dialog(self) -> None:
        """Wait until a dialog that has just appeared accepts keys."""
        time.sleep(KEYS_IGNORED_S)

    def answer(self, key: str, question: str) -> None:
        """Press `key` in a dialog that is on screen, and wait until its text `question` has disappeared."""
        self.wait_for_dialog()
        self.press(key)
        self.until(lambda: question not in self.text, f"a screen without {question!r}")

    def paste(self, text: str) -> None:
        self.child.send(f"{PASTE_BEGIN}{text}{PASTE_END}")

    def leaves(self) -> int:
        end = time.monotonic() + DEADLINE_S
        while self.read(0.2):
            assert time.monotonic() < end, f"the program did not exit; screen:\n{self.text}"
        self.child.close()
        assert b"Internal error" not in self.raw, self.text
        return self.child.exitstatus if self.child.exitstatus is not None else -1
