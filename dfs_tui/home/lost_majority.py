"""The way on after most voters are lost: the owner names the destroyed machines, and `force-quorum` does the rest."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from dfs_core.problems.health_kinds import NO_MAJORITY
from dfs_core.problems.node_kinds import REFUSED
from dfs_core.problems.problem import Problem
from dfs_core.util.format import short_id
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.home.problem_list import all_problems
from dfs_tui.home.stopped_node import offer_while_stopped
from dfs_tui.nodes.render import it_or_them, names_of
from dfs_tui.nodes.state import RESPONDING, NodeRow, NodeState, node_rows
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import AskDialog, Choice
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.format import printable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp


def go_on_without(app: DfsApp, problem: Problem) -> Choice | None:
    """Return the step that asks which machines are destroyed. It needs a full node that runs."""
    rows = [row for row in node_rows(app.bridge.view) if row.node and (row.voter or row.role == "full")]
    absent = [row for row in rows if row.state not in RESPONDING]
    running = [row for row in rows if row.state in RESPONDING]
    full_nodes = [row for row in running if row.role == "full"]
    has_majority = sum(row.voter for row in running) > sum(row.voter for row in absent)
    if not absent or not full_nodes or (has_majority and problem.kind != NO_MAJORITY.name):
        return None
    if any(row.state is NodeState.TOO_OLD for row in absent):
        return None
    if any(each.kind == REFUSED.name for each in all_problems(app.bridge.view)):
        return _go_on_there(app, problem, [row for row in absent if row.role == "full"])
    survivor = max(full_nodes, key=lambda row: (row.voter, app.terminal.is_here(row)))
    # The command requires the name of every witness, and the option below if no complete log is left. A node without a
    # leader for another reason may be the outdated one, so it must not override that check.
    witnesses = [row for row in running if row.role != "full"]
    is_last = problem.kind == NO_MAJORITY.name and not any(row.voter for row in full_nodes if row != survivor)

    def offer(destroyed: Sequence[NodeRow]) -> None:
        arguments = ["recovery", "force-quorum"]
        for row in (*destroyed, *witnesses):
            arguments += ["--destroyed", short_id(bytes.fromhex(row.node).hex())]
        lines = [
            f"Changes that only {names_of(destroyed)} had are lost. Leave all other machines running. The command lists"
            " the files that cannot be read, and asks before it changes anything.",
            *(f"{row.name} is named, too, because a witness loses its vote. It keeps its data." for row in witnesses),
        ]
        title = f"Go on without {names_of(destroyed)}?"
        offer_while_stopped(app, survivor, title, lines, arguments + ["--last-voter"] * is_last)

    def ask() -> None:
        app.to_do.ask(_ask_destroyed(app, absent), offer)

    return Choice("Go on without them", ask, "only if they are destroyed")


def _go_on_there(app: DfsApp, problem: Problem, others: Sequence[NodeRow]) -> Choice | None:
    """Return the step for an outdated node that the only other full node refuses, which then has no majority either."""
    if len(others) != 1:
        return None
    title = f"Go on with {others[0].name}"
    show = partial(offer_while_stopped, app, others[0], title, [problem.text], ["recovery", "force-quorum"])
    return Choice(title, show, "if it has no majority either")


def _ask_destroyed(app: DfsApp, absent: Sequence[NodeRow]) -> AskDialog[list[NodeRow]]:
    """Return the dialog in which the owner types the names. It suggests none, so no habitual key can answer it."""
    by_name = {row.name: row for row in absent}

    def names_in(typed: str) -> list[str]:
        words = dict.fromkeys(typed.replace(",", " ").split())
        return [word for word in words if word != "and" or word in by_name]

    def why_not(typed: str) -> str:
        names = names_in(typed)
        if unknown := [name for name in names if name not in by_name]:
            return f"{unknown[0]} is none of the missing machines."
        if left := [row for row in absent if row.voter and row.name not in names]:
            return f"If {names_of(left)} can still run, cancel and start {it_or_them(left)} first."
        return "" if names else "Name at least one."

    def parse(typed: str) -> list[NodeRow] | None:
        return None if why_not(typed) else [by_name[name] for name in names_in(typed)]

    def preview(typed: str) -> list[Cell]:
        problem = why_not(typed)
        buttons = [("esc", "Cancel")] if problem else [("enter", "Continue"), ("esc", "Cancel")]
        return [cell(printable(problem), "warn"), Dialog.buttons(buttons)]

    above = [
        f"Missing: {', '.join(by_name)}.",
        "",
        "Type the names of those that will never run again. If a machine is only switched off, cut off or being"
        " repaired, wait for it instead: then nothing is lost.",
        "",
    ]
    return AskDialog("Which machines are destroyed?", "names", parse, preview, app.glyphs, above=above, danger=True)


def restore_elsewhere(app: DfsApp, _: Problem) -> Choice | None:
    """Return the step for the dashboard of a vault that reaches no full node."""
    view = app.bridge.view
    if (report := view.reference) is None or not view.is_of_vault:
        return None
    if any(row.role == "full" and row.state in RESPONDING for row in node_rows(view)):
        return None
    address = next(iter(report.advertise), report.listen)
    lines = [
        'Leave this vault running. Install dfs on a new machine, and choose "Restore from a vault" in its dashboard. It'
        f" asks for the recovery sheet, and for this address: {address}"
    ]
    command = CoreCommand(("recovery", "restore", "--from", address), sudo=True, machine="the new machine")
    show = partial(app.terminal.offer, "Restore the cluster", lines, command)
    return Choice("Restore the cluster", show, "only if every full node is lost")
