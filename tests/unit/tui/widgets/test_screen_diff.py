"""A terminal looks the same whether it receives all of Textual's output or only the changed cells."""

import re
from functools import partial

import pyte
import pytest
from hypothesis import example, given
from hypothesis import strategies as st
from rich.cells import set_cell_size
from textual import events
from textual.drivers.headless_driver import HeadlessDriver
from textual.geometry import Size

from dfs_tui.cluster.events import KeysListed
from dfs_tui.widgets.screen_diff import ScreenDiff
from tests.unit.tui.app_driver import dashboard
from tests.unit.tui.values import entry_of

WIDTH, HEIGHT = 24, 4
LETTER_MOST = 12 * 1024  # bytes for a letter of a filter: a tenth of a second on a slow ssh line


class Terminals:
    """One terminal that gets everything, and one that gets what `ScreenDiff` sends."""

    def __init__(self, width, height):
        self.painting = ScreenDiff()
        self.painting.invalidate((width, height))
        self.screens = [pyte.Screen(width, height), pyte.Screen(width, height)]
        self._streams = [pyte.Stream(screen) for screen in self.screens]
        for stream in self._streams:  # with automatic wrapping, pyte begins a new line for an accent at a line's end
            stream.feed("\x1b[?7l")
        self.sent = 0

    def write(self, text):
        short = self.painting.diff(text)
        self.sent += len(short.encode())
        for stream, said in zip(self._streams, (text, short), strict=True):
            stream.feed(re.sub(r"\x1b\]22;[^\x07]*\x07", "", said))  # the shape of the pointer, unknown to pyte

    def shows(self, text):
        """Does a person see this in the second one?"""
        return any(text in line for line in self.screens[1].display)

    def assert_same(self):
        whole, short = self.screens
        assert short.buffer == whole.buffer


pieces = st.tuples(
    st.sampled_from(["", "1", "7", "31", "1;38;2;1;2;3;48;2;4;5;6", "38;2;1;2;3;48;2;9;9;9", "48;5;17", "94;101"]),
    st.text(alphabet="ab─●  日é\u0301🙂", min_size=1, max_size=12),
)


@st.composite
def paintings(draw):
    """One update of the toolkit: places, each with pieces of text in a style."""
    out = []
    for _ in range(draw(st.integers(1, 4))):
        x, room = draw(st.sampled_from([(0, WIDTH), (0, 9), (3, 12), (15, WIDTH - 15)]))
        out.append(f"\x1b[{draw(st.integers(1, HEIGHT))};{x + 1}H")
        for look, text in draw(st.lists(pieces, min_size=1, max_size=3)):
            fitting = set_cell_size(text, min(room, len(text)))
            room -= min(room, len(text))
            out.append(f"\x1b[{look}m{fitting}\x1b[0m" if look else fitting)
    return "".join([*out, "\x1b[1;1H"])


@example(["\x1b[2;1Habc\x1b[1;1H", "\x1b[2J", "\x1b[2;1Habc\x1b[1;1H"])
@example(["\x1b[1;1Ha\x1b[1;1H", "\x1b[4;1Haaaaaaaaaaaaaaaaaaaa日日\u0301\x1b[1;1Ha\x1b[1;1H"])
@given(st.lists(paintings() | st.sampled_from(["\x1b[2J", "\x1b[?2026h", "\x1b[?25l", "\x1b[H\x1b[2Jab"]), max_size=8))
def test_any_sequence_of_paintings_looks_the_same(updates):
    terminals = Terminals(WIDTH, HEIGHT)
    for update in updates:
        terminals.write(update)
        terminals.assert_same()


def test_a_character_of_uncertain_width_after_a_long_text_is_sent_as_it_is():
    update = f"\x1b[1;1H{'a' * 70}\U0010eeee\x1b[1;1H"
    terminals = Terminals(80, 1)
    terminals.write(update)  # with a pattern that goes back for each letter, this would take far too long
    terminals.assert_same()


def test_what_was_painted_for_a_wider_window_is_not_relied_on():
    painting = ScreenDiff()
    painting.invalidate((4, 1))
    painting.diff("\x1b[1;1Habcdef\x1b[1;1H")  # on its way when the window became narrow: the last cell shows f
    assert "d" in painting.diff("\x1b[1;1Habcd\x1b[1;1H")


def test_what_was_painted_for_a_taller_window_leaves_nothing_in_the_last_row():
    terminals = Terminals(WIDTH, 3)
    terminals.write("\x1b[3;1Habc\x1b[4;1Hxyz\x1b[1;1H")  # laid out before the window became lower
    terminals.write("\x1b[3;1Habc\x1b[1;1H")
    terminals.assert_same()


@pytest.fixture
def painted(monkeypatch):
    """`painted(width, height)`: terminals that get what the dashboard paints."""

    def make(width, height):
        terminals = Terminals(width, height)
        monkeypatch.setattr(HeadlessDriver, "is_headless", False)  # else the toolkit makes no text of what it paints
        monkeypatch.setattr(HeadlessDriver, "write", lambda _, text: terminals.write(text))
        return terminals

    return make


async def test_a_letter_of_a_filter_takes_few_bytes(painted):
    terminals = painted(200, 60)
    async with dashboard(size=(200, 60), paints=True) as drive:
        many = tuple(entry_of(f"photos/{n // 100:03}/img-{n:06}.raw", n + 1, n * 7, 0.0, 3) for n in range(2000))
        drive.app.bridge.receive(KeysListed(many, complete=False))
        await drive.press("1", "4", "colon", "escape", "slash")
        for count, letter in enumerate("0012", 1):
            terminals.sent = 0
            await drive.press(letter)
            await drive.until(partial(terminals.shows, "/0012"[: count + 1]))  # the toolkit paints by a timer
            assert terminals.sent < LETTER_MOST
            terminals.assert_same()
        assert "/0012" in drive.text
        await drive.press("escape", "question_mark", "escape", "2", "k", "5")
        terminals.assert_same()


@pytest.mark.parametrize(("keys", "seen"), [((), "HEALTHY"), (("ctrl+k",), "Kill n1?")])
async def test_a_shortcut_repairs_a_screen_that_another_program_wrote_to(keys, seen, painted):
    terminals = painted(120, 36)
    async with dashboard(paints=True) as drive:
        drive.app.screen_diff = terminals.painting
        await drive.press(*keys)
        await drive.until(lambda: terminals.shows(seen))
        whole, short = terminals.screens
        short.erase_in_display(2)
        short.draw("Broadcast message")
        await drive.press("ctrl+r")
        await drive.until(lambda: short.buffer == whole.buffer)
        assert not terminals.shows("Broadcast")


async def test_a_window_that_shrinks_briefly_is_repainted(painted):
    terminals = painted(120, 36)
    async with dashboard(paints=True) as drive:
        drive.app.screen_diff = terminals.painting
        await drive.until(lambda: terminals.shows("HEALTHY"))
        whole, short = terminals.screens
        short.erase_in_display(2)
        for size in (Size(120, 28), Size(120, 36)):
            drive.app.post_message(events.Resize(size, size))
        await drive.until(lambda: short.buffer == whole.buffer)
