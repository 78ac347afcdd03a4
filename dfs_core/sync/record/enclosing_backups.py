"""Let the backup of a directory know the versions that another command has stored from inside it.

After `sync ~/Pictures backup/Pictures`, or a `put` of one photo, the backup of `~` to `backup` has no entry for these
files. If the user deleted one before its next run, it would ask about a foreign file (`plan.foreign_files`).
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections import defaultdict
from collections.abc import AsyncIterator, Container, Iterator, Mapping
from pathlib import Path

from dfs_core.client.api.client import Client
from dfs_core.client.filename_key_mapping import key_part
from dfs_core.client.local_files.found_files import Found
from dfs_core.encoding.control_messages import FileStored
from dfs_core.errors import DfsError
from dfs_core.model.ids import to_nfc
from dfs_core.sync.state.sync_base import SyncBase, has_sync_base
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.watchers import FullStoreWatcher, StoreWatcher

Entries = Mapping[str, SyncBaseEntry]


@contextlib.asynccontextmanager
async def recording_single_files(
    client: Client, watcher: StoreWatcher, keys: Container[str]
) -> AsyncIterator[StoreWatcher]:
    """Yield a stand-in for `watcher` that passes the uploads of `keys` to `tell_enclosing_backups`."""
    single_files = _SingleFiles(watcher, keys)
    try:
        yield single_files
    finally:
        if single_files.copied:
            with contextlib.suppress(DfsError):  # the files are stored, and the backup merely asks
                await asyncio.to_thread(tell_enclosing_backups, (await client.status()).cluster, single_files.copied)


class _SingleFiles(FullStoreWatcher):
    def __init__(self, watcher: StoreWatcher, keys: Container[str]) -> None:
        super().__init__(watcher)
        self._keys = keys
        self.copied: dict[tuple[str, str], Entries] = {}

    def stored(self, found: Found, outcome: FileStored) -> None:
        if found.key in self._keys:
            self.copied[found.path, found.key] = {found.key: SyncBaseEntry.of(found.key, outcome.version, found.facts)}
        super().stored(found, outcome)


def tell_enclosing_backups(cluster: str, copied: Mapping[tuple[str, str], Entries]) -> None:
    """Record the entries of `copied`, which are grouped by the path and key of a file or directory that was copied.

    Does blocking I/O.
    """
    by_place: defaultdict[tuple[Path, str], dict[str, SyncBaseEntry]] = defaultdict(dict)
    for (path, key), entries in copied.items():
        for place in enclosing_places(Path(os.path.abspath(path)), key):  # noqa: PTH100 - without following symlinks
            by_place[place].update(entries)
    for place, entries in by_place.items():
        if entries and has_sync_base(cluster, *place):
            with contextlib.closing(SyncBase(cluster, *place, for_transfer=True)) as sync_base:
                sync_base.record_own_versions(entries)


def enclosing_places(path: Path, key: str) -> Iterator[tuple[Path, str]]:
    """Yield each directory above `path`, with the key prefix at which it would give `path` the key `key`."""
    for directory in path.parents:
        key, _, part = key.rpartition("/")
        if not key or to_nfc(part) != to_nfc(key_part(path.name)):
            return
        yield directory, key
        path = directory
