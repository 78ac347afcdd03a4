"""Keep excluded files on their machine while a sync downloads, replaces or deletes the ignore files that exclude them.

Only a user may make a file lose its exclusion:

- Nothing below an arriving ignore file is uploaded before that file is in place.
- Before an ignore file is deleted because it is gone from the cluster, a "kept" copy of it is made, which still applies
  and is never uploaded. `execute.leftover_files` removes the copy when it no longer excludes anything.
- An ignore file that goes back to an earlier mtime was restored, not edited. Each machine makes a kept copy of the
  newer version. The same holds for one that is replaced or deleted in a restore that `guard` has recognized.
  The restored machine records that in an attribute of the directory's folder entry.
- No copy is made if a user deleted the ignore file on purpose. The listing cannot show that, because a directory that
  is being renamed or deleted also loses its keys one by one. So the machine on which the file was deleted, and its
  directory was not, records that in an attribute of the directory's folder entry.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Sequence

from dfs_core.client.exclusions.excludes import Rules, is_ignore_file
from dfs_core.client.exclusions.ignore_file_syntax import parse_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below, is_folder_key
from dfs_core.client.folders.kept_rules import KeptRules, has_patterns, restore_notice, went_back, went_back_text
from dfs_core.client.folders.observe.observation import Observation
from dfs_core.client.folders.observe.readers import disk
from dfs_core.client.folders.plan.steps import (
    REMOVALS,
    HoldReason,
    KeptCopy,
    Plan,
    Prerequisite,
    Step,
    SyncAction,
    holding,
)
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.util.typed_text import TypingMistake

# These are stored in a folder entry, followed by the name of an ignore file. The value is the version that was deleted,
# or that a restore from a backup replaced or deleted.
RECORD_PREFIXES = {Prerequisite.RECORD_DELETION: "dfs-deleted:", Prerequisite.RECORD_RESTORE: "dfs-restored:"}
_UPLOADS = (SyncAction.STORE, SyncAction.CONFLICT)
_DOWNLOADS = (SyncAction.RETRIEVE, SyncAction.CONFLICT)


async def hold_exposed(seen: Observation, plan: Plan, restored: Collection[str]) -> None:
    """Hold the uploads that only the restore of an older ignore file allows, and plan to keep their files excluded.

    `restored` are the keys of the ignore files that count as restored, whatever their mtimes are. A backup makes no
    kept copy: it leaves the newer version in the cluster, and needs the mtime to recognise the restore on every run.
    """
    if seen.is_backup:
        restored = ()
    changes = [
        step for step in plan.steps if _uploads_older_rules(step) or (step.pair.key in restored and drops_rules(step))
    ]
    for key, found, entry in (step.pair for step in changes):
        assert entry is not None
        path = found.path if found is not None else seen.disk_path(key)
        uploads = [one for one in plan.steps if one.intended in _UPLOADS and is_below(one.pair.key, _folder(key))]
        files = [one.pair.found for one in uploads if one.pair.found is not None]
        if not files:
            continue
        held = {one.key for one in files}
        with seen.per_file_errors(path):
            newer = await seen.cluster.content(entry)
            held = await asyncio.to_thread(_excluded_by, seen, newer, path, files)
            if held and seen.is_backup:
                held.add(seen.disk_key(path))
                plan.unsaved_rules[path] = restore_notice(path)
            elif held:
                text = went_back_text(path)
                if found is None:
                    text = f"{path} is missing after a restore, but its patterns still apply"
                plan.kept_copies.append(KeptCopy(key, path, newer, text))
        # A new directory may have nothing else in it. The next pass sees that, since the copy then exists.
        above = {folder_key(folder) for one in held for folder in folders_above(one)}
        keys = {
            one.key
            for one in (step.pair for step in uploads)
            if one.found is not None and (one.found.key in held or (one.entry is None and one.found.key in above))
        }
        plan.steps = holding(plan.steps, keys, HoldReason.EXCLUDED)


def _excluded_by(seen: Observation, content: bytes, ignore_path: str, files: Sequence[Found]) -> set[str]:
    """Return the keys of the `files` that this content of an ignore file would exclude. Does blocking I/O."""
    rules = KeptRules(seen.root, seen.options.excluded, newer={seen.disk_key(ignore_path): content})
    return {found.key for found in files if rules.covers(found)}


async def protect_rules(seen: Observation, plan: Plan, restored: Collection[str], unsettled: Collection[str]) -> None:
    """Hold the uploads below ignore files that are about to change, and give those changes their prerequisites.

    `unsettled` are the keys of ignore files that are still being saved.
    """
    steps = plan.steps
    changes = [
        step for step in steps if is_ignore_file(step.pair.key) and step.pair.key not in unsettled and not step.hold
    ]
    if not (changes or unsettled):
        return
    for key in unsettled:
        text = "is still being changed, so nothing in its directory was uploaded. Close the program that writes it"
        plan.problems.append(Problem(seen.disk_path(key), FileUnusable(seen.disk_path(key), text), key))
    arriving = {step.pair.key for step in changes if step.action in _DOWNLOADS}
    held = _uploads_below(steps, {_folder(key) for key in (*arriving, *unsettled)}, arriving) | set(unsettled)
    prepared: dict[str, Step] = {}
    for step in changes:
        key, found, _ = step.pair
        if key in held:
            continue
        if step.action in (*_DOWNLOADS, SyncAction.DELETE) and (held or found is not None):
            plan.changing_rules.append(seen.disk_path(key))
        prepared[key] = step.held(HoldReason.ERROR)
        with seen.per_file_errors(seen.disk_path(key)):
            prepared[key] = step._replace(prerequisite=await _prerequisite(seen, step, steps, restored))
    plan.steps = holding([prepared.get(step.pair.key, step) for step in steps], held, HoldReason.IGNORE_FILE)


async def _prerequisite(
    seen: Observation, step: Step, steps: Sequence[Step], restored: Collection[str]
) -> Prerequisite | None:
    folder = _folder(step.pair.key)
    is_restored = step.pair.key in restored and drops_rules(step)
    if not is_restored and step.action is not SyncAction.REMOVE:
        return Prerequisite.KEEP_COPY if step.pair.found and await _loses_rules(seen, step, steps) else None
    if not await asyncio.to_thread(disk.is_dir, seen.disk_path(folder)):
        return None
    if is_restored:
        return Prerequisite.RECORD_RESTORE
    return None if await asyncio.to_thread(_was_replaced, seen, folder, steps) else Prerequisite.RECORD_DELETION


async def _loses_rules(seen: Observation, step: Step, steps: Sequence[Step]) -> bool:
    """Return whether the step deletes or replaces a local ignore file although no user has removed its patterns."""
    key = step.pair.key
    if step.action is SyncAction.RETRIEVE:
        entry, base = step.pair.entry, step.base
        is_older = entry is not None and base is not None and 0 < entry.mtime_ns < base.last_stored_mtime_ns
        if is_older or await asyncio.to_thread(_was_replaced, seen, _folder(key), steps):
            return True
    elif step.action is not SyncAction.DELETE:
        return False
    entry = await seen.cluster.current(folder_key(_folder(key)))
    if _is_recorded(Prerequisite.RECORD_RESTORE, step, entry):
        return True
    return step.action is SyncAction.DELETE and not _is_recorded(Prerequisite.RECORD_DELETION, step, entry)


def _was_replaced(seen: Observation, folder: str, steps: Sequence[Step]) -> bool:
    """Return whether files below `folder` are being removed and none stays as it is. Does blocking I/O.

    The directory was then deleted, and another one has taken its name. Ignore files do not count.
    """
    changed = {
        step.pair.key: step.action
        for step in steps
        if is_below(step.pair.key, folder)
        and _is_content(step.pair.key)
        and step.action not in (SyncAction.AGREE, SyncAction.NONE)
    }
    if not any(action in REMOVALS for action in changed.values()):
        return False
    rows = seen.base.below(folder)
    return all(key in changed for key, row in rows if _is_content(key) and not row.was_excluded)


async def excluded_in_cluster(seen: Observation, steps: Sequence[Step], keys: Collection[str]) -> set[str]:
    """Return those of `keys` that the stored version of an ignore file among `steps` excludes, or may exclude."""
    excluded: set[str] = set()
    for key, _, entry in (step.pair for step in steps):
        if entry is None or not is_ignore_file(key):
            continue
        top = _folder(key)
        below = {one for one in keys if is_below(one, top) and one != key}
        if below and has_patterns(entry):
            with seen.per_file_errors(seen.disk_path(key)), contextlib.suppress(TypingMistake):
                content = await seen.cluster.content(entry)
                rules = Rules.of_file(seen.disk_path(top), parse_ignore_file(content, seen.disk_path(top)))
                below = {one for one in below if rules.leave_out_below(seen.disk_path(top), seen.disk_path(one))}
        excluded |= below
    return excluded


def _is_recorded(record: Prerequisite, step: Step, folder: KeyEntry | None) -> bool:
    """Return whether the folder entry has such a record that covers the ignore file as it was last synced."""
    version = folder.attributes.get(RECORD_PREFIXES[record] + _name(step.pair.key), "") if folder is not None else ""
    return version.isdecimal() and step.base is not None and 0 < step.base.version <= int(version)


def drops_rules(step: Step) -> bool:
    """Return whether the step replaces or removes a stored ignore file."""
    key, _, entry = step.pair
    if step.intended not in (SyncAction.STORE, SyncAction.REMOVE) or entry is None:
        return False
    return is_ignore_file(_name(key)) and has_patterns(entry)


def _uploads_older_rules(step: Step) -> bool:
    """Return whether the step replaces a stored ignore file by one with an earlier mtime than at the last sync."""
    found, base = step.pair.found, step.base
    return drops_rules(step) and found is not None and base is not None and went_back(found, base)


def _uploads_below(steps: Sequence[Step], folders: Collection[str], allowed: Collection[str]) -> set[str]:
    """Return the keys of the steps that upload from `folders`, and of the removals that may be their old names."""
    uploads = [
        step
        for step in steps
        if step.action in _UPLOADS and step.pair.key not in allowed and is_at_or_below(step.pair.key, folders)
    ]
    sizes = {step.size for step in uploads if step.pair.entry is None}
    old_names = [step for step in steps if step.action is SyncAction.REMOVE and step.size in sizes]
    return {step.pair.key for step in (*uploads, *old_names)}


def _is_content(key: str) -> bool:
    return not is_folder_key(key) and not is_ignore_file(_name(key))


def _name(key: str) -> str:
    return key.rpartition("/")[2]


def _folder(key: str) -> str:
    return key.rpartition("/")[0]
