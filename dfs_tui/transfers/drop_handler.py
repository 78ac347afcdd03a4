"""Files dropped on the window. The terminal sends their names as one paste, as several, or as typed letters.

Typed letters pass a guard first, so that a dropped path never runs key bindings. A text counts as a drop if the files
exist. A filter that is typed over a slow connection may look like a path; if no such file exists, the filter opens with
it. The store dialog shows files before anything is read; with `:drop instant`, a small file is stored at once, and `z`
undoes that.
"""

from __future__ import annotations

import time
from collections.abc import Sequence

from textual import events
from textual.widgets import Input
from textual.worker import Worker

from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.state import Connection
from dfs_tui.cluster.types import Level
from dfs_tui.transfers import scan as scanning
from dfs_tui.transfers.drop_parser import BurstGuard, KeyDecision
from dfs_tui.transfers.state import StoreRequested
from dfs_tui.transfers.upload_plan import AT_ONCE_BYTES, Scan, at_once
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.fields import DropInput

INSTANT = frozenset("jk:@1234567tbw")  # the usual keys of the cursor, the command line and the views
FIELD_KEYS = ("colon", "slash")  # these open a text field, and the letters after them belong to it
PASTE_S = 0.08  # several dropped files may arrive as several pastes within this time


class Drops(Controller):
    """Recognises dropped files and stores them."""

    def prepare(self) -> None:
        self._guard: BurstGuard[events.Key] = BurstGuard(instant=INSTANT)
        self._pasted: list[str] = []
        self._at_once: Worker[None] | None = None  # the last store, which may have ended
        self._at_once_keys: frozenset[str] = frozenset()
        self._taken_back: set[str] = set()  # keys to remove as soon as they are stored
        self._arrived: set[str] = set()  # keys that are stored and cannot be undone yet

    async def take_key(self, event: events.Key) -> bool:
        """Let the guard decide about a key. False: handle it as usual."""
        if self._takes_text():
            await self._carry_out(self._guard.settle())
            return False
        self._guard.instant = INSTANT if self._is_harmless(event.key) else frozenset()
        # Use the time when the key arrived, not when it is handled: a busy program must not split a burst.
        for decision in self._guard.key(event, event.character, event.time):
            await self._carry_out(decision)
        if self._guard.holding:
            self._look_when_due()
        return True

    def _is_harmless(self, key: str) -> bool:
        """Does this key at most open a view or the command line? In a dialog, it could be the answer."""
        if len(self.app.screen_stack) > 1 or not self.app.is_drawn:
            return False
        action = self.app.settings.table.action_for(key, self.app.keys_view)
        return action is None or action.id == "command" or action.id.startswith("view_")

    def _takes_text(self) -> bool:
        """Does a text field have the focus?"""
        return isinstance(self.app.focused, Input) or (
            isinstance(self.app.screen, Dialog) and self.app.screen.takes_text
        )

    def _opens_field(self, key: str) -> bool:
        """If this key opens a text field, open it now, because the next letters belong to it."""
        if key not in FIELD_KEYS or self._takes_text():
            return False
        if isinstance(self.app.screen, Dialog):
            return self.app.screen.opens_field(key)
        self.app.action_press(key)
        return True

    def _look_when_due(self) -> None:
        self.app.set_timer(max(self._guard.due - time.monotonic(), 0.0) + 0.001, self._settle_when_due)

    async def _settle_when_due(self) -> None:
        if self.app.message_queue_size:  # more of the burst may be waiting
            self._look_when_due()
        elif time.monotonic() >= self._guard.due:
            await self.settle_keys()

    async def settle_keys(self) -> None:
        """Decide now about the keys that the guard holds back."""
        await self._carry_out(self._guard.settle())

    async def _carry_out(self, decision: KeyDecision[events.Key]) -> None:
        for key in decision.keys:
            if not self._opens_field(key.key):
                await self.app.handle_key(key)
        if decision.pasted:  # at once: the next key may belong to the filter that this opens
            self.run(self._offer(decision.pasted, None, decision.typed), "drop", "drop")

    def take_paste(self, text: str) -> None:
        """Take a paste that no field wanted."""
        self._pasted.append(text)
        self.app.set_timer(PASTE_S, self._take_pasted)

    def _take_pasted(self) -> None:
        """Treat all pastes within a moment as one drop."""
        text, self._pasted = "\n".join(self._pasted), []
        if text:
            self.take_text(text, None)

    def take_text(self, text: str, field: DropInput | None) -> None:
        """Store the files that a text names. If it names none, insert it into the field it was pasted into."""
        self.run(self._offer(text, field), "drop", "drop")

    async def _offer(self, text: str, field: DropInput | None, typed: Sequence[events.Key] = ()) -> None:
        from dfs_tui.transfers.store_dialog import StoreDialog

        paths = await self.bridge.own.dropped_paths(text)
        if not paths:
            if field is not None:
                field.take_text(text)
            elif not await self._filter_by(text, typed):
                self.say(f"Not a file on this machine: {fmt.clip(fmt.printable(text.strip()), 60)}", Level.WARNING)
        elif isinstance(self.app.screen, StoreDialog):
            self.app.screen.add_paths(paths)
        elif len(self.app.screen_stack) > 1:
            self.say("Close this dialog first, then drop again.", Level.WARNING)
        else:
            await self.take_dropped(paths)

    async def _filter_by(self, text: str, typed: Sequence[events.Key]) -> bool:
        """Open the filter with `/` and what was typed after it. False: it is no filter, and no key was handled."""
        one_line = len(text.rstrip("\r\n").splitlines()) == 1
        if not typed or text[0] != "/" or not one_line or not self._opens_field("slash"):
            return False
        if self._takes_text():  # else the letters would be commands
            for key in typed[1:]:
                await self.app.handle_key(key)
        return True

    # -- storing a small file at once

    async def take_dropped(self, paths: Sequence[str]) -> None:
        """Open the store dialog with these files, or store a small one at once."""
        request = await self._without_asking(paths)
        if request is None:
            self.app.transfers.open_store(paths)
            return
        self._at_once_keys = frozenset(file.key for file in request.plan.files)
        self._at_once = self.run(self._store(request), "store", "transfers")
        key = fmt.clip_middle(fmt.printable(request.plan.name), 40, self.glyphs.ellipsis)
        self.say(f"Storing {key} at once; z undoes it (:drop ask asks first)")

    async def _without_asking(self, paths: Sequence[str]) -> StoreRequested | None:
        """What to store at once. None if the user must decide: several files, a large one, or an existing key."""
        live = self.bridge.picture(self.glyphs).view.connection is Connection.LIVE
        instant = self.app.preferences.remembered.drop == "instant"
        if not instant or len(paths) != 1 or not live or not self.app.offers("store"):
            return None
        if await local_fs.is_folder(paths[0]):  # the dialog shows the progress of reading a folder
            return None
        scan = await self.bridge.answer(scanning.scan(paths))
        if not isinstance(scan, Scan) or self.bridge.keys.loading:
            return None
        folder = self.app.folders.here
        made = at_once(scan, folder, self.bridge.keys.entries, *self.app.transfers.free_space(folder))
        return StoreRequested(made, paths[0], folder) if made is not None else None

    async def _store(self, request: StoreRequested) -> None:
        key, bridge = request.plan.name, self.bridge  # another cluster may be on screen when it is stored
        try:
            made: dict[str, int] = {}
            if not await bridge.own.store(request, made) or key not in made:  # somebody has stored the same meanwhile
                return
            self._arrived.add(key)
            bridge.steps.stored(key, made)
            if key in self._taken_back and bridge.steps.next_undo() == (key,):
                await bridge.steps.undo()
        finally:
            self._arrived.discard(key)
            self._taken_back.discard(key)

    def take_back(self) -> bool:
        """Undo a running store at once. False: there is none."""
        if self._at_once is None or not self._at_once.is_running:
            return False
        self.app.pump()
        if self._is_confirming():  # cancelling now could come too late
            self._taken_back |= self._at_once_keys
            self.say("All bytes are sent; the file is removed as soon as it is stored.")
        else:
            self._at_once.cancel()
            self.say("Cancelled before it was stored.")
        return True

    def _is_confirming(self) -> bool:
        """Are all bytes sent? Assume so while the picture is frozen."""
        if self.bridge.frozen or self._at_once_keys & self._arrived:
            return True
        begun = [transfer for transfer in self.bridge.transfers.values() if transfer.own and not transfer.ended]
        return any(
            transfer.keys == self._at_once_keys and transfer.done_bytes >= transfer.size_bytes for transfer in begun
        )

    def set_mode(self, wanted: str) -> None:
        """Choose what happens to small dropped files, or show the current choice."""
        if wanted and wanted not in DROPS:
            self.say(f"A dropped file is stored with drop {' or drop '.join(DROPS)}; not '{wanted}'.", Level.WARNING)
            return
        if wanted:
            self.app.preferences.change(drop=wanted)
        instant = self.app.preferences.remembered.drop == "instant"
        small = f"A file of less than {fmt.size(AT_ONCE_BYTES)} with a new key"
        self.say(f"{small} is stored at once when dropped; z undoes it." if instant else "Every drop asks first.")


DROPS = ("ask", "instant")
