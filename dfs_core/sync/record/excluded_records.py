"""Remember the directories that patterns may name, and their renames (see `excluded_paths`)."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from dfs_core.client.exclusions.excludes import MOVED_PREFIX
from dfs_core.client.filename_key_mapping import folder_key, is_folder_key
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.tree import Root
from dfs_core.sync.excluded_paths import describe, path_of
from dfs_core.sync.state.sync_base import SyncBase
from dfs_core.sync.state.sync_base_rows import ExcludedPath


def record_excluded(
    sync_base: SyncBase,
    root: Root,
    compared_keys: Collection[str],
    paths: Collection[str],
    folders: Iterable[str],
    origins: Mapping[str, str],
) -> None:
    """Record that `paths` are all that is excluded at or below `compared_keys`. Does blocking I/O.

    `folders` are the directories of `Walked.reached`, and `origins` are those of `KeptRules`.
    The record of a path that is gone stays for a while, because its new name may be found only by a later pass.
    """
    renamed = _record_origins(sync_base, root, paths, origins, is_whole=root.key in compared_keys)
    now = describe(root, paths)
    now |= {folder_key(key): record for key, record in describe(root, (*folders, *renamed)).items()}
    before: dict[str, ExcludedPath] = {}
    for key in compared_keys:
        before |= sync_base.excluded_paths(key)
    changes = {key: record for key, record in now.items() if before.get(key) != record}
    gone = before.keys() - now.keys()
    lifted = [key for key in gone if not is_folder_key(key) and sync_base.has(key, or_below=True)]
    changes |= {key: before[key]._replace(is_gone=True) for key in gone if not before[key].is_gone}
    if changes or lifted:
        sync_base.write_excluded_paths(changes, lifted)


def _record_origins(
    sync_base: SyncBase, root: Root, excluded: Iterable[str], changes: Mapping[str, str], *, is_whole: bool
) -> list[str]:
    """Update `SyncBase.origins`, and return the paths of these directories."""
    before = sync_base.origins()
    if not before and not any(changes.values()):
        return []
    # Once a kept copy has taken over, its deletion must lift the exclusion.
    saved = {path.partition(f"/{MOVED_PREFIX}")[0] for path in excluded}
    origins = {key: origin for key, origin in before.items() if path_of(root, key) not in saved}
    origins = {key: origin for key, origin in {**origins, **changes}.items() if origin}
    if is_whole:
        origins = {key: origin for key, origin in origins.items() if not disk.is_absent(path_of(root, key))}
    if origins != before:
        sync_base.write_origins(origins)
    return [path_of(root, key) for key in origins]
