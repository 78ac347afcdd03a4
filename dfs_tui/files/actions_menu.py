"""The menu of everything that can be done with the selected files."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.files.state import describe_rows

_ITEMS = (
    *("retrieve", "look", "open_key", "reveal", "new_name", "cut", "paste", "rename", "duplicate", "remove", "share"),
    *("history", "copies", "quota", "verify", "copy", "new_folder", "store", "trash", "moment", "repair_now"),
)
_FOR_PAST_FILES = ("restore", "retrieve", "look", "reveal", "history", "copy", "trash", "moment")
_FOR_ONE_ROW = ("look", "open_key", "reveal", "share", "history", "copies")  # these ignore the marks


class FileMenu(Controller):
    """The controller for the menu of actions in the Files view. The menu lists only what applies to the selection."""

    def do_file_actions(self) -> None:
        bridge, rows = self.bridge, self.app.keys.outermost_rows()
        names: Sequence[str] = _ITEMS if bridge.past is None else _FOR_PAST_FILES
        if rows != [self.app.keys.pane.table.cursor_id]:
            names = [name for name in names if name not in _FOR_ONE_ROW]
        items = self.menu_items(*names)
        title = describe_rows(rows) or bridge.folders.path or "Files"
        self.ask_action(title, items, self.app.perform)
