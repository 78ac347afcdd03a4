"""Decide whether this node knows enough to call a condition present or absent.

The list of problems can be wrong both ways. It repeats the last report of a node that has since fallen silent, and it
lacks the problems that this node cannot see now. The first would cause a false alert, and the second a false all-clear.
So there is one table for each: it has the cases, and the evidence that each case needs.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import DOWN_AFTER_S
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import Incident
from dfs_core.problems import cluster_kinds, health_kinds, node_kinds
from dfs_core.problems.kinds import KINDS, NODE_KINDS
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import FullContext
from dfs_core.server.problems.alert_names import (
    AWAY,
    BACKUP,
    HEALTH_KIND,
    HEALTH_NAMES,
    MAJORITY,
    needs_majority,
    node_of,
    topic_of,
)
from dfs_core.server.problems.permitted_absences import PermittedAbsences
from dfs_core.util.task_record import FAILING_S, RETRY_S

# These are about a machine, but the cluster keeps their records, so they can be judged while the machine is off.
_KEPT_BY_CLUSTER = ("folder_failing", "folder_waiting")
# How long a node needs after its start to find its problems again. It sends its first report before its parts run.
_FOUND_AFTER_S = {
    **dict.fromkeys(NODE_KINDS, 5.0),
    node_kinds.TASK_FAILING.name: FAILING_S + 2 * RETRY_S,
    node_kinds.KEY_FILE_UNUSABLE.name: 180.0,
}


class _Row(NamedTuple):
    """A row of a table. A condition can fall under several cases, and then needs the evidence of them all."""

    case: bool
    needs: bool


def _is_satisfied(table: Iterable[_Row]) -> bool:
    return all(row.needs for row in table if row.case)


class Evidence:
    """What this node knows at one moment, apart from the problems themselves."""

    def __init__(
        self,
        context: FullContext,
        health: HealthFound,
        reports: Mapping[NodeId, NodeReport],
        incidents: Mapping[str, Incident],
    ) -> None:
        listed_kinds = {problem.kind for problem in health.problems}
        self._reports = reports
        self.silences = context.peers.silences()  # the nodes that are not connected, with the seconds of their silence
        self.trusted_wall = context.clock_trust.trusted_wall()
        self.trusts_clock = bool(self.trusted_wall)
        # The list is first to know: a follower still names its leader for a moment after their link is lost.
        self.has_leader = context.consensus.leader is not None and health_kinds.NO_MAJORITY.name not in listed_kinds
        self.has_majority = self.has_leader or context.consensus.majority_alive()
        self.permitted = PermittedAbsences(context, health, self.silences, incidents)
        self._is_cut_off = bool(self.silences) and not context.peers.alive()
        self._is_counting_copies = health_kinds.COUNTING.name in listed_kinds

    def shows_present(self, problem: Problem, node: NodeId | None) -> bool:
        """Return whether the listed `problem` is known to exist now. `node` is the one that its condition is about."""
        if problem.kind == cluster_kinds.TOO_OLD.name:  # a handshake has shown it, so it needs no majority
            return True
        topic = topic_of(problem.kind)
        of_node = node is not None and problem.kind not in _KEPT_BY_CLUSTER  # otherwise it is judged for the cluster
        is_connected = node not in self.silences
        is_down = node is not None and self.silences.get(node, 0.0) >= DOWN_AFTER_S
        table = (
            _Row(case=not of_node, needs=self.has_leader),
            # Without a majority, this node may be the one that is cut off.
            _Row(case=of_node and not is_connected, needs=self.has_majority),
            _Row(case=of_node and topic is AWAY, needs=is_down),
            # Only the node itself notices these kinds, so its last report may be out of date.
            _Row(case=of_node and problem.kind in NODE_KINDS, needs=is_connected),
            # A backup is expected to fall behind while its vaults are away.
            _Row(case=topic is BACKUP, needs=not self.permitted.include_all_vaults),
        )
        return _is_satisfied(table)

    def shows_absent(self, name: str, incident: Incident) -> bool:
        """Return whether this node would see the condition `name` if it still existed."""
        if name == MAJORITY:  # every node knows whether it has one
            return True
        kind = incident.kind
        if kind == cluster_kinds.TOO_OLD.name:  # an operator never reports, but the leader's reports would name it
            return self.has_leader
        node = node_of(name)
        of_node = node is not None and kind not in _KEPT_BY_CLUSTER
        has_reported = node is not None and self._has_reported(node, kind)
        depends_on_date = kind in KINDS and KINDS[kind].by_date
        is_stored_health_alert = name in HEALTH_NAMES and kind != HEALTH_KIND and incident.is_due
        table = (
            _Row(case=not of_node, needs=self.has_leader),
            _Row(case=of_node, needs=has_reported),
            _Row(case=of_node and needs_majority(name), needs=self.has_majority),
            _Row(case=depends_on_date, needs=self.trusts_clock),
            # A node that is cut off has no clock to compare with.
            _Row(case=kind == node_kinds.CLOCK_WRONG.name, needs=not self._is_cut_off),
            _Row(case=name == BACKUP.name, needs=not self.permitted.include_all_vaults),
            _Row(case=name in HEALTH_NAMES, needs=not self._is_counting_copies),
            # 0.15.0 has stored alerts even about a permitted absence. The upgrade must not report them as resolved.
            _Row(case=is_stored_health_alert, needs=not self.permitted.are_only_cause_of(name)),
        )
        return _is_satisfied(table)

    def _has_reported(self, node: NodeId, kind: str) -> bool:
        """Return whether `node` is connected, and has run for long enough to report a problem of `kind`."""
        report = self._reports.get(node)
        if node in self.silences or report is None:
            return False
        return report.started_s >= _FOUND_AFTER_S.get(kind, 0.0)
