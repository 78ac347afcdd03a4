"""Run a command that needs this machine's node to be stopped: stop the node, run the command, and start it again.

Nothing records the progress. If the terminal is closed in between, the node is merely stopped, and still has the
problem that led here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client import DfsError
from dfs_core.local.background_node import stop_process
from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.nodes.state import NodeRow, node_rows
from dfs_tui.own_node.commands import service_command, service_of
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.format import printable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp


def own_row(app: DfsApp) -> NodeRow | None:
    """Return the node of this machine if the dashboard can stop and start it."""
    if not app.terminal.can_hand_over or not app.own_node.is_attached:
        return None
    return next(filter(app.terminal.is_here, node_rows(app.bridge.view)), None)


def offer_while_stopped(
    app: DfsApp, row: NodeRow, title: str, lines: Sequence[str | Cell], arguments: Sequence[str]
) -> None:
    """Show the command with these `arguments` for the node of `row`, and run it if the user agrees.

    For a node that the dashboard cannot stop, only say where to run it.
    """
    if (own := own_row(app)) is None or own.node != row.node:
        command = CoreCommand(tuple(arguments), sudo=app.terminal.is_system_node, machine=row.name)
        elsewhere = f"The dashboard on {row.name} can do it. By hand, stop the node first, and start it afterwards."
        app.terminal.offer(title, [*lines, elsewhere], command)
        return

    async def ask(data_dir: Path) -> None:
        place = ("--data-dir", str(data_dir))
        command = CoreCommand((*arguments, *place), sudo=app.terminal.is_system_node, selects_node=False)
        steps = f"The dashboard stops {row.name}, runs this in the terminal, and starts {row.name} again:"
        shown = cell(printable(f"$ {app.terminal.line_of(command)}"), "accent")
        answer = Answer("Run it", lambda: app.to_do.run(_run(app, data_dir, command), "remedy"))
        app.to_do.confirm(title, [*lines, "", steps, shown], answer, danger=True)

    app.own_node.work_on(ask)


async def _run(app: DfsApp, data_dir: Path, command: CoreCommand) -> None:
    bridge = app.bridge
    if problem := await stop(app, data_dir):
        bridge.note(Level.ERROR, f"Nothing was changed, because the node has not stopped: {problem}.")
        return
    await app.terminal.hand_over(command)
    if problem := await app.own_node.start(data_dir):  # also if the command was declined, or has failed
        bridge.note(Level.ERROR, f"The node is not ready: {problem}. S tries again, l shows its log.")
    bridge.source.refresh()


async def stop(app: DfsApp, data_dir: Path) -> str:
    """Stop the node in `data_dir`. Returns "", or the problem."""
    try:
        if managed := await asyncio.to_thread(service_of, data_dir):
            command = service_command(managed, "stop")
            if (await app.terminal.hand_over(command, pause=False)).code:
                return f"'{app.terminal.line_of(command)}' has not finished"
        await stop_process(data_dir)  # it may have been started by hand
    except (DfsError, OSError) as error:
        return str(error)
    return ""
