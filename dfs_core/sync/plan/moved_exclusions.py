"""Keep excluded files on their machine when a directory that their pattern names is renamed, here or elsewhere."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.client.local_files.found_files import Found
from dfs_core.sync.excluded_paths import RenamedDirectories
from dfs_core.sync.kept_rules import KeptRules, rename_notice
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import HoldReason, KeptCopy, Plan, StepTest, SyncAction, holding


async def hold_moved_exclusions(seen: Observation, plan: Plan) -> None:
    """Hold the uploads that only the rename of a directory allows, and plan to keep their files excluded."""
    new = {
        step.pair.key: step.pair.found
        for step in plan.steps
        if step.intended is SyncAction.STORE and step.pair.found and step.pair.entry is None
    }
    if new:
        await asyncio.to_thread(_follow_renames, seen, plan, new)


def has_moved_exclusion(seen: Observation) -> StepTest:
    """Return a test for the new local files that `hold_moved_exclusions` holds. Both do blocking I/O."""
    renamed = RenamedDirectories(seen.root, seen.base)
    rules = KeptRules(seen.root, seen.options.excluded, renamed) if renamed else None
    return lambda step: rules is not None and step.pair.found is not None and rules.covers(step.pair.found)


def _follow_renames(seen: Observation, plan: Plan, new: Mapping[str, Found]) -> None:
    """Apply the patterns of renamed directories to the `new` files. Does blocking I/O."""
    renamed = RenamedDirectories(seen.root, seen.base)
    if not renamed:
        return
    rules = KeptRules(seen.root, seen.options.excluded, renamed)
    held = {key for key, found in new.items() if rules.covers(found)}
    plan.origins = rules.origins
    if seen.is_backup:
        plan.unsaved_rules |= {path: rename_notice(lost) for path, lost in rules.moved_rules.items()}
    else:
        plan.kept_copies += [KeptCopy(seen.disk_key(path), *lost[1:]) for path, lost in rules.moved_rules.items()]
        # A new directory may have nothing else in it. The next pass sees that, since the kept copy then exists.
        held |= new.keys() & {folder_key(folder) for key in held for folder in folders_above(key)}
    plan.steps = holding(plan.steps, held, HoldReason.EXCLUDED)
