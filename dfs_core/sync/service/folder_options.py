"""The options with which a synced folder is compared and synced."""

from __future__ import annotations

from dfs_core.client.exclusions.excludes import Excluded
from dfs_core.sync.comparison_policy import Direction, sync_policy
from dfs_core.sync.service.config import SyncedFolder
from dfs_core.sync.sync_options import SyncOptions


def options_of(folder: SyncedFolder) -> SyncOptions:
    """Return the options of a run that has no request of the user to carry out."""
    policy = sync_policy(
        Direction(folder.direction),
        delete=folder.delete,
        keep_links=folder.links == "keep",
        outside_links=folder.outside_links,
    )
    excluded = Excluded(folder.excludes, folder.exclude_caches, folder.includes)
    return SyncOptions(policy._replace(shared_only=True), excluded, returned="ask", merges=folder.may_merge)
