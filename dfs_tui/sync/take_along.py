"""Take synced folders along to the cluster on screen, from the practice cluster or any other."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.sync.service.config import SyncedFolder
from dfs_core.util.format import tilde
from dfs_tui.cluster.connect import DEMO
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.sync import tasks
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import ConfirmDialog

if TYPE_CHECKING:
    from dfs_core.sync.service.add import CheckedFolder
    from dfs_tui.app.event_bridge import Bridge

_LATER = 'To do that later, choose "Take along" in the menu of Sync ({view_folders}).'


class TakeAlong(Controller):
    """The controller that lets synced folders of another cluster continue with the one on screen."""

    def can_take_along(self) -> bool:
        one, view = self.app.synced.pane.selected, self.bridge.view
        if one is None or view.reference is None or view.is_of_vault or self.app.clusters.location == DEMO:
            return False
        return one.folder.cluster not in ("", view.reference.cluster)

    def do_take_along(self) -> None:
        one = self.app.synced.pane.selected
        if one is None or not self.can_take_along():
            self.show_message("Select a folder that is synced with another cluster than this one.", Level.WARNING)
        else:
            self.run(self._ask_about(one.folder), "take along")

    async def _ask_about(self, folder: SyncedFolder) -> None:
        if found := await self._examine([folder]):
            self._ask(found)

    async def folders_of(self, cluster: str) -> list[SyncedFolder]:
        """Return the folders that are synced with `cluster`. The Sync view reports a list that cannot be read."""
        known = await self.bridge.result_or_error(tasks.folders())
        return [] if isinstance(known, str) else [one.folder for one in known if one.folder.cluster == cluster]

    async def take(self, folders: Sequence[SyncedFolder], then: Callable[[], object] = lambda: None) -> None:
        """Take `folders` along, and call `then` once no question is open.

        The user has agreed to that, but not yet to mixing a folder with files that the cluster has under its name.
        """
        found = await self._examine(folders)
        await _change(self.bridge, [each for each in found if not each.warning])
        if mixed := [each for each in found if each.warning]:
            self._ask(mixed, then)
        else:
            then()

    async def _examine(self, folders: Sequence[SyncedFolder]) -> list[CheckedFolder]:
        bridge, clusters = self.bridge, self.app.clusters
        target = partial(tasks.node_target, clusters.location, clusters.operator_folder)
        found = []
        for folder in folders:
            checked = await bridge.result_or_error(tasks.check_for_cluster(bridge, folder, target))
            if isinstance(checked, str):
                bridge.note(
                    Level.ERROR, f"{tilde(folder.path)} was not taken along: {checked}. {_LATER.format_map(KEY_OF)}"
                )
            else:
                found.append(checked)
        return found

    def _ask(self, found: Sequence[CheckedFolder], then: Callable[[], object] = lambda: None) -> None:
        names = fmt.names_or_count([tilde(each.folder.path) for each in found], "folders")
        text = [fmt.sentence(each.warning) for each in found if each.warning]
        if text:
            text.append("")
        text.append("The sync with the other cluster ends. No file is deleted, here or there.")
        bridge, left = self.bridge, f"Not taken along: {names}. {_LATER.format_map(KEY_OF)}"
        take = Answer("Take along", lambda: self.run(_change(bridge, found), "take along"))

        def closed(answer: Answer | None) -> None:
            if answer is None:
                self.show_message(left, Level.WARNING)
            else:
                answer.run()
            then()

        dialog = ConfirmDialog(f"Sync {names} with this cluster?", text, [take], self.glyphs)
        self.show_dialog(dialog, closed, missed=left)


async def _change(bridge: Bridge, found: Sequence[CheckedFolder]) -> None:
    for each in found:
        await tasks.change_cluster(bridge, each.folder)
