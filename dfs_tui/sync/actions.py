"""Actions on synced folders: add, pause and remove them, confirm mass deletions, and resolve conflicts."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from dfs_core.problems.cluster_kinds import FOLDER_WAITING
from dfs_core.problems.problem import Problem
from dfs_core.problems.text_parsers import decode_sync_text
from dfs_core.sync.service.config import NodeTarget, SyncedFolder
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

    from dfs_core.sync.service.add import CheckedFolder
    from dfs_core.sync.service.conflicts import ConflictChoice
    from dfs_tui.sync.view import SyncedPane

# The polling interval while the view is shown, while only its tab is, and on a machine without synced folders.
SHOWN_S, TAB_S, HIDDEN_S = 1.0, 5.0, 30.0
_POLL_AT_ONCE = -HIDDEN_S  # as the time of the last poll, it makes the next one due in every view
_PROBLEM_STATES = ("waits", "trouble", "stopped")
_TAB_COUNT_MAX = 9  # the tabs fit into 80 columns only if the count has one digit

Listing = Sequence[FolderWithState] | str | None  # the folders, an error message, or None before the first poll


def _folders_in(listing: Listing) -> Sequence[FolderWithState]:
    return () if listing is None or isinstance(listing, str) else listing


def _problem_states(listing: Listing) -> set[tuple[str, str]]:
    """Return the path and state of the folders that are a problem of this machine."""
    return {(folder.path, status.state) for folder, status in _folders_in(listing) if status.state in _PROBLEM_STATES}


class SyncedFolders(Controller):
    """The controller of the Sync view. The list of folders belongs to this machine, whichever cluster is shown.

    The last `Listing` is stored in `pane.known`. A folder's state is "same" while it is in sync, and "waits" while it
    needs a confirmation.
    """

    def prepare(self) -> None:
        self._polled_at = _POLL_AT_ONCE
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
        now = self.bridge.now()
        if now >= self._polled_at + self._polling_interval_s():
            self._polled_at = now
            self._polling = self.run(self._poll(), "folders", "synced")

    def _polling_interval_s(self) -> float:
        if self.app.view_name == "folders":
            return SHOWN_S
        return TAB_S if self._has_folders else HIDDEN_S

    async def _poll(self) -> None:
        listing = await self.bridge.result_or_error(tasks.folders())
        if not self.app.is_drawn:
            return
        if listing != self.pane.known:
            if _problem_states(listing) != _problem_states(self.pane.known):
                self.app.machine_check.check_soon()
            self.pane.known = listing
            self.app.draw_soon()
        folders = _folders_in(listing)
        self._has_folders = bool(folders)
        self._mark_tab(folders)
        self._report_waiting(folders)

    def _mark_tab(self, folders: Sequence[FolderWithState]) -> None:
        """Show on the Sync tab how many conflicts and questions need a decision."""
        undecided = sum(map(attention_count, folders))
        marks = {}
        if undecided:
            count = str(undecided) if undecided <= _TAB_COUNT_MAX else "+"
            marks["folders"] = f"{self.glyphs.attention}{count}"
        self.app.main_widget(Tabs, "#tabs").set_marks(marks)

    def _report_waiting(self, folders: Sequence[FolderWithState]) -> None:
        """Warn about each folder that has begun to wait for a confirmation."""
        waiting = {folder.path for folder, status in folders if status.state == "waits"}
        for path in sorted(waiting - self._reported_waiting):
            self.bridge.note(
                Level.WARNING, f"{tilde(path)} needs your confirmation to sync: press {KEY_OF['view_folders']} (Sync)"
            )
        self._reported_waiting = frozenset(waiting)

    def _selected_or_warn(self) -> FolderWithState | None:
        selected = self.pane.selected
        if selected is None:
            self.show_message(f"No folder is selected; {KEY_OF['add_folder']} adds one.", Level.WARNING)
        return selected

    def has_stopped_folder(self, problem: Problem) -> bool:
        """Return whether the folder that the cluster reports in `problem` is in the list of this user."""
        folders = _folders_in(self.pane.known)
        if not self._may_be_on_this_machine(problem):
            return False
        if problem.kind == FOLDER_WAITING.name:
            return any(status.questions for _, status in folders)
        return any(folder.path == problem.subject and status.state != "same" for folder, status in folders)

    def _may_be_on_this_machine(self, problem: Problem) -> bool:
        if not problem.nodes:
            return True
        nodes = [row for row in node_rows(self.bridge.view) if short_id(row.node) in problem.nodes]
        if not nodes:  # the reporter is not a node, so it may be an operator's machine
            return self.app.terminal.is_remote
        return any(self.app.terminal.is_here(node) for node in nodes)

    def show_all_machines(self, problem: Problem | None = None) -> None:
        from dfs_tui.sync.all_machines_dialog import AllMachinesDialog

        self.show_dialog(AllMachinesDialog(self, problem))

    def do_all_machines(self) -> None:
        self.show_all_machines()

    # -- the enter key

    def open(self) -> None:
        """Handle enter on a folder: open its pending confirmation if it has one, or else focus its list of issues."""
        selected = self.pane.selected
        if selected is not None and selected.state.questions:
            self._ask_confirmation(selected)
        elif selected is not None and is_left_behind(selected.state.problem):  # this machine now uses another cluster
            self.app.perform("take_along")
        elif self.pane.shown:  # the folder has issues
            self.pane.issues.focus()

    def choose(self, row: str) -> None:
        """Handle enter on an issue: ask about a mass deletion, a conflict or the files that stay excluded."""
        selected = self.pane.selected
        issue = self.pane.shown.get(row)
        if selected is None or issue is None:
            return
        if issue.kind == "question":
            self._ask_confirmation(selected)
        elif issue.kind == "conflict":
            self.run(self._compare(issue.path, only_downloads=selected.folder.direction == "down"), "conflict")
        elif issue.kind == "kept copy":
            self._offer_to_lift(selected, issue.path)
        elif is_left_behind(selected.state.problem):
            self.app.perform("take_along")
        else:
            self.show_message("This entry needs no decision.")

    def _offer_to_lift(self, selected: FolderWithState, copy: str) -> None:
        if self.app.read_only:
            self.show_message("Cannot sync excluded files with --read-only: restart dfs-tui without it.", Level.WARNING)
            return
        effect = f"Everybody who may read {selected.folder.key}/ can then read the files that are uploaded."
        text = [f"{selected.state.kept_copies.get(copy, copy)}.", "", effect]
        lift = Answer("Sync them", lambda: self._run_and_poll(tasks.lift_exclusion(self.bridge, copy)))
        self.confirm("Sync the excluded files?", text, lift, danger=True)

    def _ask_confirmation(self, selected: FolderWithState) -> None:
        if self.app.read_only:
            self.show_message(
                "Cannot answer a folder's question with --read-only: restart dfs-tui without it.", Level.WARNING
            )
            return
        prompt = prompt_for(selected)
        text: list[str | Cell] = [
            f"{question.path}: {decode_sync_text(question.text).problem}." for question in selected.state.questions
        ]
        for paragraph in prompt.paragraphs:
            text += [(), paragraph]
        answers = [Answer(label, partial(self._answer, selected, request)) for label, request in prompt.choices]
        self.confirm(prompt.title, text, *answers, danger=True)

    def _answer(self, selected: FolderWithState, request: str) -> None:
        if request == "move":
            self._ask_new_path(selected.folder)
        elif request == "follow":
            self._run_and_poll(tasks.follow(self.bridge, selected))
        elif request == "restore":
            self._show_deleted(selected.folder)
        else:
            self._run_and_poll(tasks.send_request(self.bridge, selected, request))

    def _show_deleted(self, folder: SyncedFolder) -> None:
        report = self.bridge.view.reference
        if report is not None and folder.cluster not in ("", report.cluster):
            self.show_message(
                f"{folder.key}/ is in another cluster: press {KEY_OF['view_clusters']} to switch to it.", Level.WARNING
            )
            return
        self.app.enter("keys")
        self.app.folders.show_deleted(parent_of(folder.key), f"{folder.key}/")

    async def _compare(self, conflict_copy: str, *, only_downloads: bool) -> None:
        from dfs_tui.sync.view import ConflictDialog

        versions = await self.bridge.result_or_error(tasks.versions(conflict_copy))
        if isinstance(versions, str):
            self.show_message(versions, Level.WARNING)
            return
        dialog = ConflictDialog(*versions, self.glyphs, only_downloads=only_downloads)
        self.show_dialog(dialog, partial(self._resolve, conflict_copy))

    def _resolve(self, conflict_copy: str, choice: str | None) -> None:
        if choice is None:
            return
        if self.app.read_only:
            self.show_message("Cannot resolve conflicts with --read-only: restart dfs-tui without it.", Level.WARNING)
            return
        self._run_and_poll(tasks.resolve(self.bridge, conflict_copy, cast("ConflictChoice", choice)))

    # -- key bindings

    def can_pause_folder(self) -> bool:
        return self.pane.selected is not None

    can_run_folder = can_remove_folder = can_exclude_from_folder = can_move_folder = can_pause_folder

    def label_pause_folder(self) -> str:
        selected = self.pane.selected
        return "Resume" if selected is not None and selected.state.state == "paused" else ""

    def do_pause_folder(self) -> None:
        selected = self._selected_or_warn()
        if selected is not None:
            self._run_and_poll(tasks.pause(self.bridge, selected))

    def do_run_folder(self) -> None:
        selected = self._selected_or_warn()
        if selected is not None:
            self._run_and_poll(tasks.send_request(self.bridge, selected, "run"))

    def do_remove_folder(self) -> None:
        selected = self._selected_or_warn()
        if selected is None:
            return
        title = f"Stop syncing {tilde(selected.folder.path)}?"
        text = ["All its files are kept, here and in the cluster. Changes are no longer synced."]
        stop = Answer("Stop syncing", lambda: self._run_and_poll(tasks.remove(self.bridge, selected)))
        self.confirm(title, text, stop)

    def do_move_folder(self) -> None:
        selected = self._selected_or_warn()
        if selected is not None:
            self._ask_new_path(selected.folder)

    def _ask_new_path(self, folder: SyncedFolder) -> None:
        about = "The sync continues there, with the same options. Files that are missing there are downloaded."
        self.app.terminal.ask_path(f"Where is {tilde(folder.path)} now?", about, partial(self._move, folder), "~/")

    def _move(self, folder: SyncedFolder, path: str) -> None:
        self._run_and_poll(tasks.move(self.bridge, folder, path))

    def do_exclude_from_folder(self) -> None:
        selected = self._selected_or_warn()
        if selected is None:
            return
        folder = selected.folder

        def exclude(typed: str) -> None:
            new_patterns = tuple(pattern for pattern in split(typed) if pattern not in folder.excludes)
            if new_patterns:  # adding a folder again extends its patterns
                choices = FolderChoices(folder.path, folder.key, new_patterns)
                self.run(self._add(choices, lambda: folder.reach), "add folder")

        prompt = "Type patterns, such as *.tmp node_modules/. Excluded files stay where they are, also in the cluster."
        if folder.excludes:
            prompt += f" Excluded already: {shell_line(folder.excludes)}"
        self.ask(ask_text(f"Exclude from {tilde(folder.path)}", prompt, self.glyphs), exclude)

    def can_add_folder(self) -> bool:
        return self.app.clusters.location != DEMO

    def do_add_folder(self) -> None:
        clusters = self.app.clusters
        if not self.can_add_folder():
            self.show_message("Cannot sync with the demo cluster: it is deleted when you quit.", Level.WARNING)
            return
        self._ask_folder(FolderChoices("~/"), partial(tasks.node_target, clusters.location, clusters.operator_folder))

    def _ask_folder(self, initial: FolderChoices, target: Callable[[], NodeTarget]) -> None:
        from dfs_tui.sync.add_dialog import AddFolderDialog

        dialog = AddFolderDialog(self.glyphs, initial)
        self.ask(dialog, lambda choices: self.run(self._add(choices, target), "add folder"))

    async def _add(self, choices: FolderChoices, target: Callable[[], NodeTarget]) -> None:
        checked = await self.bridge.result_or_error(tasks.check_folder(choices, target))
        if isinstance(checked, str):
            self.bridge.note(Level.ERROR, checked)
        elif (merge := checked.merge) is None:
            self._add_unless_mistaken(checked)
        else:
            accept = Answer("Merge", partial(self._add_unless_mistaken, checked.with_merge_confirmed()))
            rename = partial(self._ask_folder, choices._replace(key=merge.other_key), target)
            text = [f"{merge.reason}.", "", f"If you merge them, {merge.effect}. Another name keeps them apart."]
            self.confirm("Merge these folders?", text, accept, Answer("Another name", rename, harmless=True))

    def _add_unless_mistaken(self, checked: CheckedFolder) -> None:
        from dfs_core.sync.service.add import describe_move

        add = Answer("Add", lambda: self._run_and_poll(tasks.add(self.bridge, checked)))
        new_folder = checked.folder
        moved = checked.moved  # a synced folder that the user may have moved to the new path
        if moved is not None:
            keep = Answer("It was moved", partial(self._move, moved, new_folder.path))
            effects = f'"{add.label}" starts {new_folder.key}/. "{keep.label}" keeps it in sync with {moved.key}/.'
            self.confirm("Add it anyway?", [f"{describe_move(moved, new_folder.path)}.", "", effects], add, keep)
        elif checked.warning:
            self.confirm("Add it anyway?", [f"{checked.warning[:1].upper()}{checked.warning[1:]}."], add)
        else:
            add.run()

    def _run_and_poll(self, task: Coroutine[Any, Any, None]) -> None:
        async def run_then_poll() -> None:
            await task
            self._polled_at = _POLL_AT_ONCE

        self.run(run_then_poll(), "folder")
