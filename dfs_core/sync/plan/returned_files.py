"""Hold the *returned* files of a new two-way sync: local files that equal any kept version of their removed key.

They usually come from a backup that is older than the deletion or rename, and their upload would undo that on all
machines. Only the first sync looks for them; if it is interrupted, the next run still counts as the first. The sync
base remembers them until the user answers or changes them.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Sequence
from dataclasses import dataclass, field

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folder_key, folders_above
from dfs_core.errors import Unconfirmed
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.content_comparison import hash_files
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.losses import is_symlink
from dfs_core.sync.plan.questions import returned_question
from dfs_core.sync.plan.safe_replace import may_be_hidden_version
from dfs_core.sync.plan.steps import HoldReason, Plan, Step, StepTest, SyncAction, holding
from dfs_core.sync.sync_options import SyncOptions
from dfs_core.sync.tree_diff import is_at_or_below

_SINGLE_LOOKUPS_MAX = 100  # for more new files, the removed keys are listed first


@dataclass
class ReturnedKeys:
    """The returned files of a folder after one comparison. Those that the user wants uploaded are left out."""

    keys: set[str] = field(default_factory=set)
    has_changed: bool = False  # the sync base has other keys
    are_deleted: bool = False  # that is the user's answer
    folders: set[str] = field(default_factory=set)  # the keys of the folder entries that only these files need

    def held(self, steps: list[Step]) -> list[Step]:
        return holding(steps, self.keys | self.folders, HoldReason.CONFIRMATION)

    def answered(self, steps: list[Step]) -> list[Step]:
        """Return `steps` with the user's answer. A deletion rests on the history, not on the sync base."""
        if not self.are_deleted:
            return self.held(steps)
        return [
            step._replace(action=SyncAction.DELETE, base=None)
            if step.pair.key in self.keys and step.hold is None
            else step
            for step in holding(steps, self.folders, HoldReason.CONFIRMATION)
        ]

    def add_to(self, plan: Plan, seen: Observation) -> None:
        """Give `plan` the record of these files, and their question. Any other question comes first."""
        judgement = plan.judgement
        if self.keys or self.has_changed:
            judgement.returned = self.keys
        is_open = bool(self.keys) and not self.are_deleted and (seen.is_whole or self.has_changed)
        if is_open and not judgement.question and not any(isinstance(one.error, Unconfirmed) for one in plan.problems):
            judgement.question = returned_question(seen, sorted(self.keys))


class ReturnedFiles:
    """Finds the returned files in the passes of one synced folder."""

    def __init__(self) -> None:
        self._known: dict[str, Pair] = {}  # the results of earlier passes, so that a held file is read only once

    async def find(self, seen: Observation, steps: Sequence[Step]) -> ReturnedKeys:
        if not seen.is_two_way:
            return ReturnedKeys()
        options = seen.options
        recorded = await asyncio.to_thread(seen.base.returned_keys)
        if _uploads_returned(options):
            return ReturnedKeys(has_changed=bool(recorded))
        is_new = seen.is_whole and await asyncio.to_thread(seen.base.is_new_to_two_way_sync)
        if not is_new and not recorded:
            return ReturnedKeys()
        suspects = [step for step in steps if (is_new or step.pair.key in recorded) and _is_new_file(step)]
        compared = set(seen.compared_keys)
        keys = await self._returned(seen, suspects) | {key for key in recorded if not is_at_or_below(key, compared)}
        is_answered = options.confirmation.covers(keys)
        deletes = options.returned == "delete" or (is_answered and options.brings_back)
        if is_answered and not deletes:
            keys = set()
        return ReturnedKeys(keys, keys != recorded, deletes and bool(keys), _folders_of(seen, keys, steps))

    async def _returned(self, seen: Observation, steps: Sequence[Step]) -> set[str]:
        unknown = [step for step in steps if self._known.get(step.pair.key) != step.pair]
        self._known = {step.pair.key: step.pair for step in steps if self._known.get(step.pair.key) == step.pair}
        if len(unknown) > _SINGLE_LOOKUPS_MAX:
            removed = await seen.cluster.removed_keys({step.pair.key for step in unknown})
            unknown = [step for step in unknown if step.pair.key in removed]
        self._known |= {step.pair.key: step.pair for step in await _with_kept_content(seen, unknown)}
        return set(self._known)


async def may_have_returned(seen: Observation) -> StepTest:
    """Return a test for the new local files of a whole comparison that `ReturnedFiles` may hold."""
    keys: set[str] = set()
    if seen.is_two_way and not _uploads_returned(seen.options):
        keys = await asyncio.to_thread(seen.base.returned_keys)
        if await asyncio.to_thread(seen.base.is_new_to_two_way_sync):
            keys |= await seen.cluster.removed_keys()
    return lambda step: step.pair.key in keys


def _uploads_returned(options: SyncOptions) -> bool:
    return options.returned == "upload" or (options.returned is None and bool(options.confirmed))


def _is_new_file(step: Step) -> bool:
    """Return whether the step uploads a non-empty file without a key. git's own files follow the rules for git."""
    if step.intended is not SyncAction.STORE or step.pair.entry is not None or not step.size:
        return False
    has_journal = step.database is not None and bool(step.database.journals)  # its newest rows are not in the file
    return not (has_journal or step.repository or "/.git/" in step.pair.key)


async def _with_kept_content(seen: Observation, steps: Sequence[Step]) -> list[Step]:
    """Return the steps whose files have, or may have, the content of a version in the history of their keys."""
    kept: dict[str, set[str]] = {}  # hashes by key
    resembling: list[Step] = []

    async def fetch(step: Step) -> None:
        with contextlib.suppress(*PER_FILE_ERRORS):
            versions = await seen.cluster.versions_of_size(step.pair.key, step.size)
            if step.pair.found and any(may_be_hidden_version(step.pair.found, one) for one in versions):
                resembling.append(step)
            elif contents := {one.hash for one in versions if stat.S_ISLNK(one.mode) == is_symlink(step)}:
                kept[step.pair.key] = contents

    await run_concurrently(as_async(steps), fetch, METADATA_OPS_IN_FLIGHT)
    files = [(step, step.pair.found) for step in steps if step.pair.found and step.pair.key in kept]
    hashes = await hash_files([found for _, found in files], lambda problem: None)  # the upload reports the error
    return resembling + [step for step, found in files if hashes.get(found.path) in kept[step.pair.key]]


def _folders_of(seen: Observation, keys: set[str], steps: Sequence[Step]) -> set[str]:
    """Return the keys of the folder entries that would bring back the directories of `keys` as empty ones."""
    folders = {above for key in keys for above in folders_above(key) if len(above) > len(seen.root.key)}
    entries = set(map(folder_key, folders))
    for step in steps if folders else ():
        if step.pair.key not in keys and step.pair.key not in entries:
            folders.difference_update(folders_above(step.pair.key))
    return {folder_key(folder) for folder in folders if not seen.overlap.has_keys_below(folder)}
