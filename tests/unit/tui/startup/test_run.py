"""The real program in a real terminal, ended from outside: the terminal is always restored."""

import os
import shutil
import signal
import sys
import termios
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.terminal import Terminal

MOUSE, FIRST = b"\x1b[?1006h", b"Opening"


def initial_settings():
    """Return the settings of a new terminal. The program may change those of its own before a test can read them."""
    keyboard, terminal = os.openpty()
    try:
        return termios.tcgetattr(keyboard)
    finally:
        os.close(keyboard)
        os.close(terminal)


@pytest.mark.parametrize(
    ("number", "moment"),
    [(signal.SIGTERM, FIRST), (signal.SIGHUP, b"HEALTHY"), (signal.SIGINT, MOUSE)],
    ids=["SIGTERM at once", "SIGHUP", "SIGINT while it draws first"],
)
def test_a_signal_restores_the_terminal(tmp_path, number, moment):
    terminal = Terminal([], {"DFS_HOME": str(tmp_path)}, module="tests.unit.tui.generated")
    terminal.until(lambda: moment in terminal.raw, repr(moment))
    terminal.child.kill(number)
    while terminal.read(1.0):  # pytest's timeout bounds it
        pass
    assert termios.tcgetattr(terminal.child.child_fd) == initial_settings()
    assert terminal.leaves() == 128 + number
    assert b"\x1b[?1049l" in terminal.raw
    for mode in (b"1049", b"1006", b"1003", b"1000", b"1004", b"2004"):
        on, off = (terminal.raw.rfind(b"\x1b[?" + mode + end) for end in (b"h", b"l"))
        assert on <= off, f"mode {mode!r} stays on"
    assert b"Traceback" not in terminal.raw


def test_the_mouse_can_be_left_to_the_terminal(tmp_path):
    (tmp_path / "dashboard.toml").write_text("mouse = false")
    terminal = Terminal([], {"DFS_HOME": str(tmp_path)}, module="tests.unit.tui.generated")
    with closing(terminal.child):
        terminal.sees("HEALTHY")
        assert MOUSE not in terminal.raw


def test_a_dashboard_goes_on_while_its_program_is_replaced(tmp_path, monkeypatch):
    """It takes some seconds, because the rest of the program is imported when the first data are on screen."""
    monkeypatch.delenv("PYTHONDONTWRITEBYTECODE", raising=False)
    monkeypatch.delenv("PYTHONPYCACHEPREFIX", raising=False)  # the test looks for bytecode next to the source
    old = tmp_path / "old"
    for package in ("dfs_core", "dfs_tui"):
        shutil.copytree(Path(__file__).parents[4] / package, old / package)
    compiled = old / "dfs_tui/transfers/__pycache__" / f"store_dialog.{sys.implementation.cache_tag}.pyc"
    compiled.unlink(missing_ok=True)
    environment = {"DFS_HOME": str(tmp_path), "PYTHONPATH": str(old), "PYTHONSAFEPATH": "1"}
    terminal = Terminal(["--data-dir", str(tmp_path / "nowhere")], environment)
    with closing(terminal.child):
        terminal.until(compiled.exists, "the last module")  # written when it is imported, as one of the last
        terminal.sees("This machine has no node")
        old.rename(tmp_path / "gone")
        terminal.press(":")
        terminal.sees("tab completes")
