"""Start and stop the node of this machine to which the dashboard is attached, and show its log.

The node is found by the location that the user gave, never by what a node reports. Modules are imported late, because
most sessions never need them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dfs_core.client import DfsError
from dfs_core.machine.system_node import shared_socket, system_node
from dfs_core.paths import is_node_missing, is_recorded
from dfs_tui.cluster.connect import is_path
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.local_fs import expand_home
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.source import SourceError
from dfs_tui.cluster.state import ConnectionState
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.actions import LOG_LINES
from dfs_tui.nodes.render import log_line
from dfs_tui.nodes.state import NodeRow, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.text_dialog import TextDialog

if TYPE_CHECKING:
    from dfs_core.local.service import Service

_DIALOG_WIDTH_MAX = 140  # as in the style sheet
_DIALOG_MARGIN = 14
_LOG_TITLE = "Log of this machine's node"


class OwnNodeActions(Controller):
    """The controller for an attached node of this machine. `NodeActions` passes S and l on if it `is_selected`."""

    @property
    def is_attached(self) -> bool:
        """Whether the dashboard is attached to a node of this machine."""
        return bool(self.bridge.view.attached) and is_path(self.app.clusters.location)

    @property
    def is_selected(self) -> bool:
        """Whether the attached node is on this machine, and either does not answer or is under the cursor."""
        view = self.bridge.view
        if not self.is_attached:
            return False
        if view.connection is not ConnectionState.LIVE or view.reference is None:
            return True
        selected = self.app.pane.selected_node()
        return any(row.id == selected and row.node == view.reference.node for row in node_rows(view))

    def can_control(self, row: NodeRow) -> bool:
        """Return whether `row` is the attached node of this machine, so that commands can run on its directory."""
        return self.app.terminal.can_hand_over and self.is_attached and self.app.terminal.is_here(row)

    def ask_start(self) -> None:
        if self.app.machine_page.prevents_start:
            self.app.machine_page.show()
        else:
            self.run(self._with_node(self.offer_start), "start")

    def open_log(self) -> None:
        self.run(self._with_node(self._show_log), "log")

    def work_on(self, work: Callable[[Path], Coroutine[Any, Any, None]]) -> None:
        """Run `work` with the node's data directory in the background, and show its error."""
        self.run(self._with_node(work), "node")

    async def _with_node(self, work: Callable[[Path], Coroutine[Any, Any, None]]) -> None:
        try:
            await work(await asyncio.to_thread(data_dir_at, self.app.clusters.location))
        except (SourceError, DfsError, OSError) as error:
            self.show_message(str(error), Level.ERROR)

    # -- starting and stopping

    async def offer_start(self, data_dir: Path) -> None:
        """Show what the node still needs, and do that if the user agrees."""
        from dfs_tui.own_node.commands import missing_steps

        steps = await asyncio.to_thread(missing_steps, data_dir)
        title = "Start using this machine's node?"
        if not steps:
            self.bridge.source.refresh()
            self.show_message("This machine's node is already running.")
        elif not self.app.terminal.can_hand_over:
            self.app.terminal.offer(title, [steps[0].effect], steps[0].command)
        else:
            text: list[str | Cell] = []
            for step in steps:
                text += [step.effect, cell(fmt.printable(f"$ {self.app.terminal.line_of(step.command)}"), "accent")]
            self.confirm(
                title, text, Answer("Start", lambda: self.run(self._start_and_report(data_dir), "start"), harmless=True)
            )

    async def _start_and_report(self, data_dir: Path) -> None:
        bridge = self.bridge
        if problem := await self.start(data_dir):
            if await self.app.machine_page.explains_failed_start():
                return
            bridge.note(
                Level.ERROR,
                f"The node is not ready: {problem}. {KEY_OF['start']} tries again, {KEY_OF['node_log']} shows its log.",
            )
        else:
            bridge.source.refresh()
            bridge.note(Level.INFO, "This machine's node is running.")

    async def start(self, data_dir: Path) -> str:
        """Make the node run, and let this user use it. Returns "", or the problem if a step has failed."""
        from dfs_core.local.background_node import start_in_background
        from dfs_tui.own_node.commands import missing_steps

        try:
            for step in await asyncio.to_thread(missing_steps, data_dir):
                if step.in_background:
                    self.show_message("Starting this machine's node ...")
                    await start_in_background(data_dir)
                elif (await self.app.terminal.hand_over(step.command, pause=False)).code:
                    return f"'{self.app.terminal.line_of(step.command)}' has not finished"
        except (DfsError, OSError) as error:
            return str(error)
        finally:
            self.app.machine_page.look_again()
        return ""

    async def stop(self, data_dir: Path) -> str:
        """Stop the node. Returns "", or the problem."""
        from dfs_core.local.background_node import stop_process
        from dfs_tui.own_node.commands import service_command, service_of

        try:
            if managed := await asyncio.to_thread(service_of, data_dir):
                command = service_command(managed, "stop")
                if (await self.app.terminal.hand_over(command, pause=False)).code:
                    return f"'{self.app.terminal.line_of(command)}' has not finished"
            await stop_process(data_dir)  # it may have been started by hand
        except (DfsError, OSError) as error:
            return str(error)
        return ""

    # -- the log

    async def _show_log(self, data_dir: Path) -> None:
        from dfs_core.local.background_node import log_directory
        from dfs_core.local.process import log_tail
        from dfs_tui.own_node.commands import service_of

        if managed := await asyncio.to_thread(service_of, data_dir):
            await self._show_service_log(managed)
        elif lines := await asyncio.to_thread(lambda: log_tail(log_directory(data_dir), LOG_LINES)):
            self._show_lines(lines)
        else:
            text = (
                "This node has no service, so its log went to the terminal that started it."
                f" {KEY_OF['view_logs']} shows its events."
            )
            self.show_message(text, Level.WARNING)

    async def _show_service_log(self, managed: Service) -> None:
        from dfs_tui.own_node.commands import service_command

        command = service_command(managed, "log")
        lines = await asyncio.to_thread(managed.read_log, LOG_LINES)
        if lines is not None:
            self._show_lines(lines)
        elif not self.app.terminal.can_hand_over:
            self.app.terminal.offer(_LOG_TITLE, ["Only an administrator can read this log."], command)
        elif (outcome := await self.app.terminal.hand_over(command, capture=True, pause=False)).code == 0:
            self._show_lines(outcome.output.splitlines())

    def _show_lines(self, lines: Sequence[str]) -> None:
        # The reason for a failed start is at the end of a long line.
        width = max(min(self.app.size.width, _DIALOG_WIDTH_MAX) - _DIALOG_MARGIN, 20)
        wrapped = TextDialog.paragraphs([log_line(line) for line in lines], width)
        dialog = TextDialog(_LOG_TITLE, wrapped, self.glyphs, start="end", reload_hint="r reloads")
        self.renew_origin()  # it only shows text, so keys that were pressed meanwhile do no harm
        self.ask(dialog, lambda _: self.open_log())


def data_dir_at(location: str) -> Path:
    """Return the data directory of the node whose directory or socket is `location`. Raises SourceError if unknown."""
    path = expand_home(location).absolute()
    if (record := system_node()) and path == shared_socket(record):
        return record.directory
    for candidate in (path, path.parent):
        if is_recorded(candidate) or not is_node_missing(candidate):
            return candidate
    raise SourceError(f"There is no node in {path}.")
