"""Read the list of problems from a node's status, also if that node's release has no such list."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs_core.client.texts.practice_cluster import is_practice_cluster, needs_recovery_sheet
from dfs_core.model.audit.health_finding import as_problem, findings_of
from dfs_core.natural_order import sorted_naturally
from dfs_core.problems import wordings
from dfs_core.problems.advice import no_majority_summary
from dfs_core.problems.cluster_kinds import AWAY_TOO_LONG, LINK_BROKEN, OTHER_RESTORE, REJECTED, UNREACHABLE
from dfs_core.problems.health_kinds import LOCKED, NO_MAJORITY, UNCLASSIFIED
from dfs_core.problems.kinds import gravest_first
from dfs_core.problems.problem import ERROR, SUGGESTION, Problem
from dfs_core.problems.released_texts import decode_message
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import NodeStatus


def problems_of(status: NodeStatus) -> list[Problem]:
    """Return the problems and suggestions of the cluster, the gravest first.

    A node of dfs 0.13.0 or older knows only the reasons for the health state, and its own problems.
    """
    if status.problems is not None:
        return status.problems
    return gravest_first([*_health_reasons(status), *_other_problems(status)])


def dismissal_hint(status: NodeStatus, problems: Iterable[Problem]) -> str:
    """Return how to dismiss the suggestions among `problems`. Returns "" if there are none, or the node cannot."""
    kinds = list(dict.fromkeys(each.kind for each in problems if each.severity == SUGGESTION))
    if not kinds or status.problems is None or status.role != "full":
        return ""
    if len(kinds) == 1:
        return f"to hide this suggestion: 'dfs-core dismiss {kinds[0]}'"
    return f"to hide a suggestion: 'dfs-core dismiss KIND', with {', '.join(kinds[:-1])} or {kinds[-1]}"


def _health_reasons(status: NodeStatus) -> Iterator[Problem]:
    for problem in map(as_problem, findings_of(status)):
        if problem.kind != UNREACHABLE.name:
            yield replace(problem, in_health=True)
        elif status.role == "full" and not status.leader:
            yield _without_leader(problem, status)
        elif problem.remedy.text:  # otherwise the nodes are locked, or offline as expected
            yield replace(problem, in_health=True)


def offline_as_expected(status: NodeStatus) -> set[str]:
    """Return the short ids of the intermittent nodes that are offline without being a problem."""
    absences = {kind.name for kind in (UNREACHABLE, NO_MAJORITY, AWAY_TOO_LONG, REJECTED, OTHER_RESTORE, LOCKED)}
    missed = {node for each in problems_of(status) if each.kind in absences for node in each.nodes}
    cited = {node for each in findings_of(status) if each.kind == "unreachable" for node in each.nodes}
    offline = {short_id(peer.node) for peer in status.peers if peer.liveness not in ("self", "up")}
    return (cited & offline) - missed


def _without_leader(problem: Problem, status: NodeStatus) -> Problem:
    problem = replace(problem, kind=NO_MAJORITY.name, in_health=True)
    missing = [peer for peer in status.peers if peer.voter and peer.liveness not in ("self", "up")]
    if not missing or 2 * len(missing) < len(status.voters):
        return problem
    names = ", ".join(sorted_naturally(peer.name or short_id(peer.node) for peer in missing))
    return replace(problem, summary=no_majority_summary(names), details=problem.statement)


def _other_problems(status: NodeStatus) -> Iterator[Problem]:
    for alarm in map(decode_message, status.alarms):
        yield UNCLASSIFIED(alarm.problem, alarm.advice, severity=ERROR)
    for gap in status.gaps:
        yield LINK_BROKEN(gap)
    for move in status.unfinished_moves:
        if not move.running:
            yield wordings.interrupted_move(move)
    if status.damaged:
        yield wordings.damaged_copies(status.damaged)
    if status.durability == "relaxed" and not is_practice_cluster(status):
        yield wordings.relaxed_durability()
    if needs_recovery_sheet(status):
        yield wordings.unconfirmed_sheet()
