"""The splash screen: its layout, and that the terminal is restored afterwards."""

import re
import sys

import pyte
import pytest

from dfs_tui.startup.splash import SplashScreen, render_splash
from dfs_tui.widgets.cells import ASCII, UNICODE
from tests.support.terminal import Terminal


@pytest.mark.parametrize("size", [(120, 36), (80, 24), (60, 16), (10, 4)])
def test_the_splash_screen_matches_the_layout_and_fits_the_terminal(size):
    screen = pyte.Screen(*size)
    pyte.Stream(screen).feed(render_splash(*size, "demo", UNICODE, colour=True))
    lines = screen.display
    assert lines[0].startswith(" dfs ▸ dem")
    assert lines[2].strip() == "" or size[1] < 6
    if size[0] >= 80:
        assert lines[1].split()[:4] == ["[1", "Home]", "2", "Nodes"] and "7 Sharing" in lines[1]
        assert "Opening …" in lines[size[1] // 2 - 1]


def test_the_splash_screen_respects_ascii_and_no_color():
    said = render_splash(80, 24, "local", ASCII, colour=False)
    assert said.isascii()
    assert not re.search(r"\x1b\[[0-9;]*m", said)


def test_without_a_terminal_no_splash_screen_is_drawn():
    with SplashScreen("demo", UNICODE, {}) as opening:
        assert opening.driver() is None


PROGRAM = """
import sys, termios
from dfs_tui.startup.splash import SplashScreen
from dfs_tui.widgets.cells import UNICODE
try:
    with SplashScreen("demo", UNICODE, {}) as opening:
        inside = termios.tcgetattr(sys.stdin)[3]
        print("echo" if inside & termios.ECHO else "quiet", opening.driver().__name__)
        raise KeyboardInterrupt
except KeyboardInterrupt:
    print("again" if termios.tcgetattr(sys.stdin)[3] & termios.ECHO else "still quiet")
assert "textual" in sys.modules
"""


def test_the_terminal_is_restored_after_any_error():
    terminal = Terminal(["-c", PROGRAM], {}, program=sys.executable)
    assert terminal.leaves() == 0
    said = terminal.raw.decode()
    assert "quiet SplashDriver" in said
    assert said.rstrip().endswith("again")
    assert said.index("\x1b[?1049h") < said.index("Opening") < said.index("\x1b[?1049l")
