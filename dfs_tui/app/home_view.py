"""The Home view (shortcut 1), the home screen: nodes, health, transfers and events.

While the cluster recovers from the loss of a node, the view becomes the recovery board, which shows the incident's
timeline and the under-replicated keys.
"""

from __future__ import annotations

from collections.abc import Sequence

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.app.cluster_status_text import status_lines
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.empty_view_placeholders import brief
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.logs.render import HOME_LOG_COLUMNS, home_log_cells, log_empty
from dfs_tui.logs.timeline import TIMELINE_COLUMNS, Incident, incident_step_cells
from dfs_tui.nodes.load_graphs import BRIEF_LINES, brief_load_lines, height_for, load_lines, overload_summary
from dfs_tui.nodes.render import NODE_COLUMNS
from dfs_tui.nodes.state import node_rows
from dfs_tui.nodes.view import list_nodes
from dfs_tui.repair.render import UNDER_REPLICATED_COLUMNS, UnderReplicatedKeys, outlook, repair_summary
from dfs_tui.repair.view import list_under_replicated
from dfs_tui.transfers.render import TRANSFER_COLUMNS, counts, remaining_phrases, transfers_empty
from dfs_tui.transfers.state import recent, summarise
from dfs_tui.transfers.view import list_transfers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone
from dfs_tui.widgets.charts import graph_lines
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

LOG_LINES = 50
_MARGIN = 3  # margin, in cells, on each side of the load lines below the node table


class ClusterPane(Pane):
    """The pane of the Home view, which is the dashboard's home screen."""

    view = "cluster"
    lists_nodes = True

    def __init__(self) -> None:
        super().__init__(VirtualTable("home-nodes", NODE_COLUMNS, sorts="rows", noun="node"))
        self.status = Lines("status", classes="panel")
        self.repair_lines = Lines("heal")
        self.load = Lines("load", classes="panel")
        self.brief_load = Lines("load-brief")  # used when the screen is too small for the load panel
        self.graph = Lines("graph", classes="panel")
        self.transfers = VirtualTable("home-transfers", TRANSFER_COLUMNS, follow="start", sorts="rows", noun="transfer")
        self.weak = VirtualTable("home-weak", UNDER_REPLICATED_COLUMNS, sorts="rows", noun="file")
        self.events = VirtualTable("home-log", HOME_LOG_COLUMNS, follow="start", noun="line")
        self._weakest = UnderReplicatedKeys()

    def compose(self) -> ComposeResult:
        with Container(id="top"):
            with Container(id="top-left"):
                yield self.table
                yield self.brief_load
            yield self.status
        yield self.repair_lines
        yield self.load
        with Container(id="middle"):
            yield self.graph
            yield self.events
        with Container(id="bottom"):
            yield self.transfers
            yield self.weak

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (self.table, self.status, self.load, self.weak), ()

    def selected_transfer(self) -> str:
        return self.transfers.cursor_id if self.transfers.has_focus else ""

    def show(self, view_model: ViewModel) -> None:
        self._show_nodes(view_model)
        graph = bool(self.graph.size.width)
        lines = status_lines(view_model, self.status.size.width, graph=graph) if self.status.size.width else []
        self.status.set_title("Health")
        self.status.set_lines(lines)
        self._share_height(view_model, len(lines) + 2 if lines else 0)
        self._show_repair(view_model)
        if self.load.size.width:
            self._show_load(view_model)
        if graph:
            self._show_graph(view_model)
        self._show_transfers(view_model)
        incident = view_model.incident
        if incident is not None:
            self._show_incident(view_model, incident)
        else:
            self._show_events(view_model)

    def _share_height(self, view_model: ViewModel, status_height: int) -> None:
        """Set the height of the upper part of the pane to what its content needs, but at most half of the pane.

        If the load has no panel of its own and there is space, it is shown below the node table. `status_height` is the
        number of lines that the Health panel needs.
        """
        half, table = self.size.height // 2, self.table.full_height + 2
        load: Sequence[Cell] = ()
        if self.screen.has_class("-high") and not self.screen.has_class("-narrow") and table + BRIEF_LINES <= half:
            rows, width = node_rows(view_model.view), self.table.outer_size.width - 2 * _MARGIN
            load = brief_load_lines(rows, view_model.traffic.load, view_model.now, width, view_model.glyphs)
        self.query_one("#top").styles.height = max(min(max(table + len(load), status_height), half), 6)
        self.brief_load.set_class(bool(load), "-on")
        self.brief_load.set_lines(load)

    def _show_nodes(self, view_model: ViewModel) -> None:
        rows, marked = list_nodes(self, view_model, NODE_COLUMNS)
        here = sum(row.local and row.wish is None for row in rows.values())
        full = "" if self.load.size.width else overload_summary(node_rows(view_model.view))
        self.table.set_title("Nodes", marked or full or (f"{here} on this machine" if here else ""))

    def _show_load(self, view_model: ViewModel) -> None:
        rows = node_rows(view_model.view)
        self.load.set_title("Load", overload_summary(rows))
        width, height = self.load.size.width, height_for(rows, self.size.height * 2 // 5)
        self.load.styles.height = height + 2
        self.load.set_lines(load_lines(rows, view_model.traffic.load, view_model.now, width, height, view_model.glyphs))

    def _show_repair(self, view_model: ViewModel) -> None:
        """List the under-replicated keys and, if the Health panel is hidden, summarise the repair progress."""
        newest = view_model.view.freshest
        lines: list[Cell] = []
        if newest is not None and not self.status.size.width:
            line = repair_summary(newest.report, view_model.glyphs)
            lines = [line] if line else []
            if view_model.incident is not None:
                lines += outlook(view_model)
        self.repair_lines.set_class(bool(lines), "-on")
        self.repair_lines.styles.height = len(lines) or 1
        self.repair_lines.set_lines([((" ", ""), *line) for line in lines])
        shown = view_model.incident is not None and list_under_replicated(self.weak, self._weakest, view_model)
        self.weak.set_class(shown, "-on")

    def _show_graph(self, view_model: ViewModel) -> None:
        repairing, samples = view_model.incident is not None, list(view_model.samples)
        up = [sample.store + sample.retrieve if repairing else sample.store for sample in samples]
        down = [sample.repair if repairing else sample.retrieve for sample in samples]
        names = ("clients", "repair") if repairing else ("stored", "retrieved")
        rates = [fmt.rate(values[-1]) if values else "" for values in (up, down)]
        glyphs = view_model.glyphs
        signs = (glyphs.store, glyphs.repair if repairing else glyphs.retrieve)
        title = "   ".join(f"{sign} {name} {rate}" for sign, name, rate in zip(signs, names, rates, strict=True))
        self.graph.set_title(f"Throughput  {title}")
        tones: tuple[Tone, Tone] = ("accent", "warn" if repairing else "good")
        self.graph.set_lines(graph_lines(up, down, *self.graph.size, glyphs, tones))

    def _show_transfers(self, view_model: ViewModel) -> None:
        summary = summarise(view_model.transfers.values(), view_model.now)
        parts = [*counts(summary), *remaining_phrases(summary)]
        self.transfers.set_title("Transfers", f" {view_model.glyphs.dot} ".join(parts))
        shown = recent(view_model.transfers.values(), view_model.now)
        empty = brief(view_model.view, "Transfers") or transfers_empty(view_model)
        list_transfers(self.transfers, view_model, shown, empty)

    def _show_events(self, view_model: ViewModel) -> None:
        lines = view_model.log.latest(LOG_LINES)
        by_id = {line.id: line for line in lines}
        self.events.set_columns(HOME_LOG_COLUMNS)
        self.events.set_title("Events")
        self.events.set_rows(
            list(by_id),
            lambda name: home_log_cells(by_id[name], view_model.glyphs),
            empty=brief(view_model.view, "Lines") or log_empty(view_model),
        )

    def _show_incident(self, view_model: ViewModel, incident: Incident) -> None:
        moments = {moment.id: moment for moment in reversed(incident.steps)}
        end = incident.repaired_at or view_model.now
        duration = f"{'repaired in' if incident.repaired_at else 'for'} {fmt.duration(end - incident.begun_at)}"
        self.events.set_columns(TIMELINE_COLUMNS)
        self.events.set_title(f"Recovery: {fmt.printable(incident.title)}", f"{duration}, t shows more")
        self.events.set_rows(
            list(moments), lambda name: incident_step_cells(incident, moments[name], view_model.glyphs)
        )
