"""Navigation in the Files view: between folders, to an earlier point in time, and to the list of deleted files."""

from __future__ import annotations

from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level, Scope
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.files.state import KeyIndex, Order, PastListing, parent_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets.confirm_dialogs import ask_point_in_time


class FolderNavigation(Controller):
    """The controller that changes folders in the Files view, and switches to flat, past or deleted listings."""

    def _select(self, row: str) -> None:
        """Redraw the key list and put the cursor on `row`."""
        self.app.draw()
        if self.app.keys.pane.table.select(row):
            self.app.draw()
        self.app.inspector.inspect_soon()

    def open(self, folder: str) -> None:
        """Show the contents of `folder`, with the cursor on its first entry."""
        folders = self.bridge.folders
        self.app.local_pane.follow_cluster(folders.path, folder)
        folders.path = folder
        if not self.bridge.listed.is_listed(Scope(folder)):
            self.app.keys.pane.select_when_listed(PARENT)
        self._select(self._first_entry())

    def _first_entry(self) -> str:
        return next((row for row in self.bridge.folders.rows(self.bridge.listed) if row != PARENT), "")

    @property
    def current(self) -> str:
        """The folder that is open in Files, with a trailing slash; "" at the top level or in a list of all files."""
        is_open = self.bridge.folders.is_shown(self.bridge.listed)
        return self.bridge.folders.path if is_open else ""

    def leave(self) -> bool:
        """Go to the parent folder. Returns False if the view is at the top level or does not show a single folder."""
        folders = self.bridge.folders
        previous = folders.path
        if not previous or not folders.is_shown(self.bridge.listed):
            return False
        folders.path = parent_of(previous)
        self.app.local_pane.follow_cluster(previous, folders.path)
        self._select(previous)
        return True

    def show(self, key: str) -> None:
        """Remove the filter and put the cursor on `key`. If the view shows one folder at a time, open its folder."""
        self.app.inspector.filter_by("")
        if self.bridge.folders.is_shown(self.bridge.listed):
            self.bridge.folders.path = parent_of(key)
        self._select(key)

    # -- past and deleted files

    def do_moment(self) -> None:
        dialog = ask_point_in_time(local_fs.parse_point_in_time, self.bridge.wall(), self.glyphs)
        self.ask(dialog, self.show_as_of)

    def show_as_of(self, at_s: float) -> None:
        """Show the files as they were at the Unix time `at_s`."""
        self._show_past(PastListing(at_s, KeyIndex(), return_folder=self._return_folder))

    def do_trash(self) -> None:
        """Toggle between the list of deleted files and the current files."""
        if self.bridge.past is not None and self.bridge.past.deleted:
            self.return_to_now()
        else:
            self.show_deleted(self.bridge.folders.path)

    def show_deleted(self, folder: str, row: str = "") -> None:
        """List the deleted files of `folder`, and put the cursor on `row` once they are loaded."""
        past = PastListing(self.bridge.wall(), KeyIndex(), deleted=True, return_folder=self._return_folder)
        self.bridge.folders.path = folder
        self._show_past(past)
        self.app.keys.pane.select_when_listed(row)

    @property
    def _return_folder(self) -> str:
        """The folder to reopen when the view returns from past or deleted files to the current ones."""
        past = self.bridge.past
        return self.bridge.folders.path if past is None else past.return_folder

    def _show_past(self, past: PastListing) -> None:
        bridge = self.bridge
        past.keys.sorts_folders = past.deleted
        past.keys.set_order(Order("age") if past.deleted else bridge.keys.order, bridge.wall())
        bridge.past = past
        self.app.lists.clear_marks()
        self._select("")
        self.run(self._read_past(past), "past", "past", exclusive=True)

    async def _read_past(self, past: PastListing) -> None:
        bridge = self.bridge
        error = await bridge.files.load_past(past)
        if bridge.past is past and error:
            bridge.past = None
            what = "deleted files" if past.deleted else "files as of that time"
            self.show_message(f"Cannot list the {what}: {error}", Level.ERROR)
        elif bridge.past is past:
            row = self.app.keys.pane.table.cursor_id  # `../` was the only row while the list was loading
            self._select(self._first_entry() if row == PARENT else row)

    def return_to_now(self) -> bool:
        """Return from past or deleted files to the current ones. Returns False if they are already shown."""
        if self.bridge.past is None:
            return False
        self.bridge.folders.path, self.bridge.past = self.bridge.past.return_folder, None
        self.app.lists.clear_marks()
        self._select(self.app.keys.pane.table.cursor_id)
        self.show_message("The list shows the current files again.")
        return True

    def can_reveal(self) -> bool:
        return not self.bridge.folders.is_shown(self.bridge.listed) and bool(self.app.keys.pane.table.cursor_id)

    def do_reveal(self) -> None:
        """Leave a search or the flat list for the folder of the file under the cursor."""
        row = self.app.keys.pane.table.cursor_id
        if self.bridge.folders.is_shown(self.bridge.listed):
            self.show_message(
                "This folder is open already."
                f" After a search of all folders, {KEY_OF['reveal']} opens the folder of a result."
            )
        elif not row:
            self.show_message("No file is selected.", Level.WARNING)
        else:
            self.app.local_pane.follow_cluster(self.bridge.folders.path, parent_of(row))
            self.bridge.folders.flat = False
            self.show(row)

    def can_leave(self) -> bool:
        return bool(self.bridge.folders.path) if self.bridge.folders.is_shown(self.bridge.listed) else self.can_reveal()

    def do_leave(self) -> None:
        if not self.bridge.folders.is_shown(self.bridge.listed):
            self.do_reveal()
        elif not self.leave():
            self.show_message("This is the top level.", Level.WARNING)

    def do_folders(self) -> None:
        """Toggle between the folder listing and the flat list of all keys, keeping the cursor on its key.

        A filter stays, and applies to what is then shown.
        """
        folders, index = self.bridge.folders, self.bridge.listed
        if index.filter:
            everywhere, folders.flat = folders.is_shown(index), False
            self.app.inspector.filter_by(index.filter.text, everywhere=everywhere)
            self._select(self.app.keys.pane.table.cursor_id)
            return
        row = self.app.keys.pane.table.cursor_id
        folders.flat = not folders.flat
        if not folders.flat:
            folders.path = parent_of(row)
        elif row.endswith("/"):
            row = min(index.below(row), default="")
        self._select(row)
