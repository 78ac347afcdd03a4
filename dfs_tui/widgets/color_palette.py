"""Colours for terminals with 256 of them, which tmux has unless it is told otherwise.

Rich turns each channel of a colour to the next of six levels by itself. The dark greys of many themes become teal or
brown by that, so the nearest colour as a whole is chosen here first.
"""

from __future__ import annotations

from functools import lru_cache

from rich.color import Color, ColorType
from rich.segment import Segment
from rich.style import Style
from textual.color import Color as TextualColor
from textual.filter import LineFilter

_LEVELS = (0, 95, 135, 175, 215, 255)  # of the colour cube, which begins at 16
_GREYS = tuple(range(8, 248, 10))  # from 232


@lru_cache(maxsize=1024)
def nearest(colour: Color) -> Color:
    """The colour of the palette that is most like this one. The first sixteen are left out: users change them."""
    if colour.type is not ColorType.TRUECOLOR or colour.triplet is None:
        return colour
    wanted = tuple(colour.triplet)
    places = [min(range(6), key=lambda at: abs(_LEVELS[at] - part)) for part in wanted]
    grey = min(range(24), key=lambda at: abs(3 * _GREYS[at] - sum(wanted)))
    off_cube = sum((_LEVELS[at] - part) ** 2 for at, part in zip(places, wanted, strict=True))
    off_grey = sum((_GREYS[grey] - part) ** 2 for part in wanted)
    red, green, blue = places
    return Color.from_ansi(232 + grey if off_grey < off_cube else 16 + 36 * red + 6 * green + blue)


@lru_cache(maxsize=1024)
def _in_palette(look: Style) -> Style:
    colour, ground = look.color, look.bgcolor
    return look + Style(color=colour and nearest(colour), bgcolor=ground and nearest(ground))


class NearestColours(LineFilter):
    """Draws with the palette's colours."""

    def apply(self, segments: list[Segment], background: TextualColor) -> list[Segment]:
        return [Segment(text, look and _in_palette(look), control) for text, look, control in segments]
