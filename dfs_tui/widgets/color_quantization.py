"""Map true colours to the palette of 256-colour terminals, such as tmux in its default configuration.

Rich rounds each channel separately to one of six levels, which turns the dark greys of many themes teal or brown. This
module runs first and picks the palette entry that is nearest to the colour as a whole.
"""

from __future__ import annotations

from functools import lru_cache

from rich.color import Color, ColorType
from rich.segment import Segment
from rich.style import Style
from textual.color import Color as TextualColor
from textual.filter import LineFilter

_LEVELS = (0, 95, 135, 175, 215, 255)  # channel values of the 6x6x6 colour cube, which starts at palette index 16
_GREYS = tuple(range(8, 248, 10))  # the grey ramp, which starts at palette index 232


@lru_cache(maxsize=1024)
def nearest(colour: Color) -> Color:
    """Return the nearest colour in the 256-colour palette. The first 16 are excluded, because users redefine them."""
    if colour.type is not ColorType.TRUECOLOR or colour.triplet is None:
        return colour
    wanted = tuple(colour.triplet)
    indexes = [min(range(6), key=lambda at: abs(_LEVELS[at] - part)) for part in wanted]
    grey = min(range(24), key=lambda at: abs(3 * _GREYS[at] - sum(wanted)))
    off_cube = sum((_LEVELS[at] - part) ** 2 for at, part in zip(indexes, wanted, strict=True))
    off_grey = sum((_GREYS[grey] - part) ** 2 for part in wanted)
    red, green, blue = indexes
    return Color.from_ansi(232 + grey if off_grey < off_cube else 16 + 36 * red + 6 * green + blue)


@lru_cache(maxsize=1024)
def _in_palette(style: Style) -> Style:
    colour, background = style.color, style.bgcolor
    return style + Style(color=colour and nearest(colour), bgcolor=background and nearest(background))


class NearestColours(LineFilter):
    """A line filter that replaces every true colour with the nearest colour in the 256-colour palette."""

    def apply(self, segments: list[Segment], background: TextualColor) -> list[Segment]:
        return [Segment(text, style and _in_palette(style), control) for text, style, control in segments]
