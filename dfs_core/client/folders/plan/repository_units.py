"""Sync a git directory as one unit, so that no mode combines its files of different times (see `git_directories`).

- The state files that git has deleted on one side go on the other one too, even if the sync deletes nothing else.
- Locks, and the leftovers of earlier releases, are never downloaded.
- Objects are transferred first, then the state, and removals come last (`Step.wave`).
- If both sides have changed, they are merged file by file. A commit that would lose its branch gets a conflict copy of
  that branch, also if it was in `packed-refs`.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from functools import cache

from blake3 import blake3

from dfs_core.client.filename_key_mapping import CONFLICT_MARK, folders_above, is_folder_key
from dfs_core.client.folders.comparison_policy import Direction
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.observe.repositories import Repository
from dfs_core.client.folders.plan.safe_replace import is_dispensable
from dfs_core.client.folders.plan.steps import REMOVALS, HoldReason, Plan, SavedRef, Step, SyncAction, Wave
from dfs_core.client.folders.state_db import SyncBaseEntry
from dfs_core.client.tree import Found
from dfs_core.client.units.git.names import (
    HEAD,
    PACKED_REFS,
    Role,
    is_git_directory,
    is_pack,
    is_ref,
    possible_git_folders,
    role_of,
    tip_of,
)
from dfs_core.client.units.git.rules import ref_file

_IDLE = (SyncAction.AGREE, SyncAction.NONE, SyncAction.KEEP)
_TO_DISK = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)
_TO_CLUSTER = (SyncAction.STORE, SyncAction.REMOVE)


async def plan_repositories(seen: Observation, plan: Plan) -> None:
    """Replace the steps of each git directory by those for the unit."""
    suspects = [(step, folders) for step in plan.steps if (folders := possible_git_folders(step.pair.key))]
    if not suspects:
        return
    groups = await asyncio.to_thread(_by_repository, seen, suspects)
    replaced, planned = {step.pair.key for steps in groups.values() for step in steps}, list[Step]()
    for key, steps in groups.items():
        result = [step.held(HoldReason.ERROR) for step in steps]
        with seen.per_file_errors(seen.directory_path(key)):
            result = await _Unit(seen, key, steps).plan(plan.saved_refs)
        planned += result
    plan.steps = [*(step for step in plan.steps if step.pair.key not in replaced), *planned]


def _by_repository(seen: Observation, suspects: list[tuple[Step, list[str]]]) -> dict[str, list[Step]]:
    """Group the steps by the git directory, here or in the cluster, in which they lie. Does blocking I/O."""
    stored = {step.pair.key for step, _ in suspects if step.pair.entry is not None}

    @cache
    def is_repository(key: str) -> bool:
        if len(key) < len(seen.root.key):
            return False
        is_arriving = f"{key}/{HEAD}" in stored and seen.overlap.has_keys_below(f"{key}/objects")
        return is_arriving or is_git_directory(seen.directory_path(key))

    groups = defaultdict(list)
    for step, folders in suspects:
        if key := next(filter(is_repository, folders), ""):
            groups[key].append(step)
    return groups


class _Unit:
    """The steps of one git directory, by name."""

    def __init__(self, seen: Observation, key: str, steps: Iterable[Step]) -> None:
        self._seen, self._repository = seen, Repository(seen, key)
        self._direction = seen.options.policy.direction
        named = ((step.pair.key[len(key) + 1 :], step) for step in steps)
        self._steps = {
            name: one for name, one in named if one.action in REMOVALS or role_of(name) is not Role.TRANSIENT
        }

    async def plan(self, saved_refs: list[SavedRef]) -> list[Step]:
        repository = self._repository
        if all(step.action is SyncAction.AGREE for step in self._steps.values()):
            return list(self._steps.values())
        await repository.list_stored()
        is_local = await asyncio.to_thread(is_git_directory, self._seen.directory_path(repository.key))
        if is_local and HEAD in repository.stored and not self._seen.options.brings_back:
            await self._follow_deletions()
        await self._drop_leftovers(removes=is_local and self._direction is not Direction.DOWN)
        saved = list[SavedRef]()
        if is_local and self._direction is not Direction.UP and self._actions(_TO_DISK + _TO_CLUSTER):
            saved = [*await self._endangered_refs(), *await self._endangered_loose_refs()]
            self._keep_needed_objects(has_saved_refs=bool(saved))
        if is_local and self._direction is Direction.DOWN and HEAD in repository.stored:
            self._keep_local_work(has_saved_refs=bool(saved))
        saved_refs += saved
        return self._in_waves()

    def _actions(self, actions: Iterable[SyncAction]) -> list[str]:
        """Return the names of the refs that have one of `actions`."""
        return [name for name, step in self._steps.items() if is_ref(name) and step.action in actions]

    def _change(self, name: str, action: SyncAction) -> None:
        if self._steps[name].hold is None:
            self._steps[name] = self._steps[name]._replace(action=action)

    # -- deletions

    async def _follow_deletions(self) -> None:
        """Decide the files that only one side has. Objects are removed only after a repack has replaced them."""
        direction = self._direction if self._direction is not Direction.BOTH else await self._side_ahead()
        is_repacked = any(is_pack(name) and one.action is SyncAction.STORE for name, one in self._steps.items())
        for name, step in list(self._steps.items()):
            (_, found, entry), role = step.pair, role_of(name)
            if role is Role.OBJECT and is_repacked and self._direction is Direction.UP and found is None:
                self._change(name, SyncAction.REMOVE)
            elif role is not Role.STATE or step.action in (SyncAction.AGREE, SyncAction.NONE):
                continue
            elif direction is Direction.UP:
                self._change(name, SyncAction.REMOVE if found is None else SyncAction.STORE)
            elif direction is Direction.DOWN:
                self._change(name, SyncAction.DELETE if entry is None else SyncAction.RETRIEVE)
            elif (found is None or entry is None) and step.base is not None and not step.base.was_unconfirmed:
                self._change(name, _one_sided_action(step.pair, step.base))

    async def _side_ahead(self) -> Direction:
        """Return the side that has been through all the other's commits, if the two have never been synced."""
        repository = self._repository
        if await repository.base(HEAD) is not None:
            return Direction.BOTH
        packed = {is_local: await repository.packed(is_local=is_local) for is_local in (True, False)}
        ahead = {True, False}
        for name in self._differing_refs(packed[True], packed[False]):
            tips = {one: tip_of(name, await repository.content(name, is_local=one), packed[one]) for one in packed}
            for side in list(ahead) if tips[True] != tips[False] else ():
                if tips[not side] and tips[not side] not in await repository.logged(name, is_local=side):
                    ahead.remove(side)
        return Direction.BOTH if len(ahead) != 1 else Direction.UP if True in ahead else Direction.DOWN

    async def _drop_leftovers(self, *, removes: bool) -> None:
        """Act as if the cluster lacked its leftovers. With `removes`, remove those that this side lacks."""
        repository = self._repository
        for name, entry in repository.leftovers.items():
            step = self._steps.get(name)
            if role_of(name) is Role.TRANSIENT or (step is not None and step.hold is not None):
                continue
            found = step.pair.found if step is not None else await asyncio.to_thread(self._found, name)
            is_changed = step is not None and step.action in (SyncAction.STORE, SyncAction.CONFLICT)
            if found is None and step is not None:
                self._change(name, SyncAction.REMOVE if removes else SyncAction.KEEP)
            elif is_changed and self._direction is not Direction.DOWN:
                self._change(name, SyncAction.STORE)
            elif found is not None and self._direction is not Direction.UP:
                self._steps[name] = Step(Pair(entry.key, found, None), SyncAction.DELETE, await repository.base(name))

    def _found(self, name: str) -> Found | None:
        path = self._repository.path(name)
        return Found(path, self._seen.disk_key(path), disk.lstat(path)) if disk.lexists(path) else None

    def _keep_needed_objects(self, *, has_saved_refs: bool) -> None:
        """Undo the removals of objects if both sides have moved refs: the new commits of one may need them."""
        conflicts = self._actions([SyncAction.CONFLICT])
        if self._direction is Direction.BOTH and (
            has_saved_refs or conflicts or (self._actions(_TO_DISK) and self._actions(_TO_CLUSTER))
        ):
            for name, step in list(self._steps.items()):
                if step.action in REMOVALS and role_of(name) is Role.OBJECT and not step.is_folder:
                    self._change(name, SyncAction.STORE if step.pair.found else SyncAction.RETRIEVE)

    def _keep_local_work(self, *, has_saved_refs: bool) -> None:
        """Undo the deletions of the conflict copies and objects that a sync which only downloads has never synced.

        While there is a branch that only this side has, its commits may need any of the other objects too.
        """
        deleted = {name: one for name, one in self._steps.items() if one.action is SyncAction.DELETE}
        has_branch = has_saved_refs or any(is_ref(name) and one.base is None for name, one in deleted.items())
        for name, step in deleted.items():
            is_object = role_of(name) is Role.OBJECT
            if (is_object and has_branch) or (step.base is None and (is_object or CONFLICT_MARK in name)):
                self._change(name, SyncAction.KEEP)

    # -- refs

    def _differing_refs(self, local: dict[str, str], stored: dict[str, str]) -> list[str]:
        loose = {name for name, step in self._steps.items() if is_ref(name) and step.action is not SyncAction.AGREE}
        names = {name for name, _ in local.items() ^ stored.items()} | loose
        return sorted(name for name in names if name != PACKED_REFS and not name.startswith("refs/remotes/"))

    def _stays_local(self, name: str) -> bool:
        return name not in self._steps or self._steps[name].intended not in _TO_DISK

    async def _endangered_refs(self) -> list[SavedRef]:
        """Return the refs to write for the new packed commits that the merged files would leave without a branch."""
        repository, saved = self._repository, list[SavedRef]()
        packed = {is_local: await repository.packed(is_local=is_local) for is_local in (True, False)}
        before = await repository.packed_before() if packed[True] or packed[False] else {}
        for name in self._differing_refs(packed[True], packed[False]) if packed[True] or packed[False] else ():
            loose = {is_local: await repository.content(name, is_local=is_local) for is_local in packed}
            merged_file = loose[self._stays_local(name)]
            merged = tip_of(name, merged_file, packed[self._stays_local(PACKED_REFS)])
            for side in (True, False) if self._direction is Direction.BOTH else (True,):
                tip = packed[side].get(name, "") if loose[side] is None else ""
                if not await repository.needs_copy(name, tip, merged, is_local=side):
                    continue
                is_free = loose[True] is None and loose[False] is None and self._direction is Direction.BOTH
                keeps_name = is_free and merged == before.get(name, "")
                saved.append(SavedRef(repository.key, name, ref_file(tip), is_conflict=not keeps_name))
        return saved

    async def _endangered_loose_refs(self) -> list[SavedRef]:
        """Return the copies for the loose refs that the cluster has had. Others get one like any other file."""
        repository, saved = self._repository, list[SavedRef]()
        for name in self._actions(_TO_DISK):
            step, content = self._steps[name], await repository.content(name, is_local=True)
            if not (tip := tip_of(name, content, {})) or CONFLICT_MARK in name:
                continue
            new_tip = tip_of(name, await repository.stored_content(name), await repository.packed(is_local=False))
            if await repository.needs_copy(name, tip, new_tip, is_local=True) and await is_dispensable(
                self._seen, step.pair, step.base, blake3(content or b"").hexdigest(), 0
            ):
                saved.append(SavedRef(repository.key, name, ref_file(tip), is_conflict=True))
        return saved

    def _in_waves(self) -> list[Step]:
        added = {name for name, one in self._steps.items() if one.action not in (*REMOVALS, *_IDLE)}
        folders = {above for name in added for above in folders_above(name)}

        def wave_of(name: str, step: Step) -> Wave:
            if step.action in REMOVALS:
                is_obstacle = name in folders or not added.isdisjoint(folders_above(name))
                return Wave.FIRST if is_obstacle else Wave.REMOVALS
            is_state = role_of(name) is Role.STATE and not is_folder_key(name) and step.action not in _IDLE
            return Wave.STATE if is_state else Wave.FIRST

        key = self._repository.key
        return [step._replace(repository=key, wave=wave_of(name, step)) for name, step in self._steps.items()]


def _one_sided_action(pair: Pair, base: SyncBaseEntry) -> SyncAction:
    """Choose the action of a two-way sync for a state file that one side has, and that was transferred before.

    git often writes a file again with the same content, so only the very same version counts as deleted.
    """
    key, found, entry = pair
    if entry is not None:
        return SyncAction.REMOVE if base.version == entry.version else SyncAction.RETRIEVE
    assert found is not None
    is_unchanged = base.version > 0 and base.probably_unchanged(SyncBaseEntry.of(key, 0, found.facts))
    return SyncAction.DELETE if is_unchanged else SyncAction.STORE
