"""The Sync view (tab 3): this machine's synced folders, and below them the issues of the selected folder."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from dfs_core.util.format import tilde
from dfs_tui.cluster.pane_base import Pane
from dfs_tui.sync.detail import conflicts_section, deletions_section, service_section, settings_section, state_section
from dfs_tui.sync.render import (
    FOLDER_COLUMNS,
    ISSUE_COLUMNS,
    VERSION_COLUMNS,
    Version,
    folder_cells,
    issue_cells,
    nothing_synced,
    side_by_side,
    stopped_text,
)
from dfs_tui.sync.state import FolderIssue, FolderWithState, issues_of
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer, Question
from dfs_tui.widgets.cells import Glyphs, cell
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.sections import SectionsBox
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel


class SyncedPane(Pane):
    """The Sync view. It lists this machine's synced folders, whichever cluster the dashboard is showing."""

    view = "folders"
    detail: SectionsBox
    reported = False

    def __init__(self) -> None:
        super().__init__(
            VirtualTable("synced", FOLDER_COLUMNS, sorts="rows", noun="folder"), SectionsBox("folder-detail")
        )
        self.issues = VirtualTable("matters", ISSUE_COLUMNS, follow="start", noun="file")
        self.boxes.append(self.issues)
        self.known: Sequence[FolderWithState] | str | None = (
            None  # the folders, an error message, or None before the first poll
        )
        self.shown: dict[str, FolderIssue] = {}  # the selected folder's issues, by row id

    def compose(self) -> ComposeResult:
        yield from (self.table, self.issues, self.detail)

    @property
    def selected(self) -> FolderWithState | None:
        """The folder under the cursor."""
        known = () if self.known is None or isinstance(self.known, str) else self.known
        return next((one for one in known if one.folder.id == self.table.cursor_id), None)

    def show(self, view_model: ViewModel) -> None:
        known = self.known
        folders = {} if known is None or isinstance(known, str) else {one.folder.id: one for one in known}
        stopped = any(one.state.state == "stopped" for one in folders.values())
        about = "on this machine, synced with the cluster"
        self.table.set_title("Synced folders", stopped_text(changeable=view_model.changeable) if stopped else about)
        self.table.set_rows(
            list(folders),
            lambda row: folder_cells(folders[row], view_model.glyphs),
            empty=nothing_synced(known, changeable=view_model.changeable),
        )
        chosen = self.selected
        self.shown = {issue.id: issue for issue in issues_of(chosen)} if chosen is not None else {}
        if self.issues.display != (chosen is not None):
            self.issues.display = chosen is not None
            self.lay_out()
        self._fit(has_issues=chosen is not None)
        if chosen is None:
            self.detail.set_title("How sync works")
            self.detail.show(service_section, conflicts_section, deletions_section)
        else:
            self.issues.set_title(fmt.printable(tilde(chosen.folder.path)), "issues and recent changes")
            self.detail.set_title("Details")
            self.detail.show(partial(state_section, chosen), partial(settings_section, chosen), conflicts_section)
        empty = [cell("Nothing has happened yet.", "dim")]
        self.issues.set_rows(list(self.shown), lambda row: issue_cells(self.shown[row]), empty=empty)

    def _fit(self, *, has_issues: bool) -> None:
        """Fit the table of folders to its rows, so that the issues get the other lines."""
        spare = self.size.height - (self.detail.outer_size.height if self.detail.display else 0)
        self.fit_height(self.table, self.table.full_height + 2 if has_issues else spare, spare // (1 + has_issues))


class ConflictDialog(ListDialog[str], Question[str]):
    """A dialog that compares both versions of a conflicting file. Its result says which to keep: "current", "copy" or
    "both".

    In a folder that only downloads, the copy cannot be kept under the original name: the next sync would undo that.
    """

    BINDINGS: ClassVar[list[BindingType]] = [Binding("q", "leave", show=False)]
    kind = "-text"
    cancel_label = "Later"

    def __init__(self, current: Version, copy: Version, glyphs: Glyphs, *, only_downloads: bool = False) -> None:
        self._below = Lines("conflict-below")
        table = VirtualTable("versions", VERSION_COLUMNS)
        super().__init__(f"Two versions of {current.name}", table, glyphs, below=self._below, keys="")
        self._only_downloads = only_downloads
        self._rows = list(side_by_side(current, copy, glyphs))

    def on_mount(self) -> None:
        self.table.set_rows([str(number) for number in range(len(self._rows))], lambda row: self._rows[int(row)])
        self.draw()

    def choose(self, row: str) -> None:
        self.confirm_with("enter")

    def answers(self) -> list[Answer]:
        answers = [
            Answer("Keep both", partial(self.dismiss, "both"), harmless=True, key="b"),
            Answer("Keep left", partial(self.dismiss, "current"), key="1"),
        ]
        if not self._only_downloads:
            answers.append(Answer("Keep right", partial(self.dismiss, "copy"), key="2"))
        return answers

    def draw(self) -> None:
        note = cell("This folder only downloads: the cluster's version keeps the name.", "dim")
        self._below.set_lines([*[note] * self._only_downloads, *self.answer_lines()])
