"""6 Logs: events of the nodes and the dashboard, newest at the bottom. On the last line, the cursor follows."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.render import why_empty
from dfs_tui.cluster.state import ClusterView, node_names
from dfs_tui.cluster.types import Level
from dfs_tui.logs.activity import ACTIVITY_COLUMNS, activity_cells, activity_empty
from dfs_tui.logs.render import LogLook, LogRows, line_of, log_empty
from dfs_tui.logs.state import WINDOWS, EventLog
from dfs_tui.logs.timeline import TIMELINE_LONG_COLUMNS, incident_step_cells, timeline_empty
from dfs_tui.nodes.state import NAME_MAX, row_id
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Row, cell, text_of, widened
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


_LEVELS = {Level.INFO: "all levels", Level.WARNING: "warnings and errors", Level.ERROR: "errors only"}


class LogsPane(Pane):
    """The log, filtered by its own settings."""

    view = "logs"
    reported = False

    def __init__(self) -> None:
        super().__init__(VirtualTable("logs", LogLook().columns, follow="end"))
        self.look = LogLook()
        self._rows = LogRows()
        self._view = ClusterView()
        self._log = EventLog()
        self.node = ""  # the selected one; its name stands out

    def nodes_of(self, row: str) -> Sequence[str]:
        """The only node that is shown, else that of this line, unless the cursor only follows the end."""
        line = self._log.lines.get(line_of(row))
        name = self._log.node or (line.node if line is not None and not self.follows else "")
        return (row_id(self._view, name),) if name else ()

    def select_node(self, node: str) -> None:
        """Let the lines of this node stand out. The cursor stays, because it follows the end."""
        self.node = node

    @property
    def line(self) -> str:
        """The number of the line under the cursor."""
        return line_of(self.table.cursor_id)

    @property
    def follows(self) -> bool:
        """Does the cursor move with new lines?"""
        return self.table.follow == "end" and self.table.at_end

    def follow(self, *, on: bool) -> None:
        """Go to the end and follow it, or stay on this line even if it is the last."""
        self.table.follow = "end" if on else ""
        if on:
            self.table.action_edge(1)

    def show(self, picture: ViewModel) -> None:
        log, glyphs, look = picture.log, picture.glyphs, self.look
        self._view, self._log = picture.view, log
        log.pass_time(picture.wall_s)
        self.table.set_columns(widened(look.columns, "node", node_names(picture.view).values(), NAME_MAX))
        width = self.table.name_width("text") if look.wrapped else 0
        self._rows.lay_out(log.lines, log.visible, width)

        def cells(row: str) -> Row:
            line = log.lines[line_of(row)]
            drawn = self._rows.cells(line, row, look, picture.wall_s, glyphs)
            if "node" not in drawn or not line.node or row_id(picture.view, line.node) != self.node:
                return drawn
            return {**drawn, "node": cell(text_of(drawn["node"]), "strong")}

        self.table.set_rows(self._rows.ids, cells, empty=log_empty(picture))
        self.table.set_title("Logs", f" {glyphs.dot} ".join(self._said(picture)))

    def _said(self, picture: ViewModel) -> list[str]:
        log = picture.log
        said = ["following"] if self.follows else ["not following"] if self.table.follow != "end" else []
        said.append(_LEVELS[log.level])
        if log.node:
            said.append(f"only {fmt.printable(log.node)}")
        said += [f"last {words}" for _, seconds, words in WINDOWS if seconds == log.window_s and seconds]
        if log.filter:
            said.append("/" + fmt.clip(fmt.printable(log.filter.text), 30, picture.glyphs.ellipsis))
        return [*said, f"{fmt.count(len(log.visible))} of {fmt.count(len(log.lines))}"]


class TimelinePane(Pane):
    """Newest incident first, the steps of each in order."""

    view = "timeline"
    reported = False

    def __init__(self) -> None:
        super().__init__(VirtualTable("timeline", TIMELINE_LONG_COLUMNS, noun="moment"))

    def show(self, picture: ViewModel) -> None:
        rows = {moment.id: (incident, moment) for incident, moment in picture.timeline.rows()}
        self.table.set_title("Timeline", fmt.plural(len(picture.timeline.incidents), "incident") if rows else "")
        self.table.set_rows(
            list(rows),
            lambda row: incident_step_cells(*rows[row], picture.glyphs),
            empty=why_empty(picture, "Incidents") or timeline_empty(changeable=picture.changeable),
        )


class ActivityPane(Pane):
    """Newest first."""

    view = "activity"
    reported = False

    def __init__(self) -> None:
        super().__init__(VirtualTable("activity", ACTIVITY_COLUMNS, follow="start", sorts="rows", noun="action"))

    def show(self, picture: ViewModel) -> None:
        entries = picture.activity.entries
        self.table.set_title("Activity", "actions of this dashboard, as commands")
        self.table.set_rows(
            picture.activity.ids, lambda row: activity_cells(entries[row], picture.glyphs), empty=activity_empty()
        )
