"""The dialog that asks for a directory to sync, its name in the cluster, the files to exclude, and a speed limit."""

from __future__ import annotations

from typing import ClassVar

from textual.app import ComposeResult
from textual.binding import Binding, BindingType

from dfs_core.client import InvalidInput
from dfs_core.client.texts.rate_text import parse_rate
from dfs_core.util.format import shell_line
from dfs_tui.cluster.local_fs import list_directory
from dfs_tui.sync.state import FolderChoices
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, Glyphs, cell
from dfs_tui.widgets.fields import Field
from dfs_tui.widgets.path_completion import split
from dfs_tui.widgets.path_dialogs import PathDialog

_SERVICE = (
    "This installs a service for your user (systemd or launchd), which keeps syncing after you quit"
    " and after a restart."
)


class AddFolderDialog(PathDialog[FolderChoices]):
    """A path dialog with three optional fields, which up and down reach."""

    BINDINGS: ClassVar[list[BindingType]] = [
        Binding("down", "app.focus_next", show=False),
        Binding("up", "app.focus_previous", show=False),
    ]

    def __init__(self, glyphs: Glyphs, initial: FolderChoices) -> None:
        buttons = self.buttons([("enter", "Add"), ("tab", "complete"), ("down", "next field"), ("esc", "Cancel")])
        super().__init__(
            "Sync a folder",
            "folder",
            initial.path,
            list_directory,
            self._chosen,
            self._effect,
            lambda: [(), buttons],
            glyphs,
        )
        self._key = Field(initial.key, placeholder="the same name", compact=True, select_on_focus=False)
        self._patterns = Field(
            shell_line(initial.excludes),
            placeholder="nothing; for example *.tmp node_modules/",
            compact=True,
            select_on_focus=False,
        )
        self._limit = Field(
            "" if initial.limit_rate is None else str(initial.limit_rate),
            placeholder="full speed; for example 500K or 2M per second",
            compact=True,
            select_on_focus=False,
        )

    def compose(self) -> ComposeResult:
        optional = self.field("as", self._key), self.field("exclude", self._patterns), self.field("limit", self._limit)
        yield self.frame(self.heading, self._row, *optional, self._below)

    def on_mount(self) -> None:
        if self._key.value:  # the user has come back to choose another name
            self.call_after_refresh(self._key.focus)

    def _typed(self, path: str) -> FolderChoices:
        """Return the values of the fields. Raises InvalidInput if the limit is invalid."""
        key, limit = self._key.value.strip().strip("/"), self._limit.value.strip()
        return FolderChoices(path, key, tuple(split(self._patterns.value)), parse_rate(limit) if limit else None)

    def _chosen(self, path: str) -> FolderChoices | None:
        try:
            return self._typed(path)
        except InvalidInput:  # `_effect` shows the reason
            return None

    def _effect(self, path: str) -> list[Cell]:
        try:
            chosen = self._typed(path)
        except InvalidInput as error:
            return [cell(fmt.printable(str(error)), "warn")]
        name = chosen.key or path.rstrip("/").rpartition("/")[2]
        folder = "the folder of the same name" if name in ("", "~", ".", "..") else f"{fmt.printable(name)}/"
        return [cell(f"It will be synced with {folder} in the cluster.", "dim"), cell(_SERVICE)]
