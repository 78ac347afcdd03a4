"""The sections below the transfers in a large window: the selected transfer, and the totals of the list."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dfs_core.client.job_progress import PROBLEMS_MAX
from dfs_tui.cluster.shared_value_types import Direction, TransferState
from dfs_tui.cluster.state import node_names
from dfs_tui.transfers.render import DONE_WORDS, transfer_lines
from dfs_tui.transfers.synced_folder_rows import watched_folders, watched_lines
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell
from dfs_tui.widgets.sections import Section, labelled, paragraph

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


def selected_section(view_model: ViewModel, row: str, width: int) -> Section:
    """Return the details of the transfer or synced folder in the row `row`."""
    if (folder := watched_folders(view_model.view).get(row)) is not None:
        return Section("Synced folder", watched_lines(folder, width))
    if (transfer := view_model.transfers.get(row)) is None:
        return Section("Selected transfer", paragraph("No transfer is selected.", width))
    names = node_names(view_model.view)
    return Section(
        "Selected transfer", transfer_lines(transfer, view_model.now, view_model.glyphs, names, width, PROBLEMS_MAX)
    )


def totals_section(view_model: ViewModel, width: int) -> Section:
    """Return the bytes of the finished transfers in the list, and the number of transfers in each state."""
    every, dash = view_model.transfers.values(), view_model.glyphs.dash
    lines: list[Cell] = []
    for direction in (Direction.STORE, Direction.RETRIEVE):
        done = [each for each in every if each.direction is direction and each.state is TransferState.DONE]
        text = f"{fmt.size(sum(max(each.size_bytes, 0) for each in done))} in {fmt.plural(len(done), 'transfer')}"
        lines += labelled(DONE_WORDS[direction], text if done else dash, width, "" if done else "faint")
    lines.append(())
    for state in TransferState:
        number = sum(each.state is state for each in every)
        text = fmt.plural(number, "transfer") if number else dash
        lines += labelled(state, text, width, "faint" if not number else "bad" if state is TransferState.FAILED else "")
    return Section("Totals of the listed transfers", lines)
