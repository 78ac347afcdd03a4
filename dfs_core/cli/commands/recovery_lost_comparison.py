"""Find out what the running cluster still has of each file of a snapshot, for `recovery files --lost`.

A file is lost if no readable version of it has the snapshot's content, under its old name or a later one. Snapshot and
cluster are compared one page at a time, so memory does not grow with the number of files. Listings settle the files
that are unchanged, or that `restore --at` would bring back; only the others cost requests of their own.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from datetime import datetime
from enum import Enum, auto
from typing import NamedTuple

from dfs_core.cli.commands.recovery_comparison import pages_of
from dfs_core.client import Client, KeyEntry
from dfs_core.client.connections.paged_history import history_rows
from dfs_core.client.filename_key_mapping import folder_key, folders_above, is_folder_key
from dfs_core.client.operations.execution import current_entry, gather_each
from dfs_core.client.tree import FOLDER_MODE
from dfs_core.errors import NotFound


class Fate(Enum):
    """What has become of the content that a file had in the snapshot."""

    UNCHANGED = auto()
    AT_THAT_TIME = auto()  # the history has it at the snapshot's time, where `restore --at` finds it
    IN_OTHER_VERSION = auto()  # the history has it, but only a version number selects it
    NAME_FREE = auto()  # lost; storing it replaces nothing, or only an unreadable version with the same content
    NAME_TAKEN = auto()  # lost; a file or a folder of the cluster is in the way


class ComparedFile(NamedTuple):
    """An `entry` of the snapshot. With IN_OTHER_VERSION, `version` is the cluster's version that has its content."""

    entry: KeyEntry
    fate: Fate
    version: KeyEntry | None = None


class _ListingCursor:
    """Looks up ascending keys in a listing of the cluster, now or at the time `at`, and holds one page of it."""

    def __init__(self, cluster: Client, prefix: str, at: datetime | None = None) -> None:
        self._cluster, self._prefix, self._at = cluster, prefix, at
        self._entries: dict[str, KeyEntry] = {}
        self._last_key = ""
        self._is_last_page = False

    async def find(self, key: str, previous_key: str) -> KeyEntry | None:
        """Return the entry of `key`, or None if it is not listed. The keys up to `previous_key` may be skipped."""
        while key > self._last_key and not self._is_last_page:
            after = max(self._last_key, previous_key)
            page = await self._cluster.page_keys(
                self._prefix, after, copies=True, folders=True, hashes=True, at=self._at
            )
            self._entries = {entry.key: entry for entry in page.entries}
            self._last_key = page.after
            self._is_last_page = not page.after
        return self._entries.get(key)


class LostFileSearch:
    """Compares the files that the client `snapshot` reads with those of `cluster`. Use it within `confirmed_reads`."""

    def __init__(self, snapshot: Client, cluster: Client) -> None:
        self._snapshot, self._cluster = snapshot, cluster

    async def compare(self, path: str, at: datetime) -> AsyncIterator[list[ComparedFile]]:
        """Yield the file or folder `path` ("" for all) in pages. `at` is the time at which the snapshot was taken.

        Of the folder entries, only the lost ones are included. Raises KeyNotFound if the snapshot lacks `path`.
        """
        present = _ListingCursor(self._cluster, path)
        past = _ListingCursor(self._cluster, path, at)
        previous_key = ""
        async for entries in pages_of(self._snapshot, path, hashes=True):
            compared: list[ComparedFile] = []
            unsettled: list[KeyEntry] = []
            for entry in entries:
                if _has_readable_content(await present.find(entry.key, previous_key), entry):
                    compared.append(ComparedFile(entry, Fate.UNCHANGED))
                elif _has_readable_content(await past.find(entry.key, previous_key), entry):
                    compared.append(ComparedFile(entry, Fate.AT_THAT_TIME))
                else:
                    unsettled.append(entry)
                previous_key = entry.key
            compared += await self._examine_all(unsettled)
            yield [file for file in compared if file.fate is Fate.NAME_FREE or not is_folder_key(file.entry.key)]

    async def lost_among(self, keys: Sequence[str]) -> list[str]:
        """Return those of the snapshot's files `keys` that the cluster has lost."""

        async def is_lost(key: str) -> bool:
            entry = (await self._snapshot.page_history(key, limit=1, hashes=True)).entries[0]
            return await self._readable_version(entry, await self._history(key)) is None

        verdicts = await gather_each(keys, is_lost)
        return [key for key, verdict in zip(keys, verdicts, strict=True) if verdict]

    async def folder_entries(self, entries: Sequence[KeyEntry]) -> list[KeyEntry]:
        """Return an entry with the permissions of each folder above `entries`.

        `put` stores the permissions of directories, so a folder that the cluster has must get those that it has there.
        """

        async def entry_of(folder: str) -> KeyEntry:
            source = self._cluster if await self._is_folder(folder) else self._snapshot
            stored = await current_entry(source, folder_key(folder))
            mode = stored.mode if stored else FOLDER_MODE
            return KeyEntry(folder_key(folder), version=0, size=0, mtime_ns=0, mode=mode, stored_ms=0, chunks=0)

        return await gather_each(_folders_above_all(entries), entry_of)

    async def _examine_all(self, entries: Sequence[KeyEntry]) -> list[ComparedFile]:
        folders = _folders_above_all(entries)
        files_in_their_place = await gather_each(folders, lambda folder: current_entry(self._cluster, folder))
        blocked = {folder for folder, file in zip(folders, files_in_their_place, strict=True) if file}
        return await gather_each(entries, lambda entry: self._examine(entry, blocked))

    async def _examine(self, entry: KeyEntry, blocked_folders: set[str]) -> ComparedFile:
        """Search the history of one file. Files of the cluster have the names of `blocked_folders`."""
        history = await self._history(entry.key)
        current = history[0] if history and not history[0].removed else None
        if version := await self._readable_version(entry, history):
            return ComparedFile(entry, Fate.UNCHANGED if version == current else Fate.IN_OTHER_VERSION, version)
        if current is not None:
            return ComparedFile(entry, Fate.NAME_FREE if _has_content(current, entry) else Fate.NAME_TAKEN)
        name = entry.key.rpartition("/")[0] if is_folder_key(entry.key) else entry.key
        is_blocked = not blocked_folders.isdisjoint(folders_above(entry.key))
        is_taken = is_blocked or await self._is_folder(name)
        return ComparedFile(entry, Fate.NAME_TAKEN if is_taken else Fate.NAME_FREE)

    async def _readable_version(self, entry: KeyEntry, history: Sequence[KeyEntry]) -> KeyEntry | None:
        """Return a readable version with the content of `entry`: one in its key's `history`, or under another name."""
        if not history:
            return None
        if version := await self._first_readable(entry, history):
            return version
        later_names = {version.renamed_to for version in history if version.renamed_to}
        for name in (entry.key, *sorted(later_names)):
            if version := await self._first_readable(entry, await self._history(name, follow=True)):
                return version
        return None

    async def _first_readable(self, entry: KeyEntry, versions: Sequence[KeyEntry]) -> KeyEntry | None:
        for version in versions:
            if _has_content(version, entry):
                try:
                    detail = await self._cluster.stat(version.key, version.version)
                except NotFound:  # it has just expired
                    continue
                if detail.entry.copies:
                    return version
        return None

    async def _history(self, key: str, *, follow: bool = False) -> list[KeyEntry]:
        """Return the cluster's versions and removals of `key`, newest first. `follow` adds its earlier names."""
        rows = history_rows(self._cluster, key, hashes=True, follow=follow, latest_keys=True)
        return [row async for row in rows]

    async def _is_folder(self, name: str) -> bool:
        page = await self._cluster.page_names(f"{name}/", limit=1, folders=True)
        return bool(page.names)


def _has_content(version: KeyEntry, entry: KeyEntry) -> bool:
    """Return whether `version` has the content of `entry`. A removal has no hash, and neither has damaged metadata."""
    return bool(version.hash) and version.hash == entry.hash


def _has_readable_content(listed: KeyEntry | None, entry: KeyEntry) -> bool:
    return listed is not None and listed.copies > 0 and _has_content(listed, entry)


def _folders_above_all(entries: Sequence[KeyEntry]) -> list[str]:
    return sorted({folder for entry in entries for folder in folders_above(entry.key)})
