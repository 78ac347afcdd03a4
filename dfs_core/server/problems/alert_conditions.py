"""Turn the list of problems into one observation, from which the alerts start and end their incidents.

Each condition (`alert_names.py`) is in the first of these four states that fits:

| state    | when                                                            | its incident (`model/incidents.py`) |
|----------|-----------------------------------------------------------------|-------------------------------------|
| present  | it is listed, and the evidence shows it (`alert_evidence.py`)   | becomes due after its delay         |
| obsolete | its machine or the last vault is gone, or a timed absence ended | ends at once                        |
| absent   | the evidence shows that it is over                              | ends after a minute                 |
| unknown  | otherwise                                                       | stays as it is                      |

An incident is *due* once it has lasted for its delay. An intermittent node, such as a laptop, may be away for a while.
That *permitted absence* is only timed, and bad health with no other cause is not present (`permitted_absences.py`).

A node without a majority knows only whom it cannot reach, and what the reachable nodes report about themselves. Its
conditions carry no remedy but an upgrade: the cluster may be well, and a recovery would then do harm.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace

from dfs_core.encoding.admin_messages import HealthFound
from dfs_core.encoding.peer_messages import NodeReport
from dfs_core.limits import DOWN_AFTER_S
from dfs_core.model.audit.health import DEGRADED
from dfs_core.model.ids import NodeId
from dfs_core.model.incidents import ERROR_LEVEL, WARNING_LEVEL, Condition, Incident, Observation
from dfs_core.model.members.member import Member
from dfs_core.model.settings import SETTINGS
from dfs_core.problems.cluster_kinds import AWAY_TOO_LONG
from dfs_core.problems.dated_text import dated_text
from dfs_core.problems.health_kinds import NO_MAJORITY
from dfs_core.problems.kind import Delay
from dfs_core.problems.kinds import NEVER_MUTED, is_lasting, kind_of, without_names
from dfs_core.problems.name_lists import some_names
from dfs_core.problems.problem import ERROR, SUGGESTION, Problem, earliest_start
from dfs_core.replication.log.node_context import FullContext, NodeContext
from dfs_core.server.problems.alert_evidence import Evidence
from dfs_core.server.problems.alert_names import (
    AWAY,
    BACKUP,
    DRILL,
    HEALTH_KIND,
    HEALTH_NAMES,
    MAJORITY,
    OFFLINE_KIND,
    condition_names,
    health_conditions,
    node_of,
    offline_condition_name,
    topic_of,
)

SHORT_S = 120.0  # longer than a congested network link or a leader election lasts
USUAL_S = SETTINGS["out_ms"].default / 1000  # `Delay.USUAL`, unless the owner has changed that setting
DAY_S = 86_400.0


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
        """`out_s` is the setting `out_ms` in seconds, which is also the length of `Delay.USUAL`."""
        self._context = context
        self._health = health
        self._incidents = incidents
        self._out_s = out_s
        # A problem with any other `Delay` has no alert of its own, and is only timed.
        self._delays_s = {Delay.NONE: 0.0, Delay.SHORT: min(out_s, SHORT_S), Delay.USUAL: out_s, Delay.DAY: DAY_S}
        self._evidence = Evidence(context, health, reports, incidents)

    def observe(self) -> Observation:
        evidence = self._evidence
        present = self._present_conditions()
        obsolete: set[str] = set()
        unknown: set[str] = set()
        for name, incident in self._incidents.items():
            if name in present:
                continue
            if self._why_subject_is_gone(name) or self._is_ended_absence(name):
                obsolete.add(name)
            elif not evidence.shows_absent(name, incident):
                unknown.add(name)
        return Observation(present, unknown, obsolete, evidence.has_majority, evidence.trusts_clock)

    def why_not_repaired(self, name: str) -> str:
        """Return why the condition `name` has ended without a repair. Returns "" if it was repaired."""
        if self._evidence.permitted.are_only_cause_of(name):
            return "only intermittent nodes lack copies now, as they may"
        return self._why_subject_is_gone(name)

    def _why_subject_is_gone(self, name: str) -> str:
        """Return why the thing that the condition `name` is about no longer exists. Returns "" if it does."""
        node = node_of(name)
        if node is not None and is_removed(self._context, node):
            return "the machine was removed"
        if name in (BACKUP.name, DRILL.name) and not self._context.members.layout.vaults:
            return "the cluster has no vault any more"
        return ""

    def _is_ended_absence(self, name: str) -> bool:
        """Return whether `name` times the absence of an intermittent node that is back."""
        node = node_of(name)
        if node is None or node in self._evidence.silences:
            return False
        return name == offline_condition_name(node)

    def _present_conditions(self) -> dict[str, Condition]:
        evidence = self._evidence
        if evidence.has_majority:
            present = self._of_health_state() | self._of_intermittent_nodes()
        else:
            present = {MAJORITY: self._of_missing_majority()}
        for problem in self._health.problems:
            if problem.severity == SUGGESTION or problem in evidence.permitted.shortfalls:
                continue
            for name, node in condition_names(self._context, problem).items():
                if name == MAJORITY or not evidence.shows_present(problem, node):
                    continue
                condition = self._of_problem(problem, node)
                if name in present:  # several kinds share a topic
                    condition = _joined(present[name], condition)
                present[name] = condition
        return present

    # -- the texts and delays of the present conditions

    def _of_health_state(self) -> dict[str, Condition]:
        conditions = {}
        text = self._health_text()
        for name, state in health_conditions(self._evidence.permitted.state_without_them).items():
            if state == DEGRADED:
                delay = Delay.USUAL
                resolved = "the cluster is HEALTHY again"
            else:
                delay = Delay.SHORT
                resolved = f"the cluster is no longer {state}"
            if self._has_new_overdue_node():  # that alerts at once, and shares its message with the state
                delay = Delay.NONE
            summary = f"the cluster is {state}"
            conditions[name] = Condition(HEALTH_KIND, text, summary, resolved, self._delays_s[delay], is_absence=True)
        return conditions

    def _health_text(self) -> str:
        findings = self._health.findings
        if self._evidence.has_leader:
            reasons = [dated_text(finding.problem, finding.since_ms, finding.advice) for finding in findings]
        else:
            reasons = [finding.problem for finding in findings[:1]]
        return f"{self._health.state}: {'; '.join(reasons)}"

    def _has_new_overdue_node(self) -> bool:
        """Return whether a node is listed as away for too long, and the alert about that is not due yet."""
        for problem in self._listed(AWAY_TOO_LONG.name):
            for name in condition_names(self._context, problem):
                incident = self._incidents.get(name)
                if incident is None or not incident.is_due:
                    return True
        return False

    def _of_intermittent_nodes(self) -> dict[str, Condition]:
        """Return conditions that only time the absences. When one is due, the list calls its node overdue."""
        return {
            offline_condition_name(member.node): Condition(
                kind=OFFLINE_KIND,
                text="",
                summary="",
                resolved="",
                delay_s=max(member.away_ms / 1000, self._out_s) + DOWN_AFTER_S,
                confirmed_after_s=self._out_s,
                alerts=False,
                is_dated=True,
            )
            for member in self._silent_members()
            if member.is_intermittent
        }

    def _of_missing_majority(self) -> Condition:
        name_nodes = self._context.events.name_nodes
        this_node = name_nodes(self._context.node.short)
        absent = [member.node for member in self._silent_members() if not member.is_intermittent]
        names = name_nodes(some_names(node.short for node in absent))
        summary = f"{this_node} cannot reach {names}, and so has no majority"
        advice = "check those machines, and the network between them"
        resolved = f"{this_node}, which could not reach {names}, has a majority again"
        if (absence := self._context.peers.absence(absent)).to_upgrade:
            summary = f"{this_node} has no majority without {names}"
            advice = name_nodes("; ".join(absence.steps()))
            resolved = f"{this_node} has a majority again"
        since_ms = earliest_start(self._listed(NO_MAJORITY.name))
        return Condition(
            kind=NO_MAJORITY.name,
            text=dated_text(summary, since_ms, advice),
            summary=summary,
            resolved=resolved,
            delay_s=self._delays_s[Delay.SHORT],
            is_absence=True,
        )

    def _of_problem(self, problem: Problem, node: NodeId | None) -> Condition:
        delay = kind_of(problem).alert_delay(problem.severity)
        delay_s = self._delays_s.get(delay, SHORT_S)
        if problem.kind in NEVER_MUTED:  # a longer `out_ms` must not do what a mute may not
            delay_s = min(delay_s, USUAL_S)
        # Only a day's delay also counts the time in which all machines were off, once the problem is no brief one.
        confirmed_after_s = self._out_s if delay is Delay.DAY else math.inf
        has_own_alert = delay in self._delays_s
        part_of = HEALTH_NAMES[0] if self._is_in_health_text(problem, node) else ""
        topic = topic_of(problem.kind)
        machine = self._context.events.name_nodes(node.short) if node else ""
        public = without_names(problem)  # an alert leaves the cluster, so it names no file
        remedy = public.remedy.text if self._evidence.has_leader or public.remedy.upgrade else ""
        return Condition(
            kind=problem.kind,
            text=dated_text(public.statement, public.since_ms, remedy),
            summary=problem.summary,
            resolved=topic.resolved.format(node=machine, summary=problem.summary),
            delay_s=delay_s,
            level=level_of(problem),
            confirmed_after_s=confirmed_after_s,
            since_ms=problem.since_ms,
            alerts=has_own_alert,
            is_shown=is_lasting(problem, self._evidence.trusted_wall),
            is_absence=topic is AWAY,
            part_of=part_of,
        )

    def _is_in_health_text(self, problem: Problem, node: NodeId | None) -> bool:
        if not topic_of(problem.kind).is_part_of_health or not self._evidence.has_leader:
            return False
        if problem.kind == AWAY_TOO_LONG.name and node in self._context.members.layout.intermittent:
            return False  # until it is marked out, the health calls its absence expected
        if problem.in_health:
            return True
        return node is not None and any(node.short in finding.nodes for finding in self._health.findings)

    def _listed(self, kind: str) -> list[Problem]:
        return [problem for problem in self._health.problems if problem.kind == kind]

    def _silent_members(self) -> list[Member]:
        members = self._context.members.layout.members
        return [member for member in members if member.is_node and member.node in self._evidence.silences]


def _joined(first: Condition, second: Condition) -> Condition:
    """Return the graver of two conditions with the same name, with the texts of both."""
    graver = second if second.level > first.level else first
    if first.text == second.text:
        return graver
    return replace(graver, text=f"{first.text}; {second.text}")


def level_of(problem: Problem) -> int:
    return ERROR_LEVEL if problem.severity == ERROR else WARNING_LEVEL


def is_removed(context: NodeContext, node: NodeId) -> bool:
    member = context.members.member(node)
    return member is None or member.state == "removed"
