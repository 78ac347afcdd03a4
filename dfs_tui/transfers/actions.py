"""Actions that start uploads and downloads, open downloaded files, and pause, cancel or retry transfers.

When the dashboard runs in a browser, a retrieved file is first written to a private temporary directory on this machine
and verified there, and then sent to the browser as a download. The directory is deleted afterwards, at the latest when
the dashboard exits.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import tempfile
from collections import ChainMap
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace
from textual.worker import Worker

from dfs_core.client import FileUnusable, IfExists, KeyEntry
from dfs_core.client.connections.own_folders import FolderLimit
from dfs_core.client.exclusions.excludes import Excluded
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import TASK_ORIGIN, Controller, TaskOrigin
from dfs_tui.cluster.events import FinishedCleared
from dfs_tui.cluster.shared_value_types import Level, TransferState
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ConnectionState, node_names
from dfs_tui.files.file_types import is_binary
from dfs_tui.files.key_row import KeyRow
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import node_rows
from dfs_tui.transfers import open_with
from dfs_tui.transfers.download import DownloadRunner, continued_path
from dfs_tui.transfers.drop_parser import paths_in
from dfs_tui.transfers.opened_file import OpenedFile
from dfs_tui.transfers.own_job import OwnJob
from dfs_tui.transfers.render import transfer_lines
from dfs_tui.transfers.retrieve_dialog import RetrieveDialog
from dfs_tui.transfers.state import DownloadRequest, PendingUpload, TransferRow, UploadRequest, in_order
from dfs_tui.transfers.sync_problems import folders_with_problems, problem_lines
from dfs_tui.transfers.tasks import OwnTransfers
from dfs_tui.transfers.temp_dirs import PrivateTempDir, mark_opened, mark_stored, mtime_ns
from dfs_tui.transfers.upload import wait_for_scan
from dfs_tui.transfers.upload_plan import NO_EXCLUDES
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.path_completion import expand, user_home
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.transfers.store_dialog import StoreDialog
    from dfs_tui.transfers.upload_preview import Preview

MODIFIED_POLL_S = 2.0  # interval between checks whether an opened file has been modified


class TransferActions(Controller):
    """The controller for uploads and downloads.

    A dialog shows what a transfer will do before it starts. The transfer itself runs in the background.
    """

    def prepare(self) -> None:
        self.download_dir = default_download_dir()
        # Numbers the download requests, so that one that finishes late does not restore an older default directory.
        self._download_serial = 0
        self._private_dir: PrivateTempDir | None = None
        self._delivering: dict[str, Path] = {}  # temporary directories of browser downloads, by Textual's delivery key

    # -- storing and retrieving

    async def restore_download_dir(self, place: str) -> None:
        """Make `place`, the download directory saved by the previous session, the default again if it still exists."""
        before = self.download_dir
        there = await local_fs.is_directory(place)
        if self.download_dir != before:  # the user has chosen another directory in the meantime
            return
        if there:
            self.download_dir = place
        else:
            self.bridge.note(Level.INFO, f"{place} is no longer a directory; downloads go to {self.download_dir}")

    def do_store(self) -> None:
        self.open_store()

    def open_store(self, paths: Sequence[str] = (), folder: str = "", excluded: Excluded = NO_EXCLUDES) -> None:
        """Open the upload dialog with the local `paths`.

        `folder` and `excluded` are the initial values of its fields. `folder` defaults to the folder that is open in
        the Files view.
        """
        if why_not := self.why_not_store():
            self.show_message(why_not, Level.WARNING)
            return
        folder = folder or self._permitted_folder(self.app.folders.current)
        self.ask(self._store_dialog(paths, folder, excluded, self.bridge.keys.entries), self._store)

    def _permitted_folder(self, folder: str) -> str:
        """Return `folder`, or if it is above the folders of a limited operator, the first of them below it."""
        report = self.bridge.view.reference
        return next(iter(FolderLimit(report.limited_to if report else ()).beginning_with(folder)), folder)

    def _store_dialog(
        self, paths: Sequence[str], folder: str, excluded: Excluded, existing: Mapping[str, KeyRow], warning: str = ""
    ) -> StoreDialog:
        from dfs_tui.transfers.store_dialog import StoreDialog  # imported on first use, for a faster start

        return StoreDialog(
            paths,
            scan=partial(self.scan, self.bridge),
            list_folder=local_fs.list_directory,
            dropped=partial(dropped_paths, self.bridge),
            existing=existing,
            is_loading=lambda: self.bridge.keys.loading,
            room=self.room_for_files,
            glyphs=self.glyphs,
            folder=folder,
            excluded=excluded,
            make_samples=self._make_samples if self.app.preferences.guided else None,
            warning=warning,
            outage=self._outage_statement,
        )

    async def scan(self, bridge: Bridge, preview: Preview) -> Preview | str:
        """Run `preview`, and return it or an error message. Its plan needs the listing of the destination too."""
        found = await bridge.result_or_error(bridge.own_transfers.preview(preview))
        if not isinstance(found, str) and not found.problem():
            await self.app.listing.wait_for_destination(bridge, found.plan().keys)
        return found

    def why_not_store(self) -> str:
        """Return a message that explains why uploads are not possible now, or "" if they are."""
        if self.app.read_only:
            return "Nothing can be stored: this dashboard was opened with --read-only."
        return self.app.refusal("store") or self.outage()

    def outage(self) -> str:
        """Return a message that explains why the cluster accepts no change from anybody now, or "" if it does."""
        if not (statement := self._outage_statement()):
            return ""
        return f"{statement} {self._how_to_get_a_majority()}".rstrip()

    def _outage_statement(self) -> str:
        """Return `outage` without its advice, whose keys do not work in a dialog."""
        if self.bridge.view.connection is not ConnectionState.LIVE:
            return "Cannot store files: no node is reachable."
        return "" if self.bridge.view.can_store else "Cannot store files: too few nodes are connected."

    def _how_to_get_a_majority(self) -> str:
        view_model = self.app.view_model()
        if advice := view_model.start_phrase or view_model.key_phrase("unlock", "unlocks a node"):
            return f"{advice}."
        if gone := [row for row in node_rows(self.bridge.view) if row.has_ended]:
            return f"Start {fmt.printable(gone[0].name)} on its machine, or check the network."
        return view_model.key_phrase("to_do", "shows what to do.")

    def _make_samples(self) -> Path:
        from dfs_tui.transfers.sample_files import make_pictures  # imported here: few sessions need it

        return make_pictures(self._temp_dir())

    def _store(self, request: UploadRequest | PendingUpload) -> None:
        self.run(self._store_confirmed(request, self.bridge.own_transfers), "store", "transfers")

    async def _store_confirmed(self, confirmed: UploadRequest | PendingUpload, own: OwnTransfers) -> None:
        def mark_temporary(request: UploadRequest) -> UploadRequest:
            is_temporary = self._private_dir is not None and Path(request.origin).parent == self._temp_dir()
            return replace(request, is_temporary=is_temporary)

        name = own.new_id()
        if (request := await wait_for_scan(own, confirmed, name, mark_temporary)) is not None:
            await self._store_all(request, own, name)

    async def _store_all(self, request: UploadRequest, own: OwnTransfers, name: str = "") -> bool:
        """Upload the requested files, and return whether all of them were stored.

        Some may be temporary copies that the user opened from the dashboard and edited. After a successful upload,
        these are marked as stored, so that cleanup may delete them.
        """
        states: dict[Path, int] = {}
        if self._private_dir is not None:
            paths = (Path(root) for root in request.plan.roots if root.startswith(f"{self._private_dir.path}/"))
            states = {path: mtime_ns(path) for path in paths if path.exists()}
        if is_stored := await own.store(request, name=name):
            for path, at in states.items():
                mark_stored(path, at)
        return is_stored

    def room_for_files(self) -> int:
        """Return how many more bytes of files the cluster can take, as Home shows it, or -1 if that is unknown."""
        report = self.bridge.view.reference
        return -1 if report is None else report.room.free_bytes

    def retrieve_to(self, place: str, if_exists: IfExists) -> None:
        """Download the selected files to the local path `place`.

        A single key starts immediately. For several keys, or if `place` is empty, a dialog first shows their size.
        """
        if self.app.keys.postpones(partial(self.retrieve_to, place, if_exists)):
            return
        entries = self.app.keys.selected_entries()
        if len(entries) == 1 and place:
            self.retrieve((DownloadRequest(entries[0].key, entries[0].size, place, if_exists=if_exists),))
        elif entries:
            self.ask_destination(entries, place or self.download_dir, if_exists)

    def can_retrieve(self) -> bool:
        if self.app.view_name == "cluster":
            return bool(self.app.lists.selected_newest())
        if self.app.view_name != "keys":
            return bool(self.bridge.keys.entries)
        past, row = self.bridge.past, self.app.keys.pane.table.cursor_id
        is_deleted_folder = past is not None and past.deleted and row.endswith("/") and not self.bridge.marks
        return self.app.keys.has_selection() and not is_deleted_folder

    def do_retrieve(self) -> None:
        if self.app.view_name == "cluster":
            self._retrieve_newest()
            return
        if self.app.view_name != "keys":
            self.app.enter("keys")
            self.show_message(f"Choose a file, then press {KEY_OF['retrieve']}.")
            return
        if self.app.keys.postpones(self.do_retrieve):
            return
        entries = self.app.keys.selected_entries()
        if not entries:
            self.show_message("There is no file to retrieve.", Level.WARNING)
        elif self.bridge.past is not None and self.bridge.past.deleted and any(e.key.endswith("/") for e in entries):
            self.show_message(f"First restore this folder ({KEY_OF['restore']}), then retrieve it.", Level.WARNING)
        elif not self.app.is_web:
            self.ask_destination(entries, self.download_dir)
        else:  # a browser gets the listed files one by one
            keys = [self.bridge.listed.entries[key] for key in self.app.keys.selected()]
            self.retrieve(tuple(DownloadRequest(entry.key, entry.size, "") for entry in keys))

    def _retrieve_newest(self) -> None:
        """Download the files that are selected in the Home view, whether or not their list has the focus."""
        entries = self.app.lists.selected_newest()
        if not entries:
            self.show_message("There is no file to retrieve.", Level.WARNING)
        elif self.app.is_web:
            self.retrieve(tuple(DownloadRequest(entry.key, entry.size, "") for entry in entries))
        else:
            self.ask_destination(entries, self.download_dir)

    def ask_destination(
        self, entries: Sequence[KeyRow], place: str, if_exists: IfExists = IfExists.NUMBER, name: str = ""
    ) -> None:
        """Ask the user where to download `entries`, proposing the path `place`, and then start the downloads.

        `name` is the file name to propose for a single entry, if it should differ from the last part of the key.
        """
        dialog = RetrieveDialog(
            entries,
            place,
            local_fs.list_directory,
            self.glyphs,
            name=name,
            if_exists=if_exists,
            continued=partial(continued_path, self.bridge.own_transfers),
        )
        self.ask(dialog, self.retrieve)

    def retrieve(self, requests: Sequence[DownloadRequest]) -> Worker[None]:
        """Start one job that downloads all requests, and return the worker that runs it."""
        requests = [*map(self._as_listed, requests)]
        self.app.lists.unmark()
        if self.app.is_web:
            return self.run(self._deliver(requests), "retrieve", "transfers")
        self._download_serial += 1
        if requests[0].place.endswith("/"):
            self.download_dir = requests[0].base or requests[0].place
        return self.run(self._retrieve(requests, self._download_serial), "retrieve", "transfers")

    def _as_listed(self, request: DownloadRequest) -> DownloadRequest:
        """Return `request` adjusted to download the version on screen. In the Files view, that may be a past one."""
        past = self.bridge.past if self.app.view_name == "keys" else None
        listed = self.bridge.keys if past is None else past.keys
        if request.is_folder:
            return replace(request, keys=frozenset(listed.below(request.key)), at_s=past.at_s if past else 0.0)
        if past is None or request.version or request.key not in listed.entries:
            return request
        return replace(request, version=listed.entries[request.key].version)

    async def _retrieve(self, requests: Sequence[DownloadRequest], serial: int) -> None:
        """Download files or folders, and save their directory as the default for later downloads and sessions.

        `serial` is the number of the job. Only the most recent one changes the default.
        """
        path = next(filter(None, await self.bridge.own_transfers.retrieve_all(requests)), "")
        if path and serial == self._download_serial:
            self.download_dir = folder_of(path, requests[0].base)
            self.app.preferences.change(place=self.download_dir)

    # -- downloads in a browser

    async def _deliver(self, requests: Sequence[DownloadRequest], row: str = "") -> None:
        """Download each file to a temporary directory, then send it to the browser. Send nothing of a failed file."""
        own, parent = self.bridge.own_transfers, self._temp_dir()
        directories = await asyncio.to_thread(lambda: [Path(tempfile.mkdtemp(dir=parent)) for _ in requests])
        unsent = set(directories)
        own.in_browser = True

        async def send(path: str) -> None:
            file = Path(path)
            key = self.app.deliver_binary(file, save_filename=file.name, mime_type="application/octet-stream")
            if key is not None:
                self._delivering[key] = directory = next(each for each in unsent if each.name == file.parent.name)
                unsent.remove(directory)

        try:
            placed = [
                replace(request, place=f"{directory}/", base="", path="")
                for request, directory in zip(requests, directories, strict=True)
            ]
            await DownloadRunner(own, placed, row, is_temporary=True).run(on_written=send)
        finally:
            for directory in unsent:
                await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)

    def _temp_dir(self) -> Path:
        """Return this dashboard's private temporary directory, which is created on first use and deleted on exit."""
        if self._private_dir is None:
            self._private_dir = PrivateTempDir()
        return self._private_dir.path

    async def end_delivery(self, key: str, *, failed: bool = False) -> None:
        """Delete the temporary copy of a file after the browser has received or rejected it.

        `key` is Textual's key of the delivery.
        """
        if failed:
            self.bridge.note(Level.ERROR, "The browser did not accept the download; retrieve the file again.")
        directory = self._delivering.pop(key, None)
        if directory is not None:
            await asyncio.to_thread(shutil.rmtree, directory, ignore_errors=True)

    # -- opening downloaded files

    def why_not_open(self) -> str:
        """Return a message that explains why this dashboard cannot open downloaded files, or "" if it can."""
        if self.app.is_web:
            return "In a browser, open retrieved files from the browser's downloads."
        return ""

    def do_open(self) -> None:
        self._open_file_of(self.bridge.transfers.get(self.app.pane.selected_transfer()))

    def open_retrieved(self) -> None:
        """Open a downloaded file: the selected one in the Transfers view, or the most recent one in any other view."""
        why_not = self.why_not_open()
        if why_not:
            self.show_message(why_not, Level.WARNING)
        elif self.app.view_name == "transfers":
            self.do_open()
        else:
            there = (transfer for transfer in self.bridge.transfers.values() if transfer.path)
            self._open_file_of(next(iter(in_order(there)), None))

    def _open_file_of(self, transfer: TransferRow | None) -> None:
        if transfer is None or not transfer.path:
            self.show_message("Only files that were retrieved completely can be opened.", Level.WARNING)
            return
        self.run(self._ask_and_open(transfer.path), "open")

    async def _find_editor(self, name: str, show_preview: Callable[[], None]) -> list[str] | None:
        """Return the command of the user's terminal editor if there is no desktop (as over SSH), or [] if there is.

        Returns None if no program can open the file `name`, after showing its preview or, for text, a warning.
        """
        why_not = await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, open_with.why_unavailable)
        if why_not and is_binary(name):
            show_preview()
            return None
        editor = await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, open_with.terminal_program) if why_not else []
        if why_not and not editor:
            self.show_message(f"Not opened: {why_not}; set EDITOR to use a terminal editor", Level.WARNING)
            return None
        return editor

    async def _open_in(self, editor: Sequence[str], path: str) -> None:
        if editor:
            await self.run_in_terminal([*editor, path])
        else:
            await self._ask_and_open(path)

    async def open_path(self, path: str) -> None:
        """Open a local file in its default application, or in the user's editor if there is no desktop."""
        if (editor := await self._find_editor(path, self.app.local_pane.do_look_here)) is not None:
            await self._open_in(editor, path)

    async def open_key(self, entry: KeyRow) -> None:
        """Download a file to a temporary directory and open it. Offer to upload it each time it is modified."""
        if (editor := await self._find_editor(entry.key, self.app.keys.do_look)) is None:
            return
        directory = await asyncio.to_thread(lambda: tempfile.mkdtemp(dir=self._temp_dir()))
        cluster = self.app.clusters.shown
        path = await self.bridge.own_transfers.retrieve(
            DownloadRequest(entry.key, entry.size, f"{directory}/", entry.version), is_temporary=True
        )
        if not path:
            return
        opened = OpenedFile(path, entry.key, entry.version, mtime_ns(Path(path)))
        mark_opened(Path(path), opened.offered_ns)
        await opened.remember_content()
        await self._open_in(editor, path)
        while True:
            origin = TaskOrigin(self.bridge, self.app.last_key_at, None)
            TASK_ORIGIN.set(origin)  # open the dialog only if the user has typed nothing since the last check
            await asyncio.sleep(MODIFIED_POLL_S)
            # Some editors replace the file, so it may be missing briefly. The next check asks the node again.
            with contextlib.suppress(OSError, SourceError):
                now = mtime_ns(Path(path))
                if now == opened.offered_ns or self.app.clusters.shown != cluster or self.why_not_store():
                    continue
                current = await self.bridge.source.call(opened.current)
                if not self.is_typing(origin):
                    opened.offered_ns = now
                    self._offer_edit(opened, current)

    def _offer_edit(self, opened: OpenedFile, current: KeyEntry | None) -> None:
        """Ask whether to store the changes to `opened`. The upload replaces no other version than `current`."""
        newest = {opened.key: KeyRow.of(current)} if current else {}
        existing = ChainMap(newest, self.bridge.keys.entries)  # the list may lag
        dialog = self._store_dialog((opened.path,), opened.key, NO_EXCLUDES, existing, opened.warning(current))
        self.ask(dialog, lambda confirmed: self.run(self._store_edit(opened, current, confirmed), "store", "transfers"))

    async def _store_edit(
        self, opened: OpenedFile, current: KeyEntry | None, confirmed: UploadRequest | PendingUpload
    ) -> None:
        own = self.bridge.own_transfers
        name = own.new_id()
        expected = {opened.key: current.version if current else 0}
        request = await wait_for_scan(own, confirmed, name, lambda chosen: replace(chosen, expected=expected))
        if request is None:
            return
        opened.key = request.plan.single_key or opened.key
        with contextlib.suppress(OSError, FileUnusable):  # the upload reports it
            await opened.remember_content()
        if not await self._store_all(request, own, name) and name not in own.jobs:
            opened.offered_ns = 0  # it was skipped, because the file has changed while the dialog was open

    @property
    def unstored(self) -> list[Path]:
        """The temporary files with changes that were not uploaded. They are not deleted on exit.

        These are files that the user opened and edited, and new files that an editor created next to them.
        """
        return self._private_dir.unstored() if self._private_dir is not None else []

    async def _ask_and_open(self, path: str) -> None:
        """Open a local file. If opening might execute it, ask the user first.

        A downloaded file cannot be trusted, because anyone with access to the cluster could have stored it.
        """
        if not await open_with.may_run(path):
            await _open_and_report(self.bridge, path)
            return
        shown = fmt.clip_middle(fmt.printable(fmt.tilde(path)), 66, self.glyphs.ellipsis)
        text = [shown, "", "Its name or permissions suggest that this is a program: opening it may run it."]
        opens = Answer("Open it", lambda: self.run(_open_and_report(self.bridge, path), "open"))
        missed = f"{Path(path).name} was downloaded but may be a program: type ':open' to confirm opening it."
        self.confirm("Open this program?", text, opens, danger=True, missed=missed)

    # -- actions on the marked transfers, or the one under the cursor; only our own transfers can be changed

    def do_transfer_detail(self) -> None:
        row = self.app.pane.selected_transfer()
        view = self.bridge.view
        width = self.app.size.width - 12
        if folder := folders_with_problems(view).get(row):
            self.show_dialog(TextDialog("Synced folder", problem_lines(folder, width), self.glyphs))
            return
        transfer = self.bridge.transfers.get(row)
        if transfer is None:
            self.show_message("No transfer is selected.", Level.WARNING)
            return
        lines = transfer_lines(transfer, self.bridge.now(), self.glyphs, node_names(view), width)
        self.show_dialog(TextDialog("Transfer", lines, self.glyphs))

    def _selected(self) -> list[TransferRow]:
        listed = self.app.view_name == "transfers"
        rows = self.app.lists.selected_rows() if listed else [self.app.pane.selected_transfer()]
        known = self.bridge.transfers
        return [known[row] for row in rows if row in known]

    def _apply_to_own(
        self, transfers: list[TransferRow], what: str, operation: Callable[[str], bool]
    ) -> list[TransferRow]:
        """Call `operation` with the id of each transfer, and return the transfers for which it returned True.

        `operation` returns False for a transfer that this dashboard did not start. If no transfer is affected, show a
        warning that ends with the phrase `what`, such as "nothing is paused".
        """
        if not transfers:
            self.show_message("No running transfer is selected.", Level.WARNING)
            return []
        affected = [transfer for transfer in transfers if operation(transfer.id)]
        if not affected:
            whose = "This transfer was" if len(transfers) == 1 else "These transfers were"
            self.show_message(f"{whose} not started by this dashboard, so {what}.", Level.WARNING)
        self.app.pump()
        self.app.draw()  # `wait_note` changes without an event
        return affected

    def _selected_unfinished(self) -> list[TransferRow]:
        return [transfer for transfer in self._selected() if not transfer.ended]

    def _selected_own(self, *, running: bool) -> list[OwnJob]:
        jobs = self.bridge.own_transfers.jobs
        selected = (jobs[transfer.id] for transfer in self._selected() if transfer.id in jobs)
        return [own for own in selected if own.is_running == running]

    def can_cancel(self) -> bool:
        return bool(self._selected_own(running=True))

    can_hold = can_cancel

    def label_hold(self) -> str:
        running = self._selected_own(running=True)
        return "Resume" if running and all(own.gate.paused for own in running) else ""

    def can_retry(self) -> bool:
        return bool(self._selected_own(running=False))

    def can_open(self) -> bool:
        transfer = self.bridge.transfers.get(self.app.pane.selected_transfer())
        return transfer is not None and bool(transfer.path)

    def can_transfer_detail(self) -> bool:
        return bool(self.app.pane.selected_transfer())

    def can_clear(self) -> bool:
        return any(transfer.ended for transfer in self.bridge.transfers.values())

    def do_cancel(self) -> None:
        running = self._selected_unfinished()
        if self._apply_to_own(running, "nothing is cancelled", self.bridge.own_transfers.cancel):
            self.app.lists.unmark()

    def do_hold(self) -> None:
        running = self._selected_unfinished()
        moving = [transfer for transfer in running if transfer.state is not TransferState.PAUSED]
        self._apply_to_own(
            moving or running,
            "nothing is paused",
            lambda name: self.bridge.own_transfers.toggle_pause(name) is not None,
        )

    def do_retry(self) -> None:
        self.continue_jobs([transfer.id for transfer in self._selected()])

    def continue_jobs(self, rows: Sequence[str]) -> None:
        """Continue this dashboard's unfinished jobs in `rows`."""
        own = self.bridge.own_transfers
        ended = [job for row in rows if (job := own.jobs.get(row)) is not None and not job.is_running]
        if not ended:
            others = (self.bridge.transfers[row] for row in rows if row in self.bridge.transfers)
            text = "Only this dashboard's failed or cancelled transfers can be retried."
            if any(each.job.is_command and each.is_incomplete for each in others):
                text = "A command started this transfer. To continue it, repeat the command."
            self.show_message(text, Level.WARNING)
            return
        self.app.lists.unmark()
        for job in ended:
            if isinstance(job.work, UploadRequest):
                self.run(self._store_all(job.work, own, job.row), "store", "transfers")
            elif job.work is None:
                self.show_message(f"{job.state.name}: {job.advice}", Level.WARNING)
            elif job.is_temporary and self.app.is_web:
                self.run(self._deliver(job.work, job.row), "retrieve", "transfers")
            else:
                self.run(own.retrieve_all(job.work, job.row, is_temporary=job.is_temporary), "retrieve", "transfers")

    def do_clear(self) -> None:
        unfinished = self.bridge.own_transfers.ended
        if not unfinished:
            self._clear()
            return
        text = (
            f"This forgets {fmt.plural(len(unfinished), 'unfinished transfer')},"
            f" which {KEY_OF['retry']} could continue."
        )
        self.confirm("Clear the list?", [text], Answer("Clear", self._clear))

    def _clear(self) -> None:
        self.bridge.own_transfers.forget([*self.bridge.own_transfers.jobs])
        self.bridge.receive(FinishedCleared())
        self.app.pump()


def folder_of(path: str, base: str) -> str:
    """Return the directory to propose for the next download, after a file was written to `path`.

    `base` is the directory that the user chose for a download of several files, or "" for a single file.
    """
    directory = Path(expand(base)).absolute() if base else Path(path).parent
    return f"{fmt.tilde(str(directory)).rstrip('/')}/"


def default_download_dir() -> str:
    """Return the default download directory: ~/Downloads/ or else ~/, or the working directory if there is no home."""
    home = user_home()
    if home == "~":
        return f"{Path.cwd()}/"
    return "~/Downloads/" if Path(home, "Downloads").is_dir() else "~/"


async def _open_and_report(bridge: Bridge, path: str) -> None:
    """Open a local file in its default application, and report the result."""
    shown = fmt.tilde(path)
    again = f"To open a retrieved file, press enter on it in Transfers ({KEY_OF['view_transfers']})."
    with bridge.track_action(f"{open_with.program()} {fmt.quote_path(shown)}", "Not opened", again) as action:
        await open_with.open_file(path)
        action.message, action.outcome = f"Opened {shown}", "opened"


async def dropped_paths(bridge: Bridge, text: str) -> Sequence[str]:
    """Return the paths that a dropped or pasted text names. On a disk error, log it and return ()."""
    find = partial(paths_in, text, local_fs.exists, home=user_home())
    try:
        return await local_fs.with_deadline(local_fs.DISK_TIMEOUT_S, find)
    except SourceError as error:
        bridge.note(Level.ERROR, str(error))
        return ()
