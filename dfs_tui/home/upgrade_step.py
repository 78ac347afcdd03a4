"""The step for machines that are too old to connect. It is the only one for each problem that they cause."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from dfs_core.problems.problem import Problem
from dfs_core.util.format import short_id
from dfs_tui.nodes.state import node_rows
from dfs_tui.nodes.upkeep_actions import HOW_TO_UPGRADE
from dfs_tui.widgets import format as fmt
from dfs_tui.widgets.answers import Answer
from dfs_tui.widgets.confirm_dialogs import Choice

if TYPE_CHECKING:
    from dfs_tui.app.dashboard import DfsApp


def upgrade_machines(app: DfsApp, problem: Problem) -> Choice:
    """Return the step that says how to upgrade the machines that the remedy of `problem` names."""
    rows = [row for row in node_rows(app.bridge.view) if row.node and short_id(row.node) in problem.remedy.upgrade]
    names = fmt.join_names([row.name for row in rows]) if rows else "that machine"  # an operator has no row
    lines = [
        f"Install the newest release of dfs on {names}. No data is lost, so remove or replace nothing.",
        "",
        HOW_TO_UPGRADE,
        "",
        "This dashboard notices by itself when a machine has connected.",
    ]
    title = f"Upgrade {names}"
    wait = Answer("Wait for the upgrade", partial(app.enter, "cluster"), harmless=True)
    return Choice(title, partial(app.to_do.confirm, title, lines, wait), "nothing is lost")
