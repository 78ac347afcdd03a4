"""Actions on synced folders: add, pause and remove them, confirm mass deletions, and resolve conflicts."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from dfs_core.util.format import tilde
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.local_fs import list_directory
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.sync import tasks
from dfs_tui.sync.questions import prompt_for
from dfs_tui.sync.state import FolderWithState
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.text_lines import Tabs

if TYPE_CHECKING:
    from textual.worker import Worker

    from dfs_core.client.sync_service.conflicts import ConflictChoice
    from dfs_tui.sync.view import SyncedPane

# The polling interval while the view is shown, while only its tab is, and on a machine without synced folders.
SHOWN_S, TAB_S, HIDDEN_S = 1.0, 5.0, 30.0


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
            self.pane.known = known
            self.app.draw_soon()
        folders = () if isinstance(known, str) else known
        self._has_folders = bool(folders)
        undecided = sum(len(one.state.conflicts) + len(one.state.questions) for one in folders)
        mark = f"{self.glyphs.attention}{undecided if undecided < 10 else '+'}"  # two cells fit into 80 columns
        self.app.main_widget(Tabs, "#tabs").set_marks({"folders": mark} if undecided else {})
        waiting = {one.folder.path for one in folders if one.state.state == "waits"}
        for path in sorted(waiting - self._reported_waiting):
            self.bridge.note(Level.WARNING, f"{tilde(path)} needs your confirmation to sync: press 3 (Sync)")
        self._reported_waiting = frozenset(waiting)

    def _chosen(self) -> FolderWithState | None:
        found = self.pane.selected
        if found is None:
            self.show_message("No folder is selected; A adds one.", Level.WARNING)
        return found

    # -- the enter key

    def open(self) -> None:
        """Handle enter on a folder: open its pending confirmation if it has one, or else focus its list of issues."""
        chosen = self.pane.selected
        if chosen is not None and chosen.state.questions:
            self._ask_confirmation(chosen)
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
        else:
            self.show_message("This entry needs no decision.")

    def _ask_confirmation(self, one: FolderWithState) -> None:
        if self.app.read_only:
            self.show_message(
                "Cannot answer a folder's question with --read-only: restart dfs-tui without it.", Level.WARNING
            )
            return
        prompt = prompt_for(one)
        text: list[str | Cell] = [f"{question.path}: {question.text}." for question in one.state.questions]
        for paragraph in prompt.paragraphs:
            text += [(), paragraph]

        def send(request: str) -> Callable[[], None]:
            return lambda: self._run_and_poll(tasks.send_request(self.bridge, one, request))

        answers = [Answer(label, send(request)) for label, request in prompt.choices]
        self.confirm(prompt.title, text, *answers, danger=True)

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

    can_run_folder = can_remove_folder = can_pause_folder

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

    def do_add_folder(self) -> None:
        from dfs_tui.widgets.path_dialogs import PathDialog

        clusters = self.app.clusters
        if clusters.location == DEMO:
            self.show_message("Cannot sync with the demo cluster: it is deleted when you quit.", Level.WARNING)
            return
        cluster = fmt.clip_middle(fmt.printable(clusters.shown), 20, self.glyphs.ellipsis)

        def preview(typed: str) -> list[Cell]:
            name = fmt.printable(typed.rstrip("/").rpartition("/")[2])
            folder = "the folder of the same name" if name in ("", "~", ".", "..") else f"{name}/"
            return [
                cell(f"It will be synced with {folder} in {cluster or 'the cluster'}.", "dim"),
                cell("This installs a service for your user (systemd or launchd), which", ""),
                cell("keeps syncing after you quit and after a restart.", ""),
                cell("To choose another name or exclude files, use 'dfs-core folder add'.", "dim"),
            ]

        def footer() -> list[Cell]:
            return [(), PathDialog.buttons([("enter", "Add"), ("tab", "complete"), ("esc", "Cancel")])]

        dialog = PathDialog("Sync a folder", "folder", "~/", list_directory, str, preview, footer, self.glyphs)
        self.ask(dialog, lambda path: self.run(self._add(path, clusters.location), "add folder"))

    async def _add(self, path: str, location: str) -> None:
        found = await self.bridge.result_or_error(tasks.check_folder(path, location, self.app.clusters.operator_folder))
        if isinstance(found, str):
            self.bridge.note(Level.ERROR, found)
            return
        if not found.warning:
            self._run_and_poll(tasks.add(self.bridge, found))
            return
        text = [f"{found.warning[:1].upper()}{found.warning[1:]}."]
        self.confirm("Add it anyway?", text, Answer("Add", lambda: self._run_and_poll(tasks.add(self.bridge, found))))

    def _run_and_poll(self, task: Coroutine[Any, Any, None]) -> None:
        async def then() -> None:
            await task
            self._polled_at = -HIDDEN_S

        self.run(then(), "folder")
