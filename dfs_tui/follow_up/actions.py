"""Report a theft, and take the steps that the cluster lists after it or after a recovery.

The cluster remembers the steps, so each of these actions can be left at any point.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.client import problems_of
from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import Problem
from dfs_core.util.format import shell_word
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.gateways.actions import revoke_access
from dfs_tui.nodes.state import RESPONDING, node_rows
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import Choice, ask_word

if TYPE_CHECKING:
    from dfs_core.client import AccessEntry
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.follow_up.lost_files import LostFiles

_NEXT = "C shows the next step"
_NEW_SECRETS = (
    "Do this if somebody else has seen the recovery sheet, or may have a full node that is no longer a member.",
    "",
    "Open invitations end now. To do then leads you through a check of the cluster, a new secret, a new sheet and new"
    " access keys. Each step says whom it locks out, and changes nothing before you confirm it.",
)
_LIFT = (
    "The cluster has deleted nothing since the recovery. Afterwards it does again, also the remains of files that it no"
    " longer lists. You cannot get those back later.",
    "",
    "Go on only if you have checked that no file is missing.",
)


class FollowUpActions(Controller):
    """The controller of the steps after an emergency."""

    def open_steps(self) -> list[Problem]:
        report = self.bridge.view.reference
        steps = (*kinds.AFTER_THEFT, *kinds.AFTER_RECOVERY)
        return [each for each in problems_of(report) if kind_of(each) in steps] if report else []

    @property
    def lost_files(self) -> LostFiles:
        from dfs_tui.follow_up.lost_files import LostFiles  # imported late, to keep startup fast

        return LostFiles(self.app)

    def do_recover_files(self) -> None:
        self.lost_files.from_vaults()

    # -- reporting a theft

    def do_stolen(self) -> None:
        """Remove the absent node that is selected in Nodes as stolen, or else ask which machine it is."""
        rows = [row for row in node_rows(self.bridge.view) if row.node and not self.app.terminal.is_here(row)]
        remove = partial(self.app.removal.ask_remove, stolen=True)
        selected = self.app.pane.selected_node() if self.app.key_context == "nodes" else ""
        if chosen := [row for row in rows if row.id == selected and row.state not in RESPONDING]:
            remove(chosen)
            return
        rows.sort(key=lambda row: row.state in RESPONDING)
        choices = [Choice(row.name, partial(remove, [row]), f"{row.role} node, {row.state}") for row in rows]
        for operator in self.bridge.view.operators:
            choices.append(
                Choice(operator.name, partial(self.app.machines.remove_operator, operator, True), "operator")
            )
        choices.append(Choice("Another one", self.do_new_secrets, "a full node that is already removed"))
        self.choose_from("Which machine is stolen or taken over?", choices)

    def do_new_secrets(self) -> None:
        if not self.refuse_without_majority("replace the secrets"):
            begin = Answer("Begin", self.report_secrets)
            self.confirm("Switch to new secrets?", _NEW_SECRETS, begin)

    def report_secrets(self) -> None:
        """Tell the cluster that somebody else may have its secrets."""
        self.run(_report_secrets(self.bridge), "report theft")

    # -- the steps

    def end(self, name: str, outcome: str) -> None:
        """End the steps that `dfs-core dismiss NAME` would."""
        self.run(end_step(self.bridge, name, outcome), "end step")

    def ask_to_end(self, name: str, title: str, text: Sequence[str], answer: str) -> None:
        self.confirm(title, text, Answer(answer, partial(self.end, name, answer)))

    def rotate(self, problem: Problem) -> None:
        is_elsewhere = self.app.terminal.is_remote or self.bridge.view.is_of_vault
        command = CoreCommand(("rotate",), machine="the machine of a full node" if is_elsewhere else "")
        text = [fmt.sentence(problem.statement), "", "To do then asks for a new sheet and new access keys."]
        self.app.terminal.offer("Replace the secret", text, command, harmless=False)

    def ask_to_revoke(self, problems: Sequence[Problem]) -> None:
        """Ask to revoke the access keys that `problems` name."""
        ids = {word for each in problems for word in kinds.THEFT_ACCESS_KEY.checked_command(each)[-1:]}
        self.run(self._ask_to_revoke(self.bridge, ids, problems), "revoke")

    async def _ask_to_revoke(self, bridge: Bridge, ids: set[str], problems: Sequence[Problem]) -> None:
        listed = await bridge.result_or_error(bridge.source.call(lambda client: client.list_access()))
        if isinstance(listed, str):
            self.show_message(f"The access keys cannot be listed: {listed}", Level.ERROR)
            return
        keys = [key for key in listed if key.access_key_id in ids]
        names = fmt.printable(", ".join(key.name for key in keys))
        effect = f"This locks out the programs and devices that use {names}, and ends their links."
        if len(problems) == 1:
            effect = fmt.sentence(problems[0].statement)
        text = [effect, "", "It cannot be undone. In Sharing (7), A makes a new access key, and L one for a device."]
        revoke = Answer("Revoke", lambda: self.run(_revoke_all(bridge, keys), "revoke"))
        self.confirm(f"Revoke {fmt.plural(len(keys), 'access key')}?", text, revoke, danger=True)

    def ask_to_lift(self) -> None:
        """Ask for the owner's word that the files were checked. The command then asks if it knows of missing ones."""
        title, command = "Let the cluster delete again?", CoreCommand(("recovery", "lift"))
        if not self.app.terminal.can_hand_over:
            self.app.terminal.offer(title, _LIFT, command)
            return
        dialog = ask_word(title, "checked", _LIFT, self.glyphs, label="word", answer="Resume deleting")
        self.ask(dialog, lambda _: self.run(self.app.terminal.hand_over(command), "command"))


async def end_step(bridge: Bridge, name: str, outcome: str) -> None:
    """End the steps of the kind `name` for the whole cluster."""
    with bridge.track_action(f"dfs-core dismiss {shell_word(name)}", "The step is still open") as action:
        await bridge.source.call(lambda client: client.dismiss_suggestion(name))
        action.message = f"Noted: {outcome}. C shows what remains"
    bridge.source.refresh()


async def _report_secrets(bridge: Bridge) -> None:
    if error := await bridge.result_or_error(bridge.source.call(lambda client: client.report_theft())):
        bridge.note(Level.ERROR, f"Nothing was changed: {error}")
    else:
        bridge.note(Level.WARNING, f"The cluster needs new secrets: {_NEXT}")
    bridge.source.refresh()


async def _revoke_all(bridge: Bridge, keys: Sequence[AccessEntry]) -> None:
    for key in keys:
        await revoke_access(bridge, key)
    bridge.source.refresh()
