"""Decide which part of the cluster's bad health comes only from permitted absences, and so causes no alert.

An absence is *permitted* if the node is intermittent, such as a laptop, and is neither overdue nor refused.
A *shortfall* is a listed problem that counts the chunks with too few copies.

Only the alerts make this exception: `health` shows the copies that can be reached now.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Set

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.limits import COPIES_MAX
from dfs_core.model.audit.health import DEGRADED, HEALTHY, copies_of
from dfs_core.model.copies.layout import Layout
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import Incident
from dfs_core.problems import health_kinds as kinds
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.problems.alert_names import AWAY, HEALTH_NAMES, health_conditions, topic_of

_ONLY_DEGRADING = {
    kinds.COUNTING.name,
    kinds.COUNT_OUTDATED.name,
    kinds.LAGGING.name,
    kinds.SNAPSHOT_DAMAGED.name,
    kinds.FEW_NODES.name,
    kinds.FEW_NODES_FOR_FOLDER.name,
}


class PermittedAbsences:
    """The permitted absences at one moment, and their effects on `health`."""

    def __init__(
        self, context: FullContext, health: HealthFound, silent: Collection[NodeId], incidents: Mapping[str, Incident]
    ) -> None:
        layout = context.members.layout
        permitted = _permitted_nodes(layout, health, silent)
        self.include_all_vaults = bool(layout.vaults) and layout.vaults <= permitted
        self.shortfalls: list[Problem] = []  # those that the absences cause
        self.state_without_them = health.state
        self._actual_state = health.state

        missing = layout.storing_nodes & {*silent, *context.failed_nodes()}
        if not missing <= permitted:  # any shortfall may then be that of a node which should be there
            return
        may_lack_copies = set(missing)
        if _is_catching_up(health, incidents):
            may_lack_copies |= layout.intermittent
        if may_lack_copies:
            self.shortfalls = shortfalls_caused_by(may_lack_copies, health, layout)
            self.state_without_them = _state_without(self.shortfalls, health)

    def are_only_cause_of(self, name: str) -> bool:
        """Return whether `name` is a health condition that the cluster has, but would not have without the absences."""
        return name in health_conditions(self._actual_state) and name not in health_conditions(self.state_without_them)


def _permitted_nodes(layout: Layout, health: HealthFound, silent: Collection[NodeId]) -> set[NodeId]:
    """Return the intermittent nodes that are offline, unless the list names their absence as a problem."""
    absences = [problem for problem in health.problems if topic_of(problem.kind) is AWAY]
    listed = {short_id for problem in absences for short_id in problem.nodes}
    intermittent = [member.node for member in layout.members if member.is_node and member.is_intermittent]
    return {node for node in intermittent if node in silent and node.short not in listed}


def _is_catching_up(health: HealthFound, incidents: Mapping[str, Incident]) -> bool:
    """Return whether a running repair may just be intermittent nodes that fetch what was stored in their absence.

    Once the alert about the health is due, the repair has another cause, and the alert must last until it is done.
    """
    is_repairing = health.report.repair.eta_s >= 0
    incident = incidents.get(HEALTH_NAMES[0])
    is_alert_due = incident is not None and incident.is_due
    return is_repairing and not is_alert_due


def shortfalls_caused_by(nodes: Set[NodeId], health: HealthFound, layout: Layout) -> list[Problem]:
    """Return the listed shortfalls that the intermittent storing `nodes` can account for.

    Those hold only additional copies, so each node that is always on must have its own. Copies for which
    the cluster has no node are a problem of their own.
    """
    always_on = [member for member in layout.storing() if not member.is_intermittent]
    subjects: set[str] = set()
    for target in range(1, COPIES_MAX + 1):
        fewest_copies = max(len(always_on), layout.target_copies(target) - len(nodes))
        subjects.update(copies_of(copies, target) for copies in range(fewest_copies, target))
    shortfalls = [problem for problem in health.problems if problem.kind == kinds.FEW_COPIES.name]
    return [problem for problem in shortfalls if problem.subject in subjects]


def _state_without(shortfalls: list[Problem], health: HealthFound) -> str:
    """Return the health state without `shortfalls`, for a cluster in which all absences are permitted."""
    causes = {problem.kind for problem in health.problems if problem not in shortfalls and _lowers_state(problem)}
    if not causes or health.state == HEALTHY:
        return HEALTHY
    if causes <= _ONLY_DEGRADING:
        return DEGRADED
    return health.state


def _lowers_state(problem: Problem) -> bool:
    if problem.kind == kinds.VAULTS_FULL.name:
        return False
    return problem.kind in _ONLY_DEGRADING or kind_of(problem).alert is Delay.WITH_STATE
