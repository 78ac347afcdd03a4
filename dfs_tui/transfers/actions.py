"""Storing and retrieving files, and actions on transfers.

In a browser, a retrieved file becomes a download: it is first written and verified in a private folder of this machine,
then sent to the browser. The folder is deleted after that, and at the latest when the dashboard ends.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import tempfile
from collections.abc import Callable, Sequence
from pathlib import Path

from msgspec.structs import replace
from textual.worker import Worker

from dfs_core.client import IfExists, KeyEntry
from dfs_core.client.excludes import Excluded
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller import BEGUN, Controller, TaskOrigin
from dfs_tui.cluster.events import FinishedCleared
from dfs_tui.cluster.state import Connection, node_names
from dfs_tui.cluster.types import Level, TransferState
from dfs_tui.transfers import open_with, scan
from dfs_tui.transfers.render import priority_words, transfer_lines
from dfs_tui.transfers.retrieve_dialog import RetrieveDialog
from dfs_tui.transfers.state import RetrieveRequested, StoreRequested, Transfer, in_order, next_tab
from dfs_tui.transfers.temp_dirs import PrivateFolder, changed_at, note_opened, note_stored
from dfs_tui.transfers.upload_plan import ALL
from dfs_tui.transfers.view import TransfersPane
from dfs_tui.transfers.watched_folders import watched_folders, watched_lines
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.path_completion import expand, user_home
from dfs_tui.widgets.text_dialog import TextDialog

LOOK_S = 2.0  # between two looks whether an opened file was changed


class Transfers(Controller):
    """Each action opens a dialog that says what will happen. Transfers run in the background."""

    def prepare(self) -> None:
        self.downloads = downloads()
        self._asked_places = 0  # counts retrieves, so that one that ends late does not bring back an older folder
        self._kept: PrivateFolder | None = None
        self._delivering: dict[str, Path] = {}  # by Textual's key of the delivery

    # -- storing and retrieving

    async def restore_downloads(self, place: str) -> None:
        """Retrieve to the folder of the last run, if it still exists."""
        before = self.downloads
        there = await local_fs.is_folder(place)
        if self.downloads != before:  # the user chose another folder meanwhile
            return
        if there:
            self.downloads = place
        else:
            self.bridge.note(Level.INFO, f"{place} is no longer a folder; files are retrieved to {self.downloads}")

    def do_store(self) -> None:
        self.open_store()

    def open_store(self, paths: Sequence[str] = (), folder: str = "", excluded: Excluded = ALL) -> None:
        """Open the store dialog with these paths. `folder` and `excluded`: the initial values of its fields;
        without a folder, the one that is open in Keys.
        """
        from dfs_tui.transfers.store_dialog import StoreDialog  # dialogs are imported when one is opened

        if why_not := self.why_not_store():
            self.say(why_not, Level.WARNING)
            return
        folder = folder or self.app.folders.here
        dialog = StoreDialog(
            paths,
            scan=lambda paths, excluded: self.bridge.answer(scan.scan(paths, excluded)),
            list_folder=local_fs.list_folder,
            dropped=self.bridge.own.dropped_paths,
            existing=self.bridge.keys.entries,
            room=self.free_space,
            glyphs=self.glyphs,
            folder=folder,
            excluded=excluded,
            practice=self._practice if self.app.preferences.guided else None,
        )
        self.ask(dialog, self._store)

    def why_not_store(self) -> str:
        """Why nothing can be stored now; empty: it can."""
        if not self.app.offers("store"):
            return "Nothing can be stored: this dashboard was opened with --read-only."
        if self.bridge.picture(self.glyphs).view.connection is not Connection.LIVE:
            return "No node answers, so nothing can be stored now. 1 shows the nodes."
        if not self.bridge.view.can_store:
            return "Too few nodes answer each other, so nothing can be stored now. 2 shows the nodes, S starts one."
        return ""

    def _practice(self) -> Path:
        from dfs_tui.transfers.sample_files import make_pictures  # few need it

        return make_pictures(self._folder())

    def _store(self, request: StoreRequested) -> None:
        slowly = self._kept is not None and Path(request.origin).parent == self._folder()
        self.run(self._store_all(replace(request, slowly=slowly)), "store", "transfers")

    async def _store_all(self, request: StoreRequested) -> None:
        """Store files. Changes of opened ones are then no longer missing in the cluster."""
        states: dict[Path, int] = {}
        if self._kept is not None:
            paths = (Path(file.path) for file in request.plan.files if file.path.startswith(f"{self._kept.path}/"))
            states = {path: changed_at(path) for path in paths if path.exists()}
        if await self.bridge.own.store(request):
            for path, at in states.items():
                note_stored(path, at)

    def free_space(self, key: str) -> tuple[int, int]:
        """How many copies a file or folder is to have, and the free bytes for copies of any file; -1: not known."""
        picture = self.bridge.picture(self.glyphs)
        newest, copies = picture.view.freshest, picture.wanted.of(key)
        if newest is None:
            return copies, -1
        if newest.report.room.free_bytes >= 0:
            return copies, newest.report.room.free_bytes * picture.copies_wanted
        return copies, sum(max(peer.free, 0) for peer in newest.report.peers) or -1  # an older node

    def retrieve_to(self, place: str, if_exists: IfExists) -> None:
        """Retrieve the selected keys to this place: one at once, several after a dialog with their size."""
        entries = self.app.keys.selected_entries()
        if len(entries) == 1 and place:
            self.retrieve((RetrieveRequested(entries[0].key, entries[0].size, place, if_exists=if_exists),))
        elif entries:
            self.ask_place(entries, place or self.downloads, if_exists)

    def do_retrieve(self) -> None:
        if self.app.view_name != "keys":
            self.app.enter("keys")
            self.say("Choose a key, then press r.")
            return
        entries = self.app.keys.selected_entries()
        if not entries:
            self.say("There is no key to retrieve.", Level.WARNING)
        elif self.bridge.past is not None and self.bridge.past.deleted and any(e.key.endswith("/") for e in entries):
            self.say("First restore this folder (R), then retrieve it.", Level.WARNING)
        elif self.app.is_web:
            keys = [self.bridge.listed.entries[key] for key in self.app.keys.selected()]
            self.retrieve(tuple(RetrieveRequested(entry.key, entry.size, "") for entry in keys))
        else:
            self.ask_place(entries, self.downloads)

    def ask_place(
        self, entries: Sequence[KeyEntry], place: str, if_exists: IfExists = IfExists.NUMBER, name: str = ""
    ) -> None:
        """Ask where to write these files. `name`: the proposed name of a single one, if it is not that of its key."""
        dialog = RetrieveDialog(entries, place, local_fs.list_folder, self.glyphs, name=name, if_exists=if_exists)
        self.ask(dialog, self.retrieve)

    def retrieve(self, wishes: Sequence[RetrieveRequested]) -> list[Worker[None]]:
        """Retrieve what a dialog was confirmed with. Returns the tasks that do it."""
        if self.app.is_web:
            begun = [self.run(self._deliver(request), "retrieve", "transfers") for request in wishes]
        else:
            self._asked_places += 1
            if wishes[0].place.endswith("/"):
                self.downloads = wishes[0].base or wishes[0].place
            begun = [
                self.run(self._retrieve(self._as_listed(request), self._asked_places), "retrieve", "transfers")
                for request in wishes
            ]
        self.app.lists.unmark()
        return begun

    def _as_listed(self, request: RetrieveRequested) -> RetrieveRequested:
        """The request for what is on screen, which may be the past."""
        past, listed = self.bridge.past, self.bridge.listed
        if request.is_folder:
            return replace(request, keys=frozenset(listed.below(request.key)), at_s=past.at_s if past else 0.0)
        if past is None or request.version or request.key not in listed.entries:
            return request
        return replace(request, version=listed.entries[request.key].version)

    async def _retrieve(self, request: RetrieveRequested, asked: int) -> None:
        """Retrieve, and remember the folder for the next file and the next run."""
        path = await self.bridge.own.retrieve(request)
        if path and asked == self._asked_places:
            self.downloads = folder_of(path, request.base)
            self.app.preferences.change(place=self.downloads)

    # -- downloads of a browser

    async def _deliver(self, request: RetrieveRequested) -> None:
        """Retrieve into a private folder, then send the file to the browser. Sends nothing if that failed."""
        folder = Path(await asyncio.to_thread(lambda: tempfile.mkdtemp(dir=self._folder())))
        self.bridge.own.in_browser = True
        try:
            await self.bridge.own.retrieve(replace(request, place=f"{folder}/", base=""))
            files = await asyncio.to_thread(lambda: list(folder.iterdir()))
            for file in files:
                key = self.app.deliver_binary(file, save_filename=file.name, mime_type="application/octet-stream")
                if key is not None:
                    self._delivering[key] = folder
        finally:
            if folder not in self._delivering.values():
                await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)

    def _folder(self) -> Path:
        """A private folder, deleted when the dashboard ends."""
        if self._kept is None:
            self._kept = PrivateFolder()
        return self._kept.path

    async def end_delivery(self, key: str, *, failed: bool = False) -> None:
        """Delete a file that the browser has taken or refused."""
        if failed:
            self.bridge.note(Level.ERROR, "The browser did not take the download; retrieve it again.")
        folder = self._delivering.pop(key, None)
        if folder is not None:
            await asyncio.to_thread(shutil.rmtree, folder, ignore_errors=True)

    # -- opening what was retrieved

    def why_not_open(self) -> str:
        """Why this dashboard cannot open retrieved files; empty: it can."""
        if self.app.is_web:
            return "In a browser, retrieved files are downloads: open them there."
        return ""

    def do_open(self) -> None:
        self._open_file_of(self.bridge.transfers.get(self.app.pane.selected_transfer()))

    def open_retrieved(self) -> None:
        """Open the selected transfer's file in Transfers; elsewhere, the file retrieved last."""
        why_not = self.why_not_open()
        if why_not:
            self.say(why_not, Level.WARNING)
        elif self.app.view_name == "transfers":
            self.do_open()
        else:
            there = (transfer for transfer in self.bridge.transfers.values() if transfer.path)
            self._open_file_of(next(iter(in_order(there)), None))

    def _open_file_of(self, transfer: Transfer | None) -> None:
        if transfer is None or not transfer.path:
            self.say("Only files that were retrieved completely can be opened.", Level.WARNING)
            return
        self.run(self._ask_and_open(transfer.path), "open")

    async def _find_editor(self) -> list[str] | None:
        """The user's editor if there is no desktop, as over SSH; else empty. None: nothing opens files (it is said)."""
        why_not = await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, open_with.why_not)
        editor = await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, open_with.terminal_program) if why_not else []
        if why_not and not editor:
            self.say(f"Not opened: {why_not}; EDITOR can name a program for this terminal", Level.WARNING)
            return None
        return editor

    async def _open_in(self, editor: Sequence[str], path: str) -> None:
        if editor:
            await self.lend_terminal([*editor, path])
        else:
            await self._ask_and_open(path)

    async def open_path(self, path: str) -> None:
        """Open a file of this machine."""
        if (editor := await self._find_editor()) is not None:
            await self._open_in(editor, path)

    async def open_key(self, entry: KeyEntry) -> None:
        """Open a stored file, and offer to store it whenever it was changed."""
        if (editor := await self._find_editor()) is None:
            return
        folder = await asyncio.to_thread(lambda: tempfile.mkdtemp(dir=self._folder()))
        cluster = self.app.clusters.shown
        path = await self.bridge.own.retrieve(RetrieveRequested(entry.key, entry.size, f"{folder}/", entry.version))
        if not path:
            return
        seen = changed_at(Path(path))
        note_opened(Path(path), seen)
        await self._open_in(editor, path)
        while True:
            begun = TaskOrigin(self.bridge, self.app.key_at, None)
            BEGUN.set(begun)  # the dialog opens when nothing was typed since the last look
            await asyncio.sleep(LOOK_S)
            with contextlib.suppress(OSError):  # some programs replace the file, so it is gone for a moment
                now = changed_at(Path(path))
                here = self.app.clusters.shown == cluster and self.bridge.view.can_store
                if now != seen and here and not self.is_typing(begun):
                    seen = now
                    self.open_store((path,), entry.key)

    @property
    def unstored(self) -> list[Path]:
        """What was changed or written beside opened files and is not stored. It stays when the dashboard ends."""
        return self._kept.unstored() if self._kept is not None else []

    async def _ask_and_open(self, path: str) -> None:
        """Open a file. Asks first if that may execute it, because anybody may have stored it."""
        if not await open_with.may_run(path):
            await self.bridge.own.open_file(path)
            return
        shown = fmt.clip_middle(fmt.printable(fmt.tilde(path)), 66, self.glyphs.ellipsis)
        text = [shown, "", "By its name or its permissions this is a program: opening it may run it."]
        opens = ("o", "Open it", lambda: self.run(self.bridge.own.open_file(path), "open"))
        missed = f"{Path(path).name} is here and may be a program: ':open' asks before it opens it."
        self.confirm("Open this program?", text, opens, danger=True, missed=missed)

    # -- transfers: the marked ones, else the one under the cursor; only those of this dashboard can be changed

    def do_transfer_detail(self) -> None:
        row = self.app.pane.selected_transfer()
        folder = watched_folders(self.bridge.view).get(row)
        if folder is not None:
            lines = watched_lines(folder, self.app.size.width - 12)
            self.show_dialog(TextDialog("Synchronised folder", lines, self.glyphs))
            return
        transfer = self.bridge.transfers.get(row)
        if transfer is None:
            self.say("No transfer is selected.", Level.WARNING)
            return
        view, width = self.bridge.view, self.app.size.width - 12
        lines = transfer_lines(transfer, self.bridge.now(), self.glyphs, node_names(view), width)
        self.show_dialog(TextDialog("Transfer", lines, self.glyphs))

    def _selected(self) -> list[Transfer]:
        listed = self.app.view_name == "transfers"
        rows = self.app.lists.selected_rows() if listed else [self.app.pane.selected_transfer()]
        known = self.bridge.transfers
        return [known[row] for row in rows if row in known]

    def _tell(self, transfers: list[Transfer], what: str, tell: Callable[[str], bool]) -> list[Transfer]:
        """Tell the selected transfers of this dashboard. Returns them; says so if there are none."""
        if not transfers:
            self.say("No running transfer is selected.", Level.WARNING)
            return []
        told = [transfer for transfer in transfers if tell(transfer.id)]
        if not told:
            whose = "This transfer was" if len(transfers) == 1 else "These transfers were"
            self.say(f"{whose} not started here, so {what} here.", Level.WARNING)
        self.app.pump()
        return told

    def _going(self) -> list[Transfer]:
        return [transfer for transfer in self._selected() if not transfer.ended]

    def do_cancel(self) -> None:
        if self._tell(self._going(), "nothing is cancelled", self.bridge.own.cancel):
            self.app.lists.unmark()

    def do_hold(self) -> None:
        running = self._going()
        moving = [transfer for transfer in running if transfer.state is not TransferState.PAUSED]
        self._tell(moving or running, "nothing is paused", lambda name: self.bridge.own.hold(name) is not None)

    def do_sooner(self) -> None:
        self._prioritise(1)

    def do_later(self) -> None:
        self._prioritise(-1)

    def _prioritise(self, step: int) -> None:
        """Move waiting transfers forward or back. Marks stay, because one step is often not enough."""
        waiting = [transfer for transfer in self._going() if transfer.waits]
        if not waiting:
            self.say("None of its files is waiting; files that are moving continue.", Level.WARNING)
            return
        found = [(transfer, self.bridge.own.prioritise(transfer.id, step)) for transfer in waiting]
        told = [(transfer.name, priority) for transfer, priority in found if priority is not None]
        if told:
            name, priority = told[0]
            who = fmt.clip_middle(fmt.printable(name), 40, self.glyphs.ellipsis) if len(told) == 1 else "They"
            self.say(priority_words(who, priority if len(told) == 1 else step, many=len(told) > 1))
        else:
            self.say("It was not started here, so its priority cannot be changed here.", Level.WARNING)
        self.app.pump()

    def do_retry(self) -> None:
        wishes = [
            request for transfer in self._selected() if (request := self.bridge.own.again(transfer.id)) is not None
        ]
        if not wishes:
            self.say("Only what failed or was cancelled here can be tried again.", Level.WARNING)
            return
        self.app.lists.unmark()
        for request in wishes:
            if isinstance(request, StoreRequested):
                self.run(self._store_all(request), "store", "transfers")
            else:
                self.run(self.bridge.own.retrieve(request), "retrieve", "transfers")

    def do_tab_before(self) -> None:
        self._turn(-1)

    def do_tab_after(self) -> None:
        self._turn(1)

    def _turn(self, step: int) -> None:
        self.show_tab(next_tab(self.app.main(TransfersPane, "#transfers").tab, step))

    def do_clear(self) -> None:
        self.bridge.receive(FinishedCleared())
        self.app.pump()

    def show_tab(self, tab: str) -> None:
        """Show the transfers in this state, and forget the marks of the others."""
        self.bridge.row_marks["transfers"].drop()
        self.app.main(TransfersPane, "#transfers").tab = tab
        self.app.draw()


def folder_of(path: str, base: str) -> str:
    """The folder to propose after a file was written to `path`, below `base` if there were several."""
    folder = Path(expand(base)).absolute() if base else Path(path).parent
    return f"{fmt.tilde(str(folder)).rstrip('/')}/"


def downloads() -> str:
    """The default folder for retrieved files. Without a home folder, the current one."""
    home = user_home()
    if home == "~":
        return f"{Path.cwd()}/"
    return "~/Downloads/" if Path(home, "Downloads").is_dir() else "~/"
