"""2 Nodes: all nodes in the full width, and everything known about the selected one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.cluster.pane import Pane
from dfs_tui.nodes.load_graphs import limits, load_words, node_load_lines, running
from dfs_tui.nodes.render import NODE_COLUMNS_WIDE, node_cells, node_detail, nodes_empty, operator_lines
from dfs_tui.nodes.state import NAME_MAX, NodeRow, node_rows
from dfs_tui.nodes.traffic import Moved
from dfs_tui.widgets.cells import Cell, Column, Row, cell, widened
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


_NONE = (cell("The selected node is shown here in full.", "dim"),)


def list_nodes(
    pane: Pane, picture: ViewModel, columns: Sequence[Column], moved: Callable[[str], Moved | None] = lambda _: None
) -> tuple[dict[str, NodeRow], str]:
    """Show all nodes in the table. Returns them by row, and how many are marked."""
    rows = {row.id: row for row in node_rows(picture.view)}

    def cells(name: str) -> Row:
        way = picture.way(("node", name))
        return node_cells(rows[name], picture.glyphs, moved(rows[name].node), changeable=picture.changeable, way=way)

    marked = pane.carry_marks(pane.table, picture, rows)
    pane.table.set_columns(widened(columns, "node", [f"{row.name}  " for row in rows.values()], NAME_MAX))
    pane.table.set_rows(list(rows), cells, empty=nodes_empty(picture))
    return rows, marked


class NodesPane(Pane):
    """All nodes, and one in detail."""

    view = "nodes"
    lists_nodes = True

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("nodes", NODE_COLUMNS_WIDE, sorts="rows", noun="node"), Lines("node-detail", classes="panel")
        )
        self.load = Lines("node-load", classes="panel")
        self.boxes.append(self.load)

    def compose(self) -> ComposeResult:
        yield self.table
        with Container(id="node-below"):
            yield self.detail
            yield self.load

    def show(self, picture: ViewModel) -> None:
        rows, marked = list_nodes(self, picture, NODE_COLUMNS_WIDE, picture.traffic.moved)
        self.table.set_title("Nodes", marked or limits([*rows.values()]))
        chosen = rows.get(self.table.cursor_id)
        self.detail.set_title(chosen.name if chosen is not None else "")
        width, height = self.load.size
        lines: Sequence[Cell] = _NONE
        if chosen is not None:
            lines = node_detail(
                chosen, picture, "" if width or not running([chosen]) else load_words(chosen.load, picture.glyphs)
            )
        if width:
            self.load.set_title("Load", limits([chosen]) if chosen is not None else "")
            history = picture.traffic.load
            graphs = chosen and node_load_lines(chosen, history, picture.now, width, height, picture.glyphs)
            self.load.set_lines(graphs or ())
        high = self.detail.size.height
        below = operator_lines(picture.view.operators, high - len(lines))
        self.detail.set_lines([*lines[: max(high - len(below), 0)], *below])
