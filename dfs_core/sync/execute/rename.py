"""Rename and copy keys, and change the case of local names. The downloads carry out the other local renames.

A rename that changes only the case needs care on a case-insensitive disk: the new name already refers to the file
itself, and some systems ignore such a rename. The file is therefore renamed in two steps. The intermediate name is the
one that `retrieve -r` uses when a name is unavailable (`substitute_name`), so the next run still recognises the file if
the sync is interrupted between the steps.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Sequence
from pathlib import Path

import msgspec

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import mtime_of
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.client.operations.ending_settings import denials_left
from dfs_core.client.tree import Problem
from dfs_core.errors import InvalidInput, NotEnoughCopies, QuotaExceeded
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.attribute_merge import outdated_sides
from dfs_core.sync.change_detection import UNKNOWN_NS
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.execute.quota_room import advise_locally, report_old_name
from dfs_core.sync.execute.renamed_folder_copies import RenamedFolderCopies
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.plan.renames import moved_keys, renamed_folders, same_base
from dfs_core.sync.plan.safe_replace import restat
from dfs_core.sync.plan.steps import Step, SyncAction, basic_steps
from dfs_core.sync.tree_diff import is_at_or_below

_VERIFIED_AT_ONCE = 8  # files; more would keep the nodes' disks from reading a chunk before its request times out


async def rename_keys(
    run: Execution, steps: list[Step], copies: RenamedFolderCopies
) -> tuple[list[Step], list[Step], list[Step]]:
    """Move or copy the keys that are the sources of uploads. A step whose precondition fails is left to an upload.

    Returns the steps that remain to be done, those that are done, and those for which the cluster had no room.
    """
    planned = [step for step in steps if step.source and step.action in (SyncAction.RENAME_KEY, SyncAction.STORE)]
    await copies.prepare(steps)
    if not planned:
        return steps, [], []
    done: list[Step] = []
    refused: list[Step] = []
    over_quota: list[Step] = []
    verifying = asyncio.Semaphore(_VERIFIED_AT_ONCE)

    async def rename(step: Step) -> None:
        assert step.source is not None and step.source.step.pair.entry is not None and step.pair.found is not None
        entry = step.source.step.pair.entry
        try:
            if step.action is SyncAction.STORE and entry.chunks:  # it will be reported as stored
                async with verifying:
                    found = await run.client.verify(entry.key, entry.version)
                if found.lost or found.damaged:  # an upload replaces these copies
                    return
            await _copy_key(run, step, step.source.step)
            done.append(step)
        except PER_FILE_ERRORS:  # fall back to an upload
            return
        except QuotaExceeded as error:
            if step.action is SyncAction.STORE:
                return  # a copy: removals may still make room for its upload
            advise_locally(run, error)
            run.report.failed(Problem(step.pair.found.path, error, step.pair.key))
            report_old_name(run, step.source.step, step.pair.key, error)
            over_quota.append(step)
        except NotEnoughCopies as error:  # an upload would fail too, so the file must keep its old key for now
            run.report.failed(Problem(step.pair.found.path, error, step.pair.key))
            refused.append(step)

    unchanged = await asyncio.to_thread(_with_unchanged_files, planned)
    await asyncio.to_thread(run.recorder.keys_move, unchanged)
    await run_concurrently(as_async(step for step in unchanged if step.size), rename, METADATA_OPS_IN_FLIGHT)
    moved = moved_keys(done)
    await copies.report(moved)
    for warning in await denials_left(run.client, moved):
        run.report.noted(str(run.seen.folder), warning.text)
    # Empty files and folder entries follow only a directory whose files have moved.
    folders = renamed_folders(done)
    empty = (
        one for one in unchanged if not one.size and one.source and is_at_or_below(one.source.step.pair.key, folders)
    )
    await run_concurrently(as_async(empty), rename, METADATA_OPS_IN_FLIGHT)
    ended = {step.pair.key for step in (*done, *refused, *over_quota)}
    remaining: list[Step] = []
    for step in steps:
        if step.pair.key not in ended:
            remaining += basic_steps([step]) if step.action is SyncAction.RENAME_KEY else [step]
    return remaining, done, refused


@disk.batch()
def _with_unchanged_files(steps: Sequence[Step]) -> list[Step]:
    """Return the steps whose local file has the size and mtime that it had in the comparison. Does blocking I/O."""
    unchanged = []
    for step in steps:
        with contextlib.suppress(OSError):
            before, now = step.pair.found, restat(step.pair)[0].found
            assert before is not None and now is not None
            is_same = (before.facts.st_size, mtime_of(before.facts)) == (now.facts.st_size, mtime_of(now.facts))
            if is_same or step.is_folder or step.database is not None:  # a database has the mtime of its journal
                unchanged.append(step)
    return unchanged


async def _copy_key(run: Execution, step: Step, source: Step) -> None:
    (key, found, _), entry, base = step.pair, source.pair.entry, same_base(source)
    assert found is not None and entry is not None
    moves = step.action is SyncAction.RENAME_KEY
    expects = 0 if run.seen.is_two_way else -1  # another machine may have created this key in the meantime
    if moves:
        outcome = await run.client.move(entry.key, key, entry.version, expects=expects)
        run.recorder.forget(entry.key)
        run.recorder.committed(entry.key)
    else:
        outcome = await run.client.copy(entry.key, key, entry.version, expects=expects)
    copy = msgspec.structs.replace(entry, key=key, version=outcome.version, hash=outcome.hash)
    if base is not None and any(outdated_sides(Pair(key, found, copy), base, run.seen.options.policy.direction)):
        # Keep the earlier attributes, so that the next pass merges the changes to them.
        run.recorder.entry(key, base._replace(version=outcome.version, ctime_ns=UNKNOWN_NS))
        run.report.retry()
    else:
        run.recorder.synced(found, copy)
    run.recorder.committed(key)
    if step.database is not None and step.database.journals:  # the old key lacks the rows in the journal
        run.report.retry()
    if not is_folder_key(key):
        run.report.done(
            "rename" if moves else "store", key, found.path, found.facts.st_size, entry.key if moves else ""
        )


def change_cases(run: Execution, steps: Sequence[Step]) -> dict[str, Path]:
    """Carry out the local renames that change only the case of a name, on a case-insensitive disk.

    This runs before the downloads, which then find these files in place and skip them. Returns their old paths by
    their new keys. Does blocking I/O.
    """
    seen, renamed = run.seen, dict[str, Path]()

    def is_stored(folder: Path) -> bool:
        return seen.overlap.has_keys_below(seen.disk_key(str(folder)))

    listed: dict[Path, set[str]] = {}
    for step in steps:
        if step.action is SyncAction.RENAME_FILE and step.source is not None and (old := step.source.step.pair.found):
            with contextlib.suppress(InvalidInput, OSError):
                new = seen.path(step.pair.key, replaces_link=True)
                if str(Path(old.path)).casefold() == str(new).casefold() and (entry := step.pair.entry):
                    known = msgspec.structs.replace(entry, hash=step.source.content)
                    run.recorder.downloads_begin([(known, new)], {entry.key: step.modes.recorded})
                if change_case(seen.folder, Path(old.path), new, is_stored, listed):
                    renamed[step.pair.key] = Path(old.path)
                    run.recorder.renamed(step)
    return renamed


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
