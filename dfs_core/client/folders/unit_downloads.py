"""Download databases and git directories as units in `retrieve -r`, which otherwise adds files and deletes none.

A database that was stored with its journals arrives as one file. The state of a git directory arrives after its
objects, and either replaces the whole local state or does not touch it. Stored leftovers are not downloaded.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
from blake3 import blake3

from dfs_core.client import confined_disk as disk
from dfs_core.client import sqlite_files as sqlite
from dfs_core.client.client import Client
from dfs_core.client.conflict_names import rename_to_conflict_copy
from dfs_core.client.connection import with_reconnect
from dfs_core.client.download import Retrieved, existing_file_result
from dfs_core.client.download_destination import IfExists, Place
from dfs_core.client.filename_key_mapping import folders_above, to_nfc
from dfs_core.client.folders.batch_listing_and_hashing import local_hash, stored_hash
from dfs_core.client.local_writer import Afterwards, FinalName
from dfs_core.client.stored_database import retrieve_combined
from dfs_core.client.tree import Found
from dfs_core.client.units.git.leftovers import leftover_names
from dfs_core.client.units.git.names import (
    HEAD,
    PACKED_REFS,
    Role,
    is_ref,
    possible_git_folders,
    role_of,
    state_files,
    tip_of,
)
from dfs_core.client.units.git.rescue import write_ref
from dfs_core.client.units.git.rules import RepositoryRefs, ref_file
from dfs_core.encoding.control_messages import KeyEntry
from dfs_core.errors import FileThere, KeyNotFound


@dataclass
class StoredRepository:
    """The stored state and locks of the folder `key`, by name. It is a git directory only if it `has_objects`."""

    key: str
    files: dict[str, KeyEntry] = field(default_factory=dict)
    has_objects: bool = False
    rest: list[KeyEntry] = field(default_factory=list)  # its objects and hooks, if they wait for the state's comparison


class UnitEntries:
    """Sets aside the keys of a listing that may belong to units, until the other keys have been downloaded."""

    def __init__(self, prefix: str, is_protected: Callable[[str], Awaitable[bool]]) -> None:
        """`is_protected` says whether a folder is a local repository that gets no file if its state differs."""
        self.databases: dict[str, dict[str, KeyEntry]] = {}  # by key and suffix, with "" for the database itself
        self.repositories: dict[str, StoredRepository] = {}
        self._prefix, self._is_protected = prefix, is_protected
        self._protected: dict[str, StoredRepository] = {}

    async def others(self, entries: AsyncIterator[KeyEntry]) -> AsyncIterator[KeyEntry]:
        """Yield the other `entries`."""
        async for entry in self._outside_units(entries):
            above = folders_above(entry.key) if self._protected else ()
            if key := next(filter(self._protected.__contains__, above), None):
                self._protected[key].rest.append(entry)
            else:
                yield entry

    async def _outside_units(self, entries: AsyncIterator[KeyEntry]) -> AsyncIterator[KeyEntry]:
        """Yield the entries that no unit takes. A file that may be a database waits until no side file can follow."""
        waiting: list[KeyEntry] = []
        async for entry in entries:
            while waiting and entry.key > waiting[-1].key + sqlite.WAL:
                if (main := waiting.pop()).key not in self.databases:
                    yield main
            if self._takes_for_repository(entry):
                key, _, name = entry.key.rpartition("/")
                if name == HEAD and key in self.repositories and await self._is_protected(key):
                    self._protected[key] = self.repositories[key]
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
                if role_of(name) in (Role.STATE, Role.TRANSIENT):
                    repository.files[name] = entry
                return name in repository.files
        return False


async def is_stored_database(client: Client, entry: KeyEntry) -> bool:
    read = partial(client.retrieve, entry.key, version=entry.version, end=len(sqlite.HEADER))
    return await with_reconnect(read) == sqlite.HEADER


async def retrieve_database(client: Client, main: KeyEntry, journals: dict[str, KeyEntry], place: Place) -> Retrieved:
    """Download a stored database with its `journals` into one file."""
    from dfs_core.client.sqlite_journals import database_putter, install  # other calls need no SQLite
    from dfs_core.client.sqlite_snapshot import hash_copy, private_path

    with private_path() as copy:
        await retrieve_combined(client, main, journals, copy, str(place.path))
        with disk.confined_to():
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


class RepositoryDownload(RepositoryRefs):
    """Compares the stored state of a git directory with that at the local `path`."""

    def __init__(self, client: Client, stored: StoredRepository, path: Path) -> None:
        self._client, self._stored, self._path = client, stored, path
        self.wanted: dict[str, KeyEntry] = {}  # by name
        self._local: dict[str, Found] = {}
        self._contents: dict[str, bytes] = {}  # by key

    def path(self, name: str) -> str:
        return self._local[name].path if name in self._local else f"{self._path}/{name}"

    async def _read(self, entry: KeyEntry) -> bytes:
        if entry.key not in self._contents:
            read = partial(self._client.retrieve, entry.key, version=entry.version)
            self._contents[entry.key] = await with_reconnect(read)
        return self._contents[entry.key]

    async def stored_content(self, name: str) -> bytes | None:
        return await self._read(self.wanted[name]) if name in self.wanted else None

    async def was_stored_at(self, name: str, tip: str) -> bool:
        if name not in self._local and await self._is_in_history(self._local[PACKED_REFS]):
            return True
        return blake3(ref_file(tip)).hexdigest() in await self._hashes_in_history(name)

    async def examine(self) -> None:
        leftovers = await leftover_names(self._stored.files, self._read)
        self.wanted = {to_nfc(name): entry for name, entry in self._stored.files.items() if name not in leftovers}
        self._local = {to_nfc(one.key): one for one in await asyncio.to_thread(list, state_files(str(self._path)))}

    async def has_other_state(self, among: Callable[[os.stat_result], bool] = lambda _: True) -> bool:
        """Return whether a local file differs from the stored state, which can then not be added to it."""
        for name, found in self._local.items():
            if not among(found.facts):
                continue
            entry = self.wanted.get(name)
            if entry is None or await local_hash(found) != await stored_hash(self._client, entry):
                return True
        return False

    async def save_refs(self) -> list[tuple[str, Path]]:
        """Make conflict copies of the local refs that the stored state overwrites, and return them with their paths.

        The loose refs that the cluster never had, and that the stored state lacks, are left to `drop_surplus`.
        """
        packed = await self.packed(is_local=True) if PACKED_REFS in self._local else {}
        loose = [name for name in self._local if is_ref(name) and name != PACKED_REFS]
        names = {name for name in loose if name in self.wanted or await self._is_in_history(self._local[name])}
        names.update(name for name in packed if to_nfc(name) not in self._local and ".." not in name)
        stored, copies = await self.packed(is_local=False) if names else {}, []
        for name in sorted(names):
            tip = tip_of(name, await self.content(name, is_local=True), packed)
            new_tip = tip_of(name, await self.stored_content(to_nfc(name)), stored)
            if await self.needs_copy(name, tip, new_tip, is_local=True):
                # A directory for the copy must not take the name of a stored ref.
                beside = Path(self.path(next((one for one in folders_above(name) if one in self.wanted), name)))
                copy = await asyncio.to_thread(write_ref, self._path, beside, ref_file(tip), is_conflict=True)
                copies.append((self.path(name), copy))
        head = tip_of(HEAD, await self.content(HEAD, is_local=True), {})  # only a detached one has a tip of its own
        if await self.needs_copy(HEAD, head, tip_of(HEAD, await self.stored_content(HEAD), {}), is_local=True):
            tips = [tip_of(name, await self.content(name, is_local=True), {}) for name in loose]
            if head not in (*tips, *packed.values()):
                branch = self._path / "refs/heads/detached"
                copy = await asyncio.to_thread(write_ref, self._path, branch, ref_file(head), is_conflict=True)
                copies.append((self.path(HEAD), copy))
        return copies

    async def save_config(self) -> list[tuple[str, Path]]:
        """Make a conflict copy of a local configuration that the cluster never had, and return it with its path."""
        found, entry = self._local.get("config"), self.wanted.get("config")
        if found is None or entry is None or await local_hash(found) == await stored_hash(self._client, entry):
            return []
        if await self._is_in_history(found):
            return []
        return [(found.path, await asyncio.to_thread(rename_to_conflict_copy, Path(found.path)))]

    async def drop_surplus(self, *, only_obstacles: bool) -> list[tuple[str, Path]]:
        """Take away the local state that the stored one lacks, and return the files that have become conflict copies.

        A file is deleted if the history of its key has its content. An obstacle has the name of a stored directory,
        or lies in a directory that has the name of a stored file.
        """
        folders, copies = {above for name in self.wanted for above in folders_above(name)}, []
        for name in sorted(self._local.keys() - self.wanted.keys()):
            if only_obstacles and name not in folders and self.wanted.keys().isdisjoint(folders_above(name)):
                continue
            found = self._local.pop(name)
            is_stored = await self._is_in_history(found)
            if copy := await asyncio.to_thread(self._drop, found, folders, is_stored=is_stored):
                copies.append((found.path, copy))
        return copies

    async def _is_in_history(self, found: Found) -> bool:
        hashes = await self._hashes_in_history(found.key)
        return bool(hashes) and await local_hash(found) in hashes

    async def _hashes_in_history(self, name: str) -> set[str]:
        with contextlib.suppress(KeyNotFound):
            versions = (await self._client.page_history(f"{self._stored.key}/{name}", hashes=True)).entries
            return {one.hash for one in versions if not one.removed and one.copies}
        return set()

    def _drop(self, found: Found, folders: Collection[str], *, is_stored: bool) -> Path | None:
        path = Path(found.path)
        # git takes the mere directory for a running rebase, and a ref cannot have the name of a directory.
        above = zip(folders_above(to_nfc(found.key)), path.parents, strict=False)
        surplus = [one for name, one in above if name not in folders and name not in ("refs", "objects")]
        copy = None
        if is_stored:
            disk.unlink(path)
        else:
            copy = rename_to_conflict_copy(path, (surplus[-1] if surplus else path).parent)
        with contextlib.suppress(OSError):  # it has more files
            for folder in surplus:
                disk.rmdir(folder)
        return copy
