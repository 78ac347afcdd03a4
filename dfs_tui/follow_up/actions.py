"""Report a theft, and take the steps that the cluster lists after it or after a recovery.

The cluster remembers the steps, so each of these actions can be left at any point.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.problems import follow_up_kinds as kinds
from dfs_core.problems.cluster_kinds import GC_PAUSED
from dfs_core.problems.kind import Kind
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import Problem
from dfs_core.util.format import shell_line
from dfs_tui.cluster.controller_base import TASK_ORIGIN, Controller
from dfs_tui.cluster.core_command import CoreCommand, Outcome
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.follow_up.missing_files import MissingFiles
from dfs_tui.follow_up.page import StepsPage
from dfs_tui.follow_up.plans import RECOVERY, THEFT, Plan, Progress, next_step, plan_of, progress_of
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import RESPONDING, node_rows
from dfs_tui.sharing.actions import name_and_limits, revoke_access
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import Choice, ask_word

if TYPE_CHECKING:
    from dfs_core.client import AccessEntry
    from dfs_tui.app.event_bridge import Bridge
    from dfs_tui.follow_up.lost_files import LostFiles

_STATUS_TRIES, _STATUS_POLL_S = 25, 0.2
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

    def prepare(self) -> None:
        self.missing_files = MissingFiles(self.app)
        self._last_plan = THEFT  # that of the last step that was taken

    def open_steps(self) -> list[Problem]:
        report = self.bridge.view.reference
        return [each for each in report.problems if plan_of(each)] if report else []

    def progress(self, plan: Plan) -> list[Progress]:
        return progress_of(plan, self.open_steps())

    def may_lift(self) -> bool:
        """Return whether no theft is known to await its review. Without a majority, a node lists no steps."""
        return self.bridge.view.can_store and not self._is_open(kinds.THEFT_REVIEW)

    def _is_open(self, *steps: Kind) -> bool:
        return any(kind_of(problem) in steps for problem in self.open_steps())

    @property
    def lost_files(self) -> LostFiles:
        from dfs_tui.follow_up.lost_files import LostFiles  # imported late, to keep startup fast

        return LostFiles(self.app)

    def can_recover_files(self) -> bool:
        return any(row.role == "vault" for row in node_rows(self.bridge.view))

    def do_recover_files(self) -> None:
        self.lost_files.from_vaults()

    # -- the page

    def open_page(self, plan: Plan) -> None:
        self.ask(StepsPage(plan, self), lambda chosen: chosen())

    def draw(self) -> None:
        """Update the page, if it is open."""
        self.missing_files.forget_ended()
        page = self.app.screen
        if isinstance(page, StepsPage) and page.is_mounted:
            page.show()

    def statement_of(self, step: Progress) -> str:
        first = step.problems[0]
        if len(step.problems) > 1:
            return " ".join(fmt.sentence(each.summary) for each in step.problems)
        if first.kind == kinds.LOST_MACHINES.name:  # a question, which needs no full stop
            return fmt.sentence(first.statement)[:-1]
        if first.kind != GC_PAUSED.name:
            return fmt.sentence(first.statement)
        if first.remedy.upgrade:
            return f"{fmt.sentence(first.summary)} First {first.remedy.text}."
        later = "" if self.may_lift() else " Deleting can be resumed after the review of the theft."
        return fmt.sentence(first.summary) + later

    def choices(self, step: Progress) -> list[Choice]:
        """Return the remedies of the step's problems. One that several of them have comes once, in its last place."""
        found = [choice for problem in step.problems for choice in self.app.to_do.remedies(problem)]
        unique = {(choice.label, choice.text): choice for choice in reversed(found)}
        return [*reversed(unique.values())]

    def take(self, plan: Plan, step: Progress) -> None:
        self._last_plan = plan
        choices = self.choices(step)
        if len(choices) == 1:
            choices[0].run()
        else:
            self.choose_from(step.label, choices)

    def show_by_hand(self, plan: Plan, step: Progress) -> None:
        back = Answer("Back", partial(self.open_page, plan), harmless=True, key="b")
        self.confirm(f"By hand: {step.label}", [each.text for each in step.problems], back)

    def _run_step(self, work: Awaitable[None], name: str) -> None:
        """Do the `work` of a step, and return to its page unless the user has turned to something else."""
        plan = self._last_plan

        async def run() -> None:
            await work
            origin = TASK_ORIGIN.get()
            if await self._is_listed(plan) and origin and origin.bridge is self.bridge and not self.is_typing(origin):
                self.open_page(plan)

        self.run(run(), name)

    async def _is_listed(self, plan: Plan) -> bool:
        """Return whether `plan` has an open step. Those of a theft that was just reported come with a later status."""
        for _ in range(_STATUS_TRIES):
            if next_step(self.progress(plan)):
                return True
            await asyncio.sleep(_STATUS_POLL_S)
        return False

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
        self._last_plan = THEFT
        self._run_step(_report_secrets(self.bridge), "report theft")

    # -- the steps

    def end(self, names: Sequence[str], outcome: str) -> None:
        """End the steps that `dfs-core dismiss NAMES` would."""
        self._run_step(end_steps(self.bridge, names, outcome), "end step")

    def ask_to_end(self, name: str, title: str, text: Sequence[str], answer: str) -> None:
        self.confirm(title, text, Answer(answer, partial(self.end, [name], answer)))

    def rotate(self, problem: Problem) -> None:
        is_elsewhere = self.app.terminal.is_remote or self.bridge.view.is_of_vault
        command = CoreCommand(("rotate",), machine="the machine of a full node" if is_elsewhere else "")
        text = [fmt.sentence(problem.statement), "", "A new sheet and new access keys come next."]

        def go_on(_: Outcome) -> None:
            self.renew_origin()
            self.open_page(THEFT)

        self.app.terminal.offer("Replace the secret", text, command, go_on, harmless=False)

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
        text = [
            effect,
            "",
            *map(name_and_limits, keys),
            "",
            "It cannot be undone, so note these limits. Give a new key only to a device or program that you recognise,"
            f" with the same name, permissions and folders. In Sharing ({KEY_OF['view_gateways']}),"
            f" {KEY_OF['add_access']} makes the key, and {KEY_OF['share_folders']} then shows its code for a phone.",
        ]
        revoke = Answer("Revoke", lambda: self._run_step(_revoke_all(bridge, keys), "revoke"))
        self.confirm(f"Revoke {fmt.plural(len(keys), 'access key')}?", text, revoke, danger=True)

    def ask_to_lift(self) -> None:
        """Run `recovery lift`. It asks for the owner's word while a step is open; otherwise this dialog does."""
        title, command = "Let the cluster delete again?", CoreCommand(("recovery", "lift"))
        if self._is_open(*kinds.BEFORE_LIFT) or not self.app.terminal.can_hand_over:
            self.app.terminal.offer(title, _LIFT, command)
            return
        files, tone = self.missing_files.summary(RECOVERY)
        text: list[str | Cell] = [*_LIFT, cell(fmt.clip(fmt.printable(files), 200, self.glyphs.ellipsis), tone)]
        dialog = ask_word(title, "checked", text, self.glyphs, label="word", answer="Resume deleting")
        self.ask(dialog, lambda _: self.run(self.app.terminal.hand_over(command), "command"))


async def end_steps(bridge: Bridge, names: Sequence[str], outcome: str) -> None:
    """End the steps of the kinds `names` for the whole cluster."""
    with bridge.track_action(shell_line(["dfs-core", "dismiss", *names]), "The step is still open") as action:
        await bridge.source.call(lambda client: client.dismiss_suggestion(*names))
        action.message = f"Noted: {outcome}"
    bridge.source.refresh()


async def _report_secrets(bridge: Bridge) -> None:
    if error := await bridge.result_or_error(bridge.source.call(lambda client: client.report_theft())):
        bridge.note(Level.ERROR, f"Nothing was changed: {error}")
    else:
        bridge.note(Level.WARNING, f"The cluster needs new secrets: {KEY_OF['to_do']} shows the steps")
    bridge.source.refresh()


async def _revoke_all(bridge: Bridge, keys: Sequence[AccessEntry]) -> None:
    for key in keys:
        await revoke_access(bridge, key)
    bridge.source.refresh()
