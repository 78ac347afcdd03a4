"""The dialog that lists the synced folders of all machines, and makes the cluster forget one."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial
from typing import TYPE_CHECKING, ClassVar

from textual.binding import Binding, BindingType

from dfs_core.sync.service.status_text import last_error
from dfs_core.util.format import short_id
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.settings.fetched_list_dialog import FetchedListDialog
from dfs_tui.settings.tasks import forget_folder
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, Column, Row, Tone, cell

if TYPE_CHECKING:
    from dfs_core.client import RememberedFolder
    from dfs_core.problems.problem import Problem
    from dfs_tui.cluster.controller_base import Controller

_COLUMNS = (
    Column("machine", "MACHINE", 12, flex=1),
    Column("folder", "FOLDER", 20, flex=3),
    Column("state", "STATE", 7),
    Column("success", "LAST SUCCESS", 16),
)
_TONES: dict[str, Tone] = {"synced": "good", "failing": "warn", "waiting": "bad", "silent": "warn"}
_EMPTY_ROW = "none"


class AllMachinesDialog(FetchedListDialog):
    """The folders that the cluster remembers. The cursor starts on the folder of `problem`."""

    BINDINGS: ClassVar[list[BindingType]] = [Binding("delete", "forget_folder", show=False)]
    width_max = 110

    def __init__(self, controller: Controller, problem: Problem | None = None) -> None:
        super().__init__("Synced folders of all machines", _COLUMNS, controller.bridge, controller.glyphs)
        self._controller = controller
        self._problem = problem
        self._folders: dict[str, RememberedFolder] = {}

    async def fetch(self) -> Mapping[str, Row]:
        found = await self.bridge.source.call(lambda client: client.remembered_folders())
        self._folders = {f"{each.node}/{each.path}": each for each in found}
        if problem := self._problem:
            self.wanted_row = next((row for row, each in self._folders.items() if _is_about(problem, each)), "")
            self._problem = None
        return {row: _cells(each) for row, each in self._folders.items()} or {_EMPTY_ROW: {"folder": cell("none")}}

    def details(self, row: str) -> list[Cell]:
        if (folder := self._folders.get(row)) is None:
            return [cell("No machine has reported a synced folder.", "dim")]
        lines = [cell(fmt.printable(f"{folder.path} is synced with {folder.key}/."))]
        if folder.error:
            lines.append(cell(fmt.printable(last_error(folder)), "dim" if folder.state == "synced" else "warn"))
        if folder.state != "synced":
            lines.append(cell(fmt.printable(f"The view Sync on {folder.machine} shows what to do."), "dim"))
        return lines

    def key_hints(self, row: str) -> str:
        return "del forgets it" if row in self._folders else "ctrl+r reloads"

    def choose(self, row: str) -> None:
        """Do nothing, since only the folder's own machine can answer its question."""

    def action_forget_folder(self) -> None:
        if (folder := self._folders.get(self.table.cursor_id)) is None:
            return
        title = f"Forget this folder of {folder.machine}?"
        text = [
            f"The cluster stops reporting problems of {folder.path}. No files are deleted.",
            f"If {folder.machine} still syncs it, it is remembered again within an hour: remove it there instead.",
        ]
        if self._controller.app.read_only:
            command = CoreCommand(("folder", "forget", short_id(folder.node), folder.path))
            self._controller.app.terminal.offer(title, text, command)
        else:
            self._controller.confirm(title, text, Answer("Forget it", partial(self._forget, folder)))

    def _forget(self, folder: RememberedFolder) -> None:
        self._controller.run(self.follow(forget_folder(self.bridge, folder)), "forget folder")


def _is_about(problem: Problem, folder: RememberedFolder) -> bool:
    return folder.path == problem.subject and short_id(folder.node) in problem.nodes


def _cells(folder: RememberedFolder) -> Row:
    return {
        "machine": cell(fmt.printable(folder.machine), "strong"),
        "folder": cell(fmt.printable(folder.path)),
        "state": cell(fmt.printable(folder.state), _TONES.get(folder.state, "dim")),
        "success": cell(fmt.when(folder.success_ms / 1000) if folder.success_ms else "never", "dim"),
    }
