"""Read-only views of the disk, the sync base and the cluster. Observing and planning have no other access to them."""

from __future__ import annotations

import contextlib
import io
import os
from collections.abc import Collection, Container, Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Protocol

from dfs_core.client.api.administration import all_readable
from dfs_core.client.api.client import Client, own_author
from dfs_core.client.api.version_notes import CONFIRMED_DELETIONS, find_given_up
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.connections.paged_listing import pages
from dfs_core.client.local_files import confined_disk
from dfs_core.client.operations.folder_transfer import numbers_of_copies
from dfs_core.client.operations.quota_lookup import quotas_by_folder
from dfs_core.client.operations.restore import removed_below
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import DfsError, KeyNotFound
from dfs_core.sync.batch_listing_and_hashing import stored_hash, stored_link_text, stored_links
from dfs_core.sync.content_comparison import with_hashes
from dfs_core.sync.state.sync_base import SyncBaseCursor
from dfs_core.sync.state.sync_base_rows import ExcludedPath, GuardRecord, JournalOwner, SyncBaseEntry


class DiskReader(Protocol):
    """The functions of `confined_disk` that change nothing. They do blocking I/O."""

    def confined_to(self, *roots: Path | str) -> AbstractContextManager[None]: ...
    def batch(self) -> AbstractContextManager[None]: ...
    def split(self, path: Path | str) -> tuple[Path, tuple[str, ...]]: ...
    def lstat(self, path: Path | str) -> os.stat_result: ...
    def file_type(self, path: Path | str) -> int: ...
    def lexists(self, path: Path | str) -> bool: ...
    def is_dir(self, path: Path | str) -> bool: ...
    def is_link(self, path: Path | str) -> bool: ...
    def listdir(self, path: Path | str) -> list[str]: ...
    def reader(self, path: Path | str) -> io.FileIO: ...


disk: DiskReader = confined_disk


class BaseReader(Protocol):
    """The methods of `SyncBase` that change nothing. They do blocking I/O."""

    @property
    def was_synced(self) -> bool: ...
    def is_own_version(self, entry: KeyEntry) -> bool: ...
    def begun_uploads(self) -> set[str]: ...
    def below(self, key: str) -> SyncBaseCursor: ...
    def has(self, key: str, *, or_below: bool = False) -> bool: ...
    def has_files_below(self, folder: str) -> bool: ...
    def pending_uploads(self, key: str) -> dict[str, SyncBaseEntry]: ...
    def guard_records(self) -> dict[str, GuardRecord]: ...
    def returned_keys(self) -> set[str]: ...
    def has_shared_files(self) -> bool: ...
    def newest_version(self) -> int: ...
    def copied_keys(self, keys: Collection[str]) -> set[str]: ...
    def has_more_visible_files(self, folder: str, count: int) -> bool: ...
    def is_first_sync(self) -> bool: ...
    def is_new_to_two_way_sync(self) -> bool: ...
    def journal_owner(self, key: str) -> JournalOwner | None: ...
    def keys_with_hash(self, prefix: str, content: str) -> list[str]: ...
    def mounts(self) -> set[Path]: ...
    def file_count(self, *, with_empty: bool = False, with_git: bool = True) -> int: ...
    def sizes(self, smallest: int) -> list[int]: ...
    def with_sizes(self, sizes: Collection[int]) -> dict[str, SyncBaseEntry]: ...
    def excluded_paths(self, key: str) -> dict[str, ExcludedPath]: ...
    def directory_identities(self, key: str) -> dict[str, str]: ...
    def origins(self) -> dict[str, str]: ...


class ClusterReader:
    """The requests about one synced key prefix that change nothing. Valid for one pass."""

    def __init__(self, client: Client, key: str) -> None:
        self._client, self._key = client, key
        self._all_readable: bool | None = None  # None until the cluster's health has been queried

    async def find(self, key: str) -> KeyEntry:
        """Return the current version of `key`, in any Unicode normal form. Raises KeyNotFound if it has none."""
        return (await self._client.find(key))[0]

    async def current(self, key: str) -> KeyEntry | None:
        """Return the current version of `key` with its attributes, or None if it has none."""
        try:
            return (await self._client.stat(key, holders=False)).entry
        except KeyNotFound:
            return None

    async def history(self, key: str, before: int = 0) -> list[KeyEntry]:
        """Return the first page of the versions and removals of `key` with their hashes, newest first."""
        try:
            return (await self._client.page_history(key, before, hashes=True)).entries
        except KeyNotFound:
            return []

    async def versions_of_size(self, key: str, size: int, after: int = 0) -> list[KeyEntry]:
        """Return all kept versions of `key` that have this size and a number above `after`, with their hashes."""
        rows = history_rows(self._client, key, first=after + 1, hashes=True)
        return [row async for row in rows if not row.removed and row.size == size]

    async def removed_keys(self, keys: Container[str] | None = None) -> set[str]:
        """Return the keys of the folder that were removed or renamed, or only those among `keys`."""
        removed = removed_below(self._client, self._key, renamed=True)
        return {entry.key async for entry in removed if keys is None or entry.key in keys}

    async def quota_folders(self) -> Collection[str]:
        return await quotas_by_folder(self._client)

    async def folders_with_own_copies(self) -> Collection[str]:
        return await numbers_of_copies(self._client)

    async def keys(self, prefix: str) -> list[KeyEntry]:
        """Return the first page of the files whose keys begin with `prefix`."""
        return (await self._client.page_keys(prefix)).entries

    async def all_keys(self, prefix: str) -> list[KeyEntry]:
        return [entry async for page in pages(self._client, prefix, hashes=True) for entry in page.entries]

    async def own_author(self) -> str:
        """Return the `KeyEntry.stored_by` of the versions that this sync stores."""
        return await own_author(self._client)

    async def uses_deltas(self) -> bool:
        return await self._client.uses_deltas()

    async def part(self, key: str, version: int, start: int, length: int) -> bytes:
        return await self._client.retrieve(key, version=version, start=start, end=start + length)

    async def has_prefix(self, prefix: str) -> bool:
        """Return whether any key, including that of a folder entry, begins with `prefix`."""
        page = await self._client.page_keys(prefix, limit=1, folders=True)
        return any(entry.key.startswith(prefix) for entry in page.entries)

    async def content(self, entry: KeyEntry, end: int = -1) -> bytes:
        return await self._client.retrieve(entry.key, version=entry.version, end=end)

    async def version_content(self, key: str, version: int) -> bytes:
        return await self._client.retrieve(key, version=version)

    async def link_texts(self, entries: Sequence[KeyEntry]) -> dict[str, str]:
        """Return the target paths of stored symlinks by key, except those that cannot be read."""
        fetched = await stored_links(self._client, entries)
        texts: dict[str, str] = {}

        async def read(entry: KeyEntry) -> None:
            with contextlib.suppress(*PER_FILE_ERRORS):
                texts[entry.key] = await stored_link_text(self._client, entry, fetched.get(entry.key))

        await run_concurrently(as_async(entries), read)
        return texts

    async def hash_of(self, entry: KeyEntry) -> str:
        return await stored_hash(self._client, entry)

    async def with_hashes(self, entries: Sequence[KeyEntry]) -> list[KeyEntry]:
        """Return these versions with their hashes. A hash that cannot be fetched stays empty."""
        return await with_hashes(self._client, f"{self._key}/", entries)

    async def has_unreadable_content(self) -> bool:
        """Return whether the cluster may be unable to read some of its versions."""
        if self._all_readable is None:
            self._all_readable = all_readable((await self._client.health()).report)
        return not self._all_readable

    async def is_readable(self, entry: KeyEntry) -> bool:
        """Return whether the content of a version can still be read. Even a listed version may have lost chunks."""
        if not await self.has_unreadable_content():
            return True
        # An operator that is limited to folders gets no `stat` of a version that has left them, but has its history.
        page = await self._client.page_history(entry.key, entry.version + 1, 1, copies=True)
        if counted := [row for row in page.entries if row.version == entry.version and row.copies >= 0]:
            return counted[0].copies > 0
        # A node of protocol 20 counts no copies in a history.
        return (await self._client.stat(entry.key, entry.version)).entry.copies != 0

    async def given_up_keys(self, files: Mapping[str, SyncBaseEntry]) -> set[str]:
        """Return the keys among `files` whose synced version was given up. Raises DfsError if that is unknown."""
        return await find_given_up(self._client, {key: (base.version, base.hash) for key, base in files.items()})

    async def confirmed_deletions(self, versions: Mapping[str, int]) -> set[str]:
        """Return the keys among `versions` whose deletion was confirmed on another machine."""
        return await CONFIRMED_DELETIONS.find(self._client, versions)

    async def first_removal_ms(self, keys: set[str]) -> int:
        """Return the time at which the first of `keys` was removed, or 0 if that is unknown."""
        first_ms = 0
        with contextlib.suppress(DfsError):
            async for entry in removed_below(self._client, self._key, renamed=True):
                if entry.key in keys:
                    first_ms = min(first_ms or entry.stored_ms, entry.stored_ms)
        return first_ms
