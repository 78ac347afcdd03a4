"""1 Cluster: nodes, health, transfers and events; while the cluster heals, the recovery board."""

from __future__ import annotations

from collections.abc import Sequence

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.app.headline import status_lines
from dfs_tui.app.view_model import ViewModel
from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.render import brief
from dfs_tui.logs.render import HOME_LOG_COLUMNS, home_log_cells, log_empty
from dfs_tui.logs.timeline import TIMELINE_COLUMNS, Incident, incident_step_cells
from dfs_tui.nodes.load_graphs import BRIEF_LINES, brief_load_lines, height_for, limits, load_lines
from dfs_tui.nodes.render import NODE_COLUMNS
from dfs_tui.nodes.state import node_rows
from dfs_tui.nodes.view import list_nodes
from dfs_tui.repair.render import WEAK_COLUMNS, WeakKeys, heal_line, outlook
from dfs_tui.repair.view import list_weak
from dfs_tui.transfers.render import TRANSFER_COLUMNS, counts, transfers_empty, what_is_left
from dfs_tui.transfers.state import recent, summarise
from dfs_tui.transfers.view import list_transfers
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Tone
from dfs_tui.widgets.charts import graph_lines
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

LOG_LINES = 50
_MARGIN = 3  # cells beside the load below the nodes


class ClusterPane(Pane):
    """The home screen."""

    view = "cluster"
    lists_nodes = True

    def __init__(self) -> None:
        super().__init__(VirtualTable("home-nodes", NODE_COLUMNS, sorts="rows", noun="node"))
        self.status = Lines("status", classes="panel")
        self.heal = Lines("heal")
        self.load = Lines("load", classes="panel")
        self.brief_load = Lines("load-brief")  # where there is no room for the panel
        self.graph = Lines("graph", classes="panel")
        self.transfers = VirtualTable("home-transfers", TRANSFER_COLUMNS, follow="start", sorts="rows", noun="transfer")
        self.weak = VirtualTable("home-weak", WEAK_COLUMNS, sorts="rows", noun="key")
        self.events = VirtualTable("home-log", HOME_LOG_COLUMNS, follow="start", noun="line")
        self._weakest = WeakKeys()

    def compose(self) -> ComposeResult:
        with Container(id="top"):
            with Container(id="top-left"):
                yield self.table
                yield self.brief_load
            yield self.status
        yield self.heal
        yield self.load
        with Container(id="middle"):
            yield self.graph
            yield self.events
        with Container(id="bottom"):
            yield self.transfers
            yield self.weak

    def told(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (self.table, self.status, self.load, self.weak), ()

    def selected_transfer(self) -> str:
        return self.transfers.cursor_id if self.transfers.has_focus else ""

    def show(self, picture: ViewModel) -> None:
        self._show_nodes(picture)
        graph = bool(self.graph.size.width)
        said = status_lines(picture, self.status.size.width, graph=graph) if self.status.size.width else []
        self.status.set_title("Health")
        self.status.set_lines(said)
        self._share_height(picture, len(said) + 2 if said else 0)
        self._show_healing(picture)
        if self.load.size.width:
            self._show_load(picture)
        if graph:
            self._show_graph(picture)
        self._show_transfers(picture)
        incident = picture.incident
        if incident is not None:
            self._show_incident(picture, incident)
        else:
            self._show_events(picture)

    def _share_height(self, picture: ViewModel, beside: int) -> None:
        """Give the upper part the lines it needs, but at most half of the pane. Below the nodes is their load, where it
        has no panel of its own. `beside`: what the status needs.
        """
        half, table = self.size.height // 2, self.table.lines_wanted + 2
        load: Sequence[Cell] = ()
        if self.screen.has_class("-high") and not self.screen.has_class("-narrow") and table + BRIEF_LINES <= half:
            rows, width = node_rows(picture.view), self.table.outer_size.width - 2 * _MARGIN
            load = brief_load_lines(rows, picture.traffic.load, picture.now, width, picture.glyphs)
        self.query_one("#top").styles.height = max(min(max(table + len(load), beside), half), 6)
        self.brief_load.set_class(bool(load), "-on")
        self.brief_load.set_lines(load)

    def _show_nodes(self, picture: ViewModel) -> None:
        rows, marked = list_nodes(self, picture, NODE_COLUMNS)
        here = sum(row.local and row.wish is None for row in rows.values())
        full = "" if self.load.size.width else limits(node_rows(picture.view))
        self.table.set_title("Nodes", marked or full or (f"{here} on this machine" if here else ""))

    def _show_load(self, picture: ViewModel) -> None:
        rows = node_rows(picture.view)
        self.load.set_title("Load", limits(rows))
        width, height = self.load.size.width, height_for(rows, self.size.height * 2 // 5)
        self.load.styles.height = height + 2
        self.load.set_lines(load_lines(rows, picture.traffic.load, picture.now, width, height, picture.glyphs))

    def _show_healing(self, picture: ViewModel) -> None:
        """Show repair progress, and what limits it, in one line each, where there is no status panel."""
        newest = picture.view.freshest
        lines: list[Cell] = []
        if newest is not None and not self.status.size.width:
            line = heal_line(newest.report, picture.glyphs)
            lines = [line] if line else []
            if picture.incident is not None:
                lines += outlook(picture)
        self.heal.set_class(bool(lines), "-on")
        self.heal.styles.height = len(lines) or 1
        self.heal.set_lines([((" ", ""), *line) for line in lines])
        shown = picture.incident is not None and list_weak(self.weak, self._weakest, picture)
        self.weak.set_class(shown, "-on")

    def _show_graph(self, picture: ViewModel) -> None:
        healing, samples = picture.incident is not None, list(picture.samples)
        up = [sample.store + sample.retrieve if healing else sample.store for sample in samples]
        down = [sample.repair if healing else sample.retrieve for sample in samples]
        names = ("clients", "repair") if healing else ("stored", "retrieved")
        rates = [fmt.rate(values[-1]) if values else "" for values in (up, down)]
        glyphs = picture.glyphs
        signs = (glyphs.store, glyphs.repair if healing else glyphs.retrieve)
        said = "   ".join(f"{sign} {name} {rate}" for sign, name, rate in zip(signs, names, rates, strict=True))
        self.graph.set_title(f"Throughput  {said}")
        tones: tuple[Tone, Tone] = ("accent", "warn" if healing else "good")
        self.graph.set_lines(graph_lines(up, down, *self.graph.size, glyphs, tones))

    def _show_transfers(self, picture: ViewModel) -> None:
        summary = summarise(picture.transfers.values(), picture.now)
        said = [*counts(summary), *what_is_left(summary)]
        self.transfers.set_title("Transfers", f" {picture.glyphs.dot} ".join(said))
        shown = recent(picture.transfers.values(), picture.now)
        empty = brief(picture.view, "Transfers") or transfers_empty(picture)
        list_transfers(self.transfers, picture, shown, empty)

    def _show_events(self, picture: ViewModel) -> None:
        lines = picture.log.latest(LOG_LINES)
        by_id = {line.id: line for line in lines}
        self.events.set_columns(HOME_LOG_COLUMNS)
        self.events.set_title("Events")
        self.events.set_rows(
            list(by_id),
            lambda name: home_log_cells(by_id[name], picture.glyphs),
            empty=brief(picture.view, "Lines") or log_empty(picture),
        )

    def _show_incident(self, picture: ViewModel, incident: Incident) -> None:
        moments = {moment.id: moment for moment in reversed(incident.moments)}
        end = incident.healed_at or picture.now
        said = f"{'healed in' if incident.healed_at else 'for'} {fmt.duration(end - incident.begun_at)}"
        self.events.set_columns(TIMELINE_COLUMNS)
        self.events.set_title(f"Recovery: {fmt.printable(incident.title)}", f"{said}, t shows more")
        self.events.set_rows(list(moments), lambda name: incident_step_cells(incident, moments[name], picture.glyphs))
