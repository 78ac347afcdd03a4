"""Images in terminals with a graphics protocol are drawn in the right place and removed completely."""

import re
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pyte
import pytest
from pyte.graphics import FG_BG_256

from tests.support.terminal import COLUMNS, ROWS, Terminal

WIDE, HIGH = 8, 17  # size of a cell in pixels
PLACEHOLDER = "\U0010eeee"
PROGRAM = """
import io, sys
from types import SimpleNamespace
from PIL import Image
from dfs_tui.__main__ import main
from dfs_tui.cluster import connect
from dfs_tui.startup import terminal_capabilities
from tests.unit.tui.generated.cluster import GeneratedCluster
from tests.unit.tui.generated.source import GeneratedClient, GeneratedSource

file = io.BytesIO()
Image.linear_gradient("L").resize((900, 600)).convert("RGB").save(file, "PNG")

async def retrieve(self, key, *, version=0, start=0, end=-1):
    return file.getvalue().ljust(end, b"\\0")[start:end]

GeneratedClient.retrieve = retrieve
terminal_capabilities.REPLY_S = 90.0  # the emulated terminal is slow on a busy machine
# Another client's transfer would take a line from the picture.
connect.demo = lambda clock: GeneratedSource(GeneratedCluster(wall_s=clock.wall(), busy=False), clock)
sys.exit(main(["--demo"]))
"""
# The start and end sequences of each graphics protocol's commands.
COMMANDS = {b"\x1b_G": b"\x1b\\", b"\x1b]1337;": b"\x07", b"\x1bP": b"\x1b\\"}
NAMES = {"kitty": "kitty(0.35.2)", "iterm2": "iTerm2 3.5.4", "sixel": "XTerm(390)", "none": "VTE(7600)"}
# Synchronized output: if the terminal reports this mode, the dashboard marks the start and end of each frame.
FRAMES_QUERY, FRAMES_REPLY = b"\x1b[?2026$p", "\x1b[?2026;2$y"
FRAME_START, FRAME_END = b"\x1b[?2026h", b"\x1b[?2026l"
UNFINISHED_SEQUENCE = re.compile(rb"\x1b(\[[ -?]*|\]\d*|_)?\Z")


def complete_length(data: bytes) -> int:
    """Return the length of `data` without an unfinished frame or escape sequence at its end.

    A read can end anywhere, and the first rows of a picture would pass for a smaller picture.
    """
    if (start := data.rfind(FRAME_START)) > data.rfind(FRAME_END):
        return start
    return found.start() if (found := UNFINISHED_SEQUENCE.search(data)) else len(data)


class DrawingScreen(pyte.Screen):
    """A screen that tracks which cells show part of an image. Writing text to a cell erases that part."""

    def __init__(self, columns: int, lines: int) -> None:
        self.drawn: set[tuple[int, int]] = set()
        super().__init__(columns, lines)

    def draw(self, data: str) -> None:
        for char in data:
            super().draw(char)
            self.drawn.discard((self.cursor.x - 1, self.cursor.y))

    def draw_picture(self, width: int, height: int) -> None:
        x, y = self.cursor.x, self.cursor.y
        self.drawn |= {(x + column, y + row) for column in range(width) for row in range(height)}
        self.cursor.y += height  # terminals differ here, so the program must not rely on it
        self.cursor.x = 0

    def set_mode(self, *modes: int, **options: bool) -> None:
        self._switch(modes)
        super().set_mode(*modes, **options)

    def reset_mode(self, *modes: int, **options: bool) -> None:
        self._switch(modes)
        super().reset_mode(*modes, **options)

    def _switch(self, modes: tuple[int, ...]) -> None:
        if 1049 in modes:  # the alternate screen
            self.reset()
            self.drawn.clear()


class DrawingTerminal(Terminal):
    """Emulates a terminal with one of the graphics protocols: responds to queries and draws images."""

    def __init__(self, protocol: str, home: Path) -> None:
        self.protocol = protocol
        self.images: dict[int, tuple[int, int]] = {}  # kitty only: columns and rows by image ID
        self._unread = b""
        environment = {"DFS_HOME": str(home), "PS1": "READY> ", "TMUX": ""}
        super().__init__(["--norc", "--noprofile", "-i"], environment, program="/bin/bash")
        self.screen = DrawingScreen(COLUMNS, ROWS)
        self._stream = pyte.ByteStream(self.screen)

    def feed(self, data: bytes) -> None:
        """Handle the graphics commands and queries in `data`, and pass the rest to the screen."""
        data = self._unread + data
        length = complete_length(data)
        data, self._unread = data[:length], data[length:]
        while data:
            found = [(data.find(begin), begin) for begin in COMMANDS if begin in data]
            at, begin = min(found, default=(len(data), b""))
            self._text(data[:at])
            data = data[at:]
            if not begin:
                return
            end = data.find(COMMANDS[begin], len(begin))
            if end < 0:
                self._unread = data + self._unread
                return
            self._command(data[len(begin) : end].decode())
            data = data[end + len(COMMANDS[begin]) :]

    def _text(self, data: bytes) -> None:
        self._stream.feed(data.replace(b"\x1b[>q", b"").replace(b"\x1b[16t", b""))
        if FRAMES_QUERY in data:
            self.child.send(FRAMES_REPLY)
        if b"\x1b[>q" in data:
            self.child.send(f"\x1bP>|{NAMES[self.protocol]}\x1b\\")
        if b"\x1b[16t" in data:
            self.child.send(f"\x1b[6;{HIGH};{WIDE}t")
        if b"\x1b[c" in data:
            self.child.send(f"\x1b[?64;1{';4' * (self.protocol == 'sixel')};22c")

    def _command(self, text: str) -> None:
        if self.protocol == "kitty":
            values = dict(part.split("=") for part in text.partition(";")[0].split(","))
            if values.get("a") == "T":
                self.images[int(values["i"])] = int(values["c"]), int(values["r"])
            elif values.get("a") == "d":
                self.images.pop(int(values["i"]), None)
        elif self.protocol == "iterm2":
            size = re.search(r"width=(\d+);height=(\d+)", text)
            assert size is not None
            self.screen.draw_picture(*map(int, size.groups()))
        else:
            size = re.search(r'"1;1;(\d+);(\d+)', text)
            assert size is not None
            width, height = map(int, size.groups())
            self.screen.draw_picture(-(-width // WIDE), -(-height // HIGH))

    @property
    def pictured(self) -> set[tuple[int, int]]:
        if self.protocol != "kitty":
            return self.screen.drawn
        colours = {FG_BG_256[number & 255] for number in self.images}
        cells = ((x, y, self.screen.buffer[y][x]) for x in range(self.screen.columns) for y in range(self.screen.lines))
        return {(x, y) for x, y, cell in cells if cell.data[0] == PLACEHOLDER and cell.fg in colours}

    def resize(self, columns: int, rows: int) -> None:
        """Resize the terminal. Its content stays until the program overwrites it."""
        self.screen.resize(rows, columns)
        self.screen.drawn = {(x, y) for x, y in self.screen.drawn if x < columns and y < rows}
        self.child.setwinsize(rows, columns)

    def lose_all(self) -> None:
        """Clear the screen and all images, as if a new terminal had been attached."""
        self.screen.erase_in_display(2)
        self.screen.drawn.clear()
        self.images.clear()

    def shows_picture(self, columns: int, rows: int) -> bool:
        """Return whether one complete image of at least this size is shown, with no text in it."""
        cells = self.pictured
        if not cells:
            return False
        (left, right), (top, bottom) = ((min(side), max(side)) for side in zip(*cells, strict=True))
        whole = len(cells) == (right - left + 1) * (bottom - top + 1)
        return whole and right - left >= columns and bottom - top >= rows and self.is_clean()

    def is_clean(self) -> bool:
        """Return whether no image covers any text, and no placeholder is left without its image."""
        cells = self.pictured
        if self.protocol == "kitty":
            every = [(x, y) for x in range(self.screen.columns) for y in range(self.screen.lines)]
            return cells == {(x, y) for x, y in every if self.screen.buffer[y][x].data[0] == PLACEHOLDER}
        return all(self.screen.buffer[y][x].data == " " for x, y in cells)


@pytest.fixture
def home(tmp_path: Path) -> Iterator[Path]:
    (tmp_path / "dashboard.toml").write_text('view = "keys"')
    (tmp_path / "program.py").write_text(PROGRAM)
    return tmp_path


@pytest.fixture
def opened(home: Path) -> Iterator[Callable[[str], DrawingTerminal]]:
    """`opened(protocol)` starts the dashboard in a terminal, which is closed after the test."""
    with ExitStack() as ending:

        def start(protocol: str) -> DrawingTerminal:
            terminal = DrawingTerminal(protocol, home)
            ending.callback(terminal.child.close, force=True)
            terminal.sees("READY>")
            # Use a parent shell, as `make run` does: bash gets the terminal back only when both have stopped.
            terminal.child.send(f"/bin/sh -c '{sys.executable} {home / 'program.py'}; true'\r")
            terminal.sees("backups/")
            return terminal

        yield start


@pytest.mark.parametrize(("terminal_is", "setting"), [("none", "auto"), ("kitty", "blocks")])
def test_a_terminal_without_pictures_gets_half_blocks(terminal_is, setting, home, opened):
    with (home / "dashboard.toml").open("a") as settings:
        settings.write(f'\npictures = "{setting}"')
    terminal = opened(terminal_is)
    assert b"\x1b[>q" not in terminal.raw, "the terminal is queried only when an image is needed"
    terminal.press("e")
    terminal.sees("▀" * 20)
    assert (b"\x1b[>q" in terminal.raw) == (setting == "auto")
    assert not any(command in terminal.raw for command in COMMANDS)


@pytest.mark.parametrize("protocol", ["kitty", "iterm2", "sixel"])
def test_a_picture_is_drawn_and_leaves_nothing_behind(protocol, opened):
    terminal = opened(protocol)
    terminal.press("e")
    terminal.until(lambda: terminal.shows_picture(20, 6), "the picture beside the keys")
    beside = set(terminal.pictured)
    terminal.child.send("r")  # its dialog is high enough to cover a corner of the picture
    terminal.sees("Retrieve backups/")
    terminal.until(lambda: terminal.pictured < beside and terminal.is_clean(), "a question over the picture")
    terminal.press("\x1b")
    terminal.until(lambda: terminal.pictured == beside and terminal.is_clean(), "the picture after the question")
    terminal.press("i")
    terminal.until(lambda: terminal.shows_picture(60, 25), "the picture on the whole screen")
    large = set(terminal.pictured)
    terminal.lose_all()
    terminal.press("\x12")
    terminal.until(lambda: terminal.pictured == large and terminal.is_clean(), "the large picture in another terminal")
    terminal.press("\x1b")
    terminal.until(lambda: terminal.pictured == beside and terminal.is_clean(), "the small picture again")
    terminal.press("1")
    terminal.sees("[1 Home]")
    terminal.until(lambda: not terminal.pictured and terminal.is_clean(), "a view without a picture")
    terminal.press("4")
    terminal.until(lambda: terminal.pictured == beside and terminal.is_clean(), "the picture again")

    terminal.resize(COLUMNS - 8, ROWS - 8)
    terminal.until(lambda: terminal.pictured != beside and terminal.shows_picture(15, 4), "the picture in less space")
    terminal.resize(COLUMNS, ROWS)
    terminal.until(lambda: terminal.pictured == beside and terminal.is_clean(), "the picture as before")

    terminal.lose_all()
    terminal.press("\x12")
    terminal.until(lambda: terminal.pictured == beside and terminal.is_clean(), "the picture in another terminal")
    terminal.sees("HEALTHY")

    terminal.child.send("\x1a")
    terminal.sees("Stopped")
    assert not terminal.pictured and not terminal.images
    terminal.child.send("fg\r")
    terminal.until(lambda: terminal.pictured == beside and terminal.is_clean(), "the picture after fg")
    terminal.sees("? Help")
    terminal.press("q")
    terminal.sees("READY>")
    assert not terminal.pictured and not terminal.images
