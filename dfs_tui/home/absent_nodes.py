"""The first steps for machines that cannot be reached: start them, or give this node their new addresses."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.local.background_node import start_in_background
from dfs_core.local.run_modes import address_error
from dfs_core.problems.problem import Problem
from dfs_core.util.format import short_id
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.nodes.render import it_or_them, names_of
from dfs_tui.nodes.state import RESPONDING, NodeRow, NodeState, node_rows
from dfs_tui.own_node.commands import service_command, service_of
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.confirm_dialogs import AskDialog, Choice
from dfs_tui.widgets.dialog import Dialog
from dfs_tui.widgets.format import printable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp


def _absent(app: DfsApp, problem: Problem) -> list[NodeRow]:
    """Return the absent nodes of other machines: those that `problem` names, or else all."""
    rows = [row for row in node_rows(app.bridge.view) if row.node and not row.local and row.state not in RESPONDING]
    rows = [row for row in rows if row.state is not NodeState.TOO_OLD]
    return [row for row in rows if short_id(row.node) in problem.nodes] or rows


def start_stopped(app: DfsApp, _: Problem) -> Choice | None:
    """Return the step that starts the stopped nodes of the local cluster."""
    rows = app.nodes.stopped()
    if not (rows and app.is_available("start")):
        return None
    return Choice(f"Start {names_of(rows)}", partial(app.nodes.start, rows))


def start_them(app: DfsApp, problem: Problem) -> Choice | None:
    """Return the step that says how to bring the machines back, which only their owner can do."""
    if not (rows := _absent(app, problem)):
        return None
    lines = [
        f"Switch on {names_of(rows)}, and check the network. If a machine runs but stays missing, open dfs-tui on it:"
        " the first screen says why, and leads to the next step.",
        "",
        "This dashboard notices by itself when a machine is back. You do not need to hurry.",
    ]
    title = f"Start {names_of(rows)}"
    wait = Answer(f"Wait for {it_or_them(rows)}", partial(app.enter, "cluster"), harmless=True)
    return Choice(title, partial(app.to_do.confirm, title, lines, wait), "nothing is lost; try this first")


def new_addresses(app: DfsApp, problem: Problem) -> Choice | None:
    """Return the step that restarts this machine's node with further addresses to try."""
    report = app.bridge.view.reference
    is_controlled = any(map(app.own_node.can_control, node_rows(app.bridge.view)))
    if report is None or not is_controlled or not _absent(app, problem):
        return None
    own = ", ".join(report.advertise or [report.listen])
    port = report.listen.rpartition(":")[2]

    def addresses_in(typed: str) -> list[str]:
        return [each if ":" in each else f"{each}:{port}" for each in typed.replace(",", " ").split()]

    def why_not(typed: str) -> str:
        return next(filter(None, map(address_error, addresses_in(typed))), "")

    def parse(typed: str) -> list[str] | None:
        return None if why_not(typed) else addresses_in(typed) or None

    def preview(typed: str) -> list[Cell]:
        buttons = Dialog.buttons([("enter", "Restart this node with them"), ("esc", "Cancel")])
        return [cell(printable(why_not(typed)), "warn"), buttons]

    def restart(addresses: Sequence[str]) -> None:
        app.own_node.work_on(partial(_restart, app, addresses))

    def ask() -> None:
        above = [
            "If all machines have moved to another network, they cannot find each other. Type the new address of each"
            f" missing machine, as HOST or HOST:PORT. This node is at {own}.",
            "",
        ]
        app.to_do.ask(AskDialog("New addresses", "hosts", parse, preview, app.glyphs, above=above), restart)

    return Choice("Enter new addresses", ask, "if the network has changed")


async def _restart(app: DfsApp, addresses: Sequence[str], data_dir: Path) -> None:
    bridge = app.bridge
    options = [f"--bootstrap={address}" for address in addresses]
    if managed := await asyncio.to_thread(service_of, data_dir):
        install = service_command(managed, "install", "--data-dir", str(data_dir))
        await app.terminal.hand_over(install._replace(arguments=(*install.arguments, "--", *options)), pause=False)
    elif problem := await app.own_node.stop(data_dir):
        bridge.note(Level.ERROR, f"Nothing was changed, because the node has not stopped: {problem}.")
    else:
        await start_in_background(data_dir, options)
        bridge.source.refresh()
