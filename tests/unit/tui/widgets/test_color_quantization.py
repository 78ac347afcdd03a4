"""Themes on terminals with 256 colours."""

import pytest
from rich.color import Color

from dfs_tui.widgets.color_quantization import nearest


@pytest.mark.parametrize(
    ("colour", "number"),
    [("#2E3440", 237), ("#000000", 16), ("#FFFFFF", 231), ("#FF0000", 196), ("#88C0D0", 110)],
    ids=["the background of nord stays grey", "black", "white", "red", "light blue"],
)
def test_the_nearest_colour_is_taken(colour, number):
    assert nearest(Color.parse(colour)).number == number


def test_colours_of_the_terminal_itself_stay():
    assert nearest(Color.parse("red")) == Color.parse("red")
    assert nearest(Color.default()) == Color.default()
