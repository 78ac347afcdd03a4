"""The Peers view (tab 3): the connections between nodes, one row per direction, and details of the selected one."""

from __future__ import annotations

from typing import TYPE_CHECKING

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.nodes.state import NAME_MAX, node_rows, row_id
from dfs_tui.peers.pairs import Pairs
from dfs_tui.peers.render import PEER_COLUMNS, link_detail, link_graphs, peer_cells, peers_empty, reachability_lines
from dfs_tui.peers.state import peer_links, reachability_of
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Row, cell, widen_column
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class PeersPane(Pane):
    """The Peers view: a table with one row per direction of each connection, and a detail panel."""

    view = "peers"

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("peers", PEER_COLUMNS, sorts="rows", noun="connection"), Lines("peer-detail", classes="panel")
        )
        self.graphs = Lines("peer-graphs", classes="panel")
        self.boxes.append(self.graphs)

    def compose(self) -> ComposeResult:
        yield self.table
        with Container(id="peer-below"):
            yield self.detail
            yield self.graphs

    def show(self, view_model: ViewModel) -> None:
        links = {link.id: link for link in peer_links(view_model.view)}
        self.nodes_by_row = {
            name: (row_id(view_model.view, link.nodes[1]), row_id(view_model.view, link.nodes[0]))
            for name, link in links.items()
        }
        up = Pairs(view_model.view, view_model.traffic, view_model.now).summary(node_rows(view_model.view))
        marked = self.show_marks(self.table, view_model, links)
        names = [f"{link.seen_by} {view_model.glyphs.into} {link.name}" for link in links.values()]
        self.table.set_columns(widen_column(PEER_COLUMNS, "link", names, 2 * NAME_MAX))
        self.table.set_title("Peers", marked or (f"{up}, one row per direction" if links and up else ""))
        traffic = view_model.traffic

        def cells(name: str) -> Row:
            return peer_cells(
                links[name],
                view_model.glyphs,
                traffic.round_trips(*links[name].nodes),
                changeable=view_model.changeable,
            )

        self.table.set_rows(
            list(links),
            cells,
            empty=why_empty(view_model, "Connections") or peers_empty(view_model.view),
        )
        height = self.size.height
        self.fit_height(self.table, self.table.full_height + 2, height - max(height // 3, 8))
        if self.detail.size.width:
            chosen = links.get(self.table.cursor_id)
            self.detail.set_title(fmt.printable(f"{chosen.seen_by} to {chosen.name}") if chosen is not None else "")
            width = self.detail.size.width
            others = list(links.values())
            lines: list[Cell] = [cell("Details of the selected connection appear here.", "dim")]
            if chosen is not None:
                trips = traffic.round_trips(*chosen.nodes)
                lines = link_detail(chosen, others, view_model.glyphs, width, trips, changeable=view_model.changeable)
                spare = width, self.detail.size.height - len(lines) - 1
                if spare[1] > 2:
                    lines += [(), *reachability_lines(reachability_of(view_model.view), view_model.glyphs, spare)]
            self.detail.set_lines(lines)
            if self.graphs.size.width:
                self.graphs.set_title("Traffic")
                size = self.graphs.size.width, self.graphs.size.height
                self.graphs.set_lines(link_graphs(chosen, traffic, size, view_model.glyphs) if chosen else ())
