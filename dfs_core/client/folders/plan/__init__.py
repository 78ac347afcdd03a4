"""The second stage of a sync: choose a step for each file that differs.

Planning may read through `observe.readers`, but cannot write. An import contract in `pyproject.toml` checks that.
"""

# Programs import these from here, since `plan` was a module up to release 0.10.0.
from dfs_core.client.folders.observe.observation import ComparisonSummary
from dfs_core.client.folders.plan.decision import decide
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.sync_options import SyncOptions

__all__ = ["ComparisonSummary", "Step", "SyncAction", "SyncOptions", "decide"]
