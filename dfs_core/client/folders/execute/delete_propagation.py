"""Propagate deletions during a sync without losing content.

A local file is deleted only if it is as `plan.safe_replace` has seen it. A key is removed only if its
current version is still the one that was compared.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import os
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import file_name, folder_key, folders_above, is_folder_key, key_part
from dfs_core.client.folders.execute.execution import Execution, report_holds
from dfs_core.client.folders.observe.directory_modes import needs_step
from dfs_core.client.folders.plan.safe_replace import with_precondition
from dfs_core.client.folders.plan.steps import Step, SyncAction
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.atomic_file_swap import seems_unchanged
from dfs_core.client.local_files.conflict_names import conflict_name
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.partial_files import random_partial_name
from dfs_core.client.local_files.safe_renames import is_untouched, move_users_file
from dfs_core.client.local_files.sqlite_files import require_replaceable
from dfs_core.client.local_files.substitute_names import BAD_NAME_ERRNOS
from dfs_core.client.operations.conditional_removal import Remover
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

_REMOVE_BATCH_SIZE = 512


async def delete_files(run: Execution, steps: list[Step]) -> list[Step]:
    """Carry out the DELETE steps of a sync: delete the local files, then the directories that became empty.

    Returns `steps`, and the uploads of the files that have turned out to have local changes.
    """
    changed: list[Step] = []
    deleted = [step for step in steps if step.action is SyncAction.DELETE]

    async def delete(step: Step) -> None:
        found = step.pair.found
        assert found is not None and step.expects is not None
        with run.report.per_file_errors(found.path):
            if await asyncio.to_thread(unlink_unchanged, Path(found.path), step.expects):
                run.recorder.forget(step.pair.key)
                run.report.done("delete", step.pair.key, found.path, found.facts.st_size)
            else:
                run.report.retry()

    async def delete_names(names: list[Step]) -> None:
        await delete(names[0])
        for name in names[1:]:  # deleting a hard link changes the ctime of the others, so they are examined again
            step = await with_precondition(run.seen, name) if name.pair.entry is None else name
            if step.action is SyncAction.DELETE:
                await delete(step)
            else:
                changed.append(step)

    await run_concurrently(as_async(_by_inode(step for step in deleted if not step.is_folder)), delete_names)
    report_holds(run.report, changed)
    run.removed_locally += [step.pair.found for step in deleted if step.pair.found and step.pair.entry is None]
    await remove_empty(run)
    for step in deleted:
        (key, found, _), base = step.pair, step.base
        if step.is_folder:
            run.recorder.forget(key)
            # A directory that stays must not upload a mode that no user chose.
            if found and base and base.mode == found.facts.st_mode != base.last_stored_mode:
                run.recorder.directories[key] = SyncBaseEntry.of_directory(base.mode)
    return [*steps, *changed]


def _by_inode(steps: Iterable[Step]) -> Iterable[list[Step]]:
    """Group the steps of local files that are hard links of each other."""
    groups: defaultdict[tuple[int, int], list[Step]] = defaultdict(list)
    for step in steps:
        assert step.pair.found is not None
        groups[step.pair.found.facts.st_dev, step.pair.found.facts.st_ino].append(step)
    return groups.values()


async def has_surviving_folders(run: Execution, steps: Sequence[Step]) -> bool:
    """Return whether a directory that these steps were to delete still exists, and needs its folder entry back.

    That happens if one machine writes into a directory while another one removes it. No event follows, so the caller
    must compare again. A directory that exists only for the files of another machine gets no entry: that machine has
    created it again, so the permissions here stay on this machine.
    """
    deleted = [step for step in steps if step.action is SyncAction.DELETE and step.is_folder]
    if not deleted or not run.seen.is_two_way:
        return False
    adopted = run.recorder.directories
    foreign = _folders_with(steps, SyncAction.RETRIEVE) - _folders_with(steps, SyncAction.STORE, SyncAction.CONFLICT)

    def needs_entry_back(step: Step) -> bool:
        (key, found, _), base = step.pair, step.base
        if found is None or not disk.is_dir(found.path):
            return False
        folder, is_unchanged = key.rpartition("/")[0], base is not None and base.mode == found.facts.st_mode
        if is_unchanged and folder in foreign and not run.seen.overlap.has_common_files_below(folder):
            with contextlib.suppress(OSError):  # a download may have created the directory again, under the umask
                adopted[key] = SyncBaseEntry.of_directory(disk.lstat(found.path).st_mode)
                return False
        return needs_step(found, adopted.get(key))

    return bool(await asyncio.to_thread(list, filter(needs_entry_back, deleted)))


def _folders_with(steps: Sequence[Step], *actions: SyncAction) -> set[str]:
    """Return the keys of all directories above the steps that have one of `actions`."""
    return {above for step in steps if step.action in actions for above in folders_above(step.pair.key)}


async def remove_empty(run: Execution) -> None:
    """Remove the local directories that deletions and renames have left empty.

    A directory is kept if the cluster has a folder entry (a key that represents the directory) for it.
    """
    if run.removed_locally:
        await asyncio.to_thread(_remove_folders, run)


def _remove_folders(run: Execution) -> None:
    for found in sorted(run.removed_locally, key=lambda one: one.key.count("/"), reverse=True):
        folder, key = Path(found.path), found.key.rpartition("/")[0]
        if not is_folder_key(found.key):
            folder = folder.parent
        while key != run.seen.root.key and _has_no_entry(run, key):
            try:
                disk.rmdir(folder)
            except OSError:  # usually because the directory is not empty
                break
            run.recorder.removed_directories.append(folder_key(key))
            folder, key = folder.parent, key.rpartition("/")[0]


def _has_no_entry(run: Execution, folder: str) -> bool:
    """Return whether the cluster is known to have no folder entry (a key that represents a directory) for `folder`.

    Returns False if this sync pass did not compare `folder`.
    """
    entry = folder_key(folder)
    was_compared = any(entry == part or entry.startswith(f"{part}/") for part in run.seen.compared_keys)
    return was_compared and entry not in run.seen.stored_folders


async def remove_keys(run: Execution, steps: Sequence[Step]) -> None:
    """Carry out REMOVE steps. A key stays if a newer version was stored since the comparison."""
    remover = Remover(run.client)

    async def remove(entry: KeyEntry) -> None:
        try:
            await remover.remove(entry.key, entry.version)
        except PER_FILE_ERRORS as error:
            run.report.failed(Problem(entry.key, error, entry.key))
            return
        run.recorder.forget(entry.key)
        if not is_folder_key(entry.key):
            run.report.done("remove", entry.key, "", entry.size)

    for batch in _removal_batches([step.pair.entry for step in steps if step.pair.entry is not None]):
        part, problems = await asyncio.to_thread(still_gone, run, batch)
        for problem in problems:
            run.report.failed(problem)
        await run_concurrently(as_async(part), remove, METADATA_OPS_IN_FLIGHT)


def _removal_batches(entries: Sequence[KeyEntry]) -> Iterator[list[KeyEntry]]:
    """Yield `entries` in batches, with each folder entry in a later batch than everything in its directory.

    Otherwise another machine could find the directory without its entry but still in use, and store the entry again.
    """

    def stage(entry: KeyEntry) -> tuple[bool, int]:
        return (True, -entry.key.count("/")) if is_folder_key(entry.key) else (False, 0)

    for _, group in itertools.groupby(sorted(entries, key=stage), stage):
        while batch := list(itertools.islice(group, _REMOVE_BATCH_SIZE)):
            yield batch


def still_gone(run: Execution, entries: Sequence[KeyEntry]) -> tuple[list[KeyEntry], list[Problem]]:
    """Just before keys are removed from the cluster, check that their local files are still missing.

    A file may have been created, or its disk mounted, since the comparison. Returns the entries that still have no
    file, and a Problem for each directory that could not be listed. Does blocking I/O.
    """
    files: dict[str, set[str]] = {}  # names by directory; listed because the file system may be case-insensitive
    unknown: dict[str, Problem] = {}
    for folder in {entry.key.rpartition("/")[0] for entry in entries}:
        files[folder] = set()
        parts = run.seen.key_on_disk(folder_key(folder)).split("/")[:-1]
        below = [file_name(part) for part in parts[run.seen.root.key.count("/") + 1 :]]
        path = run.seen.folder.joinpath(*below)
        try:
            files[folder] = {key_part(name) for name, is_directory in disk.entries(path) if not is_directory}
        except NotADirectoryError:
            continue
        except OSError as error:
            if error.errno not in BAD_NAME_ERRNOS:
                unknown[folder] = Problem(str(path), FileUnusable(str(path), error.strerror or str(error)), folder)
    run.check_root()  # checked last, since a directory that was moved in the meantime also looks empty
    known = [entry for entry in entries if entry.key.rpartition("/")[0] not in unknown]
    gone = [entry for entry in known if entry.key.rpartition("/")[2] not in files[entry.key.rpartition("/")[0]]]
    if len(gone) < len(known):
        run.report.retry()
    return gone, list(unknown.values())


def unlink_unchanged(path: Path, before: os.stat_result) -> bool:
    """Delete a file unless it has changed since the `stat` result `before`. Return whether it was deleted.

    Does blocking I/O.
    """
    if not is_untouched(path, before):
        return False
    require_replaceable(path, before)
    require_no_writer(path)
    taken = path.with_name(random_partial_name(path.name))
    disk.replace(path, taken)
    if seems_unchanged(taken, before):
        disk.unlink(taken)
        return True
    while not move_users_file(taken, path):  # it was saved just before the rename; if saved again since, keep both
        path = path.with_name(conflict_name(path.name))
    return False
