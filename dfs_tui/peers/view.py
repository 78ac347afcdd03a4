"""The box Peers of the Nodes view: the connections between nodes, one row per direction."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from dfs_tui.cluster.empty_view_placeholders import brief
from dfs_tui.nodes.state import NAME_MAX, node_rows
from dfs_tui.peers.pairs import Pairs
from dfs_tui.peers.render import PEER_COLUMNS, peer_cells, peers_empty
from dfs_tui.peers.state import PeerLink
from dfs_tui.widgets.cells import Row, widen_column
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_ADDRESS_WIDTH_MIN = 60  # a narrower box shows the round trip instead of the address
_NARROW_COLUMNS = [replace(each, priority=9) if each.name == "address" else each for each in PEER_COLUMNS]


def list_peers(table: VirtualTable, links: Mapping[str, PeerLink], view_model: ViewModel, marked: str) -> None:
    """Fill `table` with `links`. `marked` is the label for the marked rows, if there are any."""
    view, traffic, glyphs = view_model.view, view_model.traffic, view_model.glyphs
    names = [f"{link.seen_by} {glyphs.into} {link.name}" for link in links.values()]
    columns = PEER_COLUMNS if table.size.width >= _ADDRESS_WIDTH_MIN else _NARROW_COLUMNS
    table.set_columns(widen_column(columns, "link", names, 2 * NAME_MAX))
    table.set_title("Peers", marked or (Pairs(view, traffic, view_model.now).summary(node_rows(view)) if links else ""))

    def cells(name: str) -> Row:
        link = links[name]
        return peer_cells(link, glyphs, traffic.round_trips(*link.nodes), changeable=view_model.changeable)

    table.set_rows(list(links), cells, empty=brief(view, "Connections") or peers_empty(view))
