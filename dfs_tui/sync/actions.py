"""What is done with synchronised folders: answers, conflicts, pauses, and new ones."""

from __future__ import annotations

from collections.abc import Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from dfs_core.util.format import shell_word, tilde
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.controller import Answer, Controller
from dfs_tui.cluster.local_fs import list_folder
from dfs_tui.cluster.types import Level
from dfs_tui.sync import tasks
from dfs_tui.sync.state import Synced, wishes
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell

if TYPE_CHECKING:
    from dfs_core.client.sync_service.conflicts import Kept
    from dfs_tui.sync.view import SyncedPane

SHOWN_S, HIDDEN_S = 1.0, 30.0  # between two looks while the view is on screen, and otherwise


class SyncedFolders(Controller):
    """The list belongs to this machine: it is the same for all clusters."""

    def prepare(self) -> None:
        self._looked_at = -HIDDEN_S
        self._told: frozenset[str] = frozenset()  # folders of which was said that they wait

    @property
    def pane(self) -> SyncedPane:
        """The view."""
        from dfs_tui.sync.view import SyncedPane

        return self.app.main(SyncedPane, "#folders")

    def look_when_due(self) -> None:
        """Read the states, often while they are on screen."""
        if not self.app.is_drawn:
            return
        now, pause_s = self.bridge.now(), SHOWN_S if self.app.view_name == "folders" else HIDDEN_S
        if now >= self._looked_at + pause_s:
            self._looked_at = now
            self.run(self._look(), "folders", "synced", exclusive=True)

    async def _look(self) -> None:
        known = await self.bridge.answer(tasks.folders())
        if not self.app.is_drawn:
            return
        if known != self.pane.known:
            self.pane.known = known
            self.app.draw_soon()
        waiting = {one.folder.path for one in known if one.state.state == "waits"} if not isinstance(known, str) else ()
        for path in sorted(set(waiting) - self._told):
            self.bridge.note(Level.WARNING, f"{tilde(path)} waits for your answer: 8 shows it")
        self._told = frozenset(waiting)

    def _chosen(self) -> Synced | None:
        found = self.pane.selected
        if found is None:
            self.say("No folder is selected; A adds one.", Level.WARNING)
        return found

    # -- enter

    def open(self) -> None:
        """Go to what there is to do about a folder, or answer its question."""
        chosen = self.pane.selected
        if chosen is not None and chosen.state.questions:
            self._answer(chosen)
        elif self.pane.shown:
            self.pane.matters.focus()

    def choose(self, row: str) -> None:
        """Answer a question, or choose between two versions."""
        chosen, matter = self.pane.selected, self.pane.shown.get(row)
        if chosen is None or matter is None:
            return
        if matter.kind == "question":
            self._answer(chosen)
        elif matter.kind == "conflict":
            self.run(self._compare(matter.path), "conflict")
        else:
            self.say("There is nothing to decide about this one.")

    def _answer(self, one: Synced) -> None:
        if self.app.read_only:
            self.say("Answers are off with --read-only: leave (q) and open dfs-tui without it.", Level.WARNING)
            return
        text: list[str | Cell] = [f"{question.path}: {question.text}." for question in one.state.questions]
        answers: list[Answer] = []
        if wanted := wishes(one.state.questions):
            text += [(), f"D: they were deleted on purpose: {wanted}."]
            answers.append(("D", "Delete everywhere", lambda: self._do(tasks.wish(self.bridge, one, "remove"))))
        if one.folder.direction == "down" and wanted:
            text += [(), f"'dfs-core restore -r {shell_word(one.folder.key)}' brings them back to the store."]
        else:
            text += [(), "B: they were not: each side gets what it lacks."]
            answers.append(("B", "Bring back", lambda: self._do(tasks.wish(self.bridge, one, "keep"))))
        text += [(), "If a disk is missing, connect it: then nobody has to answer."]
        self.confirm("What happened to these files?", text, *answers, danger=True)

    async def _compare(self, copy: str) -> None:
        from dfs_tui.sync.view import ConflictDialog

        found = await self.bridge.answer(tasks.versions(copy))
        if isinstance(found, str):
            self.say(found, Level.WARNING)
            return
        self.show_dialog(ConflictDialog(*found, self.glyphs), partial(self._settle, copy))

    def _settle(self, copy: str, kept: str | None) -> None:
        if kept is not None and self.app.read_only:
            self.say("Choosing is off with --read-only: leave (q) and open dfs-tui without it.", Level.WARNING)
        elif kept is not None:
            self._do(tasks.settle(self.bridge, copy, cast("Kept", kept)))

    # -- keys

    def do_pause_folder(self) -> None:
        if (one := self._chosen()) is not None:
            self._do(tasks.pause(self.bridge, one))

    def do_run_folder(self) -> None:
        if (one := self._chosen()) is not None:
            self._do(tasks.wish(self.bridge, one, "run"))

    def do_remove_folder(self) -> None:
        if (one := self._chosen()) is None:
            return
        text = ["All its files stay, here and in the store. Changes no longer go from one side to the other."]
        title = f"Keep {tilde(one.folder.path)} the same no more?"
        self.confirm(title, text, ("R", "Remove from the list", lambda: self._do(tasks.remove(self.bridge, one))))

    def do_add_folder(self) -> None:
        from dfs_tui.widgets.path_dialogs import PlaceDialog

        clusters = self.app.clusters
        if clusters.place == DEMO:
            self.say("No folder is kept the same with the demo: it is deleted when you leave.", Level.WARNING)
            return
        cluster = fmt.clip_middle(fmt.printable(clusters.shown), 20, self.glyphs.ellipsis)

        def effect(typed: str) -> list[Cell]:
            return [
                cell(f"It is kept the same with the folder of its name in {cluster or 'the store'}.", "dim"),
                cell("'dfs-core folder add' takes another name, and excludes.", "dim"),
            ]

        def ending() -> list[Cell]:
            return [(), PlaceDialog.buttons([("enter", "Add"), ("tab", "complete"), ("esc", "Cancel")])]

        dialog = PlaceDialog("Keep a folder the same", "folder", "~/", list_folder, str, effect, ending, self.glyphs)
        self.ask(dialog, lambda path: self.run(self._add(path, clusters.place), "add folder"))

    async def _add(self, path: str, place: str) -> None:
        found = await self.bridge.answer(tasks.examined(path, place, self.app.clusters.operator_folder))
        if isinstance(found, str):
            self.bridge.note(Level.ERROR, found)
            return
        if not found.doubt:
            self._do(tasks.add(self.bridge, found))
            return
        text = [f"{found.doubt[:1].upper()}{found.doubt[1:]}."]
        self.confirm("Add it all the same?", text, ("A", "Add", lambda: self._do(tasks.add(self.bridge, found))))

    def _do(self, done: Coroutine[Any, Any, None]) -> None:
        async def then() -> None:
            await done
            self._looked_at = -HIDDEN_S

        self.run(then(), "folder")
