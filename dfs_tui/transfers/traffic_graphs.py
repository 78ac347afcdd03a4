"""Render the Traffic box: graphs of the bytes per second that are stored, retrieved and repaired, on one scale."""

from __future__ import annotations

from collections.abc import Sequence
from statistics import fmean
from typing import TYPE_CHECKING

from dfs_tui.cluster.state import ConnectionState
from dfs_tui.widgets import charts
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

SAMPLES = 240
SAMPLE_S = 0.5
_RATE_WIDTH = 13


def traffic_lines(view_model: ViewModel, width: int, height: int) -> tuple[list[Cell], str]:
    """Return the graphs, and a text that says how much time they cover.

    Each graph has a heading with its current rate. In a box that is too low for that, the rate is next to the graph.
    """
    glyphs, samples = view_model.glyphs, view_model.samples
    series: list[tuple[str, str, Tone, list[float]]] = [
        (glyphs.store, "stored", "accent", [sample.store for sample in samples]),
        (glyphs.retrieve, "retrieved", "good", [sample.retrieve for sample in samples]),
    ]
    if any(repaired := [sample.repair for sample in samples]):
        series.insert(0 if height < 3 else 2, (glyphs.repair, "repaired", "warn", repaired))
    headed = height >= 2 * len(series)
    columns = max(width if headed else width - _RATE_WIDTH, 1)
    each = max(SAMPLES // columns, 1)
    partial = int(view_model.now / SAMPLE_S) % each + 1
    shown = [_means(values, each, partial)[-columns:] for *_, values in series]
    top = charts.round_scale(max(max(means, default=0.0) for means in shown))
    live = view_model.view.connection is ConnectionState.LIVE
    lines: list[Cell] = []
    rows = max(height // len(series) - headed, 1)
    for (sign, name, tone, values), means in zip(series, shown, strict=True):
        now = values[-1] if values else 0.0
        rate = fmt.rate(now) if live else "?"
        rate_tone: Tone = "strong" if now and live else "dim"
        graph = charts.columns(means, (columns, rows), top, glyphs, tone)
        if headed:
            peak = f"peak {fmt.rate(max(values[-len(means) * each :]))}" if any(means) else ""
            spare = width - len(f"{sign} {name} {rate}")
            peak = peak.rjust(spare) if len(peak) < spare else ""
            lines += [((f"{sign} ", tone), (f"{name} ", "dim"), (rate, rate_tone), (peak, "dim")), *graph]
        else:
            lines.append(((f"{sign} ", tone), (rate.ljust(_RATE_WIDTH - 2), rate_tone), *graph[0]))
    seconds = round(columns * each * SAMPLE_S, -1)
    return lines, "last 2 min" if seconds >= SAMPLES * SAMPLE_S else f"last {seconds:.0f} s"


def _means(values: Sequence[float], each: int, partial: int) -> list[float]:
    """Return the means of groups of `each` values, of which the last has only `partial`.

    The caller derives `partial` from the time, so that a column keeps its height while the graph moves.
    """
    ends = [*range(len(values) - partial, 0, -each)][::-1]
    return [fmean(values[max(end - each, 0) : end]) for end in ends] + ([fmean(values[-partial:])] if values else [])
