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
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.sync.kept_rules import KeptRules, has_patterns, restore_notice, went_back, went_back_text
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.steps import (
    REMOVALS,
    HoldReason,
    KeptCopy,
    Plan,
    Prerequisite,
    Step,
    SyncAction,
    holding,
)
from dfs_core.sync.tree_diff import is_at_or_below
from dfs_core.util.typed_text import TypingMistake

# These are stored in a folder entry, followed by the name of an ignore file. The value is the version that was deleted,
# or that a restore from a backup replaced or deleted.
RECORD_PREFIXES = {Prerequisite.RECORD_DELETION: "dfs-deleted:", Prerequisite.RECORD_RESTORE: "dfs-restored:"}
_UPLOADS = (SyncAction.STORE, SyncAction.CONFLICT)
_DOWNLOADS = (SyncAction.RETRIEVE, SyncAction.CONFLICT)


async def hold_exposed(seen: Observation, plan: Plan, restored: Collection[str]) -> None:
    """Hold the uploads that only the restore of an older ignore file allows, and plan to keep their files excluded.

    Such a file is *exposed*: the stored, newer ignore file excludes it. `restored` are the keys of the ignore files
    that count as restored, whatever their mtimes are.

    A backup (a sync that only uploads) makes no kept copy: it leaves the newer version in the cluster, and needs the
    mtime to recognise the restore on every run.
    """
    if seen.is_backup:
        restored = ()
    restores = [
        step for step in plan.steps if _uploads_older_rules(step) or (step.pair.key in restored and drops_rules(step))
    ]
    for restore in restores:
        await _hold_exposed_by(seen, plan, restore)


async def _hold_exposed_by(seen: Observation, plan: Plan, restore: Step) -> None:
    """Hold the uploads that the stored version of an ignore file excludes. `restore` replaces or removes it."""
    key, ignore_file, entry = restore.pair
    assert entry is not None
    path = ignore_file.path if ignore_file is not None else seen.disk_path(key)
    uploads = [step for step in plan.steps if step.intended in _UPLOADS and is_below(step.pair.key, _folder(key))]
    local_files = [step.pair.found for step in uploads if step.pair.found is not None]
    if not local_files:
        return
    exposed = {local_file.key for local_file in local_files}  # all of them, if the stored version cannot be read
    with seen.per_file_errors(path):
        newer_rules = await seen.cluster.content(entry)
        exposed = await asyncio.to_thread(_excluded_by, seen, newer_rules, path, local_files)
        if exposed and seen.is_backup:
            exposed.add(seen.disk_key(path))  # the ignore file is held too, so that its newer version stays
            plan.unsaved_rules[path] = restore_notice(path)
        elif exposed:
            if ignore_file is None:
                notice = f"{path} is missing after a restore, but its patterns still apply"
            else:
                notice = went_back_text(path)
            plan.kept_copies.append(KeptCopy(key, path, newer_rules, notice))
    plan.steps = holding(plan.steps, _keys_to_hold(uploads, exposed), HoldReason.EXCLUDED)


def _keys_to_hold(uploads: Sequence[Step], exposed: Collection[str]) -> set[str]:
    """Return the keys of the uploads of `exposed` files, and of the new directories above those.

    `exposed` has the keys as they are spelled on disk. A new directory may have nothing else in it. The next pass sees
    whether it has, since the kept copy then exists.
    """
    folder_entries = {folder_key(folder) for key in exposed for folder in folders_above(key)}
    keys = set()
    for upload in uploads:
        key, local_file, entry = upload.pair
        if local_file is None:
            continue
        is_new_directory_above = entry is None and local_file.key in folder_entries
        if local_file.key in exposed or is_new_directory_above:
            keys.add(key)
    return keys


def _excluded_by(seen: Observation, content: bytes, ignore_path: str, files: Sequence[Found]) -> set[str]:
    """Return the keys of the `files` that this content of an ignore file would exclude. Does blocking I/O."""
    rules = KeptRules(seen.root, seen.options.excluded, newer={seen.disk_key(ignore_path): content})
    return {local_file.key for local_file in files if rules.covers(local_file)}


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
        path = seen.disk_path(key)
        plan.problems.append(Problem(path, FileUnusable(path, text), key))
    arriving = {step.pair.key for step in changes if step.action in _DOWNLOADS}
    changing_folders = {_folder(key) for key in (*arriving, *unsettled)}
    held_keys = _uploads_below(steps, changing_folders, allowed=arriving) | set(unsettled)
    prepared: dict[str, Step] = {}
    for step in changes:
        key, ignore_file, _ = step.pair
        if key in held_keys:
            continue
        path = seen.disk_path(key)
        # Another pass carries out the held uploads, and finds the files that the old rules have excluded.
        needs_another_pass = bool(held_keys) or ignore_file is not None
        if step.action in (*_DOWNLOADS, SyncAction.DELETE) and needs_another_pass:
            plan.changing_rules.append(path)
        prepared[key] = step.held(HoldReason.ERROR)  # this stays if the lookup of the prerequisite fails
        with seen.per_file_errors(path):
            prerequisite = await _prerequisite(seen, step, steps, restored)
            prepared[key] = step._replace(prerequisite=prerequisite)
    prepared_steps = [prepared.get(step.pair.key, step) for step in steps]
    plan.steps = holding(prepared_steps, held_keys, HoldReason.IGNORE_FILE)


async def _prerequisite(
    seen: Observation, step: Step, steps: Sequence[Step], restored: Collection[str]
) -> Prerequisite | None:
    """Return the write that must succeed before the step of an ignore file is carried out, if there is one."""
    folder = _folder(step.pair.key)
    is_restored = step.pair.key in restored and drops_rules(step)
    if is_restored or step.action is SyncAction.REMOVE:
        # The stored rules go, so the other machines need a record of the reason, unless the directory goes too.
        if not await asyncio.to_thread(disk.is_dir, seen.disk_path(folder)):
            return None
        if is_restored:
            return Prerequisite.RECORD_RESTORE
        if await asyncio.to_thread(_was_replaced, seen, folder, steps):
            return None
        return Prerequisite.RECORD_DELETION
    if step.pair.found is not None and await _loses_rules(seen, step, steps):
        return Prerequisite.KEEP_COPY
    return None


async def _loses_rules(seen: Observation, step: Step, steps: Sequence[Step]) -> bool:
    """Return whether the step deletes or replaces a local ignore file although no user has removed its patterns."""
    if step.action not in (SyncAction.RETRIEVE, SyncAction.DELETE):
        return False
    folder = _folder(step.pair.key)
    if step.action is SyncAction.RETRIEVE:
        if _downloads_older_rules(step):
            return True
        if await asyncio.to_thread(_was_replaced, seen, folder, steps):
            return True
    folder_entry = await seen.cluster.current(folder_key(folder))
    if _is_recorded(Prerequisite.RECORD_RESTORE, step, folder_entry):
        return True
    return step.action is SyncAction.DELETE and not _is_recorded(Prerequisite.RECORD_DELETION, step, folder_entry)


def _downloads_older_rules(download: Step) -> bool:
    """Return whether the stored ignore file has an earlier mtime than at the last sync. An mtime of 0 is unknown."""
    entry = download.pair.entry
    if entry is None or download.base is None:
        return False
    return 0 < entry.mtime_ns < download.base.last_stored_mtime_ns


def _was_replaced(seen: Observation, folder: str, steps: Sequence[Step]) -> bool:
    """Return whether files below `folder` are being removed and none stays as it is. Does blocking I/O.

    The directory was then deleted, and another one has taken its name. Ignore files do not count.
    """
    contents = (step for step in steps if is_below(step.pair.key, folder) and _is_content(step.pair.key))
    changes = {
        step.pair.key: step.action for step in contents if step.action not in (SyncAction.AGREE, SyncAction.NONE)
    }
    if not any(action in REMOVALS for action in changes.values()):
        return False
    synced_keys = (key for key, base in seen.base.below(folder) if _is_content(key) and not base.was_excluded)
    return all(key in changes for key in synced_keys)


async def excluded_in_cluster(seen: Observation, steps: Sequence[Step], keys: Collection[str]) -> set[str]:
    """Return those of `keys` that the stored version of an ignore file among `steps` excludes, or may exclude."""
    excluded: set[str] = set()
    for step in steps:
        ignore_key, _, entry = step.pair
        if entry is None or not is_ignore_file(ignore_key):
            continue
        folder = _folder(ignore_key)
        # All of these count as excluded, unless the ignore file has patterns that can be read.
        covered = {key for key in keys if is_below(key, folder) and key != ignore_key}
        if covered and has_patterns(entry):
            with seen.per_file_errors(seen.disk_path(ignore_key)), contextlib.suppress(TypingMistake):
                content = await seen.cluster.content(entry)
                directory = seen.disk_path(folder)
                rules = Rules.of_file(directory, parse_ignore_file(content, directory))
                covered = {key for key in covered if rules.leave_out_below(directory, seen.disk_path(key))}
        excluded |= covered
    return excluded


def _is_recorded(record: Prerequisite, step: Step, folder_entry: KeyEntry | None) -> bool:
    """Return whether the folder entry has such a record that covers the ignore file as it was last synced."""
    if folder_entry is None or step.base is None:
        return False
    attribute = RECORD_PREFIXES[record] + _name(step.pair.key)
    recorded_version = folder_entry.attributes.get(attribute, "")
    return recorded_version.isdecimal() and 0 < step.base.version <= int(recorded_version)


def drops_rules(step: Step) -> bool:
    """Return whether the step replaces or removes a stored ignore file."""
    key, _, entry = step.pair
    if step.intended not in (SyncAction.STORE, SyncAction.REMOVE) or entry is None:
        return False
    return is_ignore_file(_name(key)) and has_patterns(entry)


def _uploads_older_rules(step: Step) -> bool:
    """Return whether the step replaces a stored ignore file by one with an earlier mtime than at the last sync."""
    ignore_file = step.pair.found
    if not drops_rules(step) or ignore_file is None or step.base is None:
        return False
    return went_back(ignore_file, step.base)


def _uploads_below(steps: Sequence[Step], folders: Collection[str], allowed: Collection[str]) -> set[str]:
    """Return the keys of the steps that upload from `folders`, and of the removals that may be their old names."""
    uploads = [
        step
        for step in steps
        if step.action in _UPLOADS and step.pair.key not in allowed and is_at_or_below(step.pair.key, folders)
    ]
    new_file_sizes = {step.size for step in uploads if step.pair.entry is None}
    old_names = [step for step in steps if step.action is SyncAction.REMOVE and step.size in new_file_sizes]
    return {step.pair.key for step in (*uploads, *old_names)}


def _is_content(key: str) -> bool:
    return not is_folder_key(key) and not is_ignore_file(_name(key))


def _name(key: str) -> str:
    return key.rpartition("/")[2]


def _folder(key: str) -> str:
    return key.rpartition("/")[0]
