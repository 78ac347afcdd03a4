"""5 Transfers: all transfers since the dashboard was opened, in tabs by state."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from textual.app import ComposeResult

from dfs_tui.cluster.pane import Pane
from dfs_tui.cluster.state import node_names
from dfs_tui.transfers.render import (
    TRANSFER_COLUMNS,
    counts,
    summary_line,
    tab_line,
    transfer_cells,
    transfers_empty,
    what_is_left,
)
from dfs_tui.transfers.state import Transfer, in_order, in_tab, summarise
from dfs_tui.transfers.watched_folders import watched_cells, watched_folders
from dfs_tui.widgets.cells import Cell, Row, cell
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


def list_transfers(
    table: VirtualTable,
    picture: ViewModel,
    shown: Iterable[Transfer],
    empty: Sequence[Cell],
    *,
    folders: bool = True,
) -> None:
    """Show these transfers in a table with TRANSFER_COLUMNS, after the folders that are kept synchronised."""
    by_id = {transfer.id: transfer for transfer in shown}
    width, names = table.name_width("name"), node_names(picture.view)
    wide = table.sentence_width("progress")
    watched = watched_folders(picture.view) if folders else {}

    def draw(row: str) -> Row:
        if row in watched:
            return watched_cells(watched[row], picture.wall_s, picture.glyphs, name_width=width)
        return transfer_cells(
            by_id[row], picture.now, picture.glyphs, name_width=width, outcome_width=wide, names=names
        )

    table.set_rows([*watched, *by_id], draw, empty=empty)


class TransfersPane(Pane):
    """All transfers, unfinished ones first, and their total progress."""

    view = "transfers"
    reported = False

    def __init__(self) -> None:
        super().__init__(VirtualTable("transfers", TRANSFER_COLUMNS, sorts="rows", noun="transfer"))
        self.tabs = Lines("transfer-tabs")
        self.total = Lines("transfer-total")
        self.tab = "all"
        self._unfinished: list[str] = []

    def compose(self) -> ComposeResult:
        yield self.tabs
        yield self.table
        yield self.total

    def selected_transfer(self) -> str:
        return self.table.cursor_id

    def select_node(self, node: str) -> None:
        """Select a transfer that is under way: the view is opened to look at it, or to pause or cancel it."""
        if self._unfinished and self.table.cursor_id not in self._unfinished:
            self.table.select(self._unfinished[0])

    def show(self, picture: ViewModel) -> None:
        every = in_order(picture.transfers.values())
        summary = summarise(every, picture.now)
        marks = self.table.marked = picture.row_marks.get("transfers")
        if marks:
            marks.keep(picture.transfers)
        said = [f"{len(marks)} marked"] if marks else []
        said += ["range: v ends it"] if marks is not None and marks.anchor else []
        said += [*counts(summary), *what_is_left(summary)]
        said += [f"{summary.failed} failed"] if summary.failed else []
        self.table.set_title("Transfers", f" {picture.glyphs.dot} ".join(said))
        self.tabs.set_lines([tab_line(every, self.tab)])
        total = summary_line(summary, picture.glyphs, self.total.size.width, pointer="")
        self.total.set_class(bool(total), "-on")
        self.total.set_lines([((" all  ", "dim"), *total)] if total else [])
        shown, folders = in_tab(every, self.tab), self.tab in ("all", "active")
        self._unfinished = [transfer.id for transfer in shown if not transfer.ended]
        list_transfers(self.table, picture, shown, self._empty(picture), folders=folders)

    def _empty(self, picture: ViewModel) -> list[Cell]:
        if self.tab == "all" or not picture.transfers:
            return transfers_empty(picture)
        return [cell(f"No transfer is in '{self.tab}'.", ""), (), cell("[ and ] go through the tabs", "dim")]
