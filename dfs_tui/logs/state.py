"""The dashboard's event log, which merges the nodes' events, its own messages, incidents and the user's actions."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice
from typing import Literal

import msgspec
from msgspec.structs import replace

from dfs_core.natural_order import sorted_naturally
from dfs_core.problems.text_parsers import decode_event, says_invited
from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.filter import Filter, split_terms

LINES_MAX = 5000  # about an hour on a busy cluster; older lines are in the nodes' own logs
SAME_CHANGE_S = 300.0  # nodes that report the same health within this time report one change
LEVELS = tuple(Level)  # from least to most severe
Kind = Literal["event", "incident", "action"]


class LogLine(msgspec.Struct, frozen=True):
    """One line of the log.

    `node` is the name of the node that reported it, or empty for the dashboard. `mark` is true for a separator that the
    user inserted. The line of an incident's step or of an action has the id of that `source`, and its `result`.
    """

    id: str
    wall_s: float
    level: Level
    node: str
    text: str
    mark: bool = False
    kind: Kind = "event"
    source: str = ""
    result: str = ""
    is_repeated: bool = False  # whether an event says the same, so that only the list of its kind or node shows it
    health: str = ""  # the cluster's new state, if the line reports a change of it
    news: str = ""  # its wording in Home's Events; empty if it is only for the log
    began_s: float = 0.0  # this and the next are those of `Noted`
    stops: str = ""


class EventLog:
    """The log lines in the order of time, the current filters, and the ids of the lines that pass them (`visible`).

    It keeps the last `LINES_MAX` events. Incidents and actions have their own limits, so events cannot displace them.
    """

    def __init__(self) -> None:
        self.lines: dict[str, LogLine] = {}
        self.visible: list[str] = []
        self.filter = Filter()
        self.node = ""  # show only this node's lines; empty for all nodes
        self.level = Level.INFO
        self.window_s = 0.0  # show only lines younger than this; 0 for no limit
        self.kind: Kind | None = None  # show only lines of this kind; None for all
        self._others: list[LogLine] = []  # the lines that are not events
        self._next = 0

    def add(self, notes: Sequence[Noted], wall_s: float) -> bool:
        """Add a line for each note, skipping duplicates. Returns True if any line was added.

        `wall_s` is the timestamp for notes that have none.
        """
        before, is_arranged = self._next, True
        events = self._events() if any(note.wall_s for note in notes) else ()
        known = {(line.wall_s, line.text) for line in events}
        for note in notes:
            if (note.wall_s, note.text) in known:
                continue  # several nodes report the same cluster-wide event
            known.add((note.wall_s or -1.0, note.text))
            health = event.state if (event := decode_event(note.text)) else ""
            line = LogLine(
                self._next_id(),
                note.wall_s or wall_s,
                note.level,
                note.node,
                note.text,
                health=health,
                news=_news_of(note),
                began_s=note.began_s,
                stops=note.stops,
            )
            # Nodes also send events from before the dashboard was opened.
            is_late = line.wall_s < next(reversed(self.lines.values()), line).wall_s
            is_arranged = is_arranged and not is_late and not health
            self._append(line)
        if self._next == before:
            return False
        if not is_arranged:
            self._arrange(self.lines.values())
        self._trim()
        return True

    def set_others(self, lines: list[LogLine]) -> None:
        """Replace the lines of incidents and actions."""
        if lines != self._others:
            self._others = lines
            self._arrange([*self._events(), *lines])

    def _events(self) -> Iterator[LogLine]:
        return (line for line in self.lines.values() if line.kind == "event")

    def _arrange(self, lines: Iterable[LogLine]) -> None:
        in_order = sorted(lines, key=lambda line: (line.wall_s, line.kind != "action"))  # an action precedes its result
        self.lines = {line.id: line for line in _with_repeats_marked(in_order)}
        self.visible = [line.id for line in self.lines.values() if self._matches(line)]

    def mark(self, wall_s: float) -> None:
        """Add a separator line with the time `wall_s` after the newest line."""
        self._append(LogLine(self._next_id(), wall_s, Level.INFO, "", f"mark {fmt.clock(wall_s)}", mark=True))
        self._trim()

    def _next_id(self) -> str:
        self._next += 1
        return f"{self._next:09}"

    def _append(self, line: LogLine) -> None:
        self.lines[line.id] = line
        if self._matches(line):
            self.visible.append(line.id)

    def _trim(self) -> None:
        over = len(self.lines) - len(self._others) - LINES_MAX
        if over > 0:
            for line in list(islice(self._events(), over)):
                del self.lines[line.id]
            self.visible = [name for name in self.visible if name in self.lines]

    def show(self, text: str, level: Level) -> None:
        """Show only the lines that match the words of the filter `text` and have at least the severity `level`."""
        # Words only: node and age have their own shortcuts
        self.filter, self.level = split_terms(text, lambda _: None)[0], level
        self.visible = [line.id for line in self.lines.values() if self._matches(line)]

    def show_node(self, node: str) -> None:
        """Show only the lines of `node`, or those of all nodes if it is empty."""
        self.node = node
        self.show(self.filter.text, self.level)

    def show_kind(self, kind: Kind | None) -> None:
        """Show only the lines of `kind`, or those of all kinds if it is None."""
        if kind != self.kind:
            self.kind = kind
            self.show(self.filter.text, self.level)

    def show_since(self, window_s: float, wall_s: float) -> None:
        """Show only the lines of the last `window_s` seconds before `wall_s`, or all lines if `window_s` is 0."""
        self.window_s = window_s
        self.show(self.filter.text, self.level)
        self.hide_expired(wall_s)

    def hide_expired(self, wall_s: float) -> None:
        """Hide the lines that have fallen out of the time window, given the current time `wall_s`."""
        if self.window_s:
            oldest = wall_s - self.window_s  # check every line: clocks differ, so they may be out of order
            self.visible = [name for name in self.visible if self.lines[name].wall_s >= oldest]

    def line_at(self, wall_s: float) -> str:
        """Return the id of the first visible line at or after `wall_s`, or of the last visible line if all are
        older.
        """
        later = (name for name in self.visible if self.lines[name].wall_s >= wall_s)
        return next(later, self.visible[-1] if self.visible else "")

    @property
    def text(self) -> str:
        """The visible lines, formatted for saving to a file."""
        return "".join(f"{file_line(self.lines[name])}\n" for name in self.visible)

    @property
    def nodes(self) -> list[str]:
        """The sorted names of all nodes that have lines in the log."""
        return sorted_naturally({line.node for line in self.lines.values()} - {""})

    def latest_news(self, count: int) -> list[LogLine]:
        """Return the newest `count` lines that have `news`, newest first, ignoring the filters."""
        return list(islice((line for line in reversed(self.lines.values()) if line.news), count))

    def _matches(self, line: LogLine) -> bool:
        if (line.is_repeated and not self.node) if self.kind is None else line.kind != self.kind:
            return False
        if line.mark:
            return True
        if LEVELS.index(line.level) < LEVELS.index(self.level):
            return False
        if self.node and line.node != self.node:
            return False
        return self.filter.matches_words(f"{line.node} {line.text} {line.result}".rstrip())


def _news_of(note: Noted) -> str:
    """Return the wording of `note` for Home's Events, which omits reports of health, links and invitations."""
    if note.news is not None:
        return note.news
    if not note.node:
        return note.text
    if decode_event(note.text) or says_invited(note.text):
        return ""
    return f"{note.node}: {note.text}"


def _with_repeats_marked(lines: Iterable[LogLine]) -> Iterator[LogLine]:
    """Yield `lines`, which are in the order of time. Of the reports of one change of health, the first counts."""
    health, reported_s = "", 0.0
    for line in lines:
        if not line.health:
            yield line
            continue
        yield replace(line, is_repeated=line.health == health and line.wall_s - reported_s < SAME_CHANGE_S)
        health, reported_s = line.health, line.wall_s


def file_line(line: LogLine) -> str:
    """Format a log line for a file, with its timestamp, level and node, and with control characters escaped."""
    if line.mark:
        return f"---- {line.text} ----"
    node, text = fmt.printable(line.node) or "-", f"{line.text}: {line.result}" if line.result else line.text
    return f"{fmt.exact_time(line.wall_s)} {line.level.upper():<7} {node} {fmt.printable(text)}"


# The menu of time windows: seconds (0 for no limit), label.
WINDOWS: tuple[tuple[float, str], ...] = (
    (0.0, "everything"),
    (60.0, "1 minute"),
    (300.0, "5 minutes"),
    (900.0, "15 minutes"),
    (3600.0, "1 hour"),
    (6 * 3600.0, "6 hours"),
    (86400.0, "1 day"),
)
