"""The way from the practice cluster to a real one: create a cluster on this machine, or join one.

The real `init` or `join` creates the node. Everything after that is the start of a stopped node (`actions.py`), so S
completes a setup that was interrupted. Modules are imported late, because most sessions never need them.
"""

from __future__ import annotations

import asyncio
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.client.texts.practice_cluster import is_practice_cluster
from dfs_core.paths import expand_path, local_root, operator_dir, record_own_node
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.known_clusters import Cluster, joined_cluster, own_cluster
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_core.client import NodeStatus
    from dfs_tui.own_node.commands import Setup

_FIRST_REPORT_S = 30.0
_POLL_S = 0.1


class SetupActions(Controller):
    """The controller that gives this machine its own node, or makes it an operator."""

    def do_create_cluster(self) -> None:
        self.run(self._open_form("create_cluster", None), "setup")

    def do_join_cluster(self, invitation: str = "") -> None:
        self.run(self._open_form("join_cluster", invitation), "setup")

    def _practice(self) -> NodeStatus | None:
        """Return the status of the cluster on screen if that is this user's practice cluster."""
        status = self.bridge.view.reference
        is_local = self.bridge.view.can_run_nodes and not self.app.clusters.location
        return status if is_local and status is not None and is_practice_cluster(status) else None

    async def _open_form(self, action: str, invitation: str | None) -> None:
        from dfs_core.local.run_modes import existing_node, possible_modes, usual_data_dir
        from dfs_tui.own_node.commands import shown_setup_command
        from dfs_tui.own_node.setup_dialog import SetupDialog

        if self.app.clusters.must_stay():
            return
        title = self.app.label_of(action)
        try:
            existing = await asyncio.to_thread(existing_node)
            directories = await asyncio.to_thread(lambda: {each: usual_data_dir(each) for each in possible_modes()})
        except (DfsError, OSError) as error:
            self.show_message(f"This machine cannot get a node: {error}", Level.ERROR)
            return
        if existing is not None:
            self._offer_existing(title, existing)
            return
        if not self.app.terminal.can_hand_over:
            command = shown_setup_command(next(iter(directories)), joins=invitation is not None)
            self.app.terminal.offer(title, ["This dashboard cannot set up a node."], command)
            return
        practice = self._practice()
        dialog = SetupDialog(
            title, directories, self._create, self.glyphs, invitation=invitation, leaves_practice=practice is not None
        )

        def closed(_: None) -> None:
            if dialog.outcome is not None:
                self.run(self._finish(dialog.outcome, practice), "setup")

        self.show_dialog(dialog, closed)

    async def _create(self, setup: Setup) -> Setup | str:
        """Run `init` or `join`. Returns a message if this machine has no node or certificate afterwards."""
        from dfs_core.local.run_modes import RunMode, existing_node, listen_error
        from dfs_tui.own_node.commands import setup_command

        invitation = setup.invitation
        try:
            if setup.is_operator:
                chosen = self.app.clusters.operator_folder
                setup = setup._replace(data_dir=expand_path(chosen) if chosen else operator_dir())
            elif setup.mode is not RunMode.SYSTEM:  # `init` would create a node that cannot start
                taken = await asyncio.to_thread(listen_error, setup.data_dir, setup.options.get("listen"))
                if taken is not None:
                    return fmt.printable(str(taken))
            outcome = await self.app.terminal.hand_over(
                setup_command(setup),
                stdin=f"{invitation.to_line()}\n" if invitation else "",
                capture=True,  # the recovery sheet must not stay in the terminal's scrollback
                pause=invitation is not None and invitation.asks_for_autolock,  # it says what a reboot will need
            )
            if outcome.code and await asyncio.to_thread(existing_node) is None:
                if invitation is None:
                    return "No cluster was created. Enter tries again."
                return "This machine has not joined. Enter tries again; a pasted invitation replaces this one."
            if setup.mode is not RunMode.SYSTEM and not setup.is_operator:
                await asyncio.to_thread(record_own_node, setup.data_dir)
        except (DfsError, OSError) as error:
            return fmt.printable(str(error))
        return setup._replace(is_cut_short=outcome.code != 0)

    async def _finish(self, setup: Setup, practice: NodeStatus | None) -> None:
        """Start the new node, show its cluster, and lead to the next step."""
        invitation = setup.invitation
        if practice and invitation and any(peer.node == str(invitation.inviter) for peer in practice.peers):
            practice = None  # this machine has joined that very cluster
        if setup.is_operator:
            await self._show(joined_cluster(self.app.clusters.operator_folder), practice)
        else:
            if setup.is_cut_short:  # after Ctrl+C, no further command may start unasked
                problem = "the command has not finished"
            else:
                problem = await self.app.own_node.start(setup.data_dir)
            await self._show(own_cluster(setup.data_dir), practice)
            if problem:
                self.bridge.note(Level.ERROR, f"The node was created, but is not ready: {problem}. S tries again.")
                return
        if not await self._answers():
            return
        if invitation is None:
            self.bridge.note(Level.INFO, "The cluster runs. Save its recovery sheet (E), then add a machine (A).")
            self.app.do("recovery")
            return
        self.bridge.note(Level.INFO, "This machine has joined the cluster.")
        if setup.is_operator and practice is not None:
            self._offer_to_delete(practice)

    def _offer_existing(self, title: str, data_dir: Path) -> None:
        practice = self._practice()

        async def resume() -> None:
            await self._show(own_cluster(data_dir, can_start=not self.app.read_only), practice)
            await self.app.own_node.offer_start(data_dir)

        text = [f"This machine already has a node, in {fmt.tilde(str(data_dir))}."]
        if practice is not None:
            text.append("If you open it, the practice cluster stops.")
        self.confirm(title, text, Answer("Open it", lambda: self.run(resume(), "setup"), harmless=True))

    async def _show(self, cluster: Cluster, practice: NodeStatus | None) -> None:
        """Switch to `cluster`, and stop the `practice` cluster if one is given."""
        self.app.clusters.add(cluster)
        await self.app.clusters.switch(cluster.label)
        self.app.enter("cluster")
        self.renew_origin()
        if practice is not None:
            await self._stop_practice()

    async def _answers(self) -> bool:
        """Wait for the first report of the cluster on screen, and return whether it has come."""
        bridge = self.bridge
        with suppress(TimeoutError):
            async with asyncio.timeout(_FIRST_REPORT_S):
                while bridge is self.bridge and bridge.view.reference is None:
                    await bridge.clock.sleep(_POLL_S)
        return bridge is self.bridge and bridge.view.reference is not None

    async def _stop_practice(self) -> None:
        from dfs_core.local import LocalCluster

        try:
            await LocalCluster().down()
        except DfsError as error:
            self.bridge.note(Level.WARNING, f"The practice cluster is still running: {error}")

    def _offer_to_delete(self, practice: NodeStatus) -> None:
        """Offer to delete the practice cluster, which takes precedence over an operator's cluster (see `paths`)."""
        text = [
            "As long as it exists, the dashboard and the commands use it by default, and not the cluster that you have"
            " joined. w switches between the two.",
            "",
            f"It has {fmt.plural(practice.keys, 'file')}. Deleting it cannot be undone.",
        ]
        delete = Answer("Delete it", lambda: self.run(self._delete_practice(), "setup"))
        self.confirm("Delete the practice cluster?", text, delete, danger=True)

    async def _delete_practice(self) -> None:
        from dfs_core.local import LocalCluster

        try:
            await LocalCluster().down()  # an earlier attempt may have failed
            await asyncio.to_thread(shutil.rmtree, local_root())
        except (DfsError, OSError) as error:
            self.bridge.note(Level.ERROR, f"The practice cluster was not deleted: {error}")
        else:
            self.bridge.note(Level.INFO, "Deleted the practice cluster.")
