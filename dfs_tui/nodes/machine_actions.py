"""Add another machine to the cluster with an invitation, and list the operators."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dfs_core.client import Invited, NotAllowed
from dfs_core.problems.advice import invitation_role
from dfs_core.util.format import folder_list
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level, NewNode
from dfs_tui.cluster.source import SourceError
from dfs_tui.nodes.actions import list_operators
from dfs_tui.nodes.removal_actions import remove_command
from dfs_tui.nodes.render import operator_history, operator_rights
from dfs_tui.nodes.state import NodeRow, full_node_besides, node_rows
from dfs_tui.widgets.cells import MenuItem
from dfs_tui.widgets.confirm_dialogs import MenuDialog
from dfs_tui.widgets.format import printable

if TYPE_CHECKING:
    from dfs_core.client import OperatorStatus
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.nodes.invitation import Invitation


class MachineActions(Controller):
    """The controller that invites machines."""

    def do_add(self) -> None:
        if not self.app.nodes.edit_failed_node(self.app.pane.selected_node()):
            self.add("node")

    def can_add(self) -> bool:
        view = self.bridge.view
        if view.can_run_nodes and not view.live:  # the first node needs no majority
            return not self.app.read_only
        return view.can_store and (self.app.read_only or self.bridge.source.permission == "manage")

    def label_add(self) -> str:
        failed = self.bridge.view.local.get(self.app.pane.selected_node())
        if failed is not None and failed.wish is not None:
            return "Try again"
        return "Add node" if self.bridge.view.can_run_nodes else ""

    def replace(self, old: NodeRow) -> None:
        """Begin to add a machine with the role of `old`."""
        self.add(invitation_role(old.role, old.capacity_bytes) if old.role == "vault" else "node", old.node)

    def add(self, role: str, replaced: str = "") -> None:
        """Begin to add a "node", "vault", "witness" or "operator". A node of the local cluster runs on this machine.

        `replaced` is the id of the node whose place the new one takes.
        """
        if self.app.to_do.divert_without_majority("add a machine"):
            return
        if role == "node" and self.bridge.view.can_run_nodes and not self.app.read_only:
            self.app.nodes.open_add(NewNode())
            return
        from dfs_tui.nodes.role_dialog import RoleDialog

        chosen = "full" if role == "node" else role
        open_invitation = partial(self._open_invitation, replaced=replaced)
        if self.app.read_only:
            open_invitation(chosen)
        elif not self.refuse_unless_manager("adding a machine"):
            dialog = RoleDialog(chosen, self.glyphs, uses_sudo=self.app.terminal.is_system_node)
            self.ask(
                dialog, lambda choice: self._ask_for_folders() if choice == "operator" else open_invitation(choice)
            )

    def _ask_for_folders(self) -> None:
        from dfs_tui.nodes.folders_dialog import ask_folders

        text = "Which folders may this operator use? It sees nothing of the others. You can add folders later."
        dialog = ask_folders("Add a machine: operator", text, self.glyphs, verb="Make the invitation", offers_all=True)
        self.ask(dialog, lambda folders: self._open_invitation("operator", "", folders))

    def _open_invitation(self, choice: str, replaced: str, folders: Sequence[str] = ()) -> None:
        from dfs_tui.nodes.invitation_dialog import InvitationDialog
        from dfs_tui.nodes.role_dialog import ROLES

        role, can = ROLES[choice].role, ROLES[choice].can
        bridge = self.bridge
        terminal = self.app.terminal
        command = CoreCommand(
            ("invite", "--role", role, *(("--can", can) if can else ()), *(f"--folder={each}" for each in folders)),
            sudo=role == "full" and terminal.is_system_node,
        )
        report = bridge.view.reference
        if report is not None and report.role == "vault":
            command = command._replace(machine=full_node_besides(bridge.view, report.node))
        elif role == "full" and terminal.is_remote:  # no operator may invite one
            command = command._replace(machine=full_node_besides(bridge.view, ""))
        # A full node gets the cluster's secrets, so its invitation goes to a browser no more than the sheet does.
        if self.app.read_only or command.machine or (role == "full" and not terminal.can_hand_over):
            text = ["The new machine needs an invitation, which this command prints."]
            if command.machine and role == "full" and not command.sudo:
                text.append("Put sudo before it if the node there is a system service.")
            terminal.offer("Add a machine", text, command)
            return
        dialog = InvitationDialog(
            role,
            lambda: bridge.result_or_error(self._invite(bridge, role, can, folders, command, replaced)),
            bridge,
            self.glyphs,
        )
        self.ask(dialog, lambda nodes: self._remove_replaced(nodes) if nodes else self.app.locking.do_lock())

    async def _invite(
        self, bridge: Bridge, role: str, can: str, folders: Sequence[str], command: CoreCommand, replaced: str
    ) -> Invitation:
        """Make the invitation that `command` stands for. Raises SourceError if that fails."""
        from dfs_core.client.texts.invitation_text import join_command, who_can_join
        from dfs_tui.nodes.invitation import Invitation

        status = await bridge.source.call(lambda client: client.status())
        operators = await bridge.source.call(lambda client: client.operators())
        away_s = 0.0
        if replaced and role != "operator":
            layout = await bridge.source.call(lambda client: client.layout())
            away_s = next((each.away_s for each in layout.nodes if each.node == replaced), 0.0)
        if command.sudo:
            invited = await self._invite_as_root(command)
        else:
            invited = await _invite_as_client(bridge, role, can, folders)
        return Invitation(
            line=invited.line,
            command=await asyncio.to_thread(join_command, role, Path(status.data_dir), "-", away_s),
            expires_wall_s=bridge.wall() + invited.expires_s,
            warnings=tuple(invited.warnings),
            reach=await asyncio.to_thread(who_can_join, status),
            members=frozenset(peer.node for peer in status.peers) | {one.node for one in operators},
        )

    async def _invite_as_root(self, command: CoreCommand) -> Invited:
        with_json = command._replace(arguments=(*command.arguments, "--json"))
        outcome = await self.app.terminal.hand_over(with_json, capture=True, pause=False)
        if outcome.code:
            raise SourceError("the command with sudo failed or was interrupted.")
        try:
            return msgspec.json.decode(outcome.output, type=Invited)
        except msgspec.DecodeError:
            raise SourceError("the command with sudo printed something else.") from None

    def _remove_replaced(self, nodes: list[str]) -> None:
        rows = {row.node: row for row in node_rows(self.bridge.view) if row.node in nodes}
        if len(rows) > 1:
            items = [MenuItem(row.node, row.name, row.note) for row in rows.values()]
            menu = MenuDialog("Which one was replaced?", items, self.glyphs)
            self.ask(menu, lambda node: self.app.removal.ask_remove([rows[node]]))
        else:
            self.app.removal.ask_remove([*rows.values()])

    # -- operators

    def do_operators(self) -> None:
        self.run(self._show_operators(self.bridge), "operators")

    def can_operators(self) -> bool:
        return bool(self.bridge.view.operators)

    async def _show_operators(self, bridge: Bridge) -> None:
        operators = await list_operators(bridge)
        if isinstance(operators, str):
            self.show_message(f"The operators cannot be listed: {operators}", Level.ERROR)
        elif not operators:
            self.show_message("This cluster has no operators.")
        else:
            items = [
                MenuItem(one.node, one.name, f"can {operator_rights(one)}, {operator_history(one)}")
                for one in operators
            ]
            by_id = {one.node: one for one in operators}
            menu = MenuDialog("Operators: choose one to remove it", items, self.glyphs)
            self.ask(menu, lambda node: self.remove_operator(by_id[node]))

    def add_folders(self, operator: OperatorStatus) -> None:
        """Ask for more folders for an operator that is limited to folders."""
        from dfs_tui.nodes.folders_dialog import ask_folders

        name = printable(operator.name)
        text = f"{name} may use {printable(folder_list(operator.folders))}. To take a folder away, remove the operator."
        dialog = ask_folders(f"Add folders for {name}", text, self.glyphs, verb="Add them", offers_all=False)
        self.ask(dialog, lambda folders: self.run(self._add_folders(self.bridge, operator, folders), "add folders"))

    async def _add_folders(self, bridge: Bridge, operator: OperatorStatus, folders: Sequence[str]) -> None:
        adding = bridge.source.call(lambda client: client.add_operator_folders(operator.node, folders))
        if error := await bridge.result_or_error(adding):
            self.show_message(f"No folder was added: {error}", Level.ERROR)
        else:
            self.show_message(printable(f"{operator.name} may now use {folder_list(folders)} too."))
            await list_operators(bridge)

    def remove_operator(self, operator: OperatorStatus, stolen: bool | None = None) -> None:
        """Offer to remove `operator`. If `stolen` is None, first ask whether somebody else may have its machine."""
        if self.refuse_unless_manager("removing an operator") or self.refuse_without_majority("remove an operator"):
            return
        if stolen is None:
            self.app.removal.ask_if_stolen(operator.name, partial(self.remove_operator, operator))
            return
        text = "The command lists the invitations and keys that end with this operator, and then asks you."
        self.app.terminal.offer(f"Remove {operator.name}?", [text], remove_command(operator.node, stolen=stolen))


async def _invite_as_client(bridge: Bridge, role: str, can: str, folders: Sequence[str]) -> Invited:
    try:
        return await bridge.source.call(lambda client: client.invite(role, can=can, folders=folders))
    except SourceError as error:
        if not isinstance(error.__cause__, NotAllowed):
            raise
        where = full_node_besides(bridge.view, "")
        raise SourceError(f"{error}. On {where}, use the dashboard or 'dfs-core invite --role {role}'.") from error
