"""The Transfers view (tab 5): the running and the recently finished transfers."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from textual.app import ComposeResult

from dfs_core.client.progress.job_progress import PROBLEMS_MAX, amount_text
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.cluster.shared_value_types import TransferState
from dfs_tui.cluster.state import node_names
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.render import (
    INLINE_HEADINGS,
    TRANSFER_COLUMNS,
    activity_line,
    counts,
    transfer_cells,
    transfer_lines,
    transfers_empty,
    unseen_note,
    with_amount_inline,
)
from dfs_tui.transfers.state import ENDED_MAX, TransferRow, in_order, summarise
from dfs_tui.transfers.sync_problems import folders_with_problems, problem_cells, problem_lines
from dfs_tui.transfers.traffic_graphs import traffic_lines
from dfs_tui.widgets.cells import Cell, Row
from dfs_tui.widgets.sections import Section, SectionsBox, paragraph
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

ACTIVITY_ROW = " now"


def list_transfers(
    table: VirtualTable,
    view_model: ViewModel,
    shown: Iterable[TransferRow],
    empty: Sequence[Cell],
    *,
    activity: bool = False,
) -> None:
    """Fill `table`, which has TRANSFER_COLUMNS, with the transfers `shown` and the problems of synced folders.

    If `activity` is set, a transfer of several files is followed by a row with its current file, whose id ends with
    ACTIVITY_ROW.
    """
    by_id = {transfer.id: transfer for transfer in shown}
    width, names = table.column_width("name"), node_names(view_model.view)
    is_inline = bool(table.column_width("rate")) and not table.column_width("size")
    table.headings = INLINE_HEADINGS if is_inline else {}

    details: dict[str, Cell] = {}
    ids: list[str] = []
    for name, transfer in by_id.items():
        ids.append(name)
        if activity and (line := activity_line(transfer, view_model.now, view_model.glyphs, table.size.width - 5)):
            details[name + ACTIVITY_ROW] = (("  ", ""), *line)
            ids.append(name + ACTIVITY_ROW)
    problems = folders_with_problems(view_model.view)
    first_ended = len(ids) - sum(transfer.ended for transfer in by_id.values())
    ids[first_ended:first_ended] = problems

    def draw(row: str) -> Row:
        if row in problems:
            return problem_cells(problems[row], view_model.glyphs)
        if row in details:
            return {">name": details[row]}
        cells = transfer_cells(by_id[row], view_model.now, view_model.glyphs, name_width=width, names=names)
        return with_amount_inline(by_id[row], cells) if is_inline else cells

    table.set_rows(ids, draw, empty=empty)


def show_traffic(box: Lines, view_model: ViewModel) -> None:
    """Fill `box` with the graphs of the traffic, unless it is hidden."""
    if box.display and box.size.width:
        lines, period = traffic_lines(view_model, *box.size)
        box.set_title("Traffic", period)
        box.set_lines(lines)


class TransfersPane(Pane):
    """The pane of the Transfers view. It lists all transfers, unfinished ones first."""

    view = "transfers"
    detail: SectionsBox
    reported = False

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("transfers", TRANSFER_COLUMNS, sorts="rows", noun="transfer"), SectionsBox("transfer-detail")
        )
        self.table.stays_on_top = True  # new transfers appear at the top
        self.traffic = Lines("transfer-traffic", classes="panel")
        self._unfinished: list[str] = []
        self._followed = ""  # the running transfer on which `select_node` has put the cursor

    def compose(self) -> ComposeResult:
        yield self.table
        yield self.detail
        yield self.traffic

    def selected_transfer(self) -> str:
        return self.table.cursor_id

    def select_node(self, node: str) -> None:
        """Put the cursor on an unfinished transfer, if there is one; `node` is ignored.

        Users usually open this view to watch, pause or cancel a running transfer.
        """
        if self._unfinished and self.table.cursor_id not in self._unfinished:
            self._followed = self._unfinished[0]
            self.table.select(self._followed)

    def show(self, view_model: ViewModel) -> None:
        every = in_order(view_model.transfers.values())
        summary = summarise(every, view_model.now)
        marks = self.table.marked = view_model.row_marks.get("transfers")
        if marks:
            marks.keep(view_model.transfers)
        subtitle = [f"{len(marks)} marked"] if marks else []
        subtitle += [f"marking: {KEY_OF['range']} ends it"] if marks is not None and marks.anchor else []
        subtitle += [*unseen_note(view_model), *self._hidden_amount(every), *counts(summary)]
        subtitle += [f"{summary.failed} failed"] if summary.failed else []
        subtitle += [f"the last {ENDED_MAX} finished"] if len(every) - summary.under_way >= ENDED_MAX else []
        self.table.set_title("Transfers", f" {view_model.glyphs.dot} ".join(subtitle))
        self._unfinished = [transfer.id for transfer in every if not transfer.ended]
        if self._followed and self._followed not in self._unfinished:
            self.table.stays_on_top, self._followed = self.table.cursor_id == self._followed, ""
        list_transfers(self.table, view_model, every, transfers_empty(view_model))
        self.detail.set_title("Details")
        self.detail.show(partial(_selected_section, view_model, self.table.cursor_id))
        show_traffic(self.traffic, view_model)

    def _hidden_amount(self, transfers: Sequence[TransferRow]) -> list[str]:
        """Return how far the selected or else the first moving job is, if the table has no room for DONE / SIZE."""
        moving = [each for each in transfers if each.state is TransferState.ACTIVE and not each.is_source]
        if not moving or self.table.column_width("size"):
            return []
        shown = next((each for each in moving if each.id == self.table.cursor_id), moving[0])
        return [amount_text(shown.job)]


def _selected_section(view_model: ViewModel, row: str, width: int) -> Section:
    if folder := folders_with_problems(view_model.view).get(row):
        return Section("Synced folder", problem_lines(folder, width))
    transfer = view_model.transfers.get(row)
    if transfer is None:
        return Section("Selected transfer", paragraph("No transfer is selected.", width))
    names = node_names(view_model.view)
    lines = transfer_lines(transfer, view_model.now, view_model.glyphs, names, width, PROBLEMS_MAX)
    return Section("Selected transfer", lines)
