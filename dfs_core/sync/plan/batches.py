"""Choose the new files that a pass may transfer in batches, without ever having all their steps in memory.

The comparison leaves its new files packed (`observe.new_files`). Those on which another step may depend, or which a
planning rule may change, are *concerned* and join the draft. So does one more file of each directory, which stands for
the others in all rules about directories. Only plain uploads and downloads remain, and the executor carries them out
together with those of the plan.

The guard does not see the batches. New files only ever make a change look more harmless, so it can miss nothing. If it
finds anything, the planner unpacks all files and starts again, so that the question is the same as without batches.

The *kept* files of a sync without `--delete` are packed too (`observe.packed_pairs`). Nothing happens to them, so only
those that another step may depend on join the draft.
"""

from __future__ import annotations

import asyncio
import heapq
import stat
from collections.abc import Collection, Iterable, Iterator, Sequence
from itertools import chain, starmap

import msgspec

from dfs_core.client.exclusions.excludes import is_ignore_file
from dfs_core.client.filename_key_mapping import is_below
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.new_files import PackedFiles
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.content_index import has_lookalike_among
from dfs_core.sync.plan.database_units import may_join_unit
from dfs_core.sync.plan.moved_exclusions import has_moved_exclusion
from dfs_core.sync.plan.returned_files import may_have_returned
from dfs_core.sync.plan.similar_files import SourceSearchBudget
from dfs_core.sync.plan.steps import Step, StepTest, SyncAction
from dfs_core.sync.plan.transfer_modes import with_upload_mode
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.tree_diff import is_at_or_below


async def with_concerned_files(seen: Observation, draft: list[Step], changed_rules: Collection[str]) -> list[Step]:
    """Return `draft` with the steps of the packed files that cannot be part of a batch.

    `changed_rules` are the keys of the ignore files whose change no step shows.
    """
    new = seen.new_files
    if seen.summary.stale or seen.options.brings_back or seen.options.confirmation.is_given:
        return await asyncio.to_thread(with_all_files, seen, draft)
    if seen.kept:  # first, since they may make new files concerned
        folders = await _folders_that_may_move(seen, draft)
        draft = await asyncio.to_thread(_with_concerned_kept_files, seen, draft, folders)
    # Only the files of the smaller side are indexed. Their lookalikes are in the draft when that side follows.
    smaller, larger = sorted(new, key=len)
    for side, opposite in ((larger, smaller), (smaller, PackedFiles())):
        if not side:
            continue
        if side is new.local:
            tests = [await may_have_returned(seen), await _needs_room(seen, draft)]
            tests += await asyncio.to_thread(_upload_tests, seen, draft, opposite, changed_rules)
        else:
            tests = await asyncio.to_thread(_download_tests, seen, draft, opposite)
        draft = await asyncio.to_thread(_with_files_that_pass, seen, draft, side, tests)
    return draft


def with_all_files(seen: Observation, steps: list[Step]) -> list[Step]:
    """Return `steps` with those of all packed new and kept files. Blocks."""
    return _with_kept_files(seen, with_packed_files(seen, steps), lambda step: True)


def with_packed_files(seen: Observation, steps: list[Step], is_wanted: StepTest = lambda step: True) -> list[Step]:
    """Return `steps` with those of the packed new files for which `is_wanted` holds, by default of all. Blocks."""
    return list(merged_steps(steps, seen.new_files.take(lambda pair: is_wanted(_step_of(pair)))))


def with_matching_files(seen: Observation, steps: list[Step], keys: Collection[str]) -> list[Step]:
    """Return `steps` with those of the packed matching files at or below `keys`. Blocks."""
    taken = seen.matching.take(lambda pair, _: is_at_or_below(pair.key, keys))
    return list(heapq.merge(steps, (Step(pair, SyncAction.AGREE, base) for pair, base in taken), key=_position))


def next_batch(seen: Observation, files: PackedFiles) -> list[Step]:
    """Remove the first batch from `files`, and return its steps, or [] if no file is left. Blocks."""
    steps = map(_step_of, files.next_batch())
    return [with_upload_mode(seen, step) for step in steps]


def merged_steps(steps: Iterable[Step], new_files: Iterable[Pair]) -> Iterator[Step]:
    """Yield `steps` and the steps of `new_files`, in the order that a plan without batches has."""
    return heapq.merge(steps, map(_step_of, new_files), key=_position)


def _step_of(pair: Pair) -> Step:
    return Step(pair, SyncAction.RETRIEVE if pair.found is None else SyncAction.STORE)


def _position(step: Step) -> tuple[bool, bool, str]:
    """Return the sort key of a step. Planning moves the steps of databases and repositories to the end."""
    return bool(step.repository), step.database is not None, step.pair.key


def _with_files_that_pass(
    seen: Observation, draft: list[Step], files: PackedFiles, own_tests: Sequence[StepTest]
) -> list[Step]:
    """Move to `draft` the `files` that pass a test of their side or of both sides. Does blocking I/O."""
    # The last test sees only the files that have failed all others.
    tests = [
        *own_tests,
        may_join_unit(seen, draft),
        SourceSearchBudget(seen, draft).claim_search,
        _first_of_its_directory(),
    ]

    def is_concerned(pair: Pair) -> bool:
        step = _step_of(pair)
        return any(test(step) for test in tests)

    return list(merged_steps(draft, files.take(is_concerned)))


def _with_kept_files(seen: Observation, steps: list[Step], is_wanted: StepTest) -> list[Step]:
    taken = seen.kept.take(lambda pair, base: is_wanted(Step(pair, SyncAction.KEEP, base)))
    return list(heapq.merge(steps, starmap(_kept_step, taken), key=_position))


def _kept_step(pair: Pair, base: SyncBaseEntry | None) -> Step:
    """Return the step with the stored hash, which the comparison of other files takes from the sync base too."""
    if pair.entry is not None and base is not None:
        pair = pair._replace(entry=msgspec.structs.replace(pair.entry, hash=base.hash))
    return Step(pair, SyncAction.KEEP, base)


def _with_concerned_kept_files(seen: Observation, draft: list[Step], folders: Collection[str]) -> list[Step]:
    """Move to `draft` the kept files below `folders`, and the others that a rule may look at. Does blocking I/O."""
    changes = [step for step in draft if step.action not in (SyncAction.AGREE, SyncAction.KEEP)]
    tests = [
        _below(folders),
        has_lookalike_among(chain(changes, map(_step_of, chain(*seen.new_files)))),
        may_join_unit(seen, draft),
    ]
    # To `missing_disks`, only a file that was synced can stand for others that were.
    is_first_synced, is_first_unsynced = _first_of_its_directory(), _first_of_its_directory()

    def is_concerned(step: Step) -> bool:
        is_first = is_first_unsynced if step.base is None else is_first_synced
        return any(test(step) for test in tests) or is_first(step)

    return _with_kept_files(seen, draft, is_concerned)


async def _folders_that_may_move(seen: Observation, draft: Sequence[Step]) -> set[str]:
    """Return the vanished directories whose settings may follow their files (`execute.renamed_folder_copies`)."""
    if not seen.new_files.local and not any(step.action is SyncAction.STORE for step in draft):
        return set()
    folders = {*await seen.cluster.folders_with_own_copies(), *await seen.cluster.quota_folders()}
    return {folder for folder in folders if is_below(folder, seen.root.key) and not seen.overlap.has_directory(folder)}


def _first_of_its_directory() -> StepTest:
    folders: set[str] = set()

    def is_first(step: Step) -> bool:
        folder = _folder(step.pair.key)
        is_known = folder in folders
        folders.add(folder)
        return not is_known

    return is_first


def _upload_tests(
    seen: Observation, draft: Sequence[Step], stored: Iterable[Pair], changed_rules: Collection[str]
) -> list[StepTest]:
    """Return the tests for new local files. `stored` are the packed downloads. Does blocking I/O."""
    changes = [step for step in draft if step.action is not SyncAction.AGREE and (step.pair.entry or step.base)]
    rules = chain(changed_rules, (step.pair.key for step in changes if is_ignore_file(step.pair.key)))
    return [
        _below({_folder(key) for key in rules}),
        has_lookalike_among(chain(changes, map(_step_of, stored))),
        _may_continue_one_of(changes),
        has_moved_exclusion(seen),
    ]


def _download_tests(seen: Observation, draft: Sequence[Step], local: Iterable[Pair]) -> list[StepTest]:
    """Return the tests for new stored files. `local` are the packed uploads."""
    unstored = (step for step in draft if step.pair.entry is None)
    folders = (entry for step in draft if step.is_folder and (entry := step.pair.entry) is not None and entry.mode)
    # The plan gives these directories their permissions before the batches begin.
    closed = {_folder(entry.key) for entry in folders if entry.mode & stat.S_IRWXU != stat.S_IRWXU}
    return [
        _below(closed),
        has_lookalike_among(chain(unstored, map(_step_of, local))),
        lambda step: seen.has_partial_download(step.pair.key),
    ]


def _may_continue_one_of(changes: Sequence[Step]) -> StepTest:
    """Return a test for the new local files that may be one of `changes` under another name, although no lookalike.

    Such a file is empty, has the name of a missing file (`execute.renamed_folder_copies`), or has the attributes that
    a replaced file had (`private_files`, `replaced_paths`).
    """
    missing = [step for step in changes if step.action in (SyncAction.REMOVE, SyncAction.KEEP) and not step.is_folder]
    lacks_empty_file = any(step.action is SyncAction.REMOVE and not step.size for step in missing)
    names = {_name(step.pair.key) for step in missing}
    attributes = {(step.base.size, step.base.mtime_ns) for step in changes if step.base is not None}

    def may_continue(step: Step) -> bool:
        key, found, _ = step.pair
        assert found is not None
        if _name(key) in names or (lacks_empty_file and not step.size):
            return True
        return bool(attributes) and (step.size, found.facts.st_mtime_ns) in attributes

    return may_continue


async def _needs_room(seen: Observation, draft: Sequence[Step]) -> StepTest:
    """Return a test for the uploads that decide whether removals must come first (`execute.quota_room`)."""
    removes = any(step.action is SyncAction.REMOVE for step in draft)
    return _below(await seen.cluster.quota_folders() if removes else ())


def _below(folders: Collection[str]) -> StepTest:
    return lambda step: is_at_or_below(step.pair.key, folders)


def _folder(key: str) -> str:
    return key.rpartition("/")[0]


def _name(key: str) -> str:
    return key.rpartition("/")[2]
