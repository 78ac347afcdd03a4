"""Find the steps of a plan that take a content away from one side: they delete a file, empty it or set it back.

Only contents count. A content that stays in the folder under another name is not lost.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections import Counter
from collections.abc import Collection, Sequence
from enum import IntEnum

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.units.git.names import GitFileRole, name_in, role_of
from dfs_core.client.units.sqlite.snapshot import snapshot_hash
from dfs_core.limits import KIB, METADATA_OPS_IN_FLIGHT
from dfs_core.sync.content_comparison import hash_files
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import REMOVALS, HoldReason, Step, SyncAction, basic_steps
from dfs_core.sync.tree_diff import is_at_or_below

_FEW_LOOKUPS = 100  # so few lookups in the history are not worth avoiding by reading the files once more
_CHEAP_BYTES = 64 * KIB  # reading such a file is faster than looking up its history


class Loss(IntEnum):
    """How a step takes a content away. The sync base stores these numbers."""

    SET_BACK = 1  # the file has a content that it had before
    EMPTIED = 2
    LINKED = 3  # a symlink has replaced the file
    BEHIND_SYMLINK = 4  # a symlink has replaced its directory
    MISSING_HERE = 5  # the file is gone from this disk
    MISSING_THERE = 6  # its key is gone from the cluster

    @property
    def is_deletion(self) -> bool:
        return self in (Loss.BEHIND_SYMLINK, Loss.MISSING_HERE, Loss.MISSING_THERE)


def net_deletions(steps: Sequence[Step]) -> list[Step]:
    """Return the REMOVE and DELETE steps that make a file disappear without a replacement.

    A file has a replacement if it is renamed or copied, if a directory takes its name, or if a file takes the name of
    its directory. A local symlink does not replace a directory.
    """
    deletions = [step for step in steps if _deletes_file(step)]
    if not deletions:
        return []
    source_keys = {step.source.step.pair.key for step in steps if step.source is not None}
    not_copied = [step for step in deletions if step.pair.key not in source_keys]
    in_cluster = [step for step in not_copied if step.intended is SyncAction.REMOVE]
    on_disk = [step for step in not_copied if step.intended is SyncAction.DELETE]
    return [
        *_without_replaced(in_cluster, new_files(steps, SyncAction.STORE)),
        *_without_replaced(on_disk, new_files(steps, SyncAction.RETRIEVE)),
    ]


def _deletes_file(step: Step) -> bool:
    """Return whether the step deletes a file on either side, or will do so when no program has the file open."""
    action = step.intended if step.is_held_for(HoldReason.IN_USE) else step.action
    return action in REMOVALS and not step.is_folder


def _without_replaced(deletions: Sequence[Step], additions: Sequence[Step]) -> list[Step]:
    """Return the `deletions` of one side for which none of the `additions` to that side is a replacement."""
    new_file_keys = {step.pair.key for step in additions if not is_symlink(step)}
    new_folders = {above for step in additions for above in folders_above(step.pair.key)}
    new_empty_files = sum(1 for step in additions if step.size == 0)
    unreplaced = []
    for step in deletions:
        key = step.pair.key
        if key in new_folders or is_at_or_below(key, new_file_keys):
            continue
        if step.size == 0 and new_empty_files > 0:
            new_empty_files -= 1  # no content shows which empty file was renamed, so any new one counts
            continue
        unreplaced.append(step)
    return unreplaced


def new_files(steps: Sequence[Step], action: SyncAction) -> list[Step]:
    """Return the steps with `action`, STORE or RETRIEVE, that create a file."""
    transfers = (step for step in basic_steps(steps) if step.action is action and not step.is_folder)
    return [step for step in transfers if step.pair.found is None or step.pair.entry is None]


def is_symlink(step: Step) -> bool:
    return step.pair.found is not None and stat.S_ISLNK(step.pair.found.facts.st_mode)


def replaces_synced_version(step: Step) -> bool:
    """Return whether the step uploads a file over the content that it had at the last sync."""
    entry, base = step.pair.entry, step.base
    if entry is None or base is None or step.intended is not SyncAction.STORE or step.is_folder:
        return False
    return base.version > 0 and base.has_content_of(entry)


def is_git_object(step: Step) -> bool:
    return bool(step.repository) and role_of(name_in(step.repository, step.pair.key)) is GitFileRole.OBJECT


def is_tidied_up(seen: Observation, removal: Step) -> bool:
    """Return whether git has deleted this file in a repository that stays. Packing deletes nearly all of them."""
    if removal.never_shared and not removal.is_housekeeping:  # the repository may be half restored
        return False
    return bool(removal.repository) and seen.overlap.has_common_files_below(removal.repository)


def _has_journal(step: Step) -> bool:
    """Return whether the local file is a database with a journal. The file alone then does not show its content."""
    return step.database is not None and bool(step.database.journals)


def _is_emptied(step: Step) -> bool:
    entry = step.pair.entry
    return step.size == 0 and entry is not None and entry.size > 0 and not _has_journal(step)


class SpoiledFiles:
    """Finds the *spoiled* files in the passes of one synced folder: emptied, set back or replaced by a symlink."""

    def __init__(self) -> None:
        self._set_back: dict[str, Pair] = {}  # the results of earlier passes, so that a held file is read only once

    async def find(self, seen: Observation, uploads: Sequence[Step], suspects: Collection[str]) -> dict[str, Loss]:
        """Return the losses among `uploads`, which replace synced versions. `suspects` are keys to examine anyway."""
        losses: dict[str, Loss] = {}
        suspected: list[Step] = []
        databases: list[Step] = []
        others: list[Step] = []
        for step in uploads:
            loss = self._evident_loss(step)
            if loss is not None:
                losses[step.pair.key] = loss
            elif step.pair.key in suspects:
                suspected.append(step)
            elif _has_journal(step):
                databases.append(step)
            else:
                others.append(step)
        others = await _without_touched(others)
        set_back_keys = await in_history(seen, [*suspected, *others])
        # A database is examined only if something else is suspicious: a snapshot after each commit is too expensive.
        if losses or set_back_keys or suspects:
            set_back_keys += await in_history(seen, databases)
        losses |= dict.fromkeys(set_back_keys, Loss.SET_BACK)

        set_back = {step.pair.key: step.pair for step in uploads if losses.get(step.pair.key) is Loss.SET_BACK}
        if suspects and not seen.is_whole:  # the earlier results may be for files that this pass did not compare
            self._set_back |= set_back
        else:
            self._set_back = set_back
        return losses

    def _evident_loss(self, upload: Step) -> Loss | None:
        """Return the loss that shows without reading the file or its history, if there is one."""
        key, local_file, entry = upload.pair
        assert local_file is not None and entry is not None and upload.base is not None
        if _is_emptied(upload):
            return Loss.EMPTIED
        if is_symlink(upload) and not stat.S_ISLNK(entry.mode):
            return Loss.LINKED
        if self._set_back.get(key) == upload.pair:
            return Loss.SET_BACK
        return None


async def _without_touched(steps: Sequence[Step]) -> list[Step]:
    """Return `steps` without the small files that were only touched, and still have their synced content.

    This saves lookups in the history, so nothing is read or left out if there are only a few small files.
    """
    same_size = (step for step in steps if step.base and step.base.size == step.size)
    small_files = [step.pair.found for step in same_size if step.pair.found and step.size <= _CHEAP_BYTES]
    if len(small_files) <= _FEW_LOOKUPS:
        return list(steps)
    hashes = await _hashes(small_files)
    return [
        step for step in steps if step.pair.found and step.base and hashes.get(step.pair.found.path) != step.base.hash
    ]


async def in_history(seen: Observation, steps: Sequence[Step]) -> list[str]:
    """Return the keys of the local files that have the content of an earlier version, but not of the current one."""
    earlier_hashes: dict[str, set[str]] = {}  # by key
    local_hashes: dict[str, str] = {}  # by path

    async def fetch(step: Step) -> None:
        key, local_file, _ = step.pair
        with contextlib.suppress(*PER_FILE_ERRORS, OSError):  # the upload reports the error
            earlier_hashes[key] = await _earlier_hashes(seen, step)
            if earlier_hashes[key] and local_file is not None and _has_journal(step):
                database = step.database
                assert database is not None
                content = database.content or await asyncio.to_thread(snapshot_hash, database.path)
                local_hashes[local_file.path] = content

    await run_concurrently(as_async(steps), fetch, METADATA_OPS_IN_FLIGHT)
    candidates = {
        step.pair.key: step.pair.found for step in steps if step.pair.found and earlier_hashes.get(step.pair.key)
    }
    unread = [local_file for local_file in candidates.values() if local_file.path not in local_hashes]
    local_hashes |= await _hashes(unread)
    return [key for key, local_file in candidates.items() if local_hashes.get(local_file.path) in earlier_hashes[key]]


async def _earlier_hashes(seen: Observation, step: Step) -> set[str]:
    """Return the hashes of the versions that the local file may be, apart from the hash of the current version."""
    key, _, entry = step.pair
    versions = await seen.cluster.history(key)
    current_hashes = {stored.hash for stored in versions if entry is not None and stored.version == entry.version}
    if not _has_journal(step):  # the size of a database's snapshot is not known
        versions = [stored for stored in versions if stored.size == step.size]
    return {stored.hash for stored in versions if stored.hash} - current_hashes


async def without_moved_contents(spoiled: Sequence[Step], uploads: Sequence[Step]) -> list[Step]:
    """Return the `spoiled` steps whose replaced content no other upload has.

    A content that moves to another name is not lost, as when a log is rotated or pages are renumbered.
    """
    replaced_sizes = {step.base.size for step in spoiled if step.base is not None}
    candidates = [
        step.pair.found for step in uploads if step.pair.found and step.size in replaced_sizes and not step.is_folder
    ]
    if not candidates:
        return list(spoiled)
    hashes = await _hashes(candidates)
    arriving = Counter[str]()  # by hash: the number of keys that get this content, and did not have it
    for upload in uploads:
        _, local_file, entry = upload.pair
        if local_file is None or local_file.path not in hashes:
            continue
        content = hashes[local_file.path]
        had_content = entry is not None and upload.base is not None and upload.base.hash == content
        if not had_content:
            arriving[content] += 1
    lost = []
    for step in spoiled:
        if step.base is not None and arriving[step.base.hash] > 0:
            arriving[step.base.hash] -= 1  # each upload makes up for one file
        else:
            lost.append(step)
    return lost


async def _hashes(files: Sequence[Found]) -> dict[str, str]:
    return await hash_files(files, lambda problem: None)  # the upload reports the error
