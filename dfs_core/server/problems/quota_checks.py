"""Report the folders that have nearly used up their quota."""

from __future__ import annotations

from collections.abc import Iterator

from dfs_core.model.quotas import Quotas
from dfs_core.problems.cluster_kinds import QUOTA_NEARLY_FULL
from dfs_core.problems.problem import Problem
from dfs_core.util.format import command_line, format_size, suggest


def nearly_full_folders(quotas: Quotas) -> Iterator[Problem]:
    for path in sorted(path for path, quota in quotas.items() if quota.is_nearly_full):
        used = format_size(quotas[path].used_bytes)
        yield QUOTA_NEARLY_FULL(
            "a folder has little or no room left in its quota",
            "delete files there",
            suggest(command_line(["quota"], path, "SIZE"), "raises the quota"),
            details=f"the folder {path!r} uses {used} of its quota of {format_size(quotas[path].quota_bytes)}",
            subject=path,
        )
