"""3 Peers: every link between two nodes, as its first node sees it, and the selected one in detail."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.render import why_empty
from dfs_tui.nodes.state import NAME_MAX, row_id
from dfs_tui.peers.render import PEER_COLUMNS, link_detail, peer_cells, peers_empty
from dfs_tui.peers.state import peer_links
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Row, cell, widened
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class PeersPane(Pane):
    """One row for each link."""

    view = "peers"

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("peers", PEER_COLUMNS, sorts="rows", noun="link"), Lines("peer-detail", classes="panel")
        )

    def show(self, picture: ViewModel) -> None:
        links = {link.id: link for link in peer_links(picture.view)}
        self.nodes_by_row = {
            name: (row_id(picture.view, link.nodes[1]), row_id(picture.view, link.nodes[0]))
            for name, link in links.items()
        }
        up = sum(link.peer.liveness == "up" for link in links.values())
        marked = self.carry_marks(self.table, picture, links)
        names = [f"{link.seen_by} {picture.glyphs.into} {link.name}" for link in links.values()]
        self.table.set_columns(widened(PEER_COLUMNS, "link", names, 2 * NAME_MAX))
        self.table.set_title("Peers", marked or (f"{up} of {len(links)} links up" if links else ""))
        traffic = picture.traffic

        def cells(name: str) -> Row:
            return peer_cells(
                links[name], picture.glyphs, traffic.round_trips(*links[name].nodes), changeable=picture.changeable
            )

        self.table.set_rows(
            list(links),
            cells,
            empty=why_empty(picture, "Links") or peers_empty(picture.view),
        )
        if self.detail.size.width:
            chosen = links.get(self.table.cursor_id)
            self.detail.set_title(fmt.printable(f"{chosen.seen_by} to {chosen.name}") if chosen is not None else "")
            width = self.detail.size.width
            others = list(links.values())
            lines: list[Cell] = [cell("The selected link is shown here in full.", "dim")]
            if chosen is not None:
                trips = traffic.round_trips(*chosen.nodes)
                lines = link_detail(chosen, others, picture.glyphs, width, trips, changeable=picture.changeable)
            self.detail.set_lines(lines)
