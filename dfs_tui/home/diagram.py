"""Draw the cards of the nodes and the lines between them.

A line is thin while its connection is idle, thick with moving arrows while it carries data, and dashed with a gap when
it is broken. Each state differs in shape as well as in colour.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from itertools import pairwise
from math import dist

import msgspec

from dfs_tui.home.cards import Card
from dfs_tui.home.layouts import Layout, Path, Point
from dfs_tui.peers.pairs import Pair, PairState
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.canvas import Canvas
from dfs_tui.widgets.cells import Cell, Glyphs, Tone, cell

ARROW_SPACING = 6
_LEFT, _RIGHT, _UP, _DOWN = (-1, 0), (1, 0), (0, -1), (0, 1)
# The pieces of a line by the two sides of the cell that they join, in the order of the strings below.
_SIDES = [{_LEFT, _RIGHT}, {_UP, _DOWN}, {_RIGHT, _DOWN}, {_LEFT, _DOWN}, {_RIGHT, _UP}, {_LEFT, _UP}]
_PIECES = {PairState.IDLE: "─│╭╮╰╯", PairState.BUSY: "━┃┏┓┗┛"}
_PIECES_ASCII = {PairState.IDLE: "-|++++", PairState.BUSY: "=|++++"}
_DASHED, _DASHED_ASCII = "╌╎╭╮╰╯", ".:...."
_STEPS = (_LEFT, _RIGHT, _UP, _DOWN)
_JOINTS = {"│": "┤├", "┃": "┨┠", "─": "  ┴┬", "━": "  ┷┯"}  # by border, and by the index in `_STEPS` of the way out
PAIR_TONES: dict[PairState, Tone] = {
    PairState.IDLE: "calm",
    PairState.BUSY: "accent",
    PairState.UNKNOWN: "faint",
    PairState.SUSPECT: "warn",
    PairState.BROKEN: "bad",
}


class WireStyle(msgspec.Struct, frozen=True):
    """The appearance of one connection. `backwards` is true if its arrows point against its path."""

    state: PairState
    label: str = ""
    backwards: bool = False


def wire(pair: Pair, *, detailed: bool) -> WireStyle:
    """Return the appearance of a connection. An idle one shows its round-trip time only if `detailed` is true."""
    if pair.state is PairState.BUSY:
        return WireStyle(pair.state, fmt.rate(abs(pair.bytes_s)), pair.bytes_s < 0)
    if pair.relayed:
        return WireStyle(pair.state, "relayed")
    if not detailed or pair.rtt_ms < 0:
        return WireStyle(pair.state)
    return WireStyle(pair.state, "<1 ms" if pair.rtt_ms < 1 else f"{pair.rtt_ms:.0f} ms")


@lru_cache(maxsize=2)
def diagram(
    layout: Layout, cards: tuple[Card, ...], wires: tuple[WireStyle, ...], size: Point, glyphs: Glyphs, frame: int
) -> Sequence[Cell]:
    """Return the lines of the diagram. `wires` has one item per path, and each `frame` moves the arrows by a cell."""
    canvas = Canvas(*size)
    for box, each in zip(layout.boxes, cards, strict=True):
        for y, line in enumerate(each.lines, box.top):
            canvas.write(box.left, y, line)
    drawn = sorted(zip(layout.paths, wires, strict=True), key=lambda both: both[1].state is PairState.BUSY)
    for path, shown in drawn:
        points = _points(path)
        _draw_line(canvas, points, shown, glyphs, frame)
        if shown.state in (PairState.BROKEN, PairState.SUSPECT):
            _draw_break(canvas, path, shown, glyphs)
        for index, (end, neighbour) in ((path.start, points[:2]), (path.end, points[:-3:-1])):
            if shown.state is not PairState.BROKEN and (joints := _JOINTS.get(canvas.at(*end))):
                canvas.put(*end, joints[_STEPS.index(_step(end, neighbour))], cards[index].border)
    for path, shown in reversed(drawn):
        if shown.label:
            _draw_label(canvas, path, shown)
    return canvas.lines()


def _step(start: Point, end: Point) -> Point:
    """Return the step of one cell that leads from `start` towards `end`."""
    return (end[0] > start[0]) - (end[0] < start[0]), (end[1] > start[1]) - (end[1] < start[1])


def _points(path: Path) -> list[Point]:
    """Return every cell of a path in order, including the two on the borders of its cards."""
    points = [path.corners[0]]
    for corner in path.corners[1:]:
        dx, dy = _step(points[-1], corner)
        while points[-1] != corner:
            points.append((points[-1][0] + dx, points[-1][1] + dy))
    return points


def _draw_line(canvas: Canvas, points: list[Point], shown: WireStyle, glyphs: Glyphs, frame: int) -> None:
    plain = glyphs.box == "ascii"
    pieces = _PIECES_ASCII.get(shown.state, _DASHED_ASCII) if plain else _PIECES.get(shown.state, _DASHED)
    points, tone = points[::-1] if shown.backwards else points, PAIR_TONES[shown.state]
    spacing = min(ARROW_SPACING, max(len(points) - 2, 2))
    for at in range(1, len(points) - 1):
        before, here, after = points[at - 1 : at + 2]
        piece = _SIDES.index({_step(here, before), _step(here, after)})
        if shown.state is PairState.BUSY and (at - frame) % spacing == 0:
            canvas.put(*here, glyphs.arrows[_STEPS.index(_step(here, after))], "strong")
        else:
            canvas.put(*here, pieces[piece], "faint" if shown.state is PairState.BROKEN else tone)


def _draw_break(canvas: Canvas, path: Path, shown: WireStyle, glyphs: Glyphs) -> None:
    """Interrupt a line in the middle of its longest straight part."""
    (x, y), (to_x, to_y) = max(pairwise(path.corners), key=lambda ends: dist(*ends))
    sign = glyphs.down if shown.state is PairState.BROKEN else "?"
    gap = " " * (abs(to_x - x) > 3)
    canvas.write((x + to_x) // 2 - len(gap), (y + to_y) // 2, cell(gap + sign + gap, PAIR_TONES[shown.state]))


def _draw_label(canvas: Canvas, path: Path, shown: WireStyle) -> None:
    """Write a connection's label into its line if that is long, else next to it. Without space, leave it out."""
    tone: Tone = "accent" if shown.state is PairState.BUSY else "dim"
    length = len(shown.label) + 2
    places: list[Point] = []
    for (x, y), (to_x, to_y) in sorted(pairwise(path.corners), key=lambda ends: -abs(ends[0][0] - ends[1][0])):
        left = (x + to_x + 1 - length) // 2
        if abs(to_x - x) >= length + (2 * ARROW_SPACING if shown.state is PairState.BUSY else 5):
            canvas.write(left, y, cell(f" {shown.label} ", tone))
            return
        if x != to_x:
            places += [(left, y - 1), (left, y + 1)]
        elif abs(to_y - y) > 1:
            places += [(x + 1, (y + to_y) // 2), (x - length, (y + to_y) // 2)]
    for x, y in places:
        if canvas.is_blank(x + 1, y, length - 2):
            canvas.write(x + 1, y, cell(shown.label, tone))
            return
