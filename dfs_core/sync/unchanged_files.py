"""Find the files that a repeated `get -r` can leave as they are, many at a time.

By the rule of `change_detection`, a file is read unless the sync base has its ctime and inode. Any file that is not
plainly the stored version is left to the download of a single file, which decides what happens to it.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import stat
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from pathlib import Path

from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files.found_files import Found
from dfs_core.client.local_files.sqlite_files import has_database_size, live_journals
from dfs_core.client.transfers.download_target import has_content, shows_metadata
from dfs_core.disk.mounts import devices_without_ctime
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.sync.change_detection import UNKNOWN_NS
from dfs_core.sync.content_comparison import recorded_hash
from dfs_core.sync.merge_join import Pair
from dfs_core.sync.record.base_entries import read_entry
from dfs_core.sync.state.sync_base import SyncBase, has_sync_base
from dfs_core.sync.state.sync_base_rows import SyncBaseEntry

LocalFile = tuple[KeyEntry, Path]  # a stored version with its hash, and the existing file in its place


class UnchangedFiles:
    """Compares the files of the directory `folder` with their stored versions. Does blocking I/O."""

    def __init__(self, cluster: str, folder: Path, prefix: str) -> None:
        """Without the id of the `cluster`, there is no sync base, and all files are read."""
        self._without_ctime = devices_without_ctime(folder)
        has_base = cluster and has_sync_base(cluster, folder, prefix)
        self._sync_base = SyncBase(cluster, folder, prefix, for_transfer=True) if has_base else None

    def among(self, files: Sequence[LocalFile]) -> list[LocalFile]:
        """Return the `files` that have the content, the permissions and the mtime of their versions."""
        sync_base, began_ns = self._sync_base, time.time_ns()
        rows = sync_base.entries([entry.key for entry, _ in files]) if sync_base else {}
        unchanged: list[LocalFile] = []
        settled: dict[str, SyncBaseEntry] = {}
        for entry, path, found in _with_same_attributes(files):
            row, has_ctime = rows.get(entry.key), found.facts.st_dev not in self._without_ctime
            if has_ctime and recorded_hash(Pair(entry.key, found, entry), row) == entry.hash:
                unchanged.append((entry, path))
            elif has_content(path, entry):
                unchanged.append((entry, path))
                now = read_entry(found, entry, began_ns)
                if row and (row.version, row.hash) == (now.version, now.hash) and now.ctime_ns != UNKNOWN_NS:
                    settled[entry.key] = now
        if settled and sync_base and sync_base.is_unused:  # a sync renews its own entries, and may need the old ones
            sync_base.renew(settled)
        return unchanged

    def close(self) -> None:
        if self._sync_base:
            self._sync_base.close()


def _with_same_attributes(files: Sequence[LocalFile]) -> Iterator[tuple[KeyEntry, Path, Found]]:
    for entry, path in files:
        with contextlib.suppress(OSError):
            facts = disk.lstat(path)
            if entry.hash and _has_attributes(facts, entry) and not _has_journals(path, facts):
                yield entry, path, Found(str(path), entry.key, facts)


def _has_attributes(facts: os.stat_result, entry: KeyEntry) -> bool:
    return stat.S_ISREG(facts.st_mode) and facts.st_size == entry.size and shows_metadata(facts, entry)


def _has_journals(path: Path, facts: os.stat_result) -> bool:
    """Return whether the file may be a database whose content has changed in a journal alone."""
    return has_database_size(facts.st_size) and bool(live_journals(path))


@contextlib.asynccontextmanager
async def unchanged_files(cluster: str, folder: Path, prefix: str) -> AsyncIterator[UnchangedFiles]:
    unchanged = await asyncio.to_thread(UnchangedFiles, cluster, folder, prefix)
    try:
        yield unchanged
    finally:
        await asyncio.to_thread(unchanged.close)
