"""Propagate deletions during a sync without losing content.

A DELETE step deletes a local file, but only if it is as `plan.safe_replace` has seen it. A REMOVE step removes a key
from the cluster, but only if its current version is still the one that was compared. A *folder entry* is the key that
represents a directory in the cluster.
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
from dfs_core.client.filename_key_mapping import file_name, folder_key, folders_above, is_below, is_folder_key, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.atomic_file_swap import seems_unchanged
from dfs_core.client.local_files.conflict_names import conflict_name
from dfs_core.client.local_files.open_files import require_no_writer
from dfs_core.client.local_files.partial_files import random_partial_name
from dfs_core.client.local_files.safe_renames import is_untouched, move_users_file
from dfs_core.client.local_files.sqlite_files import require_replaceable
from dfs_core.client.local_files.substitute_names import BAD_NAME_ERRNOS
from dfs_core.client.operations.conditional_removal import remove_if_current
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileUnusable
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.execute.execution import Execution, report_holds
from dfs_core.sync.observe.directory_modes import needs_step
from dfs_core.sync.plan.safe_replace import with_precondition
from dfs_core.sync.plan.steps import Step, SyncAction
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

_REMOVE_BATCH_SIZE = 512


async def delete_files(execution: Execution, steps: list[Step]) -> list[Step]:
    """Carry out the DELETE steps of a sync: delete the local files, then the directories that became empty.

    Returns `steps`, and the uploads of the files that have turned out to have local changes.
    """
    deletions = [step for step in steps if step.action is SyncAction.DELETE]
    revised_steps: list[Step] = []  # these were deletions, until their files were examined again

    async def delete_hard_links(links: list[Step]) -> None:
        await _delete_file(execution, links[0])
        for link in links[1:]:  # deleting a hard link changes the ctime of the others, so they are examined again
            step = link
            if link.pair.entry is None:
                step = await with_precondition(execution.seen, link)
            if step.action is SyncAction.DELETE:
                await _delete_file(execution, step)
            else:
                revised_steps.append(step)

    files_by_inode = _by_inode(step for step in deletions if not step.is_folder)
    await run_concurrently(as_async(files_by_inode), delete_hard_links)
    report_holds(execution.report, revised_steps)
    execution.removed_locally += [step.pair.found for step in deletions if step.pair.found and step.pair.entry is None]
    await remove_empty(execution)
    for step in deletions:
        if step.is_folder:
            _record_deleted_directory(execution, step)
    return [*steps, *revised_steps]


async def _delete_file(execution: Execution, step: Step) -> None:
    key, local_file, _ = step.pair
    assert local_file is not None and step.expects is not None
    with execution.report.per_file_errors(local_file.path):
        was_deleted = await asyncio.to_thread(unlink_unchanged, Path(local_file.path), step.expects)
        if was_deleted:
            execution.recorder.forget(key)
            execution.report.done("delete", key, local_file.path, local_file.facts.st_size)
        else:
            execution.report.retry()


def _record_deleted_directory(execution: Execution, step: Step) -> None:
    """Drop a directory's folder entry from the sync base. The directory itself stays if it is not empty."""
    key = step.pair.key
    execution.recorder.forget(key)
    # A directory that stays must not upload a mode that no user chose, so a mode that only this disk has is recorded.
    if step.base is not None and _has_synced_mode(step) and step.base.mode != step.base.last_stored_mode:
        execution.recorder.directories[key] = SyncBaseEntry.of_directory(step.base.mode)


def _has_synced_mode(step: Step) -> bool:
    """Return whether the step's directory was compared with the mode that it had on this disk at the last sync."""
    directory = step.pair.found
    return directory is not None and step.base is not None and step.base.mode == directory.facts.st_mode


def _by_inode(steps: Iterable[Step]) -> Iterable[list[Step]]:
    """Group the steps of local files that are hard links of each other."""
    groups: defaultdict[tuple[int, int], list[Step]] = defaultdict(list)
    for step in steps:
        assert step.pair.found is not None
        file_stat = step.pair.found.facts
        groups[file_stat.st_dev, file_stat.st_ino].append(step)
    return groups.values()


async def has_surviving_folders(execution: Execution, steps: Sequence[Step]) -> bool:
    """Return whether a directory that these steps were to delete still exists, and needs its folder entry back.

    That happens if one machine writes into a directory while another one removes it. No event follows, so the caller
    must compare again. A directory that exists only for the files of another machine gets no entry: that machine has
    created it again, so the permissions here stay on this machine. This function records them in the sync base.
    """
    deletions = [step for step in steps if step.action is SyncAction.DELETE and step.is_folder]
    if not deletions or not execution.seen.is_two_way:
        return False
    with_downloads = _folders_with(steps, SyncAction.RETRIEVE)
    with_uploads = _folders_with(steps, SyncAction.STORE, SyncAction.CONFLICT)
    return await asyncio.to_thread(_record_surviving_folders, execution, deletions, with_downloads - with_uploads)


def _record_surviving_folders(execution: Execution, deletions: Sequence[Step], only_with_downloads: set[str]) -> bool:
    """Record the modes of the directories that exist only for the files of another machine. Does blocking I/O.

    Returns whether any other directory of `deletions` still exists and needs its folder entry.
    """
    recorded_directories = execution.recorder.directories
    needs_folder_entry = False
    for step in deletions:
        key, directory, _ = step.pair
        if directory is None or not disk.is_dir(directory.path):
            continue
        folder = _parent(key)
        has_common_files = execution.seen.overlap.has_common_files_below(folder)
        if folder in only_with_downloads and not has_common_files and _has_synced_mode(step):
            with contextlib.suppress(OSError):
                # The mode is read again, since a download may have created the directory anew, under the umask.
                mode = disk.lstat(directory.path).st_mode
                recorded_directories[key] = SyncBaseEntry.of_directory(mode)
                continue
        if needs_step(directory, recorded_directories.get(key)):
            needs_folder_entry = True
    return needs_folder_entry


def _parent(key: str) -> str:
    return key.rpartition("/")[0]


def _folders_with(steps: Sequence[Step], *actions: SyncAction) -> set[str]:
    """Return the keys of all directories above the steps that have one of `actions`."""
    return {above for step in steps if step.action in actions for above in folders_above(step.pair.key)}


async def remove_empty(execution: Execution) -> None:
    """Remove the local directories that deletions and renames have left empty.

    A directory is kept if the cluster has a folder entry for it.
    """
    if execution.removed_locally:
        await asyncio.to_thread(_remove_folders, execution)


def _remove_folders(execution: Execution) -> None:
    deepest_first = sorted(execution.removed_locally, key=lambda removed: removed.key.count("/"), reverse=True)
    for removed in deepest_first:
        folder = _parent(removed.key)
        directory = Path(removed.path)  # the path of a folder entry is the directory itself
        if not is_folder_key(removed.key):
            directory = directory.parent
        while folder != execution.seen.root.key and _has_no_entry(execution, folder):
            try:
                disk.rmdir(directory)
            except OSError:  # usually because the directory is not empty
                break
            execution.recorder.removed_directories.append(folder_key(folder))
            folder = _parent(folder)
            directory = directory.parent


def _has_no_entry(execution: Execution, folder: str) -> bool:
    """Return whether the cluster is known to have no folder entry for `folder`.

    Returns False if this sync pass did not compare `folder`.
    """
    key = folder_key(folder)
    was_compared = any(key == compared or is_below(key, compared) for compared in execution.seen.compared_keys)
    return was_compared and key not in execution.seen.stored_folders


async def remove_keys(execution: Execution, steps: Sequence[Step]) -> None:
    """Carry out REMOVE steps. A key stays if a newer version was stored since the comparison."""

    async def remove(entry: KeyEntry) -> None:
        try:
            await remove_if_current(execution.client, entry.key, entry.version)
        except PER_FILE_ERRORS as error:
            execution.report.failed(Problem(entry.key, error, entry.key))
            return
        execution.recorder.forget(entry.key)
        execution.recorder.committed(entry.key)
        if not is_folder_key(entry.key):
            execution.report.done("remove", entry.key, "", entry.size)

    entries = [step.pair.entry for step in steps if step.pair.entry is not None]
    for batch in _removal_batches(entries):
        removable, problems = await asyncio.to_thread(still_gone, execution, batch)
        for problem in problems:
            execution.report.failed(problem)
        await asyncio.to_thread(execution.recorder.removals_begin, removable)
        await run_concurrently(as_async(removable), remove, METADATA_OPS_IN_FLIGHT)


def _removal_batches(entries: Sequence[KeyEntry]) -> Iterator[list[KeyEntry]]:
    """Yield `entries` in batches, with each folder entry in a later batch than everything in its directory.

    Otherwise another machine could find the directory without its entry but still in use, and store the entry again.
    """

    def stage(entry: KeyEntry) -> tuple[bool, int]:
        """Sort all files first, and then the folder entries, the deepest first."""
        if not is_folder_key(entry.key):
            return False, 0
        return True, -entry.key.count("/")

    for _, group in itertools.groupby(sorted(entries, key=stage), stage):
        while batch := list(itertools.islice(group, _REMOVE_BATCH_SIZE)):
            yield batch


def still_gone(execution: Execution, entries: Sequence[KeyEntry]) -> tuple[list[KeyEntry], list[Problem]]:
    """Just before keys are removed from the cluster, check that their local files are still missing.

    A file may have been created, or its disk mounted, since the comparison. Returns the entries that still have no
    file, and a Problem for each directory that could not be listed. Does blocking I/O.
    """
    # Directories are listed, because a lookup on a case-insensitive file system would also find other names.
    names_by_folder: dict[str, set[str]] = {}
    problems_by_folder: dict[str, Problem] = {}
    for folder in {_parent(entry.key) for entry in entries}:
        path = _local_directory(execution, folder)
        try:
            names_by_folder[folder] = _file_names(path)
        except OSError as error:
            unusable = FileUnusable(str(path), error.strerror or str(error))
            problems_by_folder[folder] = Problem(str(path), unusable, folder)
    execution.check_root()  # checked last, since a directory that was moved in the meantime also looks empty
    gone: list[KeyEntry] = []
    has_file_returned = False
    for entry in entries:
        folder, _, name = entry.key.rpartition("/")
        if folder in problems_by_folder:
            continue
        if name in names_by_folder[folder]:
            has_file_returned = True
        else:
            gone.append(entry)
    if has_file_returned:
        execution.report.retry()
    return gone, list(problems_by_folder.values())


def _local_directory(execution: Execution, folder: str) -> Path:
    """Return the path of the directory for the key prefix `folder`, as it is spelled on this disk."""
    *parts, _ = execution.seen.key_on_disk(folder_key(folder)).split("/")
    root_depth = execution.seen.root.key.count("/") + 1
    return execution.seen.folder.joinpath(*map(file_name, parts[root_depth:]))


def _file_names(directory: Path) -> set[str]:
    """Return the names of the files in `directory` as key components. A directory that does not exist has none."""
    try:
        return {key_part(name) for name, is_directory in disk.entries(directory) if not is_directory}
    except NotADirectoryError:
        return set()
    except OSError as error:
        if error.errno in BAD_NAME_ERRNOS:  # they include ENOENT
            return set()
        raise


def unlink_unchanged(path: Path, before: os.stat_result) -> bool:
    """Delete a file unless it has changed since the `stat` result `before`. Return whether it was deleted.

    Does blocking I/O.
    """
    if not is_untouched(path, before):
        return False
    require_replaceable(path, before)
    require_no_writer(path)
    # The file is renamed before the last check, so that a program which saves it now does not lose its content.
    set_aside = path.with_name(random_partial_name(path.name))
    disk.replace(path, set_aside)
    if seems_unchanged(set_aside, before):
        disk.unlink(set_aside)
        return True
    # It was saved just before the rename, and goes back. If it has been saved again since, both files are kept.
    while not move_users_file(set_aside, path):
        path = path.with_name(conflict_name(path.name))
    return False
