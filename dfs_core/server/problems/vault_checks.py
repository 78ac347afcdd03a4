"""Check whether the vaults could restore the cluster, according to the leader's report."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from dfs_core.encoding.control_messages import VaultCover
from dfs_core.model.ids import NodeId
from dfs_core.problems.cluster_kinds import DRILL_FAILED, VAULTS_INCOMPLETE, VAULTS_OUTDATED
from dfs_core.problems.problem import Problem
from dfs_core.problems.wordings import snapshot_lag, stuck_snapshot

BACKUP_BEHIND_S = 86_400.0  # a vault may be switched off at night


def vault_problems(cover: VaultCover, wall_s: float, without_space: Collection[NodeId]) -> Iterator[Problem]:
    if not cover.vaults:
        return
    details = f"vault backup: {cover.text}"
    if not cover.restorable:
        yield VAULTS_INCOMPLETE("the vaults alone cannot restore everything", details=details)
    elif cover.newer and wall_s - cover.until_ms / 1000 > BACKUP_BEHIND_S:
        yield VAULTS_OUTDATED("the vaults lack the changes of more than a day", details=details)
    if cover.drilled.at_ms and not cover.drilled.ok:
        yield DRILL_FAILED(
            "the weekly restore test failed", details=f"the weekly restore test failed: {cover.drilled.text}"
        )
    for node in without_space:
        if lag := snapshot_lag(cover, str(node)):
            yield stuck_snapshot(node.short, lag)
