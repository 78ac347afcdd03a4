"""Where the cards of up to five nodes go, and along which path each pair of them is connected.

Up to four nodes, no two paths cross. Five fully connected nodes need one crossing, which lies below the cards.
Their ten lines cannot be told apart between narrow cards, so a narrow map shows five nodes as a table.

The cards have these indexes:

    one | two   | three | four      | five
    0   | 0   1 | 0   1 | 0   1   2 | 0   1   2
        |       |   2   |     3     |   3   4

`count` is the number of cards. Widths are in terminal cells, and heights in lines.
"""

from __future__ import annotations

from functools import lru_cache
from typing import NamedTuple

CARDS_MAX = 5
WIDTH_MIN, WIDTH_MAX = 12, 30  # of a card
HEIGHT_MIN, HEIGHT_MAX = 3, 6  # of a card
_CROWDED_WIDTH_MIN = 56  # of a map with `CARDS_MAX` cards
_GAP_MIN = 3  # cells between two cards of a row
_COLUMNS_MAX = 3
_NARROW_WIDTH, _MEDIUM_WIDTH = 16, 20  # a card that is narrower than each of these has one line less
_SPARE_LINES_MAX = 3  # how far the two rows move apart in a high map
_WIDTH_PER_MARGIN = 50  # a map has one cell of margin on each side for so many cells of its width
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
        """The x coordinate halfway between left and right."""
        return self.left + self.width // 2

    @property
    def middle(self) -> int:
        """The y coordinate halfway between top and bottom."""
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
    lines_between_rows = max(card_height - 4, 0)  # none for the two lowest heights of a card
    if count > 3:  # paths lead straight down from the card in the middle
        lines_between_rows = max(lines_between_rows, 1)
    return 2 * card_height + lines_between_rows + _lines_around(count)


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
    fitting_heights = [
        card_height for card_height in range(HEIGHT_MIN, HEIGHT_MAX + 1) if height_for(count, card_height) <= height
    ]
    if not has_cards(count, width) or not fitting_heights:
        return None
    card_width = _card_width(count, width)
    card_height = min(max(fitting_heights), _useful_height(card_width))

    # `upper` and `lower` are the top edges of the two rows of cards.
    used_height = height_for(count, card_height)
    if count > 2:
        used_height = min(used_height + _SPARE_LINES_MAX, height)
    upper = (height - used_height) // 2
    if count > 3:
        upper += 1  # a path leads over the card in the middle
    lower = upper + used_height - _lines_around(count) - card_height

    # `left`, `centre` and `right` are the left edges of the three columns. In a wide map, the cards stay together: they
    # spread over at most three card widths if there are two of them, four if there are three, and otherwise five.
    width_in_cards = {2: 3, 3: 4}.get(count, 5)
    used_width = min(_usable(width), card_width * width_in_cards)
    left = (width - used_width) // 2
    centre = (width - card_width) // 2
    right = centre + (centre - left)  # mirrors the left column

    top_left_corners = {
        1: [(centre, upper)],
        2: [(left, upper), (right, upper)],
        3: [(left, upper), (right, upper), (centre, lower)],
        4: [(left, upper), (centre, upper), (right, upper), (centre, lower)],
        5: [
            (left, upper),
            (centre, upper),
            (right, upper),
            ((left + centre) // 2, lower),
            ((centre + right + 1) // 2, lower),
        ],
    }[count]
    boxes = tuple(Box(x, y, card_width, card_height) for x, y in top_left_corners)
    return Layout(boxes, _paths(boxes))


def _useful_height(card_width: int) -> int:
    """Return the most lines that a card of this width can fill. Narrow cards have fewer figures."""
    if card_width < _NARROW_WIDTH:
        return HEIGHT_MAX - 2
    if card_width < _MEDIUM_WIDTH:
        return HEIGHT_MAX - 1
    return HEIGHT_MAX


def _usable(width: int) -> int:
    """Return the width without the margins, which a narrow area cannot afford."""
    return width - 2 * (width // _WIDTH_PER_MARGIN)


def _card_width(count: int, width: int) -> int:
    """Return the width of a card, an even number, in a map of `width`.

    A card takes a fraction of the map, which leaves room for the paths. In a narrow map, it takes what is available.
    """
    if count == 1:
        wanted = width
    elif count == 2:
        wanted = max(width // 3, _NARROW_WIDTH)
    elif count == 3:
        wanted = max(width * 2 // 7, _NARROW_WIDTH)
    else:
        wanted = width // 4

    if count == 3:  # the third card has a row of its own
        available = _usable(width) * 3 // 8
    else:
        columns = min(count, _COLUMNS_MAX)
        available = (_usable(width) - (columns - 1) * _GAP_MIN) // columns

    card_width = min(max(wanted, WIDTH_MIN), available, WIDTH_MAX)
    return card_width - card_width % 2


def _paths(boxes: tuple[Box, ...]) -> tuple[Path, ...]:
    """Return a path for each pair of cards. Each of the five shapes takes the indexes of the two cards first."""

    def beside(start: int, end: int) -> Path:
        """Lead straight to the right."""
        source, target = boxes[start], boxes[end]
        return Path(start, end, ((source.right, source.middle), (target.left, target.middle)))

    def over(start: int, end: int) -> Path:
        """Lead from top to top, over the card between them."""
        source, target = boxes[start], boxes[end]
        x, to_x = source.right - 1, target.left + 1
        return Path(start, end, ((x, source.top), (x, source.top - 1), (to_x, target.top - 1), (to_x, target.top)))

    def elbow(start: int, end: int, x: int) -> Path:
        """Lead down at `x`, and turn into the nearer side of the lower card."""
        source, target = boxes[start], boxes[end]
        side = target.left if x < target.left else target.right
        return Path(start, end, ((x, source.bottom), (x, target.middle), (side, target.middle)))

    def down(start: int, end: int, x: int, to_x: int) -> Path:
        """Lead down at `x`, and from halfway at `to_x`, into the top of the lower card."""
        source, target = boxes[start], boxes[end]
        y = (source.bottom + target.top) // 2
        return Path(start, end, ((x, source.bottom), (x, y), (to_x, y), (to_x, target.top)))

    def under(start: int, end: int, x: int, depth: int) -> Path:
        """Lead down at `x` to `depth` lines below the lower row, and up into the bottom of the lower card."""
        source, target = boxes[start], boxes[end]
        y = target.bottom + depth
        to_x = target.left + 2 if x < target.left else target.right - 2
        return Path(start, end, ((x, source.bottom), (x, y), (to_x, y), (to_x, target.bottom)))

    if len(boxes) < 2:
        return ()
    if len(boxes) == 2:
        return (beside(0, 1),)
    if len(boxes) == 3:
        left, right, _ = boxes
        return beside(0, 1), elbow(0, 2, left.centre - 1), elbow(1, 2, right.centre)

    left, middle, right = boxes[:3]
    in_upper_row = beside(0, 1), beside(1, 2), over(0, 2)
    if len(boxes) == 4:
        return (
            *in_upper_row,
            elbow(0, 3, left.centre - 1),
            down(1, 3, middle.right - 1, middle.right - 1),
            elbow(2, 3, right.centre),
        )
    lower_left, lower_right = boxes[3:]
    inset = left.width // 3
    return (
        *in_upper_row,
        beside(3, 4),
        elbow(0, 3, left.left + inset),
        elbow(2, 4, right.right - inset),
        down(1, 3, middle.left + 1, min(middle.left + 1, lower_left.right - 1)),
        down(1, 4, middle.right - 1, max(middle.right - 1, lower_right.left + 1)),
        under(0, 4, left.left + 1, depth=2),
        under(2, 3, right.right - 1, depth=1),
    )
