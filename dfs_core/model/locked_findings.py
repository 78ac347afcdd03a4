"""Name the locked nodes among the reasons for the cluster's health, which would otherwise only call them offline."""

from __future__ import annotations

from collections.abc import Sequence

from msgspec.structs import replace

from dfs_core.advice import UNLOCK, UNLOCK_EACH
from dfs_core.model.autolock_report import LOCKED, UnlockRefusal
from dfs_core.model.health_finding import HealthFinding
from dfs_core.name_lists import NAMES_MAX, some_names


def with_locked_nodes(findings: Sequence[HealthFinding], refusals: Sequence[UnlockRefusal]) -> list[HealthFinding]:
    """Return `findings` after those about locked nodes.

    Advice for absent nodes is dropped if all of them are locked: they run already, and no quorum needs to be forced.
    """
    locked = {each.node for each in refusals}

    def is_answered(finding: HealthFinding) -> bool:
        return finding.kind == "unreachable" and bool(finding.nodes) and locked.issuperset(finding.nodes)

    return [*_locked(refusals), *(replace(each, advice="") if is_answered(each) else each for each in findings)]


def _locked(refusals: Sequence[UnlockRefusal]) -> list[HealthFinding]:
    if len(refusals) <= NAMES_MAX:
        return [
            HealthFinding(f"{each.node} is locked: it {each.text}", UNLOCK(node=each.node), LOCKED, [each.node])
            for each in refusals
        ]
    nodes, first = [each.node for each in refusals], refusals[0]
    problem = f"{len(nodes)} nodes are locked: {some_names(nodes)}; {first.node} {first.text}"
    return [HealthFinding(problem, UNLOCK_EACH(), LOCKED, nodes)]
