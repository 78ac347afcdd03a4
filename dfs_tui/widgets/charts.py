"""Progress bars, sparklines and graphs drawn with text characters."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import groupby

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


def fill(share: float, width: int, glyphs: Glyphs, quiet: Tone = "") -> Cell:
    """Return a bar and a percentage in `width` cells for how full something is. The colour warns when it is nearly
    full, unless the tone `quiet` is given.
    """
    percent = "<1%" if 0 < share < 0.01 else f"{int(min(share, 1.0) * 100)}%"
    tone: Tone = "bad" if share >= 0.95 else "warn" if share >= 0.85 else "good"
    (done, _), (rest, _) = bar(share, max(width - max(len(percent), 3) - 1, 1), glyphs)
    return (done, quiet or tone), (rest, "faint"), (f" {percent:>3}", quiet or ("dim" if tone == "good" else tone))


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


def columns(values: Sequence[float], size: tuple[int, int], top: float, glyphs: Glyphs, tone: Tone) -> list[Cell]:
    """Return a graph of `size` (width, height) cells with one column per value, top line first, newest on the right.

    The scale runs from 0 to `top`. A faint baseline shows where the values are 0, and before the first one. A negative
    value is unknown, and leaves a gap.
    """
    width, height = size
    steps, shown = len(glyphs.sparks), values[-width:]
    levels = [0] * (width - len(shown))
    levels += [max(round(value / (top or 1) * height * steps), 1) if value > 0 else -(value < 0) for value in shown]
    signs = f" {glyphs.sparks}"
    lines: list[Cell] = [
        (("".join([signs[min(max(level - row * steps, 0), steps)] for level in levels]), tone),)
        for row in range(height - 1, 0, -1)
    ]
    base = tuple(
        ("".join([signs[max(min(level, steps) or 1, 0)] for level in run]), tone if filled else "faint")
        for filled, run in groupby(levels, lambda level: level > 0)
    )
    return [*lines, base]


def round_scale(top: float) -> float:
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
