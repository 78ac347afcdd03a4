"""The menu of everything that can be done with the selected files."""

from __future__ import annotations

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.files.state import describe_rows
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.confirm_dialogs import MenuDialog

# The actions in the order of the menu, each with what it needs: one file, any selection, or nothing.
_CURRENT = (
    *(("retrieve", "rows"), ("look", "file"), ("open_key", "file"), ("reveal", "search"), ("new_name", "row")),
    *(("cut", "rows"), ("paste", "cut"), ("rename", "rows"), ("duplicate", "rows"), ("remove", "rows")),
    *(("share", "file"), ("history", "file"), ("copies", "row"), ("verify", "rows"), ("copy", "rows")),
    *(("new_folder", "folder"), ("store", "")),
)
_PAST = (("restore", "rows"), ("retrieve", "rows"), ("look", "file"), ("reveal", "search"), ("history", "file"))


class FileMenu(Controller):
    """The controller for the menu of actions in the Files view. The menu lists only what applies to the selection."""

    def do_file_actions(self) -> None:
        bridge, rows = self.bridge, self.app.keys.outermost_rows()
        in_folder = bridge.folders.is_shown(bridge.listed)
        is_one = rows == [self.app.keys.pane.table.cursor_id]
        met = {
            "": True,
            "rows": bool(rows),
            "row": is_one,
            "file": is_one and not rows[0].endswith("/"),
            "folder": in_folder,
            "search": is_one and not in_folder,
            "cut": in_folder and bool(bridge.cut),
        }
        items = [self._item(name) for name, needs in (_CURRENT if bridge.past is None else _PAST) if met[needs]]
        if items:
            title = describe_rows(rows) or bridge.folders.path or "Files"
            self.ask(MenuDialog(title, items, self.glyphs), self.app.perform)
        else:
            self.show_message("No file is selected.")

    def _item(self, name: str) -> MenuItem:
        action = self.app.settings.table.by_id[name]
        why_not = "" if self.app.is_available(name) else "disabled by --read-only"
        return MenuItem(name, action.keys[0] if action.keys else "", action.label, action.text, why_not)
