"""Actions on synced folders: add, pause and remove them, confirm mass deletions, and resolve conflicts."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from dfs_core.client.sync_service.config import NodeTarget, SyncedFolder
from dfs_core.problems.cluster_kinds import FOLDER_WAITING
from dfs_core.problems.problem import Problem
from dfs_core.problems.released_texts import decode_sync_text
from dfs_core.util.format import shell_line, short_id, tilde
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.files.state import parent_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import node_rows
from dfs_tui.sync import tasks
from dfs_tui.sync.advice import is_left_behind
from dfs_tui.sync.questions import prompt_for
from dfs_tui.sync.state import FolderChoices, FolderWithState, attention_count
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell
from dfs_tui.widgets.confirm_dialogs import ask_text
from dfs_tui.widgets.path_completion import split
from dfs_tui.widgets.text_lines import Tabs

if TYPE_CHECKING:
    from textual.worker import Worker

    from dfs_core.client.sync_service.conflicts import ConflictChoice
    from dfs_tui.sync.view import SyncedPane

# The polling interval while the view is shown, while only its tab is, and on a machine without synced folders.
SHOWN_S, TAB_S, HIDDEN_S = 1.0, 5.0, 30.0


def _states(known: Sequence[FolderWithState] | str | None) -> set[tuple[str, str]]:
    """Return the path and state of the folders that are a problem of this machine."""
    folders = () if known is None or isinstance(known, str) else known
    return {(one.folder.path, one.state.state) for one in folders if one.state.state in ("waits", "trouble", "stopped")}


class SyncedFolders(Controller):
    """The controller of the Sync view. The list of folders belongs to this machine, whichever cluster is shown."""

    def prepare(self) -> None:
        self._polled_at = -HIDDEN_S
        self._polling: Worker[None] | None = None
        self._has_folders = False
        self._reported_waiting: frozenset[str] = frozenset()  # folders already reported as waiting for a confirmation

    @property
    def pane(self) -> SyncedPane:
        from dfs_tui.sync.view import SyncedPane

        return self.app.main_widget(SyncedPane, "#folders")

    def poll_when_due(self) -> None:
        """Reload the folders' status if the polling interval has passed, which is shorter while the view is shown."""
        if self._polling is not None and not self._polling.is_finished:
            return  # on a slow disk, each read would otherwise cancel the one before it, and none would end
        hidden_s = TAB_S if self._has_folders else HIDDEN_S
        now, pause_s = self.bridge.now(), SHOWN_S if self.app.view_name == "folders" else hidden_s
        if now >= self._polled_at + pause_s:
            self._polled_at = now
            self._polling = self.run(self._poll(), "folders", "synced")

    async def _poll(self) -> None:
        known = await self.bridge.result_or_error(tasks.folders())
        if not self.app.is_drawn:
            return
        if known != self.pane.known:
            if _states(known) != _states(self.pane.known):
                self.app.machine_check.check_soon()
            self.pane.known = known
            self.app.draw_soon()
        folders = () if isinstance(known, str) else known
        self._has_folders = bool(folders)
        undecided = sum(map(attention_count, folders))
        mark = f"{self.glyphs.attention}{undecided if undecided < 10 else '+'}"  # two cells fit into 80 columns
        self.app.main_widget(Tabs, "#tabs").set_marks({"folders": mark} if undecided else {})
        waiting = {one.folder.path for one in folders if one.state.state == "waits"}
        for path in sorted(waiting - self._reported_waiting):
            self.bridge.note(
                Level.WARNING, f"{tilde(path)} needs your confirmation to sync: press {KEY_OF['view_folders']} (Sync)"
            )
        self._reported_waiting = frozenset(waiting)

    def _chosen(self) -> FolderWithState | None:
        found = self.pane.selected
        if found is None:
            self.show_message(f"No folder is selected; {KEY_OF['add_folder']} adds one.", Level.WARNING)
        return found

    def has_stopped_folder(self, problem: Problem) -> bool:
        """Return whether the folder that the cluster reports in `problem` is in the list of this user."""
        known = self.pane.known
        folders = () if known is None or isinstance(known, str) else known
        nodes = [row for row in node_rows(self.bridge.view) if short_id(row.node) in problem.nodes]
        may_be_here = any(map(self.app.terminal.is_here, nodes)) if nodes else self.app.terminal.is_remote
        if problem.nodes and not may_be_here:
            return False
        if problem.kind == FOLDER_WAITING.name:
            return any(one.state.questions for one in folders)
        return any(one.folder.path == problem.subject and one.state.state != "same" for one in folders)

    def show_all_machines(self, problem: Problem | None = None) -> None:
        from dfs_tui.sync.all_machines_dialog import AllMachinesDialog

        self.show_dialog(AllMachinesDialog(self, problem))

    def do_all_machines(self) -> None:
        self.show_all_machines()

    # -- the enter key

    def open(self) -> None:
        """Handle enter on a folder: open its pending confirmation if it has one, or else focus its list of issues."""
        chosen = self.pane.selected
        if chosen is not None and chosen.state.questions:
            self._ask_confirmation(chosen)
        elif chosen is not None and is_left_behind(chosen.state.problem):
            self.app.perform("take_along")
        elif self.pane.shown:
            self.pane.issues.focus()

    def choose(self, row: str) -> None:
        """Handle enter on an issue: ask the user to confirm a mass deletion, or to choose a version of a conflict."""
        chosen, issue = self.pane.selected, self.pane.shown.get(row)
        if chosen is None or issue is None:
            return
        if issue.kind == "question":
            self._ask_confirmation(chosen)
        elif issue.kind == "conflict":
            self.run(self._compare(issue.path, only_downloads=chosen.folder.direction == "down"), "conflict")
        elif is_left_behind(chosen.state.problem):
            self.app.perform("take_along")
        else:
            self.show_message("This entry needs no decision.")

    def _ask_confirmation(self, one: FolderWithState) -> None:
        if self.app.read_only:
            self.show_message(
                "Cannot answer a folder's question with --read-only: restart dfs-tui without it.", Level.WARNING
            )
            return
        prompt = prompt_for(one)
        text: list[str | Cell] = [
            f"{question.path}: {decode_sync_text(question.text).problem}." for question in one.state.questions
        ]
        for paragraph in prompt.paragraphs:
            text += [(), paragraph]
        answers = [Answer(label, partial(self._answer, one, request)) for label, request in prompt.choices]
        self.confirm(prompt.title, text, *answers, danger=True)

    def _answer(self, one: FolderWithState, request: str) -> None:
        if request == "move":
            self._ask_new_path(one.folder)
        elif request == "restore":
            self._show_deleted(one.folder)
        else:
            self._run_and_poll(tasks.send_request(self.bridge, one, request))

    def _show_deleted(self, folder: SyncedFolder) -> None:
        report = self.bridge.view.reference
        if report is not None and folder.cluster not in ("", report.cluster):
            self.show_message(
                f"{folder.key}/ is in another cluster: press {KEY_OF['view_clusters']} to switch to it.", Level.WARNING
            )
            return
        self.app.enter("keys")
        self.app.folders.show_deleted(parent_of(folder.key), f"{folder.key}/")

    async def _compare(self, copy: str, *, only_downloads: bool) -> None:
        from dfs_tui.sync.view import ConflictDialog

        found = await self.bridge.result_or_error(tasks.versions(copy))
        if isinstance(found, str):
            self.show_message(found, Level.WARNING)
            return
        self.show_dialog(
            ConflictDialog(*found, self.glyphs, only_downloads=only_downloads), partial(self._resolve, copy)
        )

    def _resolve(self, copy: str, choice: str | None) -> None:
        if choice is not None and self.app.read_only:
            self.show_message("Cannot resolve conflicts with --read-only: restart dfs-tui without it.", Level.WARNING)
        elif choice is not None:
            self._run_and_poll(tasks.resolve(self.bridge, copy, cast("ConflictChoice", choice)))

    # -- key bindings

    def can_pause_folder(self) -> bool:
        return self.pane.selected is not None

    can_run_folder = can_remove_folder = can_exclude_from_folder = can_move_folder = can_pause_folder

    def label_pause_folder(self) -> str:
        one = self.pane.selected
        return "Resume" if one is not None and one.state.state == "paused" else ""

    def do_pause_folder(self) -> None:
        if (one := self._chosen()) is not None:
            self._run_and_poll(tasks.pause(self.bridge, one))

    def do_run_folder(self) -> None:
        if (one := self._chosen()) is not None:
            self._run_and_poll(tasks.send_request(self.bridge, one, "run"))

    def do_remove_folder(self) -> None:
        if (one := self._chosen()) is None:
            return
        text = ["All its files are kept, here and in the cluster. Changes are no longer synced."]
        title = f"Stop syncing {tilde(one.folder.path)}?"
        self.confirm(title, text, Answer("Stop syncing", lambda: self._run_and_poll(tasks.remove(self.bridge, one))))

    def do_move_folder(self) -> None:
        if (one := self._chosen()) is not None:
            self._ask_new_path(one.folder)

    def _ask_new_path(self, folder: SyncedFolder) -> None:
        about = "The sync continues there, with the same options. No file is moved."
        self.app.terminal.ask_path(f"Where is {tilde(folder.path)} now?", about, partial(self._move, folder), "~/")

    def _move(self, folder: SyncedFolder, path: str) -> None:
        self._run_and_poll(tasks.move(self.bridge, folder, path))

    def do_exclude_from_folder(self) -> None:
        if (one := self._chosen()) is None:
            return
        folder = one.folder

        def exclude(typed: str) -> None:
            if added := tuple(pattern for pattern in split(typed) if pattern not in folder.excludes):
                self.run(self._add(FolderChoices(folder.path, folder.key, added), lambda: folder.reach), "add folder")

        prompt = "Type patterns, such as *.tmp node_modules/. Excluded files stay where they are, also in the cluster."
        if folder.excludes:
            prompt += f" Excluded already: {shell_line(folder.excludes)}"
        self.ask(ask_text(f"Exclude from {tilde(folder.path)}", prompt, self.glyphs), exclude)

    def can_add_folder(self) -> bool:
        return self.app.clusters.location != DEMO

    def do_add_folder(self) -> None:
        from dfs_tui.sync.add_dialog import AddFolderDialog

        clusters = self.app.clusters
        if not self.can_add_folder():
            self.show_message("Cannot sync with the demo cluster: it is deleted when you quit.", Level.WARNING)
            return
        target = partial(tasks.node_target, clusters.location, clusters.operator_folder)
        self.ask(AddFolderDialog(self.glyphs), lambda choices: self.run(self._add(choices, target), "add folder"))

    async def _add(self, choices: FolderChoices, target: Callable[[], NodeTarget]) -> None:
        from dfs_core.client.sync_service.add import describe_move

        found = await self.bridge.result_or_error(tasks.check_folder(choices, target))
        if isinstance(found, str):
            self.bridge.note(Level.ERROR, found)
            return
        add = Answer("Add", lambda: self._run_and_poll(tasks.add(self.bridge, found)))
        if (moved := found.moved) is not None:
            keep = Answer("It was moved", partial(self._move, moved, found.folder.path))
            effects = f'"{add.label}" starts {found.folder.key}/. "{keep.label}" keeps it in sync with {moved.key}/.'
            self.confirm("Add it anyway?", [f"{describe_move(moved, found.folder.path)}.", "", effects], add, keep)
        elif found.warning:
            self.confirm("Add it anyway?", [f"{found.warning[:1].upper()}{found.warning[1:]}."], add)
        else:
            add.run()

    def _run_and_poll(self, task: Coroutine[Any, Any, None]) -> None:
        async def then() -> None:
            await task
            self._polled_at = -HIDDEN_S

        self.run(then(), "folder")
