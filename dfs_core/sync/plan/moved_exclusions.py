"""Keep excluded files on their machine when a directory that their pattern names is renamed, here or elsewhere."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping

from dfs_core.client.exclusions.excludes import IGNORE_NAME, is_ignore_file, is_kept_copy
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.sync.excluded_paths import RenamedDirectories, rules_for
from dfs_core.sync.kept_rules import KeptRules, rename_notice
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.ignore_file_changes import excluded_in_cluster
from dfs_core.sync.plan.steps import HoldReason, KeptCopy, Plan, Step, StepTest, SyncAction, holding


async def hold_moved_exclusions(seen: Observation, plan: Plan) -> None:
    """Hold the uploads that only the rename of a directory allows, and plan to keep their files excluded."""
    new = {
        step.pair.key: step.pair.found
        for step in plan.steps
        if step.intended is SyncAction.STORE and step.pair.found and step.pair.entry is None
    }
    if new:
        await asyncio.to_thread(_follow_renames, seen, plan, new)
    for step in plan.steps:
        if step.action is SyncAction.RETRIEVE and step.pair.found is not None and is_ignore_file(step.pair.key):
            plan.kept_copies += await _left_behind(seen, step)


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


async def _left_behind(seen: Observation, step: Step) -> list[KeptCopy]:
    """Return rules for the files that an arriving ignore file would expose in a directory that is gone elsewhere."""
    top, copies = step.pair.key.rpartition("/")[0], list[KeptCopy]()
    paths = {seen.disk_key(path): path for path in seen.excluded_paths if not is_kept_copy(path)}
    orphans = [
        key
        for key in paths
        if is_below(above := key.rpartition("/")[0], top) and not seen.overlap.has_keys_below(above)
    ]
    probes = {key: folder_key(key) if await asyncio.to_thread(disk.is_dir, paths[key]) else key for key in orphans}
    still = await excluded_in_cluster(seen, [step], probes.values())
    for key in (key for key in orphans if probes[key] not in still):
        if await seen.cluster.had_prefix(key.rpartition("/")[0] + "/"):
            text = f"{paths[key]} has lost its pattern and its directory on another machine, so new rules exclude it"
            beside = f"{paths[key].rpartition('/')[0]}/{IGNORE_NAME}"
            copies.append(KeptCopy(step.pair.key, beside, rules_for(paths[key]), text))
    return copies
