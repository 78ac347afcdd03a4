"""Open the dialog "To do", start its remedies, and dismiss suggestions."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_core.problems.health_kinds import NO_MAJORITY
from dfs_core.problems.problem import Problem
from dfs_core.util.format import shell_word
from dfs_tui.cluster.controller_base import Controller
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.follow_up.plans import plan_of
from dfs_tui.home.problem_list import all_problems, is_for_practice
from dfs_tui.home.to_do_dialog import Item, ToDoDialog
from dfs_tui.own_node.render import WAYS
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import Choice
from dfs_tui.widgets.format import clip, sentence

if TYPE_CHECKING:
    from dfs_tui.app.event_bridge import Bridge

_TITLE_WIDTH = 60  # a menu would omit the middle of a longer title, which names the nodes
_PRACTICE = (
    "This cluster is for practice: all copies are on this machine. A real one keeps them on three or more machines."
    " Synced folders can come along; other files stay here."
)


class ToDoActions(Controller):
    """The controller of the list of problems."""

    def do_to_do(self) -> None:
        if self.app.machine_page.machine is not None:
            self.app.machine_page.offer_steps()
            return
        self.app.machine_check.check_soon()
        mute = self.app.cluster_settings.ask_mute
        self.ask(ToDoDialog(self.app.view_model, self._of_row, self._next_steps, self._dismiss, mute), self._start)

    def remedies(self, problem: Problem) -> list[Choice]:
        from dfs_tui.home.remedies import remedies_for  # imported late, to keep startup fast

        return remedies_for(self.app, problem)

    def _of_row(self, problem: Problem) -> list[Choice]:
        if plan := plan_of(problem):
            return [Choice("Show the steps", partial(self.app.follow_up.open_page, plan))]
        return self.remedies(problem)

    def _dismiss(self, kind: str) -> None:
        async def dismiss(bridge: Bridge) -> None:
            await dismiss_suggestion(bridge, kind)
            self.app.machine_check.check_soon()

        self.run(dismiss(self.bridge), "dismiss")

    def lost_majority(self) -> Problem | None:
        """Return the problem that too few voters can be reached, if the cluster has it."""
        return next((each for each in all_problems(self.bridge.view) if each.kind == NO_MAJORITY.name), None)

    def divert_without_majority(self, change: str) -> bool:
        """Return whether the majority is lost, and then lead to its remedies. `change` continues "Cannot …"."""
        if (problem := self.lost_majority()) is None:
            return False
        item = Item(problem, self.remedies(problem))
        text = [sentence(problem.summary), "", "Machines can be added or removed only once that is solved."]
        self.confirm(f"Cannot {change} yet", text, Answer("Show what to do", partial(self._start, item), harmless=True))
        return True

    def _next_steps(self) -> list[Item]:
        if not is_for_practice(self.bridge.view):
            return []
        return [
            Item(Problem(way.id, "next", way.label, _PRACTICE), [Choice(way.label, partial(self.app.perform, way.id))])
            for way in WAYS
        ]

    def _start(self, item: Item) -> None:
        if len(item.remedies) == 1:
            item.remedies[0].run()
        else:
            self.choose_from(clip(item.problem.summary, _TITLE_WIDTH, self.glyphs.ellipsis), item.remedies)

    def do_doctor(self) -> None:
        text = ["This lists every check of the cluster and of this machine, also those that pass. It changes nothing."]
        self.app.terminal.offer("Doctor", text, CoreCommand(("doctor",), sudo=self.app.terminal.is_system_node))

    def draw(self) -> None:
        """Update the dialog, if it is open."""
        dialog = self.app.screen
        if isinstance(dialog, ToDoDialog) and dialog.is_mounted:
            dialog.show()


async def dismiss_suggestion(bridge: Bridge, kind: str) -> None:
    """Dismiss the suggestions of this kind for the whole cluster."""
    with bridge.track_action(f"dfs-core dismiss {shell_word(kind)}", "the suggestion was not dismissed") as action:
        await bridge.source.call(lambda client: client.dismiss_suggestion(kind))
        action.outcome = "dismissed"
        action.message = f"Dismissed the suggestion {kind} for the whole cluster"
