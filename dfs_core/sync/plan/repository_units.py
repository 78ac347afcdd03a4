"""Turn the decisions of `units.git.rules` into the steps for git's own files.

The *state* of a repository is its HEAD, refs, index and the like, as opposed to its objects. It is valid only as a
whole, so if both sides have the repository, one side is the *winner*, and the *loser* gets the winner's state. A
*rescue* first saves the loser's own work, as further refs or as a whole copy of the repository. A *leftover* is a
stored file that git had deleted, and that an earlier release did not remove (`units.git.leftovers`). A *backup* is a
sync that only uploads.

- The state that the winner lacks goes on the other side too, even if the sync deletes nothing else.
- So does a deleted object in a two-way sync, unless the side that still has it may need it, or it was evidently
  lost. A backup keeps an object until git has repacked.
- A repository that one side has deleted goes whole, or stays whole if the other side has worked in it.
- Locks, and the leftovers of earlier releases, are never downloaded.
- Objects are transferred first, then the state, and removals come last (`Step.wave`).
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Iterable
from functools import cache

from dfs_core.client.filename_key_mapping import folders_above, is_folder_key
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.client.units.git.leftovers import leftover_names, leftover_notes
from dfs_core.client.units.git.names import (
    CONFIG,
    HEAD,
    GitFileRole,
    holds_refs,
    is_fetched,
    is_git_directory,
    is_index,
    is_pack,
    is_table_list,
    loose_object,
    name_in,
    possible_git_folders,
    role_of,
)
from dfs_core.client.units.git.removal_notes import removal_of
from dfs_core.client.units.git.rules import (
    WHOLE_COPY,
    Work,
    emptied_problem,
    falsifying,
    may_need_more_objects,
    survivors,
    work_of,
)
from dfs_core.client.units.git.state import Base, State, own_entries, own_files, tip_in
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.sync.batch_listing_and_hashing import local_hash
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.safe_replace import is_dispensable
from dfs_core.sync.plan.steps import REMOVALS, HoldReason, Plan, Rescue, Step, SyncAction, Wave
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_IDLE = (SyncAction.AGREE, SyncAction.NONE, SyncAction.KEEP)
# The actions that follow from a change on one side:
_CHANGED_IN_CLUSTER = (SyncAction.RETRIEVE, SyncAction.CONFLICT, SyncAction.DELETE)
_CHANGED_ON_DISK = (SyncAction.STORE, SyncAction.CONFLICT, SyncAction.REMOVE)

_Candidate = tuple[Step, list[str]]  # a step, and the folders above it that may be git directories


async def plan_repositories(seen: Observation, plan: Plan) -> None:
    """Replace the steps of each git directory by those for the unit."""
    candidates: list[_Candidate] = []
    for step in plan.steps:
        if folders := possible_git_folders(step.pair.key):
            candidates.append((step, folders))
    if not candidates:
        return
    groups = await asyncio.to_thread(_by_repository, seen, candidates)
    unit_steps: list[Step] = []
    for key, steps in groups.items():
        planned = [step.held(HoldReason.ERROR) for step in steps]  # these stay if the planning fails
        with seen.per_file_errors(seen.directory_path(key)):
            planned = await _Unit(seen, plan, key, steps).steps()
        unit_steps += planned
    replaced_keys = {step.pair.key for steps in groups.values() for step in steps}
    other_steps = [step for step in plan.steps if step.pair.key not in replaced_keys]
    plan.steps = [*other_steps, *unit_steps]


def _by_repository(seen: Observation, candidates: list[_Candidate]) -> dict[str, list[Step]]:
    """Group the steps by the git directory, here or in the cluster, in which they lie. Does blocking I/O."""
    stored_keys = {step.pair.key for step, _ in candidates if step.pair.entry is not None}

    @cache
    def is_repository(key: str) -> bool:
        if len(key) < len(seen.root.key):  # it is above the synced folder
            return False
        is_arriving = f"{key}/{HEAD}" in stored_keys and seen.overlap.has_keys_below(f"{key}/objects")
        return is_arriving or is_git_directory(seen.directory_path(key))

    groups = defaultdict(list)
    for step, folders in candidates:
        for folder in folders:
            if is_repository(folder):
                groups[folder].append(step)
                break
    return groups


class _Unit:
    """Plans the steps of one git directory. The *name* of a file is its path within that directory."""

    def __init__(self, seen: Observation, plan: Plan, key: str, steps: Iterable[Step]) -> None:
        self._seen = seen
        self._plan = plan
        self._key = key
        self._path = seen.directory_path(key)
        self._read = seen.cluster.version_content
        self._direction = seen.options.policy.direction
        self._steps: dict[str, Step] = {}  # by name
        for step in steps:
            name = name_in(key, step.pair.key)
            if step.action in REMOVALS or role_of(name) is not GitFileRole.TRANSIENT:  # a lock is never transferred
                self._steps[name] = step
        self._local: dict[str, Found] = {}  # the files of the local state, by name
        self._stored: dict[str, KeyEntry] = {}  # by name
        self._base_entries: dict[str, SyncBaseEntry] = {}  # by key
        self._leftovers: set[str] = set()

    async def steps(self) -> list[Step]:
        if all(step.action is SyncAction.AGREE for step in self._steps.values()):
            return list(self._steps.values())
        self._stored = own_entries(self._key, await self._seen.cluster.all_keys(f"{self._key}/"))
        local_files = await asyncio.to_thread(list, own_files(self._path))
        self._local = {local_file.key: local_file for local_file in local_files}
        self._base_entries = await asyncio.to_thread(lambda: self._seen.base.below(self._key).finish())
        is_on_disk = await asyncio.to_thread(is_git_directory, self._path)
        await self._drop_leftovers(removes=is_on_disk and self._direction is not Direction.DOWN)
        is_on_both_sides = is_on_disk and HEAD in self._stored
        if is_on_both_sides:
            await self._take_one_state()
        elif HEAD in self._steps and self._names(REMOVALS):
            await self._delete_or_keep()
        self._hold_emptied()
        return [step._replace(is_housekeeping=is_on_both_sides) for step in self._in_waves()]

    def _hold_emptied(self) -> None:
        for name in self._names([SyncAction.STORE]):
            step = self._steps[name]
            if problem := emptied_problem(name, step.pair.found, step.pair.entry):
                self._steps[name] = step.held(HoldReason.ERROR, problem)

    def _names(self, actions: Iterable[SyncAction], role: GitFileRole | None = None) -> list[str]:
        """Return the files that have one of `actions`, and `role` if it is given."""
        names = []
        for name, step in self._steps.items():
            if step.action not in actions or step.is_folder or name in self._leftovers:
                continue
            if role is None or role_of(name) is role:
                names.append(name)
        return names

    def _change(self, name: str, action: SyncAction, *, is_obsolete: bool = False) -> None:
        """Give the step of `name` another action, unless it is held."""
        if self._steps[name].hold is None:
            self._steps[name] = self._steps[name]._replace(action=action, is_obsolete=is_obsolete)

    def _take(self, name: str, *, from_disk: bool) -> None:
        """Give the other side what one side has under `name`. A one-way sync never changes its source."""
        _, local_file, entry = self._steps[name].pair
        needed_direction = Direction.UP if from_disk else Direction.DOWN
        if self._direction not in (needed_direction, Direction.BOTH):
            self._change(name, SyncAction.KEEP)
        elif from_disk:
            self._change(name, SyncAction.STORE if local_file else SyncAction.REMOVE)
        elif entry is None or name not in self._stored:
            self._change(name, SyncAction.DELETE, is_obsolete=True)
        else:
            has_staged_work = self._is_restaged(name, on_disk=True)  # `safe_replace` then protects the local index
            self._change(name, SyncAction.RETRIEVE, is_obsolete=not has_staged_work)

    def _keep(self, names: Iterable[str]) -> None:
        """Undo the removals of `names`."""
        for name in names:
            self._take(name, from_disk=self._steps[name].pair.found is not None)

    def _is_restaged(self, name: str, *, on_disk: bool) -> bool:
        """Return whether `name` is an index whose size has changed, which `git status` does not cause."""
        step = self._steps[name]
        if not is_index(name) or step.base is None:
            return False
        if on_disk:
            return step.pair.found is not None and step.pair.found.facts.st_size != step.base.size
        return step.pair.entry is not None and step.pair.entry.size != step.base.size

    async def _drop_leftovers(self, *, removes: bool) -> None:
        """Act as if neither side had the stored leftovers. With `removes`, remove those that the disk lacks."""
        for name in await leftover_names(self._stored, self._read):
            entry = self._stored.pop(name)
            local_file = self._local.get(name)
            if local_file is None:
                if name in self._steps and role_of(name) is GitFileRole.STATE:
                    self._leftovers.add(name)
                    self._change(name, SyncAction.REMOVE if removes else SyncAction.KEEP)
            elif await local_hash(local_file) == await self._seen.cluster.hash_of(entry):  # it was downloaded earlier
                self._leftovers.add(name)
                del self._local[name]
                if self._direction is not Direction.UP:
                    pair = Pair(entry.key, local_file._replace(key=self._seen.disk_key(local_file.path)), None)
                    self._steps[name] = Step(pair, SyncAction.DELETE, self._base_entries.get(entry.key))
        if not removes and self._direction is not Direction.UP:
            self._plan.notices += [(self._path, text) for text in leftover_notes(self._key, self._leftovers)]

    async def _take_one_state(self) -> None:
        """Plan a repository that both sides have."""
        is_two_way = self._seen.is_two_way
        differing = [name for name in self._steps if self._follows_winner(name)]
        if is_two_way:
            objects = [name for name in self._steps if role_of(name) is GitFileRole.OBJECT]
            self._follow_deletions([*differing, *objects])

        local = await State.on_disk(self._local)
        stored = await State.in_cluster(self._stored, self._read, local)
        base = Base.of_rows(self._key, self._base_entries, self._read)
        disk_wins = await self._disk_wins(local, stored, base)
        winner = local if disk_wins else stored
        loser = stored if disk_wins else local
        surviving = await survivors(loser, winner, base, is_two_way=is_two_way)
        if surviving.refs or surviving.whole_copy:
            self._plan.rescues.append(Rescue(self._key, surviving, loser.is_local))

        foreign: set[str] = set()
        if self._direction is Direction.UP:
            foreign = await self._foreign_state(local, stored, base)
            self._remove_only_repacked()

        deleted_objects = self._names(REMOVALS, GitFileRole.OBJECT)
        if surviving or any(map(holds_refs, foreign)):  # the state that stays may need any object
            self._keep(deleted_objects)
        else:
            self._keep(name for name in deleted_objects if self._steps[name].base is None)  # they were never synced
            await self._keep_needed_objects(winner, loser, base, differing)
            self._keep_lost_objects(local, stored)

        for name in set(differing) - foreign:
            source = loser if surviving.has(name) else winner
            self._take(name, from_disk=source.is_local)
        for ref in surviving.refs:
            self._steps.pop(ref.name, None)  # the rescue writes this ref, perhaps in place of a leftover
        removed = self._names([_deletion_on(loser)])
        self._plan.git_removals[self._key] = await removal_of(loser, winner, surviving, removed)

    async def _foreign_state(self, local: State, stored: State, base: Base) -> set[str]:
        """Return the stored state files that a backup leaves alone, because they did not come from this disk."""
        only_stored = self._names([SyncAction.KEEP], GitFileRole.STATE)
        foreign = {name for name in only_stored if not await base.has_file(stored, name)}
        return foreign - falsifying(foreign, local)

    def _follow_deletions(self, names: Iterable[str]) -> None:
        """Plan the files among `names` that one side has deleted, with or without `--delete`."""
        for name in names:
            step = self._steps[name]
            if step.base is None or step.never_shared or self._is_undone(step):
                continue
            if _is_one_sided(step):
                self._change(name, _one_sided_action(step.pair, step.base))

    def _is_undone(self, step: Step) -> bool:
        """Return whether the guard has held the deletion of this file, and the user now brings the file back."""
        return step.base is not None and step.base.was_unconfirmed and self._seen.options.brings_back

    def _follows_winner(self, name: str) -> bool:
        """Return whether `name` is a part of the state on which the two sides differ."""
        step = self._steps[name]
        if role_of(name) is not GitFileRole.STATE or name in self._leftovers or step.action is SyncAction.AGREE:
            return False
        if self._is_undone(step):
            return False
        return name != CONFIG  # it is valid with either state, and is synced like any file

    async def _disk_wins(self, local: State, stored: State, base: Base) -> bool:
        if not self._seen.is_two_way:
            return self._direction is Direction.UP
        if not self._changes(on_disk=True):
            return False
        if not self._changes(on_disk=False):
            return True
        local_work = await self._work(local, stored, base)
        stored_work = await self._work(stored, local, base)
        return local_work > stored_work

    def _changes(self, *, on_disk: bool) -> list[str]:
        """Return the state that one side of a two-way sync has changed."""
        actions = _CHANGED_ON_DISK if on_disk else _CHANGED_IN_CLUSTER
        return [name for name, step in self._steps.items() if step.action in actions and self._follows_winner(name)]

    async def _work(self, side: State, other: State, base: Base) -> Work:
        """Return what `side` has done since the last sync."""
        transfer = SyncAction.STORE if side.is_local else SyncAction.RETRIEVE
        changed = self._names([transfer, SyncAction.CONFLICT])
        # git touches an object that it uses again, so only new objects count.
        written = [name for name in changed if role_of(name) is GitFileRole.STATE or self._steps[name].base is None]
        is_restaged = any(self._is_restaged(name, on_disk=side.is_local) for name in written)
        return await work_of(side, other, base, written, is_restaged=is_restaged)

    async def _keep_needed_objects(self, winner: State, loser: State, base: Base, differing: list[str]) -> None:
        """Keep the objects that the loser has deleted and the winner still has, if the winner's state may need them."""
        deleted = self._names([_deletion_on(winner)], GitFileRole.OBJECT)
        if not deleted or not self._changes(on_disk=winner.is_local):
            return
        works = [await self._work(winner, loser, base), await self._work(loser, winner, base)]
        if any(work.staged for work in works) or await may_need_more_objects(winner, loser, differing):
            self._keep(deleted)

    def _keep_lost_objects(self, local: State, stored: State) -> None:
        """Undo this disk's deletions of objects if git cannot have made them, so that damage does not spread.

        git deletes the commit of a ref, or a pack of a history that goes on, only after it has written a later pack.
        """
        deleted = self._names([SyncAction.REMOVE], GitFileRole.OBJECT)
        tips = {loose_object(tip_in(content)) for content in local.refs.values()}
        common_refs = local.refs.items() & stored.refs.items()
        history_goes_on = any(tip_in(content) for _, content in common_refs)
        needed = [name for name in deleted if name in tips or (history_goes_on and is_pack(name))]
        if not needed:
            return
        newest_needed_ns = max(self._mtime_ns(name) for name in needed)
        if newest_needed_ns > self._last_packed_ns():
            self._keep(deleted)

    def _remove_only_repacked(self) -> None:
        """Let a backup remove only the objects that a later pack has replaced. Any other may be the last copy."""
        if any(map(is_pack, self._names([SyncAction.STORE]))):
            for name in self._names([SyncAction.KEEP], GitFileRole.OBJECT):
                self._change(name, SyncAction.REMOVE)
        packed_ns = self._last_packed_ns()
        self._keep(name for name in self._names(REMOVALS, GitFileRole.OBJECT) if self._mtime_ns(name) > packed_ns)

    def _last_packed_ns(self) -> int:
        """Return the time of the newest pack that the cluster will have, or 0."""
        names = {*self._names([SyncAction.STORE]), *self._stored}
        names -= set(self._names(REMOVALS, GitFileRole.OBJECT))
        return max((self._mtime_ns(name) for name in names if is_pack(name)), default=0)

    def _mtime_ns(self, name: str) -> int:
        local_file = self._steps[name].pair.found if name in self._steps else None
        if local_file is not None:
            return local_file.facts.st_mtime_ns
        return self._stored[name].mtime_ns if name in self._stored else 0

    async def _delete_or_keep(self) -> None:
        """Plan a repository that one side has deleted."""
        head = self._steps[HEAD]
        removals = [name for name, step in self._steps.items() if step.action in REMOVALS]
        is_whole_copy = self._key.rpartition("/")[2].startswith(WHOLE_COPY)
        if self._seen.is_two_way:
            await self._delete_unless_worked_in(head, removals)
        elif is_whole_copy and head.base is None:  # a rescue has made it on one side, so nobody has deleted it
            self._keep(removals)
        elif head.action is SyncAction.DELETE:
            await self._delete_if_stored(head, removals)

    async def _delete_unless_worked_in(self, head: Step, removals: list[str]) -> None:
        """Let a two-way sync delete the whole repository, unless the side that still has it has changed it."""
        is_on_disk = head.pair.found is not None
        if await self._has_worked(on_disk=is_on_disk):
            self._keep(name for name in removals if role_of(name) is not GitFileRole.TRANSIENT)
        elif head.action in REMOVALS:
            for name, step in self._steps.items():
                if _is_one_sided(step):
                    self._take(name, from_disk=not is_on_disk)

    async def _delete_if_stored(self, head: Step, removals: list[str]) -> None:
        """Let a one-way sync delete the local repository, but only if the cluster has had all of its work."""
        are_dispensable = [await is_dispensable(self._seen, self._steps[name]) for name in removals if _is_work(name)]
        if all(are_dispensable):
            for name in self._names(REMOVALS, GitFileRole.STATE):
                self._take(name, from_disk=False)
        else:
            self._keep(removals)
            text = "was not deleted: it has work that is not in the cluster. Store it, or delete it yourself"
            self._steps[HEAD] = head.held(HoldReason.ERROR, Problem(self._path, FileUnusable(self._path, text)))

    async def _has_worked(self, *, on_disk: bool) -> bool:
        """Return whether the side that still has a deleted repository has changed it. Packing refs is no change."""
        changed = self._names([SyncAction.STORE if on_disk else SyncAction.RETRIEVE])
        if any(name == CONFIG or is_table_list(name) or self._is_restaged(name, on_disk=on_disk) for name in changed):
            return True
        if not any(map(_is_work, changed)):
            return False
        local = await State.on_disk(self._local)
        side = local if on_disk else await State.in_cluster(self._stored, self._read, local)
        base = Base.of_rows(self._key, self._base_entries, self._read)
        are_synced = [await base.has_ref(side, name) for name in side.refs if not is_fetched(name)]
        return not all(are_synced)

    def _in_waves(self) -> list[Step]:
        written = {name for name, step in self._steps.items() if step.action not in (*REMOVALS, *_IDLE)}
        written_folders = {above for name in written for above in folders_above(name)}

        def wave_of(name: str, step: Step) -> Wave:
            if step.action in REMOVALS:
                # A file must go first if a directory takes its name, or if a file takes the name of its directory.
                is_obstacle = name in written_folders or not written.isdisjoint(folders_above(name))
                return Wave.FIRST if is_obstacle else Wave.REMOVALS
            is_state = role_of(name) is GitFileRole.STATE and not is_folder_key(name)
            return Wave.STATE if is_state and name in written else Wave.FIRST

        return [step._replace(repository=self._key, wave=wave_of(name, step)) for name, step in self._steps.items()]


def _deletion_on(side: State) -> SyncAction:
    """Return the action that deletes a file on this side."""
    return SyncAction.DELETE if side.is_local else SyncAction.REMOVE


def _is_one_sided(step: Step) -> bool:
    return step.pair.found is None or step.pair.entry is None


def _is_work(name: str) -> bool:
    """Return whether this file holds something that a user has made, and that no fetch would bring back."""
    return name == CONFIG or (holds_refs(name) and not is_fetched(name))


def _one_sided_action(pair: Pair, base: SyncBaseEntry) -> SyncAction:
    """Choose the action of a two-way sync for a file of git that one side has, and that was transferred before.

    git often writes a file again with the same content, so only the very same version counts as deleted.
    """
    key, local_file, entry = pair
    if entry is not None:
        return SyncAction.REMOVE if base.version == entry.version else SyncAction.RETRIEVE
    assert local_file is not None
    is_unchanged = base.version > 0 and base.probably_unchanged(SyncBaseEntry.of(key, 0, local_file.facts))
    return SyncAction.DELETE if is_unchanged else SyncAction.STORE
