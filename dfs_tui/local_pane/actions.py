"""Files of this machine beside those of the store: moving through them, comparing and synchronising.

Nothing here waits for a disk: folders are read in threads with a deadline, and until then the list stays as it is.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.filenames import key_part
from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.types import Level
from dfs_tui.files.folders import PARENT
from dfs_tui.files.state import Order
from dfs_tui.keymap import MACHINE
from dfs_tui.local_pane import tasks
from dfs_tui.local_pane.render import summary
from dfs_tui.local_pane.state import Comparison, MachineFolder
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.path_completion import expand, user_home

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.files.preview_dialog import Read
    from dfs_tui.local_pane.tasks import Pair, SyncRequest
    from dfs_tui.local_pane.view import MachineTable

AGAIN_S = 3.0  # until the folder on screen is read again
REST = 30.0  # … or so many times as long as that took
SAID_LATER_S = 0.3  # a disk that is quicker needs no word about it


class Sides(Controller):
    """The list of files of this machine, and what is done with both open folders."""

    def prepare(self) -> None:
        self.table: MachineTable | None = None  # made when it is first shown
        self.folder = MachineFolder()
        self.reading = ""  # the folder that is being opened
        self.comparison: Comparison | None = None  # with the store; None: nothing was compared
        self._read_at = self._took = 0.0
        self._is_reading = False
        self._compared_with: Bridge | None = None

    @property
    def shown(self) -> bool:
        """Are files of this machine on screen, if Keys is?"""
        return self.table is not None and self.app.keys.pane.has_class("-beside")

    # -- showing and hiding

    def do_machine(self) -> None:
        if self.shown:
            self._hide()
        elif self.app.is_web:
            self.say("In a browser, drop files on the window to store them; r downloads.", Level.WARNING)
        else:
            self.run(self._show(), "machine", "machine", exclusive=True)

    def _hide(self) -> None:
        self.app.workers.cancel_group(self.app, "compare")
        self.comparison = None
        self.app.keys.pane.remove_class("-beside")
        self.app.main_screen.set_focus(self.app.keys.pane.table)
        self.app.call_after_refresh(self.app.draw)

    async def _show(self) -> None:
        from dfs_tui.local_pane.view import MachineTable  # most sessions do without it

        pane = self.app.keys.pane
        if self.table is None:
            self.table = pane.beside = MachineTable(self)
            await pane.mount(self.table, before=pane.table)
        pane.add_class("-beside")
        if self.app.views.room > 0:
            self.app.views.set_detail_size(0)  # it would be in the same place
        self.app.call_after_refresh(self._focus)
        if not self.folder.path:
            last = expand(self.app.preferences.remembered.machine)
            for start in (last or ".", user_home(), "/"):
                with contextlib.suppress(SourceError):
                    await self._read(await tasks.nearest_folder(start))
                    return

    def _focus(self) -> None:
        if self.table is not None and self.app.view_name == "keys":
            self.app.main_screen.set_focus(self.table)
        self.app.draw()

    # -- reading folders

    def _go(self, path: str, at: str = "") -> None:
        """Show this folder, with the cursor on the row `at`, else on the first one; the old one if that fails."""
        self.run(self._open(path, at), "machine", "machine", exclusive=True)

    async def _open(self, path: str, at: str) -> None:
        try:
            await self._read(path, at)
        except SourceError as error:
            self.say(str(error), Level.WARNING)

    async def _read(self, path: str, at: str = "") -> None:
        """SourceError: it cannot be read."""
        table, folder = self.table, self.folder
        assert table is not None
        is_new, began = path != folder.path, self.bridge.now()
        self.reading = path if is_new else ""
        filtered = filters.parse("") if is_new else folder.index.filter
        self._is_reading = True
        try:
            with self.patiently(path) if is_new else contextlib.nullcontext():
                index = await tasks.read_folder(path, folder.index.order, filtered, self.bridge.wall())
        finally:
            self._is_reading, self.reading = False, ""
            self._read_at, self._took = self.bridge.now(), self.bridge.now() - began
        before = folder.path
        folder.path, folder.index, folder.trouble = path, index, ""
        marks = self.bridge.row_marks[MACHINE]
        if is_new:
            marks.drop()
            shown = f"{fmt.tilde(path).rstrip('/')}/"
            self.app.transfers.downloads = shown
            self.app.preferences.change(machine=shown)
            self._follow_machine(before)
        elif marks:
            marks.keep(index.entries)
        self.app.draw()
        if is_new and table.select(at or next((row for row in folder.rows if row != PARENT), "")):
            self.app.draw()

    @contextlib.contextmanager
    def patiently(self, path: str) -> Iterator[None]:
        """Say that this is being read, if it takes a while."""
        shown = fmt.tilde(path)
        later = self.app.set_timer(SAID_LATER_S, lambda: self.say(f"Reading {shown} ..."))
        try:
            yield
        finally:
            later.stop()

    def read_when_due(self) -> None:
        """Read the folder on screen again now and then, unless its disk did not answer the last time."""
        if self._compared_with is not self.bridge:  # another cluster is on screen
            self.comparison = None
        rest_s = max(AGAIN_S, REST * self._took)
        due = self.shown and self.app.view_name == "keys" and self.bridge.now() - self._read_at >= rest_s
        if due and not self.folder.trouble:
            self.read_again()

    def read_again(self) -> None:
        """Read the folder on screen again now, unless one is being read."""
        if self.shown and self.folder.path and not self._is_reading:
            self._is_reading = True
            self.run(self._refresh(), "machine", "machine", exclusive=True)

    async def _refresh(self) -> None:
        folder = self.folder
        try:
            await self._read(folder.path)
        except SourceError as error:
            folder.trouble = str(error)
            self.say(f"{error}; ctrl+r tries again", Level.WARNING)

    # -- moving

    def choose(self, row: str) -> None:
        """Open a folder or file of the list, or the folder above."""
        if row == PARENT:
            self.do_leave_here()
        elif row.endswith("/"):
            self._go(self.folder.path_of(row))
        elif row:
            self.run(self.app.transfers.open_path(self.folder.path_of(row)), "open")

    def do_open_here(self) -> None:
        self.choose(self.table.cursor_id if self.table is not None else "")

    def do_look_here(self) -> None:
        row = self.table.cursor_id if self.table is not None else ""
        if row == PARENT or row.endswith("/") or not row:
            self.say("There is no file to look into.", Level.WARNING)
            return
        from dfs_tui.files.preview_dialog import LookDialog

        self.show_dialog(LookDialog(*self._to_look_into(row), self.glyphs, self._look_beside))

    def _to_look_into(self, row: str) -> tuple[str, Read]:
        path = self.folder.path_of(row)
        return fmt.tilde(path), partial(tasks.look, path, self.folder.index.entries[row])

    def _look_beside(self, step: int) -> tuple[str, Read] | None:
        row = self.table.step_to_file(step) if self.table is not None else ""
        return self._to_look_into(row) if row else None

    def do_leave_here(self) -> None:
        folder = Path(self.folder.path)
        if folder == folder.parent:
            self.say("This is the top.", Level.WARNING)
        else:
            self._go(str(folder.parent), f"{key_part(folder.name)}/")

    def _follow_machine(self, left: str) -> None:
        """While two folders are compared, the store's side goes along into folders that it has."""
        found, folders = self.comparison, self.bridge.folders
        if found is not None and found.key_for(left) == folders.path:
            opened = found.key_for(self.folder.path)
            if opened is not None and self.bridge.keys.entries.below(opened):
                self.app.folders.open(opened)

    def follow_store(self, left: str, opened: str) -> None:
        """The same the other way round. `left`, `opened`: folders of the store."""
        found = self.comparison
        if found is not None and found.path_for(left) == self.folder.path and (path := found.path_for(opened)):
            self.run(self._go_along(path), "machine", "machine", exclusive=True)

    async def _go_along(self, path: str) -> None:
        with contextlib.suppress(SourceError):  # only the store has it
            await self._read(path)

    def sort(self, order: Order) -> None:
        """Sort the files of this machine."""
        self.folder.index.arrange(order, self.bridge.wall())
        self.app.draw()

    def filter_by(self, text: str) -> None:
        """Show only files of this machine that match."""
        self.folder.index.show(filters.parse(text), self.bridge.wall())

    def selected_paths(self) -> list[str]:
        """The marked files and folders of this machine, else the one under the cursor."""
        row = self.table.cursor_id if self.table is not None else ""
        marked = sorted(self.bridge.row_marks[MACHINE].marked - {PARENT})
        return [self.folder.path_of(each) for each in marked or ([row] if row not in ("", PARENT) else [])]

    def why_no_folder(self) -> str:
        """Why the store's side has no open folder; empty: it has one."""
        if self.bridge.past is not None:
            return "The store's side shows the past: esc there shows the current keys."
        if self.bridge.listed.filter:
            return "The store's side shows what a filter has found: esc there removes it."
        if self.bridge.folders.flat:
            return "The store's side lists the keys of all folders: e there shows one folder."
        return ""

    # -- comparing

    def _pair(self) -> Pair | None:
        """Both open folders; at the top of the store, a folder in it and the one of the same name on this machine."""
        why_not = self.why_no_folder()
        if not self.folder.path:
            why_not = "The folder of this machine is still being read."
        if why_not:
            self.say(why_not, Level.WARNING)
            return None
        key, path = self.bridge.folders.path, self.folder.path
        if not key:
            row, own = self.app.pane.main_table().cursor_id, f"{key_part(Path(path).name)}/"
            on_both = row in self.folder.index.entries and bool(self.bridge.keys.entries.below(row))
            if not on_both and self.bridge.keys.entries.below(own) and (self.app.list_name == MACHINE or row == own):
                return tasks.Pair(path, own)
            if not row.endswith("/"):
                self.say("Open a folder of the store, or select one that both sides have.", Level.WARNING)
                return None
            key, path = row, self.folder.path_of(row)
        return tasks.Pair(path, key)

    def do_compare(self) -> None:
        if (pair := self._pair()) is not None:
            if pair.path == self.folder.path and pair.key != self.bridge.folders.path:
                self.app.folders.open(pair.key)  # so that both lists belong together
            self._compare(pair)

    def show_comparison(self, found: Comparison) -> None:
        """Show these results, while the present cluster is on screen."""
        self.comparison, self._compared_with = found, self.bridge

    def _compare(self, pair: Pair) -> None:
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
        """Show results while they come."""
        while True:
            await self.bridge.clock.sleep(1.0)
            self.app.draw_soon()

    def compare_again(self) -> None:
        """After a change by this dashboard, if a comparison is on screen."""
        before = self.comparison
        if before is not None and self._compared_with is self.bridge:
            self._compare(tasks.Pair(before.path, before.key))

    # -- synchronising

    def do_synchronise(self) -> None:
        pair, why_not = self._pair(), self.app.transfers.why_not_store()
        if pair is None:
            return
        if why_not:
            self.say(why_not, Level.WARNING)
            return
        from dfs_tui.local_pane.sync_dialog import SyncDialog  # dialogs are imported when one is opened

        leads = "up" if self.app.list_name == MACHINE else "down"
        dialog = SyncDialog(pair, leads, partial(tasks.preview, self.bridge, pair), self.glyphs)
        self.ask(dialog, lambda wanted: self._synchronise(pair, *wanted))

    def _synchronise(self, pair: Pair, wish: SyncRequest, sizes: Mapping[str, int], confirmed: int = 0) -> None:
        self.run(self._run_sync(self.bridge, pair, wish, sizes, confirmed), "synchronise", "transfers")

    async def _run_sync(
        self, bridge: Bridge, pair: Pair, wish: SyncRequest, sizes: Mapping[str, int], confirmed: int
    ) -> None:
        doubt = await tasks.synchronise(bridge, pair, wish, sizes, confirmed)
        self.read_again()
        self.compare_again()
        if doubt is None:
            return
        text = [tasks.fact_of(str(doubt)), "", f"{doubt.wish[:1].upper()}{doubt.wish[1:]}?"]
        text += ["", "To bring them back instead, press esc, then ctrl+s, and turn the direction."]
        goes_on = ("y", "Yes, go on", lambda: self._synchronise(pair, wish, {}, doubt.count))
        missed = f"{pair.shown}: some files wait for an answer; ctrl+s asks again."
        self.confirm("Is this meant?", text, goes_on, danger=True, missed=missed)
