"""Find the disks that have no symlinks, and let withheld symlinks follow their directories (`plan.withheld_links`)."""

from __future__ import annotations

import asyncio
import contextlib
import errno
from collections.abc import Collection, Mapping, Sequence

from dfs_core.client.concurrent_work import PER_FILE_ERRORS
from dfs_core.client.filename_key_mapping import file_name, folders_above, is_below
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.partial_files import random_partial_name
from dfs_core.client.operations.conditional_removal import remove_if_current
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.observe.observation import Observation
from dfs_core.sync.plan.steps import HoldReason, Step, SyncAction

_NO_SYMLINKS = (errno.EPERM, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP)


def probe_symlinks(seen: Observation, steps: Sequence[Step]) -> set[str]:
    """Return the keys of the stored symlinks among `steps` whose disk has no symlinks. Does blocking I/O.

    Only the creation of a symlink shows that, so planning gets this result as an input. A sync that only uploads
    must not write into its source, so it assumes that exactly the disks without permissions have no symlinks.
    """
    by_device: dict[int, bool] = {}
    return {step.pair.key for step in steps if not _supports_symlinks(seen, step.pair.key, by_device)}


def _supports_symlinks(seen: Observation, key: str, by_device: dict[int, bool]) -> bool:
    root = disk.split(seen.folder)[0]
    path = root.joinpath(*map(file_name, seen.key_on_disk(key).removeprefix(f"{seen.root.key}/").split("/")))
    directory = next((one for one in path.parents if one.is_relative_to(root) and disk.is_dir(one)), None)
    if directory is None:
        return True
    probe, device = directory / random_partial_name(path.name), None
    try:
        device = disk.lstat(directory).st_dev
        if seen.options.policy.direction is Direction.UP:
            return device not in seen.without_modes
        if device not in by_device:
            disk.symlink("probe", probe)
            by_device[device] = True
            disk.unlink(probe)
    except OSError as error:
        if device is None or error.errno not in _NO_SYMLINKS:
            return True  # the download reports it
        by_device[device] = False
    return by_device[device]


async def follow_directories(run: Execution, steps: Sequence[Step], renamed: Mapping[str, str]) -> None:
    """Move or remove the withheld symlinks of the directories that this pass has renamed or removed in the cluster.

    Call this after `steps` were carried out. `renamed` has the new key prefix of each renamed directory. A symlink that
    was stored since the last sync is not removed.
    """
    absent = [step.pair.entry for step in steps if step.pair.entry and step.is_held_for(HoldReason.WITHHELD_LINK)]
    if not absent:
        return
    done = {step.pair.key for step in steps if step.action is SyncAction.REMOVE}.intersection(run.recorder.forgotten)
    emptied = {above for key in done for above in folders_above(key)}.union(renamed)
    folders = emptied.intersection(above for entry in absent for above in folders_above(entry.key))
    gone = await asyncio.to_thread(_missing_directories, run, folders)
    for entry in absent:
        parents = [above for above in folders_above(entry.key) if above in gone]
        old = next((above for above in parents if above in renamed), None)
        with contextlib.suppress(*PER_FILE_ERRORS):  # another machine has changed one of the keys
            if old is not None:
                key = renamed[old] + entry.key.removeprefix(old)
                await run.client.move(entry.key, key, entry.version, expects=0)
                run.report.done("rename", key, run.seen.disk_path(key), entry.size, entry.key)
            elif parents and entry.version <= run.seen.checkpoint.number:
                await remove_if_current(run.client, entry.key, entry.version)
                run.report.done("remove", entry.key, "", entry.size)


def _missing_directories(run: Execution, keys: Collection[str]) -> set[str]:
    """Return those of `keys` that are below the synced folder and have no directory. Does blocking I/O."""
    missing = {key for key in keys if is_below(key, run.seen.root.key) and not disk.is_dir(run.seen.disk_path(key))}
    run.check_root()
    return missing
