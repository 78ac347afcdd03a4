"""Report the folders that have nearly used up their quota."""

from __future__ import annotations

from collections.abc import Iterator

from dfs_core.model.space.quotas import Quotas
from dfs_core.problems.cluster_kinds import QUOTA_NEARLY_FULL
from dfs_core.problems.problem import Problem
from dfs_core.quota_growth import DELETE_IN_FOLDER, raising_step
from dfs_core.util.format import format_size


def nearly_full_folders(quotas: Quotas) -> Iterator[Problem]:
    for path in sorted(path for path, quota in quotas.items() if quota.is_nearly_full):
        used = format_size(quotas[path].used_bytes)
        yield QUOTA_NEARLY_FULL(
            "a folder has little or no room left in its quota (see 'dfs-core quota')",
            DELETE_IN_FOLDER,
            raising_step(path),
            details=f"the folder {path!r} uses {used} of its quota of {format_size(quotas[path].quota_bytes)}",
            subject=path,
        )
