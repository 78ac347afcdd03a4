"""Handle files that are dropped on the terminal window.

Depending on the terminal, the paths arrive as one paste, as several pastes, or as key presses. Key presses first pass
through a `BurstGuard`, so that a dropped path never triggers key bindings. A text counts as a drop only if the files
exist. A filter typed over a slow connection can look like a path; if no such file exists, the filter opens with that
text.

The upload dialog shows the files before any is read. With `:drop instant`, a small file is uploaded immediately
instead, and `z` undoes the upload.
"""

from __future__ import annotations

import re
import time
from collections.abc import Sequence

from textual import events
from textual.widgets import Input
from textual.worker import Worker

from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.transfers.actions import dropped_paths
from dfs_tui.transfers.drop_parser import BurstGuard, KeyDecision
from dfs_tui.transfers.state import UploadRequest
from dfs_tui.transfers.upload import UploadRunner
from dfs_tui.transfers.upload_plan import PlannedUpload
from dfs_tui.transfers.upload_preview import INSTANT_BYTES_MAX, Preview
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Question
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.fields import PASTE_CHECKS, DropInput

INSTANT = frozenset("jk:?@123456789tu")  # the default keys for the cursor, the command line, the help and the views
FIELD_KEYS = ("colon", "slash")  # these keys open a text field, which must receive the characters after them
_INVITATION = re.compile(r"\bdfs1-[a-z2-7]{20}")
PASTE_S = 0.08  # several dropped files may arrive as several pastes within this time


class DropHandler(Controller):
    """The controller that recognises files dropped on the window and uploads them."""

    def prepare(self) -> None:
        self._guard: BurstGuard[events.Key] = BurstGuard(instant=INSTANT)
        self._pasted: list[str] = []
        self._instant_upload: Worker[None] | None = None  # the most recent instant upload, which may have finished
        self._instant_row = ""
        self._instant_keys: frozenset[str] = frozenset()
        self._pending_undo: set[str] = set()  # keys to remove as soon as their upload completes
        self._just_stored: set[str] = set()  # keys that are stored but not yet on the undo stack

    def handle_key(self, event: events.Key | events.Paste) -> None:
        """Pass a key press through the guard that detects dropped paths, unless it is known to be text."""
        if isinstance(event, events.Paste) or self._takes_text():
            self.flush_keys()
            self.app.key_queue.release([event])
            return
        self._guard.instant = INSTANT if self._is_harmless(event.key) else frozenset()
        # Use the key's arrival time, not the current time, so that a busy event loop does not split a burst.
        for decision in self._guard.key(event, event.character, event.time):
            self._apply_decision(decision)
        if self._guard.holding:
            self._schedule_flush()

    def _is_harmless(self, key: str) -> bool:
        """Return whether `key` can be handled at once, without waiting to see if it is part of a dropped path.

        This is so if the key does nothing, or only opens a view, the help or the command line. No key is harmless while
        a dialog is open, because it could answer the dialog.
        """
        if len(self.app.screen_stack) > 1 or not self.app.is_drawn:
            return False
        action = self.app.settings.table.action_for(key, self.app.key_context)
        return action is None or action.id in ("command", "help") or action.id.startswith("view_")

    def _takes_text(self) -> bool:
        """Return whether a text field has the focus, or the open dialog accepts typed text."""
        return isinstance(self.app.focused, Input) or (
            isinstance(self.app.screen, Dialog) and self.app.screen.takes_text
        )

    def opens_field(self, key: str) -> bool:
        """If `key` opens a text field, open the field now so that it receives the next keys. Return whether it did."""
        if key not in FIELD_KEYS or self._takes_text():
            return False
        if isinstance(self.app.screen, Dialog):
            return self.app.screen.opens_field(key)
        self.app.action_press(key)
        return True

    def _schedule_flush(self) -> None:
        self.app.set_timer(max(self._guard.due - time.monotonic(), 0.0) + 0.001, self._flush_when_due)

    def _flush_when_due(self) -> None:
        if self.app.message_queue_size or self.app.key_queue.has_unseen_keys:  # more of the burst may be waiting
            self._schedule_flush()
        elif time.monotonic() >= self._guard.due:
            self.flush_keys()

    def flush_keys(self) -> None:
        """Stop waiting for more key presses, and handle those held back so far, either as keys or as a dropped path."""
        self._apply_decision(self._guard.flush())

    def _apply_decision(self, decision: KeyDecision[events.Key]) -> None:
        if decision.keys:
            self.app.key_queue.release(self._without_stray_answers(decision.keys))
        if decision.pasted:  # no delay as for real pastes: the next key may belong to a filter that this opens
            self.run(self._offer(decision.pasted, None, decision.typed), "drop", "drop")

    def _without_stray_answers(self, keys: Sequence[events.Key]) -> Sequence[events.Key]:
        """Return `keys`, which arrived together, without those that would answer the open question.

        They may be a pasted word that is too short to count as a drop. A `y` at the start is an answer typed ahead.
        """
        dialog = self.app.screen_stack[-1] if self.app.screen_stack else None
        if len(keys) == 1 or keys[0].key == "y" or not isinstance(dialog, Question):
            return keys
        return [key for key in keys if not dialog.is_answered_by(key.key)]

    def handle_paste(self, text: str) -> None:
        """Handle pasted text that no text field has consumed. It may be the paths of dropped files."""
        self._pasted.append(text)
        self.app.set_timer(PASTE_S, self._take_pasted)

    def _take_pasted(self) -> None:
        """Handle all pastes that arrived within PASTE_S as one drop."""
        text, self._pasted = "\n".join(self._pasted), []
        if text:
            self.run(self._offer(text, None), "drop", "drop")

    def handle_text(self, text: str, field: DropInput) -> None:
        """Offer to upload the files whose paths are in the pasted `text`.

        If it contains no such paths, insert it into `field`, the text field that it was pasted into.
        """
        self.run(self._offer(text, field), "drop", PASTE_CHECKS)

    async def _offer(self, text: str, field: DropInput | None, typed: Sequence[events.Key] = ()) -> None:
        from dfs_core.client.texts.pasted_invitation import is_recovery_sheet
        from dfs_tui.transfers.store_dialog import StoreDialog

        paths = await dropped_paths(self.bridge, text)
        if not paths:
            if field is not None:
                field.insert_pasted(text)
            elif _INVITATION.search(text):  # a secret, which the message below would quote
                self.app.setup.do_join_cluster(text)
            elif is_recovery_sheet(text):
                self.app.setup.do_restore_cluster()
            elif not self._filter_by(text, typed):
                self.show_message(
                    f"Not a file on this machine: {fmt.clip(fmt.printable(text.strip()), 60)}", Level.WARNING
                )
        elif isinstance(self.app.screen, StoreDialog):
            self.app.screen.add_paths(paths)
        elif len(self.app.screen_stack) > 1:
            self.show_message("Close this dialog first, then drop again.", Level.WARNING)
        else:
            await self.handle_drop(paths)

    def _filter_by(self, text: str, typed: Sequence[events.Key]) -> bool:
        """Treat a burst of keys that starts with `/` as a filter: open the filter field and replay the other keys.

        Returns False, without handling any key, if the text cannot be a filter.
        """
        one_line = len(text.rstrip("\r\n").splitlines()) == 1
        if not typed or text[0] != "/" or not one_line or not self.opens_field("slash"):
            return False
        if self._takes_text():  # without a text field, the keys would trigger key bindings
            self.app.key_queue.release(typed[1:])
        return True

    # -- instant uploads of small files

    async def handle_drop(self, paths: Sequence[str]) -> None:
        """Open the upload dialog for the dropped `paths`, or upload a single small file immediately if enabled."""
        self.app.status.notices.end()
        self.app.preferences.note_action()
        request = await self._instant_request(paths)
        if request is None:
            self.app.transfers.open_store(paths)
            return
        self._instant_keys = request.plan.keys
        self._instant_row = self.bridge.own_transfers.new_id()
        self._instant_upload = self.run(self._store(request, self._instant_row), "store", "transfers")
        key = fmt.clip_middle(fmt.printable(request.plan.name), 40, self.glyphs.ellipsis)
        self.show_message(f"Storing {key} now; {KEY_OF['undo']} undoes it (':drop ask' asks first)")

    async def _instant_request(self, paths: Sequence[str]) -> UploadRequest | None:
        """Return the request for an instant upload of `paths`, or None if the upload dialog is needed.

        The dialog is needed if instant uploads are off, and for several files, a large file or an existing key.
        """
        instant = self.app.preferences.saved_state.drop == "instant"
        if not instant or len(paths) != 1 or self.app.transfers.why_not_store():
            return None
        if await local_fs.is_directory(paths[0]):  # scanning a directory takes time, and the dialog shows that
            return None
        folder = self.app.folders.current
        preview = Preview(PlannedUpload(tuple(paths), folder))
        found = await self.bridge.result_or_error(self.bridge.own_transfers.preview(preview))
        if isinstance(found, str) or found.needs_dialog(self.app.transfers.room_for_files()):
            return None
        return UploadRequest(found.plan(), paths[0], folder)

    async def _store(self, request: UploadRequest, row: str) -> None:
        key, bridge = request.plan.name, self.bridge  # the user may switch clusters during the upload
        try:
            upload = UploadRunner(bridge.own_transfers, request, row)
            made = upload.tracker.new_versions  # filled while the upload runs
            try:
                await upload.run(pushes_undo=False)
            finally:
                # Even a cancelled upload may have stored the file. A finished one may have found it stored already.
                if key in made:
                    self._just_stored.add(key)
                    bridge.steps.record_upload(key, made)
            if made and key in self._pending_undo and bridge.steps.next_undo() == (key,):
                await bridge.steps.undo()
        finally:
            self._just_stored.discard(key)
            self._pending_undo.discard(key)

    @property
    def is_storing_instantly(self) -> bool:
        """Whether an upload is running that a dropped file started without a dialog."""
        return self._instant_upload is not None and self._instant_upload.is_running

    def undo_instant_upload(self) -> bool:
        """Undo a running upload that a dropped file started without a dialog. Returns False if there is none."""
        if self._instant_upload is None or not self._instant_upload.is_running:
            return False
        self.app.pump()
        if self._is_confirming():  # it may be too late to cancel, so undo the upload when it completes
            self._pending_undo |= self._instant_keys
            self.show_message("Too late to cancel: the file will be removed as soon as it is stored.")
        else:
            if not self.bridge.own_transfers.cancel(self._instant_row):  # it has no row yet
                self._instant_upload.cancel()
            self.show_message("The upload was cancelled before the file was stored.")
        return True

    def _is_confirming(self) -> bool:
        """Return whether the upload of a dropped file has sent all its bytes, so that it may be too late to cancel.

        Returns True while the screen is frozen, because the progress is not known then.
        """
        if self.bridge.frozen or self._instant_keys & self._just_stored:
            return True
        running = [transfer for transfer in self.bridge.transfers.values() if transfer.own and not transfer.ended]
        return any(
            transfer.keys == self._instant_keys and transfer.done_bytes >= transfer.size_bytes for transfer in running
        )

    def set_mode(self, wanted: str) -> None:
        """Set whether small dropped files need confirmation ("ask") or not ("instant"), and show the current mode.

        If `wanted` is empty, the mode is only shown.
        """
        if wanted and wanted not in DROP_MODES:
            self.show_message(f"Unknown drop mode '{wanted}': use {' or '.join(DROP_MODES)}.", Level.WARNING)
            return
        if wanted:
            self.app.preferences.change(drop=wanted)
        instant = self.app.preferences.saved_state.drop == "instant"
        small = f"A file of less than {fmt.size(INSTANT_BYTES_MAX)} with a new name"
        self.show_message(
            f"{small} is stored as soon as it is dropped; {KEY_OF['undo']} undoes it."
            if instant
            else "A dropped file is stored only after you confirm it."
        )


DROP_MODES = ("ask", "instant")
