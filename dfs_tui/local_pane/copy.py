"""Copy the selected files between the local pane and the cluster pane, as ordinary uploads and downloads.

No file is overwritten without the user's confirmation.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import replace
from textual.worker import Worker, WorkerCancelled, WorkerFailed

from dfs_core.client import IfExists
from dfs_core.client.filename_key_mapping import file_name
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.files.folder_listing import PARENT
from dfs_tui.files.state import KeyIndex, parent_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.keymap import MACHINE
from dfs_tui.transfers.state import DownloadRequest, UploadRequest
from dfs_tui.transfers.upload_plan import Conflict, PlannedUpload
from dfs_tui.transfers.upload_preview import Preview
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge


def _subfolders(listed: KeyIndex, rows: Sequence[str]) -> list[str]:
    """Return all folders below the folders among `rows`. A download replaces a local file that has the name of one."""
    found: set[str] = set()
    for row in rows:
        for name in (*listed.below(row), *listed.folders.below(row)) if row.endswith("/") else ():
            folder = name[: name.rfind("/") + 1]
            while folder != row and folder not in found:
                found.add(folder)
                folder = parent_of(folder)
    return sorted(found)


class PaneCopy(Controller):
    """The controller that copies the selected files from the focused pane to the other one (local or cluster)."""

    def do_store_these(self) -> None:
        if paths := self.app.local_pane.selected_paths():
            self.app.transfers.open_store(paths, self.bridge.folders.path)
        else:
            self.app.transfers.open_store()

    def can_across(self) -> bool:
        if self.app.list_name != MACHINE:
            return self.app.can_do("retrieve")
        has_rows = bool(self.bridge.row_marks[MACHINE]) or self.app.pane.main_table().cursor_id not in ("", PARENT)
        return has_rows and not self.app.local_pane.why_no_folder() and self.app.can_do("store")

    def do_across(self) -> None:
        if self.app.list_name == MACHINE:
            self._copy_to_cluster()
        else:
            self._copy_to_local()

    def _copy_to_cluster(self) -> None:
        paths = self.app.local_pane.selected_paths()
        why_not = self.app.local_pane.why_no_folder() or self.app.transfers.why_not_store()
        if why_not or not paths:
            self.show_message(why_not or "There is no file to copy.", Level.WARNING)
        else:
            self.run(self._scan(self.bridge, paths, self.bridge.folders.path), "copy", "transfers")

    async def _scan(self, bridge: Bridge, paths: Sequence[str], folder: str) -> None:
        """Scan the local `paths` and upload them to `folder`. If any of their keys exist, ask the user first."""
        with self.app.local_pane.notify_if_slow(paths[0]):
            found = await self.app.transfers.scan(bridge, Preview(PlannedUpload(tuple(paths), folder)))
        if isinstance(found, str):
            self.show_message(found, Level.ERROR)
            return
        if found.why_nothing and not found.skipped:
            self.show_message("There is no file to copy.", Level.WARNING)
            return
        if found.problem() or found.skipped or not found.fits(self.app.transfers.room_for_files()):
            self.app.transfers.open_store(paths, folder)  # the upload dialog explains the problem
            return

        def store(choice: str) -> None:
            conflict = Conflict.RENAME if choice == "both" else Conflict.SAME
            chosen = found.plan(bridge.keys.entries, conflict=conflict, keeps_existing=choice == "keep")
            if chosen.file_count or not choice:
                origin = paths[0] if len(paths) == 1 else ""
                self.run(self._store(bridge, UploadRequest(chosen, origin, folder)), "copy")
            self.app.lists.unmark()

        about = f"Only files that differ get a new version; {KEY_OF['undo']} undoes it."
        self._confirm_overwrite(found.first_existing, found.existing.files, about, store, is_local=False)

    async def _store(self, bridge: Bridge, request: UploadRequest) -> None:
        await bridge.own_transfers.store(request)
        self.app.local_pane.compare_again()

    def _copy_to_local(self) -> None:
        if self.app.keys.postpones(self._copy_to_local):  # the question would name only some of the replaced files
            return
        entries, into = self.app.keys.selected_entries(), self.app.local_pane.folder.path
        if not entries or not into:
            self.show_message("There is no file to copy.", Level.WARNING)
            return
        from dfs_tui.transfers.retrieve_dialog import (
            shared_folder,  # imported here, because its module also loads the dialog
        )

        shared = shared_folder([entry.key for entry in entries])
        base = f"{into.rstrip('/')}/"
        requests = [
            DownloadRequest(entry.key, entry.size, base + parent_of(entry.key[len(shared) :]), base=base)
            for entry in entries
        ]
        listed = self.bridge.listed

        def paths() -> list[str]:
            rows = [entry.key for entry in entries]
            keys = listed.keys_of(rows)
            names = [key[len(shared) :] for key in (*keys, *_subfolders(listed, rows))]
            return [base + "/".join(map(file_name, name.split("/"))) for name in names]

        self.run(self._download(requests, paths), "copy", "transfers")

    async def _download(
        self, requests: Sequence[DownloadRequest], paths: Callable[[], list[str]], agreed: Sequence[str] = ()
    ) -> None:
        """Start the downloads in `requests`. If any of the local `paths` exist, ask the user first.

        `agreed` holds the paths that the user has already chosen to replace.
        """
        bridge = self.bridge
        try:
            with self.app.local_pane.notify_if_slow(self.app.local_pane.folder.path):
                taken = await local_fs.existing_paths(paths())
        except SourceError as error:
            self.show_message(str(error), Level.ERROR)
            return
        if self.bridge is not bridge:
            self._report_cluster_changed()
            return

        def answered(choice: str) -> None:
            if choice == "replace":  # either side may have gained files while the question was open
                self.run(self._download(requests, paths, taken), "copy", "transfers")
            else:
                retrieve(choice)

        def retrieve(choice: str) -> None:
            # Overwrite only if the user chose to. A file that appears after the check is skipped.
            how = {"replace": IfExists.REPLACE, "both": IfExists.NUMBER}.get(choice, IfExists.SKIP)
            worker = self.app.transfers.retrieve([replace(request, if_exists=how) for request in requests])
            self.run(self._refresh_after(worker), "copied", "machine-copied")

        if taken and set(taken).issubset(agreed):
            retrieve("replace")
            return
        about = "Only files that differ are replaced. Their old content is lost unless the cluster has it."
        self._confirm_overwrite([fmt.tilde(path) for path in taken], len(taken), about, answered, is_local=True)

    async def _refresh_after(self, worker: Worker[None]) -> None:
        with contextlib.suppress(WorkerFailed, WorkerCancelled):
            await worker.wait()
        self.app.local_pane.reload()
        self.app.local_pane.compare_again()

    def _confirm_overwrite(
        self, taken: Sequence[str], count: int, about: str, operation: Callable[[str], None], *, is_local: bool
    ) -> None:
        """Ask the user what to do about `count` existing files, of which `taken` has the first.

        `operation` gets the answer: "replace", "keep" or "both", or "" at once if there are no such files.
        """
        if not taken:
            operation("")
            return
        where = "here" if is_local else "in the cluster"
        title = f"Replace this file {where}?" if count == 1 else f"Replace {fmt.count(count)} files {where}?"
        text = [*self.app.keys.key_lines(taken, count), "", about]
        answers = [
            Answer("Replace", partial(operation, "replace")),
            Answer("Keep existing", partial(operation, "keep"), harmless=True),
            Answer("Keep both", partial(operation, "both"), harmless=True),
        ]
        self.confirm(title, text, *answers, danger=True)
