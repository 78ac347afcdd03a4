"""Keep a directory that holds only excluded files out of the cluster (see `execute.leftover_files`)."""

from __future__ import annotations

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.sync.observe.local_tree import LocalTree
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction, holding


def hold_leftover_folders(seen: Observation, steps: list[Step]) -> list[Step]:
    """Hold the steps that would store a directory which holds only excluded files. Does blocking I/O."""
    new = [step for step in steps if step.is_folder and step.action is SyncAction.STORE and step.pair.entry is None]
    if not new:
        return steps
    files = (step.pair.key for step in steps if not step.is_folder and step.pair.found is not None)
    filled = {folder_key(above) for key in files for above in folders_above(key)} | {folder_key(seen.root.key)}
    tree = LocalTree(seen)
    held = {
        key
        for key, found, _ in (step.pair for step in new)
        if key not in filled and found is not None and tree.has_only_excluded(found.key.rpartition("/")[0])
    }
    return holding(steps, held, HoldReason.EXCLUDED)
