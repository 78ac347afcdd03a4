"""Keys and their versions: details, locations, history, removing and undoing.

The key under the cursor is inspected while its detail is on screen, once the cursor rests and every few seconds. While
keys are filtered by node (`node:n3`), the nodes are asked where the keys are.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from textual.geometry import Size
from textual.timer import Timer

from dfs_core.client import KeyDetail, KeyEntry
from dfs_core.client.filenames import is_folder_key
from dfs_core.util.format import shell_word
from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.state import node_names
from dfs_tui.cluster.types import Level, filled
from dfs_tui.files.folders import PARENT
from dfs_tui.files.state import ASKED_MAX, leaf_of, parent_of
from dfs_tui.files.versions import comparison_lines
from dfs_tui.files.view import KeysPane
from dfs_tui.widgets import filter as filters
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_tui.files.preview_dialog import Read
    from dfs_tui.files.undo import Step
    from dfs_tui.files.versions_dialog import VersionRequest

LOOKED_UP_MAX = 256  # keys whose versions are asked for before a deletion; for more, those in the list are used
KEYS_NAMED = 6  # in a question; more are only counted
REST_S = 0.12  # how long the cursor must stay before its key is inspected
AGAIN_S = 5.0
SEEN_TEXT_BYTES, SEEN_BYTES_MAX = 16 << 10, 8 << 20  # read for the detail; `i` reads more
AT_ONCE = 4  # keys whose locations are asked for at the same time


class Keys(Controller):
    """Actions apply to the marked keys, else to the one under the cursor. Keys are passed by name, so a moving list
    does no harm.
    """

    def prepare(self) -> None:
        self._asked_key = ""
        self._asked_at = 0.0
        self._seen_size = Size()
        self._looking: tuple[str, int, Size] | None = None  # the key, its version and the size of what shows it
        self._resting: Timer | None = None
        self._learned = False  # locations arrived since the last filtering

    @property
    def pane(self) -> KeysPane:
        return self.app.main(KeysPane, "#keys")

    def _selected_rows(self) -> list[str]:
        """The marked rows, sorted, else the one under the cursor. Folders have a slash at the end."""
        row = self.pane.table.cursor_id
        return sorted(self.bridge.marks.marked - {PARENT}) or ([row] if row not in ("", PARENT) else [])

    def selected(self) -> list[str]:
        """The selected keys, with all keys below selected folders."""
        return self.pane.keys_of(self._selected_rows(), self.bridge.listed)

    def selected_entries(self) -> list[KeyEntry]:
        """The selected keys and folders. A folder's entry has its total size, and no version."""
        index, found = self.bridge.listed, []
        for row in self._selected_rows():
            if row in index.entries:
                found.append(index.entries[row])
            elif keys := index.below(row) if row.endswith("/") else []:
                found.append(filled(KeyEntry, key=row, size=sum(index.entries[key].size for key in keys)))
        folders = tuple(entry.key for entry in found if entry.key.endswith("/"))
        return [entry for entry in found if not entry.key.startswith(folders) or entry.key in folders]

    def do_remove(self) -> None:
        keys = self.selected()
        if self.bridge.past is not None:
            self.say("The past cannot be changed: esc shows the current keys.", Level.WARNING)
        elif keys:
            self.ask_remove(keys, [entry.key for entry in self.selected_entries() if entry.key.endswith("/")])
        else:
            self.say("There is no key to delete.", Level.WARNING)

    def do_verify(self) -> None:
        keys = self.selected()
        if not keys:
            self.say("There is no key to verify.", Level.WARNING)
            return
        self.run(self.bridge.files.verify(keys), "verify")
        self.app.lists.unmark()

    def ask_remove(self, keys: Sequence[str], folders: Sequence[str] = (), again: Step | None = None) -> None:
        """Ask before removing keys, or doing a removal `again`. Those in `folders` are not named one by one."""
        named = [*folders, *(key for key in keys if not key.startswith(tuple(folders)))]
        entries = [self.bridge.keys.entries[key] for key in keys if key in self.bridge.keys.entries]
        size_bytes = sum(entry.size for entry in entries)
        its = "Its older versions stay in its history" if len(keys) == 1 else "Their versions stay in their histories"
        text = [*self.named(named), "", f"{its}; z restores {'it' if len(keys) == 1 else 'them'}."]
        title = "Delete this key?" if len(keys) == 1 else f"Delete {len(keys)} keys ({fmt.size(size_bytes)})?"

        def remove() -> None:
            bridge = self.bridge
            seen: dict[str, int] = {}  # what was stored while the question was open is deleted, too, and z restores it
            if len(keys) > LOOKED_UP_MAX:
                seen = {key: bridge.keys.entries[key].version for key in keys if key in bridge.keys.entries}
            self.run(
                bridge.steps.redo(again) if again is not None else bridge.files.remove(keys, folders, seen), "remove"
            )
            self.app.lists.unmark()

        self.confirm(title, text, ("d", "Delete", remove), danger=True)

    # -- the key under the cursor

    def inspect_soon(self) -> None:
        """Inspect the key under the cursor once the cursor rests."""
        if self._resting is not None:
            self._resting.stop()
        self._resting = self.app.set_timer(REST_S, self._cursor_rests)

    def _cursor_rests(self) -> None:
        self._resting = None
        if self.app.is_drawn and self.app.view_name == "keys":
            self.inspect_when_due()
            self.pane.show_detail(self.bridge.picture(self.glyphs))

    def inspect_when_due(self) -> None:
        """Ask for details of the key under the cursor if it rests, and they are on screen and old."""
        if (
            self._resting is not None
            or not self.app.is_drawn
            or self.app.view_name != "keys"
            or not self.pane.detail.display
        ):
            return
        key = self.pane.table.cursor_id
        if key not in self.bridge.listed.entries:
            return
        facts = self.bridge.facts
        version = facts.entry.version if isinstance(facts, KeyDetail) and facts.entry.key == key else 0
        moved = version not in (0, self.bridge.listed.entries[key].version)
        size = self.pane.detail.size
        seen = key == self._asked_key and not moved and size == self._seen_size
        if seen and self.bridge.now() - self._asked_at < AGAIN_S:
            return
        if not seen:
            self.bridge.looked = self._looking = None
        if key != self._asked_key:
            self.bridge.facts = None
        self._seen_size = size
        self._asked_key, self._asked_at = key, self.bridge.now()
        then = self.bridge.listed.entries[key].version if self.bridge.past is not None else 0
        self.run(self._inspect(key, then), "inspect", "inspect", exclusive=True)

    async def _inspect(self, key: str, version: int) -> None:
        bridge = self.bridge
        found = await bridge.files.inspect(key, version)
        if bridge is not self.bridge:  # another cluster may have a key of the same name
            return
        self._learn_place(found)
        if key == self._asked_key:
            self.bridge.facts = found
            self._show_detail()
        if isinstance(found, KeyDetail) and self._looking != (
            at := (found.entry.key, found.entry.version, self._seen_size)
        ):
            self._looking = at
            self.run(self._look(found.entry), "look", "look", exclusive=True)

    async def _look(self, entry: KeyEntry) -> None:
        """Look into the file, which may take longer than the next inspection."""
        bridge, (width, height) = self.bridge, self._seen_size
        looked = await bridge.files.look(entry, width, height // 2, SEEN_TEXT_BYTES, SEEN_BYTES_MAX)
        if bridge is self.bridge and entry.key == self._asked_key:
            bridge.looked = looked
            if isinstance(looked, str):  # the node may come back
                self._looking = None
            self._show_detail()

    def _show_detail(self) -> None:
        if self.app.is_drawn:
            self.pane.show_detail(self.bridge.picture(self.glyphs))

    # -- where keys are

    def settle_places(self) -> None:
        """Filter again if new locations arrived."""
        if self._learned:
            self._learned = False
            self.bridge.keys.settle(self.bridge.wall())

    def show(self, text: str) -> None:
        """Filter the keys by this line. If it filters by node, ask the nodes where the keys are."""
        self.bridge.listed.show(filters.parse(text), self.bridge.wall())
        if self.bridge.keys.filter.nodes:
            self.run(self._ask_places(), "places", "places", exclusive=True)

    async def _ask_places(self) -> None:
        """Ask about the first keys that match the rest of the filter. The others count as unknown."""
        bridge = self.bridge
        asked = iter(bridge.keys.unplaced[:ASKED_MAX])

        async def ask() -> None:
            for key in asked:
                found = await bridge.files.inspect(key)
                if bridge is not self.bridge or not bridge.keys.filter.nodes:  # the cluster or the filter has changed
                    return
                self._learn_place(found)

        await asyncio.gather(*(ask() for _ in range(AT_ONCE)))

    def _learn_place(self, found: KeyDetail | str) -> None:
        """Remember which nodes have copies of a key."""
        if isinstance(found, str):
            return
        names = node_names(self.bridge.view)
        nodes = [node for node, held in found.holders.items() if held]
        told = [*nodes, *(names[node] for node in nodes if node in names)]
        if self.bridge.keys.place(found.entry.key, found.entry.version, told):
            self._learned = True
            self.app.draw_soon()

    # -- contents

    def do_look(self) -> None:
        entry = self.bridge.listed.entries.get(self.pane.table.cursor_id)
        if entry is None:
            self.say("There is no file to look into.", Level.WARNING)
            return
        from dfs_tui.files.preview_dialog import LookDialog

        self.show_dialog(LookDialog(entry.key, partial(self.bridge.files.look, entry), self.glyphs, self._look_beside))

    def _look_beside(self, step: int) -> tuple[str, Read] | None:
        """Look into the next file in the list (step 1) or the previous one (-1)."""
        entry = self.bridge.listed.entries.get(self.pane.table.step_to_file(step))
        return None if entry is None else (entry.key, partial(self.bridge.files.look, entry))

    # -- links

    def do_share(self) -> None:
        key = self.pane.table.cursor_id
        if key in self.bridge.listed.entries:
            self.run(self._share(key), "share")
        else:
            self.say("There is no file to share.", Level.WARNING)

    async def _share(self, key: str) -> None:
        if link := await self.bridge.files.share(key):
            self.app.lists.copied(link)

    def do_open_key(self) -> None:
        row = self.pane.table.cursor_id
        entry = self.bridge.listed.entries.get(row)
        if row.endswith("/"):  # as in vi, and as enter does
            self.app.folders.open(row)
        elif row == PARENT:
            self.app.folders.leave()
        elif why_not := self.app.transfers.why_not_open():
            self.say(why_not, Level.WARNING)
        elif entry is None:
            self.say("There is no file to open.", Level.WARNING)
        else:
            self.run(self.app.transfers.open_key(entry), "open")

    # -- other names

    def do_rename(self) -> None:
        self._ask_name("mv")

    def do_duplicate(self) -> None:
        self._ask_name("cp")

    def _ask_name(self, verb: str) -> None:
        """Open the command line with the present name as the new one, or with the folder for several."""
        rows = self._selected_rows()
        if len(rows) == 1:
            name = shell_word(rows[0])
            self.app.commands.begin(f"{verb} {name} to {name}")
        elif rows:
            self.app.commands.begin(f"{verb} to {shell_word(parent_of(rows[0]) or '/')}")
        else:
            self.say("There is no key to name.", Level.WARNING)

    def transfer_to(self, target: str, *, moves: bool) -> None:
        """Give the selected keys and folders another name, or with a slash at its end another folder."""
        rows = self._selected_rows()
        named: dict[str, str] = {}  # the new names, and who gets them
        for row in rows:
            goes = target.endswith("/") and target != row and (len(rows) > 1 or not row.endswith("/") or target == "/")
            named[(f"{target}{leaf_of(row)}" if goes else target.rstrip("/")).lstrip("/")] = row
        if self.bridge.past is not None:
            self.say("The past cannot be changed: esc shows the current keys.", Level.WARNING)
        elif len(rows) > 1 and not target.endswith("/"):
            self.say("Several keys need a folder: a name with a slash at its end.", Level.WARNING)
        elif len(named) < len(rows):
            self.say("Some of them have the same name, and one would replace the other there.", Level.WARNING)
        else:
            of_rows = {new: (row, self.pane.keys_of([row], self.bridge.listed)) for new, row in named.items()}
            targets = [
                f"{new}/{key.removeprefix(row)}" if row.endswith("/") else new
                for new, (row, keys) in of_rows.items()
                for key in keys
            ]

            def transfer() -> None:
                self.run(self.bridge.files.transfer_keys(of_rows, moves=moves), "rename")
                self.app.lists.unmark()

            self._after_replacing([target for target in targets if target in self.bridge.keys.entries], transfer)

    def _after_replacing(self, taken: Sequence[str], act: Callable[[], None]) -> None:
        """Ask first if other files have these names."""
        if not taken:
            act()
            return
        title = "Replace this file?" if len(taken) == 1 else f"Replace {len(taken)} files?"
        its = "It stays in its history" if len(taken) == 1 else "They stay in their histories"
        text = [*self.named(taken), "", f"{its}; z brings {'it' if len(taken) == 1 else 'them'} back."]
        self.confirm(title, text, ("r", "Replace", act), danger=True)

    # -- copies

    def do_copies(self) -> None:
        """Open the command line for the number that the folder or file under the cursor is to have."""
        row = self.pane.table.cursor_id
        if self.bridge.past is not None:
            self.say("The past cannot be changed: esc shows the current keys.", Level.WARNING)
        elif row in ("", PARENT):
            self.say("There is no folder or file here.", Level.WARNING)
        else:
            self.app.commands.begin(f"copies {shell_word(row)} ")

    async def choose_copies(self, path: str, copies: int) -> None:
        """Give a folder or key a number of copies (0: that of the folder above), after saying what it means."""
        bridge = self.bridge
        effect = await bridge.files.change_of_copies(path, copies)
        if effect is None:
            return
        if not effect:
            await bridge.files.set_copies(path, copies)
            return
        change = ("c", "Change them", lambda: self.run(bridge.files.set_copies(path, copies), "copies"))
        self.confirm("Change the copies?", [effect], change)

    # -- bringing back

    def do_restore(self) -> None:
        """Bring back the selected files and folders of the past, or deleted ones."""
        past, keys = self.bridge.past, self.selected()
        if past is None or not keys:
            self.say("There is no file to restore.", Level.WARNING)
            return
        folders = [row for row in self._selected_rows() if row.endswith("/")]
        now, then = self.bridge.keys.entries, past.keys.entries

        def restore() -> None:
            self.run(self.bridge.files.bring_back(keys, folders, past), "restore")
            self.app.lists.unmark()

        self._after_replacing([key for key in keys if key in now and now[key].version != then[key].version], restore)

    def named(self, keys: Sequence[str]) -> list[str]:
        """Lines of a question: the first keys, and how many more there are."""
        shown = [fmt.clip_middle(fmt.printable(key), 66, self.glyphs.ellipsis) for key in keys[:KEYS_NAMED]]
        return [*shown, f"and {len(keys) - KEYS_NAMED} more"] if len(keys) > KEYS_NAMED else shown

    # -- versions

    def do_history(self) -> None:
        key = self.pane.table.cursor_id
        if key in self.bridge.listed.entries:
            self.show_history(key)
        elif not self.app.folders.leave():  # as in vi: only files have a history
            self.say("There is no file here that has a history.", Level.WARNING)

    def show_history(self, key: str, chosen: int = 0) -> None:
        """Show the versions of a key, which may be removed, with the cursor on the `chosen` one."""
        self.run(self._history(key, chosen), "history")

    async def _history(self, key: str, chosen: int) -> None:
        versions = await self.bridge.files.history(key)
        if isinstance(versions, str):
            self.say(f"No history: {versions}", Level.ERROR)
            return
        from dfs_tui.files.versions_dialog import VersionsDialog  # dialogs are imported when one is opened

        dialog = VersionsDialog(key, versions, node_names(self.bridge.view), self.glyphs, chosen=chosen)
        self.ask(dialog, lambda request: self._after_versions(key, request))

    def _after_versions(self, key: str, request: VersionRequest) -> None:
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
            self.say(f"Not compared: {found}", Level.ERROR)
            return
        title = f"{key}: {fmt.when(old.stored_ms / 1000)} and {fmt.when(new.stored_ms / 1000)}"
        dialog = TextDialog(title, comparison_lines(found, self.glyphs.into), self.glyphs)
        self.show_dialog(dialog, lambda _: self.show_history(key, chosen.version))

    def _ask_restore(self, key: str, version: KeyEntry) -> None:
        text = [
            f"{fmt.clip_middle(fmt.printable(key), 66, self.glyphs.ellipsis)}",
            "",
            f"The version of {fmt.when(version.stored_ms / 1000)} ({fmt.size(version.size)}) becomes the "
            "current one, as a new version. What it replaces stays in the history.",
        ]
        restore = ("R", "Restore it", lambda: self.run(self.bridge.files.restore(key, version.version), "restore"))
        self.confirm("Restore this version?", text, restore)

    def _retrieve_version(self, key: str, version: KeyEntry) -> None:
        stem, dot, suffix = key.rpartition("/")[2].rpartition(".")
        name = f"{stem}.{version.version}.{suffix}" if dot and stem else f"{suffix}.{version.version}"
        self.app.transfers.ask_place([version], self.app.transfers.downloads, name=name)

    def do_undo(self) -> None:
        if self.app.drops.take_back():
            return
        if self.bridge.steps.changing:
            self.say(self.bridge.steps.changing, Level.WARNING)
        elif self.bridge.steps.next_undo():
            self.run(self.bridge.steps.undo(), "undo")
        else:
            self.say("There is nothing to undo; h shows a key's history.", Level.WARNING)

    def do_redo(self) -> None:
        step = self.bridge.steps.next_redo()
        if self.bridge.steps.changing:
            self.say(self.bridge.steps.changing, Level.WARNING)
        elif step is None:
            self.say("There is nothing to redo.", Level.WARNING)
        elif step.only_made:  # so this removes keys
            self.ask_remove([key for key in step.keys if not is_folder_key(key)], again=step)
        else:
            self.run(self.bridge.steps.redo(step), "redo")
