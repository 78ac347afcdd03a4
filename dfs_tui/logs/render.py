"""Render log lines as table rows, with optional wrapping."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, Literal

import msgspec
from rich.cells import cell_len, set_cell_size

from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.logs.state import EventLog, LogLine
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Column, Glyphs, Row, Tone, cell

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


Times = Literal["clock", "exact", "ago", "none"]
TIMES: tuple[Times, ...] = ("clock", "exact", "ago", "none")
_TIME_COLUMNS: Mapping[Times, tuple[Column, ...]] = {
    "clock": (Column("time", "TIME", 8),),
    "exact": (Column("time", "TIME", 23),),
    "ago": (Column("time", "AGO", 6, align="right"),),
    "none": (),
}
_COLUMNS = (
    Column("level", "LEVEL", 7, priority=2),
    Column("node", "NODE", 8, priority=1),
    Column("text", "WHAT HAPPENED", 20, flex=1),
)
LEVEL_TONES: dict[Level, Tone] = {Level.INFO: "dim", Level.WARNING: "warn", Level.ERROR: "bad"}


class LogOptions(msgspec.Struct, frozen=True):
    """The display options of the Log view: the format of timestamps, and whether long lines are wrapped."""

    times: Times = "clock"
    wrapped: bool = True

    @property
    def columns(self) -> tuple[Column, ...]:
        return (*_TIME_COLUMNS[self.times], *_COLUMNS)


class LogRows:
    """Maps the visible log lines to table rows. The wrapped text of each line is cached until the width changes.

    The id of a line's first row is the line's id. Its continuation rows append `+1`, `+2` and so on.
    """

    def __init__(self) -> None:
        self.ids: Sequence[str] = ()
        self._pieces: dict[str, list[str]] = {}
        self._width = 0

    def lay_out(self, lines: Mapping[str, LogLine], visible: Sequence[str], width: int) -> None:
        """Compute the row ids for the `visible` lines wrapped to `width` cells. If `width` is 0, each line is one
        row.
        """
        if width != self._width or len(self._pieces) > 2 * len(lines):
            self._pieces.clear()
        self._width = width
        if not width:
            self.ids = visible
            return
        ids: list[str] = []
        for name in visible:
            ids.append(name)
            ids += [f"{name}+{number}" for number in range(1, len(self._pieces_of(lines[name])))]
        self.ids = ids

    def cells(self, line: LogLine, row: str, options: LogOptions, wall_s: float, glyphs: Glyphs) -> Row:
        """Return the cells of the row with id `row`, which is the first row of `line` or one of its continuation
        rows.
        """
        if not options.wrapped or line.mark:
            return log_cells(line, glyphs, options.times, wall_s)
        text = cell(self.piece(line, row), _text_tone(line))
        return {**log_cells(line, glyphs, options.times, wall_s), "text": text} if row == line.id else {"text": text}

    def piece(self, line: LogLine, row: str) -> str:
        """Return the part of the text of `line` that is in the row with the id `row`."""
        number = int(row.partition("+")[2] or 0)
        pieces = self._pieces_of(line)
        return pieces[number if number < len(pieces) else 0]

    def _pieces_of(self, line: LogLine) -> list[str]:
        found = self._pieces.get(line.id)
        if found is None:
            text = fmt.printable(line.text)
            found = self._pieces[line.id] = [text] if line.mark or not self._width else fold(text, self._width)
        return found


def line_of(row: str) -> str:
    """Return the id of the log line that the table row `row` belongs to."""
    return row.partition("+")[0]


def fold(text: str, width: int) -> list[str]:
    """Wrap `text` into lines of at most `width` cells, breaking between words if possible, or else inside a word."""
    width = max(width, 2)
    pieces: list[str] = []
    rest = text
    while cell_len(rest) > width:
        head = set_cell_size(rest, width)
        if not rest.startswith(head):  # a wide character was cut in half and replaced by a space
            head = head[:-1]
        if rest[len(head)] != " ":
            head = head[: head.rfind(" ")] if head.rfind(" ") > width // 2 else head
        pieces.append(head.rstrip())
        rest = rest[len(head) :].lstrip()
    return [*pieces, rest] if rest or not pieces else pieces


def log_cells(line: LogLine, glyphs: Glyphs, times: Times = "clock", wall_s: float = 0.0) -> Row:
    """Return the cells of a log line as a single row. `wall_s` is the current time, for relative timestamps."""
    if line.mark:
        rule = glyphs.dash * 3
        first = "level" if times == "none" else "time"
        return {f">{first}": cell(f"{rule} {fmt.printable(line.text)} {glyphs.dash * 40}", "accent")}
    return {
        "time": cell(time_text(line.wall_s, times, wall_s), "dim"),
        "level": cell(line.level, LEVEL_TONES[line.level]),
        "node": cell("you" if line.kind == "action" else fmt.printable(line.node) or glyphs.dot, "dim"),
        "text": cell(fmt.printable(line.text), _text_tone(line)),
    }


def time_text(at_s: float, times: Times, wall_s: float) -> str:
    """Format the timestamp `at_s` in the style `times`. `wall_s` is the current time, for the style "ago"."""
    match times:
        case "clock":
            return fmt.clock(at_s)
        case "exact":
            return fmt.exact_time(at_s)
        case "ago":
            return fmt.age(wall_s - at_s)
        case "none":
            return ""


def _text_tone(line: LogLine) -> Tone:
    if line.level is Level.INFO:
        return "accent" if line.kind == "action" else ""
    return LEVEL_TONES[line.level]


def kind_tabs(log: EventLog, incidents: int, actions: int) -> Cell:
    """Return the line above the log that names the kinds of lines, with the selected one in brackets."""
    tabs = {None: "all", "incident": f"incidents {incidents}", "action": f"actions {actions}"}
    return tuple((f" [{text}]", "accent") if kind == log.kind else (f"  {text} ", "dim") for kind, text in tabs.items())


def kind_empty(view_model: ViewModel) -> list[Cell]:
    """Return the placeholder text for the list of the Log view."""
    if view_model.log.kind == "action" and not view_model.activity.entries:
        return [cell("No actions yet."), (), cell("Each is listed here as a command that you can copy.", "dim")]
    if view_model.log.kind == "incident" and not view_model.timeline.incidents:
        steps = cell("When one does, each step is listed here: suspected, down, repairing, healthy again.", "dim")
        return why_empty(view_model, "Incidents") or [cell("No node has gone offline."), (), steps]
    if view_model.log.lines:
        hints = (f"{KEY_OF['back']} clears the filter", view_model.key_phrase("level", "changes the level"))
        return [cell("No line matches.", ""), (), cell(", ".join(filter(None, hints)), "dim")]
    absent = why_empty(view_model, "Lines")
    return absent or [cell("Nothing has happened yet: node and dashboard events appear here.", "dim")]
