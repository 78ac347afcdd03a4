"""Point a synced folder at the new path of its directory, keeping its settings and its sync base.

Without the sync base, every file that was deleted or renamed on another machine in the meantime would come back. But
the new directory may be an unfinished or older copy, so the sync base forgets what that lacks, which is then
downloaded. All functions do blocking I/O.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Sequence
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgspec

from dfs_core.client.filename_key_mapping import file_name, is_folder_key, parts_below
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import is_same_mtime
from dfs_core.client.tree import has_files
from dfs_core.disk import presence
from dfs_core.disk.mounts import mounts_of
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.problems.advice import Explanation
from dfs_core.sync.service.config import FolderRequest, SyncedFolder, check_new
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.util.format import shell_word


class _Comparison(NamedTuple):
    """What a directory has of the files of a folder's last sync. The lists have keys."""

    present: int
    missing: list[str]  # with the folder entries
    outdated: list[str]  # copies that are smaller or older than the synced file; as edits, they would replace it

    @property
    def missing_files(self) -> int:
        return sum(not is_folder_key(key) for key in self.missing)


def _compare(folder: SyncedFolder, path: Path) -> _Comparison:
    present, missing, outdated = 0, [], []
    sync_base = SyncBase(folder.cluster, Path(folder.path), folder.key)
    with contextlib.closing(sync_base), disk.confined_to(path), disk.batch():
        for key, row in chain(sync_base.pending_uploads(folder.key).items(), sync_base.below(folder.key)):
            try:
                facts = disk.lstat(path.joinpath(*map(file_name, parts_below(folder.key, key))))
            except (OSError, ValueError):
                missing.append(key)
                continue
            if not is_folder_key(key):
                present += 1
                if _is_outdated_copy(SyncBaseEntry.of(key, 0, facts), row):
                    outdated.append(key)
    return _Comparison(present, missing, outdated)


def _is_outdated_copy(now: SyncBaseEntry, synced: SyncBaseEntry) -> bool:
    is_older = now.mtime_ns < synced.mtime_ns and not is_same_mtime(now.mtime_ns, synced.mtime_ns)
    return stat.S_ISREG(now.mode) and now.inode != synced.inode and (is_older or now.size < synced.size)


def moved_to(folders: Sequence[SyncedFolder], path: Path) -> SyncedFolder | None:
    """Return a synced folder whose directory is missing and most of whose files are in `path`, or None."""
    for folder in folders:
        if not presence.is_dir(Path(folder.path)):
            found = _compare(folder, path)
            if found.present > found.missing_files:
                return folder
    return None


def move(folders: list[SyncedFolder], index: int, path: Path) -> None:
    """Give the folder at `index` the directory `path`. The caller must hold the lock of `edit_folders`.

    Raises FileUnusable or InvalidInput if `path` cannot be the folder's directory.
    """
    old, path = folders[index], Path(os.path.abspath(path))  # noqa: PTH100 - without following symlinks
    if not presence.is_dir(path):
        raise FileUnusable(str(path), "is not a directory; move the directory there first, then repeat this command")
    check_new([one for one in folders if one is not old], str(path), old.key)
    before, after = Path(os.path.realpath(old.path)), Path(os.path.realpath(path))
    if before != after:
        found = _compare(old, path)
        if not found.present and found.missing_files and has_files(path):
            problem = f"{path} has none of the files of {old.path}"
            advice = f"To sync it with {old.key}/ anyway, run 'dfs-core folder remove {shell_word(old.key)}' and add it"
            raise InvalidInput(Explanation(problem, advice, ". ", kind="remove_folder"))
        with (
            contextlib.closing(SyncBase(old.cluster, before, old.key)) as source,
            contextlib.closing(SyncBase(old.cluster, after, old.key)) as target,
        ):
            source.copy_to(target)  # not a rename, since the sync service may still be using it
            inner = {after / one.relative_to(before) for one in source.mounts() if before in one.parents}
            target.write_mounts(inner | {one.path for one in mounts_of(after) if after.is_relative_to(one.path)})
            target.write({}, [*found.missing, *found.outdated])
            target.begin_first_two_way_sync()  # an older copy also has files that were deleted since
    folders[index] = msgspec.structs.replace(old, path=str(path), wish=FolderRequest())
