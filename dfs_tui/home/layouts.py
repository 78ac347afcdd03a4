"""Where the cards of up to five nodes go, and along which path each pair of them is connected.

Up to four nodes, no two paths cross. Five fully connected nodes need one crossing, which lies below the cards.
Their ten lines cannot be told apart between narrow cards, so a narrow map shows five nodes as a table.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

CARDS_MAX = 5
WIDTH_MIN, WIDTH_MAX = 12, 30
HEIGHT_MIN, HEIGHT_MAX = 3, 6
_CROWDED_WIDTH_MIN = 56  # of a map with `CARDS_MAX` cards
_GAP_MIN = 3  # cells between two cards of a row
Point = tuple[int, int]


class Box(NamedTuple):
    """The place of a card, including its border."""

    left: int
    top: int
    width: int
    height: int

    @property
    def right(self) -> int:
        return self.left + self.width - 1

    @property
    def bottom(self) -> int:
        return self.top + self.height - 1

    @property
    def centre(self) -> int:
        return self.left + self.width // 2

    @property
    def middle(self) -> int:
        return self.top + (self.height - 1) // 2

    def contains(self, x: int, y: int) -> bool:
        return self.left <= x <= self.right and self.top <= y <= self.bottom


class Path(NamedTuple):
    """The corners of the line from the border of the card with the index `start` to that of `end`."""

    start: int
    end: int
    corners: tuple[Point, ...]


class Layout(NamedTuple):
    """The cards in reading order, and a path for each pair of them."""

    boxes: tuple[Box, ...]
    paths: tuple[Path, ...]


def height_for(count: int, card_height: int) -> int:
    """Return the number of lines that `count` cards of this height and their connections need."""
    if count <= 2:
        return card_height
    return 2 * card_height + _lines_around(count) + max(card_height - 4, count > 3)


def _lines_around(count: int) -> int:
    """Return the number of lines that paths take above and below the cards."""
    return {4: 1, 5: 3}.get(count, 0)


def has_cards(count: int, width: int) -> bool:
    """Return whether a map of this width shows `count` nodes as cards, if it is high enough."""
    if count == CARDS_MAX:
        return width >= _CROWDED_WIDTH_MIN
    return 0 < count < CARDS_MAX and _card_width(count, width) >= WIDTH_MIN


@lru_cache(maxsize=8)
def lay_out(count: int, width: int, height: int) -> Layout | None:
    """Return the layout with the largest cards that fit, centred in the area. Returns None if none fits."""
    fitting = [each for each in range(HEIGHT_MIN, HEIGHT_MAX + 1) if height_for(count, each) <= height]
    if not has_cards(count, width) or not fitting:
        return None
    wide = _card_width(count, width)
    tall = min(fitting[-1], 4 if wide < 16 else 5 if wide < 20 else HEIGHT_MAX)  # narrow cards have fewer figures
    used = min(height, height_for(count, tall) + (3 if count > 2 else 0))
    top = (height - used) // 2 + (count > 3)
    span = min(_usable(width), wide * (3 if count == 2 else 4 if count == 3 else 5))
    left, centre = (width - span) // 2, (width - wide) // 2
    right = 2 * centre - left
    lower = top + used - _lines_around(count) - tall
    places = {
        1: [(centre, top)],
        2: [(left, top), (right, top)],
        3: [(left, top), (right, top), (centre, lower)],
        4: [(left, top), (centre, top), (right, top), (centre, lower)],
        5: [
            (left, top),
            (centre, top),
            (right, top),
            ((left + centre) // 2, lower),
            ((centre + right + 1) // 2, lower),
        ],
    }[count]
    boxes = tuple(Box(x, y, wide, tall) for x, y in places)
    return Layout(boxes, _paths(boxes))


def _usable(width: int) -> int:
    """Return the width without the margins, which a narrow area cannot afford."""
    return width - 2 * (width // 50)


def _card_width(count: int, width: int) -> int:
    """Return the width of a card. Beyond the minimum, the cards share the spare width with the lines between them."""
    columns = min(count, 3)
    wanted = {1: width, 2: max(width // 3, 16), 3: max(width * 2 // 7, 16)}.get(count, width // 4)
    most = (_usable(width) - (columns - 1) * _GAP_MIN) // columns
    if count == 3:  # the third card has a row of its own
        most = _usable(width) * 3 // 8
    return min(max(wanted, WIDTH_MIN), most, WIDTH_MAX) // 2 * 2


def _paths(boxes: tuple[Box, ...]) -> tuple[Path, ...]:
    def beside(start: int, end: int) -> Path:
        one, other = boxes[start], boxes[end]
        return Path(start, end, ((one.right, one.middle), (other.left, other.middle)))

    def elbow(start: int, end: int, x: int) -> Path:
        one, other = boxes[start], boxes[end]
        side = other.left if x < other.left else other.right
        return Path(start, end, ((x, one.bottom), (x, other.middle), (side, other.middle)))

    def down(start: int, end: int, x: int, to_x: int) -> Path:
        one, other = boxes[start], boxes[end]
        y = (one.bottom + other.top) // 2
        return Path(start, end, ((x, one.bottom), (x, y), (to_x, y), (to_x, other.top)))

    def under(start: int, end: int, x: int, depth: int) -> Path:
        one, other = boxes[start], boxes[end]
        y, to_x = other.bottom + depth, other.left + 2 if x < other.left else other.right - 2
        return Path(start, end, ((x, one.bottom), (x, y), (to_x, y), (to_x, other.bottom)))

    if len(boxes) < 3:
        return (beside(0, 1),) if len(boxes) == 2 else ()
    a, b, c = boxes[:3]
    if len(boxes) == 3:
        return beside(0, 1), elbow(0, 2, a.centre - 1), elbow(1, 2, b.centre)
    over = Path(0, 2, ((a.right - 1, a.top), (a.right - 1, a.top - 1), (c.left + 1, c.top - 1), (c.left + 1, c.top)))
    upper = beside(0, 1), beside(1, 2), over
    if len(boxes) == 4:
        return *upper, elbow(0, 3, a.centre - 1), down(1, 3, b.right - 1, b.right - 1), elbow(2, 3, c.centre)
    d, e = boxes[3:]
    inset = a.width // 3
    return (
        *upper,
        *(beside(3, 4), elbow(0, 3, a.left + inset), elbow(2, 4, c.right - inset)),
        down(1, 3, b.left + 1, min(b.left + 1, d.right - 1)),
        down(1, 4, b.right - 1, max(b.right - 1, e.left + 1)),
        *(under(0, 4, a.left + 1, 2), under(2, 3, c.right - 1, 1)),
    )
