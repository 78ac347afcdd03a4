"""The history dialog, which lists the versions of a key and lets the user compare, restore or retrieve them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

import msgspec
from textual.binding import Binding, BindingType

from dfs_core.client import KeyEntry
from dfs_tui.files.version_list_and_diff import version_cells, version_columns
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.input_events import CursorMoved
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_FRAME_LINES = 5  # the frame, the heading and the two lines below the versions


class VersionRequest(msgspec.Struct, frozen=True):
    """The user's choice in the history dialog. `what` is "restore", "retrieve" or "compare" (with `other`)."""

    what: str
    version: KeyEntry
    other: KeyEntry | None = None


class VersionsDialog(ListDialog[VersionRequest]):
    """A dialog that lists the versions of a key, newest first.

    Space marks the version to compare with. If none is marked, an older version is compared with the current one, and
    the current one with the version before it.
    """

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("space", "mark", show=False),
        Binding("U", "request('restore')", show=False),
        Binding("r", "request('retrieve')", show=False),
        Binding("q", "leave", show=False),
    ]
    kind = "-versions"

    def __init__(self, key: str, versions: Sequence[KeyEntry], glyphs: Glyphs, *, chosen: int = 0) -> None:
        self._below = Lines("versions-below")
        table = VirtualTable("versions", version_columns(versions))
        super().__init__(f"History of {key}", table, glyphs, below=self._below, keys="")
        self._versions = {str(version.version): version for version in versions}
        self._key, self._chosen = key, str(chosen)
        self._marked = table.marked = set[str]()  # holds at most one row

    def on_mount(self) -> None:
        current = next(iter(self._versions), "")
        self.table.set_rows(
            list(self._versions),
            lambda row: version_cells(self._key, self._versions[row], self.glyphs, current=row == current),
        )
        self.table.select(self._chosen)
        self.box.styles.height = len(self._versions) + _FRAME_LINES
        self._show_footer("")

    def action_mark(self) -> None:
        """Mark the version under the cursor as the one to compare with, or unmark it. Any other mark is cleared."""
        row = self.table.cursor_id
        wanted = {row} - self._marked
        self._marked.clear()
        self._marked |= wanted
        self.table.refresh_rows()

    def choose(self, row: str) -> None:
        self.action_request("compare")

    def action_request(self, what: str) -> None:
        """Close the dialog with a request to compare, restore or retrieve the selected version.

        If `what` is not possible for this version, show the reason and stay open.
        """
        if refusal := self._refusal(what):
            self._show_footer(refusal)
            return
        row = self.table.cursor_id
        if what == "compare":
            with_content = [each for each, version in self._versions.items() if not version.removed]
            other = next(each for each in [*self._marked, *with_content, *self._versions] if each != row)
            self.dismiss(VersionRequest(what, self._versions[row], self._versions[other]))
        else:
            self.dismiss(VersionRequest(what, self._versions[row]))

    def on_cursor_moved(self, message: CursorMoved) -> None:
        message.stop()
        self._show_footer("")

    def _refusal(self, what: str) -> str:
        """Return why `what` is not possible for the selected version, or "" if it is."""
        row = self.table.cursor_id
        version = self._versions.get(row)
        if version is None:
            return "This file has no versions."
        if what in ("compare", "mark"):
            return "This file has only one version." if len(self._versions) == 1 else ""
        if version.removed:
            kind = "rename" if version.renamed_to else "deletion"
            return f"This entry is a {kind} and has no content; choose an older version."
        if what == "restore" and row == next(iter(self._versions)):
            return "This is already the current version."
        return ""

    def _show_footer(self, warning: str) -> None:
        keys = {"compare": "enter", "mark": "space", "restore": "U", "retrieve": "r"}
        buttons = [(key, what.capitalize()) for what, key in keys.items() if not self._refusal(what)]
        self._below.set_lines([((warning, "warn"),), self.buttons([*buttons, ("esc", "Close")])])
