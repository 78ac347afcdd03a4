"""Point a synced folder at the new path of its directory, keeping its settings and its sync base.

Without the sync base, every file that was deleted or renamed on another machine in the meantime would come back. All
functions do blocking I/O.
"""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path

import msgspec

from dfs_core.client.filename_key_mapping import file_name, is_folder_key
from dfs_core.client.folders.state.sync_base import SyncBase
from dfs_core.client.folders.state.sync_base_rows import SyncBaseEntry
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.sync_service.config import FolderRequest, SyncedFolder, check_new
from dfs_core.disk import presence
from dfs_core.disk.mounts import mounts_of
from dfs_core.errors import FileUnusable, InvalidInput
from dfs_core.problems.advice import Explanation
from dfs_core.util.format import shell_word


def _compare(folder: SyncedFolder, path: Path) -> tuple[int, dict[str, SyncBaseEntry]]:
    """Return how many files of the folder's last sync are in the directory `path`, and the entries that are not."""
    present, missing = 0, {}
    sync_base = SyncBase(folder.cluster, Path(folder.path), folder.key)
    with contextlib.closing(sync_base), disk.confined_to(path), disk.batch():
        for key, row in sync_base.below(folder.key):
            parts = key.removeprefix(f"{folder.key}/").split("/")
            if not disk.lexists(path.joinpath(*map(file_name, parts[:-1] if is_folder_key(key) else parts))):
                missing[key] = row
            elif not is_folder_key(key):
                present += 1
    return present, missing


def moved_to(folders: Sequence[SyncedFolder], path: Path) -> SyncedFolder | None:
    """Return a synced folder whose directory is missing and most of whose files are in `path`, or None."""
    for folder in folders:
        if not presence.is_dir(Path(folder.path)):
            present, missing = _compare(folder, path)
            if present > sum(not is_folder_key(key) for key in missing):
                return folder
    return None


def move(folders: list[SyncedFolder], index: int, path: Path, *, is_certain: bool) -> None:
    """Give the folder at `index` the directory `path`. The caller must hold the lock of `edit_folders`.

    Unless the user has said that it is the same directory (`is_certain`), the files that it lacks are downloaded again
    instead of counting as deleted. Raises FileUnusable or InvalidInput if `path` cannot be the folder's directory.
    """
    old, path = folders[index], Path(os.path.abspath(path))  # noqa: PTH100 - without following symlinks
    if not presence.is_dir(path):
        raise FileUnusable(str(path), "is not a directory; move the directory there first, then repeat this command")
    check_new([one for one in folders if one is not old], str(path), old.key)
    before, after = Path(os.path.realpath(old.path)), Path(os.path.realpath(path))
    if before != after:
        present, missing = _compare(old, path)
        if not present and not all(map(is_folder_key, missing)):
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
            target.write({}, () if is_certain else missing)
    folders[index] = msgspec.structs.replace(old, path=str(path), wish=FolderRequest())
