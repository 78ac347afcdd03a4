"""Collect the problems that Home and the dialog "To do" show.

They are the list of the reference node, and the problems of this machine. In a local cluster, the dashboard also runs
the processes, and hears from nodes whose reports do not reach that node.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client.texts.practice_cluster import is_practice_cluster
from dfs_core.problems.advice import START, UPGRADE, it
from dfs_core.problems.cluster_kinds import (
    FOLDER_FAILING,
    LOCK_UNFINISHED,
    NODE_FULL,
    QUOTA_HISTORY_LARGE,
    QUOTA_NEARLY_FULL,
    SHEET_UNCONFIRMED,
    UNREACHABLE,
    UPLOADS_REFUSED,
)
from dfs_core.problems.dashboard_kinds import LOCAL_NODE_FAILED
from dfs_core.problems.health_kinds import LOCKED, NO_MAJORITY
from dfs_core.problems.kinds import NODE_KINDS, gravest_first
from dfs_core.problems.machine_kinds import FOLDER_NOT_SYNCED
from dfs_core.problems.problem import ERROR, Problem
from dfs_core.problems.suggestion_kinds import NO_CLUSTER_LOCK, NO_FUSE, SHARED_LINK_PAUSED
from dfs_core.util.format import short_id
from dfs_tui.cluster.state import ClusterView, ConnectionState
from dfs_tui.follow_up.plans import with_steps_joined
from dfs_tui.nodes.state import GONE, UNRESPONSIVE, NodeState, node_rows

if TYPE_CHECKING:
    from dfs_tui.app.view_model import ViewModel

_LOCK_STEPS = (NO_CLUSTER_LOCK.name, LOCK_UNFINISHED.name)
_KEY_HINTS = {  # an action, and its effect
    LOCKED.name: ("unlock", "unlocks it"),
    SHEET_UNCONFIRMED.name: ("recovery", "shows it"),
    NODE_FULL.name: ("view_space", "shows what can be freed"),
}
_NAMED_IN_DETAILS = {QUOTA_NEARLY_FULL.name, QUOTA_HISTORY_LARGE.name, UPLOADS_REFUSED.name, SHARED_LINK_PAUSED.name}
_STOPPED_HERE = {NodeState.KILLED, NodeState.STOPPED, NodeState.FAILED, NodeState.STARTING}


def all_problems(view: ClusterView, of_machine: Sequence[Problem] = ()) -> list[Problem]:
    """Return the problems and suggestions of the cluster on screen and of this machine, the gravest first.

    While no node answers, only the failures of local processes are known.
    """
    if view.connection is not ConnectionState.LIVE:
        return [*_failed_processes(view)]
    problems = view.reference.problems if view.reference is not None else []
    for link in filter(view.is_up, sorted(view.reports)):
        problems = _with_own_report(problems, view, link)
    failing = {each.subject for each in problems if each.kind == FOLDER_FAILING.name}
    of_machine = [each for each in of_machine if not (each.kind == FOLDER_NOT_SYNCED.name and each.subject in failing)]
    if view.is_of_vault:  # it has no files to mount
        of_machine = [each for each in of_machine if each.kind != NO_FUSE.name]
    problems = with_steps_joined(problems)
    return _with_lock_first(gravest_first([*map(_with_subject, problems), *_failed_processes(view), *of_machine]))


def _with_lock_first(ranked: list[Problem]) -> list[Problem]:
    """Put the last step of building a cluster first. Only errors stay ahead, except that of the sheet it replaces."""
    if not any(each.kind in _LOCK_STEPS for each in ranked):
        return ranked
    return sorted(
        ranked,
        key=lambda each: (each.severity != ERROR or each.kind == SHEET_UNCONFIRMED.name, each.kind not in _LOCK_STEPS),
    )


def _with_subject(problem: Problem) -> Problem:
    """Name the path in the summary, from which the node has left it out for the sake of vaults and alerts."""
    if problem.kind in _NAMED_IN_DETAILS and problem.details:
        return replace(problem, summary=problem.details, details="")
    return problem


def _with_own_report(problems: list[Problem], view: ClusterView, link: str) -> list[Problem]:
    """Return `problems` with what the node at `link` reports about itself."""
    report = view.reports[link].report

    def is_own(problem: Problem) -> bool:
        return problem.kind in NODE_KINDS and problem.nodes == [short_id(report.node)]

    return [*(each for each in problems if not is_own(each)), *filter(is_own, report.problems)]


def _failed_processes(view: ClusterView) -> Iterator[Problem]:
    for row in node_rows(view):
        if row.state in (NodeState.FAILED, NodeState.UNMADE) and row.note:
            yield LOCAL_NODE_FAILED(f"{row.name} {row.state}: {row.note}", subject=row.name)


def is_for_practice(view: ClusterView) -> bool:
    return view.can_run_nodes and (view.reference is None or is_practice_cluster(view.reference))


def short_advice(problem: Problem, view_model: ViewModel) -> str:
    """Return a first step for Home. The whole remedy is in "To do", which can also run its commands."""
    if machines := problem.remedy.upgrade:
        return UPGRADE(it=f"dfs on {'that machine' if len(machines) == 1 else 'those machines'}")
    if problem.kind in (UNREACHABLE.name, NO_MAJORITY.name) and problem.remedy.text:
        states = {row.state for row in node_rows(view_model.view)} & {*GONE, *UNRESPONSIVE, NodeState.STARTING}
        if states and states <= _STOPPED_HERE:  # no reason to check the network
            return ""
        return START(it=it(len(problem.nodes) or 1))
    return view_model.key_phrase(*_KEY_HINTS[problem.kind]) if problem.kind in _KEY_HINTS else ""
