"""The activity list: the actions taken in this dashboard, each with its equivalent command and its result."""

from __future__ import annotations

from collections.abc import Iterable

import msgspec
from msgspec.structs import replace

from dfs_tui.cluster.events import ActivityAdvanced, ActivityBegun, ActivityEnded, ActivityEvent
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.render import LEVEL_TONES
from dfs_tui.logs.state import LogLine
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

ENTRIES_MAX = 500


class ActivityEntry(msgspec.Struct, frozen=True):
    """One action that the user took, with the equivalent command in `line`.

    `outcome` is empty while the action is running. A long action reports its `progress` during that time.
    """

    id: str
    wall_s: float
    line: str
    again: str = ""  # how to repeat it; see ActivityBegun
    outcome: str = ""
    progress: str = ""
    failed: bool = False
    took_s: float = 0.0


class Activity:
    """The last `ENTRIES_MAX` actions taken in this dashboard."""

    def __init__(self) -> None:
        self.entries: dict[str, ActivityEntry] = {}

    @property
    def progress(self) -> str:
        """The progress text of the newest running action that reports any, or an empty string."""
        running = (entry.progress for entry in reversed(self.entries.values()) if not entry.outcome)
        return next(filter(None, running), "")

    def add_result(self, line: str, text: str) -> list[ActivityEvent]:
        """Return an event that appends `text` to the outcome of the latest action with the command `line`.

        Returns an empty list if there is no such action, or if it failed or is still running.
        """
        found = next((entry for entry in reversed(self.entries.values()) if entry.line == line), None)
        if found is None or found.failed or not found.outcome:
            return []
        return [ActivityEnded(found.id, f"{found.outcome.partition(';')[0]}; {text}")]

    def add(self, events: Iterable[ActivityEvent], wall_s: float) -> bool:
        """Apply activity events to the list. Returns True if there were any."""
        changed = False
        for event in events:
            changed = True
            if isinstance(event, ActivityBegun):
                self.entries[event.id] = ActivityEntry(event.id, wall_s, event.line, event.again)
                while len(self.entries) > ENTRIES_MAX:
                    del self.entries[next(iter(self.entries))]
            elif event.id not in self.entries:
                continue
            elif isinstance(event, ActivityAdvanced):
                self.entries[event.id] = replace(self.entries[event.id], progress=event.text)
            else:
                entry = self.entries[event.id]
                self.entries[event.id] = replace(
                    entry, outcome=event.outcome, failed=event.failed, took_s=max(wall_s - entry.wall_s, 0.0)
                )
        return changed


ACTIVITY_COLUMNS = (
    Column("time", "TIME", 8),
    Column("line", "ACTION", 30, flex=3),
    Column("outcome", "RESULT", 16, flex=2),
)


def activity_cells(entry: ActivityEntry, glyphs: Glyphs) -> Row:
    """Return the cells of an action in the list of actions."""
    outcome: Cell = cell(f"{glyphs.starting} {entry.progress or 'running'}", "accent")
    if entry.outcome:
        tone: Tone = "bad" if entry.failed else "good"
        sign = glyphs.down if entry.failed else glyphs.done
        outcome = ((f"{sign} ", tone), (fmt.printable(entry.outcome), "bad" if entry.failed else ""))
    return {"time": cell(fmt.clock(entry.wall_s), "dim"), "line": cell(fmt.printable(entry.line)), "outcome": outcome}


def action_line(entry: ActivityEntry) -> LogLine:
    """Return the line of an action in the log."""
    level = Level.ERROR if entry.failed else Level.INFO
    return LogLine(
        f"a{entry.id}", entry.wall_s, level, "", entry.line, kind="action", source=entry.id, result=entry.outcome
    )


class CannotRepeat(Exception):
    """An action cannot be repeated from the dashboard. The message says why, and what to do instead."""


def repeating_command(entry: ActivityEntry) -> str:
    """Return the dashboard command that repeats an action. Raises CannotRepeat if it has none or is still running.

    The command behaves like the action's key binding: it asks for the same confirmations, and applies to the cluster's
    current state.
    """
    if not entry.outcome:
        raise CannotRepeat("This action is still running.")
    if not entry.again.startswith(":"):
        raise CannotRepeat(
            entry.again or f"The dashboard cannot repeat this action; {KEY_OF['copy']} copies its command."
        )
    return entry.again


def record_lines(line: LogLine, width: int) -> list[Cell]:
    """Return the detail view of a log line: its time, level and node, and its full text wrapped to `width`."""
    about: list[Cell] = [
        (("when   ", "dim"), (fmt.exact_time(line.wall_s), "")),
        (("level  ", "dim"), (line.level, LEVEL_TONES[line.level])),
        (("node   ", "dim"), (fmt.printable(line.node) or "this dashboard", "")),
        (),
    ]
    return [*about, *(cell(text) for text in fmt.wrap(fmt.printable(line.text), max(width, 20)))]


def activity_lines(entry: ActivityEntry, width: int) -> list[Cell]:
    """Return the detail view of an action: its time, duration, command and outcome, wrapped to `width`."""
    outcome = entry.outcome or "it is still running"
    return [
        (("when   ", "dim"), (fmt.exact_time(entry.wall_s), "")),
        (("took   ", "dim"), (fmt.duration(entry.took_s) if entry.outcome else "", "")),
        (),
        *(cell(text, "accent") for text in fmt.wrap(entry.line, width)),
        (),
        *(cell(text, "bad" if entry.failed else "") for text in fmt.wrap(outcome, width)),
    ]
