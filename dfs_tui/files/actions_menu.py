"""The menu of everything that can be done with the selected files."""

from __future__ import annotations

from dataclasses import replace

from dfs_tui.cluster.controller_base import Controller
from dfs_tui.files.state import describe_rows

# For each action, in the order of the menu: when it applies (see `do_file_actions`), and its description.
_ITEMS = {
    "restore": ("past", "bring these files back"),
    "retrieve": ("rows", "download to this machine"),
    "look": ("file", "show the content on the whole screen"),
    "open_key": ("file", "open in the default application"),
    "reveal": ("result", "open the folder that has this file"),
    "new_name": ("row", "type a new name"),
    "cut": ("rows", "then paste into another folder"),
    "paste": ("cut", "move the cut files into the open folder"),
    "rename": ("rows", "type the destination"),
    "duplicate": ("rows", "copy to another name"),
    "remove": ("rows", "z undoes it"),
    "share": ("row", "create a link for other people"),
    "history": ("file", "compare, restore or retrieve versions"),
    "copies": ("row", "set the number of copies"),
    "quota": ("folder", "limit the size of the folder"),
    "verify": ("rows", "check every copy"),
    "copy": ("rows", "copy the name to the clipboard"),
    "new_folder": ("folder", "create a folder in the open folder"),
    "store": ("always", "upload files of this machine"),
    "moment": ("always", "show the files as they were earlier"),
    "repair_now": ("always", "make missing copies now"),
}
_FOR_PAST_FILES = ("restore", "retrieve", "look", "reveal", "history", "copy", "moment")


class FileMenu(Controller):
    """The controller for the menu of actions in the Files view. The menu lists only what applies to the selection."""

    def do_file_actions(self) -> None:
        bridge, rows = self.bridge, self.app.keys.outermost_rows()
        in_folder = bridge.folders.is_shown(bridge.listed)
        is_one = rows == [self.app.keys.pane.table.cursor_id]
        met = {
            "always": True,
            "past": bool(rows) and bridge.past is not None,
            "rows": bool(rows),
            "row": is_one,
            "file": is_one and not rows[0].endswith("/"),
            "folder": in_folder,
            "result": is_one and not in_folder,
            "cut": in_folder and bool(bridge.cut),
        }
        names = _ITEMS if bridge.past is None else _FOR_PAST_FILES
        found = self.menu_items(*(name for name in names if met[_ITEMS[name][0]]))
        items = [replace(item, text=_ITEMS[item.id][1]) for item in found]
        title = describe_rows(rows) or bridge.folders.path or "Files"
        self.ask_action(title, items, self.app.perform)
