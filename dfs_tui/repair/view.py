"""7 Repair: copies, which nodes reach each other, keys with too few copies, and the workers of all nodes."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult
from textual.containers import Container

from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.render import why_empty
from dfs_tui.nodes.state import NAME_MAX, row_id
from dfs_tui.peers.render import reach_lines
from dfs_tui.peers.state import reach_of
from dfs_tui.repair.render import WEAK_COLUMNS, WeakKeys, heal_line, histogram, outlook, weak_cells
from dfs_tui.repair.state import WORKER_COLUMNS, worker_cells, worker_rows, workers_empty
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell, widened
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import BoxTitles, Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


def list_weak(table: VirtualTable, weak: WeakKeys, picture: ViewModel, empty: Sequence[Cell] = ()) -> bool:
    """Show the keys with the fewest copies. False: there are none."""
    rows, wanted, width = weak.rows(picture), picture.wanted, table.name_width("key")
    title = "Keys with too few copies" if wanted.chosen else f"Keys below {wanted.usual} copies"
    table.set_title(title, fmt.plural(weak.count, "key") if weak.count else "")
    entries = picture.keys.entries
    table.set_rows(rows, lambda key: weak_cells(entries[key], wanted.of(key), picture.glyphs, width=width), empty=empty)
    return bool(rows)


class RepairPane(Pane):
    """Repair, and what there is to repair."""

    view = "repair"

    def __init__(self) -> None:
        super().__init__(VirtualTable("workers", WORKER_COLUMNS, sorts="rows", noun="worker"))
        self.reach = Lines("reach", classes="panel")
        self.weak = VirtualTable("repair-weak", WEAK_COLUMNS, sorts="rows", noun="key")
        self._weakest = WeakKeys()

    def compose(self) -> ComposeResult:
        with Container(id="copies"):
            yield self.reach
            yield self.weak
        yield self.table

    def told(self) -> tuple[Sequence[BoxTitles], Sequence[BoxTitles]]:
        return (self.table, self.reach, self.weak), ()

    def show(self, picture: ViewModel) -> None:
        rows = worker_rows(picture.view)
        self.nodes_by_row = {row: (row_id(picture.view, row.rpartition("/")[0]),) for row in rows}
        self.table.set_columns(widened(WORKER_COLUMNS, "node", [name for name, _ in rows.values()], NAME_MAX))
        busy = sum(worker.state == "busy" for _, worker in rows.values())
        marks = self.table.marked = picture.row_marks.get("repair")
        if marks:
            marks.keep(rows)
        paused = sum(worker.paused for _, worker in rows.values())
        said = [f"{len(marks)} marked"] if marks else []
        said += [f"{busy} busy"] if busy else []
        said += [f"{paused} paused"] if paused else []
        self.table.set_title("Workers", f" {picture.glyphs.dot} ".join(said))
        self.table.set_rows(
            list(rows),
            lambda row: worker_cells(*rows[row], picture.glyphs),
            empty=why_empty(picture, "Workers") or workers_empty(picture.view),
        )
        newest = picture.view.freshest
        counted = newest is not None and newest.report.copies_found and newest.report.health_age_s >= 0
        age = f"counted {fmt.duration(newest.report.health_age_s)} ago" if newest is not None and counted else ""
        self.reach.set_title("Copies, and which nodes reach each other", age)
        self.reach.set_lines([*self._copies(picture), (), *reach_lines(reach_of(picture.view), picture.glyphs)])
        list_weak(self.weak, self._weakest, picture, [self._none_weak(picture)])

    @staticmethod
    def _none_weak(picture: ViewModel) -> Cell:
        if not any(copies >= 0 for copies in picture.keys.by_copies):
            return cell("No key was counted yet." if picture.view.reports else "", "dim")
        enough = "enough" if picture.wanted.chosen else str(picture.copies_wanted)
        return cell(f"Every key that was counted has {enough} copies.", "good")

    @staticmethod
    def _copies(picture: ViewModel) -> list[Cell]:
        newest = picture.view.freshest
        if newest is None:
            return []
        if not newest.report.copies_found:
            return [cell("The leader has not counted the chunks yet.", "dim")]
        line = heal_line(newest.report, picture.glyphs)
        return [
            *histogram(newest.report, picture.glyphs, "", picture.way),
            *([line, *outlook(picture, brackets=False)] if line else []),
        ]
