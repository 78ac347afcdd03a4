"""Choose the basic action for each file that differs. The other modules of `plan` refine this draft.

The choice (`decide`) is a pure function. In a one-way sync, the destination gets whatever is missing or changed.
In a two-way sync, the sync base (the last state that both sides had in common) shows which side has changed. A file
without an entry in the sync base never counts as removed, so losing the sync base loses no file.
"""

from __future__ import annotations

import asyncio
import heapq
from collections.abc import Collection, Iterable, Sequence

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files.sqlite_files import database_key
from dfs_core.sync.attribute_merge import outdated_sides
from dfs_core.sync.comparison_policy import Direction, FolderPolicy
from dfs_core.sync.content_comparison import Contents
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.observation import Difference, Observation
from dfs_core.sync.plan.steps import Step, SyncAction
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_SAME = (SyncAction.NONE, SyncAction.AGREE)


async def draft_steps(
    seen: Observation, only: Collection[str] = (), changed: Collection[str] | None = None
) -> list[Step]:
    """Compare both sides, and return a step for each file that needs one. See `Observation.compare`.

    If many files only need to be recorded, they are added to `seen.matching` instead of getting an AGREE step.
    """
    steps = _steps_for(seen, await seen.compare(only, changed))
    needed: set[str] | None = None
    unpacked: list[Step] = []
    async for differences in seen.compare_packed():
        if needed is None:
            needed = await asyncio.to_thread(_keys_that_need_steps, seen, steps)
        unpacked += await asyncio.to_thread(_set_matching_aside, seen, differences, needed)
    return list(heapq.merge(steps, unpacked, key=lambda step: step.pair.key))


def _keys_that_need_steps(seen: Observation, steps: Sequence[Step]) -> set[str]:
    """Return the keys for which even an AGREE matters: databases with side files, and what the guard holds. Blocks."""
    databases = (database_key(step.pair.key) for step in steps)
    return {*filter(None, databases), *seen.base.guard_records()}


def _set_matching_aside(seen: Observation, differences: Iterable[Difference], needed: Collection[str]) -> list[Step]:
    """Add the files that match to `seen.matching`, unless they are `needed`, and return the other steps. Blocks."""
    others = []
    for step in _steps_for(seen, differences):
        if step.action is SyncAction.AGREE and step.pair.key not in needed:
            seen.matching.add(step.pair, step.base)
        else:
            others.append(step)
    return others


def _steps_for(seen: Observation, differences: Iterable[Difference]) -> list[Step]:
    steps, same = [], 0
    for pair, base, contents in differences:
        action = decide(pair, seen.options.policy, base, contents)
        if action in _SAME and pair.key in seen.unreadable_keys:
            action = SyncAction.STORE
        same += action in _SAME and not is_folder_key(pair.key)
        if action is not SyncAction.NONE:
            steps.append(Step(pair, action, base))
    seen.count_same(same)
    return steps


def decide(pair: Pair, policy: FolderPolicy, base: SyncBaseEntry | None, contents: Contents) -> SyncAction:
    """Choose the sync action for one file. `base` is its state at the last sync, if known.

    The content decides first. Permissions and the mtime matter only if both sides have the same content.
    """
    key, found, entry = pair
    if found is None or entry is None:
        return _decide_one_sided(pair, policy, base, contents)
    if contents.same:
        outdated = outdated_sides(pair, base, policy.direction)
        if outdated.disk or outdated.cluster:
            return SyncAction.RETRIEVE if outdated.disk else SyncAction.STORE
        if base is None or base.version != entry.version or not (base.is_complete and base.is_saved):
            return SyncAction.AGREE
        now = SyncBaseEntry.of(key, 0, found.facts)
        is_recorded = base.has_same_attributes(now) and base.certainly_unchanged(now) and base.inode == now.inode
        return SyncAction.NONE if is_recorded and (base.shared or not policy.shared_only) else SyncAction.AGREE
    if policy.direction is not Direction.BOTH:
        return SyncAction.STORE if policy.direction is Direction.UP else SyncAction.RETRIEVE
    if not contents.stored_changed or (base is not None and base.is_newer_than(entry)):
        return SyncAction.STORE
    return SyncAction.CONFLICT if contents.local_changed else SyncAction.RETRIEVE


def _decide_one_sided(pair: Pair, policy: FolderPolicy, base: SyncBaseEntry | None, contents: Contents) -> SyncAction:
    """Choose the sync action for a file that exists on only one side."""
    _, found, entry = pair
    had_both = base is not None and base.shared and (entry is None or not contents.stored_changed)
    removes = policy.removes and (had_both or not policy.shared_only) and not (base is not None and base.was_refused)
    if policy.direction is Direction.UP:
        return SyncAction.STORE if found is not None else SyncAction.REMOVE if removes else SyncAction.KEEP
    if policy.direction is Direction.DOWN:
        return SyncAction.RETRIEVE if entry is not None else SyncAction.DELETE if removes else SyncAction.KEEP
    if entry is not None:
        return SyncAction.REMOVE if removes else SyncAction.RETRIEVE
    return SyncAction.DELETE if removes and not contents.local_changed else SyncAction.STORE
