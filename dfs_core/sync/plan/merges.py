"""Find out whether a first sync would merge two sets of files, which the user must confirm.

The name of a folder defaults to that of its directory, so the `~/Documents` of two people would become one folder.
Whoever then replaces or deletes the other's files does so on the other's disk too. The rule is for two-way syncs, and
for synced folders that upload. Like `put -r`, a single one-way sync copies to the place that the user has named.

Until the answer, a pass must neither transfer nor record anything, since a recorded file would connect the two sides.
"""

from __future__ import annotations

import asyncio
import stat
from collections.abc import Sequence
from itertools import chain, islice

from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.errors import Unconfirmed
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.content_comparison import hash_files
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.losses import is_symlink
from dfs_core.sync.plan.questions import merge_question
from dfs_core.sync.plan.steps import Step, SyncAction

_FILES_AT_ONCE = 500  # each search ends with the first group that has a match


class MergeGuard:
    """Finds the question about a merge in the passes of one synced folder."""

    def __init__(self) -> None:
        self._open: Unconfirmed | None = None  # only a comparison of the whole folder can withdraw it

    async def question(self, seen: Observation, draft: Sequence[Step]) -> Unconfirmed | None:
        if seen.options.allows_merge:
            self._open = None
        elif seen.is_whole or self._open is None:
            self._open = await find_merge(seen, draft)
        return self._open


async def find_merge(seen: Observation, draft: Sequence[Step]) -> Unconfirmed | None:
    """Return the question if the steps in `draft` and the packed files would be a merge, whatever the answer."""
    policy = seen.options.policy
    if not policy.shared_only or policy.direction is Direction.DOWN:
        return None
    if not await asyncio.to_thread(_has_unrelated_files, seen, draft):
        return None
    local = [step for step in draft if step.pair.found is not None and not step.is_folder]
    differing = [step for step in local if step.action not in (SyncAction.AGREE, SyncAction.NONE)]
    if not seen.new_files.local and await _are_stored(seen, differing):
        return None
    return await asyncio.to_thread(merge_question, seen, len(differing) + len(seen.new_files.local))


def _has_unrelated_files(seen: Observation, draft: Sequence[Step]) -> bool:
    """Return whether the cluster has files that the sync base does not connect with the directory. Does blocking I/O.

    A copy by `put -r`, `get -r` or a one-way `sync` counts only if it left out none of the files of its time. One that
    went into somebody else's folder has a sync base too.
    """
    base = seen.base
    if base.has_shared_files():
        return False
    newest, own = base.newest_version(), base.begun_uploads()
    pairs = chain((step.pair for step in draft), seen.new_files.stored, seen.kept, seen.matching)
    files = (entry for _, _, entry in pairs if entry is not None and not is_folder_key(entry.key))
    earlier = (entry.key for entry in files if (not newest or entry.version <= newest) and entry.key not in own)
    while keys := set(islice(earlier, _FILES_AT_ONCE)):
        if keys - base.copied_keys(keys):
            return True
    return False


async def _are_stored(seen: Observation, steps: Sequence[Step]) -> bool:
    """Return whether each of these local files has the content of its stored version.

    The comparison has not read the files whose mtime differs, as after `cp -r`.
    """
    if not all(map(_may_be_stored, steps)):
        return False
    for start in range(0, len(steps), _FILES_AT_ONCE):
        pairs = [step.pair for step in steps[start : start + _FILES_AT_ONCE]]
        files = [pair.found for pair in pairs if pair.found is not None]
        entries = await seen.cluster.with_hashes([pair.entry for pair in pairs if pair.entry is not None])
        hashes = await hash_files(files, lambda problem: None)  # an unreadable file counts as different
        if any(hashes.get(found.path) != entry.hash for found, entry in zip(files, entries, strict=True)):
            return False
    return True


def _may_be_stored(step: Step) -> bool:
    entry = step.pair.entry
    if step.database is not None and step.database.journals:  # with equal content, it would have needed no transfer
        return False
    return entry is not None and entry.size == step.size and stat.S_ISLNK(entry.mode) == is_symlink(step)
