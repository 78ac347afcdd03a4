"""Remember what is excluded, and the directories whose rules depend on their path (see `excluded_paths`)."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.folders.excluded_paths import describe
from dfs_core.client.folders.state_db import ExcludedPath, SyncBase
from dfs_core.client.folders.tree_diff import is_at_or_below
from dfs_core.client.tree import Root


def record_excluded(
    sync_base: SyncBase,
    root: Root,
    compared_keys: Iterable[str],
    paths: Iterable[str],
    folders: Iterable[str],
    unsaved: Collection[str],
) -> None:
    """Record that `paths` are all that is excluded at or below `compared_keys`. Does blocking I/O.

    `folders` are the directories of `Walked.reached`. Nothing is recorded in the directories `unsaved`, whose rules are
    in no kept copy yet, because a record at the new path would end the search for the old one.
    The record of a path that is gone stays for a while, because its new name may be found only by a later pass.
    """
    now, before = describe(root, paths), dict[str, ExcludedPath]()
    saved = (path for path in folders if not is_at_or_below(path, unsaved))
    now |= {folder_key(key): record for key, record in describe(root, saved).items()}
    for key in compared_keys:
        before |= sync_base.excluded_paths(key)
    changes = {key: record for key, record in now.items() if before.get(key) != record}
    gone = before.keys() - now.keys()
    lifted = [key for key in gone if not is_folder_key(key) and sync_base.has(key, or_below=True)]
    changes |= {key: before[key]._replace(is_gone=True) for key in gone if not before[key].is_gone}
    if changes or lifted:
        sync_base.write_excluded_paths(changes, lifted)
