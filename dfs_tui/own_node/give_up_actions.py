"""Give up a node that cannot run, or an unfinished setup. The directory of a node that has run is never changed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.machine.directory_state import State
from dfs_core.machine.node_record import DEFAULT_SERVICE
from dfs_core.paths import forget_service
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.known_clusters import OWN_NODE_LABEL, usual_cluster
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_core.local.machine_state import Machine

_REMOVE_OLD = "The cluster lists the old node until you remove it there."
REPLACEABLE = {
    State.MISSING: f"If its disk is only unplugged, cancel and mount it. {_REMOVE_OLD}",
    State.STOPPED: f"If it can still run, cancel and start it. {_REMOVE_OLD}",
    State.REMOVED: "To return to the same cluster, cancel and choose Join again, which keeps the data in use.",
}


class GiveUpActions(Controller):
    """The controller that clears the way for a new node."""

    def ask_to_replace(self, machine: Machine, then: Callable[[], Awaitable[None]]) -> None:
        """Offer to stop using the node of `machine`, and call `then` once that is done."""

        async def replace() -> None:
            if await self._let_go(machine.directory):
                self.renew_origin()
                await then()

        place = fmt.tilde(machine.data_dir)
        text = [
            f"This machine stops using the node in {place}, and gets a new one. Nothing is deleted. Keep the old"
            " directory and its disks until the cluster is HEALTHY: they may have the last copies of files.",
            "",
            REPLACEABLE[machine.state],
            "Its service is removed, if it has one. Synced folders and mounts stop with it.",
        ]
        self.confirm("Give up the old node?", text, Answer("Give it up", lambda: self.run(replace(), "setup")))

    def ask_to_retire(self, machine: Machine) -> None:
        """Offer to remove the service of a node that the cluster has removed."""
        place = fmt.tilde(machine.data_dir)

        async def retire() -> None:
            if await self._let_go(machine.directory):
                self.show_message(f"No service runs this node any more. Its data stays in {place}.")

        text = [
            "Its service is removed, if it has one. Synced folders and mounts stop with it. Nothing is deleted. Keep"
            f" {place} and its disks until the cluster is HEALTHY: they may have the last copies of files."
        ]
        self.confirm("Retire this machine?", text, Answer("Retire it", lambda: self.run(retire(), "setup")))

    async def _let_go(self, data_dir: Path) -> bool:
        """Remove the service of the node in `data_dir`, forget the node if it is missing, and return the success."""
        from dfs_tui.own_node.commands import removal_command

        try:
            if command := await asyncio.to_thread(removal_command, data_dir):
                return not (await self.app.terminal.hand_over(command, pause=False)).code
            await asyncio.to_thread(forget_service, DEFAULT_SERVICE, system=False)
        except (DfsError, OSError) as error:
            self.show_message(f"The old node was not given up: {error}", Level.ERROR)
            return False
        finally:
            self.app.machine_page.look_again()
        return True

    def ask_to_give_up(self, machine: Machine) -> None:
        """Offer to end an unfinished setup, and to show the cluster that the dashboard would open without it."""

        async def give_up() -> None:
            from dfs_core.local.begun_setup import give_up_setup

            try:
                await asyncio.to_thread(give_up_setup, machine.directory)
                cluster = await asyncio.to_thread(usual_cluster, self.app.clusters.operator_folder)
            except (DfsError, OSError) as error:
                self.show_message(f"The setup was not given up: {error}", Level.ERROR)
                return
            self.app.clusters.known.pop(OWN_NODE_LABEL, None)
            self.app.clusters.add(cluster)
            await self.app.clusters.switch(cluster.label)

        text = ["Its node has no files. If a cluster already lists this machine, remove it there."]
        self.confirm("Give up the setup?", text, Answer("Give it up", lambda: self.run(give_up(), "setup")))
