"""Download databases and git directories as units in `retrieve -r`, which otherwise adds files and deletes none.

A database that was stored with its journals arrives as one file. The state of a git directory arrives after its
objects, and either replaces the whole local state or does not touch it. Stored leftovers are not downloaded.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from dataclasses import dataclass, field

import msgspec

from dfs_core.client.api.client import Client
from dfs_core.client.local_files import confined_disk as disk
from dfs_core.client.local_files import sqlite_files as sqlite
from dfs_core.client.local_files.download_destination import IfExists, Place
from dfs_core.client.local_files.partial_files import Afterwards
from dfs_core.client.local_files.safe_renames import FinalName
from dfs_core.client.transfers.download import Retrieved, existing_file_result
from dfs_core.client.units.git.names import HEAD, GitFileRole, possible_git_folders, role_of
from dfs_core.client.units.sqlite.stored_journals import retrieve_combined
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileThere


@dataclass
class StoredRepository:
    """The stored state and locks of the folder `key`, by name. It is a git directory only if it `has_objects`."""

    key: str
    files: dict[str, KeyEntry] = field(default_factory=dict)
    has_objects: bool = False


class UnitEntries:
    """Sets aside the keys of a listing that may belong to units, until the other keys have been downloaded."""

    def __init__(self, prefix: str) -> None:
        self.databases: dict[str, dict[str, KeyEntry]] = {}  # by key and suffix, with "" for the database itself
        self.repositories: dict[str, StoredRepository] = {}
        self._prefix = prefix

    def belongs_to_git(self, key: str) -> bool:
        """Return whether `key` is one of git's own files, in a repository that the listing has reached."""
        found = map(self.repositories.get, possible_git_folders(key))
        return any(one is not None and one.has_objects for one in found)

    async def others(self, entries: AsyncIterator[KeyEntry]) -> AsyncIterator[KeyEntry]:
        """Yield the entries that no unit takes. A file that may be a database waits until no side file can follow."""
        waiting: list[KeyEntry] = []
        async for entry in entries:
            while waiting and entry.key > waiting[-1].key + sqlite.WAL:
                if (main := waiting.pop()).key not in self.databases:
                    yield main
            if self._takes_for_repository(entry):
                continue
            if waiting and self._takes_for_database(entry, waiting):
                continue
            if sqlite.has_database_size(entry.size):
                waiting.append(entry)
            else:
                yield entry
        for main in waiting:
            if main.key not in self.databases:
                yield main

    def _takes_for_database(self, entry: KeyEntry, waiting: list[KeyEntry]) -> bool:
        key = sqlite.database_key(entry.key)
        for main in (one for one in waiting if one.key == key):
            self.databases.setdefault(key, {"": main})[entry.key[len(key) :]] = entry
            return True
        return False

    def _takes_for_repository(self, entry: KeyEntry) -> bool:
        for key in possible_git_folders(entry.key):
            name, repository = entry.key[len(key) + 1 :], self.repositories.get(key)
            # The few names that sort before HEAD are set aside on suspicion.
            if len(key) >= len(self._prefix) and (name <= HEAD or (repository and HEAD in repository.files)):
                repository = self.repositories.setdefault(key, StoredRepository(key))
                repository.has_objects |= name.startswith("objects/")
                if role_of(name) in (GitFileRole.STATE, GitFileRole.TRANSIENT):
                    repository.files[name] = entry
                return name in repository.files
        return False


async def is_stored_database(client: Client, entry: KeyEntry) -> bool:
    return await client.retrieve(entry.key, version=entry.version, end=len(sqlite.HEADER)) == sqlite.HEADER


async def retrieve_database(client: Client, main: KeyEntry, journals: dict[str, KeyEntry], place: Place) -> Retrieved:
    """Download a stored database with its `journals` into one file."""
    from dfs_core.client.units.sqlite.journals import database_putter, install  # other calls need no SQLite
    from dfs_core.client.units.sqlite.snapshot import hash_copy, private_path

    with private_path() as copy:
        await retrieve_combined(client, main, journals, copy, str(place.path))
        with disk.unconfined():
            size = (await asyncio.to_thread(disk.lstat, copy)).st_size
        entry = msgspec.structs.replace(main, size=size, hash=await asyncio.to_thread(hash_copy, copy))
        if place.if_exists is not IfExists.NUMBER:
            with contextlib.suppress(FileThere):
                return await existing_file_result(entry, place.path, stale=False, afterwards=Afterwards())
        if place.if_exists is IfExists.SKIP and await asyncio.to_thread(disk.lexists, place.path):
            return Retrieved(entry, place.path, 0, 0, False, skipped=True)
        name = await asyncio.to_thread(FinalName.choose, place.path, place)
        await asyncio.to_thread(install, copy, name.path, entry.mode, entry.mtime_ns, database_putter(name))
    return Retrieved(entry, name.path, size, 0, False, replaced=name.replaced)
