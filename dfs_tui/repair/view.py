"""The Repair view (tab 7): copy counts, connectivity between nodes, under-replicated keys, and all nodes' workers."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.nodes.state import NAME_MAX, row_id
from dfs_tui.peers.render import reachability_lines
from dfs_tui.peers.state import reachability_of
from dfs_tui.repair.render import (
    UNDER_REPLICATED_COLUMNS,
    UnderReplicatedKeys,
    histogram,
    outlook,
    repair_summary,
    surplus_lines,
    under_replicated_cells,
)
from dfs_tui.repair.state import WORKER_COLUMNS, worker_cells, worker_rows, workers_empty
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell, widen_column
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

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
        lambda key: under_replicated_cells(entries[key], wanted.of(key), view_model.glyphs, width=width),
        empty=empty,
    )
    return bool(rows)


class RepairPane(Pane):
    """The Repair view: copy counts and under-replicated keys above, and the table of workers below."""

    view = "repair"

    def __init__(self) -> None:
        super().__init__(VirtualTable("workers", WORKER_COLUMNS, sorts="rows", noun="worker"))
        self.reach = Lines("reach", classes="panel")
        self.weak = VirtualTable("repair-weak", UNDER_REPLICATED_COLUMNS, sorts="rows", noun="file")
        self._under_replicated = UnderReplicatedKeys()

    def compose(self) -> ComposeResult:
        with Container(id="copies"):
            yield self.reach
            yield self.weak
        yield self.table

    def boxes_with_node_data(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (self.table, self.reach, self.weak), ()

    def shown_files(self) -> Sequence[str]:
        return self.weak.ids_on_screen

    def show(self, view_model: ViewModel) -> None:
        rows = worker_rows(view_model.view)
        self.nodes_by_row = {row: (row_id(view_model.view, row.rpartition("/")[0]),) for row in rows}
        self.table.set_columns(widen_column(WORKER_COLUMNS, "node", [name for name, _ in rows.values()], NAME_MAX))
        busy = sum(worker.state == "busy" for _, worker in rows.values())
        marks = self.table.marked = view_model.row_marks.get("repair")
        if marks:
            marks.keep(rows)
        paused = sum(worker.paused for _, worker in rows.values())
        parts = [f"{len(marks)} marked"] if marks else []
        parts += [f"{busy} busy"] if busy else []
        parts += [f"{paused} paused"] if paused else []
        self.table.set_title("Workers", f" {view_model.glyphs.dot} ".join(parts))
        self.table.set_rows(
            list(rows),
            lambda row: worker_cells(*rows[row], view_model.glyphs),
            empty=why_empty(view_model, "Workers") or workers_empty(view_model.view),
        )
        report = view_model.view.reference
        counted = report is not None and report.copies_found and report.health_age_s >= 0
        age = f"counted {fmt.duration(report.health_age_s)} ago" if report is not None and counted else ""
        self.reach.set_title("Copies, and which nodes reach each other", age)
        most, lines = self.size.height * 3 // 5, self._copies(view_model)
        lines += [()] * bool(lines)
        spare = self.reach.size.width, most - 2 - len(lines)
        lines += reachability_lines(reachability_of(view_model.view), view_model.glyphs, spare)
        self.reach.set_lines(lines)
        weak = list_under_replicated(self.weak, self._under_replicated, view_model, [self._empty_text(view_model)])
        wanted = self.size.height // 2 if weak and self.weak.size.width else 6
        self.fit_height(self.query_one("#copies"), max(len(lines) + 2, wanted), most)

    def _empty_text(self, view_model: ViewModel) -> Cell:
        self._under_replicated.rows(view_model)
        report, uncounted = view_model.view.reference, self._under_replicated.uncounted
        if report is None:
            return ()
        if uncounted or view_model.keys.loading:
            return cell(f"Counting the copies of {fmt.plural(uncounted, 'file') if uncounted else 'files'} ...", "dim")
        enough = "enough" if view_model.wanted.chosen else str(view_model.copies_wanted)
        if report.under_chunks:
            return cell(f"Every current file has {enough} copies. Old versions and deleted files may have fewer.")
        return cell(f"Every file has {enough} copies.", "dim" if view_model.age_note else "good")

    def _copies(self, view_model: ViewModel) -> list[Cell]:
        report = view_model.view.reference
        if report is None:
            return []
        if not report.copies_found:
            return [cell("The leader has not counted the chunks yet.", "dim")]
        line = repair_summary(report, view_model.glyphs)
        return [
            *histogram(
                report,
                view_model.glyphs,
                "" if view_model.view.leader else "dim",
                view_model.direction,
                self.reach.size.width,
            ),
            *([line, *outlook(view_model, brackets=False)] if line else []),
            *surplus_lines(report),
        ]
