"""Decide how much of the health state is left once the absences of intermittent nodes are excused.

Only the alerts ask this: `health` shows the copies that can be reached now.
"""

from __future__ import annotations

from collections.abc import Set

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.limits import COPIES_MAX
from dfs_core.model.audit.health import DEGRADED, HEALTHY, copies_of
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.problems import health_kinds as kinds
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import Problem

_ONLY_DEGRADING = {
    each.name
    for each in (
        kinds.COUNTING,
        kinds.COUNT_OUTDATED,
        kinds.LAGGING,
        kinds.SNAPSHOT_DAMAGED,
        kinds.FEW_NODES,
        kinds.FEW_NODES_FOR_FOLDER,
    )
}


def explained_shortfalls(health: HealthFound, layout: Layout, excused: Set[NodeId]) -> list[Problem]:
    """Return the listed shortfalls that the intermittent storing nodes `excused` can account for.

    Those hold only additional copies, so each node that is always on must have its own. Copies for which
    the cluster has no node are a problem of their own.
    """
    always_on = sum(not each.is_intermittent for each in layout.storing())
    subjects = {
        copies_of(copies, target)
        for target in range(1, COPIES_MAX + 1)
        for copies in range(max(always_on, layout.target_copies(target) - len(excused)), target)
    }
    return [each for each in health.problems if each.kind == kinds.FEW_COPIES.name and each.subject in subjects]


def unexplained_state(health: HealthFound, explained: list[Problem]) -> str:
    """Return the health state without the shortfalls `explained`, for a cluster that misses only excused nodes."""
    others = [each for each in health.problems if each not in explained and each.kind != kinds.VAULTS_FULL.name]
    causes = {each.kind for each in others if each.kind in _ONLY_DEGRADING or kind_of(each).alert is Delay.WITH_STATE}
    if not causes or health.state == HEALTHY:
        return HEALTHY
    return DEGRADED if causes <= _ONLY_DEGRADING else health.state
