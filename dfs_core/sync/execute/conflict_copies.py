"""Rename a file that is in the way of a download, so that both are kept."""

from __future__ import annotations

import asyncio
import contextlib
import stat
from collections.abc import Collection, Container, Sequence
from functools import cache, partial
from pathlib import Path

from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import folders_above, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.conflict_names import conflict_name, rename_to_conflict_copy
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.safe_renames import move_users_file
from dfs_core.client.local_files.substitute_names import substitute_name
from dfs_core.client.tree import Problem, Walked, is_folder, stat_path
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.limits import METADATA_OPS_IN_FLIGHT
from dfs_core.sync.comparison_policy import SymlinkPolicy
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.execute.leftover_files import move_leftover_aside
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.plan.steps import DOWNLOADS, HoldReason, Step, SyncAction
from dfs_core.sync.plan.transfer_modes import with_upload_mode
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry


async def set_conflicts_aside(run: Execution, steps: list[Step], withheld_links: Container[str]) -> list[Step]:
    """Carry out the first half of each CONFLICT, and return `steps` with the transfers that remain of them."""
    remaining = []
    for step in steps:
        key, found, entry = step.pair
        if step.action is not SyncAction.CONFLICT or found is None or step.is_folder:
            remaining.append(step)
            continue
        with run.report.per_file_errors(found.path):
            copy = await make_conflict_copy(run, step.pair, found, step.base)
            remaining += [copy] if copy is not None and run.seen.is_two_way else []
            if key in withheld_links or entry is None:
                run.recorder.forget(key)
            else:
                remaining.append(Step(Pair(key, None, entry), SyncAction.RETRIEVE))
    return remaining


async def make_conflict_copy(
    run: Execution, pair: Pair, found: Found, base: SyncBaseEntry | None = None
) -> Step | None:
    """Rename a local file to a conflict copy, and return the step that uploads the copy.

    `base` gives the copy its mode. Returns None if the copy cannot be examined.
    """
    path = Path(found.path)
    copy = await asyncio.to_thread(rename_to_conflict_copy, path)
    run.report.done("conflict", pair.key, found.path, found.facts.st_size, str(copy))
    key = f"{pair.key.rpartition('/')[0]}/{key_part(copy.name)}"
    keep_links = run.seen.options.policy.links is SymlinkPolicy.KEEP or stat.S_ISLNK(found.facts.st_mode)
    item = await asyncio.to_thread(stat_path, str(copy), key, Walked(keep_links))
    upload = Step(Pair(key, item, None), SyncAction.STORE, base) if isinstance(item, Found) else None
    return upload and with_upload_mode(run.seen, upload)


async def resolve_name_clashes(run: Execution, steps: list[Step], planned: Sequence[Step]) -> list[Step]:
    """Resolve name clashes between a file on one side and a directory on the other by renaming the file.

    A directory that holds only excluded files is renamed instead. `planned` are the `basic_steps` of the whole plan.
    Returns the updated steps.
    """
    wanted = {above for step in steps if step.action in DOWNLOADS for above in folders_above(step.pair.key)}
    if not wanted:
        return steps
    # A file that is held for another reason may be excluded, and must not be uploaded as a conflict copy.
    delays = (HoldReason.CONFIRMATION, HoldReason.CHANGING)
    local_only = {
        one.pair.key: one for one in steps if not one.pair.entry and (not one.hold or one.is_held_for(*delays))
    }
    copies, renamed = list[Step](), set[str]()
    for path, key in await asyncio.to_thread(_files_among, run, wanted - {run.seen.root.key}):
        local_step = local_only.get(key)
        with run.report.per_file_errors(str(path)):
            if (
                local_step is None or local_step.pair.found is None
            ):  # the cluster has both: use the name `retrieve -r` would
                await asyncio.to_thread(move_users_file, path, path.with_name(substitute_name(path.name)))
            elif (
                copy := await make_conflict_copy(run, local_step.pair, local_step.pair.found)
            ) is not None and run.seen.is_two_way:
                copies.append(copy)
            renamed.update([key] if local_step is not None else [])
            run.report.retry()  # the next comparison finds the file under its new name
    if run.seen.is_two_way:
        leaving = _folders_awaiting_deletion(run, steps, planned)
        others = [step for step in steps if step.pair.key not in leaving]
        clashing = await asyncio.to_thread(_downloads_onto_directories, run, others)
        await run_concurrently(as_async(clashing), partial(_rename_clashing_key, run, renamed), METADATA_OPS_IN_FLIGHT)
    return [*(step for step in steps if step.pair.key not in renamed), *copies]


def _folders_awaiting_deletion(run: Execution, steps: Sequence[Step], planned: Sequence[Step]) -> set[str]:
    """Return the directories in which a deletion must wait, as for an open database, and nothing is to be uploaded.

    Such a directory is in no conflict with a stored file of its name. The file has a substitute name until it is gone.
    """
    waiting = {step.pair.key for step in planned if step.intended is SyncAction.DELETE and not step.is_folder}
    folders = {above for key in waiting.difference(run.recorder.forgotten) for above in folders_above(key)}
    uploads = (step.pair.key for step in steps if folders and step.action is SyncAction.STORE)
    return folders.difference(above for key in uploads for above in folders_above(key))


@disk.batch()
def _downloads_onto_directories(run: Execution, steps: Sequence[Step]) -> list[tuple[KeyEntry, Path]]:
    """Return the stored files whose name a new local directory has taken, each with its path. Does blocking I/O."""
    clashing = []
    has_directory = cache(lambda folder: disk.lexists(run.seen.directory_path(folder)))
    for step in steps:
        key, found, entry = step.pair
        if step.action in DOWNLOADS and found is None and entry is not None and not step.is_folder:
            if not has_directory(key.rpartition("/")[0]):
                continue
            path = run.seen.folder / key.removeprefix(f"{run.seen.root.key}/")
            if is_folder(path) and not run.seen.overlap.has_keys_below(key):
                clashing.append((entry, path))
    return clashing


async def _rename_clashing_key(run: Execution, renamed: set[str], clash: tuple[KeyEntry, Path]) -> None:
    """Move a stored file to a conflict name in the cluster, because a new local directory has taken its name."""
    entry, path = clash
    key = entry.key
    with contextlib.suppress(OSError):  # the file then gives way, as for any other directory
        if await move_leftover_aside(run, path):
            return
    copy = path.with_name(conflict_name(path.name))
    renamed.add(key)
    try:
        await run.client.move(key, f"{key.rpartition('/')[0]}/{key_part(copy.name)}", entry.version)
    except PER_FILE_ERRORS as error:
        run.report.failed(Problem(str(path), error))
        return
    run.recorder.forget(key)
    run.report.done("conflict", key, str(path), entry.size, str(copy))
    run.report.retry()


def _files_among(run: Execution, keys: Collection[str]) -> list[tuple[Path, str]]:
    """Find the folders among `keys` whose name is taken on disk by a file. Return the path and key of each."""
    found = []
    for key in sorted(keys):
        with contextlib.suppress(OSError):
            path = Path(run.seen.directory_path(key))
            if not stat.S_ISDIR(disk.lstat(path).st_mode):
                found.append((path, key))
    return found
