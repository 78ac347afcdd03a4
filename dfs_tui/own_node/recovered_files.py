"""Save the files that only this machine's node lists after `force-quorum`, and store them in the cluster again.

`recovery files` chooses the catalog and the files. They wait in one known directory until they are stored, so a closed
terminal loses neither them nor the offer to store them. They are deleted then, because no lock covers that directory.
Modules are imported late, because most sessions never need them.
"""

from __future__ import annotations

import asyncio
import os
import time
import zlib
from collections.abc import Sequence
from pathlib import Path

from dfs_core.client import DfsError
from dfs_core.paths import home
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell

PUT_RECOVERED = ("put", "-r", "--links=keep", "--include=*")  # also stores what a .dfsignore excludes


class RecoveredFiles(Controller):
    """The controller of the files that were saved from the data directory of this machine's node."""

    async def save(self, data_dir: Path, addresses: Sequence[str]) -> bool:
        """Save the files that the cluster at `addresses` lacks, and return whether all were saved.

        Raises DfsError or OSError if there is no place for them.
        """
        from dfs_tui.own_node.commands import command_on

        target = await asyncio.to_thread(_make_target, data_dir)
        sources = [f"--from={each}" for each in (data_dir, *addresses)]
        command = await asyncio.to_thread(command_on, data_dir, "recovery", "files", *sources, f"--to={target}")
        return not (await self.app.terminal.hand_over(command)).code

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
            " new version, and keeps the other in its history. Each start asks again while files are left there."
            " Once they are stored, that folder is deleted.",
        ]
        store = Answer("Store them", lambda: self.run(self._store(data_dir), "setup"))
        self.renew_origin()
        self.confirm("Store the recovered files?", text, store, missed=f"Recovered files wait in {where}.")

    async def _store(self, data_dir: Path) -> None:
        from dfs_tui.own_node.commands import command_on

        try:
            if not (saved := await asyncio.to_thread(_saved_files, data_dir)):
                return
            words = (*PUT_RECOVERED, f"--data-dir={data_dir}", *map(str, saved))
            command = await asyncio.to_thread(command_on, data_dir, *words)
            if not (await self.app.terminal.hand_over(command, pause=False)).code:
                # The rename ends the offer even if the deletion fails. Files that sudo has written need sudo again.
                stored = await asyncio.to_thread(_mark_as_stored, saved[0].parent)
                delete = command._replace(program="rm", arguments=("-rf", "--", str(stored)))
                if (await self.app.terminal.hand_over(delete, pause=False)).code:
                    left = fmt.tilde(str(stored))
                    self.bridge.note(Level.WARNING, f"Stored the recovered files. Delete their copies in {left}.")
                else:
                    self.bridge.note(Level.INFO, "Stored the recovered files.")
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
