"""Actions on synced folders: add, pause and remove them, confirm mass deletions, and resolve conflicts."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from typing import TYPE_CHECKING, Any, cast

from dfs_core.util.format import shell_word, tilde
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.controller_base import Answer, Controller
from dfs_tui.cluster.local_fs import list_directory
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.sync import tasks
from dfs_tui.sync.state import FolderWithState, describe_deletions
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.cells import Cell, cell

if TYPE_CHECKING:
    from dfs_core.client.sync_service.conflicts import ConflictChoice
    from dfs_tui.sync.view import SyncedPane

SHOWN_S, HIDDEN_S = 1.0, 30.0  # polling interval while the view is shown, and while it is hidden


class SyncedFolders(Controller):
    """The controller of the Sync view. The list of folders belongs to this machine, whichever cluster is shown."""

    def prepare(self) -> None:
        self._polled_at = -HIDDEN_S
        self._reported_waiting: frozenset[str] = frozenset()  # folders already reported as waiting for a confirmation

    @property
    def pane(self) -> SyncedPane:
        from dfs_tui.sync.view import SyncedPane

        return self.app.main_widget(SyncedPane, "#folders")

    def poll_when_due(self) -> None:
        """Reload the folders' status if the polling interval has passed, which is shorter while the view is shown."""
        if not self.app.is_drawn:
            return
        now, pause_s = self.bridge.now(), SHOWN_S if self.app.view_name == "folders" else HIDDEN_S
        if now >= self._polled_at + pause_s:
            self._polled_at = now
            self.run(self._poll(), "folders", "synced", exclusive=True)

    async def _poll(self) -> None:
        known = await self.bridge.result_or_error(tasks.folders())
        if not self.app.is_drawn:
            return
        if known != self.pane.known:
            self.pane.known = known
            self.app.draw_soon()
        waiting = {one.folder.path for one in known if one.state.state == "waits"} if not isinstance(known, str) else ()
        for path in sorted(set(waiting) - self._reported_waiting):
            self.bridge.note(Level.WARNING, f"{tilde(path)} needs your confirmation to sync: press 8 (Sync)")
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
            self.run(self._compare(issue.path), "conflict")
        else:
            self.show_message("This entry needs no decision.")

    def _ask_confirmation(self, one: FolderWithState) -> None:
        if self.app.read_only:
            self.show_message("Cannot confirm deletions with --read-only: restart dfs-tui without it.", Level.WARNING)
            return
        text: list[str | Cell] = [f"{question.path}: {question.text}." for question in one.state.questions]
        answers: list[Answer] = []
        wanted = describe_deletions(one.state.questions)

        def send(request: str) -> Callable[[], None]:
            return lambda: self._run_and_poll(tasks.send_request(self.bridge, one, request))

        if any(question.went_back for question in one.state.questions):
            from dfs_core.client.sync_service.status_text import NEWER_VERSIONS_BACK

            text += [(), f"Restored on purpose? O will {wanted}.", (), f"By mistake? N will {NEWER_VERSIONS_BACK}."]
            answers = [("O", "Use older versions", send("remove")), ("N", "Use newer versions", send("keep"))]
            self.confirm("Which versions should all machines have?", text, *answers, danger=True, accepts_yes=False)
            return
        if wanted:
            text += [(), f"Deleted on purpose? D will {wanted}."]
            answers.append(("D", "Delete everywhere", send("remove")))
        if one.folder.direction == "down" and wanted:
            text += [(), f"'dfs-core restore -r {shell_word(one.folder.key)}' brings them back to the cluster."]
        else:
            text += [(), "Deleted by mistake? B copies the files back from the side that still has them."]
            answers.append(("B", "Bring back", send("keep")))
        text += [(), "If the files are on an unmounted disk, just mount it; no answer is needed."]
        self.confirm("What happened to these files?", text, *answers, danger=True, accepts_yes=False)

    async def _compare(self, copy: str) -> None:
        from dfs_tui.sync.view import ConflictDialog

        found = await self.bridge.result_or_error(tasks.versions(copy))
        if isinstance(found, str):
            self.show_message(found, Level.WARNING)
            return
        self.show_dialog(ConflictDialog(*found, self.glyphs), partial(self._resolve, copy))

    def _resolve(self, copy: str, choice: str | None) -> None:
        if choice is not None and self.app.read_only:
            self.show_message("Cannot resolve conflicts with --read-only: restart dfs-tui without it.", Level.WARNING)
        elif choice is not None:
            self._run_and_poll(tasks.resolve(self.bridge, copy, cast("ConflictChoice", choice)))

    # -- key bindings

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
        self.confirm(
            title, text, ("R", "Remove from the list", lambda: self._run_and_poll(tasks.remove(self.bridge, one)))
        )

    def do_add_folder(self) -> None:
        from dfs_tui.widgets.path_dialogs import PathDialog

        clusters = self.app.clusters
        if clusters.location == DEMO:
            self.show_message("Cannot sync with the demo cluster: it is deleted when you quit.", Level.WARNING)
            return
        cluster = fmt.clip_middle(fmt.printable(clusters.shown), 20, self.glyphs.ellipsis)

        def preview(typed: str) -> list[Cell]:
            return [
                cell(f"It will be synced with the folder of the same name in {cluster or 'the cluster'}.", "dim"),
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
        self.confirm("Add it anyway?", text, ("A", "Add", lambda: self._run_and_poll(tasks.add(self.bridge, found))))

    def _run_and_poll(self, task: Coroutine[Any, Any, None]) -> None:
        async def then() -> None:
            await task
            self._polled_at = -HIDDEN_S

        self.run(then(), "folder")
