"""Let a removed node join again with `recovery rejoin`, after `recovery files` has saved what only that node knew.

The saved files wait in one known directory until they are stored, so a closed terminal loses neither them nor the
offer to store them. Modules are imported late, because most sessions never need them.
"""

from __future__ import annotations

import asyncio
import os
import time
import zlib
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.directory_state import State
from dfs_core.paths import home
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell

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

    async def _rejoin(self, machine: Machine, invitation: Invitation, gets_files: bool) -> bool | str:
        from dfs_tui.own_node.commands import command_on

        async def succeeds(*words: str, stdin: str = "", pause: bool = False) -> bool:
            command = await asyncio.to_thread(command_on, machine.directory, *words)
            return not (await self.app.terminal.hand_over(command, stdin=stdin, pause=pause)).code

        place = ("--data-dir", machine.data_dir)
        try:
            if machine.needs_key and not await succeeds("unlock", *place):
                return "The node is still locked. Enter tries again."
            if gets_files:
                target = await asyncio.to_thread(_make_target, machine.directory)
                sources = [f"--from={each}" for each in (machine.data_dir, *invitation.addresses)]
                if not await succeeds("recovery", "files", *sources, f"--to={target}", pause=True):
                    return "Not all files were saved, so this machine has not joined. Enter tries again."
            if not await succeeds("recovery", "rejoin", "-", *place, stdin=f"{invitation.to_line()}\n"):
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

    # -- the saved files

    async def offer_to_store(self, data_dir: Path) -> None:
        """Ask whether to store the files that were saved from the node in `data_dir`, if any wait."""
        saved = await asyncio.to_thread(_saved_files, data_dir)
        if not saved or not self.app.terminal.can_hand_over:
            return
        where = fmt.tilde(str(saved[0].parent))
        text: list[str | Cell] = [
            "This machine had files that the cluster lacked after force-quorum. They are in:",
            cell(fmt.printable(where), "accent"),
            "",
            "Delete there what you have purged on purpose. A file that was changed in the cluster since then gets a"
            " new version, and keeps the other in its history. If you cancel, the next start asks again.",
        ]
        store = Answer("Store them", lambda: self.run(self._store(data_dir), "setup"))
        self.renew_origin()
        self.confirm("Store the recovered files?", text, store, missed=f"Recovered files wait in {where}.")

    async def _store(self, data_dir: Path) -> None:
        from dfs_tui.own_node.commands import command_on

        try:
            if not (saved := await asyncio.to_thread(_saved_files, data_dir)):
                return
            words = ("put", "-r", "--links=keep", "--include=*", f"--data-dir={data_dir}", *map(str, saved))
            command = await asyncio.to_thread(command_on, data_dir, *words)
            if not (await self.app.terminal.hand_over(command, pause=False)).code:
                kept = await asyncio.to_thread(_mark_as_stored, saved[0].parent)
                self.bridge.note(Level.INFO, f"Stored the recovered files. You can delete {fmt.tilde(str(kept))}.")
        except (DfsError, OSError) as error:
            self.bridge.note(Level.ERROR, f"The recovered files were not stored: {error}")


def _target(data_dir: Path) -> Path:
    """Return the directory for the files of the node in `data_dir`. No other node's cluster may be offered them."""
    return home() / f"recovered-{zlib.crc32(os.fsencode(os.path.realpath(data_dir))):08x}"


def _make_target(data_dir: Path) -> Path:
    """Create the directory as this user, who could otherwise not list what a command of root writes there."""
    target = _target(data_dir)
    target.mkdir(mode=0o700, parents=True, exist_ok=True)
    return target


def _saved_files(data_dir: Path) -> list[Path]:
    target = _target(data_dir)
    return sorted(target.iterdir()) if target.is_dir() else []


def _mark_as_stored(target: Path) -> Path:
    return target.rename(target.with_name(f"recovered-and-stored-{time.strftime('%Y-%m-%d-%H%M%S')}"))
