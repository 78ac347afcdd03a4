"""Moving through the folders of Keys, and back to earlier moments."""

from __future__ import annotations

from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.types import Level
from dfs_tui.files.folders import PARENT
from dfs_tui.files.state import KeyIndex, Past, parent_of
from dfs_tui.widgets.confirm_dialogs import ask_moment


class Folders(Controller):
    """Opens and leaves folders, and changes between one folder and the list of all keys."""

    def _select(self, row: str) -> None:
        """Draw the new rows, and put the cursor on one of them."""
        self.app.draw()
        if self.app.keys.pane.table.select(row):
            self.app.draw()
        self.app.keys.inspect_soon()

    def open(self, folder: str) -> None:
        """Show what is in this folder."""
        folders = self.bridge.folders
        self.app.sides.follow_store(folders.path, folder)
        folders.path = folder
        self._select(next((row for row in folders.rows(self.bridge.listed) if row != PARENT), ""))

    @property
    def here(self) -> str:
        """The folder that is open on screen, with a slash at the end; empty: the top, or none."""
        is_open = self.app.view_name == "keys" and self.bridge.folders.shown(self.bridge.listed)
        return self.bridge.folders.path if is_open else ""

    def leave(self) -> bool:
        """Go to the folder above. False: there is none."""
        folders = self.bridge.folders
        left = folders.path
        if not left or not folders.shown(self.bridge.listed):
            return False
        folders.path = parent_of(left)
        self.app.sides.follow_store(left, folders.path)
        self._select(left)
        return True

    def show(self, key: str) -> None:
        """Put the cursor on a key, in its folder unless all keys are in one list."""
        if self.bridge.folders.shown(self.bridge.listed):
            self.bridge.folders.path = parent_of(key)
        self._select(key)

    # -- the past

    def do_moment(self) -> None:
        dialog = ask_moment(local_fs.read_moment, self.bridge.wall(), self.glyphs)
        self.ask(dialog, self.look_back)

    def look_back(self, at_s: float) -> None:
        """Show the keys as they were at a moment (seconds since 1970)."""
        self._show_past(Past(at_s, KeyIndex(), left=self._left))

    def do_trash(self) -> None:
        """Show what was deleted; again: the current keys."""
        if self.bridge.past is not None and self.bridge.past.deleted:
            self.return_to_now()
        else:
            self._show_past(Past(self.bridge.wall(), KeyIndex(), deleted=True, left=self._left))

    @property
    def _left(self) -> str:
        """The folder to open again when the current keys are shown."""
        past = self.bridge.past
        return self.bridge.folders.path if past is None else past.left

    def _show_past(self, past: Past) -> None:
        bridge = self.bridge
        past.keys.arrange(bridge.keys.order, bridge.wall())
        bridge.past = past
        self.app.lists.clear_marks()
        self._select("")
        self.run(self._read_past(past), "past", "past", exclusive=True)

    async def _read_past(self, past: Past) -> None:
        bridge = self.bridge
        trouble = await bridge.files.fill_past(past)
        if bridge.past is past and trouble:
            bridge.past = None
            what = "deleted keys" if past.deleted else "keys of that moment"
            self.say(f"The {what} are not known: {trouble}", Level.ERROR)
        elif bridge.past is past:
            self._select(self.app.keys.pane.table.cursor_id)

    def return_to_now(self) -> bool:
        """Show the current keys. False: they are shown."""
        if self.bridge.past is None:
            return False
        self.bridge.folders.path, self.bridge.past = self.bridge.past.left, None
        self.app.lists.clear_marks()
        self._select(self.app.keys.pane.table.cursor_id)
        self.say("These are the current keys.")
        return True

    def do_leave(self) -> None:
        if self.leave():
            return
        flat = not self.bridge.folders.shown(self.bridge.listed)
        self.say("This is a list of keys from all folders." if flat else "This is the top.", Level.WARNING)

    def do_folders(self) -> None:
        """Change between one folder and the list of all keys. The cursor stays on its key."""
        folders, index = self.bridge.folders, self.bridge.listed
        if index.filter:
            self.say("A filter searches in all folders; esc removes it.", Level.WARNING)
            return
        row = self.app.keys.pane.table.cursor_id
        folders.flat = not folders.flat
        if not folders.flat:
            folders.path = parent_of(row)
        elif row.endswith("/"):
            row = min(index.below(row), default="")
        self._select(row)
