"""The sections below the log in a large window: the selected line, and the lines of each node."""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from dfs_core.natural_order import sorted_naturally
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import node_names
from dfs_tui.logs.action_history import record_lines
from dfs_tui.logs.render import LEVEL_TONES, fold
from dfs_tui.logs.state import LEVELS, EventLog, LogLine
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.sections import Section, paragraph

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_COUNT_WIDTH = 10


def line_section(line: LogLine | None, width: int) -> Section:
    """Return the whole text of the selected line, which the table may cut."""
    return Section("Selected line", record_lines(line, width) if line else paragraph("No line is selected.", width))


def node_event_lines(log: EventLog, node: str, width: int, height: int) -> list[Cell]:
    """Return a heading and as many of the latest events of the node named `node` as fit whole, or no lines."""
    lines: list[Cell] = [(), cell("Latest events", "strong")]
    heading = len(lines)
    if height <= heading:
        return []
    for event in (line for line in reversed(log.lines.values()) if line.node == node):
        time = f"{fmt.clock(event.wall_s)}  "
        first, *others = fold(fmt.printable(event.text), width - len(time))
        if len(lines) + 1 + len(others) > height:
            break
        tone = LEVEL_TONES[event.level]
        lines.append(((time, "dim"), (first, tone)))
        lines += [cell(" " * len(time) + text, tone) for text in others]
    return lines if len(lines) > heading else []


def counts_section(view_model: ViewModel, width: int) -> Section:
    """Return a table with the number of lines of each node and level. Nodes with errors and warnings come first."""
    counts = Counter(
        (line.node, line.level) for line in view_model.log.lines.values() if line.kind == "event" and not line.mark
    )
    nodes = sorted_naturally({node for node, _ in counts}.union(node_names(view_model.view).values()))
    nodes.sort(key=lambda node: (-counts[node, Level.ERROR], -counts[node, Level.WARNING]))
    name_width = width - len(LEVELS) * _COUNT_WIDTH
    lines = [cell(" " * name_width + "".join(level.upper().rjust(_COUNT_WIDTH) for level in LEVELS), "dim")]
    for node in nodes:
        row: Cell = cell(fmt.pad(fmt.printable(node) or "this dashboard", name_width))
        for level in LEVELS:
            number = counts[node, level]
            text = fmt.count(number) if number else view_model.glyphs.dash
            row += cell(text.rjust(_COUNT_WIDTH), LEVEL_TONES[level] if number else "faint")
        lines.append(row)
    return Section("Lines by node", lines)
