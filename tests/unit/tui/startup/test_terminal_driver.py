"""Input from a terminal, played here by the other end of a pseudo-terminal."""

import asyncio
import io
import os
import pty
import selectors
import signal
import termios
import threading
import tty
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from queue import SimpleQueue
from unittest import mock

import pytest
from textual.app import App
from textual.events import Key
from textual.message import Message

from dfs_tui.files.terminal_images import Graphics
from dfs_tui.startup.terminal_capabilities import QUERY, Capabilities
from dfs_tui.startup.terminal_driver import BlockingDriver

PATIENCE_S = 30.0


class Terminal:
    """A driver that listens to `keyboard`; `heard` gives what it hands on, `waits` how long it is ready to sleep."""

    def __init__(self):
        self.keyboard, follower = pty.openpty()
        tty.setraw(follower)
        self.loop = mock.Mock(**{"call_soon_threadsafe.side_effect": lambda call, *arguments: call(*arguments)})
        with (
            mock.patch("asyncio.get_running_loop", return_value=self.loop),
            mock.patch("sys.__stderr__", io.StringIO()),
        ):
            self.driver = BlockingDriver(App(), mouse=False)
        self.driver.fileno = follower
        self.driver.capabilities = self.capabilities = Capabilities("auto", {})
        self._heard: SimpleQueue[Message] = SimpleQueue()
        self.driver.process_message = self._heard.put
        self.waits: SimpleQueue[float | None] = SimpleQueue()

    async def start(self):
        self.driver.start_application_mode()

    def heard(self):
        return self._heard.get(timeout=PATIENCE_S)

    def key(self):
        return self.heard().key

    def type(self, text):
        os.write(self.keyboard, text.encode())


@pytest.fixture
def terminal():
    made = Terminal()
    select = selectors.SelectSelector.select

    def selecting(self, timeout=None):
        if made.driver.fileno in self.get_map():
            made.waits.put(timeout)
        return select(self, timeout)

    with mock.patch.object(selectors.SelectSelector, "select", selecting):
        asyncio.run(made.start())
        yield made
        made.driver.disable_input()
    made.driver.close()
    os.close(made.keyboard)
    os.close(made.driver.fileno)


@pytest.fixture
def patient(monkeypatch):
    """Let the driver wait for a reply and its second part, which a test sends late on a busy machine."""
    monkeypatch.setattr("dfs_tui.startup.terminal_capabilities.REPLY_S", PATIENCE_S)
    monkeypatch.setattr("dfs_tui.startup.terminal_driver.SEQUENCE_TIMEOUT_S", PATIENCE_S)


def test_keys_and_pastes_are_passed_on(terminal):
    terminal.type("jä\x1b[A")
    for name in ("j", "ä", "up"):
        found = terminal.heard()
        assert name in (found.key, found.character)
    terminal.type("\x1b[200~/tmp/a b\x1b[201~")
    assert terminal.heard().text == "/tmp/a b"
    terminal.type("\x1b")
    assert terminal.key() == "escape"


def test_keys_of_one_read_reach_the_app_together_and_with_one_time(terminal):
    """Otherwise a busy machine splits a path that the terminal types for a dropped file."""
    terminal.type("/tmp/a b")
    keys = [terminal.heard() for _ in "/tmp/a b"]
    assert len({key.time for key in keys}) == 1
    calls = terminal.loop.call_soon_threadsafe.call_args_list
    assert any(call.args[1:] == (keys,) for call in calls)


def test_a_character_received_in_two_parts_is_joined(terminal):
    first, second = "ä".encode()
    assert terminal.waits.get(timeout=PATIENCE_S) is None
    os.write(terminal.keyboard, bytes([first]))
    assert terminal.waits.get(timeout=PATIENCE_S) is None, "the first piece was read"
    os.write(terminal.keyboard, bytes([second]))
    assert terminal.heard().character == "ä"


@pytest.mark.parametrize("cut", range(1, 14))
def test_replies_of_the_terminal_are_not_taken_for_keys(patient, terminal, cut):
    """Wherever they are cut in two, and whatever is typed meanwhile."""
    asked: SimpleQueue[str] = SimpleQueue()
    terminal.capabilities.write = asked.put
    asking = threading.Thread(target=terminal.capabilities.graphics)
    asking.start()
    assert asked.get(timeout=PATIENCE_S) == QUERY
    answer = "\x1bP>|foot(1.16)\x1b\\"
    terminal.type(f"a{answer[:cut]}")
    assert terminal.key() == "a"
    terminal.type(f"{answer[cut:]}b\x1b[6;17;8tc\x1b[?62;4;22c\x1b[Ad")
    assert [terminal.key() for _ in range(4)] == ["b", "c", "up", "d"]
    asking.join()
    assert terminal.capabilities.known.protocol == "sixel"


def test_concurrent_callers_get_the_same_graphics(patient):
    """Each has its own numbers for the pictures in the terminal."""
    capabilities = Capabilities("auto", {})
    asked: SimpleQueue[str] = SimpleQueue()
    capabilities.write = asked.put
    together = threading.Barrier(2)

    def slowly(*_, **__):
        with suppress(threading.BrokenBarrierError):
            together.wait(0.2)
        return Graphics("sixel", (8, 17))

    with ThreadPoolExecutor() as pool, mock.patch("dfs_tui.files.terminal_images.Graphics", slowly):
        waiting = [pool.submit(capabilities.graphics) for _ in range(2)]
        assert asked.get(timeout=PATIENCE_S) == QUERY
        capabilities.filter_input("\x1b[?62;4;22c")
        first, second = (each.result(PATIENCE_S) for each in waiting)
    assert first is second is capabilities.known is not None
    assert asked.empty()


def test_tmux_is_queried_only_once_about_image_passthrough():
    capabilities = Capabilities("auto", {"TMUX": "/tmp/tmux"})
    capabilities.write = lambda _: capabilities.filter_input("\x1bP>|tmux 3.4\x1b\\\x1b[?1;2;4c")
    said = mock.Mock(stdout="off xterm-kitty\n")
    with mock.patch("subprocess.run", return_value=said) as run:
        assert [capabilities.graphics() for _ in range(3)] == [None] * 3
    assert run.call_count == 1


def test_an_escape_is_a_key_while_the_terminal_is_queried(terminal):
    terminal.capabilities.write = lambda _: None
    threading.Thread(target=terminal.capabilities.graphics).start()
    terminal.type("\x1b")
    assert terminal.key() == "escape"


def test_reading_blocks_until_there_is_input(terminal):
    assert terminal.waits.get(timeout=PATIENCE_S) is None
    terminal.type("j")
    terminal.heard()
    assert terminal.waits.get(timeout=PATIENCE_S) is None
    assert terminal.waits.empty()


def test_reading_can_be_stopped_and_started_again(terminal):
    assert terminal.waits.get(timeout=PATIENCE_S) is None
    terminal.driver.disable_input()
    asyncio.run(terminal.start())
    terminal.type("k")
    assert isinstance(terminal.heard(), Key)


def test_a_dashboard_without_a_terminal_ends():
    made = Terminal()
    ends, begins = os.pipe()
    os.close(begins)
    os.close(made.driver.fileno)
    made.driver.fileno, ended = ends, threading.Event()
    with mock.patch("dfs_tui.startup.terminal_driver.hang_up", ended.set):
        asyncio.run(made.start())
        assert ended.wait(PATIENCE_S)
    made.driver.close()
    os.close(ends)
    os.close(made.keyboard)


async def test_the_last_size_wins_if_the_window_changes_while_its_size_is_read():
    keyboard, follower = pty.openpty()
    app, sizes, later = App(), asyncio.Queue(), []
    app._post_message = sizes.put
    with mock.patch("sys.__stderr__", io.StringIO()):
        driver = BlockingDriver(app, mouse=False)
    driver.fileno, read_size = follower, os.get_terminal_size

    def resize(columns):
        termios.tcsetwinsize(keyboard, (30, columns))
        signal.raise_signal(signal.SIGWINCH)

    def read_and_resize(fd):
        size = read_size(fd)
        if later:
            resize(later.pop())
        return size

    driver.start_application_mode()
    try:
        await sizes.get()
        with mock.patch("os.get_terminal_size", read_and_resize):
            later.append(120)
            resize(100)
            assert [(await sizes.get()).size.width for _ in range(2)] == [100, 120]
    finally:
        driver.disable_input()
        driver.close()
        os.close(keyboard)
        os.close(follower)


def test_invalid_utf8_does_not_end_the_input(terminal):
    os.write(terminal.keyboard, "ü".encode("latin-1") + b"q")
    terminal.heard()
    assert terminal.key() == "q"
