"""The rows of "To do". Each problem is a row, but the nodes that are offline and all that follows from it are one.

Only the list and its count join them. The top line, Home's lines of health, alerts and mutes go by the problems.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dfs_core.problems import health_kinds as health
from dfs_core.problems.cluster_kinds import GATEWAY_OFFLINE, UNREACHABLE
from dfs_core.problems.dashboard_kinds import LOCAL_NODE_FAILED
from dfs_core.problems.problem import Problem
from dfs_core.util.format import short_id
from dfs_tui.home.health import current_problems
from dfs_tui.home.outage import subject
from dfs_tui.nodes.state import NodeRow, node_rows

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_OUTAGE_ROW = "outage"
_CAUSES = (health.NO_MAJORITY.name, UNREACHABLE.name)
_EFFECTS = frozenset(
    kind.name
    for kind in (
        health.NO_LEADER,
        health.DATA_UNREACHABLE,
        health.FEW_NODES,
        health.FEW_NODES_FOR_FOLDER,
        health.FEW_COPIES,
        health.COUNT_OUTDATED,
        health.COUNTING,
        health.EARLIER,
        GATEWAY_OFFLINE,
    )
)


class ToDoRow(NamedTuple):
    """A row. `shown` has its texts, and `problems` are those that it stands for, with their remedies and alerts."""

    shown: Problem
    problems: Sequence[Problem]


def to_do_rows(view_model: ViewModel) -> dict[str, ToDoRow]:
    """Return the rows, the gravest first. An id outlasts changes of the text, so that the cursor stays on its row."""
    problems = current_problems(view_model)
    causes = [problem for kind in _CAUSES for problem in problems if problem.kind == kind]
    offline_ids = {node for problem in causes for node in problem.nodes}
    offline = [row for row in node_rows(view_model.view) if row.node and short_id(row.node) in offline_ids]
    outage = causes + [problem for problem in problems if causes and _is_effect(problem, offline)]
    seen = Counter[str]()
    rows: dict[str, ToDoRow] = {}
    for problem in problems:
        if problem not in outage:
            identity = "/".join((problem.kind, *problem.nodes, problem.subject))
            seen[identity] += 1
            rows[f"{identity}/{seen[identity]}"] = ToDoRow(problem, [problem])
        elif _OUTAGE_ROW not in rows:
            rows[_OUTAGE_ROW] = ToDoRow(_joined(outage, offline), outage)
    return rows


def _is_effect(problem: Problem, offline: Sequence[NodeRow]) -> bool:
    if problem.kind == LOCAL_NODE_FAILED.name:
        return any(row.name == problem.subject for row in offline)
    return problem.kind in _EFFECTS


def _joined(outage: Sequence[Problem], offline: Sequence[NodeRow]) -> Problem:
    """Return the texts of the outage's row. The first of `outage` is its gravest cause."""
    cause = outage[0]
    if len(outage) == 1:
        return cause
    summary = cause.summary
    if cause.kind == UNREACHABLE.name and len(offline) > 1:
        summary = f"{subject(offline)} offline"
    if any(problem.kind == health.DATA_UNREACHABLE.name for problem in outage):
        summary += "; some files cannot be read"
    statements = dict.fromkeys(problem.statement for problem in outage if problem.statement != summary)
    remedies = dict.fromkeys(problem.remedy.text for problem in outage if problem.remedy.text)
    return replace(
        cause,
        summary=summary,
        details="; ".join(statements),
        remedy=replace(cause.remedy, text="; ".join(remedies)),
        since_ms=min((problem.since_ms for problem in outage if problem.since_ms), default=0),
    )
