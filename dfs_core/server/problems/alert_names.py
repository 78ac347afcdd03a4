"""Name the conditions of alerts. A *condition* is one problem on one machine, as the alerts track it.

Full nodes share conditions by name, which consists of a topic, a thing and a machine. The names are stored, so they
must stay (`alerts/grouped_records.py`). Whatever follows a space in a name is the id of a node.
"""

from __future__ import annotations

from typing import NamedTuple

from blake3 import blake3

from dfs_core.model.audit.health import STATES
from dfs_core.model.ids import NodeId
from dfs_core.problems import cluster_kinds, health_kinds
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import kind_of
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import NodeContext

# The conditions that are not made from a listed problem.
HEALTH_NAMES = ("health", "health-2", "health-3")  # at least DEGRADED, at least AT RISK, LOST
HEALTH_KIND = "health_state"  # their kind; the incidents that 0.15.0 has stored have another
MAJORITY = "majority"  # this node has none
OFFLINE_KIND = "offline"  # only times the absence of an intermittent node


class Topic(NamedTuple):
    """The released name of a condition, and the text for its end. Several kinds of problem may share one."""

    name: str
    resolved: str = "resolved (was: {summary})"
    is_part_of_health: bool = False


AWAY = Topic("away", "{node} is back", is_part_of_health=True)
BACKUP = Topic("backup", "the vault backup is up to date")
DRILL = Topic("drill", "the restore test succeeds again")
_FULL = Topic("full", "{node} has free space again")
_TOPIC_BY_KIND = {
    "unreachable": AWAY,
    "too_old": AWAY,
    "rejected": AWAY,
    "other_restore": AWAY,
    "locked": AWAY,
    "away_too_long": AWAY,
    "node_full": _FULL,
    "nearly_full": _FULL,
    "disk_crowded": _FULL,
    "vaults_incomplete": BACKUP,
    "vaults_outdated": BACKUP,
    "drill_failed": DRILL,
    "storage_failed": Topic("storage", "the storage of {node} works again", is_part_of_health=True),
    "disk_lost": Topic("disk"),
    "folder_waiting": Topic("folders"),
    "lagging": Topic("lagging", is_part_of_health=True),
    "snapshot_damaged": Topic("snapshot_damaged", is_part_of_health=True),
    "count_outdated": Topic("count_outdated", is_part_of_health=True),
}


def topic_of(kind: str) -> Topic:
    return _TOPIC_BY_KIND.get(kind) or Topic(kind)


def condition_name(kind: str, subject: str = "", node: NodeId | None = None) -> str:
    thing = f"-{blake3(subject.encode()).hexdigest(8)}" if subject else ""
    machine = f" {node}" if node else ""
    return f"{topic_of(kind).name}{thing}{machine}"


def condition_names(context: NodeContext, problem: Problem) -> dict[str, NodeId | None]:
    """Return the names of the conditions of `problem`, each with the node that it is about."""
    if problem.kind == health_kinds.NO_MAJORITY.name:
        return {MAJORITY: None}
    is_part_of_state = kind_of(problem).alert is Delay.WITH_STATE  # then it has one condition, whatever its nodes
    if is_part_of_state or not problem.nodes:
        return {condition_name(problem.kind, problem.subject): None}
    members = context.members.layout.by_short_id
    nodes = [members[short_id] for short_id in problem.nodes if short_id in members]
    return {condition_name(problem.kind, problem.subject, node): node for node in nodes}


def full_condition_name(node: NodeId) -> str:
    return condition_name(cluster_kinds.NODE_FULL.name, node=node)


def offline_condition_name(node: NodeId) -> str:
    return condition_name(OFFLINE_KIND, node=node)


def health_conditions(state: str) -> dict[str, str]:
    """Return the names of the conditions of a cluster in the health `state`, each with the state that it stands for.

    A state includes the milder ones, so that each change of the state starts or ends a condition.
    """
    bad_states = STATES[1 : STATES.index(state) + 1]
    return dict(zip(HEALTH_NAMES, bad_states, strict=False))


def node_of(name: str) -> NodeId | None:
    """Return the node that the condition with this name is about, if there is one."""
    _, _, node = name.partition(" ")
    return NodeId.parse(node) if node else None


def needs_majority(name: str) -> bool:
    """Return whether the condition `name` is about the cluster or an absence, so that only a majority can judge it."""
    if name == MAJORITY:
        return False
    topic, _, node = name.partition(" ")
    return topic == AWAY.name or not node
