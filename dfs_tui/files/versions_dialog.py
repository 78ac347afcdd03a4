"""The versions of one key: look at them, compare two, make one current, retrieve one."""

from __future__ import annotations

from collections.abc import Sequence
from typing import ClassVar

import msgspec
from textual.binding import Binding, BindingType

from dfs_core.client import KeyEntry
from dfs_tui.files.versions import version_cells, version_columns
from dfs_tui.widgets.cells import Glyphs
from dfs_tui.widgets.list_dialog import ListDialog
from dfs_tui.widgets.table import VirtualTable
from dfs_tui.widgets.text_lines import Lines

_FRAME_LINES = 5  # the frame, the heading and the two lines below the versions


class VersionRequest(msgspec.Struct, frozen=True):
    """What to do with a version: `restore`, `retrieve`, or `compare` it with another one."""

    what: str
    version: KeyEntry
    other: KeyEntry | None = None


class VersionsDialog(ListDialog[VersionRequest]):
    """Newest first. Space marks the version to compare with; without a mark it is the next older one."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("space", "mark", show=False),
        Binding("c", "wish('compare')", show=False),
        Binding("R", "wish('restore')", show=False),
        Binding("r", "wish('retrieve')", show=False),
        Binding("q", "leave", show=False),
    ]
    kind = "-versions"

    def __init__(
        self, key: str, versions: Sequence[KeyEntry], names: dict[str, str], glyphs: Glyphs, *, chosen: int = 0
    ) -> None:
        self._below = Lines("versions-below")
        table = VirtualTable("versions", version_columns(versions))
        super().__init__(f"History of {key}", table, glyphs, below=self._below, keys="")
        self._versions = {str(version.version): version for version in versions}
        self._names, self._chosen = names, str(chosen)
        self._marked = table.marked = set[str]()  # at most one

    def on_mount(self) -> None:
        current = next(iter(self._versions), "")
        self.table.set_rows(
            list(self._versions),
            lambda row: version_cells(self._versions[row], self._names, self.glyphs, current=row == current),
        )
        self.table.select(self._chosen)
        self.box.styles.height = len(self._versions) + _FRAME_LINES
        self._say("")

    def action_mark(self) -> None:
        """Mark the version to compare with. Only one has the mark."""
        row = self.table.cursor_id
        wanted = {row} - self._marked
        self._marked.clear()
        self._marked |= wanted
        self.table.refresh_rows()

    def choose(self, row: str) -> None:
        self.action_wish("compare")

    def action_wish(self, what: str) -> None:
        """Close with a request, or say why it is not possible."""
        row = self.table.cursor_id
        version = self._versions[row]
        rows = list(self._versions)
        if what == "compare":
            marked = next(iter(self._marked), "") or next(iter(rows[rows.index(row) + 1 :]), "")
            if not marked or marked == row:
                self._say("There is no other version to compare it with; space marks one.")
                return
            self.dismiss(VersionRequest(what, version, self._versions[marked]))
        elif version.removed:
            self._say("This is a removal; choose a version below it.")
        elif what == "restore" and row == rows[0]:
            self._say("This is the current version already.")
        else:
            self.dismiss(VersionRequest(what, version))

    def _say(self, trouble: str) -> None:
        buttons = [("c", "Compare"), ("space", "compare with"), ("R", "Restore"), ("r", "Retrieve"), ("esc", "Close")]
        self._below.set_lines([((trouble, "warn"),), self.buttons(buttons)])
