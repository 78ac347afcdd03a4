"""Leave a sync base after `store -r`, `retrieve -r` or a transfer in the dashboard.

A later sync of the same directory and key prefix then knows which side has changed a file since. The entries are not
marked as shared, so they never cause a removal, and they replace only entries of earlier versions, so a sync of the
directory may run at the same time. Of the sync bases that no sync has used, only the most recent ones are kept.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from dfs_core.client.api.client import Client
from dfs_core.client.filename_key_mapping import FOLDER_PART, is_folder_key, key_part
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.tree import Problem
from dfs_core.encoding.control_messages import FileStored, KeyEntry
from dfs_core.errors import FileThere
from dfs_core.model.ids import to_nfc
from dfs_core.sync.observe.directory_modes import created_directories
from dfs_core.sync.record.base_entries import downloaded_entry, read_entry, uploaded_version
from dfs_core.sync.record.begun_restores import missing_keys
from dfs_core.sync.record.enclosing_backups import tell_enclosing_backups
from dfs_core.sync.record.sync_checkpoint import advance_checkpoint
from dfs_core.sync.state.sync_base import SyncBase, delete_unused_bases
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry
from dfs_core.sync.watchers import FullRetrieveWatcher, FullStoreWatcher, RetrieveWatcher, StoreWatcher

if TYPE_CHECKING:
    from dfs_core.client.transfers.download import Retrieved

UNUSED_BASES_MAX = 64
SPARE_ENTRIES_MAX = 10_000  # an unused base is searched for deleted files once it has this many more than a transfer
BATCH_FILES = 2000


@contextlib.asynccontextmanager
async def recording_uploads(
    client: Client, watcher: StoreWatcher, directories: Sequence[str]
) -> AsyncIterator[StoreWatcher]:
    """Yield a stand-in for `watcher` that records the files in `directories`."""
    cluster = (await client.status()).cluster
    async with _recording(client, cluster, directories[:UNUSED_BASES_MAX]) as recorder:
        yield _UploadWatcher(watcher, recorder)


@contextlib.asynccontextmanager
async def recording_downloads(
    client: Client, cluster: str, watcher: RetrieveWatcher, directory: Path, prefix: str, *, skips_unread: bool
) -> AsyncIterator[RetrieveWatcher]:
    """Yield a stand-in for `watcher` that records the files that are downloaded from `prefix` into `directory`.

    `skips_unread` says that the download skips existing files without reading them.
    """
    async with _recording(client, cluster, [str(directory)], prefix) as recorder:
        yield _DownloadWatcher(watcher, recorder, skips_unread=skips_unread)


@contextlib.asynccontextmanager
async def _recording(
    client: Client, cluster: str, directories: Sequence[str], prefix: str = ""
) -> AsyncIterator[_Recorder]:
    recorder = _Recorder(cluster, directories, prefix)
    try:
        yield recorder
    finally:
        await recorder.finish()
    for base_id in recorder.new_bases:
        await advance_checkpoint(client, base_id)


class _UploadWatcher(FullStoreWatcher):
    def __init__(self, watcher: StoreWatcher, recorder: _Recorder) -> None:
        super().__init__(watcher)
        self._recorder = recorder

    def stored(self, found: Found, outcome: FileStored) -> None:
        self._recorder.add_read(found, uploaded_version(found, outcome))
        super().stored(found, outcome)

    def stored_folder(self, found: Found, outcome: FileStored) -> None:
        self._recorder.add_read(found, uploaded_version(found, outcome))
        super().stored_folder(found, outcome)

    def unchanged(self, found: Found, entry: KeyEntry) -> None:
        self._recorder.add_read(found, entry)
        super().unchanged(found, entry)

    async def catch_up(self) -> None:
        await self._recorder.catch_up()


class _DownloadWatcher(FullRetrieveWatcher):
    def __init__(self, watcher: RetrieveWatcher, recorder: _Recorder, *, skips_unread: bool) -> None:
        super().__init__(watcher)
        self._recorder = recorder
        self._skips_unread = skips_unread

    def retrieved(self, outcome: Retrieved) -> None:
        is_stored_content = not (outcome.skipped and self._skips_unread)
        if is_stored_content:
            self._recorder.add_downloaded(outcome)
        super().retrieved(outcome)

    def failed(self, problem: Problem) -> None:
        if not isinstance(problem.error, FileThere):
            self._recorder.add_refused(problem.name)
        super().failed(problem)

    async def catch_up(self) -> None:
        await self._recorder.catch_up()


class _Batch:
    """The files of one directory and key prefix that are not saved yet."""

    def __init__(self) -> None:
        self.read: list[tuple[Found, KeyEntry]] = []
        self.downloaded: list[tuple[Retrieved, int]] = []  # with the time at which each was complete
        self.refused: list[str] = []

    def entries(self, sync_base: SyncBase, prefix: str, began_ns: int) -> dict[str, SyncBaseEntry]:
        """Return the entries to add to `sync_base`, for a transfer that began at `began_ns`. Does blocking I/O."""
        # A repeated transfer finds most files recorded.
        skipped = [one.entry.key for one, _ in self.downloaded if one.skipped]
        known = sync_base.versions([entry.key for _, entry in self.read] + skipped)
        downloaded = [
            (one.entry, one.path, complete_ns)
            for one, complete_ns in self.downloaded
            if known.get(one.entry.key) != one.entry.version
        ]
        rows = created_directories(sync_base, prefix, ((entry.key, path) for entry, path, _ in downloaded))
        rows |= dict.fromkeys(self.refused, SyncBaseEntry.of_refused())
        for found, entry in self.read:
            if known.get(entry.key) != entry.version:
                rows[entry.key] = read_entry(found, entry, began_ns)
        with disk.batch():
            for entry, path, complete_ns in downloaded:
                with contextlib.suppress(OSError):
                    row = downloaded_entry(entry, path)
                    # A program may have edited the file since, and kept its size and mtime.
                    rows[entry.key] = row.without_ctime() if row.ctime_ns > complete_ns else row
        return rows


class _Recorder:
    """Saves the files of a transfer in batches, in a thread. Only a download has a `prefix`."""

    def __init__(self, cluster: str, directories: Sequence[str], prefix: str) -> None:
        self._cluster = cluster
        self._prefix = prefix
        self._directories = [(path, f"{path.rstrip('/')}/") for path in directories]
        self._began_ns = time.time_ns()
        self._batches: dict[tuple[str, str], _Batch] = {}
        self._counts: dict[tuple[str, str], int] = {}
        self.new_bases: list[bytes] = []  # the ids of the sync bases that have only entries from this transfer
        self._saving: asyncio.Task[None] | None = None
        self._waiting = 0  # the number of files in `_batches`

    def add_downloaded(self, outcome: Retrieved) -> None:
        if (batch := self._batch_of(str(outcome.path), outcome.entry.key)) is not None:
            batch.downloaded.append((outcome, time.time_ns()))

    def add_refused(self, key: str) -> None:
        if key.startswith(f"{self._prefix}/"):
            self._count(self._directories[0][0], self._prefix).refused.append(key)

    def add_read(self, found: Found, entry: KeyEntry) -> None:
        path = f"{found.path.rstrip('/')}/{FOLDER_PART}" if is_folder_key(entry.key) else found.path
        if (batch := self._batch_of(path, entry.key)) is not None:
            batch.read.append((found, entry))

    def _batch_of(self, path: str, key: str) -> _Batch | None:
        """Return the batch for a file, or None if it is in none of the directories or its key has another name."""
        name, part = path.rpartition("/")[2], key.rpartition("/")[2]
        if name != part and to_nfc(key_part(name)) != to_nfc(part):
            return None
        for directory, start in self._directories:
            if path.startswith(start) or (self._prefix and directory == "."):  # a `Path` drops the leading "./"
                depth = path.removeprefix(start).count("/") + 1
                return self._count(directory, key.rsplit("/", depth)[0]) if key.count("/") >= depth else None
        return None

    def _count(self, directory: str, prefix: str) -> _Batch:
        """Count one more file of this directory and key prefix, and return the batch to add it to."""
        name = directory, prefix
        if self._waiting >= BATCH_FILES and (self._saving is None or self._saving.done()):
            batches, self._batches, self._waiting = self._batches, {}, 0
            self._saving = asyncio.create_task(asyncio.to_thread(self._save, batches))
        self._counts[name] = self._counts.get(name, 0) + 1
        self._waiting += 1
        if name not in self._batches:
            self._batches[name] = _Batch()
        return self._batches[name]

    async def catch_up(self) -> None:
        """Wait for the running save if the next batch is full, since unchanged files can outrun the saves."""
        if self._waiting >= BATCH_FILES and self._saving is not None:
            await asyncio.wait([self._saving])

    async def finish(self) -> None:
        """Save the remaining files, and delete the sync bases and entries that are no longer useful."""
        if self._saving is not None:
            await self._saving
        await asyncio.to_thread(
            self._save, {name: self._batches.get(name, _Batch()) for name in self._counts}, last=True
        )

    def _save(self, batches: dict[tuple[str, str], _Batch], *, last: bool = False) -> None:
        for (directory, prefix), batch in batches.items():
            sync_base = SyncBase(self._cluster, Path(directory), prefix, for_transfer=True)
            with contextlib.closing(sync_base), disk.confined_to(directory):
                if not sync_base.has(prefix, or_below=True):
                    self.new_bases.append(sync_base.base_id())
                entries = batch.entries(sync_base, prefix, self._began_ns)
                sync_base.add(entries)
                tell_enclosing_backups(self._cluster, {(directory, prefix): entries})
                entries_max = self._counts[directory, prefix] + SPARE_ENTRIES_MAX
                if last and sync_base.is_unused and sync_base.entry_count() > entries_max:
                    sync_base.write({}, missing_keys(sync_base, (Path(directory), prefix), prefix))
        if last and batches:
            delete_unused_bases(keep=UNUSED_BASES_MAX)
