"""Actions of the local pane: browse local directories, and compare or sync them with a folder of the cluster.

Nothing here blocks on a disk. Directories are read in threads with a timeout, and the list keeps its old contents until
the read completes.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.filename_key_mapping import key_part
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.files.state import Order
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import MACHINE
from dfs_tui.local_pane import tasks
from dfs_tui.local_pane.render import summary
from dfs_tui.local_pane.state import Comparison, LocalListing
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.path_completion import expand, user_home

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.files.preview_dialog import ReadPreview
    from dfs_tui.local_pane.tasks import Answering, FolderPair, SyncRequest
    from dfs_tui.local_pane.view import LocalTable

RELOAD_S = 3.0  # minimum interval between reloads of the directory on screen
RELOAD_FACTOR = 30.0  # the interval is also at least this many times the duration of the last read
SLOW_READ_S = 0.3  # show "Reading ..." only if a read takes longer than this


class LocalPaneActions(Controller):
    """The controller for the local pane, and for comparing and syncing its directory with the open cluster folder."""

    def prepare(self) -> None:
        self.table: LocalTable | None = None  # created when the pane is first shown
        self.folder = LocalListing()
        self.reading = ""  # the directory that is being opened
        self.comparison: Comparison | None = None  # the comparison with the cluster that is on screen, if any
        self._read_at = self._took = 0.0
        self._is_reading = False
        self._compared_with: Bridge | None = None

    @property
    def shown(self) -> bool:
        """Whether the local pane is open in the Files view, even if another view is on screen."""
        return self.table is not None and self.app.keys.pane.has_class("-beside")

    # -- showing and hiding

    def can_machine(self) -> bool:
        return not self.app.is_web

    def do_machine(self) -> None:
        if self.shown:
            self._hide()
        elif self.app.is_web:
            self.show_message(
                f"A browser has no local pane: drop files on the window to upload; {KEY_OF['retrieve']} downloads.",
                Level.WARNING,
            )
        else:
            self.run(self._show(), "machine", "machine", exclusive=True)

    def _hide(self) -> None:
        self.app.workers.cancel_group(self.app, "compare")
        self.comparison = None
        self.app.keys.pane.remove_class("-beside")
        self.app.main_screen.set_focus(self.app.keys.pane.table)
        self.app.call_after_refresh(self.app.draw)

    async def _show(self) -> None:
        from dfs_tui.local_pane.view import LocalTable  # imported here: most sessions do not need it

        pane = self.app.keys.pane
        if self.table is None:
            self.table = pane.local_table = LocalTable(self)
            await pane.mount(self.table, before=pane.table)
        pane.add_class("-beside")
        if self.app.views.detail_size > 0:
            self.app.views.set_detail_size(0)  # the local pane takes the place of the detail box
        self.app.call_after_refresh(self._focus)
        if not self.folder.path:
            last = expand(self.app.preferences.saved_state.machine)
            for start in (last or ".", user_home(), "/"):
                with contextlib.suppress(SourceError):
                    await self._read(await tasks.nearest_directory(start))
                    return

    def _focus(self) -> None:
        if self.table is not None and self.app.view_name == "keys":
            self.app.main_screen.set_focus(self.table)
        self.app.draw()

    # -- reading directories

    def _go(self, path: str, at: str = "") -> None:
        """Open the directory `path`, with the cursor on the row `at` or else on the first row.

        If it cannot be read, show a warning and stay in the current directory.
        """
        self.run(self._open(path, at), "machine", "machine", exclusive=True)

    async def _open(self, path: str, at: str) -> None:
        try:
            await self._read(path, at)
        except SourceError as error:
            self.show_message(str(error), Level.WARNING)

    async def _read(self, path: str, at: str = "") -> None:
        """Read the directory `path` and show it. Raises SourceError if it cannot be read."""
        table, folder = self.table, self.folder
        assert table is not None
        is_new, began = path != folder.path, self.bridge.now()
        self.reading = path if is_new else ""
        filtered = filters.parse("") if is_new else folder.index.filter
        self._is_reading = True
        try:
            with self.notify_if_slow(path) if is_new else contextlib.nullcontext():
                index = await tasks.read_directory(path, folder.index.order, filtered, self.bridge.wall())
        finally:
            self._is_reading, self.reading = False, ""
            self._read_at, self._took = self.bridge.now(), self.bridge.now() - began
        before = folder.path
        folder.path, folder.index, folder.error = path, index, ""
        marks = self.bridge.row_marks[MACHINE]
        if is_new:
            marks.reset()
            shown = f"{fmt.tilde(path).rstrip('/')}/"
            self.app.transfers.download_dir = shown
            self.app.preferences.change(machine=shown)
            self._follow_local(before)
        elif marks:
            marks.keep(index.entries)
        self.app.draw()
        if is_new and table.select(at or next((row for row in folder.rows if row != PARENT), "")):
            self.app.draw()

    @contextlib.contextmanager
    def notify_if_slow(self, path: str) -> Iterator[None]:
        """Show the message "Reading PATH ..." if the block takes longer than a moment."""
        shown = fmt.tilde(path)
        later = self.app.set_timer(SLOW_READ_S, lambda: self.show_message(f"Reading {shown} ..."))
        try:
            yield
        finally:
            later.stop()

    def reload_when_due(self) -> None:
        """Reload the directory on screen if the reload interval has passed, unless the previous reload failed."""
        if self._compared_with is not self.bridge:  # the user has switched to another cluster
            self.comparison = None
        interval_s = max(RELOAD_S, RELOAD_FACTOR * self._took)
        due = self.shown and self.app.view_name == "keys" and self.bridge.now() - self._read_at >= interval_s
        if due and not self.folder.error:
            self.reload()

    def reload(self) -> None:
        """Reload the directory on screen now, unless a read is already in progress."""
        if self.shown and self.folder.path and not self._is_reading:
            self._is_reading = True
            self.run(self._refresh(), "machine", "machine", exclusive=True)

    async def _refresh(self) -> None:
        folder = self.folder
        try:
            await self._read(folder.path)
        except SourceError as error:
            folder.error = str(error)
            self.show_message(f"{error}; {KEY_OF['refresh']} tries again", Level.WARNING)

    # -- navigation

    def choose(self, row: str) -> None:
        """Open the directory or file in `row`, or go to the parent directory if `row` is ".."."""
        if row == PARENT:
            self.do_leave_here()
        elif row.endswith("/"):
            self._go(self.folder.path_of(row))
        elif row:
            self.run(self.app.transfers.open_path(self.folder.path_of(row)), "open")

    def do_open_here(self) -> None:
        self.choose(self.table.cursor_id if self.table is not None else "")

    def can_look_here(self) -> bool:
        row = self.table.cursor_id if self.table is not None else ""
        return row not in ("", PARENT) and not row.endswith("/")

    def do_look_here(self) -> None:
        row = self.table.cursor_id if self.table is not None else ""
        if not self.can_look_here():
            self.show_message("There is no file to preview.", Level.WARNING)
            return
        from dfs_tui.files.preview_dialog import PreviewDialog

        self.show_dialog(PreviewDialog(*self._preview_source(row), self.glyphs, self._adjacent_preview))

    def _preview_source(self, row: str) -> tuple[str, ReadPreview]:
        path = self.folder.path_of(row)
        return fmt.tilde(path), partial(tasks.preview_file, path, self.folder.index.entries[row])

    def _adjacent_preview(self, step: int) -> tuple[str, ReadPreview] | None:
        row = self.table.step_to_file(step) if self.table is not None else ""
        return self._preview_source(row) if row else None

    def do_leave_here(self) -> None:
        folder = Path(self.folder.path)
        if folder == folder.parent:
            self.show_message("This is the root directory.", Level.WARNING)
        else:
            self._go(str(folder.parent), f"{key_part(folder.name)}/")

    def _follow_local(self, left: str) -> None:
        """During a comparison, keep the cluster pane in step with the local pane, which has just changed directory.

        `left` is the previous local directory. The cluster pane follows only if it showed the counterpart of `left` and
        the new folder exists in the cluster.
        """
        found, folders = self.comparison, self.bridge.folders
        if found is not None and found.key_for(left) == folders.path:
            opened = found.key_for(self.folder.path)
            if opened is not None and self.bridge.keys.has_content(opened):
                self.app.folders.open(opened)

    def follow_cluster(self, left: str, opened: str) -> None:
        """During a comparison, make the local pane follow the cluster pane from the folder `left` to `opened`."""
        found = self.comparison
        if found is not None and found.path_for(left) == self.folder.path and (path := found.path_for(opened)):
            self.run(self._open_if_exists(path), "machine", "machine", exclusive=True)

    async def _open_if_exists(self, path: str) -> None:
        with contextlib.suppress(SourceError):  # the folder exists only in the cluster
            await self._read(path)

    def sort(self, order: Order) -> None:
        """Sort the local pane in the given order."""
        self.folder.index.set_order(order, self.bridge.wall())
        self.app.draw()

    def filter_by(self, text: str) -> None:
        """Filter the local pane by the expression `text`."""
        self.folder.index.set_filter(filters.parse(text), self.bridge.wall())

    def selected_paths(self) -> list[str]:
        """Return the paths of the marked local files and directories, or else of the one under the cursor."""
        row = self.table.cursor_id if self.table is not None else ""
        marked = sorted(self.bridge.row_marks[MACHINE].marked - {PARENT})
        return [self.folder.path_of(each) for each in marked or ([row] if row not in ("", PARENT) else [])]

    def why_no_folder(self) -> str:
        """Return why the cluster pane cannot be used for copying, comparing or syncing, or "" if it can.

        The pane must show one folder of current files, without a filter.
        """
        if self.bridge.past is not None:
            return f"The cluster pane shows past or deleted files: press {KEY_OF['back']} there first."
        if self.bridge.listed.filter:
            return f"The cluster pane is filtered: press {KEY_OF['back']} there to remove the filter."
        if self.bridge.folders.flat:
            return f"The cluster pane lists all files: press {KEY_OF['folders']} there to show one folder."
        return ""

    # -- comparing

    def _pair(self) -> FolderPair | None:
        """Return the folders to compare or sync. Returns None, after showing a warning, if there are none."""
        pair = self._find_pair()
        if isinstance(pair, str):
            self.show_message(pair, Level.WARNING)
            return None
        return pair

    def can_compare(self) -> bool:
        return not isinstance(self._find_pair(), str)

    can_synchronise = can_compare

    def _find_pair(self) -> FolderPair | str:
        """Return the local directory and the cluster folder to compare or sync, normally the two that are open.

        If the cluster pane is at the top level, pair a top-level folder with the local directory of the same name.
        If there is no suitable pair, return the reason.
        """
        if not self.folder.path:
            return "The local directory is still being read."
        if why_not := self.why_no_folder():
            return why_not
        key, path = self.bridge.folders.path, self.folder.path
        if not key:
            row, own = self.app.pane.main_table().cursor_id, f"{key_part(Path(path).name)}/"
            on_both = row in self.folder.index.entries and self.bridge.keys.has_content(row)
            if not on_both and self.bridge.keys.has_content(own) and (self.app.list_name == MACHINE or row == own):
                return tasks.FolderPair(path, own)
            if not row.endswith("/"):
                return "To compare or sync, open a cluster folder or select one that both panes list."
            key, path = row, self.folder.path_of(row)
        return tasks.FolderPair(path, key)

    def do_compare(self) -> None:
        if (pair := self._pair()) is not None:
            if pair.path == self.folder.path and pair.key != self.bridge.folders.path:
                self.app.folders.open(pair.key)  # so that the two panes show corresponding folders
            self._compare(pair)

    def show_comparison(self, found: Comparison) -> None:
        """Show the comparison `found` in both panes, until the user switches to another cluster."""
        self.comparison, self._compared_with = found, self.bridge

    def _compare(self, pair: FolderPair) -> None:
        self.show_comparison(found := Comparison(pair.path, pair.key))
        self.run(self._run_comparison(self.bridge, found), "compare", "compare", exclusive=True)
        self.app.draw()

    async def _run_comparison(self, bridge: Bridge, found: Comparison) -> None:
        drawing = asyncio.create_task(self._keep_drawing())
        try:
            await tasks.compare(bridge, found, summary)
        finally:
            drawing.cancel()
            if not found.at_s and self.comparison is found:
                self.comparison = None
            self.app.draw()

    async def _keep_drawing(self) -> None:
        """Redraw every second, so that the results of a running comparison appear as they arrive."""
        while True:
            await self.bridge.clock.sleep(1.0)
            self.app.draw_soon()

    def compare_again(self) -> None:
        """Repeat the comparison that is on screen, if any. Called after this dashboard has changed files."""
        before = self.comparison
        if before is not None and self._compared_with is self.bridge:
            self._compare(tasks.FolderPair(before.path, before.key))

    # -- syncing

    def do_synchronise(self) -> None:
        pair, why_not = self._pair(), self.app.transfers.outage()
        if pair is None:
            return
        if why_not:
            self.show_message(why_not, Level.WARNING)
            return
        from dfs_tui.local_pane.sync_dialog import SyncDialog  # imported on first use, for a faster start

        direction = "up" if self.app.list_name == MACHINE else "down"
        dialog = SyncDialog(pair, direction, partial(tasks.preview_sync, self.bridge, pair), self.glyphs)
        self.ask(dialog, lambda wanted: self._synchronise(pair, *wanted))

    def _synchronise(
        self, pair: FolderPair, request: SyncRequest, sizes: Mapping[str, int], answer: Answering | None = None
    ) -> None:
        self.run(self._run_sync(self.bridge, pair, request, sizes, answer), "synchronise", "transfers")

    async def _run_sync(
        self, bridge: Bridge, pair: FolderPair, request: SyncRequest, sizes: Mapping[str, int], answer: Answering | None
    ) -> None:
        from dfs_core.sync.service.status_text import DELETE_RETURNED  # imported on use, for a faster start

        question = await tasks.synchronise(bridge, pair, request, sizes, answer)
        self.reload()
        self.compare_again()
        if question is None:
            return
        again = partial(self._synchronise, pair, request, {})
        accept = partial(again, lambda options: options.accepting(question))
        missed = f"{pair.shown}: some changes need your confirmation; press {KEY_OF['synchronise']} to sync again."
        if question.merges:
            title, answers = "Merge these folders?", [Answer("Merge", accept)]
            text = [f"{question.problem}.", "", "If that folder is somebody else's, sync with one of your own."]
        elif question.returned:
            text = [f"{question.path}: {question.fact}.", "", f'"Upload" will {question.wish}.']
            text += ["", f'"Delete here" will {DELETE_RETURNED}.']
            delete_here = partial(again, lambda options: options.deleting_returned(question))
            title, answers = "Upload these files again?", [Answer("Upload", accept), Answer("Delete here", delete_here)]
        else:
            title, answers = "Continue the sync?", [Answer("Yes, continue", accept)]
            text = [question.problem, "", f"{question.wish[:1].upper()}{question.wish[1:]}?"]
            text += [
                "",
                (
                    f"To restore the files instead, press {KEY_OF['back']}, then {KEY_OF['synchronise']},"
                    " and reverse the direction."
                ),
            ]
        self.confirm(title, text, *answers, danger=True, missed=missed)
