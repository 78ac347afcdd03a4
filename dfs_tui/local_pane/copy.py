"""Copying what is marked or selected to the other side, with the work that stores and retrieves in other views, too.

Nothing is replaced without a question.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace
from textual.worker import Worker, WorkerCancelled, WorkerFailed

from dfs_core.client import IfExists
from dfs_core.client.filenames import file_name
from dfs_tui.cluster import local_fs
from dfs_tui.cluster.controller import Controller
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.types import Level
from dfs_tui.files.state import parent_of
from dfs_tui.keymap import MACHINE
from dfs_tui.transfers import scan
from dfs_tui.transfers.state import RetrieveRequested, StoreRequested
from dfs_tui.transfers.upload_plan import Conflict, plan
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

REPLACES = (("r", "replace", "Replace"), ("k", "keep", "Keep the old"), ("b", "both", "Keep both"))


class Copying(Controller):
    """The marked files and folders of the side with the focus, else the one under its cursor, go to the other side."""

    def do_store_these(self) -> None:
        if paths := self.app.sides.selected_paths():
            self.app.transfers.open_store(paths, self.bridge.folders.path)
        else:
            self.app.transfers.open_store()

    def do_across(self) -> None:
        if self.app.list_name == MACHINE:
            self._copy_to_store()
        else:
            self._copy_to_machine()

    def _copy_to_store(self) -> None:
        paths = self.app.sides.selected_paths()
        why_not = self.app.sides.why_no_folder() or self.app.transfers.why_not_store()
        if why_not or not paths:
            self.say(why_not or "There is no file to copy.", Level.WARNING)
        else:
            self.run(self._scan(self.bridge, paths, self.bridge.folders.path), "copy", "transfers")

    async def _scan(self, bridge: Bridge, paths: Sequence[str], folder: str) -> None:
        """Find out what would be stored, and ask if files of these names exist."""
        with self.app.sides.patiently(paths[0]):
            found = await bridge.answer(scan.scan(paths))
        if isinstance(found, str):
            self.say(found, Level.ERROR)
            return
        if not found.files and not found.skipped:
            self.say("There is no file to copy.", Level.WARNING)
            return
        there = bridge.keys.entries
        made = plan(found, folder, there)
        copies, free_bytes = self.app.transfers.free_space(folder)
        if made.problem or found.skipped or 0 <= free_bytes < made.size_bytes * copies:
            self.app.transfers.open_store(paths, folder)  # it says what is wrong
            return
        taken = [file.key for file in made.files if file.key in there]

        def store(choice: str) -> None:
            chosen = made
            if choice == "both":
                chosen = plan(found, folder, there, conflict=Conflict.RENAME)
            elif choice == "keep":
                chosen = made.only([file for file in made.files if file.key not in there])
            if chosen.files:
                origin = paths[0] if len(paths) == 1 else ""
                self.run(self._store(bridge, StoreRequested(chosen, origin, folder)), "copy")
            self.app.lists.unmark()

        about = "Only changed ones get a new version, and z takes that back."
        self._after_replacing(taken, "in the store", about, store)

    async def _store(self, bridge: Bridge, request: StoreRequested) -> None:
        there, keys = bridge.keys.entries, [file.key for file in request.plan.files]
        over = {key: there[key].version for key in keys if key in there}
        made: dict[str, int] = {}
        try:
            await bridge.own.store(request, made)
        finally:
            if made:
                bridge.steps.stored(fmt.listed(list(made), "files"), made, over)
        self.app.sides.compare_again()

    def _copy_to_machine(self) -> None:
        entries, into = self.app.keys.selected_entries(), self.app.sides.folder.path
        if not entries or not into:
            self.say("There is no file to copy.", Level.WARNING)
            return
        from dfs_tui.transfers.retrieve_dialog import (
            shared_folder,  # with its dialog, which is imported when one is opened
        )

        shared = shared_folder([entry.key for entry in entries])
        base = f"{into.rstrip('/')}/"
        wishes = [
            RetrieveRequested(entry.key, entry.size, base + parent_of(entry.key[len(shared) :]), base=base)
            for entry in entries
        ]
        names = [key[len(shared) :] for key in self.app.keys.selected()]
        paths = [str(Path(into, *map(file_name, name.split("/")))) for name in names]
        self.run(self._look_for(wishes, paths), "copy", "transfers")

    async def _look_for(self, wishes: Sequence[RetrieveRequested], paths: list[str]) -> None:
        """Ask if there are such files on this machine."""
        try:
            with self.app.sides.patiently(self.app.sides.folder.path):
                taken = await local_fs.existing(paths)
        except SourceError as error:
            self.say(str(error), Level.ERROR)
            return

        def retrieve(choice: str) -> None:
            # Nothing is replaced without the answer, also if a file appears meanwhile.
            how = {"replace": IfExists.REPLACE, "both": IfExists.NUMBER}.get(choice, IfExists.SKIP)
            begun = self.app.transfers.retrieve([replace(wish, if_exists=how) for wish in wishes])
            self.run(self._after(begun), "copied", "machine-copied")

        about = "Only changed ones are replaced. They are gone then, unless the store has them."
        self._after_replacing([fmt.tilde(path) for path in taken], "here", about, retrieve)

    async def _after(self, begun: Sequence[Worker[None]]) -> None:
        for task in begun:
            with contextlib.suppress(WorkerFailed, WorkerCancelled):
                await task.wait()
        self.app.sides.read_again()
        self.app.sides.compare_again()

    def _after_replacing(self, taken: Sequence[str], where: str, about: str, act: Callable[[str], None]) -> None:
        """Ask first if there are files of these names. `act` gets the answer."""
        if not taken:
            act("")
            return
        title = f"Replace this file {where}?" if len(taken) == 1 else f"Replace {fmt.count(len(taken))} files {where}?"
        text = [*self.app.keys.named(taken), "", about]
        answers = [(key, label, partial(act, choice)) for key, choice, label in REPLACES]
        self.confirm(title, text, *answers, danger=True)
