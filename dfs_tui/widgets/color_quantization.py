"""Map true colours to the palette of terminals with 256 colours, such as tmux by default, or with only 16.

Rich rounds each channel separately to one of six levels, which turns the dark greys of many themes teal or brown. With
16 colours, it gives dim text the colour of its background. These filters run first, and keep every text readable.
"""

from __future__ import annotations

import colorsys
from functools import lru_cache
from typing import Any

from rich.color import Color, ColorType
from rich.segment import Segment
from rich.style import Style
from textual.app import App
from textual.color import Color as TextualColor
from textual.filter import LineFilter

_LEVELS = (0, 95, 135, 175, 215, 255)  # channel values of the 6x6x6 colour cube, which starts at palette index 16
_GREYS = tuple(range(8, 248, 10))  # the grey ramp, which starts at palette index 232
_BLACK, _LIGHT_GREY, _DARK_GREY, _WHITE = 0, 7, 8, 15  # among the 16 colours
_HUES = (1, 3, 2, 6, 4, 5)  # red, yellow, green, cyan, blue and magenta, in the order of the colour wheel
_BRIGHT = 8  # added to one of those
_GREY_CHROMA_MAX = 0.2  # a colour whose channels differ by less has no hue worth keeping
_DIM_DISTANCE_MAX = 0.3  # a grey whose lightness is closer than this to that of its background is dim text
_TWO_PIXELS = "▀"  # both colours of such a cell belong to a picture
_GROUND_CHROMA_MAX = 0.3  # a more colourful background is not that of a theme, but a pixel or a selection
_MIDDLE_GREYS = (0.35, 0.7)  # and neither is one of a lightness between these


def can_blend(app: App[Any]) -> bool:
    """Return whether the terminal shows mixed colours, such as a tint of the accent behind a text."""
    return app.console.color_system in ("truecolor", "256") and not app.native_ansi_color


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


def _lightness(colour: Color) -> float:
    return TextualColor.from_rich_color(colour).brightness


def _chroma(colour: Color) -> float:
    channels = colour.get_truecolor().normalized
    return max(channels) - min(channels)


def _text_colour(colour: Color, background: Color) -> int:
    """Return which of the 16 colours a text gets. It keeps its hue, and contrasts with a black or white background."""
    is_on_white = _lightness(background) > 0.5
    if _chroma(colour) >= _GREY_CHROMA_MAX:
        hue, _, _ = colorsys.rgb_to_hsv(*colour.get_truecolor().normalized)
        number = _HUES[round(hue * len(_HUES)) % len(_HUES)]
        return number if is_on_white else number + _BRIGHT
    if abs(_lightness(colour) - _lightness(background)) < _DIM_DISTANCE_MAX:
        return _DARK_GREY
    return _BLACK if is_on_white else _LIGHT_GREY


@lru_cache(maxsize=1024)
def _in_sixteen(style: Style) -> Style:
    colour, background = style.color, style.bgcolor
    if colour is None or background is None or background.triplet is None:
        return style
    darkest, lightest = _MIDDLE_GREYS
    if _chroma(background) > _GROUND_CHROMA_MAX or darkest < _lightness(background) < lightest:
        return style + Style(color=Color.from_ansi(_BLACK if _lightness(background) > darkest else _WHITE))
    return style + Style(
        color=Color.from_ansi(_text_colour(colour, background)),
        bgcolor=Color.from_ansi(_WHITE if _lightness(background) > 0.5 else _BLACK),
    )


class SixteenColours(LineFilter):
    """A line filter that makes the theme's backgrounds black or white, and gives text a colour that shows."""

    def apply(self, segments: list[Segment], background: TextualColor) -> list[Segment]:
        return [
            Segment(text, _in_sixteen(style) if style and _TWO_PIXELS not in text else style, control)
            for text, style, control in segments
        ]
