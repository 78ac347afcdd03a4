"""The Log view: one list of events, incidents and actions, with filters.

The newest line is at the bottom. While the cursor is on the last line, it follows new lines.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from textual.app import ComposeResult

from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.logs.action_history import ACTIVITY_COLUMNS, action_line, activity_cells
from dfs_tui.logs.detail import counts_section, line_section
from dfs_tui.logs.render import LogOptions, LogRows, kind_empty, kind_tabs, line_of
from dfs_tui.logs.state import LINES_MAX, WINDOWS, EventLog, Kind
from dfs_tui.logs.timeline import SIGN_WIDTH, TIMELINE_LONG_COLUMNS, incident_step_cells, step_line
from dfs_tui.nodes.state import NAME_MAX, row_id
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Row, cell, text_of, widen_column
from dfs_tui.widgets.sections import SectionsBox
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


KINDS: dict[str, Kind | None] = {"logs": None, "timeline": "incident", "activity": "action"}  # by the name of the part
_KIND_COLUMNS = {"timeline": TIMELINE_LONG_COLUMNS, "activity": ACTIVITY_COLUMNS}
_LEVELS = {Level.INFO: "all levels", Level.WARNING: "warnings and errors", Level.ERROR: "errors only"}


class LogsPane(Pane):
    """The Log view. The log filters itself, by kind, text, level, node and age, instead of leaving it to the table."""

    view = "logs"
    detail: SectionsBox
    reported = False

    def __init__(self) -> None:
        super().__init__(VirtualTable("logs", LogOptions().columns, follow="end"), SectionsBox("log-detail"))
        self.options = LogOptions()
        self._rows = LogRows()
        self._view = ClusterView()
        self._log = EventLog()
        self.node = ""  # the selected node, whose name is highlighted
        self.tabs = Lines("log-tabs")

    def compose(self) -> ComposeResult:
        yield from (self.tabs, self.table, self.detail)

    def open_part(self, name: str) -> None:
        if name != self.part:
            self.follow(on=True)
        super().open_part(name)

    @property
    def action(self) -> str:
        """The id of the user's action under the cursor, or "" for another kind of line."""
        line = self._log.lines.get(self.line)
        return line.source if line is not None and line.kind == "action" else ""

    def nodes_of(self, row: str) -> Sequence[str]:
        """Return the node that the log row `row` is about, as a tuple with its row id in the Nodes view, or ().

        If the log is filtered by node, this is the node of the filter. Otherwise it is the node that reported the line.
        While the cursor follows new lines, the user has not chosen a line, so the reporting node is ignored.
        """
        line = self._log.lines.get(line_of(row))
        name = self._log.node or (line.node if line is not None and not self.follows else "")
        return (row_id(self._view, name),) if name else ()

    def select_node(self, node: str) -> None:
        """Highlight the lines of `node`. The cursor does not move, so that it keeps following the end of the log."""
        self.node = node

    @property
    def line(self) -> str:
        """The id of the log line under the cursor."""
        return line_of(self.table.cursor_id)

    @property
    def follows(self) -> bool:
        """Whether the cursor is following new lines."""
        return self.table.follow == "end" and self.table.at_end

    def follow(self, *, on: bool) -> None:
        """If `on`, go to the end of the log and follow new lines. Otherwise stay on the current line, even the last."""
        self.table.follow = "end" if on else ""
        if on:
            self.table.action_edge(1)

    def show(self, view_model: ViewModel) -> None:
        log, glyphs, options = view_model.log, view_model.glyphs, self.options
        self._view, self._log = view_model.view, log
        actions = view_model.activity.entries
        steps = {step.id: (incident, step) for incident, step in view_model.timeline.rows()}
        log.set_others([*(step_line(*each) for each in steps.values()), *map(action_line, actions.values())])
        log.show_kind(kind := KINDS[self.part])
        log.hide_expired(view_model.wall_s)
        self.tabs.set_lines([kind_tabs(log, len(view_model.timeline.incidents), len(actions))])
        names = node_names(view_model.view).values()
        self.table.set_columns(_KIND_COLUMNS.get(self.part) or widen_column(options.columns, "node", names, NAME_MAX))
        width = self.table.column_width("text") if options.wrapped and kind != "action" else 0
        width = max(width - SIGN_WIDTH, 0) if kind == "incident" else width
        self._rows.lay_out(log.lines, log.visible, width)

        def cells(row: str) -> Row:
            line = log.lines.get(line_of(row))
            if line is None:  # dropped since the rows were set
                return {}
            if kind == "incident":
                incident, step = steps[line.source]
                piece = self._rows.piece(line, row)
                if row != line.id:
                    return {"text": cell(" " * SIGN_WIDTH + piece, step.tone)}
                return incident_step_cells(incident, step, glyphs, piece)
            if kind == "action":
                return activity_cells(actions[line.source], glyphs) if line.source in actions else {}
            drawn = self._rows.cells(line, row, options, view_model.wall_s, glyphs)
            if "node" not in drawn or not line.node or row_id(view_model.view, line.node) != self.node:
                return drawn
            return {**drawn, "node": cell(text_of(drawn["node"]), "strong")}

        self.table.set_rows(self._rows.ids, cells, empty=kind_empty(view_model))
        self.table.set_title("Log", f" {glyphs.dot} ".join(self._status_parts(view_model)))
        self.detail.set_title("Details")
        self.detail.show(partial(line_section, log.lines.get(self.line)), partial(counts_section, view_model))

    def _status_parts(self, view_model: ViewModel) -> list[str]:
        log = view_model.log
        parts = ["following"] if self.follows else ["not following"] if self.table.follow != "end" else []
        parts.append(_LEVELS[log.level])
        if log.node:
            parts.append(f"only {fmt.printable(log.node)}")
        parts += [f"last {label}" for seconds, label in WINDOWS if seconds == log.window_s and seconds]
        if log.filter:
            parts.append("/" + fmt.clip(fmt.printable(log.filter.text), 30, view_model.glyphs.ellipsis))
        newest = "the newest " if len(log.lines) >= LINES_MAX else ""
        return [*parts, f"{fmt.count(len(log.visible))} of {newest}{fmt.count(len(log.lines))}"]
