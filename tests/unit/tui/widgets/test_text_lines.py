"""Lines of styled text, the tabs and the key hints."""

from typing import get_args

from rich.style import Style

from dfs_tui.keymap import VIEWS
from dfs_tui.widgets.cells import Tone, cell
from dfs_tui.widgets.text_lines import Lines, Tabs, blanks, line, tone_style
from tests.unit.tui.widget_host import hosted


async def test_every_tone_has_its_own_style_without_a_background():
    lines = Lines("x")
    async with hosted(lines):
        styles = {tone: tone_style(lines, tone) for tone in get_args(Tone)}
        assert styles[""] == Style.null()
        assert len({(style.color, style.bold) for tone, style in styles.items() if tone}) == len(get_args(Tone)) - 1
        assert all(style.bgcolor is None for style in styles.values())


async def test_a_line_has_exactly_the_given_width():
    lines = Lines("x")
    async with hosted(lines):
        for text in ("", "short", "日本語の長い名前です"):
            strip = line(lines, ((text, "good"),), 12, Style.null(), "…")
            assert sum(segment.cell_length for segment in strip) == 12
    assert blanks(3) == "   "


async def test_the_number_of_shown_rows_comes_first_in_the_lower_border():
    made = Lines("box", classes="panel")
    made.styles.border = ("round", "white")
    made.styles.height = 4
    async with hosted(made) as host:
        made.set_title("[bold]x[/bold] [link=y]", "5 here")
        made.set_count("3 of 12")
        await host.pilot.pause()
        assert "[bold]x[/bold] [link=y]" in host.text, "a title is no markup"
        assert "3 of 12 \u00b7 5 here" in host.text
        made.set_count("")
        made.set_title("", "")
        await host.pilot.pause()
        assert made.border_title is None
        assert made.border_subtitle is None


async def test_lines_are_shown_unchanged_and_clipped_at_the_edge():
    lines = Lines("x")
    async with hosted(lines, (20, 4)) as host:
        lines.set_lines([(("[b]", "bad"), ("plain", "")), cell("a line that is too long for it")])
        await host.pilot.pause()
        assert host.lines[0] == "[b]plain"
        assert host.lines[1] == "a line that is too…"
        lines.set_lines([cell("one")])
        await host.pilot.pause()
        assert host.text.strip() == "one"


async def test_a_narrow_line_of_tabs_keeps_the_numbers_and_the_current_name():
    tabs = Tabs(VIEWS)
    async with hosted(tabs, (40, 3)) as host:
        tabs.set_view("transfers")
        await host.pilot.pause()
        assert "[5 Transfers]" in host.lines[0]
        assert "Home" not in host.lines[0]
        assert len(host.lines[0]) <= 40
