"""Keep excluded files on their machine while a sync downloads, replaces or deletes the ignore files that exclude them.

Only an edit on this machine may make one of its files lose its exclusion:

- Nothing below an arriving ignore file is uploaded before that file is in place.
- Before a pass changes the rules on this disk, it makes a "kept" copy of them (`arriving_rules`), which still applies
  and is never uploaded. `execute.leftover_files` removes the copy when it no longer excludes anything.
- A local ignore file that goes back to an earlier mtime was restored, not edited, so the newer version gets a kept
  copy. The same holds for one that is replaced or deleted in a restore that `guard` has recognized.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Collection, Sequence

from dfs_core.client.exclusions.excludes import Rules, is_ignore_file
from dfs_core.client.exclusions.ignore_file_syntax import parse_ignore_file
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_below
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.errors import FileUnusable
from dfs_core.sync.excluded_paths import path_of
from dfs_core.sync.kept_rules import KeptRules, has_patterns, restore_notice, went_back, went_back_text
from dfs_core.sync.linked_files import keys_on_the_way
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.observe.readers import disk
from dfs_core.sync.plan.ignore_file_saves import STILL_CHANGING
from dfs_core.sync.plan.steps import HoldReason, KeptCopy, Plan, Prerequisite, Step, SyncAction, holding
from dfs_core.sync.tree_diff import is_at_or_below
from dfs_core.util.typed_text import TypingMistake

_UPLOADS = (SyncAction.STORE, SyncAction.CONFLICT)
_DOWNLOADS = (SyncAction.RETRIEVE, SyncAction.CONFLICT)
_LOCAL_CHANGES = (*_DOWNLOADS, SyncAction.DELETE)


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
    await _protect_linked_rules(seen, plan)
    steps = plan.steps
    changes = [
        step for step in steps if is_ignore_file(step.pair.key) and step.pair.key not in unsettled and not step.hold
    ]
    if not (changes or unsettled):
        return
    for key in unsettled:
        path = seen.disk_path(key)
        plan.problems.append(Problem(path, FileUnusable(path, STILL_CHANGING), key))
    arriving = {step.pair.key for step in changes if step.action in _DOWNLOADS}
    changing_folders = {_folder(key) for key in (*arriving, *unsettled)}
    held_keys = _uploads_below(steps, changing_folders, allowed=arriving) | set(unsettled)
    prepared: dict[str, Step] = {}
    for step in changes:
        key, ignore_file, _ = step.pair
        if key in held_keys:
            continue
        prerequisite = step.prerequisite or await _prerequisite(seen, step, restored)
        prepared[key] = step._replace(prerequisite=prerequisite)
        # Another pass carries out the held uploads, and finds the files that the old rules have excluded.
        if step.action in _LOCAL_CHANGES and (held_keys or ignore_file is not None or prerequisite is not None):
            plan.changing_rules.append(seen.disk_path(key))
    prepared_steps = [prepared.get(step.pair.key, step) for step in steps]
    plan.steps = holding(prepared_steps, held_keys, HoldReason.IGNORE_FILE)


async def _prerequisite(seen: Observation, step: Step, restored: Collection[str]) -> Prerequisite | None:
    """Return the write that must succeed before the step of an ignore file is carried out, if there is one."""
    key, ignore_file, _ = step.pair
    folder = seen.disk_path(key).rpartition("/")[0] + "/"
    if key in restored and drops_rules(step):
        return Prerequisite.RECORD_RESTORE if await asyncio.to_thread(disk.is_dir, folder) else None
    if step.action not in (SyncAction.RETRIEVE, SyncAction.DELETE):  # after a conflict, both versions apply
        return None
    may_uncover = ignore_file is not None or any(path.startswith(folder) for path in seen.excluded_paths)
    return Prerequisite.KEEP_COPY if may_uncover else None


async def _protect_linked_rules(seen: Observation, plan: Plan) -> None:
    """Make a kept copy the prerequisite of each step that changes the file to which a local ignore file points."""
    if not any(map(is_ignore_file, seen.seen_links.symlinks)):
        return
    targets = await asyncio.to_thread(linked_ignore_files, seen)
    plan.steps = [
        step._replace(prerequisite=Prerequisite.KEEP_COPY)
        if step.action in _LOCAL_CHANGES and step.pair.found is not None and step.pair.found.key in targets
        else step
        for step in plan.steps
    ]


def linked_ignore_files(seen: Observation) -> dict[str, list[str]]:
    """Return the paths of the ignore files that are symlinks, by each key that they lead through. Does blocking I/O."""
    links: dict[str, list[str]] = {}
    for link in filter(is_ignore_file, seen.seen_links.symlinks):
        for key in keys_on_the_way(seen.root, link):
            if key != link:
                links.setdefault(key, []).append(path_of(seen.root, link))
    return links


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


def _name(key: str) -> str:
    return key.rpartition("/")[2]


def _folder(key: str) -> str:
    return key.rpartition("/")[0]
