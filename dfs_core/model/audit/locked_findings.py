"""Name the locked nodes among the reasons for the cluster's health, which would otherwise only call them offline."""

from __future__ import annotations

from collections.abc import Sequence

from dfs_core.model.audit.health_finding import as_finding
from dfs_core.model.autolock_report import UnlockRefusal
from dfs_core.problems.advice import UNLOCK, UNLOCK_EACH
from dfs_core.problems.health_kinds import LOCKED
from dfs_core.problems.name_lists import NAMES_MAX, some_names
from dfs_core.problems.problem import Problem


def with_locked_nodes(reasons: Sequence[Problem], refusals: Sequence[UnlockRefusal]) -> list[Problem]:
    """Return `reasons` after those about locked nodes.

    Advice for absent nodes is dropped if all of them are locked: they run already, and no quorum needs to be forced.
    """
    locked = {each.node for each in refusals}

    def is_answered(reason: Problem) -> bool:
        return as_finding(reason).kind == "unreachable" and bool(reason.nodes) and locked.issuperset(reason.nodes)

    return [*_locked(refusals), *(each.without_remedy() if is_answered(each) else each for each in reasons)]


def _locked(refusals: Sequence[UnlockRefusal]) -> list[Problem]:
    if len(refusals) <= NAMES_MAX:
        return [
            LOCKED(
                f"{each.node} is locked: it {each.text}",
                UNLOCK(node=each.node),
                nodes=[each.node],
                arguments=[each.node],
            )
            for each in refusals
        ]
    nodes, first = [each.node for each in refusals], refusals[0]
    problem = f"{len(nodes)} nodes are locked: {some_names(nodes)}; {first.node} {first.text}"
    return [LOCKED(problem, UNLOCK_EACH(), nodes=nodes)]
