"""Every view, the help and some dialogs, in every colour mode and theme, as a dark and a light terminal show them."""

from functools import cache
from itertools import pairwise
from typing import NamedTuple

import pytest
from rich.console import COLOR_SYSTEMS
from rich.terminal_theme import TerminalTheme

from dfs_tui.cluster.events import SourceFailed
from dfs_tui.keymap import VIEWS
from dfs_tui.textual_internals.accessors import painted_lines
from tests.unit.tui.app_driver import dashboard, make_tree

pytestmark = pytest.mark.slow

MODES = {
    "true colour": {"TERM": "xterm-256color", "COLORTERM": "truecolor"},
    "256 colours": {"TERM": "xterm-256color"},
    "16 colours": {"TERM": "xterm"},
    "no colour": {"TERM": "xterm-256color", "NO_COLOR": "1"},
}
# The palette of xterm. As in most terminals, the default background is also one of the sixteen colours.
NORMAL = [(0, 0, 0), (205, 0, 0), (0, 205, 0), (205, 205, 0), (0, 0, 238), (205, 0, 205), (0, 205, 205), (229,) * 3]
BRIGHT = [(127,) * 3, (255, 0, 0), (0, 255, 0), (255, 255, 0), (92, 92, 255), (255, 0, 255), (0, 255, 255), (255,) * 3]
TERMINALS = {
    "dark": TerminalTheme(NORMAL[0], NORMAL[7], NORMAL, BRIGHT),
    "light": TerminalTheme(BRIGHT[7], NORMAL[0], NORMAL, BRIGHT),
}
# The keys that lead from each screen to the next, and the number of bars there. Cards and empty lists have none.
SCREENS = {
    "Home": ("1", 0),
    "Home's files": ("tab", 1),
    "Nodes": ("2", 1),
    "Sync": ("3", 0),
    "Transfers": ("5", 0),
    "Log": ("6", 1),
    "Sharing": ("7", 1),
    "Files": ("4", 1),
    "the help": ("question_mark", 1),
    "the search": ("ctrl+p down", 1),
    "a question": ("escape delete", 0),
    "a filter": ("escape slash", 0),
    "Files again": ("enter", 1),
}
STALE_SCREENS = {"Home without nodes": ("1", 0), "Files without nodes": ("4", 1)}
CONTRAST_MIN = 1.6  # for words; a frame, or the screen behind a dialog, only has to differ from its background


class Glyph(NamedTuple):
    text: str
    colour: tuple[int, ...]
    background: tuple[int, ...]


@cache
def colours_of(style, system, terminal):
    """Return the colours of the text and the background that the terminal shows for `style`."""
    palette = TERMINALS[terminal]
    colour, background = palette.foreground_color, palette.background_color
    if style is None:
        return colour, background
    if style.color is not None:
        colour = style.color.downgrade(COLOR_SYSTEMS[system]).get_truecolor(palette)
    if style.bgcolor is not None:
        background = style.bgcolor.downgrade(COLOR_SYSTEMS[system]).get_truecolor(palette, foreground=False)
    if style.dim:
        colour = tuple((2 * one + other) // 3 for one, other in zip(colour, background, strict=True))
    return (background, colour) if style.reverse else (colour, background)


def painted(app):
    """Return the segments of each line, as the last repaints have left them."""
    lines = painted_lines(app.screen, range(app.size.height))
    return [[segment for strip in line for segment in strip] for line in lines]


def seen(app, lines, terminal):
    system = app.console.color_system
    return [[Glyph(text, *colours_of(style, system, terminal)) for text, style, _ in line if text] for line in lines]


@cache
def contrast(*colours):
    def luminance(colour):
        red, green, blue = ((value / 255) ** 2.2 for value in colour)
        return 0.2126 * red + 0.7152 * green + 0.0722 * blue

    dark, bright = sorted(map(luminance, colours))
    return (bright + 0.05) / (dark + 0.05)


def bars(lines):
    """Return the rows that begin with the cursor's sign, on another background than the frame beside it."""
    return [
        "".join(run.text for run in line)
        for line in lines
        for before, run in pairwise(line)
        if run.text.startswith("▸") and run.background != before.background
    ]


def unreadable(app, lines):
    front = app.screen.children[0].region if app.screen.is_modal else app.size.region
    for y, line in enumerate(lines):
        x = 0
        for run in line:
            is_word = front.contains(x, y) and any(map(str.isalnum, run.text))
            is_invisible = run.text.strip() and run.colour == run.background
            if is_invisible or (is_word and contrast(run.colour, run.background) < CONTRAST_MIN):
                yield run
            x += len(run.text)


async def faults_in(drive, screens):
    """Visit `screens` in each theme, and return what is wrong with them."""
    app, faults = drive.app, []
    for theme in [app.theme] if app.no_color else sorted(app.available_themes):
        app.theme = theme
        for screen, (keys, bars_wanted) in screens.items():
            await drive.press(*keys.split())
            segments = painted(app)
            for terminal in TERMINALS:
                lines = seen(app, segments, terminal)
                place = f"{screen} in {theme} on a {terminal} terminal"
                if len(bars(lines)) != bars_wanted:
                    faults.append(f"{place}: {bars(lines)} have the bar")
                if run := next(unreadable(app, lines), None):
                    faults.append(f"{place}: {run}")
        assert "✔" in bars(lines)[0], f"the mark is hidden in {theme}"
    return faults


@pytest.mark.sampled
@pytest.mark.parametrize("mode", MODES)
async def test_one_row_has_the_bar_and_every_text_is_readable(mode, monkeypatch, tmp_path):
    make_tree(tmp_path)
    monkeypatch.chdir(tmp_path / "pics")  # for the local pane
    for name in ("COLORTERM", "NO_COLOR"):
        monkeypatch.delenv(name, raising=False)
    for name, value in MODES[mode].items():
        monkeypatch.setenv(name, value)
    assert {title for _, _, title in VIEWS} <= SCREENS.keys()
    async with dashboard(size=(120, 30), nodes=3, keys=12, paints=True) as drive:
        drive.cluster.kill("n3")  # for the colours of warnings
        await drive.sees("DEGRADED")
        drive.app.preferences.begin_guide()
        await drive.press("4", "space", "k", "m")  # two panes, and a mark under the cursor
        faults = await faults_in(drive, SCREENS)
        for name in ("n1", "n2"):
            drive.cluster.kill(name)
        await drive.pass_time(5.0)
        drive.app.bridge.receive(SourceFailed("no node answers"))  # the last data stays on screen, dimmed
        await drive.look()
        assert drive.app.no_color or drive.app.main_screen.has_class("-stale")
        faults += await faults_in(drive, STALE_SCREENS)
    assert not faults, "\n".join(faults)
