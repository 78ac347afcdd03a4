"""Find the files whose content the other side has under another name, so that it is not transferred again.

If the old name is to be removed, the two steps become one rename. Otherwise the transfer gets a source to copy.
"""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.filename_key_mapping import folders_above
from dfs_core.client.folders.change_detection import KnownFile, attributes_match
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.content_index import ContentIndex, hash_lookalikes
from dfs_core.client.folders.plan.steps import RENAMES, Plan, Source, Step, SyncAction, Wave
from dfs_core.client.folders.plan.transfer_modes import with_download_mode
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.errors import FileUnusable

if TYPE_CHECKING:
    import os


async def plan_renames(seen: Observation, plan: Plan) -> None:
    """Give the steps of new files their sources, and join them with the removals of those sources."""
    changed = {step.pair.key: step for step in await _from_keys(seen, plan.steps)}
    if folders := renamed_folders(changed.values()):
        changed |= {step.pair.key: step for step in _from_empty_keys(plan.steps, folders)}
        new = _new_folders(plan.steps)
        plan.directory_entries = await asyncio.to_thread(seen.directory_modes.follow_renames, folders, new)
    changed |= {step.pair.key: step for step in await _from_files(seen, plan.steps)}
    if changed:
        gone = {step.source.step.pair.key for step in changed.values() if step.source and step.action in RENAMES}
        gone |= plan.directory_entries.keys() - changed.keys()
        plan.steps = [changed.get(step.pair.key, step) for step in plan.steps if step.pair.key not in gone]


async def _from_keys(seen: Observation, steps: list[Step]) -> list[Step]:
    """Return the steps for the new local files whose content the cluster has under a key that has no local file."""
    old = [step for step in steps if step.pair.found is None and step.pair.key not in seen.unreadable_keys]
    new = [step for step in steps if step.action is SyncAction.STORE and step.pair.entry is None] if old else []
    local, stored = await hash_lookalikes(seen, new, old)
    index = ContentIndex()
    for step, content in sorted(stored, key=lambda one: one[0].action is not SyncAction.REMOVE):
        assert step.pair.entry is not None
        # Without a sync base, other permissions would be those of the wrong file.
        index.add(step, content, 0 if same_base(step) else step.pair.entry.mode)
    matches = []
    for step, content in local:
        assert step.pair.found is not None
        source, is_first = index.take(step, content, step.pair.found.facts.st_mode)
        if source is not None and not _is_other_git_state(step, source):
            action = SyncAction.RENAME_KEY if is_first and source.action is SyncAction.REMOVE else step.action
            matches.append(step._replace(action=action, source=Source(source, content)))
    return matches


def _is_other_git_state(step: Step, source: Step) -> bool:
    """Return whether a state file of git has the content of a file of another name, as refs to one commit do.

    It would get that file's date, and could then pass for a leftover of an earlier release.
    """
    return step.wave is Wave.STATE and not source.pair.key.endswith(step.pair.key.removeprefix(step.repository))


def same_base(step: Step) -> SyncBaseEntry | None:
    """Return the step's entry in the sync base if it has the content of the stored version."""
    base, entry = step.base, step.pair.entry
    return base if base is not None and entry is not None and base.is_complete and base.has_content_of(entry) else None


def _new_folders(steps: Sequence[Step]) -> dict[str, Found]:
    """Return the directories that are about to get their first folder entry, by its key."""
    return {
        step.pair.key: step.pair.found
        for step in steps
        if step.action is SyncAction.STORE
        and step.pair.found
        and not step.pair.entry
        and not step.base
        and step.is_folder
    }


def moved_keys(steps: Iterable[Step]) -> dict[str, str]:
    """Return the new key of each old one, for the RENAME_KEY steps among `steps` that have a content."""
    return {
        step.source.step.pair.key: step.pair.key
        for step in steps
        if step.action is SyncAction.RENAME_KEY and step.source is not None and step.size
    }


def renamed_folders(steps: Iterable[Step]) -> dict[str, str]:
    """Return the new key prefix of each directory whose files these steps rename in the cluster."""
    folders: dict[str, str] = {}
    for old, new in moved_keys(steps).items():
        for above_old, above_new in zip(folders_above(old), folders_above(new), strict=False):
            if old[len(above_old) :] == new[len(above_new) :]:
                folders[above_old] = above_new
    return folders


def _from_empty_keys(steps: Sequence[Step], folders: Mapping[str, str]) -> list[Step]:
    """Return the renames of the empty files and folder entries of renamed directories, which no content identifies."""
    added = {
        step.pair.key: step
        for step in steps
        if step.action is SyncAction.STORE and step.pair.entry is None and not step.size
    }
    matches = []
    for step in steps:
        entry = step.pair.entry
        if step.action is SyncAction.REMOVE and entry is not None and not step.size:
            folder = next((above for above in folders_above(entry.key) if above in folders), None)
            key = folders[folder] + entry.key[len(folder) :] if folder else ""
            new = added.pop(key, None)
            if new is not None and new.pair.found is not None and attributes_match(new.pair.found, entry, step.base):
                matches.append(new._replace(action=SyncAction.RENAME_KEY, source=Source(step, entry.hash)))
    return matches


async def _from_files(seen: Observation, steps: list[Step]) -> list[Step]:
    """Return the steps for the new stored files whose content a local file without a key has."""
    new = [step for step in steps if step.action is SyncAction.RETRIEVE and step.pair.found is None]
    others = [step for step in steps if step.pair.entry is None] if new else []
    local, stored = await hash_lookalikes(
        seen, [one for one in others if not one.database or one.database.is_plain], new
    )
    if not stored:
        return []
    file_stats = await asyncio.to_thread(_unchanged_files, [step.pair.found for step, _ in local if step.pair.found])
    index = ContentIndex()
    for step, content in sorted(local, key=lambda one: one[0].action is not SyncAction.DELETE):
        if step.pair.found is not None and step.pair.found.path in file_stats:
            index.add(step._replace(expects=file_stats[step.pair.found.path]), content)
    matches = []
    new_keys = {step.pair.key for step in new}
    new_folders = {above for key in new_keys for above in folders_above(key)}
    equal = Counter(content for _, content in local)
    twins = Counter((content, one.pair.found.facts.st_mtime_ns) for one, content in local if one.pair.found)
    for step, content in stored:
        source, is_first = index.take(step, content)
        if source is None or source.expects is None or (step.database and not step.database.is_plain):
            continue
        moves = source.action is SyncAction.DELETE and stat.S_ISREG(source.expects.st_mode)
        # A file that is moved cannot be copied any more. A file in the way of a download is gone before the downloads.
        if (moves and not is_first) or source.pair.key in new_folders or is_at_or_below(source.pair.key, new_keys):
            continue
        # Among equal files only the mtime is evidence: the cluster's record of a rename may be another sync's guess.
        mtime_ns = source.expects.st_mtime_ns
        is_identified = twins[content, mtime_ns] == 1 and step.pair.entry and step.pair.entry.mtime_ns == mtime_ns
        if moves and equal[content] > 1 and not is_identified and await asyncio.to_thread(_has_writer, source):
            continue
        copy = step._replace(source=Source(source, content))
        matches.append(
            with_download_mode(seen, copy._replace(action=SyncAction.RENAME_FILE), source) if moves else copy
        )
    return matches


def _has_writer(step: Step) -> bool:
    """Return whether a program has the step's file open for writing. Does blocking I/O."""
    assert step.pair.found is not None
    try:
        require_no_writer(Path(step.pair.found.path))
    except (FileUnusable, OSError):
        return True
    return False


def _unchanged_files(files: Iterable[Found]) -> dict[str, os.stat_result]:
    """Return by path the `lstat` results of the files that have not changed since the comparison. Does blocking I/O.

    A symlink always counts as unchanged, since the hash of a copy is checked.
    """
    file_stats = {}
    for found in files:
        with contextlib.suppress(OSError):
            now = disk.lstat(found.path)
            if stat.S_ISLNK(now.st_mode) or KnownFile.of("", 0, now).certainly_unchanged(
                KnownFile.of("", 0, found.facts)
            ):
                file_stats[found.path] = now
    return file_stats
