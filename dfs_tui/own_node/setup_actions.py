"""Give this machine a node: create a cluster, join one, or restore one from a vault.

The real `init`, `join` or `recovery restore` creates the node. Everything after that is the start of a stopped node
(`actions.py`), and the page "This machine" continues a setup that was interrupted. Modules are imported late,
because most sessions never need them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.client.texts.practice_cluster import is_practice_cluster
from dfs_core.machine.directory_state import State, state_on_disk
from dfs_core.paths import expand_path, operator_dir
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.known_clusters import Cluster, joined_cluster, own_cluster
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.cluster.state import ClusterView, ConnectionState
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import node_rows
from dfs_tui.own_node.give_up_actions import REPLACEABLE
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer

if TYPE_CHECKING:
    from dfs_core.client import NodeStatus
    from dfs_core.local.machine_state import Machine
    from dfs_tui.cluster.core_command import Outcome
    from dfs_tui.own_node.commands import Setup

_FIRST_REPORT_S = 30.0
_FIRST_VOTE_S = 120.0
_POLL_S = 0.1
_FAILURES = {
    "create_cluster": "No cluster was created. Enter tries again.",
    "join_cluster": "This machine has not joined. Enter tries again; a pasted invitation replaces this one.",
    "restore_cluster": "Nothing was restored. Enter tries again.",
}


class SetupActions(Controller):
    """The controller that gives this machine its own node, or makes it an operator."""

    def do_create_cluster(self) -> None:
        self.run(self._begin("create_cluster"), "setup")

    def do_join_cluster(self, invitation: str = "") -> None:
        machine = self.app.machine_page.machine
        if machine is not None and machine.state is State.REMOVED:
            self.run(self.app.rejoining.open_form(machine, invitation, gets_files=machine.is_left_out), "setup")
        else:
            self.join_as_new_node(invitation)

    def join_as_new_node(self, invitation: str = "") -> None:
        self.run(self._begin("join_cluster", invitation), "setup")

    def do_restore_cluster(self) -> None:
        self.run(self._begin("restore_cluster"), "setup")

    def _practice(self) -> NodeStatus | None:
        """Return the status of the cluster on screen if that is this user's practice cluster."""
        status = self.bridge.view.reference
        return status if self._shows_local_cluster() and status is not None and is_practice_cluster(status) else None

    def _shows_local_cluster(self) -> bool:
        return self.bridge.view.can_run_nodes and not self.app.clusters.location

    async def _practice_once_started(self) -> NodeStatus | None:
        """Return what `_practice` does, but first wait for a local cluster that is still starting."""
        if self._shows_local_cluster() and self.bridge.view.connection is not ConnectionState.FAILED:
            await self._answers()
        return self._practice()

    async def _begin(self, action: str, invitation: str = "") -> None:
        """Open the form for `action`, or first deal with the node that this machine has."""
        from dfs_core.local.machine_state import VACANT

        if self.app.clusters.must_stay():
            return
        page = self.app.machine_page
        try:
            found = await page.examine()
        except (DfsError, OSError) as error:
            self.show_message(f"This machine cannot get a node: {error}", Level.ERROR)
            return
        # The command of an unfinished setup may have got further than this user can see.
        machine = await page.make_certain(found) if found.state is State.UNFINISHED else found
        if machine is None:
            return
        is_on_page = page.machine is not None and page.machine.data_dir == machine.data_dir
        if machine.state in VACANT:
            await self._open_form(action, invitation, machine)
        elif is_on_page and machine.state in REPLACEABLE and self.app.terminal.can_hand_over:
            self.app.giving_up.ask_to_replace(machine, partial(self._begin_again, action, invitation, machine))
        else:
            self._offer_existing(self.app.label_of(action), machine)

    async def _begin_again(self, action: str, invitation: str, given_up: Machine) -> None:
        """Open the form, and note the setup at once: without a node, the next start would show the practice cluster."""
        with suppress(DfsError, OSError):  # the form reports what stands in the way
            await asyncio.to_thread(_note_setup, action, given_up)
        await self._open_form(action, invitation, given_up)

    async def _open_form(self, action: str, invitation: str, machine: Machine) -> None:
        from dfs_tui.own_node.commands import Way, offered_directories, shown_setup_command
        from dfs_tui.own_node.setup_dialog import SetupDialog

        title, way = self.app.label_of(action), Way(action)
        try:
            directories = await asyncio.to_thread(offered_directories, machine)
        except (DfsError, OSError) as error:
            self.show_message(f"This machine cannot get a node: {error}", Level.ERROR)
            return
        if not self.app.terminal.can_hand_over:
            command = shown_setup_command(next(iter(directories)), way)
            self.app.terminal.offer(title, ["This dashboard cannot set up a node."], command)
            return
        practice = self._practice()
        create = partial(self._create, machine)
        dialog = SetupDialog(
            title,
            way,
            directories,
            create,
            self.glyphs,
            invitation=invitation,
            leaves_practice=practice is not None,
            folders=await self.app.take_along.folders_of(practice.cluster) if practice else (),
        )

        async def go_on(setup: Setup | None) -> None:
            self.renew_origin()
            if setup is None:
                await self._open_form(Way.RESTORE, "", machine)
            elif setup.way is way:
                await self._finish(setup, practice or await self._practice_once_started())
            elif setup.invitation is not None:
                self.bridge.note(Level.INFO, "A full node still runs, so nothing needs restoring. It has invited you.")
                await self._open_form(Way.JOIN, setup.invitation.to_line(), machine)

        def closed(_: None) -> None:
            if dialog.outcome is not None or dialog.wants_restore:
                self.run(go_on(dialog.outcome), "setup")
            else:
                self.run(_cancel_setup(), "setup")

        self.show_dialog(dialog, closed)

    async def _create(self, before: Machine, setup: Setup) -> Setup | str:
        """Run the command. Returns a message if this machine has no node or certificate afterwards.

        If a restore finds a running full node, the result is the join to which that node invites.
        """
        from dfs_core.local.run_modes import listen_error

        try:
            if setup.is_operator:
                return await self._join_as_operator(before, setup)
            if not setup.is_system and (taken := await asyncio.to_thread(listen_error, setup.data_dir, setup.listen)):
                return fmt.printable(str(taken))  # `init` would create a node that cannot start
            return await self._create_node(setup)
        except (DfsError, OSError) as error:
            return fmt.printable(str(error))
        finally:
            self.app.machine_page.look_again()

    async def _join_as_operator(self, before: Machine, setup: Setup) -> Setup | str:
        from dfs_core.local.begun_setup import give_up_setup

        chosen = self.app.clusters.operator_folder
        setup = setup._replace(data_dir=expand_path(chosen) if chosen else operator_dir())
        if (await self._run(setup)).code:
            return _FAILURES[setup.way]
        if before.state is State.UNFINISHED:  # it would hide the operator's cluster
            await asyncio.to_thread(give_up_setup, before.directory)
        await _cancel_setup()
        return setup

    async def _create_node(self, setup: Setup) -> Setup | str:
        from dfs_core.client.texts.pasted_invitation import invitation_in
        from dfs_core.local import begun_setup
        from dfs_core.local.machine_state import VACANT, examine
        from dfs_tui.own_node.commands import Way

        if (await examine(setup.data_dir)).state not in VACANT:
            return f"{fmt.printable(str(setup.data_dir))} has the data of a node. Choose another directory."
        replaces = await asyncio.to_thread(begun_setup.recorded_directory)
        note = begun_setup.BegunSetup(str(setup.data_dir), setup.is_system, setup.way, str(replaces or ""))
        await asyncio.to_thread(begun_setup.begin_setup, note)
        outcome = await self._run(setup)
        if (await examine(setup.data_dir)).state not in VACANT:
            if not setup.is_system:  # a system node is finished once this user may use it
                await asyncio.to_thread(begun_setup.finish_setup, setup.data_dir)
            return setup._replace(is_cut_short=outcome.code != 0)
        if outcome.code:
            return _FAILURES[setup.way]
        await asyncio.to_thread(begun_setup.drop_setup)
        return setup._replace(way=Way.JOIN, invitation=invitation_in(outcome.output))

    async def _run(self, setup: Setup) -> Outcome:
        from dfs_tui.own_node.commands import Way, setup_command

        invitation = setup.invitation
        explains_autolock = invitation is not None and invitation.asks_for_autolock  # what a reboot will need
        return await self.app.terminal.hand_over(
            setup_command(setup),
            stdin=f"{invitation.to_line()}\n" if invitation else "",
            capture=True,  # the recovery sheet must not stay in the terminal's scrollback
            pause=explains_autolock or setup.way is Way.RESTORE,
        )

    async def _finish(self, setup: Setup, practice: NodeStatus | None) -> None:
        """Start the new node, show its cluster, and lead to the next step."""
        invitation = setup.invitation
        if practice and invitation and any(peer.node == str(invitation.inviter) for peer in practice.peers):
            practice = None  # this machine has joined that very cluster
            setup = setup._replace(folders=())
        if setup.is_operator:
            await self._show(joined_cluster(self.app.clusters.operator_folder), practice)
        else:
            if setup.is_cut_short:  # after Ctrl+C, no further command may start unasked
                problem = "the command has not finished"
            else:
                problem = await self.app.own_node.start(setup.data_dir)
            await self._show(own_cluster(setup.data_dir), practice)
            if problem:
                self.bridge.note(Level.ERROR, f"The node was created, but is not ready: {problem}.")
                return
        if not await self._answers():
            return
        await self.app.take_along.take(setup.folders, partial(self._lead_on, setup))

    def _lead_on(self, setup: Setup) -> None:
        if setup.way == "restore_cluster":
            self.bridge.note(Level.INFO, f"The cluster is restored. {KEY_OF['to_do']} lists what remains to be done.")
            return
        if setup.invitation is None:
            self.bridge.note(
                Level.INFO,
                f"The cluster runs. Save its recovery sheet ({KEY_OF['recovery']}),"
                f" then add a machine ({KEY_OF['add']}).",
            )
            self.app.do("recovery")
            return
        self.bridge.note(Level.INFO, "This machine has joined the cluster.")
        if setup.invitation.role == "full":
            self.run(self._go_on_to_lock(), "setup")

    async def _go_on_to_lock(self) -> None:
        """Begin the last step if this node makes the cluster qualify. If the user is busy by then, To do has it."""
        origin, members = self.renew_origin(), len(node_rows(self.bridge.view))
        is_due = await self._comes_true(lambda view: view.is_lock_due, _FIRST_VOTE_S)
        is_last = len(node_rows(self.bridge.view)) == members  # otherwise the dashboard of a later machine goes on
        if is_due and is_last and not self.is_typing(origin):
            self.app.locking.do_lock()

    def _offer_existing(self, title: str, machine: Machine) -> None:
        practice = self._practice()

        def resume() -> None:
            self.run(self._show(own_cluster(machine.directory), practice), "setup")

        text = [f"This machine already has a node, in {fmt.tilde(machine.data_dir)}. It is {machine.state}."]
        if practice is not None:
            text.append("If you open it, the practice cluster stops.")
        self.confirm(title, text, Answer("Open it", resume, harmless=True))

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
        return await self._comes_true(lambda view: view.reference is not None, _FIRST_REPORT_S)

    async def _comes_true(self, condition: Callable[[ClusterView], bool], within_s: float) -> bool:
        bridge = self.bridge
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while bridge is self.bridge and not condition(bridge.view):
                    await bridge.clock.sleep(_POLL_S)
        return bridge is self.bridge and condition(bridge.view)

    async def _stop_practice(self) -> None:
        from dfs_core.local import LocalCluster

        try:
            await LocalCluster().down()
        except DfsError as error:
            self.bridge.note(Level.WARNING, f"The practice cluster is still running: {error}")


def _note_setup(way: str, given_up: Machine) -> None:
    from dfs_core.local.begun_setup import BegunSetup, begin_setup
    from dfs_core.local.run_modes import RunMode
    from dfs_tui.own_node.commands import offered_directories

    mode, data_dir = next(iter(offered_directories(given_up).items()))
    if state_on_disk(data_dir, None) is State.NO_NODE:
        begin_setup(BegunSetup(str(data_dir), mode is RunMode.SYSTEM, way))


async def _cancel_setup() -> None:
    from dfs_core.local.begun_setup import cancel_setup

    with suppress(DfsError, OSError):  # the page then offers to give it up
        await asyncio.to_thread(cancel_setup)
