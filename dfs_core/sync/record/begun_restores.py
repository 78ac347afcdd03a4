"""Keep a sync from taking the files that an unfinished download has not restored for deleted ones.

A download into a synced directory records a begun change for each file that the sync base has and the disk lacks. The
next sync forgets those that are still absent (`begun_changes`). The entries themselves must stay: without its entry, a
restored file would look new, and undo a later deletion or purge.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from pathlib import Path

from dfs_core.client.filename_key_mapping import file_name, parts_below
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.tree import path_below
from dfs_core.errors import InvalidInput
from dfs_core.sync.name_mapping import name_on_disk
from dfs_core.sync.record.enclosing_backups import enclosing_places
from dfs_core.sync.state.sync_base import SyncBase, common_prefixes, has_sync_base
from dfs_core.sync.state.sync_base_rows import BegunChange, ChangeKind
from dfs_core.util.shield import finish_future

Place = tuple[Path, str]  # a local path and its key, or "" for all keys


@contextlib.asynccontextmanager
async def restoring(cluster: str, targets: Sequence[Place]) -> AsyncIterator[None]:
    """Cover the download of the files and folders `targets`, for the syncs at, above and below them."""
    with disk.unconfined():  # a sync may follow symlinks, and its directory may be above the download's
        begun = await asyncio.to_thread(_begin, cluster, targets)
    try:
        yield
    finally:
        if begun:
            with disk.unconfined():
                await finish_future(asyncio.to_thread(_end, cluster, begun))


def begun_restore(prefix: str, key: str) -> BegunChange:
    """Return the record for a missing file or directory that is to be downloaded, whose hash is not known yet."""
    return BegunChange(ChangeKind.DOWNLOAD, _relative_path(prefix, key))


def missing_keys(sync_base: SyncBase, place: Place, key: str) -> list[str]:
    """Return the keys at or below `key` whose files have left the directory of `sync_base`. Does blocking I/O."""
    return [each for each, row in sync_base.below(key) if not row.was_refused and _is_absent(place, each)]


def _begin(cluster: str, targets: Sequence[Place]) -> dict[Place, list[str]]:
    """Record the missing files of `targets`, and return their keys by synced directory."""
    begun = {}
    for place, keys in _places(targets).items():
        if has_sync_base(cluster, *place):
            with contextlib.closing(SyncBase(cluster, *place, for_transfer=True)) as sync_base:
                if sync_base.was_synced:
                    begun[place] = [each for key in keys for each in missing_keys(sync_base, place, key)]
                    sync_base.begin_changes({key: begun_restore(place[1], key) for key in begun[place]})
    return {place: keys for place, keys in begun.items() if keys}


def _end(cluster: str, begun: Mapping[Place, Iterable[str]]) -> None:
    """Clear the records of the files that have arrived, so that the user can delete or rename them."""
    for place, keys in begun.items():
        with contextlib.closing(SyncBase(cluster, *place, for_transfer=True)) as sync_base:
            sync_base.end_changes([key for key in keys if not _is_absent(place, key)])


def _places(targets: Sequence[Place]) -> dict[Place, set[str]]:
    """Return the places that may have a sync base, each with the keys that `targets` restore there."""
    places = defaultdict(set)
    samples = set(common_prefixes())
    for path, key in targets:
        own = Path(os.path.abspath(path)), key  # noqa: PTH100 - without following symlinks
        for place in (own, *enclosing_places(*own)):
            places[place].add(key)
        for place in _inner_places(*own, samples):
            places[place].add(place[1])
    return places


def _inner_places(directory: Path, prefix: str, samples: Iterable[str]) -> Iterator[Place]:
    """Yield the folders below `prefix` that are named in one of `samples`, the beginnings of keys."""
    below = f"{prefix}/" if prefix else ""
    for key in samples:
        while (key := key.rpartition("/")[0]) and key.startswith(below):
            with contextlib.suppress(InvalidInput):  # a download restores nothing behind a symlink
                yield path_below(directory, prefix, key), key


def _is_absent(place: Place, key: str) -> bool:
    path, prefix = place
    if not disk.is_absent(path / _relative_path(prefix, key)):
        return False
    for part in parts_below(prefix, key):  # the disk may have it under a substitute name, or in another Unicode form
        path /= name_on_disk(str(path), part, or_file=True)
    return disk.is_absent(path)


def _relative_path(prefix: str, key: str) -> str:
    return "/".join(map(file_name, parts_below(prefix, key)))
