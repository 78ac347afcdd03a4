"""Progress bars, sparklines and graphs drawn with text characters."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, Span, Tone


def bar(share: float, width: int, glyphs: Glyphs, tone: Tone = "accent") -> Cell:
    """Return a bar of `width` cells, filled to the fraction `share`. It looks empty only at 0 and full only at 1."""
    share = min(max(share, 0.0), 1.0)
    filled = round(share * width)
    if share > 0:
        filled = max(filled, 1)
    if share < 1:
        filled = min(filled, width - 1)
    return (glyphs.full * filled, tone), (glyphs.rest * (width - filled), "dim")


def stacked_bar(shares: Sequence[tuple[float, str, Tone]], width: int, glyphs: Glyphs) -> Cell:
    """Return a stacked bar that shows several fractions of the same total.

    `shares` holds (fraction, glyph, tone) tuples, smallest fraction first. Each fraction is rounded down, except the
    last, which is rounded as in `bar`: it fills at least one cell if above 0, and leaves at least one empty if below 1.
    """
    outer, outer_glyph, tone = shares[-1]
    (filled, _), rest = bar(outer, width, glyphs, tone)
    drawn: list[Span] = []
    at = 0
    for share, glyph, layer_tone in shares[:-1]:
        upto = min(max(int(share * width), at), len(filled))
        drawn.append((glyph * (upto - at), layer_tone))
        at = upto
    return (*(span for span in drawn if span[0]), (outer_glyph * (len(filled) - at), tone), rest)


def copies(found: int, wanted: int, glyphs: Glyphs) -> Cell:
    """Return one dot per copy, hollow for each missing one, or "found/wanted" if more than five copies are wanted.

    `found` is -1 if the number of copies is unknown.
    """
    if found < 0:
        return ((f"? of {wanted}", "dim"),)
    tone: Tone = "good" if found >= wanted else "bad" if found == 0 else "warn"
    if wanted > 5:
        return ((f"{found}/{wanted}", tone),)
    spans: list[Span] = [(glyphs.copy * min(found, wanted), tone)]
    if found < wanted:
        spans.append((glyphs.no_copy * (wanted - found), tone))
    if found > wanted:
        spans.append((f"+{found - wanted}", "dim"))
    return tuple(spans)


def old_copies(found: int) -> Cell:
    """Return the last known number of copies, for display while no node responds. `found` is -1 if there is none."""
    return ((str(found) if found >= 0 else "?", "dim"),)


def sparks(values: Sequence[float], width: int, glyphs: Glyphs, min_scale: float = 0.0) -> str:
    """Return a right-aligned sparkline of the last `width` values.

    The full height corresponds to the largest value, or to `min_scale` if that is larger.
    """
    shown = list(values)[-width:]
    top = max(*shown, min_scale, 0.0)
    steps = len(glyphs.sparks)
    drawn = "".join(
        glyphs.sparks[min(int(value / top * steps), steps - 1)] if top > 0 else glyphs.sparks[0] for value in shown
    )
    return glyphs.sparks[0] * (width - len(shown)) + drawn


_LEFT = (0x40, 0x04, 0x02, 0x01)  # Braille dots of the left column, from the bottom up
_RIGHT = (0x80, 0x20, 0x10, 0x08)
_STEPS = 4
_LABEL = 9


def _braille(left: tuple[int, ...], right: tuple[int, ...]) -> list[list[str]]:
    """Build a table of Braille characters, indexed by the number of dots set in the left and the right column."""
    codes = [[sum(left[:first]) + sum(right[:second]) for second in range(_STEPS + 1)] for first in range(_STEPS + 1)]
    return [[chr(0x2800 + code) if code else " " for code in line] for line in codes]


_UP, _DOWN = _braille(_LEFT, _RIGHT), _braille(_LEFT[::-1], _RIGHT[::-1])


def graph_lines(
    up: Sequence[float], down: Sequence[float], width: int, height: int, glyphs: Glyphs, tones: tuple[Tone, Tone]
) -> list[Cell]:
    """Return a mirrored graph of `height` lines: `up` grows upwards from the middle and `down` downwards, on one scale.

    A Braille cell shows two samples side by side, each at one of four heights. In ASCII mode, a cell shows one sample.
    """
    plot_width = max(width - _LABEL, 4)
    upper = max((height + 1) // 2, 1)
    lower = max(height - upper, 0)
    top = _round_scale(max(max(up, default=0.0), max(down, default=0.0)))
    lines: list[Cell] = []
    for row in range(upper):
        label = f"{fmt.size_short(int(top))}/s" if row == 0 else ""
        drawn = _row(up, plot_width, upper, upper - 1 - row, top, glyphs, flipped=False)
        lines.append(((f"{label:>{_LABEL - 1}} ", "dim"), (drawn, tones[0])))
    for row in range(lower):
        label = f"{fmt.size_short(int(top))}/s" if row == lower - 1 and lower > 1 else ""
        drawn = _row(down, plot_width, lower, row, top, glyphs, flipped=True)
        lines.append(((f"{label:>{_LABEL - 1}} ", "dim"), (drawn, tones[1])))
    return lines


def graph_rows(values: Sequence[float], width: int, height: int, top: float, glyphs: Glyphs) -> list[str]:
    """Return a graph of `values` as `height` lines of text, top line first, on a scale from 0 to `top`."""
    scale = top or 1.0
    return [_row(values, width, height, row, scale, glyphs, flipped=False) for row in reversed(range(height))]


def _round_scale(top: float) -> float:
    """Round `top` up to 1, 2, 5, 10 … KiB, MiB or GiB, so that the scale does not change with every sample."""
    if top <= 0:
        return 1 << 20
    scale = 1.0
    while scale * 1024 <= top:
        scale *= 1024
    for step in (1, 2, 5, 10, 20, 50, 100, 200, 500, 1024):
        if step * scale >= top:
            return step * scale
    return top


def _row(values: Sequence[float], width: int, rows: int, row: int, top: float, glyphs: Glyphs, *, flipped: bool) -> str:
    """Return one text line of a graph that is `rows` lines high. Row 0 is next to the baseline."""
    plain = glyphs.box == "ascii"
    per = 1 if plain else 2
    shown = list(values)[-width * per :]
    if not any(shown):
        return " " * width
    shown = [0.0] * (width * per - len(shown)) + shown
    steps = [_filled(value, top, rows, row) for value in shown]
    if plain:
        return "".join(glyphs.full if step * 2 >= _STEPS else " " for step in steps)
    cells = _DOWN if flipped else _UP
    return "".join([cells[steps[at]][steps[at + 1]] for at in range(0, len(steps), 2)])


def _filled(value: float, top: float, rows: int, row: int) -> int:
    """Return the height of the bar for `value` within one text row of a graph, from 0 to 4 steps.

    In the row next to the baseline (row 0), a positive value gets at least one step, so that it is visible.
    """
    if value <= 0:
        return 0
    filled = min(max(round(value / top * rows * _STEPS) - row * _STEPS, 0), _STEPS)
    return max(filled, 1) if row == 0 else filled
