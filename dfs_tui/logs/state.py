"""The log: lines of all nodes and of the dashboard."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import islice

import msgspec

from dfs_tui.cluster.events import Noted
from dfs_tui.cluster.types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.filter import Filter, parted

LINES_MAX = 5000  # a busy hour; older lines are in the nodes' own logs
LEVELS = tuple(Level)  # the gravest last


class LogLine(msgspec.Struct, frozen=True):
    """One line. `node` is a display name, empty for the dashboard itself."""

    id: str
    wall_s: float
    level: Level
    node: str
    text: str
    mark: bool = False


class EventLog:
    """The last LINES_MAX lines."""

    def __init__(self) -> None:
        self.lines: dict[str, LogLine] = {}
        self.visible: list[str] = []
        self.filter = Filter()
        self.node = ""  # show only lines of this node; empty: of all
        self.level = Level.INFO
        self.window_s = 0.0  # show only lines younger than this; 0: all
        self._next = 0

    def add(self, notes: Sequence[Noted], wall_s: float) -> bool:
        """Append lines. True if there were any."""
        before, late = self._next, False
        known = {(line.wall_s, line.text) for line in self.lines.values()} if any(n.wall_s for n in notes) else set()
        for note in notes:
            if (note.wall_s, note.text) in known:
                continue  # several nodes tell what concerns the cluster
            known.add((note.wall_s or -1.0, note.text))
            line = LogLine(self._number(), note.wall_s or wall_s, note.level, note.node, note.text)
            late = late or any(line.wall_s < newest.wall_s for newest in self.latest(1))
            self._append(line)
        if self._next == before:
            return False
        if late:  # nodes tell what happened before the dashboard was opened
            self.lines = dict(sorted(self.lines.items(), key=lambda item: item[1].wall_s))
            self.visible = [name for name, line in self.lines.items() if self._matches(line)]
        self._shorten()
        return True

    def mark(self, wall_s: float) -> None:
        """Add a mark after the newest line."""
        self._append(LogLine(self._number(), wall_s, Level.INFO, "", f"mark {fmt.clock(wall_s)}", mark=True))
        self._shorten()

    def _number(self) -> str:
        self._next += 1
        return f"{self._next:09}"

    def _append(self, line: LogLine) -> None:
        self.lines[line.id] = line
        if self._matches(line):
            self.visible.append(line.id)

    def _shorten(self) -> None:
        over = len(self.lines) - LINES_MAX
        if over > 0:
            for name in list(self.lines)[:over]:
                del self.lines[name]
            self.visible = [name for name in self.visible if name in self.lines]

    def show(self, text: str, level: Level) -> None:
        """Filter by the words of a filter line, and by level."""
        self.filter, self.level = parted(text, lambda _: None)[0], level  # the rest has its own keys
        self.visible = [line.id for line in self.lines.values() if self._matches(line)]

    def show_node(self, node: str) -> None:
        """Show only lines of this node; empty: of all."""
        self.node = node
        self.show(self.filter.text, self.level)

    def show_since(self, window_s: float, wall_s: float) -> None:
        """Show only lines of the last `window_s` seconds; 0: all."""
        self.window_s = window_s
        self.show(self.filter.text, self.level)
        self.pass_time(wall_s)

    def pass_time(self, wall_s: float) -> None:
        """Hide lines that have become too old."""
        if self.window_s:
            oldest = wall_s - self.window_s  # clocks differ, so the lines are not sorted by time
            self.visible = [name for name in self.visible if self.lines[name].wall_s >= oldest]

    def line_at(self, wall_s: float) -> str:
        """The number of the first visible line that is not older; else of the last one."""
        later = (name for name in self.visible if self.lines[name].wall_s >= wall_s)
        return next(later, self.visible[-1] if self.visible else "")

    @property
    def text(self) -> str:
        """The visible lines as the text of a file."""
        return "".join(f"{file_line(self.lines[name])}\n" for name in self.visible)

    @property
    def nodes(self) -> list[str]:
        """The names of all nodes with lines, sorted."""
        return sorted({line.node for line in self.lines.values()} - {""})

    def latest(self, count: int) -> list[LogLine]:
        """The newest lines regardless of the filter, newest first."""
        return list(islice((line for line in reversed(self.lines.values()) if not line.mark), max(count, 0)))

    def _matches(self, line: LogLine) -> bool:
        if line.mark:
            return True
        if LEVELS.index(line.level) < LEVELS.index(self.level):
            return False
        if self.node and line.node != self.node:
            return False
        return self.filter.fits(f"{line.node} {line.text}")


def file_line(line: LogLine) -> str:
    """A complete line for a file, without control characters."""
    if line.mark:
        return f"---- {line.text} ----"
    node = fmt.printable(line.node) or "-"
    return f"{fmt.exact_time(line.wall_s)} {line.level.upper():<7} {node} {fmt.printable(line.text)}"


# Menu of the filter by age: key, seconds (0: all), text.
WINDOWS: tuple[tuple[str, float, str], ...] = (
    ("0", 0.0, "everything"),
    ("1", 60.0, "1 minute"),
    ("2", 300.0, "5 minutes"),
    ("3", 900.0, "15 minutes"),
    ("4", 3600.0, "1 hour"),
    ("5", 6 * 3600.0, "6 hours"),
    ("6", 86400.0, "1 day"),
)
