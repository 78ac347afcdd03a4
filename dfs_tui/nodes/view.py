"""The Nodes view (tab 2): a full-width table of all nodes, and the details and load of the selected one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.cluster.pane_base import Pane
from dfs_tui.nodes.load_graphs import (
    height_for,
    load_lines,
    load_summary,
    machines,
    node_load_lines,
    overload_summary,
    running,
)
from dfs_tui.nodes.render import NODE_COLUMNS_WIDE, fit_names, node_cells, node_detail, nodes_empty, operator_lines
from dfs_tui.nodes.state import NAME_MAX, NodeRow, node_rows, shared_disk_note
from dfs_tui.widgets.cells import Cell, Row, cell
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_DETAIL_MIN, _DETAIL_FULL = 12, 14  # heights of the detail box, with its frame
_NO_SELECTION = (cell("Details of the selected node appear here.", "dim"),)


class NodesPane(Pane):
    """The Nodes view: the node table above, and the selected node's details and load graphs below."""

    view = "nodes"
    lists_nodes = True

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("nodes", NODE_COLUMNS_WIDE, sorts="rows", noun="node"), Lines("node-detail", classes="panel")
        )
        self.load = Lines("node-load", classes="panel")
        self.machines = Lines("machines", classes="panel")
        self.boxes += [self.load, self.machines]

    def compose(self) -> ComposeResult:
        yield self.table
        yield self.machines
        with Container(id="node-below"):
            yield self.detail
            yield self.load

    def show(self, view_model: ViewModel) -> None:
        rows = self._show_table(view_model)
        self._share_height(view_model, [*rows.values()])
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

    def _show_table(self, view_model: ViewModel) -> dict[str, NodeRow]:
        """Fill the table with all nodes, and return their rows by id."""
        rows = {row.id: row for row in node_rows(view_model.view)}

        def cells(name: str) -> Row:
            rates, way = view_model.traffic.rates(rows[name].node), view_model.direction(("node", name))
            return node_cells(rows[name], view_model.glyphs, rates, changeable=view_model.changeable, trend=way)

        marked = self.show_marks(self.table, view_model, rows)
        self.table.set_columns(fit_names(NODE_COLUMNS_WIDE, [*rows.values()], NAME_MAX))
        self.table.set_rows(list(rows), cells, empty=nodes_empty(view_model))
        self.table.set_title("Nodes", marked or overload_summary([*rows.values()]) or shared_disk_note(view_model.view))
        return rows

    def _share_height(self, view_model: ViewModel, rows: Sequence[NodeRow]) -> None:
        """Fit the table to its rows. Show the load of all machines if there are several and the details leave space."""
        table = self.fit_height(self.table, self.table.full_height + 2, max(self.size.height - _DETAIL_MIN, 9))
        spare = self.size.height - table - _DETAIL_FULL - 2
        shown = len(machines(rows)) > 1 and spare >= 3 and bool(self.load.size.width)
        self.machines.set_class(shown, "-on")
        if shown:
            height = height_for(rows, spare)
            self.fit_height(self.machines, height + 2, spare + 2)
            history, width = view_model.traffic.load, self.size.width - 4
            self.machines.set_title("Load of all machines")
            self.machines.set_lines(load_lines(rows, history, view_model.now, width, height, view_model.glyphs))
