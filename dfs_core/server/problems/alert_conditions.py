"""Turn the list of problems into the conditions of alerts, and decide which known problems cannot be observed now.

Full nodes share conditions by name. Nodes of 0.14.0 and 0.13.0 do so too: their names must stay, and they take whatever
follows a space in a name for the id of a node.

A node without a majority knows only whom it cannot reach, and what the reachable nodes report about themselves. Its
conditions carry no remedy: the cluster may be well, and a recovery would then do harm.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import NamedTuple

from blake3 import blake3

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import DOWN_AFTER_S
from dfs_core.model.health import STATES
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import ERROR_LEVEL, WARNING_LEVEL, Condition, Incident, Observation
from dfs_core.problems import cluster_kinds, health_kinds, node_kinds
from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import NODE_KINDS, is_lasting, kind_of, without_names
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import ERROR, SUGGESTION, Problem, earliest_start
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.util.task_record import FAILING_S, RETRY_S

SHORT_S = 120.0  # longer than a congested network link or a leader election lasts
DAY_S = 86_400.0

HEALTH_NAMES = ("health", "health-2", "health-3")  # at least DEGRADED, at least AT RISK, LOST
MAJORITY = "majority"
_OFFLINE = "offline"  # only times the absence of an intermittent node

# The cluster remembers these about a machine, so they can be observed while it is off.
_REMEMBERED = ("folder_failing", "folder_waiting")
# How long a node needs after its start to find its problems again. It sends its first report before its parts run.
_FOUND_AFTER_S = {
    **dict.fromkeys(NODE_KINDS, 5.0),
    node_kinds.TASK_FAILING.name: FAILING_S + 2 * RETRY_S,
    node_kinds.KEY_FILE_UNUSABLE.name: 180.0,
}


class _Topic(NamedTuple):
    """The released name of a condition, and the text for its end. Several kinds may share one."""

    name: str
    resolved: str
    is_part_of_health: bool = False


_AWAY = _Topic("away", "{node} is back", is_part_of_health=True)
_FULL = _Topic("full", "{node} has free space again")
_BACKUP = _Topic("backup", "the vault backup is up to date")
_DRILL = _Topic("drill", "the restore test succeeds again")
_TOPICS = {
    **dict.fromkeys(("unreachable", "rejected", "other_restore", "locked", "away_too_long"), _AWAY),
    **dict.fromkeys(("node_full", "nearly_full", "disk_crowded"), _FULL),
    **dict.fromkeys(("vaults_incomplete", "vaults_outdated"), _BACKUP),
    "storage_failed": _Topic("storage", "the storage of {node} works again", is_part_of_health=True),
    "disk_lost": _Topic("disk", "all disks of {node} work again"),
    "drill_failed": _DRILL,
    "folder_waiting": _Topic("folders", "no synced folder on {node} is waiting for confirmation any more"),
}


def full_condition_name(node: NodeId) -> str:
    return f"{_FULL.name} {node}"


def offline_condition_name(node: NodeId) -> str:
    return f"{_OFFLINE} {node}"


def node_of(name: str) -> NodeId | None:
    """Return the node that the condition with this name is about, if there is one."""
    _, _, node = name.partition(" ")
    return NodeId.parse(node) if node else None


def needs_majority(name: str) -> bool:
    """Return whether the condition `name` is about the cluster or an absence, so that only a majority can judge it."""
    topic, _, node = name.partition(" ")
    return topic == _AWAY.name or not (node or name == MAJORITY)


def level_of(problem: Problem) -> int:
    return ERROR_LEVEL if problem.severity == ERROR else WARNING_LEVEL


def condition_names(context: NodeContext, problem: Problem) -> dict[str, NodeId | None]:
    """Return the names of the conditions of `problem`, each with the node that it is about."""
    if problem.kind == health_kinds.NO_MAJORITY.name:
        return {MAJORITY: None}
    name = _TOPICS[problem.kind].name if problem.kind in _TOPICS else problem.kind
    if problem.subject:
        name += f"-{blake3(problem.subject.encode()).hexdigest(8)}"
    is_of_cluster = kind_of(problem).alert is Delay.WITH_STATE or problem.kind == cluster_kinds.FOLDER_WAITING.name
    if is_of_cluster or not problem.nodes:
        return {name: None}
    nodes = filter(None, map(context.members.layout.by_short_id.get, problem.nodes))
    return {f"{name} {node}": node for node in nodes}


class Observer:
    """Derive one observation from the list of problems and this node's links."""

    def __init__(
        self, context: FullContext, health: HealthFound, reports: Mapping[NodeId, NodeReport], out_s: float
    ) -> None:
        """`out_s` is the usual delay."""
        self._context = context
        self._health = health
        self._reports = reports
        self._out_s = out_s
        self._delays_s = {Delay.NONE: 0.0, Delay.SHORT: min(out_s, SHORT_S), Delay.USUAL: out_s, Delay.DAY: DAY_S}
        self._silences = context.peers.silences()
        # The list is first to know: a follower still names its leader for a moment after their link is lost.
        lists_no_majority = any(each.kind == health_kinds.NO_MAJORITY.name for each in health.problems)
        self._has_leader = context.consensus.leader is not None and not lists_no_majority
        self._has_majority = self._has_leader or context.consensus.majority_alive()

    def observe(self, incidents: Mapping[str, Incident]) -> Observation:
        present = dict(self._of_cluster() if self._has_majority else self._without_majority())
        for name, condition in self._of_problems():
            present[name] = _joined(present[name], condition) if name in present else condition
        others = incidents.keys() - present.keys()
        obsolete = {name for name in others if self._is_obsolete(name)}
        unknown = {name for name in others - obsolete if not self._can_observe(name, incidents[name].kind)}
        return Observation(present, unknown, obsolete, self._has_majority)

    def _of_cluster(self) -> Iterator[tuple[str, Condition]]:
        health = self._health
        reasons = [dated_text(each.problem, each.since_ms, each.advice) for each in health.findings]
        if not self._has_leader:
            reasons = [each.problem for each in health.findings[:1]]
        text = f"{health.state}: {'; '.join(reasons)}"
        for level in range(1, STATES.index(health.state) + 1):
            delay_s = self._delays_s[Delay.SHORT if level > 1 else Delay.USUAL]
            summary = f"the cluster is {STATES[level]}"
            resolved = f"the cluster is no longer {STATES[level]}" if level > 1 else "the cluster is HEALTHY again"
            yield HEALTH_NAMES[level - 1], Condition("health", text, summary, resolved, delay_s, is_absence=True)
        for member in self._context.members.layout.members:
            if member.is_node and member.is_intermittent and member.node in self._silences:
                delay_s = max(member.away_ms / 1000, self._out_s) + DOWN_AFTER_S
                yield offline_condition_name(member.node), Condition(_OFFLINE, "", "", "", delay_s, alerts=False)

    def _without_majority(self) -> Iterator[tuple[str, Condition]]:
        context = self._context
        here = context.events.name_nodes(context.node.short)
        members = [each for each in context.members.layout.members if each.is_node and each.node in self._silences]
        missing = context.events.name_nodes(
            some_names([each.node.short for each in members if not each.is_intermittent])
        )
        summary = f"{here} cannot reach {missing}, and so has no majority"
        since_ms = earliest_start(each for each in self._health.problems if each.kind == health_kinds.NO_MAJORITY.name)
        text = dated_text(summary, since_ms, "check those machines, and the network between them")
        resolved = f"{here}, which could not reach {missing}, has a majority again"
        delay_s = self._delays_s[Delay.SHORT]
        yield MAJORITY, Condition(health_kinds.NO_MAJORITY.name, text, summary, resolved, delay_s, is_absence=True)

    def _of_problems(self) -> Iterator[tuple[str, Condition]]:
        for problem in self._health.problems:
            if problem.severity == SUGGESTION:
                continue
            for name, node in condition_names(self._context, problem).items():
                if name != MAJORITY and self._is_current(problem, node):
                    yield name, self._condition(problem, node)

    def _is_current(self, problem: Problem, node: NodeId | None) -> bool:
        """Return whether the listed `problem` is known to exist now."""
        if node is None or problem.kind in _REMEMBERED:
            return self._has_leader
        if _TOPICS.get(problem.kind) is _AWAY:
            return self._has_majority and self._silences.get(node, 0.0) >= DOWN_AFTER_S
        return node not in self._silences or (self._has_majority and problem.kind not in NODE_KINDS)

    def _condition(self, problem: Problem, node: NodeId | None) -> Condition:
        kind = kind_of(problem)
        delay = kind.alert_delay(problem.severity)
        topic = _TOPICS.get(problem.kind)
        resolved = f"resolved (was: {problem.summary})"
        part_of = ""
        if topic is not None:
            machine = node.short if node else next(iter(problem.nodes), problem.subject)
            resolved = topic.resolved.format(node=self._context.events.name_nodes(machine))
            if topic.is_part_of_health and node and any(node.short in each.nodes for each in self._health.findings):
                part_of = HEALTH_NAMES[0] if self._has_leader else ""
        shown = without_names(problem)
        return Condition(
            problem.kind,
            dated_text(shown.statement, shown.since_ms, shown.remedy.text if self._has_leader else ""),
            problem.summary,
            resolved,
            self._delays_s.get(delay, SHORT_S),
            level_of(problem),
            confirmed_after_s=self._out_s if delay is Delay.DAY else math.inf,
            since_ms=problem.since_ms,
            alerts=delay in self._delays_s,
            is_shown=is_lasting(problem, self._context.clock.wall()),
            is_absence=topic is _AWAY,
            part_of=part_of,
        )

    def _is_obsolete(self, name: str) -> bool:
        node = node_of(name)
        is_back = node is not None and name == offline_condition_name(node) and node not in self._silences
        return is_back or bool(why_void(self._context, name))

    def _can_observe(self, name: str, kind: str) -> bool:
        """Return whether this node would see the condition `name` if it existed."""
        node = node_of(name)
        if name == MAJORITY:
            return True
        if name in HEALTH_NAMES and any(each.kind == health_kinds.COUNTING.name for each in self._health.problems):
            return False
        if node is None or kind in _REMEMBERED:
            return self._has_leader
        if needs_majority(name) and not self._has_majority:
            return False
        report = self._reports.get(node)
        return node not in self._silences and report is not None and report.started_s >= _FOUND_AFTER_S.get(kind, 0.0)


def _joined(one: Condition, other: Condition) -> Condition:
    graver = max(one, other, key=lambda each: each.level)
    return replace(graver, text="; ".join(dict.fromkeys((one.text, other.text))))


def why_void(context: NodeContext, name: str) -> str:
    """Return why the condition `name` has lost its subject, so that its end is no repair. Returns "" otherwise."""
    node = node_of(name)
    if node is not None and is_removed(context, node):
        return "the machine was removed"
    if name in (_BACKUP.name, _DRILL.name) and not context.members.layout.vaults:
        return "the cluster has no vault any more"
    return ""


def is_removed(context: NodeContext, node: NodeId) -> bool:
    member = context.members.member(node)
    return member is None or member.state == "removed"
