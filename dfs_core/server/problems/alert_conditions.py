"""Turn the list of problems into the conditions of alerts.

Full nodes share the conditions that were reported, by name. Nodes of 0.13.0 do so too: their names must stay, and they
take whatever follows a space in a name for the id of a node.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from blake3 import blake3

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.limits import DOWN_AFTER_S
from dfs_core.model.alerts import Condition, ReportedCondition
from dfs_core.model.health import STATES
from dfs_core.model.ids import NodeId
from dfs_core.problems.cluster_kinds import BACKUP_OVERDUE
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import NODE_KINDS, kind_of, without_names
from dfs_core.problems.problem import Problem
from dfs_core.replication.log.node_context import NodeContext

SHORT_S = 120.0  # longer than a congested network link or a leader election lasts
DAY_S = 86_400.0
_HEALTH = "health"


class _Topic(NamedTuple):
    """The released name of a condition, and the text for its end. Several kinds may share one."""

    name: str
    resolved: str
    is_part_of_health: bool = False


_AWAY = _Topic("away", "{node} is back", is_part_of_health=True)
_FULL = _Topic("full", "{node} has free space again")
_BACKUP = _Topic("backup", "the vault backup is up to date")
_TOPICS = {
    **dict.fromkeys(("unreachable", "rejected", "locked", "away_too_long"), _AWAY),
    **dict.fromkeys(("node_full", "nearly_full", "disk_crowded"), _FULL),
    **dict.fromkeys(("vaults_incomplete", "vaults_outdated"), _BACKUP),
    "storage_failed": _Topic("storage", "the storage of {node} works again", is_part_of_health=True),
    "disk_lost": _Topic("disk", "all disks of {node} work again"),
    "drill_failed": _Topic("drill", "the restore test succeeds again"),
    "folder_waiting": _Topic(
        "folders", "no synced folder on {subject} is waiting for confirmation any more, or the machine is off"
    ),
}


def full_condition_name(node: NodeId) -> str:
    return f"{_FULL.name} {node}"


def node_of(name: str) -> NodeId | None:
    """Return the node that the condition with this name is about, if there is one."""
    _, _, node = name.partition(" ")
    return NodeId.parse(node) if node else None


def names_a_key(name: str) -> bool:
    """Return whether the texts of the condition with this name contain a key, which the owner has asked for."""
    return name.startswith(BACKUP_OVERDUE.name)


def alert_conditions(
    context: NodeContext, health: HealthFound, reported: Mapping[str, ReportedCondition], out_s: float
) -> dict[str, Condition]:
    """Return the current conditions by name. `out_s` is the usual delay."""
    delays_s = {Delay.NONE: 0.0, Delay.SHORT: min(out_s, SHORT_S), Delay.USUAL: out_s, Delay.DAY: DAY_S}
    found: dict[str, Condition] = {}
    if level := STATES.index(health.state):
        delay_s = delays_s[Delay.SHORT if level > 1 else Delay.USUAL]
        text = f"{health.state}: {'; '.join(health.reasons)}"
        found[_HEALTH] = Condition(text, delay_s, "the cluster is HEALTHY again", level)
    silences = context.peers.silences()
    for problem in health.problems:
        delay = kind_of(problem).alert_delay(problem.severity)
        if delay not in delays_s:
            continue
        for node in _nodes_to_report(context, problem, silences):
            name, condition = _condition(context, health, problem, node, delays_s[delay])
            if name in found:
                condition = replace(condition, text=f"{found[name].text}; {condition.text}")
            found[name] = condition
    for name, known in reported.items():
        node = node_of(name)
        if node is not None and node != context.node and (node in silences or node not in context.reports):
            found.setdefault(name, Condition("", out_s, known.resolved_text, known.level))  # silence resolves nothing
    return found


def _nodes_to_report(
    context: NodeContext, problem: Problem, silences: Mapping[NodeId, float]
) -> Iterator[NodeId | None]:
    """Yield each node for which `problem` is a condition, or None if it is one for the cluster."""
    if not problem.nodes:
        yield None
    for node in (each.node for each in context.members.layout.members if each.node.short in problem.nodes):
        if problem.kind in NODE_KINDS and node in silences:  # it may have ended since
            continue
        if _TOPICS.get(problem.kind) is _AWAY and silences.get(node, 0.0) < DOWN_AFTER_S:
            continue
        yield node


def _condition(
    context: NodeContext, health: HealthFound, problem: Problem, node: NodeId | None, delay_s: float
) -> tuple[str, Condition]:
    name = problem.kind
    resolved = f"resolved (was: {problem.summary})"
    part_of = ""
    if topic := _TOPICS.get(problem.kind):
        name = topic.name
        label = context.events.name_nodes(node.short) if node else ""
        resolved = topic.resolved.format(node=label, subject=problem.subject)
        if topic.is_part_of_health and node and any(node.short in each.nodes for each in health.findings):
            part_of = _HEALTH
    if problem.subject:
        name += f"-{blake3(problem.subject.encode()).hexdigest(8)}"
    if node is not None:
        name += f" {node}"
    return name, Condition(without_names(problem).text, delay_s, resolved, part_of=part_of)
