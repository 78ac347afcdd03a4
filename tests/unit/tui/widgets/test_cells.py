"""Cells, column layout, glyphs, and the formatting of numbers, times and names."""

import subprocess
import unicodedata

import pytest
from hypothesis import given
from hypothesis import strategies as st
from rich.cells import cell_len

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import ASCII, GAP, UNICODE, Column, Glyphs, cell, clip_cell, fit, text_of, wrap_cell

COLUMNS = (
    Column("name", "NAME", 10, flex=1),
    Column("size", "SIZE", 8, align="right"),
    Column("age", "AGE", 6, priority=1),
    Column("pid", "PID", 6, priority=2),
)


def names(width: int) -> list[str]:
    return [placed.column.name for placed in fit(COLUMNS, width)]


def test_the_least_important_columns_go_first():
    assert names(80) == ["name", "size", "age", "pid"]
    assert names(35) == ["name", "size", "age"]
    assert names(25) == ["name", "size"]
    assert names(3) == ["name", "size"], "those of the first rank are kept even if they do not fit"


def test_flexible_columns_share_the_spare_width_completely():
    columns = (Column("a", "", 5, flex=3), Column("b", "", 5, flex=2), Column("c", "", 5))
    assert sum(placed.width for placed in fit(columns, 60)) + 2 * GAP == 60


@given(st.lists(st.text(max_size=8).filter(str.isprintable), max_size=5), st.integers(1, 30))
def test_a_clipped_cell_has_its_stated_width(texts, width):
    spans, used = clip_cell(tuple((text, "") for text in texts), width)
    assert used == cell_len(text_of(spans)) <= width


def test_a_clipped_text_is_marked():
    assert text_of(clip_cell((("abc", ""), ("defghi", "dim")), 6)[0]) == "abcde…"
    assert clip_cell(cell("abc"), 3) == (cell("abc"), 3)


def test_styled_text_is_wrapped_at_spaces_and_keeps_its_styles():
    said = (("Press ", "dim"), ("K", "accent"), (", then wait.", "dim"))
    first = (("Press ", "dim"), ("K", "accent"), (", ", "dim"))
    assert list(wrap_cell(said, 10)) == [first, (("then ", "dim"), ("wait.", "dim"))]
    assert list(wrap_cell((), 9)) == [()], "an empty line is kept"


@given(st.lists(st.text("ab  \N{CJK UNIFIED IDEOGRAPH-4E00}", max_size=12), max_size=4), st.integers(2, 12))
def test_wrapped_lines_have_all_words_and_fit_unless_a_word_is_too_long(texts, width):
    lines = [text_of(line) for line in wrap_cell(tuple((text, "") for text in texts), width)]
    assert " ".join(lines).split() == "".join(texts).split()
    assert all(cell_len(line) <= width or " " not in line for line in lines)


def signs_of(glyphs: Glyphs) -> tuple[str, ...]:
    names = (name for name in glyphs.__slots__ if name not in ("box", "ellipsis", "into", "sparks", "arrows"))
    return tuple(getattr(glyphs, name) for name in names) + tuple(glyphs.sparks + glyphs.arrows)


@pytest.mark.parametrize("glyphs", [UNICODE, ASCII])
def test_every_glyph_is_one_cell_wide_and_each_state_has_its_own(glyphs):
    assert {sign: cell_len(sign) for sign in signs_of(glyphs) if cell_len(sign) != 1} == {}
    states = {glyphs.up, glyphs.down, glyphs.stopped, glyphs.leaving, glyphs.suspect, glyphs.attention}
    assert len(states) == 6, "colour alone does not tell them apart"
    assert glyphs is UNICODE or "".join((*signs_of(ASCII), ASCII.ellipsis, ASCII.into)).isascii()


@pytest.mark.parametrize(
    ("count", "said"),
    [
        (-1, "?"),
        (0, "0 B"),
        (1023, "1023 B"),
        (1024, "1.00 KiB"),
        (1536, "1.50 KiB"),
        (10 * 1024, "10.0 KiB"),
        (999 * 1024, "999 KiB"),
        (1000 * 1024, "0.98 MiB"),
        (5 << 30, "5.00 GiB"),
        (123 << 40, "123 TiB"),
    ],
)
def test_a_size_is_shown_with_three_digits_and_a_unit(count, said):
    assert fmt.size(count) == said


@pytest.mark.parametrize(
    ("seconds", "said"),
    [
        (-1, "?"),
        (0.04, "0.0 s"),
        (9.9, "9.9 s"),
        (14.2, "14 s"),
        (102, "1 min 42 s"),
        (11100, "3 h 05 min"),
        (2e5, "2 d"),
    ],
)
def test_a_duration_has_two_units_at_most(seconds, said):
    assert fmt.duration(seconds) == said


@pytest.mark.parametrize(
    ("seconds", "said"), [(-3, "0 s"), (59, "59 s"), (60, "1 min"), (7300, "2 h"), (3 * 86400, "3 d"), (4e7, "1 y")]
)
def test_an_age_has_one_unit(seconds, said):
    assert fmt.age(seconds) == said


def test_a_running_transfer_never_shows_100_percent():
    assert fmt.percent(1000, 1000) == "99%"
    assert fmt.percent(1000, 1000, ended=True) == "100%"
    assert fmt.percent(0, 0) == "99%"
    assert fmt.percent(5, -1) == ""


@pytest.mark.parametrize(
    ("name", "shown"),
    [
        ("photos/2024/beach.raw", "photos/2024/beach.raw"),
        ("grüße/日本.txt", "grüße/日本.txt"),
        ("\x1b[31mred\x1b[0m", "\\x1b[31mred\\x1b[0m"),
        ("two\nlines\tand tab", "two\\nlines\\tand tab"),
        ("abc\u202etxt.exe", "abc\\u202etxt.exe"),
        ("zero\u200bwidth", "zero\\u200bwidth"),
        ("c1 \x9b31m", "c1 \\x9b31m"),
        ("[bold red]not markup[/]", "[bold red]not markup[/]"),
        ("\u0301accent first", "◌\u0301accent first"),
        ("e" + "\u0301" * 40, "e" + "\u0301" * 3),
        ("heart \u2764\ufe0f", "heart \u2764"),
        ("lone \ud800 surrogate", "lone \\ud800 surrogate"),
    ],
)
def test_a_name_is_shown_without_control_characters(name, shown):
    assert fmt.printable(name) == shown


@given(st.text())
def test_no_name_can_control_the_terminal(name):
    shown = fmt.printable(name)
    assert not [char for char in shown if unicodedata.category(char) in ("Cc", "Cf", "Cs", "Co", "Cn", "Zl", "Zp")]
    assert fmt.printable(shown) == shown


@given(st.text(), st.integers(0, 60))
def test_clipped_text_never_exceeds_its_width(text, width):
    name = fmt.printable(text)
    assert cell_len(fmt.clip(name, width)) <= width
    assert cell_len(fmt.clip_middle(name, width)) <= width


@given(st.text(), st.integers(0, 60))
def test_padded_text_has_exactly_its_width(text, width):
    assert cell_len(fmt.pad(fmt.printable(text), width)) == width


@pytest.mark.parametrize(
    ("path", "home", "said"),
    [
        ("/home/me/a", "/home/me", "~/a"),
        ("/home/me", "/home/me/", "~"),
        ("/home/men/a", "/home/me", "/home/men/a"),
        ("/a", "/", "/a"),
    ],
)
def test_the_home_directory_is_shown_as_a_tilde(path, home, said, monkeypatch):
    monkeypatch.setenv("HOME", home)
    assert fmt.tilde(path) == said


@pytest.mark.parametrize("path", ["~/a b", "~/it's", "~/", "/d/~/$HOME", "~other", "plain"])
def test_a_quoted_path_is_read_correctly_by_a_shell(path):
    command = f"printf %s {fmt.quote_path(path)}"
    read = subprocess.run(["/bin/sh", "-c", command], env={"HOME": "/h"}, capture_output=True)
    assert read.stdout.decode() == path.replace("~/", "/h/", 1 if path.startswith("~/") else 0)


def test_names_and_counts_are_written_as_words():
    assert [fmt.join_names(names) for names in ([], ["a"], ["a", "b", "c", "d"])] == ["", "a", "a, b, c and d"]
    assert fmt.count(1204) == "1,204"
    assert fmt.plural(1, "copy", "copies") == "1 copy"
    assert fmt.plural(2000, "file") == "2,000 files"
    assert fmt.rate(0) == "0 B/s"
    assert fmt.short_id("ab" * 32) == "abababababab"


def test_a_terminal_without_utf_8_gets_ascii_only(monkeypatch):
    monkeypatch.setattr(fmt.Terminal, "ascii_only", True)
    assert fmt.printable("Grüße 海.txt") == "Gr\\xfc\\xdfe \\u6d77.txt"
