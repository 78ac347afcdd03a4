"""Let a removed node join again with `recovery rejoin`, after `recovery files` has saved what only that node knew.

Modules are imported late, because most sessions never need them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.machine.directory_state import State
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt

if TYPE_CHECKING:
    from dfs_core.client.texts.pasted_invitation import Invitation
    from dfs_core.local.machine_state import Machine


class RejoinActions(Controller):
    """The controller for a node that the cluster has rejected."""

    async def open_form(self, machine: Machine, invitation: str = "", *, gets_files: bool) -> None:
        from dfs_tui.own_node.commands import command_on
        from dfs_tui.own_node.rejoin_dialog import RejoinDialog

        data_dir = machine.directory
        if not self.app.terminal.can_hand_over:
            words = ("recovery", "rejoin", "INVITATION", "--data-dir", machine.data_dir)
            command = await asyncio.to_thread(command_on, data_dir, *words)
            self.app.terminal.offer("Join again", ["This dashboard cannot set up a node."], command)
            return
        found = await self.app.machine_page.make_certain(machine)
        if found is None or found.state is not State.REMOVED:  # the page now shows the true state
            return
        gets_files = gets_files or (found.is_left_out and not machine.is_left_out)
        rejoin = partial(self._rejoin, found)
        dialog = RejoinDialog(found, rejoin, self.glyphs, invitation=invitation, gets_files=gets_files)

        def closed(_: None) -> None:
            if dialog.outcome:
                self.run(self._start(data_dir), "setup")

        self.show_dialog(dialog, closed)

    async def _rejoin(
        self, machine: Machine, invitation: Invitation, gets_files: bool, options: Sequence[str]
    ) -> bool | str:
        from dfs_tui.own_node.commands import command_on

        async def succeeds(*words: str, stdin: str = "") -> bool:
            command = await asyncio.to_thread(command_on, machine.directory, *words)
            return not (await self.app.terminal.hand_over(command, stdin=stdin, pause=False)).code

        place = ("--data-dir", machine.data_dir)
        try:
            if machine.needs_key and not await succeeds("unlock", *place):
                return "The node is still locked. Enter tries again."
            if gets_files and not await self.app.recovered_files.save(machine.directory, invitation.addresses):
                return "Not all files were saved, so this machine has not joined. Enter tries again."
            if not await succeeds("recovery", "rejoin", "-", *place, *options, stdin=f"{invitation.to_line()}\n"):
                return "This machine has not joined. Enter tries again; a pasted invitation replaces this one."
        except (DfsError, OSError) as error:
            return fmt.printable(str(error))
        finally:
            self.app.machine_page.look_again()
        return True

    async def _start(self, data_dir: Path) -> None:
        bridge = self.bridge
        if problem := await self.app.own_node.start(data_dir):
            bridge.note(Level.ERROR, f"This machine has joined again, but its node is not ready: {problem}.")
        else:
            bridge.source.refresh()
            bridge.note(Level.INFO, "This machine has joined the cluster again, with its data.")
