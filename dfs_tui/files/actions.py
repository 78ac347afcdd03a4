"""Actions of the Files view: preview, open, delete and restore files, and undo these changes."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import KeyEntry
from dfs_core.client.texts.change_preview_text import survival
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.files.key_row import KeyRow
from dfs_tui.files.listing_waits import contents_of, destinations
from dfs_tui.files.version_list_and_diff import comparison_lines
from dfs_tui.files.view import KeysPane
from dfs_tui.key_names import KEY_OF
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_tui.files.preview_dialog import ReadPreview
    from dfs_tui.files.undo import UndoStep
    from dfs_tui.files.versions_dialog import VersionRequest

KEYS_NAMED = 6  # keys listed by name in a confirmation dialog; the rest are only counted

COPIES_OFFERED = 4  # `:copies` takes higher numbers too


class KeyActions(Controller):
    """The controller for actions on files in the Files view.

    Actions apply to the marked files, or to the key under the cursor if none is marked. They refer to keys by name, not
    by position, so the list may change while an action runs.
    """

    @property
    def pane(self) -> KeysPane:
        return self.app.main_widget(KeysPane, "#keys")

    def _selected_rows(self) -> list[str]:
        """Return the ids of the marked rows, sorted, or else of the row under the cursor. Folder ids end in a slash."""
        row = self.pane.table.cursor_id
        return sorted(self.bridge.marks.marked - {PARENT}) or ([row] if row not in ("", PARENT) else [])

    def outermost_rows(self) -> list[str]:
        """Return the selected rows, without those that are inside a selected folder."""
        rows: list[str] = []
        for row in self._selected_rows():  # sorted, so the content of a folder follows it directly
            if not (rows and rows[-1].endswith("/") and row.startswith(rows[-1])):
                rows.append(row)
        return rows

    def selected(self) -> list[str]:
        """Return the selected files, including all keys below selected folders."""
        return self.bridge.listed.keys_of(self._selected_rows())

    def selected_entries(self) -> list[KeyRow]:
        """Return an entry for each selected file and folder. A folder's entry has its total size and no version."""
        index, found = self.bridge.listed, []
        for row in self.outermost_rows():
            if row in index.entries:
                found.append(index.entries[row])
            elif keys := index.entries.below(row) if row.endswith("/") else ():
                found.append(KeyRow(row, size=sum(index.entries.column("size", keys))))
        return found

    def refuse_past(self) -> bool:
        """Return whether the view lists past or deleted files. If so, tell the user that they cannot be changed."""
        if self.bridge.past is not None:
            self.show_message(
                f"Past and deleted files are read-only: {KEY_OF['back']} shows the current files.", Level.WARNING
            )
        return self.bridge.past is not None

    def postpones(self, action: Callable[[], object]) -> bool:
        """Return whether a selected folder is still being listed. If so, call `action` once it is complete."""
        scopes = contents_of(self._selected_rows())
        return self.app.listing.postpones(scopes, action, self.bridge.listed, self._selected_rows)

    def has_selection(self) -> bool:
        """Return whether a file or folder is marked, or under the cursor."""
        return bool(self.bridge.marks) or self.pane.table.cursor_id not in ("", PARENT)

    can_verify = can_restore = has_selection

    def can_remove(self) -> bool:
        return self.bridge.past is None and self.has_selection()

    can_cut = can_rename = can_duplicate = can_remove

    def can_copies(self) -> bool:
        return self.bridge.past is None and self.pane.table.cursor_id not in ("", PARENT)

    can_share = can_copies

    def can_new_name(self) -> bool:
        return self.can_remove() and len(self.bridge.marks) <= 1

    def can_look(self) -> bool:
        return self.pane.table.cursor_id in self.bridge.listed.entries

    can_history = can_look

    def do_remove(self) -> None:
        if self.refuse_past() or self.postpones(self.do_remove):
            return
        if rows := [row for row in self.outermost_rows() if self.bridge.keys.has(row)]:
            self.ask_remove(self.selected(), [row for row in rows if row.endswith("/")])
        else:
            self.show_message("There is no file to delete.", Level.WARNING)

    def do_verify(self) -> None:
        if self.postpones(self.do_verify):
            return
        keys = self.selected()
        if not keys:
            self.show_message("There is no file to verify.", Level.WARNING)
            return
        self.run(self.bridge.files.verify(keys), "verify")
        self.app.lists.unmark()

    def ask_remove(self, keys: Sequence[str], folders: Sequence[str] = (), again: UndoStep | None = None) -> None:
        """Ask the user to confirm the deletion of `keys`, then delete them.

        The dialog lists each of `folders` as one line instead of naming its keys. `again` is an undone step that the
        user wants to redo. If it is given, confirming redoes that step instead of starting a new deletion.
        """
        prefixes = tuple(folders)
        named = [*folders, *(key for key in keys if not key.startswith(prefixes))]
        size_bytes = sum(self.bridge.keys.entries.sizes(keys).values())
        its = "All of its versions stay in its history" if len(keys) == 1 else "Their versions stay in their histories"
        undo = f"{KEY_OF['undo']} restores {'it' if len(keys or folders) == 1 else 'them'}."
        text = [*self.key_lines(named), "", f"{its}; {undo}" if keys else undo]
        title = f"Delete {fmt.plural(len(keys), 'file')} ({fmt.size(size_bytes)})?"
        if not keys:
            title = f"Delete {'this empty folder' if len(folders) == 1 else f'{len(folders):,} empty folders'}?"
        elif len(keys) == 1 and not folders:
            title = "Delete this file?"

        def remove() -> None:
            bridge = self.bridge
            self.run(
                bridge.steps.redo(again) if again is not None else bridge.files.remove(keys, folders),
                "remove",
            )
            self.app.lists.unmark()

        self.confirm_change(title, text, Answer("Delete", remove), danger=True)

    # -- previews

    def do_look(self) -> None:
        row = self.pane.table.cursor_id
        if row.endswith("/") and row == self.app.inspector.inspected_key and self.bridge.folder_settings:
            self.app.inspector.show_all_settings()
            return
        entry = self.bridge.listed.entries.get(row)
        if entry is None:
            self.show_message("There is no file to preview.", Level.WARNING)
            return
        from dfs_tui.files.preview_dialog import PreviewDialog

        self.show_dialog(
            PreviewDialog(entry.key, partial(self.bridge.files.preview, entry), self.glyphs, self._adjacent_preview)
        )

    def _adjacent_preview(self, step: int) -> tuple[str, ReadPreview] | None:
        """Move the cursor to the next file (`step` 1) or the previous file (-1), for the preview dialog.

        Returns the file's key and a function that renders its preview, or None if there is no such file.
        """
        entry = self.bridge.listed.entries.get(self.pane.table.step_to_file(step))
        return None if entry is None else (entry.key, partial(self.bridge.files.preview, entry))

    # -- opening

    def can_open_key(self) -> bool:
        if self.can_look():
            return not self.app.transfers.why_not_open()
        return bool(self.pane.table.cursor_id)

    def do_open_key(self) -> None:
        row = self.pane.table.cursor_id
        entry = self.bridge.listed.entries.get(row)
        if row.endswith("/"):  # `l` opens a folder, like enter (and as in vi-style file managers)
            self.app.folders.open(row)
        elif row == PARENT:
            self.app.folders.leave()
        elif why_not := self.app.transfers.why_not_open():
            self.show_message(why_not, Level.WARNING)
        elif entry is None:
            self.show_message("There is no file to open.", Level.WARNING)
        else:
            self.run(self.app.transfers.open_key(entry), "open")

    # -- questions

    def confirm_change(self, title: str, text: Sequence[str], answer: Answer, *, danger: bool = False) -> None:
        """Ask to confirm a change of files, unless the cluster can make none now."""
        if not self.refuse_without_majority("change files"):
            self.confirm(title, text, answer, danger=danger)

    def confirm_overwrite(self, taken: Sequence[str], operation: Callable[[], None]) -> None:
        """Call `operation`. If `taken` lists keys that it would overwrite, first ask the user to confirm."""
        if not taken:
            operation()
            return
        title = "Replace this file?" if len(taken) == 1 else f"Replace {len(taken):,} files?"
        its = (
            "The replaced version stays in the history"
            if len(taken) == 1
            else "The replaced versions stay in the history"
        )
        text = [
            *self.key_lines(taken),
            "",
            f"{its}; {KEY_OF['undo']} brings {'it' if len(taken) == 1 else 'them'} back.",
        ]
        self.confirm_change(title, text, Answer("Replace", operation), danger=True)

    # -- copies

    def do_copies(self) -> None:
        """Offer the numbers of copies for the folder or file under the cursor."""
        row = self.pane.table.cursor_id
        if self.refuse_past():
            return
        if row in ("", PARENT):
            self.show_message("No folder or file is selected.", Level.WARNING)
            return
        path = row.rstrip("/")
        wanted = self.app.view_model().wanted
        current = wanted.chosen.get(path, 0)
        inherited = wanted.of(path.rpartition("/")[0])
        most = max(COPIES_OFFERED, current)
        items = [MenuItem("0", "Default", f"as many as the parent folder: {inherited}", key="0")]
        for number in range(1, most + 1):
            key = str(number) if number < 10 else ""
            items.append(MenuItem(str(number), fmt.plural(number, "copy", "copies"), survival(number), key=key))
        menu = MenuDialog(f"Copies of {row}", items, self.glyphs, chosen=str(current))
        self.ask(menu, lambda chosen: self.run(self.choose_copies(path, int(chosen)), "copies"))

    async def choose_copies(self, path: str, copies: int) -> None:
        """Set the number of copies of a folder or key. If existing files are affected, ask the user to confirm first.

        If `copies` is 0, `path` inherits the number from its parent folder.
        """
        bridge = self.bridge
        effect = await bridge.files.change_of_copies(path, copies)
        if effect is None:
            return
        if not effect:
            await bridge.files.set_copies(path, copies)
            return
        change = Answer("Change it", lambda: self.run(bridge.files.set_copies(path, copies), "copies"))
        self.confirm("Change the number of copies?", [effect], change)

    # -- restoring

    def do_restore(self) -> None:
        """Restore the selected rows while the Files view lists deleted files or an earlier point in time."""
        rows = self._selected_rows()
        if self.postpones(self.do_restore):
            return
        if self.app.listing.postpones(destinations(rows), self.do_restore, selection=self._selected_rows):
            return
        past, keys = self.bridge.past, self.selected()
        if past is None or not keys:
            self.show_message("There is no file to restore.", Level.WARNING)
            return
        folders = [row for row in rows if row.endswith("/")]
        now, then = self.bridge.keys.entries, past.keys.entries

        def restore() -> None:
            self.run(self.bridge.files.restore_from(keys, folders, past), "restore")
            self.app.lists.unmark()

        self.confirm_overwrite([key for key in keys if key in now and now[key].version != then[key].version], restore)

    def key_lines(self, keys: Sequence[str], count: int = 0) -> list[str]:
        """Return the lines that list `keys` in a confirmation dialog: the first few names, then a count of the rest."""
        shown = [fmt.clip_middle(fmt.printable(key), 66, self.glyphs.ellipsis) for key in keys[:KEYS_NAMED]]
        more = (count or len(keys)) - len(shown)
        return [*shown, f"and {more:,} more"] if more else shown

    # -- versions

    def do_history(self) -> None:
        key = self.pane.table.cursor_id
        if key in self.bridge.listed.entries:
            self.show_history(key)
        else:
            self.show_message("Only files have a history: select a file first.", Level.WARNING)

    def show_history(self, key: str, chosen: int = 0) -> None:
        """Open the dialog that lists the versions of `key`, with the cursor on version `chosen`.

        This also works for a key that has been deleted.
        """
        self.run(self._history(key, chosen), "history")

    async def _history(self, key: str, chosen: int) -> None:
        versions = await self.bridge.files.history(key)
        if isinstance(versions, str):
            self.show_message(f"Cannot load the history: {versions}", Level.ERROR)
            return
        from dfs_tui.files.versions_dialog import VersionsDialog  # imported on first use, for a faster start

        dialog = VersionsDialog(key, versions, self.glyphs, chosen=chosen)
        self.ask(dialog, lambda request: self._handle_version_request(key, request))

    def _handle_version_request(self, key: str, request: VersionRequest) -> None:
        match request.what:
            case "compare":
                assert request.other is not None
                self.run(self._compare(key, request.version, request.other), "compare")
            case "restore":
                self._ask_restore(key, request.version)
            case "retrieve":
                self._retrieve_version(key, request.version)

    async def _compare(self, key: str, chosen: KeyEntry, other: KeyEntry) -> None:
        old, new = sorted((chosen, other), key=lambda version: version.version)
        found = await self.bridge.files.compare(key, old, new)
        if isinstance(found, str):
            self.show_message(f"Cannot compare the versions: {found}", Level.ERROR)
            return
        title = f"{key}: {fmt.when(old.stored_ms / 1000)} and {fmt.when(new.stored_ms / 1000)}"
        dialog = TextDialog(title, comparison_lines(found, self.glyphs.into), self.glyphs)
        self.show_dialog(dialog, lambda _: self.show_history(key, chosen.version))

    def _ask_restore(self, key: str, version: KeyEntry) -> None:
        text = [
            f"{fmt.clip_middle(fmt.printable(key), 66, self.glyphs.ellipsis)}",
            "",
            f"The version of {fmt.when(version.stored_ms / 1000)} ({fmt.size(version.size)}) is copied to a new "
            "current version. The version that it replaces stays in the history.",
        ]
        restore = Answer("Restore it", lambda: self.run(self.bridge.files.restore(key, version.version), "restore"))
        self.confirm_change("Restore this version?", text, restore)

    def _retrieve_version(self, key: str, version: KeyEntry) -> None:
        stem, dot, suffix = key.rpartition("/")[2].rpartition(".")
        name = f"{stem}.{version.version}.{suffix}" if dot and stem else f"{suffix}.{version.version}"
        self.app.transfers.ask_destination([KeyRow.of(version)], self.app.transfers.download_dir, name=name)

    def can_undo(self) -> bool:
        return self.app.drops.is_storing_instantly or bool(self.bridge.steps.next_undo())

    def do_undo(self) -> None:
        if self.app.drops.undo_instant_upload():
            return
        if self.bridge.steps.busy_message:
            self.show_message(self.bridge.steps.busy_message, Level.WARNING)
        elif (step := self.bridge.steps.unexpected_undo()) is not None:
            self.run(self._offer_undo(step), "undo", "offer undo", exclusive=True)
        elif self.bridge.steps.next_undo():
            self.run(self.bridge.steps.undo(), "undo")
        else:
            self.show_message(f"There is nothing to undo; {KEY_OF['history']} shows a file's history.", Level.WARNING)

    async def _offer_undo(self, step: UndoStep) -> None:
        """Ask whether to undo a step, unless a purge has made that impossible."""
        self.show_message(f"Checking whether the {step.description} can be undone ...")
        try:
            is_purged = await self.bridge.steps.drop_if_purged(step)
            revertible = await self.bridge.steps.revertible(step)
        except SourceError as error:
            self.show_message(f"Nothing was undone: {error}", Level.WARNING)
            return
        if is_purged:
            why = "what it would bring back has been purged or has expired"
            self.show_message(f"The {step.description} cannot be undone: {why}.", Level.WARNING)
        else:
            self.app.status.notices.end_information()
            self._ask_undo(step, revertible)

    def _ask_undo(self, step: UndoStep, revertible: UndoStep) -> None:
        steps = self.bridge.steps

        def undo() -> None:
            if steps.next_undo() == step.keys:
                self.run(steps.undo(), "undo")
            else:
                self.show_message("Nothing was undone: another change was made in the meantime.", Level.WARNING)

        age = fmt.age(self.bridge.now() - step.at)
        text = [f"The last change that can be undone is the {step.description}, {age} ago."]
        if not steps.is_last_action:
            text.append("What you did after it is not undone.")
        if deleted := revertible.new_files:
            text.append(f"Undoing it deletes {fmt.plural(len(deleted), 'file')} from the cluster.")
        if replaced := revertible.replaced_files:
            text.append(f"It brings back the earlier content of {fmt.plural(len(replaced), 'file')}.")
        if len(revertible.changes) < len(step.changes):
            text.append("What has changed in the cluster since then stays as it is.")
        self.confirm_change("Undo this change?", text, Answer("Undo", undo), danger=bool(deleted))

    def can_redo(self) -> bool:
        return self.bridge.steps.next_redo() is not None

    def do_redo(self) -> None:
        step = self.bridge.steps.next_redo()
        if self.bridge.steps.busy_message:
            self.show_message(self.bridge.steps.busy_message, Level.WARNING)
        elif step is None:
            self.show_message("There is nothing to redo.", Level.WARNING)
        elif files := step.new_files:
            self.ask_remove(files, again=step)  # repeating this step removes files, so ask first
        else:
            self.run(self.bridge.steps.redo(step), "redo")
