"""Upload databases and git directories as units in `store`, which otherwise treats files singly and removes nothing.

A database is stored as one snapshot, and its stored journals are removed afterwards. A git directory is stored in three
stages, each only if the one before has succeeded: objects, state, and the removal of the keys that it no longer has.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Mapping
from typing import TYPE_CHECKING, Any

import msgspec

from dfs_core.client import confined_disk as disk
from dfs_core.client import sqlite_files as sqlite
from dfs_core.client.concurrent_work import PER_FILE_ERRORS, as_async, run_concurrently
from dfs_core.client.filename_key_mapping import FOLDER_PART, file_name, is_folder_key
from dfs_core.client.folders.change_detection import ContentMatch
from dfs_core.client.operations.conditional_removal import Remover
from dfs_core.client.paged_listing import pages
from dfs_core.client.stored_database import stored_side_files
from dfs_core.client.tree import Found, Problem
from dfs_core.client.units.git.names import (
    Role,
    is_git_directory,
    is_pack,
    is_ref,
    possible_git_folders,
    role_of,
    state_files,
)
from dfs_core.errors import FileUnusable
from dfs_core.limits import METADATA_OPS_IN_FLIGHT

if TYPE_CHECKING:
    from dfs_core.client.client import Client
    from dfs_core.client.folders.store import UploadCandidate
    from dfs_core.encoding.control_messages import KeyEntry

    Candidates = AsyncIterator[UploadCandidate]


class _Repository(msgspec.Struct):
    path: str
    key: str
    state: list[UploadCandidate] = msgspec.field(default_factory=list)
    is_repacked: bool = False


class UnitUploads:
    """Orders the uploads of one pass over some files. It stands in for `watcher`, to learn which files fail."""

    def __init__(self, client: Client, watcher: Any, directories: Collection[str], files: Collection[str] = ()) -> None:
        """`directories` are the paths that are uploaded as a whole, and `files` those that were named singly."""
        self._client, self._watcher, self._files = client, watcher, frozenset(files)
        self._directories = tuple(f"{path.rstrip('/')}/" for path in directories)
        self._repositories: dict[str, _Repository | None] = {}  # by key; None for a folder that only looks like one
        self._failed: list[str] = []
        self._began_ns = time.time_ns()
        self.changed: list[str] = []  # the git directories in which a ref has moved during the pass

    def __getattr__(self, name: str) -> Any:
        return getattr(self._watcher, name)

    def failed(self, problem: Problem) -> None:
        self._failed.append(problem.name)
        self._watcher.failed(problem)

    async def run(
        self, candidates: Candidates, upload: Callable[[Candidates], Awaitable[None]], databases: Mapping[str, Found]
    ) -> None:
        """Pass `candidates` to `upload` in stages. By then, `databases` has those that may have stored journals."""
        await upload(self.without_surplus(candidates, holds_state=True))
        found = [one for one in self._repositories.values() if one is not None]
        complete = [one for one in found if self._is_complete(one)]
        if complete:
            await upload(as_async(candidate for one in complete for candidate in one.state))
        for repository in found:
            if self._is_complete(repository):
                await self._finish(repository)
            else:
                text = "this repository was not stored completely, because some of its files failed"
                self.failed(Problem(repository.path, FileUnusable(repository.path, text)))
        for key, database in databases.items():
            if database.path not in self._failed:
                await self._remove((await stored_side_files(self._client, key)).values())

    async def without_surplus(self, candidates: Candidates, *, holds_state: bool = False) -> Candidates:
        """Yield `candidates` without the side files of databases and the locks of git."""
        async for candidate in candidates:
            path, key, _ = candidate.found
            if key.endswith(sqlite.SIDE_FILES) and await self._is_side_file(path):
                continue
            folders = possible_git_folders(key)
            repository = await self._repository_of(candidate.found, folders) if folders else None
            name = key[len(repository.key) + 1 :] if repository else ""
            if repository is None:
                yield candidate
            elif (role := role_of(name)) is Role.STATE and holds_state:
                repository.state.append(candidate)
            elif role is not Role.TRANSIENT:
                repository.is_repacked |= is_pack(name) and candidate.same is ContentMatch.NO
                yield candidate

    async def _is_side_file(self, path: str) -> bool:
        main = sqlite.database_key(path)
        is_wanted = path in self._files and main not in self._files
        return bool(main) and not is_wanted and await asyncio.to_thread(sqlite.is_database, main)

    async def _repository_of(self, found: Found, folders: list[str]) -> _Repository | None:
        for key in folders:
            if key not in self._repositories:
                path = found.path.rsplit("/", found.key[len(key) :].count("/") - is_folder_key(found.key))[0]
                is_whole = f"{path}/".startswith(self._directories)
                is_git = is_whole and await asyncio.to_thread(is_git_directory, path)
                self._repositories[key] = _Repository(path, key) if is_git else None
            if (repository := self._repositories[key]) is not None:
                return repository
        return None

    def _is_complete(self, repository: _Repository) -> bool:
        start = f"{repository.path.rstrip('/')}/"
        names = (path.removeprefix(start) for path in self._failed if path.startswith(start))
        return not any(role_of(name) in (Role.OBJECT, Role.STATE) for name in names)

    async def _finish(self, repository: _Repository) -> None:
        """Remove the keys whose files git has deleted. Objects go only after a repack: they may be the last copy."""
        start, uploaded = len(repository.key) + 1, {one.found.key for one in repository.state}
        stored = [entry async for page in pages(self._client, f"{repository.key}/") for entry in page.entries]

        def is_gone(entry: KeyEntry) -> bool:
            name = entry.key[start:]
            if (role := role_of(name)) is Role.INDEPENDENT or (role is Role.OBJECT and not repository.is_repacked):
                return False
            path = "/".join((repository.path, *map(file_name, name.removesuffix(f"/{FOLDER_PART}").split("/"))))
            has_other_type = disk.lexists(path) and disk.is_dir(path) != is_folder_key(name)
            return role is Role.TRANSIENT or has_other_type or (entry.key not in uploaded and disk.is_absent(path))

        def gone() -> list[KeyEntry]:
            with contextlib.suppress(OSError):
                refs = (one for one in state_files(repository.path) if is_ref(one.key))
                if any(one.facts.st_ctime_ns > self._began_ns for one in refs):  # the walk may have missed its objects
                    self.changed.append(repository.path)
            entries = list(filter(is_gone, stored))
            return entries if is_git_directory(repository.path) else []

        entries = await asyncio.to_thread(gone)
        for is_object in (False, True):
            await self._remove([one for one in entries if (role_of(one.key[start:]) is Role.OBJECT) == is_object])

    async def _remove(self, entries: Collection[KeyEntry]) -> None:
        remover = Remover(self._client)

        async def remove(entry: KeyEntry) -> None:
            try:
                await remover.remove(entry.key, entry.version)
            except PER_FILE_ERRORS as error:
                self.failed(Problem(entry.key, error, entry.key))

        await run_concurrently(as_async(entries), remove, METADATA_OPS_IN_FLIGHT)
