"""The escape sequences that a terminal receives for an image, or for its visible part."""

import base64
import io
import re

import pytest
from PIL import Image

from dfs_tui.files.terminal_images import Graphics, Protocol

CELL = (8, 17)
RED, BLUE = (255, 0, 0), (0, 0, 255)


def quartered() -> Image.Image:
    """Red, and blue at the bottom right."""
    picture = Image.new("RGB", (160, 170), RED)
    picture.paste(BLUE, (80, 85, 160, 170))
    return picture


def decoded(sixel: str) -> Image.Image:
    """As a terminal reads it."""
    found = re.fullmatch(r'\x1bP0;1;0q"1;1;(\d+);(\d+)(.*)\x1b\\', sixel)
    picture = Image.new("RGBA", (int(found[1]), int(found[2])))
    colours: dict[int, tuple[int, ...]] = {}
    colour, x, y = 0, 0, 0
    for sign, numbers, times, char in re.findall(r"([#$-])([\d;]*)|(?:!(\d+))?([?-~])", found[3]):
        if sign == "#":
            colour, *parts = map(int, numbers.split(";"))
            if parts:
                colours[colour] = tuple(round(value * 2.55) for value in parts[1:])
        elif sign:
            x, y = 0, y + 6 * (sign == "-")
        else:
            for column in range(x, x + int(times or 1)):
                for bit in range(6):
                    if (ord(char) - 63) >> bit & 1:
                        picture.putpixel((column, y + bit), colours[colour])
            x += int(times or 1)
    return picture


def drawn(protocol: Protocol, written: str) -> Image.Image:
    """The picture in this output."""
    if protocol == "sixel":
        return decoded(written[written.index("\x1bP") : written.index("\x1b\\") + 2])
    found = re.search("File=[^:]*:([^\x07]*)\x07", written)
    return Image.open(io.BytesIO(base64.b64decode(found[1])))


def colour_at(picture: Image.Image, x: float, y: float) -> str:
    found = picture.convert("RGB").getpixel((int(x * picture.width), int(y * picture.height)))
    return "red" if found[0] > 200 > 60 > found[2] else "blue" if found[2] > 200 > 60 > found[0] else str(found)


@pytest.mark.parametrize("protocol", ["iterm2", "sixel"])
def test_the_part_on_screen_is_drawn(protocol):
    graphics = Graphics(protocol, CELL)
    lines = graphics.add_image(quartered(), 20, 10)
    assert [len(line) for line in lines] == [20] * 10
    whole = drawn(protocol, graphics.substitute("\n".join(lines)))
    quarters = [colour_at(whole, x, y) for x, y in ((0.2, 0.2), (0.8, 0.2), (0.2, 0.8), (0.8, 0.8))]
    assert quarters == ["red", "red", "red", "blue"]
    right = drawn(protocol, graphics.substitute("\n".join(line[12:] for line in lines)))
    assert [colour_at(right, 0.5, y) for y in (0.2, 0.8)] == ["red", "blue"]
    assert colour_at(drawn(protocol, graphics.substitute(lines[9][12:])), 0.5, 0.5) == "blue"


def test_nothing_is_drawn_where_a_picture_lets_the_background_through():
    picture = Image.new("RGBA", (80, 170), (*RED, 255))
    picture.paste((0, 0, 0, 0), (0, 0, 80, 85))
    graphics = Graphics("sixel", CELL)
    found = drawn("sixel", graphics.substitute("\n".join(graphics.add_image(picture, 10, 10))))
    assert found.getpixel((40, 20)) == (0, 0, 0, 0)
    assert colour_at(found, 0.5, 0.8) == "red"


def test_kitty_gets_a_picture_once_and_forgets_old_ones():
    graphics = Graphics("kitty", CELL)
    texts = ["\n".join(graphics.add_image(quartered(), 20, 10)) for _ in range(2)]
    first = graphics.substitute(texts[0])
    assert first.count("a=T") == 1 and "a=T" not in graphics.substitute(texts[0])
    number = re.findall(r"i=(\d+)", first)[0]
    for _ in range(8):
        texts.append("\n".join(graphics.add_image(quartered(), 20, 10)))
    assert f"a=d,d=I,q=2,i={number}" in graphics.substitute(texts[-1])
    assert graphics.substitute(texts[0]) == re.sub("[^\n]", " ", texts[0]), "what is forgotten is blank"


def test_in_tmux_commands_are_passed_through_to_the_terminal():
    graphics = Graphics("kitty", CELL, in_tmux=True)
    written = graphics.substitute("\n".join(graphics.add_image(quartered(), 20, 10)))
    assert re.findall("(?s)\x1b_G", re.sub("\x1bPtmux;(\x1b\x1b|[^\x1b])*\x1b\\\\", "", written)) == []
    assert "\x1bPtmux;\x1b\x1b_Ga=T" in written
