"""Turn the list of problems into the conditions of alerts, and decide which known problems cannot be observed now.

Full nodes share conditions by name, which consists of a topic, a thing and a machine. Released nodes do so too: their
names must stay (`alerts/grouped_records.py`), and they take whatever follows a space in a name for the id of a node.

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
from dfs_core.model.audit.health import STATES
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import ERROR_LEVEL, WARNING_LEVEL, Condition, Incident, Observation
from dfs_core.model.settings import SETTINGS
from dfs_core.problems import cluster_kinds, health_kinds, node_kinds
from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import KINDS, NEVER_MUTED, NODE_KINDS, is_lasting, kind_of, without_names
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import ERROR, SUGGESTION, Problem, earliest_start
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.problems.permitted_absences import explained_shortfalls, unexplained_state
from dfs_core.util.task_record import FAILING_S, RETRY_S

SHORT_S = 120.0  # longer than a congested network link or a leader election lasts
USUAL_S = SETTINGS["out_ms"].default / 1000
DAY_S = 86_400.0

HEALTH_NAMES = ("health", "health-2", "health-3")  # at least DEGRADED, at least AT RISK, LOST
MAJORITY = "majority"
_OFFLINE = "offline"  # only times the absence of an intermittent node
_STATE = "health_state"  # the kind of the health's conditions; that of 0.15.0, which excuses no absence, differs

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
    resolved: str = "resolved (was: {summary})"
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
    "disk_lost": _Topic("disk"),
    "drill_failed": _DRILL,
    "folder_waiting": _Topic("folders"),
    **{kind: _Topic(kind, is_part_of_health=True) for kind in ("lagging", "snapshot_damaged", "count_outdated")},
}


def _topic(kind: str) -> _Topic:
    return _TOPICS.get(kind) or _Topic(kind)


def condition_name(kind: str, subject: str = "", node: NodeId | None = None) -> str:
    thing = f"-{blake3(subject.encode()).hexdigest(8)}" if subject else ""
    machine = f" {node}" if node else ""
    return f"{_topic(kind).name}{thing}{machine}"


def full_condition_name(node: NodeId) -> str:
    return condition_name(cluster_kinds.NODE_FULL.name, node=node)


def offline_condition_name(node: NodeId) -> str:
    return condition_name(_OFFLINE, node=node)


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
    if kind_of(problem).alert is Delay.WITH_STATE or not problem.nodes:
        return {condition_name(problem.kind, problem.subject): None}
    nodes = filter(None, map(context.members.layout.by_short_id.get, problem.nodes))
    return {condition_name(problem.kind, problem.subject, node): node for node in nodes}


class Observer:
    """Derive one observation from the list of problems and this node's links."""

    def __init__(
        self,
        context: FullContext,
        health: HealthFound,
        reports: Mapping[NodeId, NodeReport],
        incidents: Mapping[str, Incident],
        out_s: float,
    ) -> None:
        """`out_s` is the usual delay."""
        self._context = context
        self._health = health
        self._reports = reports
        self._incidents = incidents
        self._out_s = out_s
        self._delays_s = {Delay.NONE: 0.0, Delay.SHORT: min(out_s, SHORT_S), Delay.USUAL: out_s, Delay.DAY: DAY_S}
        self._silences = context.peers.silences()
        self._trusted_wall = context.clock_trust.trusted_wall()
        # The list is first to know: a follower still names its leader for a moment after their link is lost.
        lists_no_majority = any(each.kind == health_kinds.NO_MAJORITY.name for each in health.problems)
        self._has_leader = context.consensus.leader is not None and not lists_no_majority
        self._has_majority = self._has_leader or context.consensus.majority_alive()
        self._permitted = self._permitted_absences()
        vaults = context.members.layout.vaults
        self._are_vaults_away = bool(vaults) and vaults <= self._permitted
        self._state, self._explained = self._excused_health()

    def observe(self) -> Observation:
        incidents = self._incidents
        present = dict(self._of_cluster() if self._has_majority else self._without_majority())
        for name, condition in self._of_problems():
            present[name] = _joined(present[name], condition) if name in present else condition
        others = incidents.keys() - present.keys()
        obsolete = {name for name in others if self._is_obsolete(name)}
        unknown = {name for name in others - obsolete if not self._can_observe(name, incidents[name])}
        return Observation(present, unknown, obsolete, self._has_majority, bool(self._trusted_wall))

    def why_void(self, name: str) -> str:
        """Return why the end of the condition `name` is no repair. Returns "" if it is one."""
        if self._is_excused(name):
            return "only intermittent nodes lack copies now, as they may"
        return _why_gone(self._context, name)

    def _permitted_absences(self) -> set[NodeId]:
        """Return the intermittent nodes that are offline, and neither overdue nor refused."""
        missed = {node for each in self._health.problems if _topic(each.kind) is _AWAY for node in each.nodes}
        members = (each for each in self._context.members.layout.members if each.is_node and each.is_intermittent)
        return {each.node for each in members if each.node in self._silences and each.node.short not in missed}

    def _excused_health(self) -> tuple[str, list[Problem]]:
        """Return the health state that counts for alerts, and the shortfalls that permitted absences explain."""
        layout = self._context.members.layout
        missing = layout.storing_nodes & {*self._silences, *self._context.failed_nodes()}
        excused = set(missing)
        if self._health.report.repair.eta_s >= 0 and not self._is_due(HEALTH_NAMES[0]):
            excused |= layout.intermittent  # they are fetching what was stored in their absence
        if not excused or not missing <= self._permitted:
            return self._health.state, []
        explained = explained_shortfalls(self._health, layout, excused)
        return unexplained_state(self._health, explained), explained

    def _is_excused(self, name: str) -> bool:
        """Return whether `name` is a health state that the cluster has, but only because of permitted absences."""
        return name in HEALTH_NAMES[STATES.index(self._state) : STATES.index(self._health.state)]

    def _is_due(self, name: str) -> bool:
        return name in self._incidents and self._incidents[name].is_due

    def _has_just_become_overdue(self) -> bool:
        overdue = (each for each in self._health.problems if each.kind == cluster_kinds.AWAY_TOO_LONG.name)
        return not all(self._is_due(name) for each in overdue for name in condition_names(self._context, each))

    def _of_cluster(self) -> Iterator[tuple[str, Condition]]:
        health = self._health
        reasons = [dated_text(each.problem, each.since_ms, each.advice) for each in health.findings]
        if not self._has_leader:
            reasons = [each.problem for each in health.findings[:1]]
        text = f"{health.state}: {'; '.join(reasons)}"
        for level in range(1, STATES.index(self._state) + 1):
            delay_s = self._delays_s[Delay.SHORT if level > 1 else Delay.USUAL]
            if self._has_just_become_overdue():  # that alerts at once, and shares its message with the state
                delay_s = 0.0
            summary = f"the cluster is {STATES[level]}"
            resolved = f"the cluster is no longer {STATES[level]}" if level > 1 else "the cluster is HEALTHY again"
            yield HEALTH_NAMES[level - 1], Condition(_STATE, text, summary, resolved, delay_s, is_absence=True)
        for member in self._context.members.layout.members:
            if member.is_node and member.is_intermittent and member.node in self._silences:
                delay_s = max(member.away_ms / 1000, self._out_s) + DOWN_AFTER_S
                timed = Condition(
                    _OFFLINE, "", "", "", delay_s, confirmed_after_s=self._out_s, alerts=False, is_dated=True
                )
                yield offline_condition_name(member.node), timed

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
            if problem.severity == SUGGESTION or problem in self._explained:
                continue
            for name, node in condition_names(self._context, problem).items():
                if name != MAJORITY and self._is_current(problem, node):
                    yield name, self._condition(problem, node)

    def _is_current(self, problem: Problem, node: NodeId | None) -> bool:
        """Return whether the listed `problem` is known to exist now."""
        if _topic(problem.kind) is _BACKUP and self._are_vaults_away:
            return False
        if node is None or problem.kind in _REMEMBERED:
            return self._has_leader
        if _topic(problem.kind) is _AWAY:
            return self._has_majority and self._silences.get(node, 0.0) >= DOWN_AFTER_S
        return node not in self._silences or (self._has_majority and problem.kind not in NODE_KINDS)

    def _condition(self, problem: Problem, node: NodeId | None) -> Condition:
        kind = kind_of(problem)
        delay = kind.alert_delay(problem.severity)
        delay_s = self._delays_s.get(delay, SHORT_S)
        if problem.kind in NEVER_MUTED:  # a longer `out_ms` must not do what a mute may not
            delay_s = min(delay_s, USUAL_S)
        topic = _topic(problem.kind)
        machine = self._context.events.name_nodes(node.short) if node else ""
        shown = without_names(problem)
        return Condition(
            problem.kind,
            dated_text(shown.statement, shown.since_ms, shown.remedy.text if self._has_leader else ""),
            problem.summary,
            topic.resolved.format(node=machine, summary=problem.summary),
            delay_s,
            level_of(problem),
            confirmed_after_s=self._out_s if delay is Delay.DAY else math.inf,
            since_ms=problem.since_ms,
            alerts=delay in self._delays_s,
            is_shown=is_lasting(problem, self._trusted_wall),
            is_absence=topic is _AWAY,
            part_of=HEALTH_NAMES[0] if self._is_named_by_health(problem, node) else "",
        )

    def _is_named_by_health(self, problem: Problem, node: NodeId | None) -> bool:
        if not (_topic(problem.kind).is_part_of_health and self._has_leader):
            return False
        if problem.kind == cluster_kinds.AWAY_TOO_LONG.name and node in self._context.members.layout.intermittent:
            return False  # until it is marked out, the health calls its absence expected
        return problem.in_health or any(node and node.short in each.nodes for each in self._health.findings)

    def _is_obsolete(self, name: str) -> bool:
        node = node_of(name)
        is_back = node is not None and name == offline_condition_name(node) and node not in self._silences
        return is_back or bool(_why_gone(self._context, name))

    def _can_observe(self, name: str, incident: Incident) -> bool:
        """Return whether this node would see the condition `name` if it existed."""
        node, kind = node_of(name), incident.kind
        if name == MAJORITY:
            return True
        if kind in KINDS and KINDS[kind].by_date and not self._trusted_wall:
            return False
        is_cut_off = bool(self._silences) and not self._context.peers.alive()
        if kind == node_kinds.CLOCK_WRONG.name and is_cut_off:  # there is no clock to compare with
            return False
        if self._is_excused(name) and incident.is_due and kind != _STATE:  # an older node would send it again
            return False
        if name == _BACKUP.name and self._are_vaults_away:
            return False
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


def _why_gone(context: NodeContext, name: str) -> str:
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
