"""The lists of the box Repair: the under-replicated files, and the workers of all nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.nodes.state import NAME_MAX
from dfs_tui.repair.render import UnderReplicatedKeys, under_replicated_cells
from dfs_tui.repair.state import WORKER_COLUMNS, worker_cells, worker_rows, workers_empty
from dfs_tui.widgets.cells import Cell, widen_column
from dfs_tui.widgets.table import VirtualTable

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


def list_under_replicated(
    table: VirtualTable,
    weak: UnderReplicatedKeys,
    view_model: ViewModel,
    empty: Sequence[Cell] = (),
    *,
    counted: bool = True,
) -> bool:
    """Fill `table` with the under-replicated keys, fewest copies first. Returns False if there are none.

    If `counted` is true, the table's frame has their number.
    """
    rows, wanted, width = weak.rows(view_model), view_model.wanted, table.column_width("key")
    title = "Files with too few copies" if wanted.chosen else f"Files with fewer than {wanted.usual} copies"
    table.set_title(title, weak.summary(view_model) * counted)
    entries = view_model.keys.entries
    table.set_rows(
        rows,
        lambda key: under_replicated_cells(entries[key], wanted.of_file(entries[key]), view_model.glyphs, width=width),
        empty=empty,
    )
    return bool(rows)


def list_workers(table: VirtualTable, view_model: ViewModel, marked: str) -> None:
    """Fill `table` with the workers of all nodes. `marked` is the label for the marked rows, if there are any."""
    rows = worker_rows(view_model.view)
    table.set_columns(widen_column(WORKER_COLUMNS, "node", [name for name, _ in rows.values()], NAME_MAX))
    busy = sum(worker.state == "busy" for _, worker in rows.values())
    paused = sum(worker.paused for _, worker in rows.values())
    parts = (marked, f"{busy} busy" * bool(busy), f"{paused} paused" * bool(paused))
    table.set_title("Workers", f" {view_model.glyphs.dot} ".join(filter(None, parts)))
    table.set_rows(
        list(rows),
        lambda row: worker_cells(*rows[row], view_model.glyphs),
        empty=why_empty(view_model, "Workers") or workers_empty(view_model.view),
    )
