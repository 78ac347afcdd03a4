"""The Space view (shortcut `u`): the groups of data that use the space, and the share of each node."""

from __future__ import annotations

from typing import TYPE_CHECKING

from textual.app import ComposeResult

from dfs_core.client import FreeableFound
from dfs_tui.cluster.empty_view_placeholders import why_empty
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.nodes.state import shared_disk_note
from dfs_tui.space.render import (
    ACCOUNT_COLUMNS,
    GROUP_COLUMNS,
    account_cells,
    detail_lines,
    group_cells,
    measured_text,
    summary_lines,
)
from dfs_tui.space.state import groups_in, with_inline_content
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp
    from dfs_tui.app.view_model import ViewModel

_FRAME_LINES = 2


class SpacePane(Pane):
    """The Space view. Its figures come from the last measurement, whose time it shows."""

    view = "space"
    app: DfsApp

    def __init__(self) -> None:
        super().__init__(VirtualTable("space", GROUP_COLUMNS), Lines("space-detail", "panel"))
        self.summary = Lines("space-summary", "panel")
        self.accounts = VirtualTable("space-nodes", ACCOUNT_COLUMNS, sorts="rows", noun="node")
        self.boxes += (self.accounts, self.summary)

    def compose(self) -> ComposeResult:
        yield from (self.summary, self.table, self.detail, self.accounts)

    def show(self, view_model: ViewModel) -> None:
        measured, actions = view_model.view.space, self.app.space
        when = measured_text(measured, is_measuring=actions.is_measuring, is_outdated=actions.is_outdated)
        self.summary.set_title("Space", when)
        self.table.set_title("What uses it", "all copies on all nodes; Home and Nodes leave out the overhead")
        self.accounts.set_title("Nodes", shared_disk_note(view_model.view))
        if measured is None:
            self._show_only(why_empty(view_model, "Sizes") or [cell("Measuring ...", "dim")])
        elif isinstance(measured.found, str):
            self._show_only([cell(f"Could not measure the space: {fmt.printable(measured.found)}", "warn")])
        else:
            self._show(view_model, with_inline_content(measured.found))
        if self.table.styles.height is None or self.table.styles.height.value != self._table_height:
            self.table.styles.height = self._table_height

    @property
    def _table_height(self) -> int:
        return self.table.full_height + _FRAME_LINES

    def _show_only(self, lines: list[Cell]) -> None:
        self.table.set_rows([], lambda _: {}, empty=lines)
        self.accounts.set_rows([], lambda _: {})
        self.summary.set_lines([])
        self.detail.set_lines([])

    def _show(self, view_model: ViewModel, found: FreeableFound) -> None:
        glyphs, report, width = view_model.glyphs, view_model.view.reference, self.app.size.width - 4
        groups = {group.name: group for group in groups_in(found)}
        accounts = {account.node: account for account in found.accounts}
        self.summary.set_lines(summary_lines(found, report, width, glyphs))
        self.table.set_rows(
            list(groups), lambda row: group_cells(found, groups[row], self.table.column_width("share"), glyphs)
        )
        self.accounts.set_rows(
            list(accounts),
            lambda row: account_cells(accounts[row], self.accounts.column_width("bar"), glyphs),
            empty=[cell("The space of each node is reported by dfs 0.10.0 and later.", "dim")],
        )
        selected = groups.get(self.table.cursor_id) or next(iter(groups.values()))
        self.detail.set_title(selected.name)
        self.detail.set_lines(detail_lines(found, selected, width))
