"""Run a command that needs this machine's node to be stopped: stop the node, run the command, and start it again.

Nothing records the progress. If the terminal is closed in between, the node is merely stopped, and still has the
problem that led here.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_tui.cluster.core_command import CoreCommand
from dfs_tui.cluster.shared_value_types import Level
from dfs_tui.key_names import KEY_OF
from dfs_tui.nodes.state import NodeRow
from dfs_tui.own_node.commands import command_on
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.cells import Cell, cell
from dfs_tui.widgets.format import printable

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp


def offer_while_stopped(
    app: DfsApp, row: NodeRow, title: str, lines: Sequence[str | Cell], arguments: Sequence[str]
) -> None:
    """Show the command with these `arguments` for the node of `row`, and run it if the user agrees.

    For a node that the dashboard cannot stop, only say where to run it.
    """
    if not app.own_node.can_control(row):
        command = CoreCommand(tuple(arguments), sudo=app.terminal.is_system_node, machine=row.name)
        elsewhere = f"The dashboard on {row.name} can do it. By hand, stop the node first, and start it afterwards."
        app.terminal.offer(title, [*lines, elsewhere], command)
        return

    async def ask(data_dir: Path) -> None:
        command = await asyncio.to_thread(command_on, data_dir, *arguments, "--data-dir", str(data_dir))
        steps = f"The dashboard stops {row.name}, runs this in the terminal, and starts {row.name} again:"
        shown = cell(printable(f"$ {app.terminal.line_of(command)}"), "accent")
        answer = Answer("Run it", lambda: app.to_do.run(_run(app, data_dir, command), "remedy"))
        app.to_do.confirm(title, [*lines, "", steps, shown], answer, danger=True)

    app.own_node.work_on(ask)


async def _run(app: DfsApp, data_dir: Path, command: CoreCommand) -> None:
    bridge = app.bridge
    if problem := await app.own_node.stop(data_dir):
        bridge.note(Level.ERROR, f"Nothing was changed, because the node has not stopped: {problem}.")
        return
    await app.terminal.hand_over(command)
    if problem := await app.own_node.start(data_dir):  # also if the command was declined, or has failed
        bridge.note(
            Level.ERROR,
            f"The node is not ready: {problem}. {KEY_OF['start']} tries again, {KEY_OF['node_log']} shows its log.",
        )
    bridge.source.refresh()
