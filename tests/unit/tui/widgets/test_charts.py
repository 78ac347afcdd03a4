"""Progress bars, sparklines and graphs."""

import pytest

from dfs_tui.widgets import charts
from dfs_tui.widgets.cells import ASCII, UNICODE, text_of


@pytest.mark.parametrize(
    ("share", "drawn"),
    [
        (-1, "----------"),
        (0, "----------"),
        (0.001, "#---------"),
        (0.5, "#####-----"),
        (0.999, "#########-"),
        (1, "##########"),
        (7, "##########"),
    ],
)
def test_a_bar_shows_any_progress_and_is_full_only_at_the_end(share, drawn):
    assert text_of(charts.bar(share, 10, ASCII)) == drawn


@pytest.mark.parametrize(
    ("shares", "drawn"),
    [
        ((0, 0, 0), "----------"),
        ((0, 0, 0.01), ">---------"),
        ((0.19, 0.49, 0.5), "#===>-----"),
        ((0.999, 0.999, 0.999), "#########-"),
        ((0.8, 0.2, 0.9), "########>-"),
        ((1, 1, 0.5), "#####-----"),
        ((1, 1, 1), "##########"),
    ],
)
def test_an_upper_layer_is_never_longer_than_the_one_below(shares, drawn):
    signs = ("#", "=", ">")
    layered = [(share, sign, "") for share, sign in zip(shares, signs, strict=True)]
    assert text_of(charts.stacked_bar(layered, 10, ASCII)) == drawn


@pytest.mark.parametrize(
    ("found", "wanted", "drawn", "tone"),
    [
        (3, 3, "●●●", "good"),
        (2, 3, "●●○", "warn"),
        (0, 3, "○○○", "bad"),
        (4, 3, "●●●", "good"),
        (6, 7, "6/7", "warn"),
        (-1, 3, "? of 3", "dim"),
    ],
)
def test_copies_are_dots_and_missing_ones_hollow(found, wanted, drawn, tone):
    spans = charts.copies(found, wanted, UNICODE)
    assert text_of(spans) == drawn
    assert spans[0][1] == tone


def test_a_sparkline_has_the_given_width_and_ends_with_the_newest_value():
    drawn = charts.sparks([0.0, 4.0], 5, UNICODE)
    assert len(drawn) == 5
    assert drawn[-1] == UNICODE.sparks[-1]
    assert charts.sparks([], 3, UNICODE) == UNICODE.sparks[0] * 3


def test_a_graph_has_a_baseline_shows_the_smallest_value_and_leaves_a_gap_for_an_unknown_one():
    lines = charts.columns([8.0, 6.0, 0.0, 0.001, -1.0], (6, 2), 8.0, UNICODE, "accent")
    assert [text_of(line) for line in lines] == [" █▄   ", "▁██▁▁ "]
    assert lines[1] == (("▁", "faint"), ("██", "accent"), ("▁", "faint"), ("▁", "accent"), (" ", "faint"))
