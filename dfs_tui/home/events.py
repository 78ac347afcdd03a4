"""The lines of Home's box "Events": one sentence for each thing that has happened, the newest first.

Log has every line of every node. Events has the `news` of those lines, and a line for each node that went offline. It
leaves out a node's plain report during an action of this dashboard, because the action's result says the same. A node's
warnings and errors always stay.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import attrgetter

from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.logs.state import EventLog, LogLine
from dfs_tui.logs.timeline import WHOLE_CLUSTER, Incident, Timeline
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Column, Row, Tone, cell

EVENT_COLUMNS = (Column("time", "TIME", 8, priority=1), Column("text", "WHAT HAPPENED", 28, flex=1))
EVENTS_MAX = 50
ECHO_LAG_S = 1.0  # how long after the end of an action its effect may be reported
ACTION_MAX_S = 60.0  # during a longer action, too much else can happen
_TONES: dict[Level, Tone] = {Level.INFO: "", Level.WARNING: "warn", Level.ERROR: "bad"}


def latest_events(log: EventLog, timeline: Timeline) -> list[LogLine]:
    """Return the lines of the box."""
    lines = log.latest_news(EVENTS_MAX)
    results = [line for line in lines if line.began_s and line.wall_s - line.began_s <= ACTION_MAX_S]
    lines = [line for line in lines if not _is_echo(line, results)]
    for incident in timeline.incidents:
        lines += [line for line in _outage_lines(incident) if not _is_intended(line, results)]
    lines.sort(key=attrgetter("wall_s"), reverse=True)
    return lines[:EVENTS_MAX]


def _outage_lines(incident: Incident) -> Iterator[LogLine]:
    """Yield a line for each node that went offline. The end has a line in the log, if the dashboard has seen it."""
    for step in incident.steps:
        if step.lost_node:
            yield _line(step.id, step.wall_s, Level.WARNING, step.lost_node, f"{step.lost_node} went offline")
    if incident.is_recalled and incident.title != WHOLE_CLUSTER:
        # Without a duration: a short outage leaves no verdict in the node's log, and so merges with the next one.
        last = incident.steps[-1]
        yield _line(last.id, last.wall_s, Level.INFO, "", "The cluster is healthy again.")


def _line(step_id: str, wall_s: float, level: Level, node: str, news: str) -> LogLine:
    return LogLine(f"i{step_id}", wall_s, level, node, news, news=news)


def _is_echo(line: LogLine, results: Sequence[LogLine]) -> bool:
    """Return whether `line` is a node's plain report during one of the actions that have these `results`."""
    return bool(line.node) and line.level is Level.INFO and any(_is_during(line, result) for result in results)


def _is_intended(outage: LogLine, results: Sequence[LogLine]) -> bool:
    """Return whether one of those actions has itself taken the node of the line `outage` offline."""
    return any(result.stops and result.stops == outage.node and _is_during(outage, result) for result in results)


def _is_during(line: LogLine, result: LogLine) -> bool:
    return result.began_s <= line.wall_s <= result.wall_s + ECHO_LAG_S


def event_cells(line: LogLine) -> Row:
    return {"time": cell(fmt.clock(line.wall_s), "dim"), "text": cell(fmt.printable(line.news), _TONES[line.level])}
