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
from collections import defaultdict
from collections.abc import Callable, Container, Iterable, Mapping, Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

from dfs_core.client import confined_disk as disk
from dfs_core.client.filename_key_mapping import folders_above, is_below, is_folder_key, key_part
from dfs_core.client.folders.batch_listing_and_hashing import (
    PER_FILE_ERRORS,
    as_async,
    local_hash,
    run_concurrently,
    stored_hash,
)
from dfs_core.client.folders.change_detection import attributes_match
from dfs_core.client.folders.plan import Step, SyncAction
from dfs_core.client.folders.renamed_folder_copies import RenamedFolderCopies
from dfs_core.client.folders.sync_pass_state import SyncRun
from dfs_core.client.local_writer import SameContent, substitute_name
from dfs_core.client.tree import Found, Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import InvalidInput, NotEnoughCopies
from dfs_core.limits import FILES_IN_FLIGHT, METADATA_OPS_IN_FLIGHT


class _Match(NamedTuple):
    """A new local file, its key, and a stored version with the same content. `moves` is false if the old key stays."""

    key: str
    found: Found
    entry: KeyEntry
    moves: bool


async def rename_keys(run: SyncRun, steps: list[Step], copies: RenamedFolderCopies) -> list[Step]:
    """Avoid uploading new files whose content the cluster has under another key: move or copy that key instead.

    Returns the steps that remain to be done.
    """
    matches = await _match_new_files(run, steps)
    await copies.prepare(steps, {match.entry.key: match.key for match in reversed(matches)})
    done: set[str] = set()
    moved: dict[str, str] = {}

    async def rename(match: _Match) -> None:
        try:
            await _copy_key(run, match.key, match.found, match.entry, moves=match.moves)
            if match.moves:
                moved[match.entry.key] = match.key
        except PER_FILE_ERRORS:  # fall back to an upload
            return
        except NotEnoughCopies as error:  # an upload would fail too, so the file must keep its old key for now
            run.failed(Problem(match.found.path, error))
        done.update([match.key, match.entry.key] if match.moves else [match.key])

    await run_concurrently(as_async(matches), rename, METADATA_OPS_IN_FLIGHT)
    await copies.report(moved)
    await run_concurrently(as_async(_match_empty(steps, moved)), rename, METADATA_OPS_IN_FLIGHT)
    return [step for step in steps if step.pair.key not in done]


async def _match_new_files(run: SyncRun, steps: list[Step]) -> list[_Match]:
    """Return the new local files whose content the cluster has under a key that has no local file."""
    stored: defaultdict[int, list[Step]] = defaultdict(list)
    by_name: defaultdict[tuple[int, str], list[Step]] = defaultdict(list)
    for step in steps:
        if step.pair.found is None and step.size and step.pair.key not in run.planner.unreadable_keys:
            stored[step.size].append(step)
            by_name[step.size, step.pair.key.rpartition("/")[2]].append(step)
    matches: list[_Match] = []
    moved: set[str] = set()
    reading = asyncio.Semaphore(FILES_IN_FLIGHT)

    async def match(step: Step) -> None:
        found = step.pair.found
        assert found is not None
        with contextlib.suppress(*PER_FILE_ERRORS):  # fall back to an upload
            # Of several equal files, the one that was renamed probably has the same name.
            namesakes = by_name[step.size, step.pair.key.rpartition("/")[2]]
            candidate = await _find_same_content(run, found, chain(namesakes, stored[step.size]), moved, reading)
            if candidate is not None and (entry := candidate.pair.entry) is not None:
                moves = candidate.action is SyncAction.REMOVE and entry.key not in moved
                moved.add(entry.key)
                matches.append(_Match(step.pair.key, found, entry, moves))

    def is_new(step: Step) -> bool:
        pair = step.pair
        return step.action is SyncAction.STORE and pair.entry is None and not step.is_folder and step.size in stored

    await run_concurrently(as_async(filter(is_new, steps)), match, METADATA_OPS_IN_FLIGHT)
    return matches


async def _find_same_content(
    run: SyncRun, found: Found, stored: Iterable[Step], taken: Container[str], reading: asyncio.Semaphore
) -> Step | None:
    """Return the step among `stored` whose stored version has the same content as the local file `found`, or None.

    A step whose key is in `taken` is returned only if no other matches.
    """
    content, fallback = "", None
    for step in stored:
        entry = step.pair.entry
        if entry is not None and not (fallback and entry.key in taken) and attributes_match(found, entry):
            async with reading:
                content = content or await local_hash(found)
            if await stored_hash(run.client, entry) == content:
                if entry.key not in taken:
                    return step
                fallback = step
    return fallback


def _match_empty(steps: Sequence[Step], moved: Mapping[str, str]) -> list[_Match]:
    """Return the empty files and folder entries of renamed directories, which have no content to recognise them by.

    `moved` maps the old keys of the other files to their new ones, and so shows which directories were renamed.
    """
    folders: dict[str, str] = {}
    for old, new in moved.items():
        for above_old, above_new in zip(folders_above(old), folders_above(new), strict=False):
            if old[len(above_old) :] == new[len(above_new) :]:
                folders[above_old] = above_new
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
            if (found := added.pop(key, None)) is not None and attributes_match(found, entry):
                matches.append(_Match(key, found, entry, moves=True))
    return matches


async def _copy_key(run: SyncRun, key: str, found: Found, entry: KeyEntry, *, moves: bool) -> None:
    action = "rename" if moves else "store"
    expects = 0 if run.is_two_way else -1  # another machine may have created this key in the meantime
    if not run.dry_run:
        if moves:
            outcome = await run.client.move(entry.key, key, entry.version, expects=expects)
            run.obsolete_keys.append(entry.key)
        else:
            outcome = await run.client.copy(entry.key, key, entry.version, expects=expects)
        run.mark_synced(key, outcome.version, found)
    if not is_folder_key(key):
        run.report(action, key, found.path, found.facts.st_size, entry.key if moves else "")


async def find_on_disk(run: SyncRun, steps: list[Step]) -> list[Step]:
    """Avoid downloading content that another local file already has: plan to rename or copy that file instead.

    The matches are recorded in `run.local_files`. Returns `steps` without the deletions of the files that will be
    renamed.
    """
    local_by_size: defaultdict[int, list[Step]] = defaultdict(list)
    for step in steps:
        if step.pair.entry is None and not step.is_folder and step.size:
            local_by_size[step.size].append(step)
    same: dict[str, SameContent] = {}
    moved: set[str] = set()

    async def find(step: Step) -> None:
        entry = step.pair.entry
        assert entry is not None
        for candidate in local_by_size[entry.size]:
            found = candidate.pair.found
            if found is None or candidate.pair.key in moved or not attributes_match(found, entry):
                continue
            if is_below(candidate.pair.key, entry.key) or is_below(
                entry.key, candidate.pair.key
            ):  # one blocks the other's path
                continue
            with contextlib.suppress(*PER_FILE_ERRORS, OSError):
                file_stat = await asyncio.to_thread(disk.lstat, found.path)
                content = await local_hash(found)
                if content != await stored_hash(run.client, entry):
                    continue
                moves = (
                    candidate.action is SyncAction.DELETE
                    and stat.S_ISREG(file_stat.st_mode)
                    and candidate.pair.key not in moved
                )
                if moves:
                    moved.add(candidate.pair.key)
                    run.removed_locally.append(found)
                same[entry.key] = SameContent(Path(found.path), content, file_stat, moves)
                return

    def is_new(step: Step) -> bool:
        return (
            step.action is SyncAction.RETRIEVE
            and step.pair.found is None
            and not step.is_folder
            and step.size in local_by_size
        )

    await run_concurrently(as_async(filter(is_new, steps)), find)
    if not run.dry_run:
        await asyncio.to_thread(_change_case, run, same)
    downloaded_keys = [step.pair.key for step in steps if step.action is SyncAction.RETRIEVE]
    run.local_files = run.local_files._replace(same=same, may_rename=downloaded_keys)
    return [step for step in steps if step.pair.key not in moved]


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
