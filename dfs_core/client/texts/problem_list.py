"""Read the list of problems from a node's status."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from dfs_core.problems.cluster_kinds import AWAY_TOO_LONG, OTHER_RESTORE, REJECTED, TOO_OLD, UNREACHABLE
from dfs_core.problems.health_kinds import LOCKED, NO_MAJORITY
from dfs_core.problems.problem import SUGGESTION, Problem
from dfs_core.util.format import short_id

if TYPE_CHECKING:
    from dfs_core.encoding.control_messages import NodeStatus


def problems_of(status: NodeStatus) -> list[Problem]:
    """Return the problems and suggestions of the cluster, the gravest first."""
    return status.problems


def dismissal_hint(status: NodeStatus, problems: Iterable[Problem]) -> str:
    """Return how to dismiss the suggestions among `problems`. Returns "" if there are none, or the node cannot."""
    kinds = list(dict.fromkeys(each.kind for each in problems if each.severity == SUGGESTION))
    if not kinds or status.role != "full":
        return ""
    if len(kinds) == 1:
        return f"to hide this suggestion: 'dfs-core dismiss {kinds[0]}'"
    return f"to hide a suggestion: 'dfs-core dismiss KIND', with {', '.join(kinds[:-1])} or {kinds[-1]}"


def offline_as_expected(status: NodeStatus) -> set[str]:
    """Return the short ids of the intermittent nodes that are offline without being a problem."""
    absences = {
        kind.name for kind in (UNREACHABLE, NO_MAJORITY, AWAY_TOO_LONG, REJECTED, OTHER_RESTORE, LOCKED, TOO_OLD)
    }
    missed = {node for each in status.problems if each.kind in absences for node in each.nodes}
    cited = {node for each in status.findings if each.kind == "unreachable" for node in each.nodes}
    offline = {short_id(peer.node) for peer in status.peers if peer.liveness not in ("self", "up")}
    return (cited & offline) - missed
