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
from dfs_core.client.folders.content_comparison import hash_files
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.plan.steps import REMOVALS, HoldReason, Step, SyncAction, basic_steps
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.units.git.names import GitFileRole, name_in, role_of
from dfs_core.client.units.sqlite.snapshot import snapshot_hash
from dfs_core.limits import KIB, METADATA_OPS_IN_FLIGHT

_FEW_LOOKUPS = 100  # they are not worth reading files once more
_CHEAP_BYTES = 64 * KIB  # reading such a file is faster than looking up its history


class Loss(IntEnum):
    """How a step takes a content away. The sync base stores these numbers."""

    SET_BACK = 1  # the file has a content that it had before
    EMPTIED = 2
    LINKED = 3  # a symlink has replaced the file
    BEHIND_SYMLINK = 4  # a symlink has replaced its directory
    MISSING_HERE = 5
    MISSING_THERE = 6

    @property
    def is_deletion(self) -> bool:
        return self >= Loss.BEHIND_SYMLINK


def net_deletions(steps: Sequence[Step]) -> list[Step]:
    """Return the REMOVE and DELETE steps that make a file disappear without a replacement.

    A file has a replacement if it is renamed or copied, if a directory takes its name, or if a file takes the name of
    its directory. A local symlink does not replace a directory.
    """
    gone = [
        step
        for step in steps
        if (step.action in REMOVALS or (step.is_held_for(HoldReason.IN_USE) and step.intended in REMOVALS))
        and not step.is_folder
    ]
    if not gone:
        return []
    sources = {step.source.step.pair.key for step in steps if step.source is not None}
    found = []
    for removal, addition in ((SyncAction.REMOVE, SyncAction.STORE), (SyncAction.DELETE, SyncAction.RETRIEVE)):
        new = new_files(steps, addition)
        files = {step.pair.key for step in new if not is_symlink(step)}
        folders = {above for step in new for above in folders_above(step.pair.key)}
        empty = sum(not step.size for step in new)  # no content shows which empty file was renamed
        for step in gone:
            key = step.pair.key
            if step.intended is not removal or key in sources or key in folders or is_at_or_below(key, files):
                continue
            if step.size or (empty := empty - 1) < 0:
                found.append(step)
    return found


def new_files(steps: Sequence[Step], action: SyncAction) -> list[Step]:
    """Return the steps with `action`, STORE or RETRIEVE, that create a file."""
    return [one for one in basic_steps(steps) if one.action is action and None in one.pair and not one.is_folder]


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
    return bool(removal.repository) and seen.overlap.has_common_files_below(removal.repository)


def _is_emptied(step: Step) -> bool:
    has_journal = step.database is not None and bool(step.database.journals)
    return not step.size and step.pair.entry is not None and step.pair.entry.size > 0 and not has_journal


class SpoiledFiles:
    """Finds the uploads that empty a file or set it back, in the passes of one synced folder."""

    def __init__(self) -> None:
        self._set_back: dict[str, Pair] = {}  # the results of earlier passes, so that a held file is read only once

    async def find(self, seen: Observation, uploads: Sequence[Step], suspects: Collection[str]) -> dict[str, Loss]:
        """Return the losses among `uploads`, which replace synced versions. `suspects` are keys to examine anyway."""
        found: dict[str, Loss] = {}
        databases, certain, others = list[Step](), list[Step](), list[Step]()
        for step in uploads:
            (key, local, entry), base = step.pair, step.base
            assert local is not None and entry is not None and base is not None
            if _is_emptied(step):
                found[key] = Loss.EMPTIED
            elif is_symlink(step) and not stat.S_ISLNK(entry.mode):
                found[key] = Loss.LINKED
            elif self._set_back.get(key) == step.pair:
                found[key] = Loss.SET_BACK
            elif key in suspects:
                certain.append(step)
            elif step.database is not None and step.database.journals:
                databases.append(step)
            else:
                others.append(step)
        back = await in_history(seen, [*certain, *await _without_touched(others)])
        if found or back or suspects:  # a snapshot after each commit would be too expensive
            back += await in_history(seen, databases)
        found |= dict.fromkeys(back, Loss.SET_BACK)
        known = {step.pair.key: step.pair for step in uploads if found.get(step.pair.key) is Loss.SET_BACK}
        self._set_back = known if seen.is_whole or not suspects else self._set_back | known
        return found


async def _without_touched(steps: Sequence[Step]) -> list[Step]:
    """Return `steps` without the small files that still have their synced content, if those are many."""
    small = [
        one.pair.found for one in steps if one.pair.found and one.base and one.base.size == one.size <= _CHEAP_BYTES
    ]
    if len(small) <= _FEW_LOOKUPS:
        return list(steps)
    hashes = await _hashes(small)
    return [one for one in steps if one.pair.found and one.base and hashes.get(one.pair.found.path) != one.base.hash]


async def in_history(seen: Observation, steps: Sequence[Step]) -> list[str]:
    """Return the keys of the local files that have the content of an earlier version, but not of the current one."""
    earlier: dict[str, set[str]] = {}
    contents: dict[str, str] = {}  # by path

    async def fetch(step: Step) -> None:
        (key, found, entry), unit = step.pair, step.database
        has_journal = unit is not None and bool(unit.journals)
        with contextlib.suppress(*PER_FILE_ERRORS, OSError):  # the upload reports the error
            versions = await seen.cluster.history(key)
            current = {one.hash for one in versions if entry is not None and one.version == entry.version}
            earlier[key] = {one.hash for one in versions if has_journal or one.size == step.size} - {*current, ""}
            if unit is not None and found is not None and has_journal and earlier[key]:
                contents[found.path] = unit.content or await asyncio.to_thread(snapshot_hash, unit.path)

    await run_concurrently(as_async(steps), fetch, METADATA_OPS_IN_FLIGHT)
    files = {step.pair.key: step.pair.found for step in steps if step.pair.found and earlier.get(step.pair.key)}
    contents |= await _hashes([found for found in files.values() if found.path not in contents])
    return [key for key, found in files.items() if contents.get(found.path) in earlier[key]]


async def without_moved_contents(spoiled: Sequence[Step], uploads: Sequence[Step]) -> list[Step]:
    """Return the `spoiled` steps whose replaced content no other upload has, as it would after a renumbering."""
    sizes = {step.base.size for step in spoiled if step.base is not None}
    moved = [one.pair.found for one in uploads if one.pair.found and one.size in sizes and not one.is_folder]
    if not moved:
        return list(spoiled)
    hashes = await _hashes(moved)
    arriving = Counter(
        content
        for one in uploads
        if one.pair.found and (content := hashes.get(one.pair.found.path))
        if one.pair.entry is None or one.base is None or one.base.hash != content
    )
    lost = []
    for step in spoiled:
        content = step.base.hash if step.base is not None else ""
        arriving[content] -= 1
        lost += [step] * (arriving[content] < 0)
    return lost


async def _hashes(files: Sequence[Found]) -> dict[str, str]:
    return await hash_files(files, lambda problem: None)  # the upload reports the error
