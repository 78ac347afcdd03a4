"""The Nodes view (tab 2): a full-width table of all nodes, and the details and load of the selected one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.cluster.pane_base import Pane
from dfs_tui.nodes.load_graphs import load_summary, node_load_lines, overload_summary, running
from dfs_tui.nodes.metrics_history import NodeRates
from dfs_tui.nodes.render import NODE_COLUMNS_WIDE, node_cells, node_detail, nodes_empty, operator_lines
from dfs_tui.nodes.state import NAME_MAX, NodeRow, node_rows
from dfs_tui.widgets.cells import Cell, Column, Row, cell, widen_column
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


_NO_SELECTION = (cell("Details of the selected node appear here.", "dim"),)


def list_nodes(
    pane: Pane,
    view_model: ViewModel,
    columns: Sequence[Column],
    rates: Callable[[str], NodeRates | None] = lambda _: None,
) -> tuple[dict[str, NodeRow], str]:
    """Fill the pane's table with all nodes. Return the rows by id, and a text that says how many are marked."""
    rows = {row.id: row for row in node_rows(view_model.view)}

    def cells(name: str) -> Row:
        way = view_model.direction(("node", name))
        return node_cells(
            rows[name], view_model.glyphs, rates(rows[name].node), changeable=view_model.changeable, trend=way
        )

    marked = pane.show_marks(pane.table, view_model, rows)
    pane.table.set_columns(widen_column(columns, "node", [f"{row.name}  " for row in rows.values()], NAME_MAX))
    pane.table.set_rows(list(rows), cells, empty=nodes_empty(view_model))
    return rows, marked


class NodesPane(Pane):
    """The Nodes view: the node table above, and the selected node's details and load graphs below."""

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

    def show(self, view_model: ViewModel) -> None:
        rows, marked = list_nodes(self, view_model, NODE_COLUMNS_WIDE, view_model.traffic.rates)
        self.table.set_title("Nodes", marked or overload_summary([*rows.values()]))
        chosen = rows.get(self.table.cursor_id)
        self.detail.set_title(chosen.name if chosen is not None else "")
        width, height = self.load.size
        lines: Sequence[Cell] = _NO_SELECTION
        if chosen is not None:
            lines = node_detail(
                chosen,
                view_model,
                "" if width or not running([chosen]) else load_summary(chosen.load, view_model.glyphs),
            )
        if width:
            self.load.set_title("Load", overload_summary([chosen]) if chosen is not None else "")
            history = view_model.traffic.load
            graphs = chosen and node_load_lines(chosen, history, view_model.now, width, height, view_model.glyphs)
            self.load.set_lines(graphs or ())
        detail_height = self.detail.size.height
        below = operator_lines(view_model.view.operators, detail_height - len(lines))
        self.detail.set_lines([*lines[: max(detail_height - len(below), 0)], *below])
