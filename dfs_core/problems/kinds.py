"""The table of all kinds of problem. The docstring of the package lists what a new kind needs."""

from __future__ import annotations

from collections.abc import Iterable
from types import ModuleType

from dfs_core.problems import (
    cluster_kinds,
    dashboard_kinds,
    follow_up_kinds,
    health_kinds,
    machine_kinds,
    node_kinds,
    suggestion_kinds,
)
from dfs_core.problems.kind import Kind
from dfs_core.problems.problem import SEVERITIES, WARNING, Problem, Remedy


def _kinds_in(module: ModuleType) -> dict[str, Kind]:
    return {each.name: each for each in vars(module).values() if isinstance(each, Kind)}


HEALTH_KINDS = _kinds_in(health_kinds)
CLUSTER_KINDS = _kinds_in(cluster_kinds)
FOLLOW_UP_KINDS = _kinds_in(follow_up_kinds)
NODE_KINDS = _kinds_in(node_kinds)
MACHINE_KINDS = _kinds_in(machine_kinds)
DASHBOARD_KINDS = _kinds_in(dashboard_kinds)
SUGGESTION_KINDS = _kinds_in(suggestion_kinds)
KINDS = HEALTH_KINDS | DASHBOARD_KINDS | CLUSTER_KINDS | FOLLOW_UP_KINDS | NODE_KINDS | MACHINE_KINDS | SUGGESTION_KINDS

# An attacker could mute their alerts too, and waiting makes them worse.
NEVER_MUTED = (node_kinds.MASS_DELETION.name, health_kinds.DATA_LOST.name)

_POSITIONS = {name: position for position, name in enumerate(KINDS)}
# Absent nodes, and then the errors that they explain. They stand together, in the place of FEW_NODES.
_OUTAGE = (
    dashboard_kinds.LOCAL_NODE_FAILED.name,
    cluster_kinds.TOO_OLD.name,
    cluster_kinds.REJECTED.name,
    cluster_kinds.OTHER_RESTORE.name,
    cluster_kinds.UNREACHABLE.name,
    health_kinds.DATA_UNREACHABLE.name,
    health_kinds.FEW_NODES.name,
    health_kinds.FEW_NODES_FOR_FOLDER.name,
    health_kinds.FEW_COPIES.name,
)


def kind_of(problem: Problem) -> Kind:
    """Return the kind of `problem`. One that a newer release has added gets cautious defaults."""
    return KINDS.get(problem.kind) or Kind(problem.kind, problem.severity, "node", "", names_files=True)


def gravest_first(problems: Iterable[Problem]) -> list[Problem]:
    """Return `problems` without remarks, by severity and then in the order of the table, but causes first."""
    return sorted((each for each in problems if each.severity in SEVERITIES), key=_rank)


def _rank(problem: Problem) -> tuple[int, ...]:
    if problem.kind == cluster_kinds.GC_PAUSED.name:  # the pause protects the files until all else is mended
        return SEVERITIES.index(WARNING), len(KINDS) + 1
    severity = SEVERITIES.index(problem.severity)
    if problem.kind in _OUTAGE:
        return severity, _POSITIONS[health_kinds.FEW_NODES.name], _OUTAGE.index(problem.kind)
    return severity, _POSITIONS.get(problem.kind, len(KINDS))


def is_lasting(problem: Problem, wall_s: float) -> bool:
    """Return whether `problem` is old enough to be shown. Some states are normal while they are brief."""
    shown_after_s = kind_of(problem).shown_after_s
    return not shown_after_s or wall_s - problem.since_ms / 1000 >= shown_after_s


def without_names(problem: Problem) -> Problem:
    """Return `problem` for a receiver that must not learn the names of files."""
    kind = kind_of(problem)
    if not kind.names_files:
        return problem
    remedy = problem.remedy if kind.public_remedy else Remedy()
    return Problem(
        problem.kind, problem.severity, problem.summary, nodes=problem.nodes, remedy=remedy, since_ms=problem.since_ms
    )
