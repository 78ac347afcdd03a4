"""Give a file with a substitute name its real name once that is free.

The cluster can have both `a` and `a/b`, if only for a moment while a user replaces the directory with a file. The file
then gets a substitute name on disk (`local_files.substitute_names`), which must not outlast the directory.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from pathlib import Path

from dfs_core.client.filename_key_mapping import file_name, folders_above
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.safe_renames import move_users_file
from dfs_core.client.local_files.sqlite_files import require_replaceable
from dfs_core.client.local_files.substitute_names import SupportedNames, substitute_name
from dfs_core.errors import FileUnusable
from dfs_core.sync.comparison_policy import Direction
from dfs_core.sync.execute.execution import Execution
from dfs_core.sync.execute.leftover_files import move_leftover_aside
from dfs_core.sync.plan.steps import Step, SyncAction


async def restore_real_names(run: Execution, planned: Sequence[Step], downloaded: Mapping[str, Path]) -> None:
    """Rename the files whose real names are free. Call this after the steps in `planned` were carried out.

    `downloaded` has the paths, by key, of the files that this pass has written under another name.
    """
    if run.seen.options.policy.direction is Direction.UP or run.seen.summary.stale:
        return
    paths = {key: Path(run.seen.disk_path(key)) for key in run.seen.remapped_files()} | dict(downloaded)
    paths = {key: path for key, path in paths.items() if path.name == substitute_name(_real_path(key, path).name)}
    if not paths:
        return
    changed = {step.pair.key for step in planned if step.intended not in (SyncAction.AGREE, SyncAction.NONE)}
    changed_folders = {above for key in changed for above in folders_above(key)}
    for key, path in paths.items():
        real = _real_path(key, path)
        # The file keeps working under its substitute name, so a failure is not reported. The next pass tries again.
        with contextlib.suppress(OSError, FileUnusable):
            if not await _make_free(run, key, real, was_directory=key in changed_folders):
                continue
            if key in changed:  # a transfer beside this pass may still use the path
                run.report.retry()
            elif (size := await asyncio.to_thread(_rename, path, real)) is not None:
                run.report.done("rename", key, real, size, path)


def _real_path(key: str, path: Path) -> Path:
    return path.with_name(file_name(key.rpartition("/")[2]))


async def _make_free(run: Execution, key: str, real: Path, *, was_directory: bool) -> bool:
    """Return whether the file `key` can have the path `real`. A directory of excluded files is moved out of the way.

    `was_directory` says whether this pass had steps below `key`. Otherwise the comparison is still valid, and a name
    that the disk may have rejected is not tried again.
    """
    if not was_directory and run.seen.overlap.has_keys_below(key):
        return False
    is_directory = await asyncio.to_thread(disk.is_dir, real)
    if not is_directory and not await asyncio.to_thread(SupportedNames().is_free, real, probes=was_directory):
        return False
    if await run.seen.cluster.has_prefix(f"{key}/"):
        return False
    return not is_directory or (run.seen.is_two_way and await move_leftover_aside(run, real))


def _rename(path: Path, real: Path) -> int | None:
    """Rename a file and return its size. Returns None if the name is taken. Does blocking I/O."""
    file_stat = disk.lstat(path)
    require_replaceable(path, file_stat)
    return file_stat.st_size if move_users_file(path, real) else None
