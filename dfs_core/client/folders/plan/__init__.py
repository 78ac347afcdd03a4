"""The second stage of a sync: choose a step for each file that differs."""

# Programs import these from here, since `plan` was a module up to release 0.10.0.
from dfs_core.client.folders.plan.steps import ComparisonSummary, Step, SyncAction, SyncOptions, decide

__all__ = ["ComparisonSummary", "Step", "SyncAction", "SyncOptions", "decide"]
