"""Detect renamed files during a sync, so that their content is not transferred again.

A rename that changes only the case needs care on a case-insensitive disk: the new name already refers to the file
itself, and some systems ignore such a rename. The file is therefore renamed in two steps. The intermediate name is the
one that `retrieve -r` uses when a name is unavailable (`substitute_name`), so the next run still recognises the file if
the sync is interrupted between the steps.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.client import confined_disk as disk
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folders_above, is_folder_key, key_part
from dfs_core.client.folders.attribute_merge import outdated_sides
from dfs_core.client.folders.change_detection import UNKNOWN_NS, KnownFile, attributes_match
from dfs_core.client.folders.execute.renamed_folder_copies import RenamedFolderCopies
from dfs_core.client.folders.merge_join import Pair
from dfs_core.client.folders.plan.content_index import ContentIndex, hash_lookalikes
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.state_db import SyncBaseEntry
from dfs_core.client.folders.sync_pass_state import SyncRun
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.local_writer import SameContent, substitute_name
from dfs_core.client.tree import Found, Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import InvalidInput, NotEnoughCopies
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

_VERIFIED_AT_ONCE = 8  # files; more would keep the nodes' disks from reading a chunk before its request times out


class _Match(NamedTuple):
    """A new local file, its key, and a stored version with the same content. `moves` is false if the old key stays.

    `base` is the entry of the old key in the sync base, if that has the same content.
    """

    key: str
    found: Found
    entry: KeyEntry
    moves: bool
    base: SyncBaseEntry | None = None


async def rename_keys(run: SyncRun, steps: list[Step], copies: RenamedFolderCopies) -> list[Step]:
    """Avoid uploading new files whose content the cluster has under another key: move or copy that key instead.

    Returns the steps that remain to be done.
    """
    matches = await _match_new_files(run, steps)
    await copies.prepare(steps, {match.entry.key: match.key for match in reversed(matches)})
    done: set[str] = set()
    moved: dict[str, str] = {}
    verifying = asyncio.Semaphore(_VERIFIED_AT_ONCE)

    async def rename(match: _Match) -> None:
        try:
            if not match.moves and match.entry.chunks and not run.dry_run:  # it will be reported as stored
                async with verifying:
                    found = await run.client.verify(match.entry.key, match.entry.version)
                if found.lost or found.damaged:  # an upload replaces these copies
                    return
            await _copy_key(run, match)
            if match.moves:
                moved[match.entry.key] = match.key
        except PER_FILE_ERRORS:  # fall back to an upload
            return
        except NotEnoughCopies as error:  # an upload would fail too, so the file must keep its old key for now
            run.failed(Problem(match.found.path, error))
        done.update([match.key, match.entry.key] if match.moves else [match.key])

    await run_concurrently(as_async(matches), rename, METADATA_OPS_IN_FLIGHT)
    await copies.report(moved)
    run.renamed_folders = folders = _renamed_folders(moved)
    await run_concurrently(as_async(_match_empty(steps, folders)), rename, METADATA_OPS_IN_FLIGHT)
    if folders:
        done.update(await asyncio.to_thread(run.planner.directory_modes.follow_renames, folders, _new_folders(steps)))
    return [step for step in steps if step.pair.key not in done]


async def _match_new_files(run: SyncRun, steps: list[Step]) -> list[_Match]:
    """Return the new local files whose content the cluster has under a key that has no local file."""
    new = [step for step in steps if step.action is SyncAction.STORE and step.pair.entry is None]
    old = [step for step in steps if step.pair.found is None and step.pair.key not in run.planner.unreadable_keys]
    local, stored = await hash_lookalikes(run, new, old)
    index = ContentIndex()
    for step, content in sorted(stored, key=lambda one: one[0].action is not SyncAction.REMOVE):
        assert step.pair.entry is not None
        # Without a sync base, other permissions would be those of the wrong file.
        index.add(step, content, 0 if _same_base(step) else step.pair.entry.mode)
    matches = []
    for step, content in local:
        assert step.pair.found is not None
        source, is_first = index.take(step, content, step.pair.found.facts.st_mode)
        if source is not None and source.pair.entry is not None:
            moves = is_first and source.action is SyncAction.REMOVE
            matches.append(_Match(step.pair.key, step.pair.found, source.pair.entry, moves, _same_base(source)))
    return matches


def _same_base(step: Step) -> SyncBaseEntry | None:
    """Return the step's entry in the sync base if it has the content of the stored version."""
    base, entry = step.base, step.pair.entry
    return base if base is not None and entry is not None and base.is_complete and base.has_content_of(entry) else None


def _renamed_folders(moved: Mapping[str, str]) -> dict[str, str]:
    """Return the new key prefix of each renamed directory, given the old and new keys of the renamed files."""
    folders: dict[str, str] = {}
    for old, new in moved.items():
        for above_old, above_new in zip(folders_above(old), folders_above(new), strict=False):
            if old[len(above_old) :] == new[len(above_new) :]:
                folders[above_old] = above_new
    return folders


def _new_folders(steps: Sequence[Step]) -> dict[str, Found]:
    """Return the directories that are about to get their first folder entry, by its key."""
    return {
        key: found
        for (key, found, entry), action, base in steps
        if action is SyncAction.STORE and found is not None and entry is None and base is None and is_folder_key(key)
    }


def _match_empty(steps: Sequence[Step], folders: Mapping[str, str]) -> list[_Match]:
    """Return the empty files and folder entries of renamed directories, which have no content to recognise them by."""
    added = {
        step.pair.key: step.pair.found
        for step in steps
        if step.action is SyncAction.STORE and step.pair.entry is None and not step.size
    }
    matches = []
    for step in steps:
        entry = step.pair.entry
        if step.action is SyncAction.REMOVE and entry is not None and not step.size:
            folder = next((above for above in folders_above(entry.key) if above in folders), None)
            key = folders[folder] + entry.key[len(folder) :] if folder else ""
            if (found := added.pop(key, None)) is not None and attributes_match(found, entry, step.base):
                matches.append(_Match(key, found, entry, True, _same_base(step)))
    return matches


async def _copy_key(run: SyncRun, match: _Match) -> None:
    key, found, entry, moves, base = match
    action = "rename" if moves else "store"
    expects = 0 if run.is_two_way else -1  # another machine may have created this key in the meantime
    if not run.dry_run:
        if moves:
            outcome = await run.client.move(entry.key, key, entry.version, expects=expects)
            run.obsolete_keys.append(entry.key)
        else:
            outcome = await run.client.copy(entry.key, key, entry.version, expects=expects)
        copy = msgspec.structs.replace(entry, key=key, version=outcome.version, hash=outcome.hash)
        if base is not None and any(outdated_sides(Pair(key, found, copy), base, run.options.policy.direction)):
            # Keep the earlier attributes, so that the next pass merges the changes to them.
            run.mark_entry(key, base._replace(version=outcome.version, ctime_ns=UNKNOWN_NS))
            run.needs_repeat = True
        else:
            run.mark_synced(found, copy)
    if not is_folder_key(key):
        run.report(action, key, found.path, found.facts.st_size, entry.key if moves else "")


async def find_on_disk(run: SyncRun, steps: list[Step]) -> list[Step]:
    """Avoid downloading content that another local file already has: plan to rename or copy that file instead.

    The matches are recorded in `run.local_files`. Returns `steps` without the deletions of the files that will be
    renamed.
    """
    new = [step for step in steps if step.action is SyncAction.RETRIEVE and step.pair.found is None]
    local, stored = await hash_lookalikes(run, [step for step in steps if step.pair.entry is None], new)
    file_stats = await asyncio.to_thread(_unchanged_files, [step.pair.found for step, _ in local if step.pair.found])
    index = ContentIndex()
    for step, content in sorted(local, key=lambda one: one[0].action is not SyncAction.DELETE):
        if step.pair.found is not None and step.pair.found.path in file_stats:
            index.add(step, content)
    same: dict[str, SameContent] = {}
    moved: set[str] = set()
    new_keys = {step.pair.key for step in new}
    new_folders = {above for key in new_keys for above in folders_above(key)} if stored else set()
    for step, content in stored:
        source, is_first = index.take(step, content)
        if source is None or (found := source.pair.found) is None:
            continue
        key, old_key, file_stat = step.pair.key, source.pair.key, file_stats[found.path]
        moves = source.action is SyncAction.DELETE and stat.S_ISREG(file_stat.st_mode)
        # A file that is moved cannot be copied any more. A file in the way of a download is gone before the downloads.
        if (moves and not is_first) or old_key in new_folders or is_at_or_below(old_key, new_keys):
            continue
        if moves:
            moved.add(old_key)
            run.removed_locally.append(found)
            run.planned_renames[key] = old_key, Path(found.path)
            run.plan_download_mode(step.pair._replace(found=found), source.base)
        same[key] = SameContent(Path(found.path), content, file_stat, moves)
    if not run.dry_run:
        await asyncio.to_thread(_change_case, run, same)
    downloaded_keys = [step.pair.key for step in steps if step.action is SyncAction.RETRIEVE]
    run.local_files = run.local_files._replace(same=same, may_rename=downloaded_keys)
    return [step for step in steps if step.pair.key not in moved]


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


def _change_case(run: SyncRun, same: dict[str, SameContent]) -> None:
    """Carry out the local renames that change only the case of a name, on a case-insensitive disk.

    This runs before the downloads, which then find these files in place and skip them. Does blocking I/O.
    """

    def is_stored(folder: Path) -> bool:
        parts = map(key_part, folder.relative_to(run.folder).parts)
        return run.planner.overlap.has_keys_below("/".join((run.root.key, *parts)))

    listed: dict[Path, set[str]] = {}
    for key, old in [(key, one.path) for key, one in same.items() if one.moves]:
        with contextlib.suppress(InvalidInput, OSError):
            new = run.path(key, replaces_link=True)
            if change_case(run.folder, old, new, is_stored, listed):
                run.renamed[key] = old
                run.mark_renamed(key)
                del same[key]


def change_case(
    folder: Path, old: Path, new: Path, is_needed: Callable[[Path], bool], listed: dict[Path, set[str]]
) -> bool:
    """Change the case of a path below `folder` from `old` to `new`, including its parent directories.

    `is_needed` returns whether a directory must keep its old name. `listed` caches directory listings across calls;
    pass an empty dict at first. Returns False if the file was not renamed, because the disk distinguishes the two names
    or a directory must keep its name. Raises OSError if a rename fails. Does blocking I/O.
    """
    if str(old).casefold() != str(new).casefold() or not disk.lexists(new):
        return False
    parts = list(zip(old.relative_to(folder).parts, new.relative_to(folder).parts, strict=True))
    above = [folder.joinpath(*(part for part, _ in parts[:count])) for count in range(1, len(parts))]
    if any(is_needed(path) for path, (before, after) in zip(above, parts, strict=False) if before != after):
        return False
    at = folder
    for before, after in parts:
        between = at / substitute_name(after)
        if before != after:
            if at not in listed:
                listed[at] = set(disk.listdir(at))
            if after not in listed[at]:
                is_same = os.path.samestat(disk.lstat(at / before), disk.lstat(at / after))
                if not is_same or disk.lexists(between):  # another file may just have taken the name
                    return False
                disk.replace(at / before, between)
                disk.replace(between, at / after)
                listed[at] = listed[at] - {before} | {after}
        at /= after
    return True
