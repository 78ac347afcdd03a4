"""Keep excluded files on their machine when their path changes, or when a pattern follows a directory that they left.

They get a kept ignore file, which the user can delete (see `ignore_file_changes`).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Sequence
from functools import partial

from dfs_core.client.excludes import IGNORE_NAME, is_ignore_file, is_kept_copy
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below
from dfs_core.client.folders.excluded_paths import MovedExclusions, rules_for
from dfs_core.client.folders.kept_rules import KeptRules, LostRules, moved_item
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.ignore_file_changes import excluded_in_cluster
from dfs_core.client.folders.plan.steps import HoldReason, KeptCopy, Plan, Step, SyncAction, holding
from dfs_core.client.folders.tree_diff import IgnoredKeys, is_at_or_below
from dfs_core.client.tree import Walked


async def hold_moved_exclusions(seen: Observation, plan: Plan) -> None:
    """Hold the uploads of what was excluded under another path, and plan to keep it excluded."""
    new = [step for step in plan.steps if step.intended is SyncAction.STORE and step.pair.entry is None]
    moved, paths = await asyncio.to_thread(_moved, seen, new, plan.steps) if new else ([], set[str]())
    if moved:
        keys = {seen.disk_key(path) for path in paths}
        # A new directory may have nothing else in it. The next pass sees that, since the rules then exist.
        above = {folder_key(folder) for key in keys for folder in folders_above(key)}
        found = ((step.pair.key, step.pair.found.key) for step in new if step.pair.found)
        held = {key for key, local in found if local in above or is_at_or_below(local, keys)}
        plan.steps = holding(plan.steps, held, HoldReason.EXCLUDED)
        plan.kept_copies += [KeptCopy(seen.disk_key(kept.subject), *kept[1:]) for kept in moved]
    for step in plan.steps if seen.excluded_paths else ():
        if step.action is SyncAction.RETRIEVE and step.pair.found is not None and is_ignore_file(step.pair.key):
            plan.kept_copies += await _left_behind(seen, step)


def _moved(seen: Observation, new: Sequence[Step], steps: Sequence[Step]) -> tuple[list[LostRules], set[str]]:
    """Return the rules for what was moved, and the paths that they exclude. Does blocking I/O."""
    was_synced = partial(seen.base.has, or_below=True)
    records = seen.base.excluded_paths(seen.root.key)
    rules = KeptRules(seen.root, seen.options.excluded, MovedExclusions(seen.root, records, was_synced))
    others = [step for step in new if step.pair.found and not rules.covers(step.pair.found)] if records else new
    moved, held = [*rules.moved_rules.values()], rules.held
    for key, old_key in _excluded_before_rename(seen, others, steps).items():
        if key not in records and not was_synced(key):
            held.add(path := seen.disk_path(key))
            moved.append(moved_item(path, seen.disk_path(old_key)))
    return moved, held


def _excluded_before_rename(seen: Observation, new: Sequence[Step], steps: Sequence[Step]) -> dict[str, str]:
    """Return the old keys of what no comparison has seen before its directory was renamed. Does blocking I/O."""
    gone = defaultdict(list)
    for step in steps:
        if step.pair.found is None and step.base is not None and not step.is_folder:
            gone[step.pair.key.rpartition("/")[2], step.base.size, step.base.mtime_ns].append(step.pair.key)
    folders: dict[str, str] = {}  # the old key of each renamed directory
    for key, found, _ in (step.pair for step in new if gone):
        assert found is not None
        for old in gone.get((key.rpartition("/")[2], found.facts.st_size, found.facts.st_mtime_ns), ())[:1]:
            pairs = zip(folders_above(key), folders_above(old), strict=False)
            folders |= {one: other for one, other in pairs if key[len(one) :] == old[len(other) :]}
    folders = {
        one: other
        for one, other in folders.items()
        if is_below(one, seen.root.key) and is_below(other, seen.root.key) and not disk.is_dir(seen.disk_path(other))
    }
    ignored, excluded = IgnoredKeys(seen.root, Walked(excluded=seen.options.excluded)), dict[str, str]()
    for key in (step.pair.key for step in new if folders and not step.is_folder):
        top = next((above for above in folders_above(key) if above in folders), "")
        if top and ignored.excludes(folders[top] + key[len(top) :]):
            inner = [above for above in folders_above(key) if is_below(above, top)]
            outermost = (one for one in reversed(inner) if ignored.folder(folders[top] + one[len(top) :])[1] is None)
            item = next(outermost, key)
            excluded[item] = folders[top] + item[len(top) :]
    return excluded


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
