"""The dashboard of a machine in a terminal of 80x24, with the few things that its owner does in an emergency."""

import re
import signal
import time

from tests.support.emergencies import Machine
from tests.support.terminal import KEYS_IGNORED_S, Terminal

ENTER, ESC, UP, DOWN, PALETTE = "\r", "\x1b", "\x1b[A", "\x1b[B", "\x10"
MENU = "enter chooses"
FOOTER = r"\? Help|esc (closes|Close|Cancel)"  # of a view or a dialog
PAGE = "f missing files"
RETURN = "Press enter to return to the dashboard"
_FRAMES = re.compile("[\u2500-\u259f]")


def _is_green(colour: str) -> bool:
    """Return whether a colour of the emulated terminal, a name or RGB in hex, is mostly green."""
    if not re.fullmatch("[0-9a-f]{6}", colour):
        return colour.endswith("green")
    red, green, blue = bytes.fromhex(colour)
    return green > max(red, blue)


class Screen:
    """Patterns are regular expressions for the text on screen, without frames and with single spaces."""

    def __init__(self, machine: Machine) -> None:
        self.machine = machine
        self.terminal = Terminal(
            [], machine.environment, module="tests.system.emergencies.dashboard.launcher", size=(80, 24)
        )
        self.sees(FOOTER)

    @property
    def text(self) -> str:
        return " ".join(_FRAMES.sub(" ", self.terminal.text).split())

    def sees(self, pattern: str) -> re.Match[str]:
        """Wait for `pattern`, and return the match."""
        self.terminal.until(lambda: bool(re.search(pattern, self.text)), repr(pattern))
        print(f"{time.strftime('%X')} {self.machine.name} shows {pattern!r}:\n{self.terminal.text}")
        return re.search(pattern, self.text)

    def sees_no_problem(self) -> None:
        self.sees(r"HEALTHY .* To do: (\d+ suggestion|the cluster reports no problem)")
        self.sees_top_line(is_green=True)

    def press(self, key: str, then: str = "") -> None:
        """Read the screen for a moment, press a key, and wait for the pattern `then`."""
        self._read()
        self._send(key, then)

    def _send(self, key: str, then: str) -> None:
        self.terminal.child.send(key)
        if then:
            self.sees(then)

    def _read(self) -> None:
        """Take as long as a person would: a dialog that has just appeared ignores keys."""
        end = time.monotonic() + KEYS_IGNORED_S
        while time.monotonic() < end:
            self.terminal.read()

    def enter(self, then: str = "") -> None:
        self.press(ENTER, then)

    def type(self, text: str, then: str = "") -> None:
        """Type a line into a field, or as the answer to a command."""
        self.press(text)
        self.enter(then)

    def paste(self, text: str, then: str = "") -> None:
        self._read()
        self.terminal.paste(text)
        if then:
            self.sees(then)

    def select(self, pattern: str) -> None:
        """Move the cursor of a dialog's list to the first row that matches `pattern`."""
        wanted = re.compile(f"│ [▸ ] .*{pattern}")

        def lines() -> list[str]:
            return self.terminal.text.splitlines()

        def cursor() -> int | None:
            return next((at for at, line in enumerate(lines()) if "│ ▸ " in line), None)

        def target() -> int | None:
            return next((at for at, line in enumerate(lines()) if wanted.search(line)), None)

        while True:
            self.terminal.until(lambda: None not in (cursor(), target()), f"a row with {pattern!r}")
            self._read()  # rows come and go, so a cursor that has moved may not have got its key yet
            at, to = cursor(), target()
            if None in (at, to):
                continue
            if at == to:
                return
            self.terminal.child.send(DOWN if at < to else UP)
            self.terminal.until(lambda at=at: cursor() != at, "the moved cursor")

    def choose(self, pattern: str, then: str) -> None:
        """Take the row of a menu or of "To do" that matches `pattern`."""
        self.select(pattern)  # which ends by reading the screen
        self._send(ENTER, then)

    def to_do(self, pattern: str, then: str = MENU) -> None:
        """On Home, open "To do" and start the remedy of the problem that matches `pattern`."""
        self.press("1", r"To do: \d+ problem")
        self.sees_top_line(is_green=False)
        self.press("C", "esc closes")
        self.choose(pattern, then)

    def step(self, heading: str, label: str, then: str = MENU) -> None:
        """Open the page of a recovery or a theft, whose row of "To do" has `heading`, and take the step `label`."""
        self.to_do(heading, f"{heading} .* {PAGE}")
        self.choose(label, then)

    def leave_page(self) -> None:
        """Close the page, to which a step has returned."""
        self.sees(PAGE)
        self.press(ESC)
        self.terminal.until(lambda: PAGE not in self.text, "the closed page")

    def sees_top_line(self, *, is_green: bool) -> None:
        """Wait until the health in the top line is green with its dot, or else has a warning sign and colour."""

        def is_right() -> bool:
            line = self.terminal.screen.buffer[0]
            sign = next((line[x] for x in range(self.terminal.screen.columns) if line[x].data in ("●", "▲")), None)
            return sign is not None and (sign.data == "●") == _is_green(sign.fg) == is_green

        self.terminal.until(is_right, f"a top line that is {'' if is_green else 'not '}green")

    def search(self, words: str, label: str, then: str = "") -> None:
        """Search the actions for `words`, and run the first one, which must be `label`."""
        self.press(PALETTE)
        self.press(words, f"▸ .{{0,12}}{label}")
        self.enter(then)

    def invitation(self) -> str:
        """Wait for an invitation, and return it."""
        self.sees("Waiting for the machine")
        return "".join(re.findall(r"│  ((?:dfs1-)?\w+) +│", self.terminal.text.partition("invitation. It works")[2]))

    def comes_back(self, output: str = "Done") -> None:
        """Wait until the command that has the terminal has ended with the pattern `output`, and return from it."""
        self.sees(f"{output}.*{RETURN}")
        self.enter(FOOTER)

    def close(self) -> None:
        """Close the terminal's window."""
        if self.terminal.child.isalive():
            self.terminal.child.kill(signal.SIGHUP)
        self.terminal.child.close(force=True)
